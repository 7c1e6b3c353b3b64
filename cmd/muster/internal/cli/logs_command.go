package cli

import (
	"fmt"
	"time"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
)

func logsCommand() command {
	return command{
		use:   "logs HOST",
		short: "Print a host's systemd journal",
		route: "host.ssh.key.show",
		raw:   true,
		send:  printJournal,
		long: `Print a host's systemd journal. This is short for muster ssh root@HOST -- journalctl, so it requires
the shell permission and is recorded like any other SSH session.`,
		example: "  muster logs web1\n  muster logs web1 -u nginx -f",
		flags: func(f *pflag.FlagSet) {
			f.StringArrayP("unit", "u", nil, "show only the lines of this systemd `UNIT`; may be repeated")
			f.BoolP("follow", "f", false, "keep printing new lines")
			f.UintP("lines", "n", 100, "`NUMBER` of recent lines to show")
			f.String("since", "", "show all lines since this `TIME`, such as 1h, yesterday or 2026-01-31")
			f.String("as", "root", "read the journal as this `ACCOUNT`")
		},
	}
}

// printJournal implements "muster logs" by running journalctl on the host through ssh. Interrupting --follow is
// not an error.
func printJournal(s *session, op client.Op) error {
	lines, err := s.cmd.Flags().GetUint("lines")
	if err != nil {
		return err
	}

	since, err := parseTime(s.text("since"), time.Now())
	if err != nil {
		return err
	}

	// -nT tells ssh to read no input and to allocate no terminal.
	arguments := []string{"-nT", "journalctl", "--no-pager"}
	if !since.IsZero() {
		arguments = append(arguments, fmt.Sprintf("--since=@%d", since.Unix()))
	}

	if since.IsZero() || s.cmd.Flags().Changed("lines") {
		arguments = append(arguments, fmt.Sprintf("--lines=%d", lines))
	}

	for _, unit := range s.list("unit") {
		arguments = append(arguments, syntax.QuoteWord("--unit="+unit))
	}

	if s.on("follow") {
		arguments = append(arguments, "--follow")
	}

	err = s.execSSH(s.text("as"), op.Params, arguments)
	if s.ctx.Err() != nil && s.on("follow") {
		return nil
	}

	return err
}
