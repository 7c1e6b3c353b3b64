package standalone

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
)

// maxCompared is the size in bytes of the largest file whose diff is shown.
const maxCompared = 1 << 20

// describe describes a difference in the same words as a drift report. With r.Diff, it adds the diff of a file.
func (r *run) describe(ctx context.Context, s wire.Step, d resource.Diff) finding {
	if e, ok := r.types.Get(s.Type).(resource.Explainer); ok {
		resource.Explain(ctx, e, s.Resource, agent.WantOf(s), d.Observed)

		// A drift record shows what happened to the file. Here we show what applying would do, which is the reverse.
		d.Observed["linesAdded"], d.Observed["linesRemoved"] = d.Observed["linesRemoved"], d.Observed["linesAdded"]
	}

	row := &model.DriftRow{Type: s.Type, Expected: model.ToJSON(d.Expected), Observed: model.ToJSON(d.Observed)}
	f := finding{sentence: strings.Join(plan.Differences(row), ", ")}
	if missing := d.Observed["present"] == false; r.Diff && s.Type == model.TypeFiles &&
		(missing || d.Observed["content"] != nil) {
		f.diff = r.diff(ctx, s, missing)
	}

	return f
}

// diff returns a unified diff from a file on the machine to its desired content, with secrets masked. missing means
// that the file does not exist. If no diff can be shown, the result is a line that says why.
func (r *run) diff(ctx context.Context, s wire.Step, missing bool) string {
	var current resource.Part
	if reader, ok := r.types.Get(s.Type).(resource.ContentReader); ok && !missing {
		var err error
		if current, err = reader.ReadContent(ctx, s.Resource, 0, maxCompared); err != nil {
			return "no diff: " + err.Error()
		}
	}

	if (!missing && !current.End) || len(r.contents[s.Content]) > maxCompared {
		return "no diff: the file is too large"
	}

	versions, err := plan.VersionsOf(r.rows, r.app.OrgID, r.installation.HostID, r.app.Name, s.Origin.Name, resolve.SeeAll)
	if err != nil {
		return "no diff: " + r.mask(err.Error())
	}

	// The file may contain an old secret whose value is no longer known, and which therefore can't be masked by value.
	_, hadSecrets := slices.BinarySearch(r.history.SecretFiles, s.Resource)
	if _, hasSecrets := slices.BinarySearch(r.secret, s.Resource); hadSecrets && (!hasSecrets || r.history.Rotated) {
		versions.MaskUnknownLines()
	}

	// The final true asks for what applying would change, from the machine's content to the desired one.
	diff, _, note := versions.Diff(current.Data, missing, true)
	if note != "" {
		return "no diff: " + note
	}

	return diff
}

// mask replaces the secrets in a string.
func (r *run) mask(text string) string { return plan.MaskTexts(r.rows, r.installation.HostID, text)[0] }

// print prints the outcome of a step.
func (r *run) print(outcome string, s wire.Step, text string) {
	name := s.Resource
	if name != s.Type && (!strings.HasPrefix(name, "/") || model.IsEntryType(s.Type)) {
		name = model.ResourceRef{Type: s.Type, Key: name}.Label()
	}

	// A file often has several lines, which the label doesn't tell apart.
	if file, detail, ok := strings.Cut(s.Resource, "#"); ok && s.Type == "lines" {
		if pattern, isPattern := strings.CutPrefix(detail, "~"); isPattern {
			detail = "matching " + pattern
		}

		name = "line " + detail + " in " + file
	}

	// An error names its resource.
	if kind, rest, ok := strings.Cut(text, " "+s.Resource+": "); ok && !strings.Contains(kind, " ") {
		text = rest
	}

	r.printText(outcome + " " + name + ": " + text)
}

// printOutput prints what the program of a step wrote. The error of a step has its standard error already.
func (r *run) printOutput(result wire.StepResult) {
	var out resource.Output
	if json.Unmarshal(result.Output, &out) != nil {
		return
	}

	if result.Error != "" {
		out.Stderr = ""
	}

	for _, text := range []string{out.Stdout, out.Stderr} {
		for line := range strings.Lines(r.mask(text)) {
			r.printText("    " + line)
		}
	}
}

// printText prints lines without control characters, with which a file could take over the terminal.
func (r *run) printText(text string) {
	if text == "" {
		return
	}

	fmt.Fprintln(r.Stdout, strings.Map(func(c rune) rune {
		if unicode.IsControl(c) && c != '\n' && c != '\t' {
			return unicode.ReplacementChar
		}

		return c
	}, strings.TrimSuffix(strings.ReplaceAll(text, "\r\n", "\n"), "\n")))
}

func (r *run) printSummary() {
	changed := "changed"
	s := r.summary
	if r.DryRun {
		changed = "would change"
	}

	fmt.Fprintf(r.Stdout, "%s: %d %s, %d unchanged, %d failed, %d skipped\n",
		r.app.Name, s.Changed, changed, s.Unchanged, s.Failed, s.Skipped)
}
