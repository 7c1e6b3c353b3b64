package inventory

import (
	"errors"
	"fmt"
	"strings"
)

// lineError is a mistake at a line of a file.
type lineError struct {
	line int
	text string
}

func (e lineError) Error() string { return fmt.Sprintf("%d: %s", e.line, e.text) }

func errorAt(line int, format string, args ...any) error {
	return lineError{line, fmt.Sprintf(format, args...)}
}

// section is a section of an INI file.
type section struct {
	name    string
	line    int
	options map[string]option // by key in lower case
}

type option struct {
	value string
	line  int
}

// parseINI parses the dialect of Python 2's ConfigParser. The options of [DEFAULT] are part of each section. Errors do
// not quote the file, since command lines may contain passwords.
func parseINI(text string) ([]*section, error) {
	var sections []*section
	defaults := &section{options: map[string]option{}}
	byName := map[string]*section{"DEFAULT": defaults}
	var current *section
	key := ""
	for i, raw := range strings.Split(strings.TrimPrefix(text, "\uFEFF"), "\n") {
		line := strings.TrimSpace(raw)
		switch {
		case line == "" || line[0] == '#' || line[0] == ';':
		case key != "" && (raw[0] == ' ' || raw[0] == '\t'):
			continued := current.options[key]
			continued.value += "\n" + line
			current.options[key] = continued
		case line[0] == '[':
			name, _, closed := strings.Cut(line[1:], "]")
			if !closed || name == "" {
				return nil, errorAt(i+1, "write the head of a section as [NAME]")
			}

			if byName[name] == nil {
				byName[name] = &section{name: name, line: i + 1, options: map[string]option{}}
				sections = append(sections, byName[name])
			}

			current = byName[name]
			key = ""
		case current == nil:
			return nil, errorAt(i+1, "begin the file with a section, like [facter]")
		default:
			at := strings.IndexAny(line, "=:")
			if at <= 0 {
				return nil, errorAt(i+1, "write an option as KEY = VALUE")
			}

			key = strings.ToLower(strings.TrimSpace(line[:at]))
			current.options[key] = option{withoutComment(line[at+1:]), i + 1}
		}
	}

	for _, s := range sections {
		for key, o := range defaults.options {
			if _, own := s.options[key]; !own {
				s.options[key] = o
			}
		}
	}

	return sections, nil
}

// withoutComment ends a value at its first semicolon, if that follows a blank.
func withoutComment(value string) string {
	if i := strings.IndexByte(value, ';'); i > 0 && (value[i-1] == ' ' || value[i-1] == '\t') {
		value = value[:i]
	}

	return strings.TrimSpace(value)
}

// maxReferences is how many %(KEY)s one value may expand.
const maxReferences = 20

// value returns an option with %% and %(KEY)s expanded. Any other percent sign stands for itself.
func (s *section) value(key string) (string, error) {
	o := s.options[key]
	var out strings.Builder
	rest := o.value
	for references := 0; references <= maxReferences; {
		before, after, found := strings.Cut(rest, "%")
		out.WriteString(before)
		if !found {
			return out.String(), nil
		}

		if !strings.HasPrefix(after, "(") {
			out.WriteByte('%')
			rest = strings.TrimPrefix(after, "%")
			continue
		}

		name, tail, closed := strings.Cut(after[1:], ")s")
		other, known := s.options[strings.ToLower(name)]
		if !closed || !known {
			return "", errorAt(o.line,
				"%s refers to an option that does not exist: write %%(KEY)s, or %%%% for a percent sign", key)
		}

		rest = other.value + tail
		references++
	}

	return "", errorAt(o.line, "%s refers to itself, or to more than %d options", key, maxReferences)
}

// splitWords splits a command line as Python's shlex.split does: quotes and backslashes count, nothing is expanded.
func splitWords(line string) ([]string, error) {
	var words []string
	var word []byte // nil between words
	var quote byte
	for i := 0; i < len(line); i++ {
		c := line[i]
		switch {
		case c == '\\' && i+1 < len(line) && (quote == 0 || (quote == '"' && (line[i+1] == '"' || line[i+1] == '\\'))):
			i++
			word = append(word, line[i])
		case quote != 0 && c == quote:
			quote = 0
		case quote == 0 && (c == '"' || c == '\''):
			quote = c
			if word == nil {
				word = []byte{}
			}
		case quote != 0 || (c != ' ' && c != '\t' && c != '\n'):
			word = append(word, c)
		case word != nil:
			words = append(words, string(word))
			word = nil
		}
	}

	if word != nil {
		words = append(words, string(word))
	}

	if quote != 0 {
		return nil, errors.New("a quotation mark is not closed")
	}

	if len(words) == 0 || words[0] == "" {
		return nil, errors.New("it names no program")
	}

	return words, nil
}
