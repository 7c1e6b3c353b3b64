package entries

import (
	"strings"

	"github.com/muster-hq/muster/internal/pattern"
)

// splitKey returns the key and the value of a line. Comments and empty lines have no key.
func splitKey(line string) (key, value string) {
	if isComment(line) {
		return "", ""
	}

	key, value, _ = strings.Cut(line, "=")
	return strings.TrimSpace(key), strings.TrimSpace(value)
}

// endsWithBackslash reports whether the next line continues this line's value. It requires a space before the
// backslash, which could otherwise be the end of a Windows path.
func endsWithBackslash(line string) bool { return strings.HasSuffix(line, ` \`) }

func indentation(line string) string { return line[:len(line)-len(strings.TrimLeft(line, " \t"))] }

// statementStart matches a line that can be a key with a value, or a heading.
var statementStart = pattern.Lazy(`^\s*([\w$][\w$.:/@*\- ]*(\[\w*])?\s*=|\[[^]]*]+\s*([#;].*)?$)`)

// statement is a heading, or a key with the lines of its value.
type statement struct {
	section, key string // key is "" for a heading
	value        string // its lines are joined by line feeds
	indexes      []int
	doubtful     int // index of a line that some programs read as a part of the value and others do not, or 0
}

func (s *statement) last() int { return s.indexes[len(s.indexes)-1] }

// continuesWith reports whether a line belongs to the value. A line that is indented deeper than the key does, as for
// Python's configparser, unless it looks like a key itself: files of Samba and git mix indentations.
func (s *statement) continuesWith(lines []string, i int, afterBlank bool) bool {
	first := lines[s.indexes[0]]
	previous := lines[s.last()]
	deeper := len(indentation(lines[i])) > len(indentation(first)) && strings.Contains(first, "=")
	switch {
	case s.key == "":
		return false
	case !afterBlank && endsWithBackslash(previous):
		return true
	case !statementStart().MatchString(lines[i]):
		return deeper || (!afterBlank && strings.HasSuffix(previous, `\`))
	case deeper && !afterBlank && len(s.indexes) > 1 && !strings.HasSuffix(first, `\`):
		return true
	case deeper && !afterBlank:
		s.doubtful = i
	}

	return false
}

// isOpen reports whether a value starts a list or a quotation that goes on below its known lines.
func (s *statement) isOpen() bool {
	for _, pair := range []string{"[]", "{}", "()", `""`, "''"} {
		if rest, opens := strings.CutPrefix(s.value, pair[:1]); opens {
			return !strings.Contains(rest, pair[1:]) ||
				(strings.HasPrefix(rest, pair) && pair[0] == pair[1] && strings.Count(s.value, pair+pair[:1]) < 2)
		}
	}

	return false
}

// cutHeading returns the name of the section that a line starts, or false if the line is not a heading.
func cutHeading(line string) (string, bool) {
	name, _, closed := strings.Cut(strings.TrimSpace(line), "]")
	if !closed || !strings.HasPrefix(name, "[") || shellTest().MatchString(line) {
		return "", false
	}

	return strings.TrimSpace(name[1:]), true
}

// scanStatements parses an INI file into its headings and keys, skipping comments and empty lines. A line that
// continues a value becomes part of that key's statement.
func scanStatements(lines []string) (all []statement) {
	section := ""

	// A value is less likely to continue after an empty line, so continuesWith needs to know about one.
	afterBlank := false
	for i, line := range lines {
		text := strings.TrimSpace(line)
		if text == "" || isComment(text) {
			afterBlank = afterBlank || text == ""
			continue
		}

		heading, isHeading := cutHeading(text)
		if last := len(all) - 1; last >= 0 && all[last].continuesWith(lines, i, afterBlank) {
			all[last].indexes = append(all[last].indexes, i)
			if len(all[last].value) < maxValue {
				all[last].value += "\n" + text
			}
		} else if isHeading {
			section = heading
			all = append(all, statement{section: section, indexes: []int{i}})
		} else if key, value := splitKey(line); key != "" {
			all = append(all, statement{section: section, key: key, value: value, indexes: []int{i}})
		}

		afterBlank = false
	}

	return all
}

// maxValue is the size in bytes beyond which no more lines are added to a value. A declared value is never that long.
const maxValue = 17 << 10

// foldName returns the same string for names that some programs, such as MySQL and configparser, treat as equal.
func foldName(name string) string { return strings.ReplaceAll(strings.ToLower(name), "-", "_") }

// mayBe reports whether some programs read a statement as the key of a section, although it is spelled differently.
// Outside of sections the case counts, as in http_proxy and HTTP_PROXY.
func (s *statement) mayBe(section, key string) bool {
	if s.key == "" || (s.section == section && s.key == key) || !strings.EqualFold(s.section, section) {
		return false
	}

	name := strings.TrimPrefix(s.key, "export ")
	if before, after, found := strings.Cut(name, ":"); found && !strings.Contains(key, ":") &&
		(s.value == "" || indentation(after) != "") {
		name = strings.TrimSpace(before)
	}

	return name == key || (section != "" && foldName(name) == foldName(key))
}
