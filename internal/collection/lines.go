package collection

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/muster-hq/muster/internal/pattern"
)

// Line is a line in a file of which the rest is left alone.
type Line struct {
	Ensure    string   `json:"ensure,omitempty" enum:"present,absent"` // whether the file has the line
	Path      string   `json:"path" id:"true"`                         // the file
	Line      string   `json:"line,omitempty"`                         // the whole line; required unless matching lines are absent
	Match     string   `json:"match,omitempty" id:"true"`              // a regular expression for the lines that it replaces
	After     string   `json:"after,omitempty"`                        // the line must follow a match of this regular expression; a new one follows the last
	Before    string   `json:"before,omitempty"`                       // the line must precede the first match of this regular expression
	Create    *bool    `json:"create,omitempty"`                       // whether a missing file is created; true by default
	Owner     string   `json:"owner,omitempty"`                        // the user who gets a file that is created; root by default
	Mode      string   `json:"mode,omitempty"`                         // the octal mode of a file that is created; 644 by default
	Validator []string `json:"validate,omitempty"`                     // a program and its arguments that must accept the new file, which is %s
}

func lines() Definition {
	return Definition{
		Name:    "lines",
		Noun:    "line",
		New:     func() Attributes { return new(Line) },
		Example: `{"path": "/etc/ssh/sshd_config", "match": "^#?PermitRootLogin ", "line": "PermitRootLogin no", "before": "^Match "}`,
	}
}

// ID returns PATH#~MATCH, or PATH#NAME if there is no pattern.
func (l *Line) ID(name string) string {
	if l.Match != "" {
		return l.Path + "#~" + l.Match
	}

	return l.Path + "#" + name
}

// Validate implements Attributes.
func (l *Line) Validate(string) error {
	err := cmp.Or(checkEditedFile(l.Path, l.Owner, l.Mode, l.Validator), checkOneLine("line", l.Line),
		checkLinePattern("match", l.Match), checkLinePattern("after", l.After), checkLinePattern("before", l.Before))
	if err != nil {
		return err
	}

	switch {
	case strings.TrimSpace(l.Line) == "" && (l.Ensure != "absent" || l.Match == ""):
		return errors.New("line is missing: state the whole line")
	case l.After != "" && l.Before != "":
		return errors.New("state either after or before")
	case l.Match != "" && regexp.MustCompile(l.Match).MatchString(""):
		return errors.New("match also matches an empty text, and so perhaps every line: make it more specific")
	}

	return nil
}

// maxLinePattern is the largest pattern.Cost of a regular expression for lines.
const maxLinePattern = 2000

func checkLinePattern(attribute, text string) error {
	if len(text) > 512 {
		return fmt.Errorf("%s is longer than 512 bytes", attribute)
	}

	if _, err := pattern.Cost(text, maxLinePattern); errors.Is(err, pattern.ErrTooLarge) {
		return fmt.Errorf("%s: %w", attribute, err)
	} else if err != nil {
		return fmt.Errorf("%s is not a regular expression in the syntax of RE2, which has no lookahead or backreferences",
			attribute)
	}

	return checkOneLine(attribute, text)
}
