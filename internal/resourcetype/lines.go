package resourcetype

import (
	"errors"
	"regexp"
	"strings"

	"github.com/muster-hq/muster/internal/pattern"
)

// Line is a line in a file. The rest of the file is left alone.
type Line struct {
	// Ensure is whether the file contains the line.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Path is the path of the file.
	Path string `json:"path" id:"true"`
	// Line is the whole line. It is required unless the lines that match are to be absent.
	Line string `json:"line,omitempty"`
	// Match is a regular expression for the lines to replace.
	Match string `json:"match,omitempty" id:"true"`
	// After is a regular expression. The line must follow a match, and a new line is inserted after the last match.
	After string `json:"after,omitempty"`
	// Before is a regular expression. The line must precede its first match.
	Before string `json:"before,omitempty"`
	// Create is whether a missing file is created. The default is true.
	Create *bool `json:"create,omitempty"`
	// Owner is the owner of a newly created file. The default is root.
	Owner string `json:"owner,omitempty"`
	// Mode is the octal mode of a newly created file. The default is 644.
	Mode string `json:"mode,omitempty"`
	// Validator is a program and its arguments that must accept the new file. %s stands for the file's path.
	Validator []string `json:"validate,omitempty"`
}

func lines() Definition {
	return Definition{
		Name: "lines",
		Noun: "line",
		New:  func() Attributes { return new(Line) },
		Example: `{"path": "/etc/ssh/sshd_config", "match": "^#?PermitRootLogin ", ` +
			`"line": "PermitRootLogin no", "before": "^Match "}`,
	}
}

// ID returns PATH#~MATCH, or PATH#NAME if there is no pattern.
func (l *Line) ID(name string) string {
	if l.Match != "" {
		return l.Path + "#~" + l.Match
	}

	return l.Path + "#" + name
}

// Validate implements Attributes. It checks the file, the line and the patterns, and rejects a match pattern so broad
// that it could replace every line.
func (l *Line) Validate(string) error {
	if err := checkEditedFile(l.Path, l.Owner, l.Mode, l.Validator); err != nil {
		return err
	}

	if err := checkOneLine("line", l.Line); err != nil {
		return err
	}

	if err := checkLinePattern("match", l.Match); err != nil {
		return err
	}

	if err := checkAnchors(l.After, l.Before); err != nil {
		return err
	}

	switch {
	case strings.TrimSpace(l.Line) == "" && (l.Ensure != "absent" || l.Match == ""):
		return about("line").errorf("line is missing: specify the whole line")
	case l.After != "" && l.Before != "":
		return about("after", "before").errorf("specify either after or before")
	case l.Match != "" && regexp.MustCompile(l.Match).MatchString(""):
		return about("match").errorf("match also matches an empty string, and so perhaps every line: make it more specific")
	}

	return nil
}

// maxLinePattern is the largest pattern.Cost of a regular expression for lines.
const maxLinePattern = 2000

func checkLinePattern(attribute, text string) error {
	if len(text) > 512 {
		return about(attribute).errorf("%s is longer than 512 bytes", attribute)
	}

	if _, err := pattern.Cost(text, maxLinePattern); errors.Is(err, pattern.ErrTooLarge) {
		return about(attribute).errorf("%s: %w", attribute, err)
	} else if err != nil {
		return about(attribute).errorf(
			"%s is not a regular expression in the syntax of RE2, which has no lookahead or backreferences", attribute)
	}

	return checkOneLine(attribute, text)
}

// checkAnchors checks the patterns that position a line or a block in its file.
func checkAnchors(after, before string) error {
	if err := checkLinePattern("after", after); err != nil {
		return err
	}

	return checkLinePattern("before", before)
}
