// Command muster-agent keeps a machine in its desired state. This package parses the command line and wires up package
// agent and the resource types, which do the work.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/once"
	"github.com/muster-hq/muster/agent/plugin"
	"github.com/muster-hq/muster/agent/resource/playbooks"
	"github.com/muster-hq/muster/agent/session"
	"github.com/muster-hq/muster/internal/buildinfo"
)

// version is set by the build: -ldflags "-X main.version=1.2.3".
var version string

// The exit codes.
const (
	exitOK      = 0
	exitFailed  = 1  // the reason is on stderr
	exitUsage   = 64 // the command line is wrong
	exitRefused = 1  // the organization refused the enrollment
)

const usage = `muster-agent keeps this machine in the desired state that you declare in Muster. To install and
enroll it, run the command that muster token create prints.

Usage:
  muster-agent run --bus URL [--bus URL ...] --token-file FILE --state DIR
      Enroll this machine, and manage it until stopped. The token is needed only the first
      time, because the state directory then holds the machine's identity.
  muster-agent status [-o table|json]
      Show this machine's identity, its unfinished work, the messages that the server has
      not confirmed, and the results of doctor.
  muster-agent doctor [-o table|json]
      Troubleshoot the connection to the server: DNS, TCP, proxy, TLS, login and permissions.
      It works before enrollment and while the agent is running, and fails if any check fails.
  muster-agent pause [--for 2h] [--reason TEXT]
      Stop correcting drift while you work on this machine. This works offline.
  muster-agent resume
      Start correcting drift again.
  muster-agent apply FILE|DIR [--set KEY=VALUE] [--dry-run] [--diff]
      Apply an application to this machine once, without a server.
  muster-agent check FILE|DIR [--set KEY=VALUE] [--diff]
      Show how this machine differs from an application, without changing anything.
  muster-agent plugin list | test NAME|FILE [--set KEY=VALUE] [--apply]
      List the plugins that add resource types and facts, or test a plugin.
  muster-agent inventory [COMMAND] [--plugin-dir DIR]
      List this machine's inventory commands and any mistakes in their files, or run one
      command and print its output. Nothing is sent to the server.
  muster-agent guard
      Undo a risky change that is not confirmed in time. The agent runs this automatically.
  muster-agent session
      Serve one session of muster ssh. The agent runs this automatically.
  muster-agent providers [-o table|json]
      Show which tools manage packages, services and accounts on this machine, and why.
  muster-agent version
      Print the version.

To see a command's flags, run "muster-agent COMMAND --help".

An installed agent needs no flags, because it reads them from /etc/muster-agent/agent.yaml. To
remove the agent with its keys and state, run apt-get purge muster-agent, or remove the package with
dnf or zypper.

To start the agent by hand for the first time, as root:
  muster-agent run --bus amqps://muster.example.com:5671 \
      --token-file /root/web.token --state /var/lib/muster-agent

To try it without root, confined to a directory:
  muster-agent run --bus amqps://127.0.0.1:5671 --token-file web.token --state ./state --root ./machine

The exit status is 0 after a normal stop, 1 after a failure, and 64 if the command line is invalid.
The commands apply and check use additional statuses to report changes: see their --help.
`

func main() {
	os.Exit(command(context.Background(), os.Args[1:], os.Stdout, os.Stderr))
}

// command runs the subcommand that args[0] names, prints any error to stderr, and returns the process's exit status.
func command(ctx context.Context, args []string, stdout, stderr io.Writer) int {
	if len(args) == 0 {
		fmt.Fprint(stderr, usage)
		return exitUsage
	}

	var err error
	switch args[0] {
	case "run":
		err = runCommand(ctx, args[1:], stderr)
	case "prestart":
		err = prestartCommand(args[1:], stderr)
	case "status", "doctor":
		err = statusCommand(ctx, args[0], args[1:], stdout, stderr)
	case "providers":
		err = providersCommand(ctx, args[1:], stdout, stderr)
	case "version", "--version", "-version":
		fmt.Fprintln(stdout, "muster-agent", versionText())
	case session.Command:
		// The agent starts itself with this command, and with "guard" and the supervisors below.
		err = sessionCommand(ctx, args[1:])
	case "guard":
		err = guardCommand(ctx, args[1:], stderr)
	case "pause", "resume":
		err = pauseCommand(args[0], args[1:], stdout, stderr)
	case "inventory":
		err = inventoryCommand(ctx, args[1:], stdout, stderr)
	case "apply", "check":
		err = applyCommand(ctx, args[0], args[1:], stdout, stderr)
	case "plugin":
		err = pluginCommand(ctx, args[1:], stdout, stderr)
	case once.SupervisorCommand:
		err = superviseCommand(ctx, args[1:])
	case plugin.SupervisorCommand:
		err = plugin.Supervise(ctx, os.Stdin, stdout)
	case playbooks.SupervisorCommand:
		err = playbooks.Supervise(ctx, os.Stdin, stdout)
	case "help", "--help", "-help", "-h":
		fmt.Fprint(stdout, usage)
	default:
		err = usageError(fmt.Sprintf("unknown command %q; the commands are run, apply, check, status, doctor, pause, "+
			"resume, inventory, plugin, providers, version", args[0]))
	}

	return exitCode(err, stderr)
}

// usageError is a mistake on the command line. It is empty if the flag package has already printed it.
type usageError string

func (e usageError) Error() string { return string(e) }

// errHelp ends a command that only printed its help.
var errHelp = errors.New("help was asked for")

// exitCode returns the exit status for a subcommand's result, and prints the error if the user has not seen it yet.
func exitCode(err error, stderr io.Writer) int {
	var status exitStatus
	var wrong usageError
	var refused *agent.RefusedError
	switch {
	case err == nil, errors.Is(err, errHelp):
		return exitOK
	case errors.As(err, &status):
		return int(status)
	case errors.As(err, &wrong):
		if wrong != "" {
			fmt.Fprintln(stderr, "muster-agent:", string(wrong))
			fmt.Fprintln(stderr, `Run "muster-agent --help" for help.`)
		}

		return exitUsage
	case errors.As(err, &refused):
		fmt.Fprintln(stderr, "muster-agent:", refused.Error())
		return exitRefused
	default:
		fmt.Fprintln(stderr, "muster-agent:", err)
		return exitFailed
	}
}

// versionText returns the agent's version.
func versionText() string { return buildinfo.Version(version) }
