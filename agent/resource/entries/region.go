package entries

import (
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// blockStart matches a line that changes the meaning of all lines up to the next such line: a section, or Match and
// Host of OpenSSH.
var blockStart = pattern.Lazy(
	`^\s*(\[[^]\s][^]]*]+\s*([#;].*)?$|(Host|Match)\s|(?i:match\s+(all|user|group|host|address|local\w+)\b))`)

func isComment(line string) bool {
	line = strings.TrimSpace(line)
	return strings.HasPrefix(line, "#") || strings.HasPrefix(line, ";")
}

// region is the side of its anchor on which a line must be.
type region struct {
	from, to int  // indexes; to is excluded
	block    bool // the anchor starts a block, so lines outside have another meaning
}

func (r region) contains(i int) bool { return r.from <= i && i < r.to }

// findRegion returns the part of the file in which the line a must be, according to its anchor. Lines that it replaces
// do not count as anchors. If the anchor matches the line itself, the region is the whole file, because two such lines
// could not both come first.
func findRegion(lines []string, a *resourcetype.Line, replaced func(line string) bool) region {
	r := region{to: len(lines)}
	pattern := regexp.MustCompile(a.After + a.Before) // one is empty, the other valid
	if pattern.MatchString(a.Line) {
		return r
	}

	for i, line := range lines {
		switch isAnchor := pattern.MatchString(line) && !replaced(line); {
		case isAnchor && a.Before != "":
			return region{to: i, block: blockStart().MatchString(line)}
		case isAnchor && blockStart().MatchString(line):
			r = region{from: i + 1, to: len(lines), block: true}
		case isAnchor && r.from == 0:
			r.from = i + 1
		case !isAnchor && r.block && i < r.to && blockStart().MatchString(line) && !replaced(line):
			r.to = i
		}
	}

	return r
}

// spansBlocks reports whether the lines at ascending indexes are in several blocks, and not all comments.
func spansBlocks(lines []string, indexes []int) bool {
	if !slices.ContainsFunc(indexes, func(i int) bool { return !isComment(lines[i]) }) {
		return false
	}

	for n, i := range indexes[1:] {
		if slices.ContainsFunc(lines[indexes[n]+1:i], blockStart().MatchString) {
			return true
		}
	}

	return false
}

// findUnintendedBlock detects that a new line would be appended to the file's last block by accident. That is the case
// if its "after" anchor matches nothing, or if it has none and the block is a conditional Match block of sshd. It
// returns the index of the block's first line, or -1.
func findUnintendedBlock(lines []string, a *resourcetype.Line) int {
	if isComment(a.Line) || blockStart().MatchString(a.Line) || placeLine(lines, a) < len(lines) {
		return -1
	}

	for i, line := range slices.Backward(lines) {
		if !blockStart().MatchString(line) {
			continue
		}

		words := strings.Fields(strings.ToLower(line))
		condition := words[0] == "match" && !slices.Equal(words, []string{"match", "all"})
		becomesConditional := a.After == "" && condition && indentation(a.Line) == ""
		lacksAnchor := a.After != "" && !slices.ContainsFunc(lines, regexp.MustCompile(a.After).MatchString)
		if becomesConditional || lacksAnchor {
			return i
		}

		break
	}

	return -1
}
