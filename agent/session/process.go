package session

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/agent/sys"
)

// process is a channel's shell, with the starter and su above it.
type process struct {
	done chan struct{} // closed once exit or err is set
	exit exit
	err  error
}

// start starts the account's shell for a job. files are its standard input, output and error, followed by the pipes of
// the SFTP server if the job has one.
func (c *channel) start(ctx context.Context, j *job, files ...*os.File) (*process, error) {
	request, err := c.startRequest(ctx, j)
	if err != nil {
		return nil, err
	}

	binary, err := os.Open("/proc/self/exe")
	if err != nil {
		return nil, err
	}

	defer binary.Close()

	p := pipes{uid: os.Geteuid()}
	defer p.closeTheirs()

	control, theirControl := p.to()
	report, theirReport := p.from()

	// What su and PAM print is not part of the shell's output. It only explains a failure.
	var messages bytes.Buffer
	cmd := c.starterCommand()
	cmd.Stdin = files[0]
	cmd.Stdout = &messages
	cmd.Stderr = &messages
	cmd.ExtraFiles = append([]*os.File{binary, theirControl, theirReport}, files[1:]...)
	if err := errors.Join(p.err, ctx.Err()); err != nil {
		p.close()
		return nil, err
	}

	if err := onOwnThread(func() error { return c.startAsLogin(cmd) }); err != nil {
		p.close()
		return nil, err
	}

	started := &process{done: make(chan struct{})}
	go c.control(control, request, started.done)
	go func() {
		defer close(started.done)
		defer p.close()

		err := json.NewDecoder(io.LimitReader(report, 4096)).Decode(&started.exit)
		waitErr := cmd.Wait()
		if err != nil {
			started.err = errors.New(cmp.Or(strings.TrimSpace(messages.String()), fmt.Sprint("the login ended: ", waitErr)))
		}
	}()

	return started, nil
}

// startRequest describes a job to the starter.
func (c *channel) startRequest(ctx context.Context, j *job) (request startRequest, err error) {
	cfg := c.s.cfg
	request = startRequest{
		Shell:    cfg.Shell,
		Home:     cfg.Home,
		Command:  []byte(j.command),
		SFTP:     j.sftp,
		Terminal: c.terminal != nil,
		Env:      []string{"SHELL=" + cfg.Shell, "HOME=" + cfg.Home, "USER=" + cfg.Account, "LOGNAME=" + cfg.Account},
	}

	// Bash reads ~/.bashrc before a command only if SSH_CLIENT is set. A session has no ports.
	client := cmp.Or(cfg.Client, "127.0.0.1")
	request.Env = append(request.Env, "SSH_CLIENT="+client+" 0 22", "SSH_CONNECTION="+client+" 0 127.0.0.1 22")
	for name, value := range c.locale {
		request.Locale = append(request.Locale, name+"="+value)
	}

	if cfg.SwitchUser {
		if request.Context, err = userSELinuxContext(ctx, cfg.Account); err != nil {
			return request, err
		}
	}

	if c.terminal == nil {
		return request, nil
	}

	request.Env = append(request.Env, "SSH_TTY="+c.terminal.slave.Name())
	if c.term != "" {
		request.Env = append(request.Env, "TERM="+c.term)
	}

	if request.Context != "" {
		if err := labelTerminal(c.terminal.slave, request.Context); err != nil {
			return request, fmt.Errorf("set the terminal's SELinux label: %w", err)
		}
	}

	return request, nil
}

// starterCommand returns the command that runs the starter as the session's account.
func (c *channel) starterCommand() *exec.Cmd {
	cmd := exec.Command(inheritedBinary, Command, StartArgument)
	if c.s.cfg.SwitchUser {
		su := cmp.Or(program("su"), program("runuser"), "su")
		cmd = exec.Command(su, "-l", "-s", inheritedBinary, c.s.cfg.Account, Command, StartArgument)
	}

	cmd.Dir = "/"
	cmd.Env = []string{"PATH=" + sys.SearchPath}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // no Setsid: see the function programs
	cmd.WaitDelay = hangupGrace                           // a daemon that PAM has started may keep the output open
	return cmd
}

// startAsLogin starts a command with the account's login id, by which the audit log attributes everything that follows,
// even after sudo. It changes the calling thread.
func (c *channel) startAsLogin(cmd *exec.Cmd) error {
	if c.s.cfg.SwitchUser {
		// This fails if the kernel has no auditing, and in most containers.
		_ = os.WriteFile("/proc/thread-self/loginuid", []byte(strconv.Itoa(c.s.cfg.UID)), 0)
		keepSELinuxContext()
	}

	return cmd.Start()
}

// control sends the starter its request, and then the client's signals until done is closed.
func (c *channel) control(to io.Writer, request startRequest, done <-chan struct{}) {
	encoder := json.NewEncoder(to)
	for err := encoder.Encode(request); err == nil; {
		select {
		case signal := <-c.signals:
			err = encoder.Encode(signal)
		case <-done:
			return
		}
	}
}

// wait waits until the shell or ctx has ended. As with sshd, a shell may outlive its connection, and only loses its
// terminal or pipes.
func (p *process) wait(ctx context.Context) (exit, error) {
	select {
	case <-p.done:
		return p.exit, p.err
	case <-ctx.Done():
		return exit{}, errEnded
	}
}

// pipes are the pipes of one program.
type pipes struct {
	uid          int // of their owner, who can open them again as /dev/stdout
	ours, theirs []*os.File
	err          error // from creating them
}

// from returns a pipe to which the program writes.
func (p *pipes) from() (ours, theirs *os.File) {
	ours, theirs, err := os.Pipe()
	p.add(ours, theirs, err)
	return ours, theirs
}

// to returns a pipe from which the program reads.
func (p *pipes) to() (ours, theirs *os.File) {
	theirs, ours, err := os.Pipe()
	p.add(ours, theirs, err)
	return ours, theirs
}

func (p *pipes) add(ours, theirs *os.File, err error) {
	if err != nil {
		p.err = errors.Join(p.err, err)
		return
	}

	p.ours = append(p.ours, ours)
	p.theirs = append(p.theirs, theirs)
	p.err = errors.Join(p.err, theirs.Chown(p.uid, -1))
}

// closeTheirs closes the program's ends in this process.
func (p *pipes) closeTheirs() {
	for _, f := range p.theirs {
		_ = f.Close() // nothing was written
	}
}

func (p *pipes) close() {
	for _, f := range p.ours {
		_ = f.Close() // it may be closed
	}
}
