package entries

import (
	"context"
	"net/netip"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const hostsFile = "/etc/hosts"

type hosts struct{ editor *textfile.Editor }

// hostsLine is a line of /etc/hosts, parsed relative to one host name.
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

// canonicalSet returns the sorted, distinct canonical forms of texts. It omits the string except.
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

func (k hosts) Parts(_ context.Context, id string, _ *resourcetype.HostsEntry) ([]textfile.Part, error) {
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

// Plan implements textfile.Kind. It compares the addresses of the host name id in /etc/hosts, and its aliases if they
// are declared. It returns the difference and a function that removes it. Declared aliases are exclusive: that function
// takes them off the lines of other hosts, and gives back the ones that are no longer declared. If no aliases are
// declared, the existing ones are preserved.
func (k hosts) Plan(
	ctx context.Context, id string, entry *resourcetype.HostsEntry,
) (resource.Diff, func() error, error) {
	addresses, aliases, err := k.observe(id)
	if err != nil {
		return resource.Diff{}, nil, err
	}

	diff := textfile.Presence(entry.Ensure, len(addresses) > 0)
	wantedAddresses := canonicalSet(entry.Addresses, "")
	if entry.Ensure == resource.Absent {
		wantedAddresses = nil
	} else if diff.Empty() {
		if !slices.Equal(addresses, wantedAddresses) {
			diff.Add("addresses", entry.Addresses, addresses)
		}

		if entry.Aliases != nil && !slices.Equal(aliases, canonicalSet(entry.Aliases, id)) {
			diff.Add("aliases", entry.Aliases, aliases)
		}
	}

	// edit reads aliases when it runs, so it sees the declared ones if they are assigned below.
	edit := func() error {
		return k.editor.Edit(ctx, hostsPart(id), func(old []string) []string {
			return rewriteHosts(old, wantedAddresses, append([]string{entry.Name}, aliases...))
		})
	}

	var exclusive []string
	switch {
	// exclusive stays empty, so an absent host gives back all the aliases that it took.
	case entry.Ensure == resource.Absent:
	case entry.Aliases == nil: // no aliases are declared, so the lines of other hosts stay as they are
		return diff, edit, nil
	default:
		aliases = entry.Aliases
		exclusive = canonicalSet(entry.Aliases, id)
	}

	// The host's own lines are right, but another line may still have one of its aliases.
	if diff.Empty() {
		reason, err := k.compareAliases(ctx, id, exclusive)
		if err != nil {
			return resource.Diff{}, nil, err
		}

		if reason != "" {
			diff = textfile.Ineffective(reason)
		}
	}

	return diff, func() error { return k.moveAliases(ctx, id, exclusive, edit) }, nil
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
