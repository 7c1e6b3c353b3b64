package cli

import (
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
)

// sshCommand declares "muster ssh", which reaches a host's machine through its agent instead of an open port.
func sshCommand() command {
	return command{
		use:   "ssh [DESTINATION] [flags] [-- ARGUMENT...]",
		short: "Open a shell on a host through its agent",
		run:   runSSH,
		raw:   true,
		in:    []string{"env"},
		long: `Open a shell on a host through its agent. The host needs no sshd and no open port, but your own
machine needs the OpenSSH client. DESTINATION is ACCOUNT@HOST or ACCOUNT@ENVIRONMENT/HOST.
Everything after -- is passed to ssh: first its options, then a command. The exit status comes from
ssh.

You need the shell permission on the host. Sessions are audited and recorded: see muster session. A
session ends after 30 idle minutes, after 12 hours, or when you lose the permission.

To use ssh, scp, sftp, rsync or Ansible directly, add the output of --config to ~/.ssh/config. You
can then reach hosts as HOST.muster, ENVIRONMENT+HOST.muster or
ORGANIZATION+ENVIRONMENT+HOST.muster. This requires OpenSSH 8.5 or later.`,
		example: `  muster ssh root@web1
  muster ssh deploy@Prod/web1 -- df -h /
  muster ssh root@db1 -- -N -L 5432:localhost:5432
  muster ssh --config >> ~/.ssh/config && rsync -a site/ deploy@Prod+web1.muster:/srv/`,
		flags: func(f *pflag.FlagSet) {
			f.Bool("config", false, "print the configuration for ~/.ssh/config, including the connection flags that you pass")
			f.Bool("stdio", false, "connect standard input and output to the SSH server of DESTINATION; used by ProxyCommand")
			f.Bool("known-hosts", false, "print the host key of DESTINATION; used by KnownHostsCommand")
		},
	}
}

// runSSH implements "muster ssh". By default it runs OpenSSH, which calls this program back with --stdio to reach the
// host and with --known-hosts to get the host key. --config prints the same options for ~/.ssh/config.
func runSSH(s *session) error {
	config := s.on("config")
	stdio := s.on("stdio")
	knownHosts := s.on("known-hosts")
	switch {
	case config && (stdio || knownHosts || len(s.args) > 0), stdio && knownHosts, (stdio || knownHosts) && len(s.args) > 1:
		return usagef(
			"pass --config alone, or either --stdio or --known-hosts with only a DESTINATION: see muster ssh --help")
	case config:
		return printSSHConfig(s)
	case len(s.args) == 0:
		return usagef("muster ssh needs a DESTINATION, like root@web1: see muster ssh --help")
	}

	account, params, err := sshDestination(s, s.args[0])
	switch {
	case err != nil:
		return err
	case stdio:
		return relaySSH(s, account, params)
	case knownHosts:
		key, err := hostKey(s, params)
		if err != nil {
			return err
		}

		_, err = fmt.Fprintln(s.out.W, "*", key) // ssh has asked for this host only
		return err
	}

	return s.execSSH(account, params, s.args[1:])
}

// sshDestination parses an SSH destination, and returns the account, which may be "", and the host's path parameters.
// It accepts [ACCOUNT@][ENVIRONMENT/]HOST, and names for OpenSSH such as Prod+web1.muster. Flags and defaults supply a
// missing organization or environment.
func sshDestination(s *session, text string) (account string, params map[string]string, err error) {
	if index := strings.LastIndexByte(text, '@'); index >= 0 {
		account = text[:index]
		text = text[index+1:]
	}

	names := strings.SplitN(text, "/", 2)
	if name, ok := strings.CutSuffix(text, spec.SSHSuffix); ok && len(names) == 1 {
		names = strings.Split(name, "+")
		for i := range names {
			if names[i], err = url.PathUnescape(names[i]); err != nil || len(names) > 3 {
				return "", nil, usagef("%q is not a valid host name: write it like Prod+web1.muster", text)
			}
		}
	} else if env := s.text("env"); len(names) == 2 && env != "" && env != names[0] {
		return "", nil, usagef("%s is not in environment %q: omit --env", text, env)
	}

	// Mark both flags as used. They are only defaults here, so a name that overrides them needs no warning.
	_ = s.text("org")
	_ = s.text("env")
	params = map[string]string{}

	err = s.fillPath(params, []string{"org", "env", "host"}, names)
	return account, params, err
}

// sshName returns the name of a host for OpenSSH. It is safe in a shell's command line.
func sshName(params map[string]string) string {
	return spec.JoinSSHName(params["org"], params["env"], params["host"]) + spec.SSHSuffix
}

var hostKeyLine = regexp.MustCompile(`^ssh-ed25519 [A-Za-z0-9+/=]+$`)

func hostKey(s *session, params map[string]string) (string, error) {
	key, err := s.cl.GetSSHHostKey(s.ctx, params["org"], params["env"], params["host"])
	if err != nil {
		return "", err
	}

	if !hostKeyLine.MatchString(key.Key) {
		return "", errors.New("the response has no host key: check that --server is a Muster server")
	}

	return key.Key, nil
}

func relaySSH(s *session, account string, params map[string]string) error {
	if account == "" {
		return usagef("--stdio needs the account: specify ACCOUNT@HOST")
	}

	reason, err := s.cl.RelaySSH(s.ctx, params, account, s.cmd.InOrStdin(), s.out.W)
	if reason != "" {
		return errors.New("the session has ended: " + reason)
	}

	return err
}

// sshOptions returns the options with which OpenSSH connects through this program, with the flags that it was given.
func sshOptions(s *session) ([]string, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("finding this program: %w", err)
	}

	line := syntax.QuoteWord(self) + " ssh"
	for _, flag := range s.given("server", "context", "user", "password-file", "api-key-file", "org", "env") {
		value := s.text(flag)
		if strings.HasSuffix(flag, "-file") {
			if value, err = filepath.Abs(value); err != nil {
				return nil, fmt.Errorf("--%s: %w", flag, err)
			}
		}

		line += " " + syntax.QuoteWord("--"+flag+"="+strings.ReplaceAll(value, "%", "%%"))
	}

	return []string{ // %n is the name as it was typed; %h is in lower case
		"ProxyCommand " + line + " --stdio -- '%r@%n'", "KnownHostsCommand " + line + " --known-hosts -- %n",
		"StrictHostKeyChecking yes", "HostKeyAlgorithms ssh-ed25519", "ServerAliveInterval 20", "ServerAliveCountMax 9",
	}, nil
}

func printSSHConfig(s *session) error {
	options, err := sshOptions(s)
	if err != nil {
		return err
	}

	_, err = fmt.Fprintf(s.out.W, "\nHost *%s\n  %s\n", spec.SSHSuffix, strings.Join(options, "\n  "))
	return err
}

// execSSH runs OpenSSH's client for a host, with arguments after the host's name. If ssh fails, the returned error
// carries its exit status and is not printed again.
func (s *session) execSSH(account string, params map[string]string, arguments []string) error {
	if _, err := hostKey(s, params); err != nil { // fail here, because ssh would hide the API's error
		return err
	}

	options, err := sshOptions(s)
	if err != nil {
		return err
	}

	var argv []string
	for _, option := range options {
		argv = append(argv, "-o", option)
	}

	if account != "" {
		argv = append(argv, "-l", account)
	}

	cmd := exec.CommandContext(s.ctx, "ssh", append(append(argv, sshName(params)), arguments...)...)
	cmd.Stdin = s.cmd.InOrStdin()
	cmd.Stdout = s.out.W
	cmd.Stderr = s.cmd.ErrOrStderr()
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) } // so that it restores the terminal
	err = cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		// ExitCode is -1 if a signal killed ssh.
		return &statusError{status: max(exit.ExitCode(), exitFailed), err: err, printed: true}
	} else if errors.Is(err, exec.ErrNotFound) {
		return errors.New("the program ssh is missing: install the OpenSSH client")
	}

	return err
}
