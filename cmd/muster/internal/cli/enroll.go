package cli

import (
	"fmt"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
)

// enrollTokenCreate declares "muster enroll-token create", which creates the token that a machine's agent presents to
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
			f.StringSlice("application", nil, "application to install on its hosts; may be repeated")
			_ = f.SetAnnotation("application", namesType, []string{"application"}) // the flag is there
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
				Applications: s.list("application"),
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
