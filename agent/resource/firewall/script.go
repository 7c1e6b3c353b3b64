package firewall

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
)

const (
	table = "table inet muster"
	// deleteTable works whether the table exists or not.
	deleteTable = table + "\ndelete " + table + "\n"
	// setsPrefix starts the comment that holds the rule sets as JSON. Keeping them in the script ensures that they are
	// replaced together with the rules.
	setsPrefix   = "# sets: "
	defaultOrder = 500
)

// sets are the rule sets of a machine by name.
type sets map[string]resourcetype.Firewall

// parseScript returns the valid sets of a script. The others count as missing, and are written again when they are
// applied.
func parseScript(script string) sets {
	_, line, _ := strings.Cut(script, setsPrefix)
	line, _, _ = strings.Cut(line, "\n")
	var raw map[string]json.RawMessage
	_ = json.Unmarshal([]byte(line), &raw)
	all := sets{}
	for name, want := range raw {
		var set resourcetype.Firewall
		if resourcetype.Decode(name, want, &set) == nil {
			all[name] = set
		}
	}

	return all
}

func orderOf(set resourcetype.Firewall) int { return *cmp.Or(set.Order, new(defaultOrder)) }

// script returns the commands of nft that replace the table in one transaction.
func (all sets) script() string {
	if len(all) == 0 {
		return deleteTable
	}

	described, _ := json.Marshal(all) // they were decoded from JSON
	var b strings.Builder
	fmt.Fprintf(&b, "# Written by muster-agent. Do not edit.\n%s%s\n%s%s {\n", setsPrefix, described, deleteTable, table)
	for _, direction := range []string{"input", "forward", "output"} {
		if rules := all.chain(direction); len(rules) > 0 {
			fmt.Fprintf(&b, "\tchain %s {\n\t\ttype filter hook %[1]s priority 0; policy accept;\n\t\t%s\n\t}\n",
				direction, strings.Join(rules, "\n\t\t"))
		}
	}

	return b.String() + "}\n"
}

// comment returns the nft comment that ends each rule of the set name, and so identifies the rule's set.
func comment(name string) string { return ` comment "` + name + `"` }

// chain returns the rules for one direction, or nil if no set has a rule or a restrictive policy for it. First come the
// rules that keep the machine connected, then the rules of each set by order and name, and last the sets' policies.
func (all sets) chain(direction string) []string {
	names := slices.SortedFunc(maps.Keys(all), func(a, b string) int {
		return cmp.Or(orderOf(all[a])-orderOf(all[b]), cmp.Compare(a, b))
	})
	var rules, policies []string
	for _, name := range names {
		for _, r := range all[name].Rules {
			if cmp.Or(r.Direction, "input") != direction {
				continue
			}

			for _, line := range render(r) {
				rules = append(rules, line+comment(name))
			}
		}

		p := cmp.Or(all[name].Policy, &resourcetype.FirewallPolicy{})
		if action := map[string]string{
			"input":   p.Input,
			"output":  p.Output,
			"forward": p.Forward,
		}[direction]; action != "" && action != "accept" {
			policies = append(policies, action+comment(name))
		}
	}

	if len(rules)+len(policies) == 0 {
		return nil
	}

	// Without these, a machine loses its addresses and neighbors some time after the change was confirmed.
	const discovery = "icmpv6 type { nd-router-solicit, nd-router-advert, nd-neighbor-solicit, nd-neighbor-advert, " +
		"mld-listener-query, mld-listener-report, mld-listener-done, mld2-listener-report } accept"
	essential := map[string][]string{
		"input": {
			`iifname "lo" accept`, discovery, "udp sport 67 udp dport 68 accept", "ip6 daddr fe80::/64 udp dport 546 accept",
		},
		"output": {
			`oifname "lo" accept`, discovery, "udp sport 68 udp dport 67 accept", "udp sport 546 udp dport 547 accept",
		},
	}

	return slices.Concat([]string{"ct state established,related accept"}, essential[direction], rules, policies)
}

// render translates a validated rule into nft syntax. A rule without addresses becomes one line. A rule with addresses
// becomes one line for each IP version that it can match.
//
// The rule was validated when it was decoded, so errors from parsing its ports and networks are ignored.
func render(r resourcetype.FirewallRule) (lines []string) {
	if r.HasEmptyList() {
		return nil
	}

	var device, protocol string
	if r.Interface != "" {
		device = `iifname "` + r.Interface + `" `
		if r.Direction == "output" {
			device = `oifname "` + r.Interface + `" `
		}
	}

	var ports []string
	for _, entry := range r.Ports {
		first, last, _ := resourcetype.ParsePorts(entry)
		text := strconv.Itoa(first)
		if last > first {
			text += "-" + strconv.Itoa(last)
		}

		ports = append(ports, text)
	}

	if len(ports) > 0 {
		protocol = match(cmp.Or(r.Protocol, "tcp")+" dport", ports)
	} else { // by number, since /etc/protocols may be missing
		numbers := map[string]string{
			"icmp": "1 58",
			"tcp":  "6",
			"udp":  "17",
			"gre":  "47",
			"esp":  "50",
			"ah":   "51",
			"vrrp": "112",
			"sctp": "132",
		}

		protocol = match("meta l4proto", strings.Fields(numbers[r.Protocol]))
	}

	if len(r.Sources)+len(r.Destinations) == 0 {
		return []string{device + protocol + r.Action}
	}

	// Skip an IP version that has none of the rule's sources or destinations. An empty list would match any address.
	add := func(family string, from, to []string) {
		if (len(from) > 0) == (len(r.Sources) > 0) && (len(to) > 0) == (len(r.Destinations) > 0) {
			lines = append(lines, device+match(family+" saddr", from)+match(family+" daddr", to)+protocol+r.Action)
		}
	}

	from4, from6, _ := resourcetype.ParseNetworks(r.Sources)
	to4, to6, _ := resourcetype.ParseNetworks(r.Destinations)
	add("ip", from4, to4)
	add("ip6", from6, to6)
	return lines
}

// match returns the condition that a field has one of the values, or "" if there are none.
func match(field string, values []string) string {
	if len(values) == 0 {
		return ""
	}

	return field + " { " + strings.Join(values, ", ") + " } "
}

// compare returns the lines that the observed listing lacks, and the lines that it should not have, as far as they
// concern the set name. These are the set's own lines, and lines that belong to no set, because they may override it.
func (all sets) compare(name, expected, observed string) (missing, foreign []string) {
	want := linesOf(expected)
	have := linesOf(observed)
	missing = subtract(want, have)
	foreign = subtract(have, want)
	if len(missing)+len(foreign) == 0 && !slices.Equal(want, have) {
		return []string{"the described order"}, []string{"another order"}
	}

	ofOtherSet := func(line string) bool {
		_, owner, _ := strings.Cut(strings.TrimSuffix(line, `"`), ` comment "`)
		_, known := all[owner]
		return known && owner != name
	}

	return slices.DeleteFunc(missing, ofOtherSet), slices.DeleteFunc(foreign, ofOtherSet)
}

// linesOf returns the trimmed lines of an nft listing, without empty lines and braces.
func linesOf(listing string) (lines []string) {
	for line := range strings.Lines(listing) {
		line = strings.TrimSuffix(strings.TrimSpace(line), " {")
		if line != "" && line != "}" {
			lines = append(lines, line)
		}
	}

	return lines
}

// subtract returns the lines that a has more often than b.
func subtract(a, b []string) (rest []string) {
	count := map[string]int{}
	for _, line := range b {
		count[line]++
	}

	for _, line := range a {
		count[line]--
		if count[line] < 0 {
			rest = append(rest, line)
		}
	}

	return rest
}
