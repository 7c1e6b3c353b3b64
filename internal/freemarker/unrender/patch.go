package unrender

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// patch collects the edits of a template's lines.
type patch struct {
	Template
	lines       []line
	output      []outputLine
	onlyDeletes bool                 // no line is new, so none can have the value of a deleted interpolation
	deleted     map[int]bool         // by index in lines
	inserted    map[int][]outputLine // by index of the line that follows
}

// add translates a hunk, which is an edit that someone made to a rendered file, into edits of the template's lines. It
// fails if an affected line cannot be traced to a single template line, or if the new text no longer contains the value
// of an interpolation.
func (p *patch) add(h hunk) error {
	added := make([]outputLine, len(h.added))
	for i, text := range h.added {
		added[i].text = text
	}

	sourceLine := p.placeBefore(h.from)
	for i := h.from; i < h.to; i++ {
		old := p.output[i]
		sourceLine = old.source
		if sourceLine == noSource {
			return errComputed(i)
		}

		// taken is the number of new lines that replace this old line.
		taken := 0
		switch {
		case len(old.values) > 0 && !p.onlyDeletes:
			// The old line contains the results of interpolations such as ${port}. Unless the whole edit only deletes lines, the
			// new lines must still contain those values, so that the template can keep the interpolations.
			if !h.tooLarge() {
				taken = keepValues(old, added)
			}

			if taken == 0 {
				return fmt.Errorf("line %d no longer has the value of %s, and no other value of a setting explains the text",
					i+1, old.values[0].code)
			}
		case len(added) >= h.to-i:
			// Enough new lines are left to pair one with each old line. It goes where the old line was in the template, and so
			// stays inside the same <#if>.
			taken = 1
		}

		p.deleted[sourceLine] = true
		p.inserted[sourceLine] = append(p.inserted[sourceLine], added[:taken]...)
		added = added[taken:]
	}

	if sourceLine == noSource {
		return errComputed(h.from)
	}

	// The remaining new lines follow the last replaced line, or go to the insertion point if none was replaced.
	p.inserted[sourceLine] = append(p.inserted[sourceLine], added...)
	return nil
}

// placeBefore returns the index in the template at which to insert a line that should precede rendered line i. It
// returns noSource if that cannot be determined.
func (p *patch) placeBefore(i int) int {
	switch {
	case i == len(p.output):
		return len(p.lines)
	case i > 0 && p.output[i-1].source != noSource:
		return p.output[i-1].source + 1
	case i == 0 && !strings.Contains(p.Text, "<#ftl"): // that tag has to be the first
		return 0
	}

	return p.output[i].source
}

// keepValues finds the first added line that contains all interpolated values of the old line, and records their
// positions so that they become interpolations again. It returns the number of lines up to and including that line, or
// 0 if there is none.
func keepValues(old outputLine, added []outputLine) int {
	for i := range added {
		var values []span
		end := 0
		for _, v := range old.values {
			start := indexWord(added[i].text, old.text[v.start:v.end], end)
			if start < 0 {
				break
			}

			end = start + v.end - v.start
			values = append(values, span{start, end, v.code})
		}

		if len(values) == len(old.values) {
			added[i].values = values
			return i + 1
		}
	}

	return 0
}

// indexWord returns the offset of value in text, searching from the offset from. It returns -1 unless value occurs
// there exactly once, and not as part of a longer word.
func indexWord(text, value string, from int) int {
	if value == "" || strings.Count(text[from:], value) != 1 {
		return -1
	}

	start := from + strings.Index(text[from:], value)
	before, _ := utf8.DecodeLastRuneInString(text[:start])
	after, _ := utf8.DecodeRuneInString(text[start+len(value):])
	if unicode.In(before, unicode.Letter, unicode.Digit) || unicode.In(after, unicode.Letter, unicode.Digit) {
		return -1
	}

	return start
}

// String returns the edited template.
func (p *patch) String() string {
	w := writer{hasSyntax: p.hasSyntax}
	for i := 0; i <= len(p.lines); i++ {
		for _, o := range p.inserted[i] {
			w.writeLine(o)
		}

		if i < len(p.lines) && !p.deleted[i] {
			w.setNoParse(p.lines[i].noParse)
			w.WriteString(p.lines[i].text)
			w.noParse = i+1 < len(p.lines) && p.lines[i+1].noParse
		}
	}

	w.setNoParse(false)
	return w.String()
}

// writer writes a template.
type writer struct {
	strings.Builder
	hasSyntax func(string) bool
	noParse   bool // a <#noparse> is open
}

func (w *writer) setNoParse(open bool) {
	switch {
	case open && !w.noParse:
		w.WriteString("<#noparse>")
	case !open && w.noParse:
		w.WriteString("</#noparse>")
	}

	w.noParse = open
}

// writeLine writes a rendered line with interpolations instead of its values.
func (w *writer) writeLine(o outputLine) {
	done := 0
	for _, v := range o.values {
		w.writeText(o.text[done:v.start])
		w.setNoParse(false)
		w.WriteString(v.code)
		done = v.end
	}

	w.writeText(o.text[done:])
}

// writeText writes text so that it renders literally, using <#noparse> if necessary.
func (w *writer) writeText(text string) {
	wasOpen := w.noParse
	content := strings.TrimRight(text, "\r\n")
	w.setNoParse(wasOpen || w.hasSyntax(text))
	w.WriteString(strings.ReplaceAll(content, "</#noparse", "</#no</#noparse><#noparse>parse"))
	w.setNoParse(wasOpen)
	w.WriteString(text[len(content):])
}
