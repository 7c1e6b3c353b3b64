package cli

import (
	"encoding/json"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

func reportCommand() command {

	return command{
		use:   "report",
		short: "Report on patches and usage, for audits and billing",
		example: "  muster report patches --since 30d -o csv\n" +
			"  muster report usage",
		sub: []command{
			{
				use:   "patches",
				short: "List the packages that were patched in a period, and missing security updates",
				route: "reports.patches.list",
				list:  true,
				flags: func(f *pflag.FlagSet) {
					periodFlags(f)
					f.String("env", "", "include only hosts that were in this `ENVIRONMENT`")
				},
				request: periodRequest,
				columns: output.Columns("HOST", "host", "ENVIRONMENT", "environment", "TIME", "time", "STATUS", "status",
					"PACKAGE", "package", "BEFORE", "before", "AFTER", "after", "BY", "actor", "NOTE", "note"),
				long: `List each package that patching upgraded on a host during a period, with the time, the user and the
versions. Rows with the status "missing" are security updates that a host still lacked at the end of
the period.

The report covers the last 400 days, and includes hosts that have been deleted.`,
				example: "  muster report patches --since 2026-01-01 --until 2026-02-01 -o csv > january.csv\n" +
					"  muster report patches --since 7d --env Prod",
			},
			{
				use:   "usage [ORGANIZATION]",
				short: "List the daily host-hours, hosts, changes and storage of organizations",
				long:  usageHelp,
				run:   listUsage,
				example: "  muster report usage acme\n" +
					"  muster report usage --from 2026-01-01 --to 2026-01-31 -o csv",
				flags: func(f *pflag.FlagSet) {
					f.String("from", "", "first `DATE` to list, such as 2026-01-01 (default: 30 days before the last date)")
					f.String("to", "", "last `DATE` to list (default: today)")
				},
			},
		},
	}
}

const usageHelp = `List what organizations used on each day, in UTC. By default, the report covers the last 31 days.
Usage is kept for at least 400 days, even after an organization is deleted.

HOST-HOURS is the sum of the peak number of hosts in each hour. CHANGES counts the changes that were
sent to agents. BYTES is the organization's peak storage, measured every 5 minutes.

Cluster administrators see all organizations. An organization's administrators see only that
organization, which defaults to the current one.`

// listUsage lists daily usage. It first tries the route for cluster administrators, which covers all organizations. If
// that is forbidden, it falls back to the route for the named or current organization.
func listUsage(s *session) error {
	op := client.Op{Name: "usage.list"}
	name := ""
	if err := s.fill(&op, nil); err != nil {
		return err
	}

	if len(s.args) > 0 {
		name = s.args[0]
		op.Query.Set("organization", name)
	}

	days, err := client.List[json.RawMessage](s.ctx, s.cl, op)
	if model.CodeOf(err) == model.Forbidden {
		if name == "" {
			if name, err = s.organization(); err != nil {
				return err
			}
		}

		op.Name = "organizations.usage.list"
		op.Params["org"] = name
		op.Query.Del("organization")
		days, err = client.List[json.RawMessage](s.ctx, s.cl, op)
	}

	if err != nil {
		return err
	}

	cols := output.Columns("DAY", "day", "ORGANIZATION", "organization", "HOST-HOURS", "hostHours", "PEAK HOSTS",
		"peakHosts", "CHANGES", "changes", "BYTES", "bytes", "DELETED", "deleted")
	if s.out.Format == output.CSV {
		cols = append(cols, output.Column{Title: "UUID", Field: "uuid"})
	}

	return s.printList(days, cols)
}
