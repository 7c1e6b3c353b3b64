// Package session is the SSH server that the agent provides for muster ssh. Each session runs in its own process, which
// dials out to a node, so the machine needs no open port. See DESIGN.md.
package session

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"strings"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/muster-hq/muster/agent/stream"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/dispatch/wire/framed"
)

// Command is the subcommand of the agent that calls Main.
const Command = "session"

// maxProcesses limits how many sessions a compromised server can start. It is above the limit that nodes enforce,
// because a process outlives its session briefly.
const maxProcesses = 32

// launchReport is what the process prints once it has dialed, or has failed to.
type launchReport struct {
	Error   string `json:"error,omitempty"`
	Refused bool   `json:"refused,omitempty"` // the account may not log in
}

// loginError says why an account may not log in.
type loginError struct{ error }

// Launcher starts the processes of sessions. It is safe for concurrent use.
type Launcher struct {
	Log      *slog.Logger
	HostKey  func() (ed25519.PrivateKey, error) // returns the current one
	KeysFile string                             // with the SSH keys of which a client needs one; "": it needs none
	Forward  []netip.Prefix                     // the targets of forwarding besides loopback
	Root     string                             // directory of a confined agent; "" for the machine

	running atomic.Int32
}

// launch is what the process gets on its standard input.
type launch struct {
	Call   stream.Call
	Config config
}

// config is what the SSH server needs.
type config struct {
	Account     string
	UID         int
	Home, Shell string
	SwitchUser  bool   // whether programs start through su; if not, they run as the agent's account
	Client      string // the user's IP address, if known
	HostKey     ed25519.PrivateKey
	NeedsKey    bool
	Keys        [][]byte // in the wire format of SSH
	Forward     []netip.Prefix
	Idle        time.Duration
}

const maxIdle = 30 * time.Minute

func forbidden(format string, args ...any) error {
	return &stream.Refusal{Code: wire.RefusedForbidden, Text: fmt.Sprintf(format, args...)}
}

// Start implements stream.Handler. It starts the process that serves one "muster ssh" session, and returns once that
// process has connected to the server node that relays it. It refuses if maxProcesses sessions are already running. The
// caller has checked that the machine allows sessions for the account.
func (l *Launcher) Start(ctx context.Context, call stream.Call) error {
	var p wire.SessionParams
	if err := json.Unmarshal(call.Request.Params, &p); err != nil {
		return fmt.Errorf("read the request for a session: %w", err)
	}

	cfg, err := l.config(ctx, p)
	if err != nil {
		return err
	}

	if cfg.HostKey, err = l.HostKey(); err != nil {
		return err
	}

	if l.running.Add(1) > maxProcesses {
		l.running.Add(-1)
		return &stream.Refusal{Code: wire.RefusedBusy, Text: "the machine has too many sessions"}
	}

	wait, err := l.spawn(ctx, launch{call, cfg})
	if err == nil {
		l.Log.Info("opened a session", "session", p.ID, "user", p.User, "account", p.Account)
	}

	// Reap the process and free its slot, even if spawn failed.
	go func() {
		wait()
		l.running.Add(-1)
	}()

	return err
}

// config validates a session request against the machine, and returns the settings for its SSH server, except for the
// host key. It refuses an unknown account, and a browser if the machine requires an SSH key. An agent that is confined
// or not root cannot switch users, so it allows only its own account.
func (l *Launcher) config(ctx context.Context, p wire.SessionParams) (cfg config, err error) {
	cfg = config{Account: p.Account, NeedsKey: l.KeysFile != "", Forward: l.Forward, Idle: maxIdle}
	if address, err := netip.ParseAddr(p.Address); err == nil {
		cfg.Client = address.WithZone("").String()
	}

	if cfg.NeedsKey && p.Browser {
		return cfg, forbidden("the machine needs an SSH key (session-keys), which the browser does not have: use muster ssh")
	}

	if cfg.NeedsKey {
		if cfg.Keys, err = readKeys(l.KeysFile); err != nil {
			return cfg, forbidden("session-keys: %s", err)
		}
	}

	user, err := findAccount(ctx, p.Account)
	if err != nil {
		return cfg, err
	}

	cfg.UID = user.UID
	cfg.Home = user.Home
	cfg.Shell = user.Shell
	cfg.SwitchUser = l.Root == "" && os.Geteuid() == 0
	if cfg.SwitchUser {
		return cfg, nil
	}

	if cfg.UID != os.Geteuid() {
		return cfg, forbidden(
			"this agent runs with --root or without privileges, so it has sessions only for its own account")
	}

	cfg.Home = cmp.Or(l.Root, cfg.Home)
	cfg.Shell = "/bin/sh" // a service's account often has no shell
	return cfg, nil
}

// program returns the path of a program of the system, or "" if it has none.
func program(name string) string {
	for dir := range strings.SplitSeq(sys.SearchPath, ":") {
		if path, err := exec.LookPath(dir + "/" + name); err == nil {
			return path
		}
	}

	return ""
}

// readKeys reads the public keys that may log in, from a file in authorized_keys format, and returns them in SSH wire
// format. It is an error if other accounts can change the file, if a key has options, or if there is no key.
func readKeys(path string) (keys [][]byte, err error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return nil, err
	}

	if info, err := os.Stat(path); err != nil || info.Mode()&0o022 != 0 ||
		int(info.Sys().(*syscall.Stat_t).Uid) != os.Geteuid() {
		return nil, fmt.Errorf("other accounts can change %s: make the agent's account its owner, with mode 0644", path)
	}

	for i, line := range bytes.Split(text, []byte("\n")) {
		line = bytes.TrimSpace(line)
		if len(line) == 0 || line[0] == '#' {
			continue
		}

		key, _, options, _, err := ssh.ParseAuthorizedKey(line)
		if err != nil || len(options) > 0 { // options would be ignored, and give more access than intended
			return nil, fmt.Errorf("line %d of %s is not a public key without options", i+1, path)
		}

		keys = append(keys, key.Marshal())
	}

	if keys == nil {
		return nil, fmt.Errorf("%s has no key", path)
	}

	return keys, nil
}

// spawn starts the session's process in its own systemd scope, so that it survives a restart of the agent. input
// contains secrets, so it is passed through a pipe. spawn returns once the process reports whether it has reached the
// node. The caller must call wait to reap the process, even after an error.
func (l *Launcher) spawn(ctx context.Context, input launch) (wait func(), err error) {
	wait = func() {}
	self, err := os.Executable()
	if err != nil {
		return wait, fmt.Errorf("find the agent's program: %w", err)
	}

	machine, err := sys.New(sys.Options{Root: l.Root})
	if err != nil {
		return wait, err
	}

	defer machine.Close()

	text, err := json.Marshal(input)
	if err != nil {
		return wait, err
	}

	argv := machine.InScope(ctx, []string{self, Command})
	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir = "/"
	cmd.Env = proxyEnvironment()
	cmd.Stdin = bytes.NewReader(text)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	out, err := cmd.StdoutPipe()
	if err != nil {
		return wait, fmt.Errorf("start the process of the session: %w", err)
	}

	if err := cmd.Start(); err != nil {
		return wait, fmt.Errorf("start the process of the session: %w", err)
	}

	wait = func() { _ = cmd.Wait() } // the process reports its own errors to the node

	// Kill the process if ctx ends before its report, which it finishes by closing its standard output.
	defer context.AfterFunc(ctx, func() { _ = cmd.Process.Kill() })()
	text, _ = io.ReadAll(io.LimitReader(out, 4096))
	var report launchReport
	switch {
	case json.Unmarshal(text, &report) != nil:
		return wait, errors.New("the process of the session ended before it connected")
	case report.Refused:
		return wait, forbidden("%s", report.Error)
	case report.Error != "":
		return wait, errors.New(report.Error)
	}

	return wait, nil
}

// proxyEnvironment returns the environment of the process. The variables with which systemd addresses the agent are
// left out.
func proxyEnvironment() []string {
	env := []string{"PATH=" + sys.SearchPath}
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasSuffix(strings.ToUpper(name), "_PROXY") {
			env = append(env, variable)
		}
	}

	return env
}

// Main is the main function of a session's process. It reads the Launcher's request from in, checks the account, dials
// the node, writes the outcome to out and closes it, and then serves SSH until the stream ends.
func Main(ctx context.Context, in io.Reader, out io.WriteCloser) error {
	var input launch
	if err := json.NewDecoder(in).Decode(&input); err != nil {
		return errors.New("the agent starts this command by itself: to open a session, use muster ssh")
	}

	conn, err := admit(ctx, input)
	report := launchReport{Refused: errors.As(err, new(loginError))}
	if err != nil {
		report.Error = fmt.Sprintf("%.600s", err) // the agent reads only 4 KiB, and JSON may need six bytes per character
	}

	writeErr := json.NewEncoder(out).Encode(report)
	if err = errors.Join(err, writeErr, out.Close()); err != nil {
		return err
	}

	return newServer(ctx, conn, input.Config).supervise(conn.Done())
}

// admit dials the node if the account may log in. The agent itself doesn't check that, because the check leaves a
// thread in another mount namespace.
func admit(ctx context.Context, input launch) (*framed.Conn, error) {
	if input.Config.SwitchUser {
		if err := checkLogin(ctx, input.Config); err != nil {
			return nil, loginError{fmt.Errorf("the machine doesn't let %s log in: %w", input.Config.Account, err)}
		}
	}

	return stream.Dial(ctx, input.Call)
}
