package collection

import (
	"cmp"
	"errors"
	"regexp"
	"strings"
)

// Block is some lines between two markers, in a file of which the rest is left alone.
type Block struct {
	Ensure    string   `json:"ensure,omitempty" enum:"present,absent"` // whether the file has the block
	Path      string   `json:"path" id:"true"`                         // the file
	Content   string   `json:"content,omitempty"`                      // the lines between the markers
	Comment   string   `json:"comment,omitempty"`                      // how the file writes a marker, which is %s, as a comment; "# %s" by default
	After     string   `json:"after,omitempty"`                        // a new block follows the last match of this regular expression
	Before    string   `json:"before,omitempty"`                       // a new block precedes the first match of this regular expression
	Create    *bool    `json:"create,omitempty"`                       // whether a missing file is created; true by default
	Owner     string   `json:"owner,omitempty"`                        // the user who gets a file that is created; root by default
	Mode      string   `json:"mode,omitempty"`                         // the octal mode of a file that is created; 644 by default
	Validator []string `json:"validate,omitempty"`                     // a program and its arguments that must accept the new file, which is %s
}

func blocks() Definition {
	return Definition{
		Name:    "blocks",
		Noun:    "block",
		New:     func() Attributes { return new(Block) },
		Example: `{"path": "/etc/ssh/ssh_config", "content": "Host backup\n  User shop\n", "before": "^Host \\*"}`,
	}
}

// ID returns PATH#NAME.
func (b *Block) ID(name string) string { return b.Path + "#" + name }

var blockMarker = regexp.MustCompile(`(BEGIN|END) muster "(.*)"`)

// ParseMarker returns the name of the block that a line begins or ends, or "".
func ParseMarker(line string) (name string, begins bool) {
	if found := blockMarker.FindStringSubmatch(line); found != nil {
		return found[2], found[1] == "BEGIN"
	}

	return "", false
}

// Lines returns the lines of the block with a name, including its markers.
func (b *Block) Lines(name string) []string {
	marker := func(word string) string {
		return strings.Replace(cmp.Or(b.Comment, "# %s"), "%s", word+` muster "`+name+`"`, 1)
	}
	lines := []string{marker("BEGIN")}
	for line := range strings.Lines(b.Content) {
		lines = append(lines, strings.TrimRight(line, "\r\n"))
	}

	return append(lines, marker("END"))
}

// Validate implements Attributes.
func (b *Block) Validate(string) error {
	err := cmp.Or(checkEditedFile(b.Path, b.Owner, b.Mode, b.Validator), checkOneLine("comment", b.Comment),
		checkLinePattern("after", b.After), checkLinePattern("before", b.Before))
	if err != nil {
		return err
	}

	switch {
	case b.Comment != "" && (strings.Count(b.Comment, "%s") != 1 || strings.Contains(b.Comment, `"`)):
		return errors.New(`comment must have %s once, and no quotation mark, as in "// %s" or "<!-- %s -->"`)
	case blockMarker.MatchString(b.Content):
		return errors.New("content contains the marker of a block: remove it")
	case strings.ContainsRune(b.Content, 0):
		return errors.New("content contains a NUL character")
	case b.After != "" && b.Before != "":
		return errors.New("state either after or before")
	}

	return nil
}
