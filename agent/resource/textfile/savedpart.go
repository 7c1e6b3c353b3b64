package textfile

import (
	"hash/crc32"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/slicesx"
)

// savedPart is a part as the agent found it. It refers to the file's other lines only by their checksums.
type savedPart struct {
	File         File        `json:"file"` // only Exists, unless the part is the whole file
	Lines        []savedLine `json:"lines,omitempty"`
	Heading      string      `json:"heading,omitempty"`      // it was missing
	Unterminated uint32      `json:"unterminated,omitempty"` // checksum of a last line without an end
}

type savedLine struct {
	Text  []byte `json:"text"`
	End   string `json:"end"`
	Index int    `json:"index"` // number of other lines above it
	After uint32 `json:"after"` // checksum of the last of them
}

func checksum(line string) uint32 { return crc32.ChecksumIEEE([]byte(line + "\n")) }

// save records the part as it is in f. For each line it also records the position and the checksum of the preceding
// unrelated line, so that restore can put the line back even after the file was edited.
func (p Part) save(f File) (savedPart, error) {
	// The part is the whole file.
	if p.Select == nil {
		return savedPart{File: f}, nil
	}

	s := savedPart{File: File{Exists: f.Exists}}
	d, err := parse(p.Path, f.Data)
	if err != nil {
		return s, err
	}

	indexes := p.Select(d.lines)
	others := d.without(indexes).lines
	for n, i := range indexes {
		line := savedLine{Text: []byte(d.lines[i]), End: d.ends[i], Index: i - n}
		if line.Index > 0 {
			line.After = checksum(others[line.Index-1])
		}

		s.Lines = append(s.Lines, line)
	}

	// Place returns a heading only if the section is missing. restore then removes the heading that the agent adds.
	if p.Place != nil {
		_, s.Heading = p.Place(d.lines)
	}

	// If the last line has no line ending, remember that, so that restore can remove the ending that an edit adds.
	if last := len(d.lines) - 1; last >= 0 && d.ends[last] == "" {
		s.Unterminated = checksum(d.lines[last])
	}

	return s, nil
}

// existed reports whether the part had any lines, or for a whole file, whether that file existed. The agent's own notes
// do not count.
func (p Part) existed(s savedPart) bool {
	return !p.Private && (len(s.Lines) > 0 || (p.Select == nil && s.File.Exists))
}

// restore returns the file f with the part (a resource's lines in it) as it was saved in s, and with all other lines as
// they are now. It does not recreate a shared file that somebody has deleted.
func (p Part) restore(f File, s savedPart) (File, error) {
	// The part is the whole file.
	if p.Select == nil {
		return s.File, nil
	}

	doc, err := parse(p.Path, f.Data)
	if err != nil || (!f.Exists && !p.Disposable) {
		return f, err
	}

	original := slicesx.Map(s.Lines, func(line savedLine) string { return string(line.Text) })

	indexes := p.Select(doc.lines)

	// Nothing is to be done if the lines are still the original ones, unless an edit may have moved them. Extra copies of
	// them are tolerated, because the agent never adds a copy.
	mayHaveMoved := p.Moves && len(indexes) == len(original)
	if isRepetition(doc.pick(indexes), original) && !mayHaveMoved {
		return f, nil
	}

	// A line may be shared with other resources, like a line of /etc/hosts with several names. Take only this resource's
	// share out of such lines, and also select what edits have left of the original ones.
	indexes = p.withRemainders(doc, indexes, original)

	// If lines were added, deleted or moved, try to put the originals back at their recorded positions. That only counts
	// if the part selects them there. Otherwise replace the current lines in place.
	needsPlacing := len(indexes) != len(original) || mayHaveMoved
	placed := doc.without(indexes)
	if needsPlacing && placed.reinsert(s.Lines) && len(p.Select(placed.lines)) == len(original) {
		doc = placed
	} else {
		doc.replace(p, indexes, original)
	}

	// Undo the side effects of adding lines: a new section heading, and a line ending after the last line.
	doc = doc.withoutEmptySection(s.Heading)
	if last := len(doc.lines) - 1; last >= 0 && checksum(doc.lines[last]) == s.Unterminated {
		doc.ends[last] = ""
	}

	// A file that the agent created is deleted with its last line.
	p.Disposable = p.Disposable || !s.File.Exists
	return p.withContent(f, doc.bytes()), nil
}

// withoutEmptySection returns the document without the line heading if that section has no lines.
func (d *document) withoutEmptySection(heading string) *document {
	i := slices.Index(d.lines, heading)
	if heading == "" || i < 0 {
		return d
	}

	if i == len(d.lines)-1 || strings.HasPrefix(d.lines[i+1], "[") {
		return d.without([]int{i})
	}

	return d
}

// isRepetition reports whether lines are the original ones, perhaps with additional copies. The agent never adds a
// copy, so such lines need no restoring.
func isRepetition(lines, original []string) bool {
	return len(lines) >= len(original) && slices.Equal(slices.Compact(lines), slices.Compact(slices.Clone(original)))
}

// withRemainders handles lines that the part shares with other resources, such as a line of /etc/hosts with several
// names. It removes the part from shared lines that are not among the original ones. It returns the indexes of the
// part's remaining lines, and of what edits have left of the original lines.
func (p Part) withRemainders(d *document, indexes []int, original []string) []int {
	if p.Remainder == nil {
		return indexes
	}

	indexes = slices.DeleteFunc(indexes, func(i int) bool {
		rest := p.Remainder(d.lines[i])
		if rest == "" || slices.Contains(original, d.lines[i]) {
			return false
		}

		d.lines[i] = rest
		return true
	})

	for _, line := range original {
		if rest := p.Remainder(line); rest != "" && slices.Contains(d.lines, rest) {
			indexes = append(indexes, slices.Index(d.lines, rest))
		}
	}

	slices.Sort(indexes)
	return slices.Compact(indexes)
}

// reinsert inserts each saved line after the line that used to precede it, and reports whether all of those lines still
// exist. If it returns false, d is no longer valid.
func (d *document) reinsert(lines []savedLine) bool {
	limit := len(d.lines)
	d.lines = append(d.lines, make([]string, len(lines))...)
	d.ends = append(d.ends, make([]string, len(lines))...)
	for n, line := range slices.Backward(lines) { // each other line moves only once
		at := line.position(d.lines[:limit])
		if at < 0 {
			return false
		}

		copy(d.lines[at+n+1:], d.lines[at:limit])
		copy(d.ends[at+n+1:], d.ends[at:limit])
		d.lines[at+n] = string(line.Text)
		d.ends[at+n] = line.End
		limit = at
	}

	return true
}

// position returns the index after the line's predecessor that is closest to its old place, or -1.
func (s savedLine) position(lines []string) int {
	if s.Index == 0 {
		return 0
	}

	for distance := range max(len(lines), s.Index) {
		for _, at := range []int{s.Index + distance, s.Index - distance} {
			if at > 0 && at <= len(lines) && checksum(lines[at-1]) == s.After {
				return at
			}
		}
	}

	return -1
}
