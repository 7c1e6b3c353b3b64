package cli

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
)

const documentHelp = `Query the facts, packages and other data that hosts report. This is not a list of hosts like an
Ansible inventory: for that, use muster host list.

A document is one host's output for one inventory command. Muster stores a new version whenever the
output changes. Agents keep the documents facts, packages, sources, updates and commands current
automatically. To collect any other document, use muster inventory run.

Flags that take WHEN accept a version number, yesterday, a date such as 2026-01-31, a time such as
2026-01-31T12:00:00Z, or an age such as 24h or 7d.`

func inventoryCommand() command {

	return command{
		use:   "inventory",
		short: "Query the facts, packages and other data that hosts report",
		long:  documentHelp,
		example: "  muster inventory facts kernel\n" +
			"  muster inventory packages openssl --older-than 3.0.15\n" +
			"  muster inventory run facter -l env:prod",
		sub: []command{
			{
				use:   "list [COMMAND]",
				short: "List the documents of all hosts, or one value from each document",
				run:   listDocuments,
				example: "  muster inventory list -l name:web1\n" +
					"  muster inventory list facter --path " +
					"kernelrelease -l env:prod -o csv",
				flags: func(f *pflag.FlagSet) {
					selectorFlag(f)
					partFlags(f)
				},
			},
			forDocument("host.inventory.documents.show", command{
				use:   "show HOST COMMAND",
				short: "Show a host's output for an inventory command",
				flags: partFlags,
				send:  showDocument,
				example: "  muster inventory show web1 facter\n" +
					"  muster inventory show web1 packages --at yesterday",
			}).or(forDocument("host.inventory.documents.versions.list", command{
				when:  "versions",
				short: "list the versions of the document instead",
				list:  true,
				columns: output.Columns("VERSION", "version", "CHANGED", "changed", "CHECKED", "checked", "MS",
					"durationMs", "EXIT", "exitStatus", "BYTES", "size"),
			})),
			forDocument("host.inventory.documents.diff.show", command{
				use:   "diff HOST COMMAND [OTHER-HOST]",
				short: "Compare a document between two times or two hosts",
				send:  diffDocuments,
				long: `Compare a document between two times or two hosts. By default, the command shows the document's last
change. With OTHER-HOST, it shows how the two hosts differ now. Lists and strings are compared line
by line, ignoring the order.`,
				example: "  muster inventory diff web1 packages --from 7d\n" +
					"  muster inventory diff web1 packages Staging/web2",
				flags: func(f *pflag.FlagSet) {
					whenFlag(f, "from", "version to compare from")
					whenFlag(f, "to", "version to compare to")
				},
			}),
			forDocument("host.inventory.documents.delete", command{
				use:     "delete HOST COMMAND",
				short:   "Delete a plugin's document with all its versions",
				example: "  muster inventory delete web1 ps",
				route:   "host.inventory.documents.delete",
			}),
			{
				use:     "facts FACT",
				short:   "List the value of one fact on all hosts",
				long:    factsHelp(),
				example: "  muster inventory facts kernel -l env:prod",
				run:     listFact,
				flags: func(f *pflag.FlagSet) {
					selectorFlag(f)
					atFlag(f)
				},
			},
			{
				use:   "packages [PACKAGE]",
				short: "List the hosts that have a package, with its version and installation date",
				run:   listPackages,
				long: `List the hosts that have a package. PACKAGE is a name or a pattern, such as 'libssl*'.

SINCE is when the host first reported this version, and INSTALLED is when it first reported the
package. "before" means that the package was already in the host's first report.`,
				example: "  muster inventory packages openssl --older-than 3.0.15\n" +
					"  muster inventory packages 'nginx*' -l env:prod -o csv\n" +
					"  muster inventory packages --updates --security",
				flags: func(f *pflag.FlagSet) {
					selectorFlag(f)
					f.Bool("updates", false, "list only packages that have an update, with the available version")
					f.Bool("security", false, "list only packages that have a security update")
					f.String("older-than", "", "list only versions older than this `VERSION`")
				},
			},
			inventoryRunCommand(),
			runsCommand(),
			viewCommand(),
		},
	}
}

func factsHelp() string {
	return "List the value of one fact on all hosts. Agents keep these facts up to date:\n\n  " +
		strings.Join(output.Wrap(strings.Join(inventory.FactNames(), ", "), 100, 0), "\n  ") +
		`

Each network interface also has ip.INTERFACE, ip6.INTERFACE and mac.INTERFACE. Each mount has
mount.PATH, mountDevice.PATH and mountOptions.PATH, and each declared package has package.NAME.
Aliases such as memtotal, platform and ipaddress work too. To select hosts by a fact, write a term
such as fact.os:debian.`
}

func whenFlag(f *pflag.FlagSet, name, what string) {
	f.String(name, "", what+"; `WHEN` is a version number or a time, such as yesterday, 2026-01-31, "+
		"2026-01-31T12:00:00Z or 7d")
}

func atFlag(f *pflag.FlagSet) { whenFlag(f, "at", "show an earlier version") }

func partFlags(f *pflag.FlagSet) {
	atFlag(f)
	f.String("path", "", "show only the value at this `PATH`, such as os.release.major; . is the whole document")
}

// resolveTimes converts the times in --at, --from and --to, such as "yesterday", to RFC 3339 in op's query. Version
// numbers are left unchanged.
func resolveTimes(s *session, op *client.Op) error {
	for _, name := range []string{"at", "from", "to"} {
		if _, err := strconv.Atoi(s.text(name)); err == nil || s.text(name) == "" {
			continue
		}

		t, err := parseTime(s.text(name), time.Now())
		if err != nil {
			return err
		}

		op.Query.Set(name, t.UTC().Format(time.RFC3339Nano))
	}

	return nil
}

// acrossHosts returns an operation on the hosts that --selector selects. The command's first argument, if any, is sent
// as the given query parameter.
func (s *session) acrossHosts(route, parameter string) (client.Op, error) {
	op, err := s.operation(route, nil)
	if err != nil {
		return op, err
	}

	op.Query.Set("q", s.selector(s.text("selector")))
	if len(s.args) > 0 {
		op.Query.Set(parameter, s.args[0])
	}

	return op, resolveTimes(s, &op)
}

// onDocument returns an operation on a document of the host in the first argument.
func (s *session) onDocument(route, command string) (op client.Op, err error) {
	host, err := s.findHost(s.args[0])
	if err != nil {
		return op, err
	}

	op.Name = route
	if err := s.fill(&op, []string{host.Environment, host.Host, command}); err != nil {
		return op, err
	}

	return op, resolveTimes(s, &op)
}

// forDocument makes c call route for the inventory document that its arguments HOST and COMMAND identify.
func forDocument(route string, c command) command {
	printing := c
	c.run = func(s *session) error {
		op, err := s.onDocument(route, s.args[1])
		if err != nil {
			return err
		}

		return printing.print(s, op)
	}

	return c
}

func listDocuments(s *session) error {
	op, err := s.acrossHosts("inventory.documents.list", "command")
	if err != nil {
		return err
	}

	cols := output.Columns("HOST", "host", "ENVIRONMENT", "environment", "COMMAND", "command",
		"VERSION", "version", "CHANGED", "changed")
	if s.text("path") != "" {
		cols = append(cols, output.Columns("VALUE", "value")...)
	} else {
		cols = append(cols, output.Columns("CHECKED", "checked", "MS", "durationMs", "EXIT", "exitStatus",
			"ERROR", "error")...)
	}

	return command{list: true, columns: cols}.print(s, op)
}

func showDocument(s *session, op client.Op) error {
	d, err := receive[spec.Document](s, op)
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		return s.out.PrintValue(d)
	} else if !s.out.IsTabular() {
		return printMembers(s, d.Value)
	}

	s.note("%s, %s, exit status %d", describeVersion(d), time.Duration(d.DurationMS)*time.Millisecond, d.ExitStatus)
	if d.Error != "" {
		s.note("the last execution failed: %s", output.OneLine(d.Error))
	}

	lines, err := valueLines(d.Value)
	if err != nil {
		return err
	}

	_, err = fmt.Fprintln(s.out.W, strings.Join(lines, "\n"))
	return err
}

// printMembers prints a row for each member of an object or element of a list.
func printMembers(s *session, value json.RawMessage) error {
	var rows []map[string]any
	switch v := output.Parse(value).(type) {
	case map[string]any:
		for _, name := range slices.Sorted(maps.Keys(v)) {
			rows = append(rows, map[string]any{"name": name, "value": v[name]})
		}
	case []any:
		for i, element := range v {
			rows = append(rows, map[string]any{"name": i, "value": element})
		}
	default:
		rows = append(rows, map[string]any{"value": v})
	}

	return printStructs(s, rows, output.Columns("NAME", "name", "VALUE", "value"))
}

func describeVersion(d spec.Document) string {
	return output.OneLine(fmt.Sprintf("%s of %s/%s, version %d of %s",
		d.Command, d.Environment, d.Host, d.Version, output.ReadableTime(d.Changed.Format(time.RFC3339))))
}

// valueLines returns a document as human-readable lines: strings and lists of lines as they were printed, other values
// as YAML.
func valueLines(value json.RawMessage) (lines []string, err error) {
	var text string
	if value != nil && json.Unmarshal(value, &lines) != nil {
		if json.Unmarshal(value, &text) != nil {
			var b strings.Builder
			err = output.Printer{W: &b, Format: "yaml"}.PrintDocument(value)
			text = b.String()
		}

		lines = strings.Split(strings.TrimSuffix(text, "\n"), "\n")
	}

	for i := range lines {
		lines[i] = output.OneLine(lines[i])
	}

	return lines, err
}

// diffDocuments prints the differences between two inventory documents: two versions from one host, or with a third
// argument the documents of two hosts.
func diffDocuments(s *session, op client.Op) error {
	if len(s.args) > 2 {
		other, err := s.findHost(s.args[2])
		if err != nil {
			return err
		}

		op.Query.Set("other", other.Environment+"/"+other.Host)
	}

	var diff struct {
		spec.DocumentDiff
		Differences []json.RawMessage `json:"differences"` // keeps numbers as they are
	}

	if err := s.cl.Call(s.ctx, op, &diff); err != nil {
		return err
	}

	if s.out.IsDocument() {
		return s.out.PrintValue(diff)
	}

	if s.out.IsTabular() {
		s.note("from %s\nto   %s", describeVersion(diff.From), describeVersion(diff.To))
		if len(diff.Differences) == 0 {
			s.note("no differences")
			return nil
		}
	}

	if diff.More > 0 {
		s.note("%d more differences are not shown", diff.More)
	}

	return s.printList(diff.Differences, output.Columns("PATH", "path", "KIND", "kind", "FROM", "from", "TO", "to"))
}

func listFact(s *session) error {
	if _, known := inventory.FactName(s.args[0]); !known {
		return usagef("there is no fact %q: specify one of %s", s.args[0], strings.Join(inventory.FactNames(), ", "))
	}

	op, err := s.acrossHosts("inventory.documents.list", "path")
	if err != nil {
		return err
	}

	op.Query.Set("command", model.DocumentFacts)
	return command{
		list:    true,
		columns: output.Columns("HOST", "host", "ENVIRONMENT", "environment", "VALUE", "value"),
	}.print(s, op)
}

// listPackages lists the installed packages of the selected hosts, or their pending updates with --updates or
// --security. In a table, a date that equals the host's first report is shown as "before" that date, because the real
// date is unknown.
func listPackages(s *session) error {
	if len(s.args) > 0 && strings.ContainsAny(s.args[0], "<=>") {
		return usagef(
			"%q is not a package name: specify the name and --older-than VERSION, or use muster host list 'package.%[1]s'",
			s.args[0])
	}

	op, err := s.acrossHosts("inventory.packages.list", "name")
	if err != nil {
		return err
	}

	if s.on("updates") || s.on("security") {
		return listUpdates(s, op)
	}

	cols := output.Columns("HOST", "host", "ENVIRONMENT", "environment", "PACKAGE", "package", "VERSION", "version",
		"SINCE", "since", "INSTALLED", "installed")
	if !s.out.IsTabular() {
		return command{list: true, columns: cols}.print(s, op)
	}

	rows, err := client.List[map[string]string](s.ctx, s.cl, op)
	if err != nil {
		return err
	}

	if len(rows) == 0 {
		s.note("no host has reported such a package; a pattern like '*ssl*' finds similar names")
	}

	for _, row := range rows {
		for _, date := range []string{"since", "installed"} {
			if row[date] == row["firstReport"] {
				row[date] = "before " + output.ReadableTime(row[date])
			}
		}
	}

	return printStructs(s, rows, cols)
}
