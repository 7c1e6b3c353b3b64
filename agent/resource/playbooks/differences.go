package playbooks

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/aymanbagabas/go-udiff"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Limits in bytes.
const (
	maxMessage = 900      // of the text of a drift report; the orchestrator keeps a little more
	maxDiff    = 8 << 10  // of one diff
	maxDiffs   = 20 << 10 // of all diffs in the state of a playbook
)

// difference is one way in which the machine differs from a playbook.
type difference struct {
	subject resource.Ref // zero if a task names no path, package or service
	text    string
	diff    string
}

// comparison is the result of comparing the subjects of a playbook with the machine.
type comparison struct {
	differences []difference
	// transitions are differences that may still end by themselves within settle, like a service that is starting.
	transitions []difference
	settle      time.Duration
	isEdited    bool  // a path that only a check can judge has changed since the last check
	err         error // from a subject that could not be compared

	hasStoppedService bool
}

// digest returns a string that changes with the differences.
func (c comparison) digest() string { return digestOfBytes([]byte(summarize(c.differences))) }

// compareSubjects compares the watched paths, packages and services with the machine. It starts no Ansible.
func (c *Type) compareSubjects(ctx context.Context, r *record, secrets resourcetype.Secrets) (result comparison) {
	copies := sync.OnceValue(func() map[string]string { return c.readCopies(r.ID) })
	hasRebooted := r.Boot != sys.BootID()
	for _, s := range r.Subjects {
		if hasRebooted && isVolatile(s.Name) {
			continue
		}

		if s.Fingerprint != "" && s.Fingerprint != c.fingerprint(ctx, s.Name) {
			result.isEdited = true
		}

		d, err := c.checkSubject(ctx, s)
		if err != nil {
			result.err = err
		}

		if d.Empty() {
			continue
		}

		result.hasStoppedService = result.hasStoppedService || d.Observed["running"] == false
		found := c.describe(s, d, copies, secrets)
		if d.Settle > 0 {
			result.transitions = append(result.transitions, found)
			result.settle = max(result.settle, d.Settle)
		} else {
			result.differences = append(result.differences, found)
		}
	}

	return result
}

// checkSubject compares one subject with the machine.
func (c *Type) checkSubject(ctx context.Context, s subject) (d resource.Diff, err error) {
	if s.IsAbsent {
		if _, err := c.machine.Lstat(s.Name); err == nil {
			d.Add("present", false, true)
		}

		return d, nil
	}

	if s.Type == "" {
		return d, nil
	}

	// A path could be compared after the run. An error now means that it has become something else, such as a directory.
	d, err = c.checkWant(ctx, s)
	if err != nil && s.Kind == kindPath && ctx.Err() == nil {
		reason := err.Error()
		if _, rest, ok := strings.Cut(reason, s.Name+": "); ok {
			reason, _, _ = strings.Cut(rest, ";") // the advice is for the author of an application
		}

		d.Add(resourcetype.Differs, false, reason)
		return d, nil
	}

	return d, err
}

// describe puts the difference of a subject into words, with a diff if it concerns the content of a text file.
func (c *Type) describe(
	s subject, d resource.Diff, copies func() map[string]string, secrets resourcetype.Secrets,
) difference {
	found := difference{subject: resource.Ref{Type: s.Type, ID: s.Name}}
	name := s.Kind + " " + s.Name
	if s.Kind == kindPath {
		name = s.Name
		found.subject.Type = filesType
	}

	var phrases []string
	for _, attribute := range slices.Sorted(maps.Keys(d.Expected)) {
		phrase := describeAttribute(attribute, d.Expected[attribute], d.Observed[attribute])
		if attribute == "content" {
			before, hasCopy := copies()[s.Digest]
			if now, isText := c.readText(s.Name); hasCopy && isText {
				phrase, found.diff = compareTexts(s.Name, before, secrets.MaskText(now))
			}
		}

		phrases = append(phrases, phrase)
	}

	found.text = name + ": " + strings.Join(phrases, ", ") + "; " + s.Task
	if s.IsDormant {
		found.text += ", which the playbook now skips: restore the path by hand, or waive the drift"
	}

	return found
}

// describeAttribute describes one attribute that differs, in the words that the orchestrator uses for other resources.
func describeAttribute(attribute string, want, found any) string {
	phrases := map[string]map[any]string{
		"present":   {false: "missing", true: "it exists, but should not"},
		"installed": {false: "not installed", true: "installed, but should not be"},
		"running":   {false: "stopped instead of running", true: "running instead of stopped"},
		"enabled":   {false: "disabled instead of enabled", true: "enabled instead of disabled"},
	}

	flag, isFlag := found.(bool)
	switch {
	case isFlag && phrases[attribute] != nil:
		return phrases[attribute][flag]
	case attribute == "content":
		return "content differs"
	case attribute == resourcetype.Differs:
		return fmt.Sprint(found)
	}

	return fmt.Sprintf("%s %v instead of %v", attribute, found, want)
}

// compareTexts returns a phrase and a unified diff for a file whose text is actual instead of desired. Both are masked.
func compareTexts(name, desired, actual string) (phrase, diff string) {
	unified, err := udiff.ToUnifiedDiff(name+" (desired)", name+" (on the machine)",
		desired, udiff.Lines(desired, actual), udiff.DefaultContextLines)
	if err != nil {
		return "content differs", ""
	}

	counts := map[udiff.OpKind]int{}
	for _, hunk := range unified.Hunks {
		maskReplacedSecrets(hunk.Lines)
		for _, line := range hunk.Lines {
			counts[line.Kind]++
		}
	}

	diff = unified.String()
	if len(diff) > maxDiff {
		diff = diff[:strings.LastIndex(diff[:maxDiff], "\n")+1] + "\\ The rest of the diff is too long to show\n"
	}

	return fmt.Sprintf("content differs (+%d −%d)", counts[udiff.Insert], counts[udiff.Delete]), diff
}

// maskReplacedSecrets masks what an added line has in the place where a removed line had a secret. Somebody may have
// typed another password there.
func maskReplacedSecrets(lines []udiff.Line) {
	var leads []string
	for _, line := range lines {
		if lead, _, hasSecret := strings.Cut(line.Content, resourcetype.Mask); hasSecret && line.Kind == udiff.Delete {
			leads = append(leads, strings.Trim(lead, " \t=:\"'"))
		}
	}

	for i, line := range lines {
		for _, lead := range leads {
			if start, _, ok := strings.Cut(line.Content, lead); ok && line.Kind == udiff.Insert {
				lines[i].Content = strings.TrimPrefix(start+lead+" ", " ") + resourcetype.Mask + "\n"
			}
		}
	}
}

// findingsAsDifferences returns the findings of the last check, except for paths that are already in known.
func findingsAsDifferences(r *record, known []difference) (differences []difference) {
	for _, f := range r.Findings {
		found := difference{text: f.Text + "; " + f.Task, diff: f.Diff}
		if f.Path != "" {
			found.subject = resource.Ref{Type: filesType, ID: f.Path}
			found.text = f.Path + ": " + found.text
		}

		if !slices.ContainsFunc(known, func(d difference) bool { return d.subject == found.subject }) {
			differences = append(differences, found)
		}
	}

	return differences
}

// summarize joins the texts of as many differences as fit into a drift report, and counts the others.
func summarize(differences []difference) string {
	text := ""
	for i, d := range differences {
		if i > 0 && len(text)+len(d.text) > maxMessage {
			return fmt.Sprintf("%s | and %d more", text, len(differences)-i)
		}

		text = strings.TrimPrefix(text+" | "+d.text, " | ")
	}

	return text
}
