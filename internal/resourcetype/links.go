package resourcetype

import (
	"path"
	"strings"
	"unicode"
)

// Link is a symbolic or hard link.
type Link struct {
	futureFields

	// Ensure is whether the link exists.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Path is the path of the link.
	Path string `json:"path" id:"true"`
	// Target is what the link points to. It is required unless a symbolic link is absent.
	Target string `json:"target,omitempty"`
	// Type is the kind of link. The default is symbolic.
	Type string `json:"type,omitempty" enum:"symbolic,hard"`
	// Owner is the owner of a symbolic link, by name or number.
	Owner string `json:"owner,omitempty"`
	// Group is the group of a symbolic link, by name or number.
	Group string `json:"group,omitempty"`
	// Force is whether to replace a file or directory at the path. Uninstalling restores it.
	Force bool `json:"force,omitempty"`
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

// Validate implements Attributes. It rejects a target that is the link itself or lies below it, because the link would
// form a loop.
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
		return about("target").errorf("target is missing: say what the link points to")
	case strings.ContainsFunc(l.Target, unicode.IsControl) || len(l.Target) > 4095:
		return about("target").errorf("target must be a path of at most 4095 bytes, without control characters")
	case strings.HasPrefix(leadsTo+"/", l.Path+"/"):
		return about("target", "path").errorf(
			"target leads to the link itself: path is where the link is, and target what it points to")
	case l.Hard() && l.Owner+l.Group != "":
		return about("owner", "group").errorf("a hard link has the owner and group of its target: set them there")
	case l.Hard():
		return checkPath("target", l.Target)
	}

	return nil
}
