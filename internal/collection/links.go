package collection

import "errors"

// Link is a symbolic link.
type Link struct {
	Ensure string `json:"ensure,omitempty" enum:"present,absent"` // whether the link exists
	Path   string `json:"path" id:"true"`                         // where the link is
	Target string `json:"target,omitempty"`                       // what it points to; required unless it is absent
}

func links() Definition {
	return Definition{
		Name: "links", Noun: "link", New: func() Attributes { return new(Link) },
		Example: `{"path": "/srv/shop/current", "target": "releases/42"}`,
	}
}

// ID returns the path.
func (l *Link) ID(string) string { return l.Path }

// Validate implements Attributes.
func (l *Link) Validate(string) error {
	if l.Target == "" && l.Ensure != "absent" {
		return errors.New("target is missing: say what the link points to")
	}
	return nil
}
