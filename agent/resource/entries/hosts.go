package entries

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/internal/collection"
)

const hostsFile = "/etc/hosts"

type hosts struct{ editor *textfile.Editor }

// hostsLine is a line of /etc/hosts, seen from one name.
type hostsLine struct {
	address      string
	others       []string // names
	comment      string
	named, first bool // the line has the name, and as its canonical one
}

// parseHostsLine splits a line of /etc/hosts into its address, its comment and the names other than name, and notes
// whether and where name appears.
func parseHostsLine(line, name string) (h hostsLine) {
	line, comment, commented := strings.Cut(line, "#")
	if commented {
		h.comment = " #" + comment
	}

	for i, field := range strings.Fields(line) {
		switch {
		case i == 0:
			h.address = field
		case strings.EqualFold(field, name):
			h.named = true
			h.first = h.first || i == 1
		default:
			h.others = append(h.others, field)
		}
	}

	return h
}

// format returns the line with these names, or "" if there are none.
func (h hostsLine) format(names []string) string {
	if len(names) == 0 {
		return ""
	}

	return h.address + "\t" + strings.Join(names, " ") + h.comment
}

// canonical returns the usual spelling of an address or a name.
func canonical(text string) string {
	if address, err := netip.ParseAddr(text); err == nil {
		return address.String()
	}

	return strings.ToLower(text)
}

// canonicalSet returns the canonical forms of strings, sorted and once each, without except.
func canonicalSet(texts []string, except string) []string {
	set := []string{}
	for _, text := range texts {
		text = canonical(text)
		if text != except {
			set = append(set, text)
		}
	}

	slices.Sort(set)
	return slices.Compact(set)
}

func hostsPart(name string) textfile.Part {
	return textfile.Part{
		Path:   hostsFile,
		Select: textfile.Where(func(line string) bool { return parseHostsLine(line, name).named }),
		Remainder: func(line string) string {
			if h := parseHostsLine(line, name); !h.isOwn() {
				return h.format(h.others)
			}

			return ""
		},
	}
}

func (k hosts) Parts(_ context.Context, id string, _ *collection.HostsEntry) ([]textfile.Part, error) {
	return []textfile.Part{hostsPart(id)}, nil
}

func (k hosts) observe(id string) (addresses, aliases []string, err error) {
	found, err := k.editor.Lines(hostsPart(id))
	for _, line := range found {
		h := parseHostsLine(line, id)
		addresses = append(addresses, h.address)
		if h.isOwn() {
			aliases = append(aliases, h.others...)
		}
	}

	return canonicalSet(addresses, ""), canonicalSet(aliases, ""), err
}

// isOwn reports whether the line belongs to the name, which means that its other names are aliases that are changed and
// removed with it. A line that includes localhost never does.
func (h hostsLine) isOwn() bool { return h.first && !slices.Contains(h.others, "localhost") }

func (k hosts) Read(_ context.Context, id string) (resource.State, error) {
	addresses, aliases, err := k.observe(id)
	return resource.State{"present": len(addresses) > 0, "addresses": addresses, "aliases": aliases}, err
}

// Plan implements textfile.Kind. It compares the addresses of the name in /etc/hosts, and its aliases if they are
// declared. Declared aliases are exclusive: the returned function takes them off the lines of other hosts, and gives
// back the ones that are no longer declared. Undeclared aliases are preserved.
func (k hosts) Plan(ctx context.Context, id string, a *collection.HostsEntry) (resource.Diff, func() error, error) {
	addresses, aliases, err := k.observe(id)
	d := textfile.Presence(a.Ensure, len(addresses) > 0)
	wanted := canonicalSet(a.Addresses, "")
	if a.Ensure == resource.Absent {
		wanted = nil
	} else if d.Empty() {
		if !slices.Equal(addresses, wanted) {
			d.Add("addresses", a.Addresses, addresses)
		}

		if a.Aliases != nil && !slices.Equal(aliases, canonicalSet(a.Aliases, id)) {
			d.Add("aliases", a.Aliases, aliases)
		}
	}

	edit := func() error {
		return k.editor.Edit(ctx, hostsPart(id), func(old []string) []string {
			return rewriteHosts(old, wanted, append([]string{a.Name}, aliases...))
		})
	}

	var exclusive []string
	switch {
	case err != nil, a.Ensure == resource.Absent:
	case a.Aliases == nil:
		return d, edit, nil
	default:
		aliases = a.Aliases
		exclusive = canonicalSet(a.Aliases, id)
	}

	if err == nil && d.Empty() {
		var reason string
		reason, err = k.compareAliases(ctx, id, exclusive)
		if reason != "" {
			d = textfile.Ineffective(reason)
		}
	}

	return d, func() error { return k.moveAliases(ctx, id, exclusive, edit) }, err
}

// rewriteHosts returns the replacements for the lines that mention names[0]. Each address gets one line with all the
// names, and names[0] is removed from the lines of other hosts.
func rewriteHosts(old, addresses, names []string) (lines []string) {
	for _, line := range old {
		switch h := parseHostsLine(line, names[0]); {
		case !h.isOwn():
			lines = append(lines, h.format(h.others))
		case len(addresses) == 0:
			lines = append(lines, "")
		default:
			h.address = addresses[0]
			addresses = addresses[1:]
			lines = append(lines, h.format(names))
		}
	}

	for _, address := range addresses {
		lines = append(lines, hostsLine{address: address}.format(names))
	}

	return lines
}
