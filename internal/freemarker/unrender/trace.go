package unrender

import (
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/internal/freemarker"
)

// span is the place of an interpolation in a line, or that of its value.
type span struct {
	start, end int
	code       string // the interpolation
}

// line is a line of a template.
type line struct {
	text     string
	literal  string // its text parts
	codes    []span
	computed bool // it has a tag, or a part of an interpolation of several lines
	noParse  bool // it begins inside #noparse
}

func (l line) blank() bool {
	return !l.computed && l.codes == nil && strings.TrimSpace(l.literal) == ""
}

// lines divides the template into lines.
func (t Template) lines() []line {
	var lines []line
	parts := freemarker.Parts(t.Text, t.Options)
	start := 0
	for text := range strings.Lines(t.Text) {
		l := line{text: text}
		end := start + len(text)
		for len(parts) > 0 && parts[0].End < start {
			parts = parts[1:]
		}

		var literal strings.Builder
		for _, p := range parts {
			if p.Start >= end {
				break
			}

			l.noParse = l.noParse || (p.Kind == freemarker.NoParsePart && p.Start <= start)
			switch {
			case p.Kind == freemarker.TextPart || p.Kind == freemarker.NoParsePart:
				literal.WriteString(t.Text[max(p.Start, start):min(p.End, end)])
			case p.Kind == freemarker.InterpolationPart && p.Start >= start && p.End <= end:
				l.codes = append(l.codes, span{p.Start - start, p.End - start, t.Text[p.Start:p.End]})
			default:
				l.computed = true
			}
		}

		l.literal = literal.String()
		lines = append(lines, l)
		start = end
	}

	return lines
}

// outputLine is a line of a rendered text.
type outputLine struct {
	text   string
	source int // index of the template's line that gives this line and no other, or noSource
	values []span
}

const noSource = -1

// The marks of a trace. Unicode reserves these characters for internal use.
const (
	lineMark  = "\uFDD0" // around the index of a line
	valueMark = "\uFDD1" // around a value
)

var lineMarks = regexp.MustCompile(lineMark + `(\d+)` + lineMark)

// trace renders the template with marks, which show where each line and each value comes from.
func (t Template) trace(lines []line, changed Settings) ([]outputLine, error) {
	plain, err := t.Render(t.Text, changed)
	if err != nil {
		return nil, err
	}

	marked, err := t.Render(withMarks(lines), changed)
	if err != nil || withoutMarks(marked) != plain {
		return nil, errors.New("the template transforms its own text or reads the clock, so its lines cannot be traced")
	}

	uses := map[string]int{}
	for _, mark := range lineMarks.FindAllString(marked, -1) {
		uses[mark]++
	}

	var output []outputLine
	for text := range strings.Lines(marked) {
		o := outputLine{text: withoutMarks(text), source: noSource}
		if mark := lineMarks.FindStringSubmatch(text); mark != nil && strings.HasPrefix(text, mark[0]) {
			if i, err := strconv.Atoi(mark[1]); err == nil && i < len(lines) &&
				o.locateValues(text, lines[i]) && uses[mark[0]] == 1 {
				o.source = i
			}
		}

		output = append(output, o)
	}

	traceBlankLines(output, lines)
	return output, nil
}

// withMarks returns a template with marks. Blank lines and those with tags get none, since that would change which
// spaces are stripped.
func withMarks(lines []line) string {
	var b strings.Builder
	for i, l := range lines {
		done := 0
		if !l.computed && !l.blank() {
			b.WriteString(lineMark + strconv.Itoa(i) + lineMark)
			for _, c := range l.codes {
				b.WriteString(l.text[done:c.start] + valueMark + c.code + valueMark)
				done = c.end
			}
		}

		b.WriteString(l.text[done:])
	}

	return b.String()
}

func withoutMarks(text string) string {
	return strings.ReplaceAll(lineMarks.ReplaceAllString(text, ""), valueMark, "")
}

// locateValues sets the values of a line from its marked text, and reports whether it has all of its source.
func (o *outputLine) locateValues(marked string, source line) bool {
	pieces := strings.Split(lineMarks.ReplaceAllString(marked, ""), valueMark)
	if len(pieces) != 2*len(source.codes)+1 {
		return false
	}

	end := 0
	for i, c := range source.codes {
		start := end + len(pieces[2*i])
		end = start + len(pieces[2*i+1])
		o.values = append(o.values, span{start, end, c.code})
	}

	return true
}

// traceBlankLines finds the sources of blank lines by those of their neighbors.
func traceBlankLines(output []outputLine, lines []line) {
	follow := func(o *outputLine, expected, step int) (next int) {
		if o.source == noSource && expected >= 0 && expected < len(lines) &&
			lines[expected].blank() && lines[expected].literal == o.text {
			o.source = expected
		}

		if o.source == noSource {
			return noSource
		}

		return o.source + step
	}

	expected := 0
	for i := range output {
		expected = follow(&output[i], expected, 1)
	}

	expected = len(lines) - 1
	for i := range slices.Backward(output) {
		expected = follow(&output[i], expected, -1)
	}
}
