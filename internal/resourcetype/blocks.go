package resourcetype

import (
	"cmp"
	"strings"

	"github.com/muster-hq/muster/internal/pattern"
)

// Block is a group of lines between two markers in a file. The rest of the file is left alone.
type Block struct {
	// Ensure is whether the file contains the block.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Path is the path of the file.
	Path string `json:"path" id:"true"`
	// Content is the text between the markers.
	Content string `json:"content,omitempty"`
	// Comment is the file's comment syntax, with %s in place of the marker. The default is "# %s".
	Comment string `json:"comment,omitempty"`
	// After is a regular expression. A new block is inserted after its last match.
	After string `json:"after,omitempty"`
	// Before is a regular expression. A new block is inserted before its first match.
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

var blockMarker = pattern.Lazy(`(BEGIN|END) muster "(.*)"`)

// ParseMarker returns the name of the block if line is a marker, and whether the marker opens the block. For other
// lines, the name is "".
func ParseMarker(line string) (name string, begins bool) {
	if found := blockMarker().FindStringSubmatch(line); found != nil {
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

// Validate implements Attributes. It rejects content that contains a marker, because the block's boundaries could then
// not be found again.
func (b *Block) Validate(string) error {
	if err := checkEditedFile(b.Path, b.Owner, b.Mode, b.Validator); err != nil {
		return err
	}

	if err := checkOneLine("comment", b.Comment); err != nil {
		return err
	}

	if err := checkAnchors(b.After, b.Before); err != nil {
		return err
	}

	switch {
	case b.Comment != "" && (strings.Count(b.Comment, "%s") != 1 || strings.Contains(b.Comment, `"`)):
		return about("comment").errorf(`comment must have %%s once, and no quotation mark, as in "// %%s" or "<!-- %%s -->"`)
	case blockMarker().MatchString(b.Content):
		return about("content").errorf("content contains the marker of a block: remove it")
	case strings.ContainsRune(b.Content, 0):
		return about("content").errorf("content contains a NUL character")
	case b.After != "" && b.Before != "":
		return about("after", "before").errorf("specify either after or before")
	}

	return nil
}
