package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/crypto/ssh"
	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/pattern"
)

const (
	maxVariables = 32
	maxSignals   = 8         // that wait for the program
	maxCommand   = 100 << 10 // bytes; the kernel takes 128 KiB in one argument
	notStarted   = 255       // exit status
)

// The client's environment variables reach programs that run as root, so their values must not contain paths.
var (
	localeName = pattern.Lazy(`^(LANG|LC_[A-Z_]{1,32})$`)
	plainValue = pattern.Lazy(`^[A-Za-z0-9_.@+-]{0,64}$`)
)

var errRefused = errors.New("the request is not supported")

// channel is an SSH channel that runs one program: a shell, a command or the SFTP server. Errors in writing to it are
// ignored, since they mean that the client is gone.
type channel struct {
	ssh.Channel
	s        *server
	locale   map[string]string
	term     string
	terminal *terminal // nil if the client asked for none
	started  bool
	signals  chan syscall.Signal // from the client to the program

	outputWanted context.Context // ends when the client has closed its output
	refuseOutput context.CancelFunc
}

// serveProgram serves an SSH channel of type "session", which runs one shell, command or SFTP server. It handles the
// client's requests until the channel or the session ends, and then hangs up on the program.
func (s *server) serveProgram(request ssh.NewChannel) {
	accepted, requests, err := request.Accept()
	if err != nil {
		return
	}

	// The program runs in the background, so that window changes are still handled.
	c := &channel{Channel: accepted, s: s, locale: map[string]string{}, signals: make(chan syscall.Signal, maxSignals)}
	c.outputWanted, c.refuseOutput = context.WithCancel(context.Background())
	ctx, hangUp := context.WithCancel(s.ctx)
	var wg sync.WaitGroup
	for r := next(ctx, requests); r != nil; r = next(ctx, requests) {
		p, err := c.handle(r)
		_ = r.Reply(err == nil, nil)
		if p != nil && err == nil {
			c.started = true
			wg.Go(func() { c.run(ctx, p) })
		}
	}

	hangUp()
	wg.Wait()
	if c.terminal != nil {
		c.terminal.close()
	}
}

// next returns the next request, or nil at the end of the channel or of ctx.
func next(ctx context.Context, requests <-chan *ssh.Request) *ssh.Request {
	select {
	case r := <-requests:
		return r
	case <-ctx.Done():
		return nil
	}
}

// job is what a channel is to run.
type job struct {
	command string // "" for a shell
	sftp    bool
}

// handle processes one SSH request on the channel, and returns an error to refuse it. For a shell, a command or SFTP,
// it waits until the cluster has added the request to the session's audit recording, and returns the job to start. The
// job is nil for other requests. Once a program has started, only requests that control it are accepted.
func (c *channel) handle(r *ssh.Request) (*job, error) {
	var text struct{ Value string }
	switch {
	case r.Type == "window-change" && c.terminal != nil:
		var size struct{ Columns, Rows, Width, Height uint32 }
		if err := ssh.Unmarshal(r.Payload, &size); err != nil {
			return nil, err
		}

		return nil, c.resize(size.Columns, size.Rows)
	case r.Type == "signal" && c.started:
		return nil, c.signal(r.Payload)
	case r.Type == "eow@openssh.com":
		c.refuseOutput()
		return nil, nil
	case c.started: // refused below
	case r.Type == "env":
		return nil, c.setLocale(r.Payload)
	case r.Type == "pty-req" && c.terminal == nil:
		return nil, c.openTerminal(r.Payload)
	case r.Type == "shell" && c.terminal != nil:
		return &job{}, c.s.record("shell")
	case r.Type == "shell":
		return &job{}, c.s.record("shell without a terminal")
	case ssh.Unmarshal(r.Payload, &text) != nil: // the remaining types carry one string; anything else is refused
	case r.Type == "exec" && len(text.Value) <= maxCommand:
		// An empty command would mean a shell, so run "true" instead.
		return &job{command: cmp.Or(text.Value, "true")}, c.s.record("exec: %s", text.Value)
	case r.Type == "subsystem" && text.Value == "sftp" && c.terminal == nil:
		return &job{command: sftpCommand, sftp: true}, c.s.record("sftp")
	}

	return nil, errRefused
}

// signal passes a signal on to the program, if it is one that sshd accepts.
func (c *channel) signal(payload []byte) error {
	var signal struct{ Name string }
	accepted := []string{"HUP", "INT", "KILL", "QUIT", "TERM", "USR1", "USR2"}
	if ssh.Unmarshal(payload, &signal) != nil || !slices.Contains(accepted, signal.Name) {
		return errRefused
	}

	select {
	case c.signals <- unix.SignalNum("SIG" + signal.Name):
		return nil
	default:
		return errRefused
	}
}

func (c *channel) setLocale(payload []byte) error {
	var v struct{ Name, Value string }
	if ssh.Unmarshal(payload, &v) != nil || !localeName().MatchString(v.Name) ||
		!plainValue().MatchString(v.Value) || len(c.locale) >= maxVariables {
		return errRefused
	}

	c.locale[v.Name] = v.Value
	return nil
}

func (c *channel) openTerminal(payload []byte) (err error) {
	var r struct {
		Term                         string
		Columns, Rows, Width, Height uint32
		Modes                        []byte
	}

	if err := ssh.Unmarshal(payload, &r); err != nil {
		return err
	}

	if c.terminal, err = openTerminal(c.s.cfg.UID, r.Modes); err != nil {
		return err
	}

	if plainValue().MatchString(r.Term) {
		c.term = r.Term
	}

	return c.resize(r.Columns, r.Rows)
}

func (c *channel) resize(columns, rows uint32) error {
	width := cmp.Or(uint16(columns), 80)
	height := cmp.Or(uint16(rows), 24)
	return errors.Join(c.s.conn.Send(wire.FrameResize, fmt.Appendf(nil, "%dx%d", width, height)),
		c.terminal.resize(width, height))
}

// run runs a program. The client gets all output, then EOF, then the exit status or the signal that ended the program.
func (c *channel) run(ctx context.Context, j *job) {
	defer c.Close()

	run := c.runWithPipes
	if c.terminal != nil {
		run = c.runInTerminal
	}

	result, err := run(ctx, j)
	if ctx.Err() != nil {
		return
	}

	if err != nil {
		result = exit{Status: notStarted}
		_, _ = fmt.Fprintf(c.Stderr(), "muster-agent: %s\r\n", strings.TrimPrefix(err.Error(), "muster-agent: "))
	}

	_ = c.CloseWrite()
	if result.Signal == 0 {
		_, _ = c.SendRequest("exit-status", false, ssh.Marshal(struct{ Status uint32 }{uint32(result.Status)}))
		return
	}

	_, _ = c.SendRequest("exit-signal", false, ssh.Marshal(struct {
		Name              string
		Core              bool
		Message, Language string
	}{Name: strings.TrimPrefix(unix.SignalName(result.Signal), "SIG"), Core: result.Core}))
}

// runInTerminal runs a job in the channel's pseudo-terminal, and copies its output to the session's recording and then
// to the client. It returns an error if the program could not start.
func (c *channel) runInTerminal(ctx context.Context, j *job) (exit, error) {
	t := c.terminal
	defer t.close() // which hangs up on the program

	started, err := c.start(ctx, j, t.slave, t.slave, t.slave)
	if err != nil {
		return exit{}, err
	}

	go c.s.copy(t.master, c) // it ends with the channel
	var wg sync.WaitGroup
	defer wg.Wait()

	wg.Go(func() { c.s.copyRecorded(c, &output{t: t}, wire.FrameOutput, "output") })
	result, err := started.wait(ctx)

	// Send the output that is already buffered, but don't wait for background jobs.
	_ = t.master.SetReadDeadline(time.Now())
	if ctx.Err() != nil {
		t.close()
	}

	return result, err
}

// runWithPipes runs a job without a terminal, and copies its input and output between the channel and pipes. It returns
// after all output has been sent, or with an error if the program could not start. SFTP requests are recorded on their
// way to the server.
func (c *channel) runWithPipes(ctx context.Context, j *job) (exit, error) {
	p := pipes{uid: c.s.cfg.UID}
	defer p.close()

	stdin, theirStdin := p.to()
	stdout, theirStdout := p.from()
	stderr, theirStderr := p.from()
	files := []*os.File{theirStdin, theirStdout, theirStderr}
	if j.sftp {
		// SFTP gets its own descriptors, because the shell's startup files may use the standard ones.
		unused, noInput := p.to()
		_ = unused.Close()
		files = []*os.File{noInput, theirStderr, theirStderr, theirStdin, theirStdout}
	}

	if p.err != nil {
		p.closeTheirs()
		return exit{}, p.err
	}

	started, err := c.start(ctx, j, files...)
	p.closeTheirs()
	if err != nil {
		return exit{}, err
	}

	go func() { // it ends with the channel
		defer stdin.Close()
		if j.sftp {
			_ = copySFTP(stdin, activityReader{c, c.s}, c.s.record) // an error ends it like EOF
		} else {
			c.s.copyRecorded(stdin, c, wire.FrameInput, "input")
		}
	}()

	var wg sync.WaitGroup
	wg.Go(func() {
		if j.sftp {
			c.s.copy(c, stdout)
		} else {
			c.s.copyRecorded(c, stdout, wire.FramePiped, "output")
		}
	})

	wg.Go(func() { c.s.copyRecorded(c.Stderr(), stderr, wire.FramePiped, "error output") })

	// The program gets SIGPIPE if it writes output that the client no longer wants.
	defer context.AfterFunc(c.outputWanted, func() { _ = stdout.Close() })()
	result, err := started.wait(ctx)

	// As with sshd, a background job that keeps the output open also keeps the channel open.
	defer context.AfterFunc(ctx, p.close)()
	wg.Wait()
	return result, err
}
