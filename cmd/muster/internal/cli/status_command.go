package cli

import (
	"cmp"
	"io"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/fsm/model"
)

const statusHelp = `Show hosts by status, why hosts have failed or are waiting, open rollouts, requests that wait
for approval, revisions that wait for promotion, agents that are older than the server, and cluster problems, each with
the command to run next. Only cluster administrators see cluster problems, such as nodes with different versions.

A site is listed if its latest apply was refused, has failed or is blocked. Problems don't affect the exit status, so
use -o json in scripts.

A selector limits the hosts that are counted, and --env also limits rollouts, approvals and promotions. With --by, or
with -o csv or -o name, the command only counts hosts.`

func statusCommand() command {
	return command{
		use:     "status " + syntax.SelectorArgument,
		short:   "Show what needs attention: hosts, rollouts, approvals and the cluster",
		long:    statusHelp,
		example: "  muster status\n  muster status app:web --by package.openssl\n  muster status --since 24h -o csv",
		run:     showStatus,
		flags: func(f *pflag.FlagSet) {
			selectorFlag(f)
			f.String("by", "", "only count hosts, by a selector `KEY` such as env, role, os, reason or label.tier")
		},
		variants: []command{{
			when:    "since",
			use:     "status",
			route:   "fleet.history",
			list:    true,
			columns: append(output.Columns("TIME", "time"), statusColumns()...),
			flags: func(f *pflag.FlagSet) {
				f.String("since", "", "list the counts for each quarter of an hour since this `TIME`, like 24h or 7d")
			},
		}},
	}
}

func showStatus(s *session) error {
	if s.text("by") != "" || (!s.out.IsTabular() && !s.out.IsDocument()) {
		return countHosts(s, cmp.Or(s.text("by"), "state"))
	}

	// The cluster goes first, because its problems explain why the other requests fail.
	problems := clusterProblems(s)
	summary, err := readOverview(s)
	if err != nil {
		for _, problem := range problems {
			s.note("Cluster: %s", output.OneLine(problem))
		}

		return err
	}

	summary.ClusterProblems = problems
	if s.out.IsDocument() {
		return s.out.PrintValue(summary)
	}

	_, err = io.WriteString(s.out.W, summary.text())
	return err
}

// countHostsBy counts the selected hosts by a selector key.
func countHostsBy(s *session, key string) (list spec.HostList, err error) {
	org, err := s.organization()
	if err != nil {
		return list, err
	}

	list, err = s.cl.SelectHosts(s.ctx, org, client.WithQ(s.givenSelector()), client.WithGroup(key), client.WithLimit(1))
	s.noteWarnings(list.Warnings)
	return list, err
}

func countHosts(s *session, key string) error {
	list, err := countHostsBy(s, key)
	if err != nil {
		return err
	}

	cols := output.Columns(strings.ToUpper(key), "value", "HOSTS", "count")
	if s.out.Format != output.Table {
		cols = append(cols, statusColumns()...)
	}

	return s.printList(output.Documents(list.Groups), append(cols, output.Columns("SUCH AS", "hosts")...))
}

func statusColumns() (cols []output.Column) {
	for _, status := range model.HostStatuses() {
		cols = append(cols, output.Column{Title: strings.ToUpper(string(status)), Field: "states." + string(status)})
	}

	return cols
}
