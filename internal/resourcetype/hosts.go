package resourcetype

import (
	"net/netip"
	"slices"
	"strings"
)

// HostsEntry is a name in /etc/hosts.
type HostsEntry struct {
	// Ensure is whether the file contains the name.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Name is the host name.
	Name string `json:"name" id:"true"`
	// Addresses is the complete list of its IPv4 and IPv6 addresses. It is required unless the entry is absent.
	Addresses []string `json:"addresses,omitempty"`
	// Aliases is the complete list of additional names on its lines.
	Aliases []string `json:"aliases,omitempty"`
}

func hosts() Definition {
	return Definition{
		Name:    "hosts",
		Noun:    "hosts entry",
		Place:   "before-packages",
		New:     func() Attributes { return new(HostsEntry) },
		Example: `{"name": "db.example.com", "addresses": ["192.0.2.7"], "aliases": ["db"]}`,
	}
}

// ID returns the host name in lower case.
func (h *HostsEntry) ID(string) string { return strings.ToLower(h.Name) }

// Validate implements Attributes.
func (h *HostsEntry) Validate(string) error {
	if len(h.Addresses) == 0 && h.Ensure != "absent" {
		return about("addresses").errorf("addresses is missing: specify at least one")
	}

	if slices.Contains(h.Aliases, "localhost") {
		return about("aliases").errorf("aliases cannot contain localhost: make it the name")
	}

	for i, text := range h.Addresses {
		if address, err := netip.ParseAddr(text); err != nil || address.Zone() != "" {
			return about("addresses").errorf("addresses: item %d is not an IP address such as 192.0.2.7 or 2001:db8::7", i+1)
		}
	}

	if err := checkHostNames("name", h.Name); err != nil {
		return err
	}

	return checkHostNames("aliases", h.Aliases...)
}

func checkHostNames(attribute string, names ...string) error {
	for _, name := range names {
		if len(name) > 253 || !matchesWhole(`\w[\w-]*(\.\w[\w-]*)*`, name) {
			return about(attribute).errorf("%s: a host name has up to 253 letters, digits, hyphens and single dots", attribute)
		}
	}

	return nil
}
