package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// fleetHostCommands declares the subcommands of "muster host" that list and count hosts across the organization.
func fleetHostCommands() []command {
	return []command{
		{
			use:     "list " + selectorArgument,
			short:   "List hosts: all of them, the hosts of an environment, or the hosts that a selector matches",
			run:     listHosts,
			secrets: true,
			forms:   []string{formAnsible, formPrometheus},
			long: "List the hosts that a selector matches in the whole organization, the most urgent first: " +
				"see muster help selectors.\n" +
				"Without a selector, list the hosts of the current environment, or all if there is none. " +
				"-o json and -o yaml then print\n" +
				"the full documents of the environment's hosts. -o wide adds ComodIT's state to the status.\n\n" +
				"-o ansible prints an inventory for Ansible, and -o prometheus targets for Prometheus's file_sd: " +
				"see docs/how-to/integrations.md.",
			example: "  muster host list 'app:web env:prod -state:in-sync'\n" +
				"  muster host list 'package.openssl<3.0.15' -o " +
				"csv\n  muster host list '*' --sort -lastChange --limit 10\n" +
				"  muster host list env:prod -o ansible\n  muster host list app:node-exporter -o prometheus --port 9100",
			flags: func(f *pflag.FlagSet) {
				queryFlag(f)
				f.String("sort", "", "a key of selectors, lastChange or since; -KEY is descending (default state)")
				f.Int("limit", 0, "maximum number of hosts to list")
				f.Int("port", spec.DefaultTargetPort, "with -o prometheus: the port of the targets")
				f.Bool("pending", false, "list the machines that wait to be accepted instead: see muster host accept")
			},
		},
		{
			use:     "count " + selectorArgument,
			short:   "Count hosts by state, or by any other key",
			run:     countHosts,
			example: "  muster host count\n  muster host count app:web --by package.openssl",
			flags: func(f *pflag.FlagSet) {
				queryFlag(f)
				f.String("by", "state", "a key of selectors, like env, app, os, reason or label.tier")
			},
		},
		{
			use:     "trend",
			short:   "List the numbers of hosts by state, for each quarter of an hour of the last week",
			route:   "fleet.history",
			list:    true,
			example: "  muster host trend --since 24h -o csv",
			columns: append(columns("TIME", "time"), statusColumns()...),
			flags:   func(f *pflag.FlagSet) { f.String("since", "", "an age like 24h or 7d, or a time") },
		},
	}
}

func statusColumns() (cols []model.Column) {
	for _, status := range model.HostStatuses() {
		cols = append(cols, model.Column{Title: strings.ToUpper(string(status)), Field: "states." + string(status)})
	}

	return cols
}

func searchCommand() command {
	return command{
		use:     "search WORD...",
		short:   "Find hosts, applications, settings, files and other objects by name",
		run:     searchObjects,
		in:      []string{"org"},
		example: "  muster organization search nginx\n  muster organization search 10.57.189",
		flags:   func(f *pflag.FlagSet) { f.Int("limit", 20, "maximum number of results, best first") },
	}
}

// documentsOf returns values as JSON, for printList.
func documentsOf[T any](values []T) []json.RawMessage {
	docs := make([]json.RawMessage, len(values))
	for i, v := range values {
		docs[i] = model.ToJSON(v)
	}

	return docs
}

// listHosts implements "muster host list". It lists the hosts that match the selector, or without one the hosts of the
// current environment. It also serves --pending, and the inventory formats for Ansible and Prometheus.
func listHosts(s *session) error {
	hasFlag := s.cmd.Flags().Changed
	forTool := s.form == formAnsible || s.form == formPrometheus
	switch {
	case hasFlag("port") && s.form != formPrometheus:
		return usagef("--port needs -o prometheus")
	case forTool && (hasFlag("pending") || hasFlag("sort") || hasFlag("limit")):
		return usagef("-o %s prints all hosts that the selector matches: omit --pending, --sort and --limit", s.form)
	case s.on("pending"):
		return listPending(s)
	}

	query := s.givenSelector()
	if env := s.environment(s.organization()); env != "" && len(s.args) == 0 && !hasFlag("query") {
		// JSON and YAML show the hosts' full documents, which only this route returns.
		if s.whole() && !hasFlag("sort") && !hasFlag("limit") {
			return command{route: "hosts.list", list: true, columns: typeOfParam("host").Command.Columns}.call(s)
		}

		query = model.Term("env", env)
	}

	if forTool {
		return s.printHostsForTool(query)
	}

	list, err := s.selectedHosts(query)
	if err != nil {
		return err
	}

	cols := columns("NAME", "name", "ENVIRONMENT", "environment", "STATUS", "status", "ADDRESS",
		"address", "APPLICATIONS", "applications")
	if s.form != formTable {
		cols = append(cols,
			columns("AGENT", "agent", "OS", "os", "DRIFT", "drift", "UPDATES", "updates.state", "REBOOT", "updates.reboot",
				"LABELS", "labels", "CHANGED", "lastChange.time", "LAST CHANGE", "lastChange.description")...)
	}

	if err := s.printList(documentsOf(list.Items), append(cols, columns("REASON", "reason")...)); err != nil {
		return err
	}

	if s.tabular() {
		s.note("%d of %d hosts match", list.Total, list.All)
	}

	return nil
}

// The formats of other tools. Each has a route of its name.
const (
	formAnsible    = "ansible"
	formPrometheus = "prometheus"
)

func (s *session) printHostsForTool(query string) error {
	op, err := s.fleetOperation("fleet."+s.form, query)
	if err != nil {
		return err
	}

	var doc json.RawMessage
	if err := s.cl.Call(s.ctx, op, &doc); err != nil {
		return err
	}

	return s.printDocument(doc)
}

func countHosts(s *session) error {
	op, err := s.fleetOperation("fleet.hosts.list", s.givenSelector())
	if err != nil {
		return err
	}

	op.Query.Set("group", s.text("by"))
	op.Query.Set("limit", "1")
	var list spec.HostList
	if err := s.cl.Call(s.ctx, op, &list); err != nil {
		return err
	}

	s.noteWarnings(list.Warnings)
	cols := columns(strings.ToUpper(s.text("by")), "value", "HOSTS", "count")
	if s.form != formTable {
		cols = append(cols, statusColumns()...)
	}

	return s.printList(documentsOf(list.Groups), append(cols, columns("SUCH AS", "hosts")...))
}

func searchObjects(s *session) error {
	op, err := s.fleetOperation("fleet.search", strings.Join(s.args, " "))
	if err != nil {
		return err
	}

	var found spec.SearchResults
	if err := s.cl.Call(s.ctx, op, &found); err != nil {
		return err
	}

	if err := s.printList(documentsOf(found.Items),
		columns("NAME", "name", "TYPE", "type", "IN", "detail", "PATH", "path")); err != nil {
		return err
	}

	if found.Total > found.Count {
		s.note("%d of %d results: specify more words, or --limit", found.Count, found.Total)
	}

	return nil
}

// listFleetDrift prints the drift of the selected hosts, grouped as --by specifies. The default table shows each
// distinct difference with its hosts, followed by open questions and waivers.
func listFleetDrift(s *session) error {
	op, err := s.fleetOperation("fleet.drift.list", s.givenSelector())
	if err != nil {
		return err
	}

	by := s.text("by")

	// These formats default to no grouping, which has one row for each drifted resource of each host.
	if s.form == formCSV || s.form == formWide {
		by = cmp.Or(by, "none")
	}

	list, err := s.readDrift(op, by)
	if err != nil {
		return err
	}

	s.noteWarnings(list.Warnings)
	switch {
	case by == "none":
		cols := columns("HOST", "host", "ENVIRONMENT", "environment", "APPLICATION", "application", "RESOURCE",
			"name", "SINCE", "since", "DIFFERENCE", "message")
		err = s.printList(documentsOf(list.Items), cols)
	case s.form != formTable:
		err = s.printList(documentsOf(list.Items),
			columns("ID", "id", "HOSTS", "hosts", "ERRORS", "errors", "SINCE", "since", "MESSAGE", "message"))
	default:
		// A group names only its first few hosts, so also read the ungrouped list, which has all of them.
		var ungrouped model.DriftList
		if ungrouped, err = s.readDrift(op, "none"); err == nil {
			_, err = io.WriteString(s.w, driftText(list.Items, ungrouped.Items))
		}

		if err == nil {
			err = s.printOpenAnswers()
		}
	}

	if err == nil && s.tabular() {
		s.note("%d of %d hosts have drifted", list.Hosts, list.All)
	}

	return err
}

// readDrift reads all pages of the drift in a grouping.
func (s *session) readDrift(op client.Op, by string) (model.DriftList, error) {
	op.Query = maps.Clone(op.Query)
	op.Query.Set("group", by)
	op.Query.Set("limit", fleetPage)
	var groups []model.DriftGroup
	for {
		var page model.DriftList
		if err := s.cl.Call(s.ctx, op, &page); err != nil {
			return page, err
		}

		groups = append(groups, page.Items...)
		if page.Cursor == "" {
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

		fmt.Fprintln(&b, oneLine(g.Message))
		for _, message := range slices.Sorted(maps.Keys(hosts[g.ID])) {
			fmt.Fprintln(&b, "  "+oneLine(message))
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
				causes[key] = append(causes[key], "    "+oneLine("likely cause on "+host+": "+e.Differences[0].Cause)+"\n")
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
		if line != indent && len(line)+len(word) >= tableWidth {
			b.WriteString(line + "\n")
			line = indent
		}

		line += " " + oneLine(word)
	}

	return b.String() + line + "\n"
}
