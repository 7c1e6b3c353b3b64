package cli

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"
)

// printFirstSteps prints a few commands to start with, depending on whether the user is logged in.
func printFirstSteps(w io.Writer, env func(string) string) error {
	text := `Muster keeps hosts in their desired state. You are not logged in. Try one of:

  muster dev                                             try it out: a single process, which prints the next steps
  muster login --server http://HOST:8000                 use an existing installation
  muster server --help                                   run a node
`
	all, err := readContexts(env)
	if at, ok := all.Contexts[all.Current]; err == nil && ok {
		text = fmt.Sprintf(`Muster keeps hosts in their desired state. You are %s at %s. Try one of:

  muster org list                                        list your organizations
  muster host list                                       list the hosts
  muster whoami                                          who you are
`, oneLine(at.User), oneLine(at.Server))
	} else if env("MUSTER_USER")+env("MUSTER_API_KEY")+env("MUSTER_API_KEY_FILE") != "" {
		text = `Muster keeps hosts in their desired state. Your login is in the environment. Try one of:

  muster org list                                        list your organizations
  muster host list                                       list the hosts
`
	}

	_, err = io.WriteString(w, text+"  muster --help                                          all commands\n"+
		"  muster help exit-codes                                 exit statuses for scripts\n")
	return err
}

// helpTopics returns the pages of muster help that do not belong to a command.
func helpTopics() []*cobra.Command {
	topics := []*cobra.Command{
		{
			Use:   "exit-codes",
			Short: "The exit statuses",
			Long: `Every command ends with one of these:

   0   done
   1   failed: the server refused it, or there is no such object
   2   done, and there are differences (only with --detailed-exitcode)
   3   some hosts failed: tasks failed during the wait, or a part of a cluster is not healthy
   4   not done yet: hosts are offline, paused or outside their window, or --timeout is over; the work continues
   6   conflict: the name is taken, the object is in use or in the wrong state, or someone else changed it
   7   stored: the request waits for approval or for its time, and has changed nothing yet
  64   usage: the command line or a file is invalid
  69   unreachable: no response, or the cluster has no leader
  77   not allowed: wrong credentials, or no permission

Errors are one line on standard error. Standard output has only the result.`,
		},
		{
			Use:   "output",
			Short: "The formats of -o",
			Long: `-o says how objects are printed:

  table            human-readable columns, the default
  wide             the same with all other plain fields
  csv              the columns in full, with a heading; a cell that looks like a formula gets an apostrophe
  json, yaml       the documents of the server; create -f reads what show prints
  name             only the names, one in each line
  jsonpath=WHAT    what a JSONPath (RFC 9535) selects: strings unchanged, other values as JSON

WHAT is one expression, which prints each value in a line, or a string with expressions in braces. Lists are printed
as JSON arrays, so an expression for a list begins with [*]. Secrets are masked, unless you pass --show-secrets.`,
			Example: `  muster host list --env Dev -o name
  muster host list --env Dev -o jsonpath='[*].name'
  muster host list --env Dev -o jsonpath='[?@.state == "READY"].name'
  muster host show web1 --env Dev -o jsonpath='{.name} is {.state}{"\n"}'`,
		},
		{
			Use:   "naming-hosts",
			Short: "How commands name hosts",
			Long: `Commands that act on hosts take their names as arguments. Other commands take --host. For many hosts, pass
-l SELECTOR to either: see muster help selectors.

A host's name is enough if it is unique in the organization. Otherwise write ENVIRONMENT/HOST, or pass --env.`,
			Example: `  muster reboot web1 Prod/web2
  muster app install shop -l 'env:Prod tier=web'
  muster setting set port=8080 --host web1`,
		},
		selectorTopic(),
		{
			Use:   "permissions",
			Short: "The groups, and what their members may do",
			Long: `Every organization, environment and host has these groups:

  readonly         read everything except secrets
  authors          also edit the desired state; changes that reach hosts wait for approval
  operators        also patch, reboot, restart and reapply
  shell-users      also run commands and open SSH sessions, which is root
  secret-readers   also read and share secrets
  deployers        edit, operate, and release changes to hosts, which is root
  users            everything except administration
  admin            everything, including members, API keys and gates
  no access        nothing: the organization, environment or host is hidden

Groups at one level add up, and the innermost level at which a user is in a group takes precedence. Administrators of
the organization have every permission in it. docs/how-to/access.md has examples.`,
			Example: `  muster group add users anna
  muster group add readonly ben --env Prod`,
		},
		{
			Use:   "fields",
			Short: "What to write in the files given with -f",
			Long: `docs/reference/applications.md lists the fields of an application, with an example. For other
objects, look at one that exists, or at the schemas that a server describes at /api/docs. Files are YAML or JSON. An
unknown field is an error.`,
			Example: `  muster app show web -o yaml
  muster app create -f web.yaml --dry-run`,
		},
		{
			Use:   "variables",
			Short: "The environment variables",
			Long: `Flags take precedence over variables, and variables over the context. muster.yaml in the current
directory takes precedence over MUSTER_ORG.

  MUSTER_SERVER          URL of the server, or several nodes separated by commas; default http://localhost:8000
  MUSTER_ORG             organization
  MUSTER_API_KEY         token of an API key
  MUSTER_API_KEY_FILE    file with that token; also --api-key-file
  MUSTER_USER            user name; also --user
  MUSTER_PASSWORD_FILE   file with that user's password; also --password-file
  XDG_CONFIG_HOME        directory for the stored logins, muster/contexts.yaml (default: ~/.config)
  VISUAL, EDITOR         editor for the command edit (default: vi)

Secrets are never arguments: they are read from files, standard input or a terminal.`,
		},
	}

	for _, topic := range topics { // the default omits the examples of commands that cannot be run
		topic.SetHelpTemplate("{{.Long}}{{with .Example}}\n\n{{.}}{{end}}\n")
	}

	return topics
}
