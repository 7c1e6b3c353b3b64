package textfile

import (
	"hash/crc32"
	"slices"
	"strings"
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

	if p.Place != nil {
		_, s.Heading = p.Place(d.lines)
	}

	if last := len(d.lines) - 1; last >= 0 && d.ends[last] == "" {
		s.Unterminated = checksum(d.lines[last])
	}

	return s, nil
}

// existed reports whether there was anything of the part.
func (p Part) existed(s savedPart) bool {
	return !p.Private && (len(s.Lines) > 0 || (p.Select == nil && s.File.Exists))
}

// restore returns f with the part as it was saved, and with all other lines as they are now. It does not recreate a
// shared file that somebody has deleted.
func (p Part) restore(f File, s savedPart) (File, error) {
	if p.Select == nil {
		return s.File, nil
	}

	d, err := parse(p.Path, f.Data)
	if err != nil || (!f.Exists && !p.Disposable) {
		return f, err
	}

	var original []string
	for _, line := range s.Lines {
		original = append(original, string(line.Text))
	}

	indexes := p.Select(d.lines)
	mayHaveMoved := p.Moves && len(indexes) == len(original)
	if isRepetition(d.pick(indexes), original) && !mayHaveMoved {
		return f, nil
	}

	// If lines were added, deleted or moved, try to put the originals back at their recorded positions. That only counts
	// if the part selects them there. Otherwise replace the current lines in place.
	indexes = p.withRemainders(d, indexes, original)
	needsPlacing := len(indexes) != len(original) || mayHaveMoved
	placed := d.without(indexes)
	if needsPlacing && placed.reinsert(s.Lines) && len(p.Select(placed.lines)) == len(original) {
		d = placed
	} else {
		d.replace(p, indexes, original)
	}

	d = d.withoutEmptySection(s.Heading)
	if last := len(d.lines) - 1; last >= 0 && checksum(d.lines[last]) == s.Unterminated {
		d.ends[last] = ""
	}

	// A file that the agent created is deleted with its last line.
	p.Disposable = p.Disposable || !s.File.Exists
	return p.withContent(f, d.bytes()), nil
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

// isRepetition reports whether lines are the original ones, perhaps with further copies. No edit of a part adds a copy.
func isRepetition(lines, original []string) bool {
	return len(lines) >= len(original) && slices.Equal(slices.Compact(lines), slices.Compact(slices.Clone(original)))
}

// withRemainders takes the part off new lines that it shares with others. It returns the indexes of the part's other
// lines, and of what edits have left of the original ones.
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

// reinsert inserts lines after those that they followed, and reports whether all of these still exist. If not, d is
// invalid.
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
