package cli

import (
	"strconv"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
)

func logsCommand() command {
	return command{
		use:   "logs HOST",
		short: "Print the journal of a host's machine",
		route: "host.ssh.key.show",
		raw:   true,
		send:  printJournal,
		long: "A short form of muster ssh root@HOST -- journalctl. " +
			"It needs the same permission, and is a session like others.",
		example: "  muster logs web1\n  muster logs web1 -u nginx -f",
		flags: func(f *pflag.FlagSet) {
			f.StringArrayP("unit", "u", nil, "only the lines of this systemd unit; repeat it for more")
			f.BoolP("follow", "f", false, "keep printing new lines")
			f.UintP("lines", "n", 100, "how many of the last lines")
			f.String("as", "root", "account that reads the journal")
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

	// -nT tells ssh to read no input and to allocate no terminal.
	arguments := []string{"-nT", "journalctl", "--no-pager", "--lines=" + strconv.FormatUint(uint64(lines), 10)}
	for _, unit := range s.list("unit") {
		arguments = append(arguments, quoteWord("--unit="+unit))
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
