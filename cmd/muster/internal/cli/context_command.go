package cli

import (
	"cmp"
	"maps"
	"slices"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

// contextCommand declares "muster context", which manages the logins stored on this machine. None of its subcommands
// contacts the server.
func contextCommand() command {
	return command{
		use:    "context",
		short:  "Switch between the logins stored on this machine",
		plural: "contexts",
		long: `Switch between the logins stored on this machine. A context is a stored login: a server, a session
and an organization. To create one, run muster login --context NAME.

A context has no default environment, so it never changes the level that a command acts on.`,
		example: "  muster context list\n  muster context set --org acme\n  muster context use production",
		sub: []command{
			{use: "list", short: "List the contexts, and show which one is current", access: offline, run: listContexts},
			{
				use:    "use CONTEXT",
				short:  "Switch to another context",
				access: offline,
				run: changeContext(func(_ *session, all *contexts, name string) error {
					all.Current = name
					return nil
				}),
			},
			{
				use:    "set [CONTEXT]",
				short:  "Set the default organization of a context, or of the current context",
				access: offline,
				run:    changeContext(setContext),
				flags: func(f *pflag.FlagSet) {
					f.String("org", "", "`NAME` of the default organization; an empty value removes the default")
					mayBeEmpty(f, "org")
				},
			},
			{
				use:    "delete CONTEXT",
				short:  "Delete a context from this machine, without ending its session on the server",
				access: offline,
				run: changeContext(func(_ *session, all *contexts, name string) error {
					all.remove(name)
					return nil
				}),
			},
		},
	}
}

func listContexts(s *session) error {
	all, err := readContexts(s.env)
	if err != nil {
		return err
	}

	var rows []map[string]any
	for _, name := range slices.Sorted(maps.Keys(all.Contexts)) {
		at := all.Contexts[name]
		rows = append(rows, map[string]any{
			"name":         name,
			"current":      name == all.Current,
			"user":         at.User,
			"server":       at.Server,
			"organization": at.Organization,
		})
	}

	return printStructs(s, rows,
		output.Columns("NAME", "name", "CURRENT", "current", "USER", "user", "SERVER", "server",
			"ORGANIZATION", "organization"))
}

func setContext(s *session, all *contexts, name string) error {
	if !s.cmd.Flags().Changed("org") {
		return usagef("muster context set needs the organization: pass --org")
	}

	at := all.Contexts[name]
	at.Organization = s.text("org")
	all.Contexts[name] = at
	return nil
}

// contextName returns the name in the argument or in --context, or "" for the current context.
func contextName(s *session) string {
	if len(s.args) > 0 {
		return s.args[0]
	}

	return s.text("context")
}

// named checks that a context exists, and returns its name. "" stands for the current context.
func (c *contexts) named(name string) (string, error) {
	_, exists := c.Contexts[cmp.Or(name, c.Current)]
	switch {
	case exists:
		return cmp.Or(name, c.Current), nil
	case name == "":
		return "", usagef("you are not logged in: use muster login, or choose a login with muster context use")
	}

	return "", usagef("there is no context %q: see muster context list", name)
}

// changeContext returns a command that changes the login in its argument, or the current one.
func changeContext(change func(s *session, all *contexts, name string) error) func(s *session) error {
	return func(s *session) error {
		return updateContexts(s.env, func(all *contexts) error {
			name, err := all.named(contextName(s))
			if err != nil {
				return err
			}

			return change(s, all, name)
		})
	}
}

// namedContext returns all logins, and the name of the one in the argument, or of the current one.
func namedContext(s *session) (contexts, string, error) {
	all, err := readContexts(s.env)
	if err != nil {
		return all, "", err
	}

	name, err := all.named(contextName(s))
	return all, name, err
}
