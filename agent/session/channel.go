package session

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"sync"
	"time"

	"golang.org/x/crypto/ssh"

	"github.com/muster-hq/muster/dispatch/wire"
)

const (
	maxVariables = 32
	maxCommand   = 100 << 10 // bytes; the kernel takes 128 KiB in one argument
	notStarted   = 255       // exit status
)

// The client's environment variables reach programs that run as root, so their values must not contain paths.
var (
	localeName = regexp.MustCompile(`^(LANG|LC_[A-Z_]{1,32})$`)
	plainValue = regexp.MustCompile(`^[A-Za-z0-9_.@+-]{0,64}$`)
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
}

// serveProgram serves an SSH channel of type "session", which runs one shell, command or SFTP server. It handles the
// client's requests until the channel or the session ends, and then hangs up on the program and waits for it.
func (s *server) serveProgram(request ssh.NewChannel) {
	accepted, requests, err := request.Accept()
	if err != nil {
		return
	}

	// The program runs in the background, so that window changes are still handled.
	c := &channel{Channel: accepted, s: s, locale: map[string]string{}}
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
// job is nil for other requests. Once a program has started, only changes of the window size are accepted.
func (c *channel) handle(r *ssh.Request) (*job, error) {
	var text struct{ Value string }
	switch {
	case r.Type == "window-change" && c.terminal != nil:
		var size struct{ Columns, Rows, Width, Height uint32 }
		if err := ssh.Unmarshal(r.Payload, &size); err != nil {
			return nil, err
		}

		return nil, c.resize(size.Columns, size.Rows)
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

func (c *channel) setLocale(payload []byte) error {
	var v struct{ Name, Value string }
	if ssh.Unmarshal(payload, &v) != nil || !localeName.MatchString(v.Name) ||
		!plainValue.MatchString(v.Value) || len(c.locale) >= maxVariables {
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

	if plainValue.MatchString(r.Term) {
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

// run runs a program. The client gets all output, then EOF, then the exit status.
func (c *channel) run(ctx context.Context, j *job) {
	defer c.Close()

	run := c.runWithPipes
	if c.terminal != nil {
		run = c.runInTerminal
	}

	status, err := run(ctx, j)
	if err != nil {
		status = notStarted
		_, _ = fmt.Fprintf(c.Stderr(), "muster-agent: %s\r\n", err)
	}

	_ = c.CloseWrite()
	_, _ = c.SendRequest("exit-status", false, ssh.Marshal(struct{ Status uint32 }{uint32(status)}))
}

// runInTerminal runs a job in the channel's pseudo-terminal, and copies its output to the session's recording and then
// to the client. It returns the exit status, or an error if the program could not start.
func (c *channel) runInTerminal(ctx context.Context, j *job) (int, error) {
	t := c.terminal
	defer t.close()

	cmd := c.command(j.command)
	cmd.Stdin = t.slave
	cmd.Stdout = t.slave
	cmd.Stderr = t.slave
	cmd.SysProcAttr.Setctty = true
	if err := cmd.Start(); err != nil {
		return 0, err
	}

	defer context.AfterFunc(ctx, t.close)()

	go c.s.copy(t.master, c) // it ends with the channel
	var wg sync.WaitGroup
	defer wg.Wait()

	wg.Go(func() { c.s.copy(io.MultiWriter(recorder{c.s}, c), &output{t: t}) })
	status := wait(ctx, cmd)

	// Send the output that is already buffered, but don't wait for background jobs. The terminal may be closed by now.
	_ = t.master.SetReadDeadline(time.Now())
	return status, nil
}

// recorder sends output to the recording.
type recorder struct{ s *server }

// Write implements io.Writer.
func (r recorder) Write(p []byte) (int, error) { return len(p), r.s.conn.Send(wire.FrameOutput, p) }

// runWithPipes runs a job without a terminal, and copies its input and output between the channel and pipes. It returns
// the exit status after all output has been sent, or an error if the program could not start. SFTP requests are
// recorded on their way to the server.
func (c *channel) runWithPipes(ctx context.Context, j *job) (int, error) {
	var p pipes
	defer p.close()

	cmd := c.command(j.command)
	var stdin io.WriteCloser
	var stdout, stderr io.Reader
	stderr, cmd.Stderr = p.from() // p.start reports any error in creating the pipes
	if j.sftp {
		// SFTP gets its own descriptors, because a shell profile may print to standard output.
		stdin, stdout, cmd.ExtraFiles = p.forSFTP()
		cmd.Stdout = cmd.Stderr
	} else {
		stdin, cmd.Stdin = p.to()
		stdout, cmd.Stdout = p.from()
	}

	if err := p.start(cmd); err != nil {
		return 0, err
	}

	defer context.AfterFunc(ctx, p.close)()

	go func() { // it ends with the channel
		defer stdin.Close()
		if j.sftp {
			_ = copySFTP(stdin, activityReader{c, c.s}, c.s.record) // an error ends it like EOF
		} else {
			c.s.copy(stdin, c)
		}
	}()

	var wg sync.WaitGroup
	defer wg.Wait()

	wg.Go(func() { c.s.copy(c, stdout) })
	wg.Go(func() { c.s.copy(c.Stderr(), stderr) })
	return wait(ctx, cmd), nil
}
