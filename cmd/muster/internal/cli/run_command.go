package cli

import (
	"context"
	"errors"
	"os"
	"os/signal"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/fsm/model"
)

const hostCommandHelp = `Run a command or a script once on hosts, like an ad hoc command in Ansible, and show its
output. The command runs as root through each host's agent, and requires the shell permission on
every host.

Everything after -- is the program and its arguments. There is no shell and no input, so for pipes
and variables, write -- sh -c '...'. With --script, everything after -- is passed to the script.
Hosts with identical results are grouped together. With one host or --stream, lines appear as they
are printed.

The command doesn't wait for pending changes, and a failure doesn't affect the host's status. Paused
hosts are skipped. Offline hosts are listed, and run the command if they reconnect before --expires.
Muster never repeats a command automatically, even if the agent dies while running it. To repeat it,
use muster rollout retry.

Press Ctrl-C once to cancel the hosts that haven't started, and again to kill the running commands.
The output remains available for 7 days with muster rollout output.

The exit status is 3 if the command failed on a host, or a host was skipped or canceled. It is 4 if
offline hosts may still run it.`

func runCommand() command {
	return command{
		use:   "run [HOST...] [flags] -- PROGRAM [ARGUMENT...]",
		short: "Run a command or a script once on hosts",
		long:  hostCommandHelp,
		example: `  muster run -l env:Prod -- df -h /
  muster run web1 web2 --stream -- sh -c 'journalctl -u nginx | tail'
  muster run -l role:web --script rotate.sh --as www-data --batch 10% -- --keep 5`,
		run:     runHostCommand,
		writes:  true,
		aliases: []string{"exec"},
		flags: func(f *pflag.FlagSet) {
			selectionFlags(f)
			waveFlags(f)
			f.String("script", "", "upload and run the script in this `FILE`, which must start with #!; - reads standard input")
			f.String("as", "", "run the command as this `ACCOUNT` instead of root")
			f.String("max-runtime", "30m", "kill the command and its process group after this `DURATION`")
			f.String("expires", "10m",
				"let offline hosts run the command if they reconnect within this `DURATION` after the last wave, up to 7d")
			f.Bool("stream", false, "show lines as they are printed, prefixed with their host")
			f.Bool("wait-offline", false, "also wait for hosts that are offline")
		},
	}
}

// runHostCommand implements "muster run". It starts a rollout that runs a command on the selected hosts, and prints the
// output until the rollout ends. It handles Ctrl-C itself, in order to cancel the rollout: see cancelOn.
func runHostCommand(s *session) error {
	// Yes tells the server not to ask for confirmation, which selectCommandHosts handles.
	req := &model.ActionRequest{HostAction: model.HostAction{Action: rollout.ActionCommand}, Yes: true}
	op := client.Op{Name: "rollouts.start", Body: req}
	hosts, err := readHostCommand(s, &req.HostCommand)
	if err != nil {
		return err
	}

	if err := s.fill(&op, nil); err != nil {
		return err
	}

	if err := selectCommandHosts(s, req, hosts); err != nil {
		return err
	}

	interrupts := make(chan os.Signal, 2)
	signal.Notify(interrupts, os.Interrupt)
	defer signal.Stop(interrupts)

	// Detach from the session's context. A request that Ctrl-C cut off could still start the rollout, and we would have no
	// ID with which to cancel it.
	ctx, stop := context.WithCancelCause(context.WithoutCancel(s.ctx))
	defer stop(nil)

	var started model.Rollout
	if err := s.cl.Call(ctx, op, &started); err != nil {
		return err
	}

	// The rollout's ID is reported below, so it need not be printed again when the command ends.
	s.namedRollout = true
	follower := s.newOutputFollower(op.Params["org"], started.ID)
	follower.stream = s.on("stream") || started.Hosts == 1
	follower.waitsForOffline = s.on("wait-offline")
	if started.Hosts > 1 && s.out.IsTabular() {
		s.note("Rollout %s to %s", started.ID, hostCount(started.Hosts))
	}

	ended := make(chan struct{})
	go func() {
		defer close(ended)
		stop(follower.cancelOn(ctx, interrupts))
	}()
	defer func() {
		stop(nil)
		<-ended
	}()
	return follower.follow(ctx)
}

// readHostCommand fills in and validates c from the flags and from the arguments after "--". It returns the arguments
// before "--", which are host names.
func readHostCommand(s *session, c *model.HostCommand) (hosts []string, err error) {
	hosts = s.args
	c.As = s.text("as")
	c.Limit = s.text("max-runtime")
	c.Expires = s.text("expires")
	if dash := s.cmd.ArgsLenAtDash(); dash >= 0 {
		hosts = s.args[:dash]
		c.Argv = s.args[dash:]
	}

	switch file := s.text("script"); {
	case file != "":
		script, err := s.readInput(file)
		if err != nil {
			return nil, err
		}

		if len(script) == 0 || !utf8.Valid(script) {
			return nil, usagef("the script is empty or not UTF-8: pass a text file that starts with #!")
		}

		c.Script = string(script)
	case len(hosts) > 0 && s.cmd.ArgsLenAtDash() < 0:
		return nil, missingDashError(s)
	case len(c.Argv) == 0:
		return nil, usagef("the command is missing: write it after --, as in muster run -l env:Prod -- df -h, or pass " +
			"--script FILE")
	case len(c.Argv) == 1 && strings.ContainsAny(c.Argv[0], " |;") && !strings.HasPrefix(c.Argv[0], "/"):
		return nil, usagef(
			"the command runs without a shell, so the quoted text would be treated as one program name: omit the quotes, or "+
				"write -- sh -c %s",
			model.ShellWord(c.Argv[0]))
	}

	if !utf8.ValidString(strings.Join(c.Argv, " ")) {
		return nil, usagef("an argument is not UTF-8: put the command into a script")
	}

	if err := c.Validate(); err != nil {
		return nil, usageError(err)
	}

	return hosts, nil
}

// missingDashError returns the error for arguments without "--", which could be hosts or a program.
func missingDashError(s *session) error {
	target := syntax.QuoteWord(s.args[0])
	program := s.args[1:]
	if selector := s.peek("selector"); selector != "" {
		target = "-l " + syntax.QuoteWord(selector)
		program = s.args
	} else if len(program) > 0 && strings.ContainsAny(s.args[0], "*?:=") {
		target = "-l " + target
	}

	if len(program) == 0 {
		return usagef("specify the hosts, --, and the program, as in muster run web1 -- uptime; for an inventory "+
			"command, use muster inventory run %s", target)
	}

	line := strings.Join(program, " ")
	if strings.ContainsAny(line, "|;&<>$") {
		line = "sh -c " + syntax.QuoteWord(line)
	}

	return usagef("write -- before the program: did you mean muster run %s -- %s?", target, line)
}

// selectCommandHosts sets the hosts of a request from their names or from --selector.
func selectCommandHosts(s *session, req *model.ActionRequest, names []string) (err error) {
	if selects := s.cmd.Flags().Changed("selector"); selects == (len(names) > 0) {
		return usagef("specify the hosts either by name before --, or with -l SELECTOR; -l '*' selects all hosts")
	} else if selects {
		req.Q, err = s.confirmedSelector("run " + req.Program())
		return err
	}

	for _, name := range names {
		h, err := s.findHost(name)
		if err != nil {
			return err
		}

		req.Hosts = append(req.Hosts, h.Environment+"/"+h.Host)
	}

	return nil
}

// cancelOn reacts to Ctrl-C while a command runs on hosts. The first interrupt cancels the hosts that have not started,
// the second kills the running commands, and the third makes it return an error, which stops the waiting. If the
// session ends in another way, such as SIGTERM, it cancels the rollout and returns that error immediately. It returns
// nil when ctx ends.
func (f *outputFollower) cancelOn(ctx context.Context, interrupts <-chan os.Signal) error {
	errInterrupted := errors.New(
		"interrupted; commands that have started may continue: see muster rollout output " + f.id)
	select {
	case <-ctx.Done():
		return nil
	case <-interrupts:
	case <-f.s.ctx.Done():
		select {
		case <-interrupts: // the same signal has ended the session
		case <-time.After(100 * time.Millisecond):
			f.cancel(ctx, false, "canceled the hosts that have not started")
			return errInterrupted
		}
	}

	f.cancel(ctx, false, "canceled the hosts that have not started; Ctrl-C again kills the running commands")

	// Wait for the second and the third interrupt.
	for _, last := range []bool{false, true} {
		select {
		case <-ctx.Done():
			return nil
		case <-interrupts:
		}

		if !last {
			f.cancel(ctx, true, "killing the running commands; Ctrl-C again stops waiting")
		}
	}

	return errInterrupted
}

func (f *outputFollower) cancel(ctx context.Context, kill bool, done string) {
	_, err := f.s.cl.CancelRollout(ctx, f.org, f.id, client.WithKill(kill))
	f.mu.Lock()
	defer f.mu.Unlock()
	f.status.clear()
	if err == nil {
		f.s.note("%s", done)
	} else if ctx.Err() == nil {
		f.s.note("not canceled: %s", output.OneLine(err.Error()))
	}
}
