// Package unrender turns edits of a rendered file into changes to its template and settings.
//
// The edited file is not trusted. The resulting template never gains a tag or an interpolation, and never has an
// interpolation replaced by its value. It is rendered again to prove that it produces the edited file.
package unrender

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/aymanbagabas/go-udiff"

	"github.com/muster-hq/muster/internal/freemarker"
)

// maxComparisons bounds the work of pairing the old and the new lines of one edit.
const maxComparisons = 10_000

// Settings are values by their keys.
type Settings = map[string]json.RawMessage

// Template is a template together with its settings and a way to render it.
type Template struct {
	Text    string
	Options freemarker.Options // with both delimiters
	Budget  *freemarker.Budget // for analyzing Text
	// Settings are those that may get other values.
	Settings Settings
	// Render renders any text as the template is rendered, with some settings replaced.
	Render func(text string, replaced Settings) (string, error)
}

// Carry returns a template text and changed settings that together render as found, the edited file. It prefers
// changing settings to changing the template, and fails if the edits cannot be traced safely. Errors name lines but
// never quote found.
func (t Template) Carry(found string) (string, Settings, error) {
	parsed, err := freemarker.Parse(t.Budget, "template", t.Text, t.Options)
	if err != nil {
		return "", nil, err
	}

	if parsed.Uses().Any {
		return "", nil, errors.New("the template evaluates texts as code, or reads settings that it does not name")
	}

	lines := t.lines()
	output, err := t.trace(lines, nil)
	if err != nil {
		return "", nil, err
	}

	if changed := t.guessSettings(output, found); len(changed) > 0 {
		if text, err := t.carryLines(lines, changed, found); err == nil {
			return text, changed, nil
		}
	}

	text, err := t.carryLines(lines, nil, found)
	return text, nil, err
}

// hunk replaces the rendered lines in the range [from, to) with added.
type hunk struct {
	from, to int
	added    []string
}

// hunks returns the line-based differences between the rendered output and found. Adjacent edits form one hunk.
func hunks(output []outputLine, found string) []hunk {
	var rendered strings.Builder
	lineAt := map[int]int{0: 0}
	for i, o := range output {
		rendered.WriteString(o.text)
		lineAt[rendered.Len()] = i + 1
	}

	var out []hunk
	for _, e := range udiff.Lines(rendered.String(), found) {
		if len(out) == 0 || out[len(out)-1].to != lineAt[e.Start] {
			out = append(out, hunk{from: lineAt[e.Start]})
		}

		last := &out[len(out)-1]
		last.to = lineAt[e.End]
		last.added = slices.AppendSeq(last.added, strings.Lines(e.New))
	}

	return out
}

func (h hunk) tooLarge() bool { return (h.to-h.from)*len(h.added) > maxComparisons }

// guessSettings returns new values for settings, based on edited lines in which only one interpolated value has
// changed.
func (t Template) guessSettings(output []outputLine, found string) Settings {
	changed := Settings{}
	for _, h := range slices.DeleteFunc(hunks(output, found), hunk.tooLarge) {
		for _, old := range output[h.from:h.to] {
			for i, line := range h.added {
				if key, value := t.changedSetting(old, line); key != "" {
					changed[key] = value
					h.added = h.added[i+1:]
					break
				}
			}
		}
	}

	return changed
}

// variable matches an expression that prints a setting, possibly with a default.
var variable = regexp.MustCompile(`^\s*(\w+)(\?c|!.*)?\s*$`)

// changedSetting returns the setting whose value is the only difference between two lines, or "".
func (t Template) changedSetting(old outputLine, line string) (string, json.RawMessage) {
	for _, v := range old.values {
		rest, sameStart := strings.CutPrefix(line, old.text[:v.start])
		text, sameEnd := strings.CutSuffix(rest, old.text[v.end:])
		name := variable.FindStringSubmatch(strings.TrimSuffix(strings.TrimPrefix(v.code, t.Options.Start), t.Options.End))
		onlyValueDiffers := sameStart && sameEnd
		if !onlyValueDiffers || name == nil || t.hasSyntax(text) || strings.Contains(text, "\n") {
			continue
		}

		if value := likeValue(t.Settings[name[1]], text); value != nil {
			return name[1], value
		}
	}

	return "", nil
}

var (
	number  = regexp.MustCompile(`^-?(0|[1-9]\d*)(\.\d+)?$`)
	boolean = regexp.MustCompile(`^(true|false)$`)
	digits  = regexp.MustCompile(`^"\d+"$`)
)

// likeValue returns text as a JSON value of the same type as old, or nil if it doesn't fit that type. If a string of
// digits has gained more words, it also returns nil, so that the change is treated as an edit of the line.
func likeValue(old json.RawMessage, text string) json.RawMessage {
	switch {
	case number.Match(old) && number.MatchString(text), boolean.Match(old) && boolean.MatchString(text):
		return json.RawMessage(text)
	case len(old) == 0 || old[0] != '"', digits.Match(old) && strings.ContainsAny(text, " \t"):
		return nil
	}

	value, _ := json.Marshal(text) // cannot fail
	return value
}

// carryLines renders the template with the changed settings, and applies the remaining differences from found to the
// template's text. It verifies that the new template contains no new code and renders exactly as found.
func (t Template) carryLines(lines []line, changed Settings, found string) (string, error) {
	output, err := t.trace(lines, changed)
	if err != nil {
		return "", err
	}

	edits := hunks(output, found)
	p := patch{
		Template:    t,
		lines:       lines,
		output:      output,
		deleted:     map[int]bool{},
		inserted:    map[int][]outputLine{},
		onlyDeletes: !slices.ContainsFunc(edits, func(h hunk) bool { return len(h.added) > 0 }),
	}
	for _, h := range edits {
		if err := p.add(h); err != nil {
			return "", err
		}
	}

	text := p.String()
	if !t.hasAllCodeOf(text) {
		return "", errors.New("the new text would be read as template code")
	}

	if again, err := t.Render(text, changed); err != nil || again != found {
		return "", errors.New("the edited template would not give the text of the machine")
	}

	return text, nil
}

// hasAllCodeOf reports whether every tag and interpolation in text also appears in the template, in the same order.
func (t Template) hasAllCodeOf(text string) bool {
	own := codeOf(t.Text, t.Options)
	for _, code := range codeOf(text, t.Options) {
		i := slices.Index(own, code)
		if i < 0 {
			return false
		}

		own = own[i+1:]
	}

	return true
}

func codeOf(text string, o freemarker.Options) (code []string) {
	for _, p := range freemarker.Parts(text, o) {
		if p.Kind == freemarker.InterpolationPart || p.Kind == freemarker.TagPart {
			code = append(code, text[p.Start:p.End])
		}
	}

	return code
}

// HasCode reports whether the template has tags or interpolations.
func (t Template) HasCode() bool { return len(codeOf(t.Text, t.Options)) > 0 }

// hasSyntax reports whether text contains anything that the template engine could interpret as code.
func (t Template) hasSyntax(text string) bool {
	marks := []string{t.Options.Start, "#{", "<#", "</#", "<@", "</@"}
	return slices.ContainsFunc(marks, func(mark string) bool { return strings.Contains(text, mark) })
}

func errComputed(line int) error {
	return fmt.Errorf("line %d comes from a loop, a directive or a value of several lines", line+1)
}
