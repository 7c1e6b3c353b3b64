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

// Limits of the facts of an agent that become properties of its instance. Others are ignored.
const (
	maxFacts     = 256
	maxFactValue = 1024 // bytes
	maxFactBytes = 32 << 10
)

// hostNames matches the names that a machine may request. Users may choose others, too.
func hostNames() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]{0,252}$`) }

func CheckRequestedName(name string) error {
	if !hostNames().MatchString(name) {
		return model.Errorf(model.Invalid,
			"the host name %.260q is invalid: give one of letters, digits, dots and dashes with --name", name)
	}

	return nil
}

func factNames() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z][A-Za-z0-9._:@-]{0,63}$`) }

// PropertiesFromFacts returns the facts that become properties, by key.
func PropertiesFromFacts(facts map[string]string) []model.Property {
	names := factNames()
	var out []model.Property
	size := 0
	for _, key := range slices.Sorted(maps.Keys(facts)) {
		p := model.Property{Key: key, Value: facts[key]}
		switch {
		case p.Value == "" || !names.MatchString(key) || CheckPropertyValue(p) != nil || len(out) == maxFacts:
		case (key == "hostname" || key == "publicDnsName") && !hostNames().MatchString(p.Value):
		default:
			size += len(key) + len(p.Value)
			if size > maxFactBytes {
				return out
			}

			out = append(out, p)
		}
	}

	return out
}

// CheckPropertyValue returns Invalid for a value that could add lines or words to a file that contains it: settings of
// other hosts may link to it.
func CheckPropertyValue(p model.Property) error {
	addr, err := netip.ParseAddr(p.Value)
	switch {
	case len(p.Value) > maxFactValue:
		return model.Errorf(model.Invalid, "property %q: the value has %d bytes: give at most %d",
			p.Key, len(p.Value), maxFactValue)
	case !utf8.ValidString(p.Value) || strings.ContainsFunc(p.Value, func(r rune) bool { return !unicode.IsPrint(r) }):
		return model.Errorf(model.Invalid, "property %q: the value %q is invalid: give printable text on one line",
			p.Key, p.Value)
	case (strings.HasPrefix(p.Key, "ip.") || p.Key == "publicIp") && (err != nil || addr.Zone() != ""):
		// A zone may be any text.
		return model.Errorf(model.Invalid, "property %q: the value %q is not an IP address: give one such as 192.0.2.1",
			p.Key, p.Value)
	}

	return nil
}

// InitialProperties merges the host's name, the properties known before the agent enrolled, and the agent's facts.
func InitialProperties(h *model.HostRow, i *model.InstanceRow, facts map[string]string) []model.Property {
	return MergeProperties(MergeProperties([]model.Property{{Key: "hostname", Value: h.Name}}, i.Properties),
		PropertiesFromFacts(facts))
}

// CheckProperties returns Invalid for properties that cannot be stored.
func CheckProperties(props []model.Property) error {
	if len(props) > maxFacts {
		return model.Errorf(model.Invalid, "%d properties are too many: give at most %d", len(props), maxFacts)
	}

	names := factNames()
	for i, p := range props {
		switch {
		case !names.MatchString(p.Key):
			return model.Errorf(model.Invalid, "property %d: the key %q is invalid: give letters, digits, dots, dashes, "+
				"colons and underscores, at most 64, beginning with a letter", i, p.Key)
		case slices.ContainsFunc(props[:i], func(o model.Property) bool { return o.Key == p.Key }):
			return model.Errorf(model.Invalid, "property %q is given twice: keep one", p.Key)
		}

		if err := CheckPropertyValue(p); err != nil {
			return err
		}
	}

	return nil
}

// MergeProperties merges two lists by key; more takes precedence.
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
