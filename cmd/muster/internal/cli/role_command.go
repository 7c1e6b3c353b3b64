package cli

import (
	"cmp"
	"strconv"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

func roleNoun() noun {
	return noun{
		Type:     typeNamed("role"),
		word:     "role",
		argument: "ROLE",
		columns: output.Columns("NAME", "name", "APPLICATIONS", "applications", "AFTER", "after",
			"DESCRIPTION", "description", "SELECTOR", "q"),
		waits: waitsForAll,
		fields: []fieldFlag{
			descriptionField(),
			{name: "selector", short: "l", field: "q", help: "`SELECTOR` for the hosts that have the role, such as tier=web; " +
				"see muster help selectors"},
			{
				name:  "app",
				field: "applications",
				help:  "`NAME` of an application to install on the role's hosts; may be repeated, and replaces the current list",
				list:  true,
			},
			{
				name:  "after",
				field: "after",
				help:  "`ROLE` whose hosts must receive changes first; may be repeated, and replaces the current list",
				list:  true,
			},
			{
				name:  "priority",
				field: "priority",
				help:  "`NUMBER` that decides between roles which set the same key; the higher one takes precedence",
			},
		},
		complete: func(_ *session, doc map[string]any, verb string) error {
			if verb == "create" && doc["q"] == nil {
				return usagef("a role needs a selector for its hosts: pass -l SELECTOR, such as -l tier=web")
			}

			if text, isFlag := doc["priority"].(string); isFlag {
				priority, err := strconv.Atoi(cmp.Or(text, "0"))
				if err != nil {
					return usagef("--priority must be a whole number, such as 10")
				}

				doc["priority"] = priority
			}

			return nil
		},
	}
}

func roleCommand() command {
	roles := roleNoun()
	create := roles.create()
	create.waits = waitsForAll
	create.long = `Create a role, and install its applications on the hosts that match its selector. An application
that your organization doesn't have yet is copied from the library: see muster library list.

To check which hosts a selector matches, run muster host list SELECTOR. To preview what would be
installed, pass --dry-run.`

	return command{
		use:    "role",
		short:  "Assign applications and settings to all hosts that match a selector",
		plural: "roles",
		long: `Assign applications and settings to all hosts that match a selector, including hosts that you add
later. A role does the job of an Ansible play and its group_vars.

Roles usually select hosts by label. You can label hosts when they enroll, with muster token create
--label, or later with muster host label. To add settings to a role, run muster setting set --role.
If two roles of a host set the same key, the one with the higher --priority takes precedence.

When a host leaves a role, Muster uninstalls the role's applications from it.`,
		example: `  muster role create web -l tier=web --app nginx
  muster setting set nginx_connections=2048 --role web
  muster host list role:web`,
		sub: []command{
			roles.list(),
			roles.show(),
			create,
			roles.edit(),
			roles.delete(),
		},
	}
}
