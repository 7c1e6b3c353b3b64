package cli

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

func tokenCommand() command {

	return command{
		use:    "token",
		short:  "Create the tokens with which machines enroll as hosts",
		plural: "tokens",
		example: "  muster token create --env Dev      # prints the line to paste on each machine\n" +
			"  muster token create --token-only --uses 2 --expires 1h --env Dev > token",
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
			f.String("machine", "", "print only the token for the machine that muster machine provision expects for this `HOST`")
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
func (s *session) readTokens() (tokens []map[string]any, err error) {
	org, err := s.organization()
	if err != nil {
		return nil, err
	}

	envs := []string{s.text("env")}
	if envs[0] == "" {
		if envs, err = s.listNames(client.Op{Name: "environments.list", Params: map[string]string{"org": org}}); err != nil {
			return nil, err
		}
	}

	for _, env := range envs {
		op := client.Op{Name: "enrolltokens.list", Params: map[string]string{"org": org, "env": env}}
		own, err := client.List[map[string]any](s.ctx, s.cl.Direct(), op)
		if model.CodeOf(err) == model.Forbidden && len(envs) > 1 {
			s.note("warning: you may not list the tokens of %s", oneLine(env))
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
	tokens, err := s.readTokens()
	if err != nil {
		return err
	}

	return printStructs(s, tokens, columns("ID", "id", "ENVIRONMENT", "environment", "USES", "uses", "USED", "used",
		"EXPIRES", "expires", "LABELS", "labels", "APPLICATIONS", "applications", "HOST", "host", "TAKE OVER", "takeOver",
		"OWNER", "owner"))
}

// deleteToken deletes a token. Without --env, it first finds the token's environment.
func deleteToken(s *session) error {
	if s.peek("env") == "" {
		tokens, err := s.readTokens()
		if err != nil {
			return err
		}

		i := slices.IndexFunc(tokens, func(token map[string]any) bool { return token["id"] == s.args[0] })
		if i < 0 {
			return model.Errorf(model.NotFound, "there is no enrollment token %q: see muster token list", s.args[0])
		}

		if err := s.cmd.Flags().Set("env", cell(tokens[i]["environment"])); err != nil {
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
		short: "Create a token, and print the line that installs and enrolls a machine with it",
		route: "enrolltokens.create",
		send:  printInstallLine,
		long: "Prints one line to paste into a shell on each machine. It downloads install.sh from the node, " +
			"checks its SHA-256 and runs it.\n" +
			"Each machine becomes a host of the environment, named after its host name, with the labels and applications " +
			"given here.\n" +
			"An existing host without a machine is taken over by its name. If it has secrets or other labels, " +
			"that needs --host or --take-over.\n" +
			"The line contains the token, which is a secret and is printed only now.",
		flags: func(f *pflag.FlagSet) {
			f.Int("uses", 0, "how many machines may enroll with it (default: any number, until it expires)")
			f.String("expires", "24h", "how long it is valid")
			f.StringSlice("label", nil, "label of its hosts, as `KEY=VALUE`; may be repeated")
			f.StringSlice("app", nil, "application to install on its hosts; may be repeated")
			annotate(f, namesKind, "app", "app")
			f.String("host", "", "the existing host that the machine becomes, whatever its name; the token works once")
			f.Bool("take-over", false,
				"let machines become existing hosts by their name, even those with secrets or other labels")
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
			}

			return err
		},
	}
}

func tokenOnlyFlag(f *pflag.FlagSet) {
	f.Bool("token-only", false, "print only the token, for the agent's --token-file")
}

// printInstallLine requests an enrollment token, and prints the shell command that installs the agent with it. If the
// server returns no command or the user asks for it, only the token is printed. Explanations go to standard error, so
// that the output can be captured.
func printInstallLine(s *session, op client.Op) error {
	if s.on("token-only") || s.whole() {
		return printToken(s, op)
	}

	var t spec.EnrollToken
	if err := s.cl.Call(s.ctx, op, &t); err != nil {
		return err
	}

	for _, w := range t.Warnings {
		s.note("warning: %s", w)
	}

	text := t.Token
	machines := "any number of machines"
	if t.Uses > 0 {
		machines = fmt.Sprintf("%d machine(s)", t.Uses)
	}

	if t.Line != "" {
		text = t.Line
		s.note("# Paste this line on %s until %s. Keep it secret.", machines, t.Expires)
	}

	_, err := fmt.Fprintln(s.w, text)
	return err
}

// printToken prints only the token, so that it can be written to a file, unless -o is given.
func printToken(s *session, op client.Op) error {
	var doc json.RawMessage
	if err := s.cl.Call(s.ctx, op, &doc); err != nil {
		return err
	}

	if s.whole() {
		return s.printDocument(doc)
	}

	_, err := fmt.Fprintln(s.w, field(parse(doc), "token"))
	return err
}
