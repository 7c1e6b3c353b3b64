package once

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/sleep"
)

// SupervisorCommand is the subcommand of the agent that calls Supervise.
const SupervisorCommand = "supervise-command"

const (
	killSignal   = syscall.SIGUSR1 // tells a supervisor that a user has killed its command
	startTimeout = 30 * time.Second
	adoptedPoll  = 200 * time.Millisecond
)

// The descriptors of a supervisor. It reads its request from standard input.
const (
	fdReports = 3
	fdLive    = 4
)

// request is what a supervisor is to run.
type request struct {
	Payload json.RawMessage
	Content []byte
	Limit   time.Duration
}

// Supervisors runs each command below a supervisor: a process of its own that outlives the agent. See DESIGN.md.
type Supervisors struct {
	Machine *sys.Machine
	// Arguments follow the directory of the outcomes and the id of the execution in a supervisor's arguments.
	Arguments []string
}

// supervisor is a running supervisor that this process has started.
type supervisor struct {
	process       *os.Process
	input         io.WriteCloser
	reports, live *os.File
	decoder       *json.Decoder // of reports
}

func scopeOf(id string) string { return "muster-command-" + strings.ToLower(id) + ".scope" }

// run runs a command below a new supervisor. If ctx ends first, hasEnded is false and the command continues.
func (s *Supervisors) run(
	ctx context.Context, dir string, t *task, w Work,
) (out wire.ExecutionResult, hasEnded bool) {
	started, err := s.start(dir, t.ID)
	if err != nil {
		return wire.ExecutionResult{Failure: "not run: " + err.Error()}, true
	}

	defer started.close()

	// The grant is used up, so the request is sent even if the agent is stopping.
	_ = json.NewEncoder(started.input).Encode(request{w.Payload, w.Content, t.Limit}) // no result follows a failure
	defer context.AfterFunc(ctx, started.close)()
	defer context.AfterFunc(t.killed, func() { _ = started.process.Signal(killSignal) })()

	go func() { _, _ = io.Copy(w.Live, started.live) }() // it ends with the pipe
	if started.decoder.Decode(&out) == nil {
		return out, true
	}

	if ctx.Err() != nil {
		return out, false
	}

	return s.abandon(ctx, t.ID), true
}

// start starts a supervisor, in a systemd scope if possible. A supervisor does nothing until it has a request, so it is
// safe to try again without a scope.
func (s *Supervisors) start(dir, id string) (*supervisor, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find the agent's program: %w", err)
	}

	if dir, err = filepath.Abs(dir); err != nil {
		return nil, err
	}

	argv := append([]string{self, SupervisorCommand, dir, id}, s.Arguments...)
	if scoped := s.Machine.ScopeCommand(scopeOf(id), "A command of muster run", argv); scoped != nil {
		if started, err := startSupervisor(scoped); err == nil {
			return started, nil
		}
	}

	// Unlike the path, this also works if the file was deleted.
	argv[0] = "/proc/self/exe"
	return startSupervisor(argv)
}

// startSupervisor runs argv, and waits until the supervisor is ready for its request.
func startSupervisor(argv []string) (_ *supervisor, err error) {
	s := &supervisor{}
	defer func() {
		if err != nil {
			s.close()
			err = fmt.Errorf("start the command's supervisor: %w", err)
		}
	}()

	cmd := exec.Command(argv[0], argv[1:]...)
	cmd.Dir = "/"
	cmd.Env = []string{"PATH=" + sys.SearchPath}
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	cmd.ExtraFiles = make([]*os.File, 2)
	err = s.startWithPipes(cmd)
	for _, theirs := range cmd.ExtraFiles {
		_ = theirs.Close() // nothing was written
	}

	if err != nil {
		return nil, err
	}

	go func() { _ = cmd.Wait() }() // the result comes through the pipe
	s.process = cmd.Process
	s.decoder = json.NewDecoder(s.reports)

	// The first report only says that the supervisor is ready.
	_ = s.reports.SetReadDeadline(time.Now().Add(startTimeout)) // pipes support deadlines
	if err := s.decoder.Decode(new(any)); err != nil {
		_ = s.process.Kill() // it may have ended
		return nil, err
	}

	return s, s.reports.SetReadDeadline(time.Time{})
}

// startWithPipes connects s to cmd and starts it. The caller closes cmd.ExtraFiles, also after an error.
func (s *supervisor) startWithPipes(cmd *exec.Cmd) (err error) {
	var reportsErr, liveErr error
	s.reports, cmd.ExtraFiles[0], reportsErr = os.Pipe()
	s.live, cmd.ExtraFiles[1], liveErr = os.Pipe()
	if err := errors.Join(reportsErr, liveErr); err != nil {
		return err
	}

	s.input, err = cmd.StdinPipe()
	if err != nil {
		return err
	}

	return cmd.Start()
}

// close closes the pipes, which may be closed already.
func (s *supervisor) close() {
	_ = s.reports.Close()
	_ = s.live.Close()
	if s.input != nil {
		_ = s.input.Close()
	}
}

// adopt waits for a supervisor that an earlier agent has started, and copies its new output to live. If ctx ends first,
// hasEnded is false.
func (s *Supervisors) adopt(
	ctx context.Context, stored outcomes, t *task, live *lines,
) (out wire.ExecutionResult, hasEnded bool) {
	// The supervisor's pipe for live output has ended with the earlier agent, so follow its file instead.
	output := stored.followOutput(t.ID, live)
	defer output.Close()

	for id := stored.supervisorOf(t.ID); id > 0; id = stored.supervisorOf(t.ID) {
		_, _ = io.Copy(live, output) // the result has the output too
		if t.killed.Err() != nil {
			_ = syscall.Kill(id, killSignal) // it may have ended
		}

		if !sleep.For(ctx, adoptedPoll) {
			return out, false
		}
	}

	if out, ok := stored.get(t.ID); ok {
		return out, true
	}

	return s.abandon(ctx, t.ID), true
}

// abandon stops what is left of a command whose supervisor has ended without a result.
func (s *Supervisors) abandon(ctx context.Context, id string) wire.ExecutionResult {
	s.Machine.StopScope(ctx, scopeOf(id))
	return wire.ExecutionResult{Failure: "interrupted: the process that supervised it has left no result"}
}

// Supervise is the main function of a supervisor. It runs the command that the agent requests on standard input, and
// stores the command's output and result in dir.
func Supervise(ctx context.Context, dir, id string, commands Executor) error {
	if !isValidID(id) {
		return errors.New("the agent starts this command by itself: to run a command, use muster run")
	}

	sys.ResetOOMScore()
	syscall.CloseOnExec(fdReports)
	syscall.CloseOnExec(fdLive)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, killSignal, syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP)
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)

	go func() {
		if <-signals == killSignal {
			stop(errKilled)
		} else {
			stop(errors.New("interrupted: it was stopped on the machine, by a shutdown for example"))
		}
	}()

	stored := outcomes{dir}
	output := stored.createOutput(id)
	defer output.close()

	reports := json.NewEncoder(os.NewFile(fdReports, "reports"))
	if err := reports.Encode("ready"); err != nil {
		return err
	}

	var r request
	if err := json.NewDecoder(os.Stdin).Decode(&r); err != nil {
		return fmt.Errorf("read the request: %w", err)
	}

	ctx, cancel := withLimit(ctx, r.Limit)
	defer cancel()

	output.live = os.NewFile(fdLive, "live")
	out := commands.Execute(ctx, Work{Payload: r.Payload, Content: r.Content, Live: output})
	out.ID = id
	out.Printed = output.size

	// Either way to the agent is enough: the disk may be full, and the agent may have been restarted.
	putErr := stored.put(out)
	if err := reports.Encode(out); err != nil {
		return putErr
	}

	return nil
}
