package cli

import (
	"encoding/json"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

const suspendHelp = `Suspend an organization. Only cluster administrators may.

Its users and keys get 403 with the reason, and their open sessions and consoles end. Changes, commands, jobs,
rollouts, provisioning, webhooks and notifications wait. Its machines keep running, and finish the work that they
already have. Run it again to replace the reason. muster organization quota list shows which organizations are
suspended.`

const usageHelp = `List what organizations have used on each day, in UTC: by default on the last 31 days.

HOST-HOURS adds up the largest number of hosts in each hour that has started. CHANGES counts those that were sent to
agents. BYTES is the most that the organization stored, measured every 5 minutes. Days are kept for at least 400
days, also after the organization's deletion.

Cluster administrators see all organizations. Administrators of an organization see theirs: without a name, the
current one.`

// tenantCommands declares the subcommands of "muster organization" that suspend and resume organizations and report
// their usage.
func tenantCommands() []command {
	return []command{
		{
			use:     "suspend ORGANIZATION",
			short:   "Lock the users and keys of an organization out, and make its work wait",
			long:    suspendHelp,
			example: "  muster organization suspend acme --reason 'Invoice 1042 is overdue: write to billing@example.org'",
			route:   "suspensions.set",
			request: suspensionBody,
			send:    noteSuspension("suspended"),
			flags:   func(f *pflag.FlagSet) { f.String("reason", "", "what its users read; required") },
		},
		{
			use:   "resume ORGANIZATION",
			short: "End the suspension of an organization; the work that has waited continues",
			route: "suspensions.delete",
			send:  noteSuspension("resumed"),
		},
		{
			use:   "usage [ORGANIZATION]",
			short: "List host-hours, hosts, changes and bytes for each day",
			long:  usageHelp,
			run:   listUsage,
			example: "  muster organization usage acme\n" +
				"  muster organization usage --from 2026-01-01 --to 2026-01-31 -o csv",
			flags: func(f *pflag.FlagSet) {
				f.String("from", "", "first day, like 2026-01-01 (default 30 days before the last)")
				f.String("to", "", "last day (default today)")
			},
		},
	}
}

func suspensionBody(s *session, op *client.Op) error {
	if s.text("reason") == "" {
		return usagef("pass --reason: the organization's users read it")
	}

	op.Body = map[string]string{"reason": s.text("reason")}
	return nil
}

// noteSuspension returns a function that calls a route, and says what happened to the organization.
func noteSuspension(done string) func(*session, client.Op) error {
	return func(s *session, op client.Op) error {
		var doc []byte
		if err := s.cl.Call(s.ctx, op, &doc); err != nil {
			return err
		}

		if s.whole() && len(doc) > 0 {
			return s.printDocument(doc)
		}

		s.reported = true
		s.note("%s", oneLine(done+" organization "+op.Params["name"]))
		return nil
	}
}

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
			name = s.organization()
		}

		if name == "" {
			return usagef("which organization? name it: only cluster administrators see the usage of all")
		}

		op.Name = "organizations.usage.list"
		op.Params["org"] = name
		op.Query.Del("organization")
		days, err = client.List[json.RawMessage](s.ctx, s.cl, op)
	}

	if err != nil {
		return err
	}

	cols := columns("DAY", "day", "ORGANIZATION", "organization", "HOST-HOURS", "hostHours", "PEAK HOSTS",
		"peakHosts", "CHANGES", "changes", "BYTES", "bytes", "DELETED", "deleted")
	if s.form == formCSV {
		cols = append(cols, model.Column{Title: "UUID", Field: "uuid"})
	}

	return s.printList(days, cols)
}
