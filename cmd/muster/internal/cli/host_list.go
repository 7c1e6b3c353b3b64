package cli

import (
	"encoding/json"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
)

func hostListCommand() command {
	return command{
		use:     "list " + syntax.SelectorArgument,
		short:   "List all hosts, or the hosts that a selector matches",
		run:     listHosts,
		secrets: true,
		forms:   []string{formAnsible, formPrometheus},
		long: `List the hosts in the organization, starting with the ones that most need attention. To filter them,
specify a selector: see muster help selectors.

-o wide adds more columns, including ComodIT's state. With --env and no selector, -o json and -o
yaml print each host's full definition.

-o ansible prints an Ansible inventory, and -o prometheus prints targets for Prometheus's file_sd.
For details, see docs/integrations/api.md.`,
		example: `  muster host list
  muster host list 'role:web env:Prod -state:in-sync'
  muster host list 'package.openssl<3.0.15' -o csv
  muster host list --sort -lastChange --limit 10
  muster host list env:Prod -o ansible
  muster host list app:node-exporter -o prometheus --port 9100`,
		flags: func(f *pflag.FlagSet) {
			selectorFlag(f)
			f.String("sort", "",
				"sort by this `KEY`: a selector key, lastChange or since; -KEY reverses the order (default: state)")
			f.Int("limit", 0, "maximum `NUMBER` of hosts to list")
			f.Int("port", spec.DefaultTargetPort, "`PORT` of the targets that -o prometheus prints")
		},
		variants: []command{
			{
				when:    "deleted",
				use:     "list",
				short:   "list the deleted hosts whose history is still available",
				route:   "reports.deletedhosts.list",
				list:    true,
				flags:   periodFlags,
				request: periodRequest,
				columns: output.Columns("HOST", "host", "ENVIRONMENT", "environment", "DELETED", "deleted", "BY", "actor",
					"ID", "uuid"),
			},
		},
	}
}

// listHosts implements "muster host list". It lists the hosts that match the selector, or else all hosts.
// It also serves the inventory formats for Ansible and Prometheus.
func listHosts(s *session) error {
	hasFlag := s.cmd.Flags().Changed
	forTool := s.out.Format == formAnsible || s.out.Format == formPrometheus
	switch {
	case hasFlag("port") && s.out.Format != formPrometheus:
		return usagef("--port needs -o prometheus")
	case forTool && (hasFlag("sort") || hasFlag("limit")):
		return usagef("-o %s prints all hosts that the selector matches: omit --sort and --limit", s.out.Format)
	}

	// For all hosts of an environment, JSON and YAML show the full documents, which only this route returns.
	isNarrowed := len(s.args) > 0 || hasFlag("selector") || hasFlag("sort") || hasFlag("limit")
	if s.out.IsDocument() && hasFlag("env") && !isNarrowed {
		return command{route: "hosts.list", list: true, columns: hostNoun().columns}.call(s)
	}

	selector := s.givenSelector()
	if forTool {
		return printHostsForTool(s, selector)
	}

	list, err := s.selectedHosts(selector)
	if err != nil {
		return err
	}

	cols := output.Columns("NAME", "name", "ENVIRONMENT", "environment", "STATUS", "status", "ADDRESS",
		"address", "APPLICATIONS", "applications")
	if s.out.Format != output.Table {
		cols = append(cols,
			output.Columns("AGENT", "agent", "OS", "os", "DRIFT", "drift", "UPDATES", "updates.state",
				"REBOOT", "updates.reboot", "LABELS", "labels", "CHANGED", "lastChange.time",
				"LAST CHANGE", "lastChange.description")...)
	}

	if err := s.printList(output.Documents(list.Items), append(cols, output.Columns("REASON", "reason")...)); err != nil {
		return err
	}

	if s.out.IsTabular() {
		s.note("%d of %d hosts match", list.Total, list.All)
	}

	return nil
}

// The formats of other tools. Each has a route of its name.
const (
	formAnsible    = "ansible"
	formPrometheus = "prometheus"
)

func printHostsForTool(s *session, selector string) error {
	op, err := s.fleetOperation("fleet."+s.out.Format, selector)
	if err != nil {
		return err
	}

	doc, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	return s.out.PrintDocument(doc)
}
