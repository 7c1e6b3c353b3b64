package instances

import (
	"cmp"
	"maps"
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/muster-hq/muster/fsm/model"
)

// Limits on the facts that become properties of a machine. Facts beyond them are ignored.
const (
	maxFacts     = 256
	maxFactValue = 1024 // bytes
	maxFactBytes = 32 << 10
)

// CheckRequestedName returns Invalid if a machine may not request the given host name.
func CheckRequestedName(name string) error {
	if !model.IsMachineName(name) {
		return model.Errorf(model.Invalid,
			"the host name %.260q is invalid: use --name to choose a name that consists of letters, digits, dots and dashes",
			name)
	}

	return nil
}

func factNames() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z][A-Za-z0-9._:@-]{0,63}$`) }

// PropertiesFromFacts converts the facts that an agent or driver reports into machine properties, sorted by key. A
// machine can report anything, so facts that are invalid or exceed the limits are dropped.
func PropertiesFromFacts(facts map[string]string) []model.Property {
	validKey := factNames()
	var props []model.Property
	size := 0
	for _, key := range slices.Sorted(maps.Keys(facts)) {
		p := model.Property{Key: key, Value: facts[key]}
		if p.Value == "" || !validKey.MatchString(key) || checkValue(p) != nil {
			continue
		}

		isHostName := key == "hostname" || key == "publicDnsName"
		if isHostName && !model.IsMachineName(p.Value) {
			continue
		}

		size += len(key) + len(p.Value)
		if size > maxFactBytes || len(props) == maxFacts {
			break
		}

		props = append(props, p)
	}

	return props
}

// checkValue returns Invalid for a value that could inject lines or words into a rendered file. Settings on
// other hosts can link to a property, so one machine could otherwise alter another's configuration.
func checkValue(p model.Property) error {
	addr, err := netip.ParseAddr(p.Value)
	switch {
	case len(p.Value) > maxFactValue:
		return model.Errorf(model.Invalid, "property %q: the value has %d bytes: the maximum is %d",
			p.Key, len(p.Value), maxFactValue)
	case !utf8.ValidString(p.Value) || strings.ContainsFunc(p.Value, func(r rune) bool { return !unicode.IsPrint(r) }):
		return model.Errorf(model.Invalid, "property %q: the value %q is invalid: use printable text on one line",
			p.Key, p.Value)
	case (strings.HasPrefix(p.Key, "ip.") || p.Key == "publicIp") && (err != nil || addr.Zone() != ""):
		// Zones are rejected because they can contain arbitrary text.
		return model.Errorf(model.Invalid, "property %q: the value %q is not an IP address: use one such as 192.0.2.1",
			p.Key, p.Value)
	}

	return nil
}

// InitialProperties returns the properties that a machine has once its agent has enrolled. The agent's facts take
// precedence over the properties known before, and hostname defaults to the host's name.
func InitialProperties(h *model.HostRow, i *model.MachineRow, facts map[string]string) []model.Property {
	return MergeProperties(MergeProperties([]model.Property{{Key: "hostname", Value: h.Name}}, i.Properties),
		PropertiesFromFacts(facts))
}

// CheckProperties validates properties that a user has specified. It can fail with an Invalid error.
func CheckProperties(props []model.Property) error {
	if len(props) > maxFacts {
		return model.Errorf(model.Invalid, "%d properties are too many: the maximum is %d", len(props), maxFacts)
	}

	names := factNames()
	for i, p := range props {
		switch {
		case !names.MatchString(p.Key):
			return model.Errorf(model.Invalid, "property %d: the key %q is invalid: use letters, digits, dots, dashes, "+
				"colons and underscores, at most 64, beginning with a letter", i, p.Key)
		case slices.ContainsFunc(props[:i], func(o model.Property) bool { return o.Key == p.Key }):
			return model.Errorf(model.Invalid, "property %q is given twice: keep one", p.Key)
		}

		if err := checkValue(p); err != nil {
			return err
		}
	}

	return nil
}

// MergeProperties returns the union of two property lists, sorted by key. Values in more take precedence.
func MergeProperties(props, more []model.Property) []model.Property {
	out := slices.Clone(props)
	for _, p := range more {
		if i := slices.IndexFunc(out, func(o model.Property) bool { return o.Key == p.Key }); i >= 0 {
			out[i] = p
		} else {
			out = append(out, p)
		}
	}

	slices.SortFunc(out, func(a, b model.Property) int { return cmp.Compare(a.Key, b.Key) })
	return out
}
