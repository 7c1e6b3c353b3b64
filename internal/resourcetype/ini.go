package resourcetype

import (
	"cmp"
	"strings"
)

// INIKey is a key in a file with lines of the form key=value, and perhaps sections.
type INIKey struct {
	// Ensure is whether the section contains the key.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Path is the path of the file.
	Path string `json:"path" id:"true"`
	// Section is the section's name, without brackets. The default is the lines before the first section.
	Section string `json:"section,omitempty" id:"true"`
	// Key is the text before the equals sign.
	Key string `json:"key" id:"true"`
	// Value is the text after the equals sign, including any quotes. It is required unless the key is absent.
	Value *string `json:"value,omitempty"`
	// Create is whether a missing file is created. The default is true.
	Create *bool `json:"create,omitempty"`
	// Owner is the owner of a newly created file. The default is root.
	Owner string `json:"owner,omitempty"`
	// Mode is the octal mode of a newly created file. The default is 644.
	Mode string `json:"mode,omitempty"`
	// Validator is a program and its arguments that must accept the new file. %s stands for the file's path.
	Validator []string `json:"validate,omitempty"`
}

func ini() Definition {
	return Definition{
		Name:    "ini",
		Noun:    "INI key",
		New:     func() Attributes { return new(INIKey) },
		Example: `{"path": "/etc/php.ini", "section": "PHP", "key": "memory_limit", "value": "256M"}`,
	}
}

// ID returns PATH#SECTION#KEY.
func (k *INIKey) ID(string) string { return k.Path + "#" + k.Section + "#" + k.Key }

// Validate implements Attributes. It rejects a section, key or value that would be read back differently after being
// written to the file.
func (k *INIKey) Validate(string) error {
	value := *cmp.Or(k.Value, new(string))
	switch {
	case strings.ContainsAny(k.Section, "[]#") || k.Section != strings.TrimSpace(k.Section):
		return about("section").errorf("section cannot contain [, ] or #, nor begin or end with a space")
	case !matchesWhole(`[^[;#=][^=]*`, k.Key) || k.Key != strings.TrimSpace(k.Key):
		return about("key").errorf("key cannot contain =, begin with [, ; or #, nor begin or end with a space")
	case k.Value == nil && k.Ensure != "absent":
		return about("value").errorf(`value is missing; write "" for an empty one`)
	case strings.HasSuffix(strings.TrimSpace(value), `\`):
		return about("value").errorf("value ends with a backslash, which would join it with the next line")
	}

	if err := checkEditedFile(k.Path, k.Owner, k.Mode, k.Validator); err != nil {
		return err
	}

	if err := checkOneLine("section", k.Section); err != nil {
		return err
	}

	if err := checkOneLine("key", k.Key); err != nil {
		return err
	}

	return checkOneLine("value", value)
}
