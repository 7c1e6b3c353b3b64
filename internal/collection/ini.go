package collection

import (
	"cmp"
	"errors"
	"strings"
)

// INIKey is a key in a file with lines of the form key=value, and perhaps sections.
type INIKey struct {
	Ensure    string   `json:"ensure,omitempty" enum:"present,absent"` // whether the section has the key
	Path      string   `json:"path" id:"true"`                         // the file
	Section   string   `json:"section,omitempty" id:"true"`            // without brackets; by default the lines before the first section
	Key       string   `json:"key" id:"true"`                          // the text before the equals sign
	Value     *string  `json:"value,omitempty"`                        // the text after it, with any quotes; required unless the key is absent
	Create    *bool    `json:"create,omitempty"`                       // whether a missing file is created; true by default
	Owner     string   `json:"owner,omitempty"`                        // the user who gets a file that is created; root by default
	Mode      string   `json:"mode,omitempty"`                         // the octal mode of a file that is created; 644 by default
	Validator []string `json:"validate,omitempty"`                     // a program and its arguments that must accept the new file, which is %s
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

// Validate implements Attributes.
func (k *INIKey) Validate(string) error {
	value := *cmp.Or(k.Value, new(string))
	switch {
	case strings.ContainsAny(k.Section, "[]#") || k.Section != strings.TrimSpace(k.Section):
		return errors.New("section cannot contain [, ] or #, nor begin or end with a space")
	case !matchesWhole(`[^[;#=][^=]*`, k.Key) || k.Key != strings.TrimSpace(k.Key):
		return errors.New("key cannot contain =, begin with [, ; or #, nor begin or end with a space")
	case k.Value == nil && k.Ensure != "absent":
		return errors.New(`value is missing; write "" for an empty one`)
	case strings.HasSuffix(strings.TrimSpace(value), `\`):
		return errors.New("value ends with a backslash, which would join it with the next line")
	}

	return cmp.Or(checkEditedFile(k.Path, k.Owner, k.Mode, k.Validator),
		checkOneLine("section", k.Section), checkOneLine("key", k.Key), checkOneLine("value", value))
}
