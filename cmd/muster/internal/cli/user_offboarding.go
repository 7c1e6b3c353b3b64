package cli

import (
	"fmt"
	"strings"
	"text/tabwriter"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// offboardCommands returns the commands that end or suspend a person's access.
func offboardCommands() []command {
	setDisabled := func(disabled bool) func(*session, *client.Op) error {
		return func(_ *session, op *client.Op) error {
			op.Body = map[string]bool{"disabled": disabled}
			return nil
		}
	}

	return []command{
		{
			use:   "offboard NAME",
			short: "Remove a person from an organization, along with their API keys, tokens and workflows",
			long: `Remove a person from every group in an organization, end their sessions, and revoke everything that
acts in their name. You must be an administrator of the organization.

The report also lists what you should follow up on: their unreleased edits, the secrets that they
read or set, and the hosts where they had root access.`,
			example: "  muster user offboard bob --transfer-to alice --dry-run\n  muster user offboard bob",
			flags: func(f *pflag.FlagSet) {
				f.String("transfer-to", "",
					"`USER` who takes over their workflows, webhooks and API keys; the keys get new secrets")
			},
			route: "members.offboard",
			send:  offboard,
			asks:  true,
		},
		{
			use:     "disable NAME",
			short:   "Block an account, and stop its sessions, API keys, tokens and workflows",
			route:   "users.update",
			request: setDisabled(true),
		},
		{use: "enable NAME", short: "Unblock a disabled account", route: "users.update", request: setDisabled(false)},
	}
}

// offboard calls the route, and prints the report with the new secrets of transferred keys.
func offboard(s *session, op client.Op) error {
	report, err := receive[model.Offboarding](s, op)
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		return s.out.PrintOne(model.ToJSON(report), nil)
	}

	if err := printStructs(s, report.Items, offboardingColumns()); err != nil || len(report.Keys) == 0 {
		return err
	}

	s.note("\nThese API keys have new secrets, which are shown only now:")
	return printStructs(s, report.Keys,
		output.Columns("KEY", "name", "TOKEN", "token", "ACCESS KEY", "accessKey", "SECRET KEY", "secretKey"))
}

func offboardingColumns() []output.Column {
	return output.Columns("KIND", "kind", "NAME", "name", "RESULT", "result")
}

// writeOffboarding formats the reports in the plan of a dry run.
func writeOffboarding(b *strings.Builder, reports []model.Offboarding) {
	for _, report := range reports {
		if len(report.Items) == 0 {
			continue
		}

		fmt.Fprintf(b, "\nWhat %s has in %s, and what would happen to it:\n", output.OneLine(report.Username),
			output.OneLine(report.Organization))
		table := tabwriter.NewWriter(b, 0, 0, 2, ' ', 0)
		for _, item := range report.Items {
			_, _ = fmt.Fprintf(table, "  %s\t%s\t%s\n", item.Kind, output.OneLine(item.Name), output.OneLine(item.Result))
		}

		_ = table.Flush() // a Builder never fails
	}
}
