package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"net/netip"
	"os"
	"os/signal"
	"slices"
	"syscall"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/session"
	"github.com/muster-hq/muster/agent/stream"
	"github.com/muster-hq/muster/dispatch/wire"
)

// sessionFlags limit the sessions on a machine.
type sessionFlags struct {
	keys    string
	forward networks
}

func (f *sessionFlags) define(fs *flag.FlagSet) {
	fs.Func("session-keys",
		"`FILE` with public SSH keys, one per line; sessions must then also authenticate with one of these keys (default: "+
			"no key is required)",
		func(path string) error {
			f.keys = path
			if path == "" { // it would allow sessions without a key
				return errors.New("specify the path of a file")
			}

			return nil
		})

	fs.Var(&f.forward, "session-forward",
		"let ssh -L reach this `NETWORK`, such as 10.1.0.0/16, in addition to loopback; may be repeated")
}

// networks is a flag that may be repeated.
type networks []netip.Prefix

func (n *networks) String() string { return fmt.Sprint([]netip.Prefix(*n)) }

func (n *networks) Set(text string) error {
	p, err := netip.ParsePrefix(text)
	if err != nil {
		return errors.New("specify a network like 10.1.0.0/16, or 10.1.2.3/32 for one address")
	}

	*n = append(*n, p)
	return nil
}

// sessions returns the handler of streams for SSH.
func (f *runFlags) sessions(state *agent.State, log *slog.Logger) stream.Handler {
	if f.simulate {
		return func(context.Context, stream.Call) error {
			return &stream.Refusal{Code: wire.RefusedUnsupported, Text: "a simulated machine has no sessions"}
		}
	}

	return (&session.Launcher{
		Log:      log,
		HostKey:  state.SigningKey,
		KeysFile: f.session.keys,
		Forward:  f.session.forward,
		Root:     f.root,
	}).Start
}

// sessionCommand runs the process of a session, the starter of its shell, or its SFTP server.
func sessionCommand(ctx context.Context, args []string) error {
	if slices.Equal(args, []string{session.SFTPArgument}) {
		return session.ServeSFTP()
	}

	if slices.Equal(args, []string{session.StartArgument}) {
		return session.StartShell()
	}

	if len(args) > 0 {
		return usageError("this command is only for the agent's own use: to open a session, use muster ssh")
	}

	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	return session.Main(ctx, os.Stdin, os.Stdout)
}
