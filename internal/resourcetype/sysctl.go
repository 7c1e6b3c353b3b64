package resourcetype

import "strings"

// Sysctl is a parameter of the kernel.
type Sysctl struct {
	// Ensure is whether the parameter is set. With absent, it is no longer set at boot, and the running kernel is left
	// alone.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Key is the parameter's name, with dots or slashes.
	Key string `json:"key" id:"true"`
	// Value is the parameter's value. It is required unless the parameter is absent.
	Value *string `json:"value,omitempty"`
	// Persist is whether the parameter is set at boot. The default is true.
	Persist *bool `json:"persist,omitempty"`
	// Apply is whether the parameter is set in the running kernel. The default is true.
	Apply *bool `json:"apply,omitempty"`
	// Optional is whether to skip the parameter on hosts whose kernel lacks it.
	Optional bool `json:"optional,omitempty"`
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
		return about("key").errorf("key must be the name of one parameter, such as net.ipv4.ip_forward")
	case s.Ensure == "absent":
		return nil
	case s.Value == nil:
		return about("value").errorf("value is missing")
	case s.Persist != nil && !*s.Persist && s.Apply != nil && !*s.Apply:
		return about("persist", "apply").errorf("persist and apply are both false, so the value would have no effect")
	}

	return checkOneLine("value", *s.Value)
}
