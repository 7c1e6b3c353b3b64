package unrender

import (
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/internal/freemarker"
)

// span is the position of an interpolation in a template line, or of the interpolation's value in a rendered line.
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

// lines splits the template into lines, and records each line's literal text and interpolations. A line with a tag, or
// with part of a multiline interpolation, is marked as computed, because edits cannot be traced back to it.
func (t Template) lines() []line {
	var lines []line
	parts := freemarker.Parts(t.Text, t.Options)
	start := 0
	for text := range strings.Lines(t.Text) {
		l := line{text: text}
		end := start + len(text)

		// Drop the parts that ended before this line. One part may span several lines.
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

// trace renders the template with the changed settings, and finds out which template line produced each output line. It
// does so by rendering a second time with marker characters around line numbers and values, and fails if the markers
// alter the output in any other way.
func (t Template) trace(lines []line, changed Settings) ([]outputLine, error) {
	plain, err := t.Render(t.Text, changed)
	if err != nil {
		return nil, err
	}

	marked, err := t.Render(withMarks(lines), changed)
	if err != nil || withoutMarks(marked) != plain {
		return nil, errors.New("the template transforms its own text or reads the clock, so its lines cannot be traced")
	}

	// A line that is rendered more than once, as in a loop, cannot be edited for just one of its copies.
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

// locateValues records where the interpolated values are in the line, using the markers in marked. It reports whether
// the line contains every interpolation of its source line.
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

// traceBlankLines finds the sources of blank output lines, which carry no markers. It infers them from the neighboring
// lines, in a forward and a backward pass.
func traceBlankLines(output []outputLine, lines []line) {
	follow := func(o *outputLine, expected, step int) (next int) {
		exists := expected >= 0 && expected < len(lines)
		if o.source == noSource && exists && lines[expected].blank() && lines[expected].literal == o.text {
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
