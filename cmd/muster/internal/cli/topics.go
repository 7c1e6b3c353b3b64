package cli

import (
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
)

// printFirstSteps prints a few commands to start with, depending on whether the user is logged in.
func printFirstSteps(w io.Writer, env func(string) string) error {
	text := `Muster keeps hosts in their desired state. You are not logged in. Try one of:

  muster dev                                             run a local server to try things out
  muster login --server http://HOST:8000                 log in to an existing server
  muster server --help                                   learn how to run your own server
`
	all, err := readContexts(env)
	if at, ok := all.Contexts[all.Current]; err == nil && ok {
		text = fmt.Sprintf(`Muster keeps hosts in their desired state. You are %s at %s. Try one of:

  muster org list                                        list your organizations
  muster host list                                       list the hosts
  muster whoami                                          show your user, server and organization
`, output.OneLine(at.User), output.OneLine(at.Server))
	} else if env("MUSTER_USER")+env("MUSTER_API_KEY")+env("MUSTER_API_KEY_FILE") != "" {
		text = `Muster keeps hosts in their desired state. Your credentials are in environment variables. Try one of:

  muster org list                                        list your organizations
  muster host list                                       list the hosts
`
	}

	_, err = io.WriteString(w, text+
		"  muster help getting-started                            take a tour of the main commands\n"+
		"  muster --help                                          list all commands\n"+
		"  muster help exit-codes                                 list the exit statuses for scripts\n")
	return err
}

const gettingStarted = `This tour enrolls two servers, installs nginx on them, changes and reverts a
setting, and schedules a monthly patch run.

First, log in. To try Muster on this machine instead, run muster dev and follow its instructions. On a new
cluster, also run muster org create NAME and muster env create NAME.

  muster login --server https://muster.example.org

1. Enroll your servers. The first command prints an install command. Run that on web1 and web2, and they
appear as hosts with the label tier=web. If you have several environments, add --env NAME.

  muster token create --label tier=web
  muster host list

2. Create a role that installs nginx on every host with that label, including hosts that you add later.
nginx comes from the built-in library, which also documents its settings.

  muster role create web -l tier=web --app nginx
  muster library show nginx

3. Change a setting. The canary web1 goes first, and the other hosts follow only if it succeeds. To preview
any change, add --dry-run.

  muster setting set nginx_connections=2048 --role web --canary web1

4. Undo that change. Look up its revision number, and use it in place of 41.

  muster revision list
  muster revert 41

5. Install updates on the second Tuesday of every month, one host at a time.

  muster workflow create monthly-patch -l role:web --patch --reboot if-needed --schedule 'second tue 22:00'

Next, see muster drift --help to find manual changes, and muster init --help to keep all of this in Git.

If you know Ansible, these are the closest equivalents:

  Ansible                 Muster
  inventory, groups       hosts, labels (muster host)
  host pattern, --limit   selector, -l (muster help selectors)
  role                    application (muster app, muster library)
  play                    role (muster role)
  group_vars, host_vars   settings (muster setting)
  ansible-vault           secrets (muster secret), or !vault in a site
  playbook repository     site (muster init, muster plan, muster apply)
  --check, serial         --dry-run, --batch
  ad hoc command          muster run`

// helpTopics returns the pages of muster help that do not belong to a command.
func helpTopics() []*cobra.Command {
	topics := []*cobra.Command{
		{Use: "getting-started", Short: "Take a tour of the main commands", Long: gettingStarted},
		{
			Use:   "exit-codes",
			Short: "Handle exit statuses in scripts",
			Long: `Every command exits with one of these statuses:

   0   done; unless you pass --detach, every host has the change or needed none
   1   failed: the server refused the request, or the object does not exist
   2   done, and there are differences (only with --detailed-exitcode)
   3   some hosts lack the change: a host failed or had to be skipped, even one that you may not see, or the
       rollout was stopped or canceled; for a dry run, hosts would fail or be skipped;
       for cluster commands, part of the cluster is unhealthy
   4   not done yet: the change is waiting for offline or paused hosts, a maintenance window, an approval or its
       scheduled time, or for a decision that the message names; or --timeout or Ctrl-C ended the wait, or you may
       not see the hosts; work that has started continues on the server
   6   conflict: the name is taken, the object is in use or in the wrong state, or someone else changed it
  64   usage: the command line or a file is invalid
  69   unreachable: the server does not respond, or the cluster has no leader
  77   not allowed: the credentials are wrong, or you don't have permission

An error is one line on standard error. Standard output contains only the result.`,
		},
		{
			Use:   "output",
			Short: "Choose an output format with -o",
			Long: `Pass -o FORMAT to choose how a command prints its result:

  table                 human-readable columns, shortened to fit a terminal (the default)
  wide                  a table with additional columns and nothing truncated
  csv                   CSV with a header row; a cell that looks like a formula starts with an apostrophe
  json, yaml            complete objects, in the format that create -f reads
  name                  only the names, one per line
  jsonpath=EXPRESSION   the values that a JSONPath (RFC 9535) selects: strings as they are, others as JSON

EXPRESSION is either one JSONPath, which prints one value per line, or text with JSONPaths in braces.
A list is a JSON array, so a JSONPath for a list starts with [*].

Secrets are masked in every format unless you pass --show-secrets. To read values, as terraform output
does, run muster setting list.`,
			Example: `  muster host list --env Dev -o name
  muster host list --env Dev -o jsonpath='[*].name'
  muster host list --env Dev -o jsonpath='[?@.state == "READY"].name'
  muster host show web1 --env Dev -o jsonpath='{.name} is {.state}{"\n"}'`,
		},
		{
			Use:   "naming-hosts",
			Short: "Specify the hosts for a command",
			Long: `Commands that act on hosts take their names as arguments. Other commands take --host.
To act on many hosts, pass -l SELECTOR instead: see muster help selectors.

A host's name is enough if it is unique in the organization. Otherwise, write ENVIRONMENT/HOST or pass --env.`,
			Example: `  muster reboot web1 Prod/web2
  muster app install shop -l 'env:Prod tier=web'
  muster setting set nginx_connections=2048 --host web1`,
		},
		selectorTopic(),
		{
			Use:   "permissions",
			Short: "Choose the group that grants the right permissions",
			Long: `To grant permissions, add a user to a group. Every organization, environment and host has these groups:

  readonly         read everything except secrets
  authors          read, and edit the desired state; changes that reach hosts wait for approval
  operators        read, patch, reboot, restart and reapply
  shell-users      read, run commands, open SSH sessions and read files on hosts (the shell permission)
  secret-readers   read everything including secrets, and share secrets
  deployers        read, edit, operate, and release changes to hosts (the deploy permission)
  users            do everything except administration
  admin            do everything, including managing members, API keys and gates
  no access        do nothing: the organization, environment or host is hidden

The shell and deploy permissions both amount to root access on the hosts.

A user's groups on one level add up. If a user is in groups on several levels, the most specific level takes
precedence. An organization's administrators have every permission in it. For examples, see docs/guides/people.md.`,
			Example: `  muster group add deployers anna --env Staging
  muster group add readonly ben --env Prod`,
		},
		{
			Use:   "fields",
			Short: "Write the files that you pass with -f",
			Long: `The files that you pass with -f are YAML or JSON. An unknown field is an error.

To see which fields an object has, show an existing object with -o yaml, or read the schemas at /api/docs on your
server. For applications, see muster app schema and docs/reference/applications.md.`,
			Example: `  muster role show web -o yaml
  muster app create -f shop.yaml --dry-run`,
		},
		{
			Use:   "variables",
			Short: "Configure the command line with environment variables",
			Long: `Flags take precedence over these variables, and the variables take precedence over the stored context. A
muster.yaml in the current directory takes precedence over MUSTER_ORG. In CI, set MUSTER_SERVER and MUSTER_API_KEY.

  MUSTER_SERVER          URL of the server, or of several nodes separated by commas (default: http://localhost:8000)
  MUSTER_ORG             name of the organization
  MUSTER_API_KEY         token of an API key
  MUSTER_API_KEY_FILE    file that contains the token of an API key; the same as --api-key-file
  MUSTER_USER            name of the user; the same as --user
  MUSTER_PASSWORD_FILE   file that contains the user's password; the same as --password-file
  MUSTER_ADVISORIES_URL  mirror from which muster vuln update downloads; the same as --url
  XDG_CONFIG_HOME        directory in which muster/contexts.yaml stores your logins (default: ~/.config)
  VISUAL, EDITOR         editor that the edit commands open (default: vi)

No flag takes a password or a token as its value, because other users can see a command's arguments.`,
		},
	}

	for _, topic := range topics { // the default omits the examples of commands that cannot be run
		topic.SetHelpTemplate("{{.Long}}{{with .Example}}\n\n{{.}}{{end}}\n")
	}

	return topics
}
