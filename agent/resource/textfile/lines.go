package textfile

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/slicesx"
)

const byteOrderMark = "\xef\xbb\xbf"

// document is the content of a file as lines.
type document struct {
	mark    string   // the byte order mark, if any
	lines   []string // without their ends
	ends    []string // "\n", "\r\n", or "" for the last line
	newline string   // the end of new lines
}

// parse splits a file into lines, remembering each line's ending and a byte order mark so that bytes reproduces the
// file exactly. New lines will use the ending that most lines have. It rejects files that cannot be edited safely by
// line, such as UTF-16. name is only for errors.
func parse(name string, data []byte) (*document, error) {
	d := &document{newline: "\n"}
	text := string(data)
	switch {
	case strings.HasPrefix(text, "\xff\xfe"), strings.HasPrefix(text, "\xfe\xff"):
		return nil, fmt.Errorf("%s is encoded in UTF-16, and is not edited", name)
	case !strings.Contains(text, "\n") && strings.Count(text, "\r") > 1:
		return nil, fmt.Errorf("%s ends its lines with carriage returns alone, and is not edited", name)
	case strings.Count(text, "\n") > maxLines:
		return nil, fmt.Errorf("%s has more than %d lines, and is not edited", name, maxLines)
	case strings.HasPrefix(text, byteOrderMark):
		d.mark = byteOrderMark
	}

	// Use CR LF if more than half of the lines do.
	if 2*strings.Count(text, "\r\n") > strings.Count(text, "\n") {
		d.newline = "\r\n"
	}

	for raw := range strings.Lines(text[len(d.mark):]) {
		line := strings.TrimSuffix(strings.TrimSuffix(raw, "\r\n"), "\n")
		d.insert(len(d.lines), line, raw[len(line):])
	}

	return d, nil
}

func (d *document) bytes() []byte {
	data := []byte(d.mark)
	for i, line := range d.lines {
		end := d.ends[i]
		if end == "" && i < len(d.lines)-1 {
			end = d.newline
		}

		data = append(append(data, line...), end...)
	}

	return data
}

func (d *document) insert(at int, line, end string) {
	d.lines = slices.Insert(d.lines, at, line)
	d.ends = slices.Insert(d.ends, at, end)
}

// without returns a copy that lacks the lines at ascending indexes.
func (d *document) without(indexes []int) *document {
	rest := &document{mark: d.mark, newline: d.newline}
	for i, line := range d.lines {
		if _, found := slices.BinarySearch(indexes, i); !found {
			rest.insert(len(rest.lines), line, d.ends[i])
		}
	}

	return rest
}

func (d *document) pick(indexes []int) []string {
	return slicesx.Map(indexes, func(i int) string { return d.lines[i] })
}

// replace replaces the lines at indexes with lines, pairwise. An empty or missing replacement deletes the old line.
// Surplus lines are inserted after the last old one, or where p.Place says if there was none or the part moves.
func (d *document) replace(p Part, indexes []int, lines []string) {
	var deleted []int
	insertAt := len(d.lines)
	for n, i := range indexes {
		insertAt = i + 1
		if n < len(lines) && lines[n] != "" {
			d.lines[i] = lines[n]
		} else {
			deleted = append(deleted, i)
		}
	}

	added := lines[min(len(indexes), len(lines)):]
	if (len(indexes) == 0 || p.Moves) && len(added) > 0 && p.Place != nil {
		var heading string
		insertAt, heading = p.Place(d.lines)
		if heading != "" {
			added = append([]string{heading}, added...)
		}
	}

	for n, line := range added {
		d.insert(insertAt+n, line, d.newline)
	}

	// The insertion has shifted the lines below it.
	for n, i := range deleted {
		if i >= insertAt {
			deleted[n] += len(added)
		}
	}

	*d = *d.without(deleted)
}

// Where returns a Part.Select for the lines that satisfy a condition.
func Where(selected func(line string) bool) func([]string) []int {
	return func(lines []string) (indexes []int) {
		for i, line := range lines {
			if selected(line) {
				indexes = append(indexes, i)
			}
		}

		return indexes
	}
}

// AllLines returns the part that has every line of a file.
func AllLines(name string) Part {
	return Part{Path: name, Select: Where(func(string) bool { return true })}
}

// Lines returns the lines of a part. A missing file has none.
func (e *Editor) Lines(p Part) ([]string, error) {
	f, err := e.Get(p)
	if err != nil {
		return nil, err
	}

	d, err := parse(p.Path, f.Data)
	if err != nil {
		return nil, err
	}

	return d.pick(p.Select(d.lines)), nil
}

// Edit passes the lines of a part to rewrite, and replaces them pairwise with the result. An empty or missing
// replacement deletes the old line, and surplus lines are inserted. The rest of the file is preserved byte for byte. A
// missing file is created if there are lines to write.
func (e *Editor) Edit(ctx context.Context, p Part, rewrite func(old []string) []string) error {
	return e.update(ctx, p, func(f File) (File, error) {
		d, err := parse(p.Path, f.Data)
		if err != nil {
			return f, err
		}

		indexes := p.Select(d.lines)
		d.replace(p, indexes, rewrite(d.pick(indexes)))
		return p.withContent(f, d.bytes()), nil
	})
}

// Set is like Edit with fixed lines.
func (e *Editor) Set(ctx context.Context, p Part, lines ...string) error {
	return e.Edit(ctx, p, func([]string) []string { return lines })
}

func (p Part) withContent(f File, content []byte) File {
	if len(content) == 0 && (p.Disposable || !f.Exists) {
		return File{}
	}

	if !f.Exists {
		f = Regular("", cmp.Or(p.Perm, 0o644))
		if p.Owner != nil {
			f.Attr.UID = p.Owner.UID
			f.Attr.GID = p.Owner.GID
		}
	}

	f.Data = content
	return f
}

// Clip shortens observed text for a report and makes it valid UTF-8. Shortened text ends with a NUL, so that no
// resource type accepts it as an attribute if somebody adopts the drift.
func Clip(text string) string {
	const limit = 16 << 10
	if len(text) > limit {
		text = text[:limit] + "…\x00"
	}

	return strings.ToValidUTF8(text, "\uFFFD")
}
