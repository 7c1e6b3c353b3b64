package collection

import (
	"errors"
	"path"
	"strings"
	"unicode"
)

// Link is a symbolic or hard link.
type Link struct {
	Ensure string `json:"ensure,omitempty" enum:"present,absent"` // whether the link exists
	Path   string `json:"path" id:"true"`                         // where the link is
	Target string `json:"target,omitempty"`                       // what it points to; required unless a symbolic link is absent
	Type   string `json:"type,omitempty" enum:"symbolic,hard"`    // symbolic unless stated
	Owner  string `json:"owner,omitempty"`                        // of a symbolic link, by name or number
	Group  string `json:"group,omitempty"`                        // of a symbolic link, by name or number
	Force  bool   `json:"force,omitempty"`                        // replace a file or directory at the path; uninstalling puts it back
}

func links() Definition {
	return Definition{
		Name:    "links",
		Noun:    "link",
		New:     func() Attributes { return new(Link) },
		Example: `{"path": "/srv/shop/current", "target": "releases/42"}`,
	}
}

// ID returns the path.
func (l *Link) ID(string) string { return l.Path }

// Hard reports whether the link is a hard link.
func (l *Link) Hard() bool { return l.Type == "hard" }

// Validate implements Attributes.
func (l *Link) Validate(string) error {
	if err := checkPath("path", l.Path); err != nil {
		return err
	}

	leadsTo := path.Clean(l.Target)
	if !path.IsAbs(leadsTo) {
		leadsTo = path.Join(path.Dir(l.Path), leadsTo)
	}

	switch {
	case l.Target == "" && (l.Ensure != "absent" || l.Hard()):
		return errors.New("target is missing: say what the link points to")
	case strings.ContainsFunc(l.Target, unicode.IsControl) || len(l.Target) > 4095:
		return errors.New("target must be a path of at most 4095 bytes, without control characters")
	case strings.HasPrefix(leadsTo+"/", l.Path+"/"):
		return errors.New("target leads to the link itself: path is where the link is, and target what it points to")
	case l.Hard() && l.Owner+l.Group != "":
		return errors.New("a hard link has the owner and group of its target: state them there")
	case l.Hard():
		return checkPath("target", l.Target)
	}

	return nil
}
