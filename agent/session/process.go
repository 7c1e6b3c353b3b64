package session

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/sys"
)

// hangupGrace is how long a program has to end after each signal.
const hangupGrace = 2 * time.Second

// command returns the process that runs a command line as the session's account, or a shell if line is "". It normally
// uses runuser or su, which open a PAM session. If the agent cannot switch users (cfg.Home is set), it runs /bin/sh
// directly.
func (c *channel) command(line string) *exec.Cmd {
	cfg := c.s.cfg
	env := []string{"PATH=" + sys.SearchPath}
	argv := []string{cmp.Or(program("runuser"), program("su"), "su"), "-l"}
	option := "-c"
	if cfg.Home != "" {
		argv = []string{"/bin/sh"}
		env = append(env, "HOME="+cfg.Home, "USER="+cfg.Account)
	} else {
		help, _ := exec.Command(argv[0], "--help").Output() // BusyBox and older versions have fewer options
		if bytes.Contains(help, []byte("--session-command")) {
			option = "--session-command" // -c takes the controlling terminal away, which sudo and passwd need
		}

		if len(c.locale) > 0 && bytes.Contains(help, []byte("--whitelist-environment")) {
			argv = append(argv, "--whitelist-environment="+strings.Join(slices.Sorted(maps.Keys(c.locale)), ","))
		}
	}

	if line != "" {
		argv = append(argv, option, line)
	}

	if cfg.Home == "" {
		argv = append(argv, cfg.Account)
	}

	for name, value := range c.locale {
		env = append(env, name+"="+value)
	}

	if c.term != "" {
		env = append(env, "TERM="+c.term)
	}

	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir = cmp.Or(cfg.Home, "/")
	cmd.Env = env
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	return cmd
}

// wait waits for a started program, and returns its exit status as a shell reports it. If ctx ends first, it escalates
// in steps of hangupGrace: SIGHUP to the program's whole session, then SIGKILL to all but the session leader, and
// finally SIGKILL to the leader.
func wait(ctx context.Context, cmd *exec.Cmd) int {
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = cmd.Wait() // the state has the result
	}()

	select {
	case <-ended:
	case <-ctx.Done():
		signalSession(cmd.Process.Pid, unix.SIGHUP, unix.SIGCONT)
	}

	select {
	case <-ended:
	case <-time.After(hangupGrace): // spare the leader, runuser, so that it can close the PAM session
		signalSession(cmd.Process.Pid, unix.SIGKILL)
	}

	select {
	case <-ended:
	case <-time.After(hangupGrace):
		_ = cmd.Process.Kill() // it may have ended
	}

	<-ended
	if status, ok := cmd.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		return 128 + int(status.Signal())
	}

	return cmd.ProcessState.ExitCode()
}

// signalSession signals the processes of a leader's session: the kernel sends SIGHUP only to the leader, and runuser
// does not pass it on. SIGKILL spares the leader.
func signalSession(leader int, signals ...unix.Signal) {
	entries, _ := os.ReadDir("/proc") // without it, wait ends the leader
	for _, e := range entries {
		pid, err := strconv.Atoi(e.Name())
		if err != nil || (pid == leader && signals[0] == unix.SIGKILL) {
			continue
		}

		if sid, err := unix.Getsid(pid); err == nil && sid == leader {
			for _, signal := range signals {
				_ = unix.Kill(pid, signal) // it may have ended
			}
		}
	}
}

// pipes are the pipes of one program. The first error is returned by start.
type pipes struct {
	ours, theirs []*os.File
	err          error
}

// from returns a pipe to which the program writes.
func (p *pipes) from() (ours, theirs *os.File) {
	ours, theirs, err := os.Pipe()
	p.ours = append(p.ours, ours)
	p.theirs = append(p.theirs, theirs)
	p.err = errors.Join(p.err, err)
	return ours, theirs
}

// to returns a pipe from which the program reads.
func (p *pipes) to() (ours, theirs *os.File) {
	theirs, ours, err := os.Pipe()
	p.ours = append(p.ours, ours)
	p.theirs = append(p.theirs, theirs)
	p.err = errors.Join(p.err, err)
	return ours, theirs
}

// start starts the program, and closes its ends in this process.
func (p *pipes) start(cmd *exec.Cmd) error {
	if p.err == nil {
		p.err = cmd.Start()
	}

	for _, f := range p.theirs {
		_ = f.Close() // nothing was written
	}

	return p.err
}

func (p *pipes) close() {
	for _, f := range p.ours {
		_ = f.Close() // it may be closed
	}
}
