package resourcetype

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Limits of a Firewall.
const (
	maxFirewallRules = 500
	maxFirewallOrder = 1000
)

// Firewall is a set of rules in the nftables table "inet muster". Its name identifies it across all applications of a
// host.
type Firewall struct {
	// Ensure is whether the rules exist.
	Ensure string `json:"ensure,omitempty" enum:"present,absent"`
	// Order is a number from 0 to 1000. Sets with lower numbers come first. The default is 500.
	Order *int `json:"order,omitempty"`
	// Rules is the list of rules. The first rule that matches decides.
	Rules []FirewallRule `json:"rules,omitzero"`
	// Policy is what happens if no rule of any set matches. The default is accept.
	Policy *FirewallPolicy `json:"policy,omitempty"`
}

// FirewallPolicy has the default action for each direction.
type FirewallPolicy struct {
	Input   string `json:"input,omitempty" enum:"accept,drop,reject"`   // the policy for inbound connections.
	Output  string `json:"output,omitempty" enum:"accept,drop,reject"`  // the policy for outbound connections.
	Forward string `json:"forward,omitempty" enum:"accept,drop,reject"` // the policy for routed connections.
}

// FirewallRule decides what happens to new connections that match all of its attributes.
type FirewallRule struct {
	// Direction is the direction of the connection. The default is input.
	Direction string `json:"direction,omitempty" enum:"input,output,forward"`
	// Action is what happens to the connection: drop is silent, and reject responds with an error.
	Action string `json:"action" enum:"accept,drop,reject"`
	// Protocol is the protocol, where icmp includes ICMPv6. The default is tcp if there are ports, and otherwise all
	// protocols.
	Protocol string `json:"protocol,omitempty" enum:"tcp,udp,sctp,icmp,gre,esp,ah,vrrp"`
	// Ports is a list of destination ports: numbers, or strings such as "8000-8100". An empty list matches nothing.
	Ports []any `json:"ports,omitzero"`
	// Sources is a list of IPv4 or IPv6 addresses or networks. An empty list matches nothing.
	Sources []string `json:"sources,omitzero"`
	// Destinations is a list of IPv4 or IPv6 addresses or networks. An empty list matches nothing.
	Destinations []string `json:"destinations,omitzero"`
	// Interface is the interface on which packets arrive or, for output, leave. It may end in *.
	Interface string `json:"interface,omitempty"`
}

func firewall() Definition {
	return Definition{
		Name:    "firewall",
		Noun:    "firewall rule set",
		New:     func() Attributes { return new(Firewall) },
		Example: `{"rules": [{"action": "accept", "protocol": "tcp", "ports": [22, 443]}], "policy": {"input": "drop"}}`,
	}
}

// ID returns the name.
func (f *Firewall) ID(name string) string { return name }

// Validate implements Attributes.
func (f *Firewall) Validate(id string) error {
	switch {
	case !regexp.MustCompile(`^\w[\w. -]*$`).MatchString(id) || len(id) > 100:
		return fmt.Errorf("the name %.100q must have 1 to 100 ASCII letters, digits, spaces, dots, dashes or underscores", id)
	case f.Order != nil && (*f.Order < 0 || *f.Order > maxFirewallOrder):
		return about("order").errorf("order must be from 0 to %d", maxFirewallOrder)
	case len(f.Rules) > maxFirewallRules:
		return about("rules").errorf(
			"rules has more than %d entries: list several ports or addresses in one rule", maxFirewallRules)
	case f.Rules == nil && f.Policy == nil && f.Ensure != "absent":
		return about("rules", "policy").errorf("rules and policy are missing: specify at least one of them")
	}

	for i, r := range f.Rules {
		if err := r.validate(); err != nil {
			return fmt.Errorf("rule %d: %w", i+1, err)
		}
	}

	return nil
}

// HasEmptyList reports whether the rule matches nothing because one of its lists is empty. An omitted list matches
// everything instead, so every encoding of a rule must keep the two apart.
func (r FirewallRule) HasEmptyList() bool {
	hasNoPorts := r.Ports != nil && len(r.Ports) == 0
	hasNoSources := r.Sources != nil && len(r.Sources) == 0
	hasNoDestinations := r.Destinations != nil && len(r.Destinations) == 0
	return hasNoPorts || hasNoSources || hasNoDestinations
}

// validate returns an error if the rule is malformed or contradicts itself.
func (r FirewallRule) validate() error {
	switch {
	case r.Ports != nil && !slices.Contains([]string{"", "tcp", "udp", "sctp"}, r.Protocol):
		return errors.New("ports need the protocol tcp, udp or sctp")
	case !regexp.MustCompile(`^(\w[\w.-]*\*?)?$`).MatchString(r.Interface) || len(r.Interface) > 15:
		return errors.New("interface must be a name of at most 15 characters, such as eth0 or veth*")
	}

	for i, port := range r.Ports {
		if _, _, ok := ParsePorts(port); !ok {
			return fmt.Errorf(`entry %d of ports must be a number from 1 to 65535, or a range such as "8000-8100"`, i+1)
		}
	}

	from4, from6, err := ParseNetworks(r.Sources)
	if err != nil {
		return fmt.Errorf("sources: %w", err)
	}

	to4, to6, err := ParseNetworks(r.Destinations)
	if err != nil {
		return fmt.Errorf("destinations: %w", err)
	}

	sharesVersion := (from4 != nil && to4 != nil) || (from6 != nil && to6 != nil)
	if len(r.Sources) > 0 && len(r.Destinations) > 0 && !sharesVersion {
		return errors.New("sources and destinations have no IP version in common, so no packet can match")
	}

	return nil
}

// ParsePorts parses an entry of FirewallRule.Ports.
func ParsePorts(entry any) (first, last int, ok bool) {
	from, to, isRange := strings.Cut(fmt.Sprint(entry), "-")
	if !isRange {
		to = from
	}

	first, firstErr := strconv.Atoi(from)
	last, lastErr := strconv.Atoi(to)
	return first, last, firstErr == nil && lastErr == nil && 1 <= first && first <= last && last <= 65535
}

// ParseNetworks returns addresses and networks in CIDR notation, by IP version.
func ParseNetworks(entries []string) (v4, v6 []string, err error) {
	for i, entry := range entries {
		network, _ := netip.ParsePrefix(entry)
		if address, err := netip.ParseAddr(entry); err == nil && address.Zone() == "" {
			network = netip.PrefixFrom(address, address.BitLen())
		}

		switch {
		case !network.IsValid() || network.Addr().Is4In6():
			return nil, nil, fmt.Errorf("entry %d must be an address or a network, such as 192.0.2.7 or 2001:db8::/32", i+1)
		case network.Addr().Is4():
			v4 = append(v4, network.Masked().String())
		default:
			v6 = append(v6, network.Masked().String())
		}
	}

	return v4, v6, nil
}
