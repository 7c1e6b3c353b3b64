package resourcetype

import "strings"

// Sudoers is a file of rules in /etc/sudoers.d. It has the name of the resource.
type Sudoers struct {
	// Ensure is whether the file exists.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Content is the rules, in the format of sudoers(5). It is required unless the file is absent.
	Content string `json:"content,omitempty"`
}

func sudoers() Definition {
	return Definition{
		Name:    "sudoers",
		Noun:    "sudoers file",
		New:     func() Attributes { return new(Sudoers) },
		Example: `{"content": "deploy ALL=(root) NOPASSWD: /usr/bin/systemctl restart shop"}`,
	}
}

// ID returns the name.
func (s *Sudoers) ID(name string) string { return name }

// Validate implements Attributes.
func (s *Sudoers) Validate(string) error {
	if strings.TrimSpace(s.Content) == "" && s.Ensure != "absent" {
		return about("content").errorf("content is missing: specify the rules")
	}

	if strings.ContainsAny(s.Content, "\r\x00") {
		return about("content").errorf("content contains a carriage return or NUL: end lines with a line feed alone")
	}

	// visudo accepts these in a copy, but they break the policy once the file is in its place.
	if matchesWhole(`(?s).*\\[ \t]*\n?`, s.Content) {
		return about("content").errorf("content ends with a backslash, which would join it with the next file")
	}

	if matchesWhole(`(?s)(.*\n)?[ \t]*[@#]include(dir)?[ \t]+"?/etc/sudoers(\.d/*)?"?(\s.*)?`, s.Content) {
		return about("content").errorf("content includes /etc/sudoers or /etc/sudoers.d, and so itself: remove that line")
	}

	return nil
}
