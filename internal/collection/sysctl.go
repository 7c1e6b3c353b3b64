package collection

import (
	"errors"
	"strings"
)

// Sysctl is a parameter of the kernel.
type Sysctl struct {
	Ensure  string  `json:"ensure,omitempty" enum:"present,absent"` // absent stops setting it at boot, and leaves the running kernel alone
	Key     string  `json:"key" id:"true"`                          // its name, with dots or slashes
	Value   *string `json:"value,omitempty"`                        // its value; required unless it is absent
	Persist *bool   `json:"persist,omitempty"`                      // whether it is set at boot; true by default
	Apply   *bool   `json:"apply,omitempty"`                        // whether it is set in the running kernel; true by default
}

func sysctl() Definition {
	return Definition{
		Name:    "sysctl",
		Noun:    "kernel parameter",
		New:     func() Attributes { return new(Sysctl) },
		Example: `{"key": "net.ipv4.ip_forward", "value": "1"}`,
	}
}

// ID returns the key as sysctl(8) prints it: dots separate its parts, and a dot in the name of an interface is a slash.
func (s *Sysctl) ID(string) string {
	key := s.Key
	if i := strings.IndexAny(key, "./"); i >= 0 && key[i] == '/' {
		key = strings.NewReplacer(".", "/", "/", ".").Replace(key)
	}

	parts := strings.Split(key, ".")
	if last := len(parts) - 1; last > 4 && parts[0] == "net" && (parts[2] == "conf" || parts[2] == "neigh") {
		return strings.Join(parts[:3], ".") + "." + strings.Join(parts[3:last], "/") + "." + parts[last]
	}

	return key
}

// Validate implements Attributes.
func (s *Sysctl) Validate(string) error {
	switch {
	case len(s.Key) > 255 || !matchesWhole(`\w+([./][\w@:+-]+)+`, s.Key):
		return errors.New("key must be the name of one parameter, such as net.ipv4.ip_forward")
	case s.Ensure == "absent":
		return nil
	case s.Value == nil:
		return errors.New("value is missing")
	case s.Persist != nil && !*s.Persist && s.Apply != nil && !*s.Apply:
		return errors.New("persist and apply are both false, so the value would have no effect")
	}

	return checkOneLine("value", *s.Value)
}
