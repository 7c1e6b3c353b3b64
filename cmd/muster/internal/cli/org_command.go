package cli

import (
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
)

func orgNoun() noun {
	return noun{
		Type:     typeNamed("organization"),
		word:     "organization",
		argument: "ORGANIZATION",
		columns: columns("NAME", "name", "ENVIRONMENTS", "environments", "DESCRIPTION", "description",
			"SUSPENDED", "suspended.reason"),
		waits: waitsForAll,
		fields: []fieldFlag{
			descriptionField(),
			driftField(),
			{
				name:  "max-key-lifetime",
				field: "maxKeyLifetime",
				help:  "how long an API key may work after it was created or rotated, such as 90d; empty for no limit",
			},
		},
		flags:    defaultWaveFlags,
		complete: addDefaultWaves,
	}
}

func orgCommand() command {
	orgs := orgNoun()
	show := orgs.show()
	show.use = "show [ORGANIZATION]"
	show.columns = append(show.columns, defaultWaveColumns()...)

	showKeys := command{
		when:    "keys",
		short:   "show its encryption keys, and the progress of their rotation",
		route:   "organizations.key.show",
		columns: orgKeyColumns(),
	}

	create := orgs.create().withFlags(func(f *pflag.FlagSet) {
		f.Bool("populate", false, "create an environment, a platform, a distribution and an application, too")
	})

	return command{
		use:     "org",
		short:   "Manage organizations, with their quotas and keys",
		aliases: []string{"organization", "organizations"},
		plural:  "orgs",
		example: "  muster org create acme --description 'ACME Ltd'\n" +
			"  muster org edit acme --batch 10% --max-failures 2",
		sub: []command{
			orgs.list(),
			show.or(showKeys),
			create,
			orgs.edit(),
			orgs.delete(),
			{
				use:     "suspend ORGANIZATION",
				short:   "Lock the users and keys of an organization out, and make its work wait",
				long:    suspendHelp,
				example: "  muster org suspend acme --reason 'Invoice 1042 is overdue: write to billing@example.org'",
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
			quotaCommand(),
			rotateKeysCommand(),
			organizationLoginPolicyCommand(),
			organizationExport(),
			organizationImport(),
		},
	}
}

func orgKeyColumns() []column {
	return columns("ID", "id", "CREATED", "created", "CLUSTER KEY", "clusterKey", "ROTATING", "rotating",
		"GENERATION", "generation", "AGENTS WITH OLD KEYS", "agentsWithOldKeys")
}

func rotateKeysCommand() command {
	return command{
		use:   "rotate-keys ORGANIZATION",
		short: "Replace the keys that encrypt an organization's secrets and messages",
		long: `Replace the keys for an organization's stored secrets, and for the messages of its agents.

Stored data is encrypted again in the background. Connected agents get the new keys
within seconds, others when they return, and enrollment tokens stay valid. With --agents, each agent also replaces
its own keys, which it otherwise does once a year. A machine that then returns to an older copy of its disk needs
muster agent reenroll.

After a theft, run muster cluster key rotate first: signing keys are derived from the cluster key. A thief of the old
signing key can still deceive the agents that have old keys: replace their keys with muster agent reenroll.`,
		example: "  muster org rotate-keys acme\n  muster org rotate-keys acme --agents\n  muster org show acme --keys",
		route:   "organizations.key.rotate",
		columns: orgKeyColumns(),
		flags:   func(f *pflag.FlagSet) { f.Bool("agents", false, "also make each agent replace its own keys") },
		variants: []command{{
			when:    "access-key",
			short:   "replace only the secret key for boot media and ComodIT's agents",
			verb:    "reset",
			route:   "access.set",
			columns: columns("ACCESS KEY", "accessKey", "SECRET KEY", "secretKey"),
		}},
	}
}

func quotaCommand() command {
	cols := columns("ORGANIZATION", "organization", "HOSTS", "used.hosts", "OF", "quota.hosts",
		"APPLICATIONS", "used.applications", "OF", "quota.applications", "BYTES", "used.bytes", "OF", "quota.bytes",
		"CHANGES", "used.changesInFlight", "OF", "quota.changesInFlight", "DEFAULT", "default",
		"SUSPENDED", "suspended.reason")

	return command{
		use:     "quota [ORGANIZATION]",
		short:   "Show or change the quota of an organization",
		long:    "Show the quota of an organization, and how much of it is used. Only cluster administrators can change it.",
		example: "  muster org quota\n  muster org quota --all\n  muster org quota acme -f quota.yaml",
		route:   "quota.show",
		columns: cols,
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
				columns: cols,
				flags:   fileFlag("set the quota from this JSON or YAML `FILE`; - reads standard input"),
				request: func(s *session, op *client.Op) (err error) {
					op.Strict = true
					op.Body, err = s.readDocument(op.Name)
					return err
				},
			},
			{
				when:  "reset",
				use:   "quota ORGANIZATION",
				verb:  "reset",
				short: "return to the default quota",
				route: "quotas.delete",
			},
		},
	}
}

const suspendHelp = `Suspend an organization. Only cluster administrators may.

Its users and keys get 403 with the reason, and their open sessions and consoles end. Changes, commands, jobs,
rollouts, provisioning, webhooks and notifications wait. Its machines keep running, and finish the work that they
already have. Run it again to replace the reason. muster org quota --all shows which organizations are
suspended.`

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
