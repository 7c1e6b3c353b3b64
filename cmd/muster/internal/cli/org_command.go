package cli

import (
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

func orgNoun() noun {
	return noun{
		Type:     typeNamed("organization"),
		word:     "organization",
		argument: "ORGANIZATION",
		columns: output.Columns("NAME", "name", "ENVIRONMENTS", "environments", "DESCRIPTION", "description",
			"SUSPENDED", "suspended.reason"),
		waits: waitsForAll,
		fields: []fieldFlag{
			descriptionField(),
			driftField(),
			{
				name:  "max-key-lifetime",
				field: "maxKeyLifetime",
				help: "maximum `DURATION` that an API key works after it is created or rotated, such as 90d; an empty value " +
					"removes the limit",
			},
		},
		flags:    defaultWaveFlags,
		complete: addDefaultWaves("organizations.show"),
	}
}

func orgCommand() command {
	orgs := orgNoun()
	show := orgs.show()
	show.use = "show [ORGANIZATION]"
	show.columns = append(show.columns, defaultWaveColumns()...)

	showKeys := command{
		when:    "keys",
		short:   "show the organization's encryption keys and the progress of their rotation instead",
		route:   "organizations.key.show",
		columns: orgKeyColumns(),
	}

	create := orgs.create().withFlags(func(f *pflag.FlagSet) {
		f.Bool("populate", false, "also create a first environment, platform, distribution and application")
	})

	remove := orgs.delete().withFlags(func(f *pflag.FlagSet) {
		f.Bool("keep-machines", false, "delete the organization even if it has machines, which keep running without Muster")
	})
	remove.long = deleteOrganizationHelp

	return command{
		use:     "org",
		short:   "Manage organizations, which keep teams or customers separate",
		aliases: []string{"organization", "organizations"},
		plural:  "orgs",
		example: "  muster org create acme --description 'ACME Ltd'\n" +
			"  muster org edit acme --batch 10% --max-failures 2",
		sub: []command{
			orgs.list(),
			show.or(showKeys),
			create,
			orgs.edit(),
			remove,
			{
				use:     "suspend ORGANIZATION",
				short:   "Lock out an organization's users and API keys, and hold its pending work",
				long:    suspendHelp,
				example: "  muster org suspend acme --reason 'Invoice 1042 is overdue: write to billing@example.org'",
				route:   "suspensions.set",
				request: suspensionBody,
				send:    noteSuspension("suspended"),
				flags: func(f *pflag.FlagSet) {
					f.String("reason", "",
						"`TEXT` that tells the organization's users why it is suspended (required)")
				},
			},
			{
				use:   "resume ORGANIZATION",
				short: "Resume a suspended organization and its pending work",
				route: "suspensions.delete",
				send:  noteSuspension("resumed"),
			},
			appointCommand(),
			quotaCommand(),
			rotateKeysCommand(),
			organizationLoginPolicyCommand(),
		},
	}
}

const deleteOrganizationHelp = `Delete an organization with its configuration, secrets and history.
This can't be undone, so export the organization first if you may need it again.

Nothing changes on its hosts, and no machine is destroyed. The agents are permanently disconnected.
If the organization has machines, pass --keep-machines to confirm that they keep running.

A cluster administrator can delete a suspended organization without being a member of it.`

func appointCommand() command {
	return command{
		use:   "appoint ORGANIZATION USER",
		short: "Appoint an administrator for an organization that has none",
		long: `Appoint an administrator for an organization that has none, for example because the last one's
account is disabled. You must be a cluster administrator. The appointment is recorded in the audit
logs of both the cluster and the organization.`,
		example: "  muster org appoint acme anna",
		route:   "administrators.appoint",
		extra:   1,
		request: func(s *session, op *client.Op) error {
			op.Body = spec.Appointment{Username: s.args[1]}
			return nil
		},
		send: reports("appointed an administrator for organization %s"),
	}
}

func orgKeyColumns() []output.Column {
	return output.Columns("ID", "id", "CREATED", "created", "CLUSTER KEY", "clusterKey", "ROTATING", "rotating",
		"GENERATION", "generation", "AGENTS WITH OLD KEYS", "agentsWithOldKeys")
}

func rotateKeysCommand() command {
	return command{
		use:   "rotate-keys ORGANIZATION",
		short: "Replace the keys that encrypt an organization's secrets and messages",
		long: `Replace the keys that encrypt an organization's stored secrets and its agents' messages.

Stored data is re-encrypted in the background. Connected agents receive the new keys within seconds,
and other agents when they reconnect. Enrollment tokens stay valid.

With --agents, each agent also replaces its own keys. If you later restore a machine from an older
copy of its disk, run muster agent reenroll for it.

If keys were stolen, run muster cluster key rotate first, because signing keys are derived from the
cluster key. Someone who has the old signing key can still deceive agents that have the old keys, so
run muster agent reenroll for those hosts.`,
		example: "  muster org rotate-keys acme\n  muster org rotate-keys acme --agents\n  muster org show acme --keys",
		route:   "organizations.key.rotate",
		columns: orgKeyColumns(),
		flags:   func(f *pflag.FlagSet) { f.Bool("agents", false, "also make each agent replace its own keys") },
		variants: []command{{
			when:    "access-key",
			short:   "replace only the secret key that boot media and ComodIT's agents use",
			verb:    "reset",
			route:   "access.set",
			columns: output.Columns("ACCESS KEY", "accessKey", "SECRET KEY", "secretKey"),
		}},
	}
}

func quotaCommand() command {
	cols := output.Columns("ORGANIZATION", "organization", "HOSTS", "used.hosts", "OF", "quota.hosts",
		"APPLICATIONS", "used.applications", "OF", "quota.applications", "BYTES", "used.bytes", "OF", "quota.bytes",
		"CHANGES", "used.changesInFlight", "OF", "quota.changesInFlight", "DEFAULT", "default",
		"SUSPENDED", "suspended.reason")

	// One organization is printed with a field on each line, where "OF" would have no neighbor to refer to.
	fields := output.Columns("ORGANIZATION", "organization", "HOSTS", "used.hosts", "MAX HOSTS", "quota.hosts",
		"APPLICATIONS", "used.applications", "MAX APPLICATIONS", "quota.applications",
		"BYTES", "used.bytes", "MAX BYTES", "quota.bytes",
		"CHANGES", "used.changesInFlight", "MAX CHANGES", "quota.changesInFlight",
		"MAX REQUESTS PER SECOND", "quota.requestsPerSecond", "MAX BYTES PER SECOND", "quota.bytesPerSecond",
		"MAX MAILS PER DAY", "quota.mailsPerDay", "DEFAULT", "default", "SUSPENDED", "suspended.reason")

	return command{
		use:   "quota [ORGANIZATION]",
		short: "Show or change the quota of an organization",
		long: `Show an organization's quota and how much of it is used, or change the quota. Only cluster
administrators can change it.`,
		example: "  muster org quota\n  muster org quota --all\n  muster org quota acme -f quota.yaml",
		route:   "quota.show",
		columns: fields,
		variants: []command{
			{
				when:    "all",
				use:     "quota",
				short:   "list the quotas of all organizations",
				route:   "quotas.list",
				list:    true,
				columns: cols,
			},
			{
				when:    "file",
				use:     "quota ORGANIZATION",
				verb:    "update",
				route:   "quotas.update",
				columns: fields,
				flags:   fileFlag("set the quota from this JSON or YAML `FILE`; - reads standard input"),
				request: func(s *session, op *client.Op) (err error) {
					op.Body, err = s.readDocument(op.Name)
					return err
				},
			},
			{
				when:  "reset",
				use:   "quota ORGANIZATION",
				verb:  "reset",
				short: "reset the organization to the default quota",
				route: "quotas.delete",
			},
		},
	}
}

const suspendHelp = `Suspend an organization. You must be a cluster administrator.

Requests from the organization's users and API keys are refused with your reason, and their SSH
sessions and consoles end. Changes, commands, workflows, rollouts, provisioning and notifications
wait until you run muster org resume. Machines keep running, and finish the work that they have
already received. The organization's administrators can still run muster export.

To change the reason, run the command again. To see which organizations are suspended, run
muster org quota --all.`

func suspensionBody(s *session, op *client.Op) error {
	if s.text("reason") == "" {
		return usagef("a suspension needs a reason: pass --reason with a message for the organization's users")
	}

	op.Body = map[string]string{"reason": s.text("reason")}
	return nil
}

// noteSuspension returns a function that calls a route, and says what happened to the organization.
func noteSuspension(done string) func(*session, client.Op) error {
	return func(s *session, op client.Op) error {
		doc, err := receive[[]byte](s, op)
		if err != nil {
			return err
		}

		if s.out.IsDocument() && len(doc) > 0 {
			return s.out.PrintDocument(doc)
		}

		s.reported = true
		s.note("%s", output.OneLine(done+" organization "+op.Params["name"]))
		return nil
	}
}
