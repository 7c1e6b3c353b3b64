package cli

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// textWidth is the width of wrapped text, in columns of the terminal.
const textWidth = 100

// listFleetDrift prints the drift of the selected hosts, grouped as --by specifies. The default table shows each
// distinct difference with its hosts, followed by waivers.
func listFleetDrift(s *session) error {
	op, err := s.fleetOperation("fleet.drift.list", s.givenSelector())
	if err != nil {
		return err
	}

	by := s.text("by")

	// These formats default to no grouping, which has one row for each drifted resource of each host.
	if s.out.Format == output.CSV || s.out.Format == output.Wide {
		by = cmp.Or(by, "none")
	}

	list, err := readDrift(s, op, by)
	if err != nil {
		return err
	}

	s.noteWarnings(list.Warnings)
	switch {
	case by == "none":
		cols := output.Columns("HOST", "host", "ENVIRONMENT", "environment", "APPLICATION", "application", "RESOURCE",
			"name", "PATH", "path", "SINCE", "since", "DIFFERENCE", "message")
		err = s.printList(output.Documents(list.Items), cols)
	case s.out.Format != output.Table:
		err = s.printList(output.Documents(list.Items),
			output.Columns("ID", "id", "HOSTS", "hosts", "ERRORS", "errors", "SINCE", "since", "MESSAGE", "message"))
	default:
		err = printDriftGroups(s, op, list.Items)
	}

	if err == nil && s.out.IsTabular() {
		s.note("%d of %d hosts have drifted", list.Hosts, list.All)
	}

	return err
}

// printDriftGroups prints each group with its hosts, and then the drift that is waived.
func printDriftGroups(s *session, op client.Op, groups []model.DriftGroup) error {
	// A group names only its first few hosts, so also read the ungrouped list, which has all of them.
	ungrouped, err := readDrift(s, op, "none")
	if err != nil {
		return err
	}

	if _, err := io.WriteString(s.out.W, driftText(groups, ungrouped.Items)); err != nil {
		return err
	}

	return printWaivedDrift(s)
}

// readDrift reads all pages of the drift in a grouping. The groups with the most hosts come first.
func readDrift(s *session, op client.Op, by string) (model.DriftList, error) {
	op.Query = maps.Clone(op.Query)
	op.Query.Set("group", by)
	op.Query.Set("limit", strconv.Itoa(fleetPage))

	// In the server's default order, a group that gains hosts between two pages could be skipped.
	op.Query.Set("sort", "name")
	var groups []model.DriftGroup
	for {
		page, err := receive[model.DriftList](s, op)
		if err != nil {
			return page, err
		}

		groups = append(groups, page.Items...)
		if page.Cursor == "" {
			slices.SortStableFunc(groups, func(a, b model.DriftGroup) int { return cmp.Compare(b.Hosts, a.Hosts) })
			page.Items = groups
			return page, nil
		}

		op.Query.Set("cursor", page.Cursor)
	}
}

// shownCauses is the maximum number of hosts for which the likely cause of one difference is printed.
const shownCauses = 3

// driftText formats groups of drift, each with its distinct differences and the hosts that have them. A group lists
// only its first hosts, so the full lists are built from ungrouped, which has one entry per host and resource.
func driftText(groups, ungrouped []model.DriftGroup) string {
	hosts, causes := indexDrift(groups, ungrouped)

	var b strings.Builder
	for _, g := range groups {
		if g.Application != "" {
			g.Message += " (" + g.ID + ")"
		}

		fmt.Fprintln(&b, output.OneLine(g.Message))
		for _, message := range slices.Sorted(maps.Keys(hosts[g.ID])) {
			fmt.Fprintln(&b, "  "+output.OneLine(message))
			if g.Host == "" {
				b.WriteString(indentedWords(hosts[g.ID][message]))
			}

			b.WriteString(strings.Join(causes[driftKey{g.ID, message}], ""))
		}
	}

	return b.String()
}

// driftKey identifies one difference within a group of drift.
type driftKey struct{ group, message string }

// indexDrift assigns the ungrouped drift to the groups. It returns the affected hosts by group ID and message, and for
// each difference up to shownCauses formatted lines with likely causes.
func indexDrift(
	groups, ungrouped []model.DriftGroup,
) (hosts map[string]map[string][]string, causes map[driftKey][]string) {
	hosts = map[string]map[string][]string{}
	causes = map[driftKey][]string{}
	for _, g := range groups {
		hosts[g.ID] = map[string][]string{}
	}

	for _, e := range ungrouped {
		host := e.Environment + "/" + e.Host
		hasCause := len(e.Differences) > 0 && e.Differences[0].Cause != ""

		// Depending on --by, a group's ID is a resource, a host or an environment.
		for _, id := range []string{strings.TrimPrefix(e.ID, host+"/"), host, e.Environment} {
			byMessage := hosts[id]
			if byMessage == nil {
				continue
			}

			byMessage[e.Message] = append(byMessage[e.Message], host)
			if key := (driftKey{id, e.Message}); hasCause && len(causes[key]) < shownCauses {
				causes[key] = append(causes[key], "    "+output.OneLine("likely cause on "+host+": "+e.Differences[0].Cause)+"\n")
			}
		}
	}

	return hosts, causes
}

// indentedWords fills indented lines with words, and never splits one.
func indentedWords(words []string) string {
	const indent = "   "
	var b strings.Builder
	line := indent
	for _, word := range words {
		if line != indent && len(line)+len(word) >= textWidth {
			b.WriteString(line + "\n")
			line = indent
		}

		line += " " + output.OneLine(word)
	}

	return b.String() + line + "\n"
}
