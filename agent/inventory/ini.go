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

// parseINI parses an INI file in the dialect of Python 2's ConfigParser, and returns its sections in order. Every
// section inherits the options of [DEFAULT]. Errors have a line number but never quote the file, because command lines
// may contain passwords.
func parseINI(text string) ([]*section, error) {
	defaults := &section{options: map[string]option{}}
	p := iniParser{byName: map[string]*section{"DEFAULT": defaults}}
	for i, line := range strings.Split(strings.TrimPrefix(text, "\uFEFF"), "\n") {
		if err := p.parseLine(line, i+1); err != nil {
			return nil, err
		}
	}

	for _, s := range p.sections {
		for key, o := range defaults.options {
			if _, own := s.options[key]; !own {
				s.options[key] = o
			}
		}
	}

	return p.sections, nil
}

// iniParser is the state of parseINI between lines.
type iniParser struct {
	sections []*section // without [DEFAULT]
	byName   map[string]*section
	current  *section // nil before the first section
	key      string   // the last option of current, which an indented line continues
}

// parseLine handles one line: a comment, the continuation of a value, a section header, or an option.
func (p *iniParser) parseLine(raw string, number int) error {
	line := strings.TrimSpace(raw)
	switch {
	case line == "" || line[0] == '#' || line[0] == ';':
		return nil
	case p.key != "" && (raw[0] == ' ' || raw[0] == '\t'):
		continued := p.current.options[p.key]
		continued.value += "\n" + line
		p.current.options[p.key] = continued
		return nil
	case line[0] == '[':
		return p.startSection(line, number)
	case p.current == nil:
		return errorAt(number, "begin the file with a section, like [facter]")
	}

	separator := strings.IndexAny(line, "=:")
	if separator <= 0 {
		return errorAt(number, "write an option as KEY = VALUE")
	}

	p.key = strings.ToLower(strings.TrimSpace(line[:separator]))
	p.current.options[p.key] = option{withoutComment(line[separator+1:]), number}
	return nil
}

// startSection handles a section header. A repeated name continues the earlier section.
func (p *iniParser) startSection(line string, number int) error {
	name, _, closed := strings.Cut(line[1:], "]")
	if !closed || name == "" {
		return errorAt(number, "write the head of a section as [NAME]")
	}

	if p.byName[name] == nil {
		p.byName[name] = &section{name: name, line: number, options: map[string]option{}}
		p.sections = append(p.sections, p.byName[name])
	}

	p.current = p.byName[name]
	p.key = ""
	return nil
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

// value returns the value of an option, or "" if it is not set. As in ConfigParser, %(KEY)s expands recursively to
// another option, and %% to a percent sign. Any other percent sign is kept. An unknown option or more than
// maxReferences references, as in a cycle, are errors.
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

		rest = other.value + tail // scanned again, because it may contain references too
		references++
	}

	return "", errorAt(o.line, "%s refers to itself, or to more than %d options", key, maxReferences)
}

// splitWords splits a command line into arguments like Python's shlex.split: it honors quotes and backslashes, but
// expands nothing. An unclosed quote and an empty command are errors.
func splitWords(line string) ([]string, error) {
	var words []string
	var word []byte // nil between words
	var quote byte  // the open quotation mark, or 0
	for i := 0; i < len(line); i++ {
		c := line[i]
		switch {
		case startsWithEscape(line[i:], quote):
			i++
			word = append(word, line[i])
		case quote != 0 && c == quote:
			quote = 0
		case quote != 0:
			word = append(word, c)
		case c == '"' || c == '\'':
			quote = c
			if word == nil {
				word = []byte{} // empty quotes are still a word
			}
		case c != ' ' && c != '\t' && c != '\n':
			word = append(word, c)
		case word != nil: // unquoted whitespace ends the word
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

// startsWithEscape reports whether text starts with a backslash that escapes the next character. Outside quotes, any
// character can be escaped. Within double quotes only " and \ can, and within single quotes none.
func startsWithEscape(text string, quote byte) bool {
	if len(text) < 2 || text[0] != '\\' {
		return false
	}

	return quote == 0 || (quote == '"' && (text[1] == '"' || text[1] == '\\'))
}
