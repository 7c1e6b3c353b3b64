package collection

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
)

// HostsEntry is a name in /etc/hosts.
type HostsEntry struct {
	Ensure    string   `json:"ensure,omitempty" enum:"present,absent"` // whether the file has the name
	Name      string   `json:"name" id:"true"`                         // the host name
	Addresses []string `json:"addresses,omitempty"`                    // all its IPv4 and IPv6 addresses; required unless it is absent
	Aliases   []string `json:"aliases,omitempty"`                      // all further names on its lines
}

func hosts() Definition {
	return Definition{
		Name:    "hosts",
		Noun:    "hosts entry",
		Early:   true,
		New:     func() Attributes { return new(HostsEntry) },
		Example: `{"name": "db.example.com", "addresses": ["192.0.2.7"], "aliases": ["db"]}`,
	}
}

// ID returns the host name in lower case.
func (h *HostsEntry) ID(string) string { return strings.ToLower(h.Name) }

// Validate implements Attributes.
func (h *HostsEntry) Validate(string) error {
	if len(h.Addresses) == 0 && h.Ensure != "absent" {
		return errors.New("addresses is missing: state at least one")
	}

	if slices.Contains(h.Aliases, "localhost") {
		return errors.New("aliases cannot contain localhost: make it the name")
	}

	for i, text := range h.Addresses {
		if address, err := netip.ParseAddr(text); err != nil || address.Zone() != "" {
			return fmt.Errorf("addresses: item %d is not an IP address such as 192.0.2.7 or 2001:db8::7", i+1)
		}
	}

	return cmp.Or(checkHostNames("name", h.Name), checkHostNames("aliases", h.Aliases...))
}

func checkHostNames(attribute string, names ...string) error {
	for _, name := range names {
		if len(name) > 253 || !matchesWhole(`\w[\w-]*(\.\w[\w-]*)*`, name) {
			return fmt.Errorf("%s: a host name has up to 253 letters, digits, hyphens and single dots", attribute)
		}
	}

	return nil
}
