package cli

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

func tokenCommand() command {
	return command{
		use:    "token",
		short:  "Enroll existing servers as hosts, using enrollment tokens",
		plural: "tokens",
		long: `Enroll existing servers as hosts. muster token create prints a command that installs the agent and
enrolls the server that you run it on. Agents only connect outbound, so the servers need no open ports.

To let servers ask to join without a token, see muster agent discovery --help.`,
		example: `  muster token create --env Prod --label tier=web    # prints the command to run on each server
  muster host list                                   # shows the servers after they enroll`,
		sub: []command{
			{
				use:   "list",
				short: "List the enrollment tokens",
				in:    []string{"env"},
				run:   listTokens,
			},
			enrollTokenCreate().or(machineTokenVariant()),
			{use: "delete ID", short: "Delete an enrollment token", route: "enrolltokens.delete", run: deleteToken},
		},
	}
}

// machineTokenVariant declares "muster token create --machine".
func machineTokenVariant() command {
	return command{
		when: "machine",
		in:   []string{"env"},
		flags: func(f *pflag.FlagSet) {
			f.String("machine", "",
				"instead, print the token for this `HOST`'s machine, which muster machine provision is waiting for")
		},
		run: func(s *session) error {
			host, err := s.splitHost(s.text("machine"))
			if err != nil {
				return err
			}

			s.args = []string{host}
			return command{route: "host.machine.token", send: printToken}.call(s)
		},
	}
}

// readTokens returns the enrollment tokens of --env, or else of all environments, each with its environment.
func readTokens(s *session) (tokens []map[string]any, err error) {
	org, err := s.organization()
	if err != nil {
		return nil, err
	}

	envs := []string{s.text("env")}
	if envs[0] == "" {
		if envs, err = s.environmentNames(org); err != nil {
			return nil, err
		}
	}

	for _, env := range envs {
		op := client.Op{Name: "enrolltokens.list", Params: map[string]string{"org": org, "env": env}}
		own, err := client.List[map[string]any](s.ctx, s.cl.Direct(), op)
		if model.CodeOf(err) == model.Forbidden && len(envs) > 1 {
			s.warn("you don't have permission to list the tokens of %s", output.OneLine(env))
		} else if err != nil {
			return nil, err
		}

		for _, token := range own {
			token["environment"] = env
			tokens = append(tokens, token)
		}
	}

	return tokens, nil
}

func listTokens(s *session) error {
	tokens, err := readTokens(s)
	if err != nil {
		return err
	}

	for _, token := range tokens {
		if s.out.IsTabular() && output.Cell(token["uses"]) == "0" {
			token["uses"] = "unlimited"
		}
	}

	return printStructs(s, tokens, output.Columns("ID", "id", "ENVIRONMENT", "environment", "USES", "uses", "USED", "used",
		"EXPIRES", "expires", "LABELS", "labels", "APPLICATIONS", "applications", "HOST", "host", "TAKE OVER", "takeOver",
		"EPHEMERAL", "ephemeral", "OWNER", "owner"))
}

// deleteToken deletes a token. Without --env, it first finds the token's environment.
func deleteToken(s *session) error {
	if s.peek("env") == "" {
		tokens, err := readTokens(s)
		if err != nil {
			return err
		}

		i := slices.IndexFunc(tokens, func(token map[string]any) bool { return token["id"] == s.args[0] })
		if i < 0 {
			return model.Errorf(model.NotFound, "there is no enrollment token %q: see muster token list", s.args[0])
		}

		if err := s.cmd.Flags().Set("env", output.Cell(tokens[i]["environment"])); err != nil {
			return err
		}
	}

	return command{route: "enrolltokens.delete"}.call(s)
}

// enrollTokenCreate declares "muster token create", which creates the token that a machine's agent presents to
// become a host.
func enrollTokenCreate() command {
	return command{
		use:   "create",
		short: "Create a token, and print the command that installs the agent and enrolls a server",
		route: "enrolltokens.create",
		send:  printInstallLine,
		long: `Create an enrollment token, and print an install command. Run that command as root on each server
that you want to manage. It downloads install.sh from Muster, verifies it, and installs the agent.
The command contains the token, so keep it secret. It is shown only once. It works until the token
expires, but requires openssl on the server if the cluster has been upgraded in the meantime.

Each server becomes a host in the environment, named after its hostname. It gets the labels and
applications that you pass here, and joins the roles that match it. You can omit --env if there is
only one environment.

If a host with that name already exists and has no machine, the server becomes that host. If the
existing host has secrets or different labels, you must allow this with --host or --take-over.

For servers that an autoscaler creates and destroys, pass --ephemeral, and use the output as their
user data. Muster retires each of these hosts once it has been offline for that long.`,
		flags: func(f *pflag.FlagSet) {
			f.Int("uses", 0, "`NUMBER` of servers that can enroll with the token (default: no limit)")
			f.String("expires", "24h", "`DURATION` after which the token expires")
			f.StringSlice("label", nil, "label to add to each enrolled host, as `KEY=VALUE`; may be repeated")
			f.StringSlice("app", nil, "`NAME` of an application to install on each enrolled host; may be repeated")
			annotate(f, namesKind, "app", "app")
			f.String("host", "", "enroll one server as the existing host with this `NAME`, regardless of its hostname")
			f.Bool("take-over", false,
				"let servers become existing hosts with the same name, even hosts that have secrets or different labels")
			f.Bool("observe", false, "enroll the hosts in observe mode, so that Muster changes nothing on them")
			f.String("ephemeral", "", "retire each enrolled host after it has been offline for this `DURATION`, at least 5m")
			tokenOnlyFlag(f)
		},
		request: func(s *session, op *client.Op) error {
			uses, err := s.cmd.Flags().GetInt("uses")
			if err != nil {
				return err
			}

			// A token for one particular host works only once.
			if s.text("host") != "" && !s.cmd.Flags().Changed("uses") {
				uses = 1
			}

			labels, err := changeLabels(nil, s.list("label"))
			op.Body = spec.EnrollTokenRequest{
				Uses:         &uses,
				Expires:      s.text("expires"),
				Labels:       labels,
				Applications: s.list("app"),
				Host:         s.text("host"),
				TakeOver:     s.on("take-over"),
				Observe:      s.on("observe"),
				Ephemeral:    s.text("ephemeral"),
			}

			return err
		},
	}
}

func tokenOnlyFlag(f *pflag.FlagSet) {
	f.Bool("token-only", false, "print only the token, for use with muster-agent run --token-file")
}

// printInstallLine requests an enrollment token, and prints the shell command that installs the agent with it. If the
// server returns no command or the user asks for it, only the token is printed. Explanations go to standard error, so
// that the output can be captured.
func printInstallLine(s *session, op client.Op) error {
	if s.on("token-only") || s.out.IsDocument() {
		return printToken(s, op)
	}

	t, err := receive[spec.EnrollToken](s, op)
	if err != nil {
		return err
	}

	for _, w := range t.Warnings {
		s.warn("%s", w)
	}

	text := t.Token
	machines := "any number of machines"
	if t.Uses > 0 {
		machines = model.Quantity(t.Uses, "machine")
	}

	if t.Line != "" {
		text = t.Line
		s.note("# Paste this line on %s until %s. Keep it secret.", machines, output.ReadableTime(t.Expires))
	}

	// cloud-init runs user data only if it starts like a script. An interactive shell may choke on that line.
	if t.Line != "" && (t.Ephemeral != "" || !output.IsTerminal(s.cmd.OutOrStdout())) {
		text = "#!/bin/sh\n" + text
	}

	_, err = fmt.Fprintln(s.out.W, text)
	return err
}

// printToken prints only the token, so that it can be written to a file, unless -o is given.
func printToken(s *session, op client.Op) error {
	doc, err := receive[json.RawMessage](s, op)
	if err != nil {
		return err
	}

	if s.out.IsDocument() {
		return s.out.PrintDocument(doc)
	}

	_, err = fmt.Fprintln(s.out.W, output.Field(output.Parse(doc), "token"))
	return err
}
