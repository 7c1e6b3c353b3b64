package cli

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
)

const syncHelp = `Show a host's status and the reason for it. A host is in-sync only if its agent is connected, it has
no pending changes, and every resource has been applied, can be checked and has not drifted. With -o
json, the output includes each resource that is not in sync, and the command that repairs it.

With RESOURCE, show how that resource differs from its desired state.`

const diffHelp = `In the summary of a file, (+1 −2) means that the machine has one extra line and is missing two. The
diff of a drifted file goes from the applied content to the content on the machine. If the file has
not been applied, the diff goes from the machine to the desired state.

To show a diff, Muster reads the file from the agent. This requires the shell permission, and is
recorded in the audit log. Secrets are masked unless you pass --show-secrets.`

const driftListHelp = `List the drift on all hosts, or on the hosts that match --selector. Identical differences are
shown once with their hosts, followed by waivers. For one row per host and
resource, pass -o csv or -o wide.

With HOST, list the resources on that host that have drifted, can't be checked or have not been
applied. With -o json, this prints only the drift that the agent reported.

` + diffHelp

// driftCommand declares "muster drift". Drift is a difference between a machine and its desired state.
func driftCommand() command {
	return command{
		use:   "drift",
		short: "Find and resolve differences between hosts and their desired state",
		long: `Find and resolve drift. Drift is a difference between a host and its desired state, such as a file
that someone edited by hand. Agents watch for drift continuously.

You can restore the desired state (reapply), keep the change (adopt), or tolerate it temporarily
(waive). To have agents correct drift automatically, see muster drift mode --help.`,
		example: "  muster drift list\n  muster drift list web1 --diff\n  muster drift reapply web1",
		sub: append(answerCommands(), driftModeCommand(),
			command{
				use:      "list [HOST]",
				short:    "List the drift on all hosts, or on one host",
				route:    "host.compliance.list",
				long:     driftListHelp,
				run:      listDrift,
				secrets:  true,
				variants: []command{{when: "waived", short: "list the waivers instead", flags: selectorFlag, run: listWaivers}},
				example: "  muster drift list\n" +
					"  muster drift list -l env:prod --by host\n  muster drift list -o csv\n" +
					"  muster drift list web1 --diff",
				flags: func(f *pflag.FlagSet) {
					selectorFlag(f)
					f.String("by", "",
						"group the drift of several hosts by this `KEY`: resource (the default), host, environment or none")
					f.String("resource", "", "when listing several hosts, show only the resource with this `NAME` or ID")
					f.Bool("diff", false, "when listing one host, also print the diffs of its files")
				},
			},
			command{
				use:     "show HOST [RESOURCE]",
				short:   "Show whether a host is in sync, or how one resource differs",
				route:   "host.compliance.list",
				extra:   1,
				long:    syncHelp + "\n\n" + diffHelp,
				run:     showDrift,
				secrets: true,
				example: "  muster drift show web1 applications/nginx/files/nginx.conf",
			},
		),
	}
}

// showSync prints the status of a host with its reason. JSON and YAML instead show everything that keeps the host from
// being in sync.
func showSync(s *session, op client.Op) error {
	doc, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	if !s.out.IsDocument() {
		host, err := s.cl.GetHost(s.ctx, op.Params["org"], op.Params["env"], op.Params["host"])
		if err != nil {
			return err
		}

		if doc, err = s.withStatus(op.Params["org"], host.UUID, doc); err != nil {
			return err
		}
	}

	return s.out.PrintOne(doc, output.Columns("STATUS", "status", "REASON", "reason"))
}

// listDrift lists the drift of the host in the argument, or without an argument of all selected hosts.
func listDrift(s *session) error {
	switch {
	case len(s.args) == 0 && s.on("diff"):
		return usagef("--diff works for only one host: specify HOST")
	case len(s.args) == 0:
		return listFleetDrift(s)
	case len(s.given("by", "resource")) > 0:
		return usagef("--by and --resource apply only to a list of several hosts: pass --selector name:%s "+
			"instead of HOST", s.args[0])
	}

	return command{route: "host.compliance.list", send: listHostDrift}.call(s)
}

// onDriftedResource returns an operation for the arguments HOST and applications/APPLICATION/TYPE/NAME. The name
// may have slashes.
func onDriftedResource(s *session, route string) (client.Op, error) {
	op := client.Op{Name: route}
	parts := strings.SplitN(strings.Trim(s.args[1], "/"), "/", 4)
	if len(parts) != 4 || parts[0] != "applications" {
		return op, usagef("%q is not a resource ID: specify applications/APPLICATION/TYPE/NAME, as "+
			"muster drift list prints it",
			s.args[1])
	}

	return op, s.fill(&op, append([]string{s.args[0]}, parts[1:]...))
}

// noteWaiting prints a note if the host currently receives no changes, because its list of drift may then be outdated.
func noteWaiting(s *session, host map[string]string) error {
	machine, err := s.cl.GetMachine(s.ctx, host["org"], host["env"], host["host"])
	if model.CodeOf(err) == model.NotFound { // the host has no machine
		return nil
	}

	if err == nil && machine.Waiting != "" {
		s.note("the host is not receiving changes: %s", machine.Waiting)
	}

	return err
}

// listHostDrift prints the resources of a host that are not in sync.
func listHostDrift(s *session, op client.Op) error {
	if s.out.IsDocument() {
		items, err := client.List[json.RawMessage](s.ctx, s.cl, op)
		if err != nil {
			return err
		}

		return s.printList(items, nil)
	}

	status, err := s.cl.GetSyncStatus(s.ctx, op.Params["org"], op.Params["env"], op.Params["host"])
	if err != nil {
		return err
	}

	if err := printDrift(s, op.Params, status.Resources, s.on("diff")); err != nil || !s.out.IsTabular() {
		return err
	}

	if status.Sync == model.SyncPending || status.Sync == model.SyncUnknown {
		s.note("the host is not known to be in sync: %s", output.OneLine(status.Reason))
	}

	return noteWaiting(s, op.Params)
}

// showDrift prints one resource of a host that is not in sync, with its diff. It prefers the host's sync status, which
// also covers resources that were not applied, and falls back to the agent's drift report. JSON and YAML always show
// that report.
func showDrift(s *session) error {
	if len(s.args) == 1 {
		return command{route: "host.sync.show", send: showSync}.call(s)
	}

	op, err := onDriftedResource(s, "host.compliance.show")
	if err != nil {
		return err
	}

	id := strings.Trim(s.args[1], "/")
	if !s.out.IsDocument() {
		status, err := s.cl.GetSyncStatus(s.ctx, op.Params["org"], op.Params["env"], op.Params["host"])
		if err != nil {
			return err
		}

		if found := slices.DeleteFunc(status.Resources,
			func(r model.SyncResource) bool { return r.ID != id }); len(found) > 0 {
			return printDrift(s, op.Params, found, true)
		}
	}

	doc, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		return s.out.PrintDocument(doc)
	}

	resource := model.SyncResource{ID: id, Message: output.Field(output.Parse(doc), "message")}
	return printDrift(s, op.Params, []model.SyncResource{resource}, false)
}

// printDrift prints the resources of a host that are not in sync. A table is followed by the diffs of files if
// withDiffs is set, and by the commands that repair the resources. CSV has only the rows, and other formats only the
// IDs.
func printDrift(s *session, host map[string]string, resources []model.SyncResource, withDiffs bool) error {
	rows := [][]string{{"ID", "DIFFERENCE"}}
	var ids, commands []string
	for _, r := range resources {
		rows = append(rows, []string{output.OneLine(cmp.Or(r.ID, "-")), output.OneLine(r.Message)})

		// Below a table, the IDs are used to fetch diffs, which is pointless for a resource that cannot be checked.
		if r.ID != "" && (r.Sync != model.SyncUnchecked || !s.out.IsTabular()) {
			ids = append(ids, r.ID)
		}

		if r.Command != "" && !slices.Contains(commands, r.Command) {
			commands = append(commands, r.Command)
		}
	}

	if s.out.Format == output.CSV {
		return s.out.PrintTable(rows, 0)
	}

	// The wide format keeps each message on one line, so that it can be searched for.
	if s.out.IsTabular() && len(resources) == 0 {
		s.note("No drift found.")
	} else if s.out.IsTabular() {
		if err := (output.Printer{W: s.out.W, Format: output.Wide}).PrintTable(rows, 0); err != nil {
			return err
		}
	}

	if err := printDriftDetails(s, host, slices.Compact(ids), withDiffs); err != nil || !s.out.IsTabular() {
		return err
	}

	for _, command := range commands {
		s.note("to apply the desired state: %s", output.OneLine(command))
	}

	return nil
}

// printDriftDetails prints the diffs below a table if withDiffs is set. For other formats, it prints the IDs.
func printDriftDetails(s *session, host map[string]string, ids []string, withDiffs bool) error {
	for _, id := range ids {
		text := ""
		if !s.out.IsTabular() {
			text = output.OneLine(id) + "\n"
		} else if withDiffs {
			// Stop asking for diffs after an error that would recur for every file.
			text, withDiffs = fileDiff(s, host, id)
		}

		if _, err := io.WriteString(s.out.W, text); err != nil {
			return err
		}
	}

	return nil
}

// fileDiff returns the diff of a file resource, preceded by an empty line, or "" if there is none. Errors are printed
// as notes. more is false after an error that would also affect other files, such as a missing permission.
func fileDiff(s *session, host map[string]string, id string) (text string, more bool) {
	// An ID has the form applications/APPLICATION/TYPE/NAME.
	parts := strings.SplitN(id, "/", 4)
	if len(parts) == 4 && parts[2] == resourcetype.Playbooks {
		return playbookDiffs(s, host, parts[3]), true
	}

	if len(parts) != 4 || parts[2] != model.TypeFiles {
		return "", true
	}

	diff, err := s.cl.DiffMachineFile(s.ctx, host["org"], host["env"], host["host"], parts[1], parts[3],
		client.WithReveal(s.on("show-secrets")))
	if err != nil {
		s.note("cannot show the diff of %s: %s", output.OneLine(id), output.OneLine(err.Error()))
		return "", slices.Contains([]model.Code{model.NotFound, model.Invalid, model.TooLarge}, model.CodeOf(err))
	}

	var b strings.Builder
	if diff.Note != "" {
		fmt.Fprintf(&b, "\n%s: %s\n", output.OneLine(id), output.OneLine(diff.Note))
	} else if diff.Diff != "" {
		b.WriteString("\n")
	}

	writeIndented(&b, "", diff.Diff)

	return b.String(), true
}

// playbookDiffs returns the diffs of the drifted files of a playbook, each preceded by an empty line. Errors are
// printed as notes.
func playbookDiffs(s *session, host map[string]string, name string) string {
	sensor, err := s.cl.ReadSensor(s.ctx, host["org"], host["env"], host["host"], resourcetype.Playbooks, name,
		client.WithDiff(true))

	var status struct{ Diffs []spec.FileDiff }
	if value, ok := sensor.Status[name]; ok {
		err = json.Unmarshal(value, &status)
	}

	if err != nil {
		s.note("cannot show the diffs of playbook %s: %s", output.OneLine(name), output.OneLine(err.Error()))
	}

	var b strings.Builder
	for _, file := range status.Diffs {
		b.WriteString("\n")
		writeIndented(&b, "", file.Diff)
	}

	return b.String()
}
