package cli

import (
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

func apiKeyNoun() noun {
	return noun{
		Type:     typeNamed("applicationkey"),
		word:     "API key",
		argument: "KEY",
		columns: output.Columns("NAME", "name", "GROUP", "group", "ENVIRONMENT", "environment", "HOST", "host",
			"METHOD", "method", "OWNER", "owner", "HOLDERS", "holders", "EXPIRES", "expirationDate", "TOKEN", "token"),
		fields: []fieldFlag{
			descriptionField(),
			{name: "group", field: "group", help: "`GROUP` whose permissions the key has, such as deployers; see " +
				"muster help permissions"},
			{name: "method", field: "method", help: "authentication `METHOD`: TOKEN (the default) or BASIC_AUTH"},
			{name: "env", field: "environment", help: "limit the key to this `ENVIRONMENT`", createOnly: true},
			{name: "host", field: "host", help: "limit the key to this `HOST`", createOnly: true},
			{
				name:  "holder",
				field: "holders",
				help:  "`USER` who also knows the key's secret, and therefore can't approve its requests; may be repeated",
				list:  true,
			},
			{
				name:  "expires",
				field: "expirationDate",
				help: "`WHEN` the key expires: a duration such as 30d, a time such as 2030-01-31T00:00:00Z, or never; new keys " +
					"default to 90d",
			},
		},
		complete: completeKey,
	}
}

func apiKeyCommand() command {
	keys := apiKeyNoun()
	return command{
		use:    "api-key",
		short:  "Manage API keys for CI and other programs",
		plural: "api-keys",
		example: "  muster api-key create ci --group deployers --env Staging --holder alice\n" +
			"  muster api-key rotate ci --expires 90d",
		sub: []command{
			keys.list(),
			keys.show(),
			keys.create(),
			keys.edit(),
			{
				use:   "delete KEY",
				short: "Delete an API key, along with the keys and tokens that it created",
				route: "applicationkeys.delete",
				flags: func(f *pflag.FlagSet) {
					f.String("transfer-to", "",
						"API `KEY` that takes over this key's workflows, webhooks, notifications and discovery rules")
				},
			},
			{
				use:   "rotate KEY",
				short: "Replace the secret of an API key, and become its owner",
				long: `Replace the secret of an API key, and become its owner. The old secret stops working immediately.
The key's workflows and webhooks keep working.`,
				route:   "applicationkeys.reset",
				columns: keys.columns,
				flags: func(f *pflag.FlagSet) {
					f.String("expires", "",
						"`WHEN` the key expires: a duration such as 90d, a time, or never (default: keep the current date)")
				},
			},
		},
	}
}

// completeKey checks the document of an API key. It gives a new key the default lifetime, and the environment of its
// host.
func completeKey(s *session, doc map[string]any, verb string) (err error) {
	if _, isSet := doc["expirationDate"]; !isSet && verb == "create" {
		doc["expirationDate"] = model.KeyExpiresDefault
	}

	if host := s.text("host"); host != "" && doc["environment"] == nil {
		if doc["environment"], err = s.environment(host); err != nil {
			return err
		}
	}

	group, _ := doc["group"].(string)
	if group == "" && verb == "create" {
		return usagef("an API key needs a group: pass --group, as in --group deployers; see muster help permissions")
	}

	return checkGroupName(group)
}
