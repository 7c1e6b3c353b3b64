package sys

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hq/muster/internal/redact"
	"github.com/muster-hq/muster/internal/sleep"
)

// SearchPath is where programs named without a slash are searched.
const SearchPath = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"

const (
	defaultLimit = 64 << 10
	// outputTimeout is how long output is read after the program has ended: a background process may keep the
	// pipe open forever.
	outputTimeout = 2 * time.Second
	// textBusyTimeout bounds the retries while the program's file is open for writing (ETXTBSY). This happens
	// right after it was written if another thread forks.
	textBusyTimeout = 2 * time.Second
	textBusyRetry   = 20 * time.Millisecond
)

// Credential is the user and groups that a command runs as.
type Credential struct {
	UID, GID uint32
	Groups   []uint32
}

// Command is a program to run. No shell is involved.
type Command struct {
	// Argv[0] without a slash is searched in SearchPath on the machine, even if it is confined; an absolute
	// path is below the root.
	Argv []string
	// Dir is the working directory below the root; "" is the root.
	Dir string
	// Env holds NAME=value pairs, which are added to PATH and LC_ALL and override them.
	Env   []string
	Stdin []byte
	As    *Credential
	// Script, unless it is empty, can be read at ScriptPath. Unlike arguments, other users cannot see it.
	Script string
	// Limit is how many bytes of each output are kept, half from the beginning and half from the end; 0 means
	// 64 KiB.
	Limit int
	// Output receives standard output in place of the Result, unless it is nil.
	Output *os.File
	// Live also receives both outputs while the program runs, unless it is nil. The Result then has both in Stdout.
	Live io.Writer
	// OnLimit is called, unless it is nil, whenever the program prints beyond Limit.
	OnLimit func()
	// Grace is the time between SIGTERM and SIGKILL when ctx ends; 0 kills at once.
	Grace time.Duration
	// OutlivesAgent lets the program continue if the agent dies or its unit is stopped, for programs that must not
	// be killed. Other programs are killed with the agent, and the service manager kills their children.
	OutlivesAgent bool
	// Supervises sends the program SIGTERM instead of SIGKILL if the agent dies, so that it can stop its descendants.
	Supervises bool
	// StartsDaemons lets the processes that still run when the program has ended outlive the agent's unit.
	StartsDaemons bool
	// OwnsProcess says that this process exists only to run the program. When ctx ends, every descendant of the program
	// is then stopped instead of its process group, and Run returns only when they are gone.
	OwnsProcess bool
	// Verify protects root from a program with an absolute path that unprivileged users can change: it runs from a copy,
	// and only if its SHA-256 is Digest.
	Verify bool
	Digest string
}

// Result is the outcome of a program.
type Result struct {
	ExitCode       int // 128 + signal number when a signal ended it
	Stdout, Stderr string
	Truncated      bool
	Advice         string // what to do if the program failed because of its line ends
}

// Run runs a program in its own process group and waits for it. A non-zero exit status is not an error. If ctx ends,
// the group is killed and the error wraps the context's cause. The Result then holds the output so far.
func (m *Machine) Run(ctx context.Context, c Command) (Result, error) {
	if len(c.Argv) == 0 || c.Argv[0] == "" {
		return Result{}, errors.New("no program to run: argv is empty")
	}

	if err := m.checkHook(OpExec, c.Argv[0]); err != nil {
		return Result{}, err
	}

	program, err := m.program(c.Argv[0])
	if err != nil {
		return Result{}, err
	}

	// Root must not run a file that other users can change. Such a program runs from a private copy with a verified
	// digest.
	if c.Verify && filepath.IsAbs(c.Argv[0]) && c.As == nil && os.Geteuid() == 0 {
		private, err := m.copyIfExposed(c.Argv[0], c.Digest)
		if err != nil {
			return Result{}, fmt.Errorf("%s was not run: %w", c.Argv[0], err)
		}

		if private != nil {
			defer private.Close()
			program = private.Name()
		}
	}

	if c.Dir != "" && !m.isDir(c.Dir) {
		return Result{}, fmt.Errorf("the working directory %s does not exist on this machine: %w", c.Dir, fs.ErrNotExist)
	}

	if !c.OutlivesAgent {
		// The kernel kills the program when the thread that forked it ends, so that thread must be kept.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
	}

	return m.runWhenNotBusy(ctx, c, program)
}

// runWhenNotBusy calls run, and retries for up to textBusyTimeout while the program's file is open for writing.
func (m *Machine) runWhenNotBusy(ctx context.Context, c Command, program string) (Result, error) {
	deadline := time.Now().Add(textBusyTimeout)
	for {
		result, err := m.run(ctx, c, program)
		if !errors.Is(err, syscall.ETXTBSY) || time.Now().After(deadline) {
			return result, err
		}

		if !sleep.For(ctx, textBusyRetry) {
			return result, err
		}
	}
}

// run makes one attempt to start the executable at the host path program, waits for it, and collects its output. A
// non-zero exit status is part of the result. An error means that the program could not be started or was stopped
// because ctx ended.
func (m *Machine) run(ctx context.Context, c Command, program string) (Result, error) {
	stdout, err := newOutput(c)
	if err != nil {
		return Result{}, err
	}

	defer stdout.close()

	stderr, err := newOutput(c)
	if err != nil {
		return Result{}, err
	}

	defer stderr.close()

	if c.OwnsProcess {
		if err := AdoptOrphans(); err != nil {
			return Result{}, fmt.Errorf("keep track of the processes of %s: %w", c.Argv[0], err)
		}
	}

	cmd := m.newCmd(ctx, c, program)
	cmd.Stdout = cmp.Or(c.Output, stdout.file)
	cmd.Stderr = stderr.file
	if c.Live != nil {
		cmd.Stderr = cmd.Stdout // one pipe keeps both outputs in order
	}

	// Note the agent's processes now, to recognize the daemons that the program leaves behind.
	var before []string
	if c.StartsDaemons {
		before = m.unitProcesses()
	}

	if c.Script != "" {
		script, err := openScript(c.Script)
		if err != nil {
			return Result{}, err
		}

		defer script.Close()
		cmd.ExtraFiles = []*os.File{script} // descriptor 3, which is ScriptPath
	}

	if err := cmd.Start(); err != nil {
		if advice := startAdvice(program, err); advice != "" {
			return Result{}, fmt.Errorf("start %s: %s (%w)", c.Argv[0], advice, err)
		}

		return Result{}, fmt.Errorf("start %s: %w", c.Argv[0], err)
	}

	code, err := waitForProgram(ctx, cmd, c)
	readers := m.finishOutputs(stdout, stderr)

	// Move those daemons out of the agent's systemd service, so that they survive when the agent stops.
	if len(before) > 0 {
		m.releaseDaemons(context.WithoutCancel(ctx), program, before, readers)
	}

	result := Result{
		ExitCode:  code,
		Stdout:    stdout.String(),
		Stderr:    stderr.String(),
		Truncated: stdout.truncated() || stderr.truncated(),
	}

	if result.ExitCode != 0 {
		result.Advice = lineEndAdvice(program)
	}

	return result, err
}

// waitForProgram waits for a started program, and returns its exit status and the error for Run.
func waitForProgram(ctx context.Context, cmd *exec.Cmd, c Command) (int, error) {
	if c.OwnsProcess {
		defer cmd.Process.Release() //nolint:errcheck // it only closes a descriptor
		return waitForTree(ctx, cmd.Process.Pid, c.Grace)
	}

	err := cmd.Wait()
	code := exitCode(cmd.ProcessState)
	return code, runError(ctx, c.Argv[0], code, err)
}

// newCmd prepares the process for c, except for its outputs and its script.
func (m *Machine) newCmd(ctx context.Context, c Command, program string) *exec.Cmd {
	argv := append([]string{program}, c.Argv[1:]...)
	attr := &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	if c.Supervises {
		attr.Pdeathsig = syscall.SIGTERM
	}

	if c.OutlivesAgent {
		argv = m.InScope(ctx, argv)
		attr = &syscall.SysProcAttr{Setsid: true}
	}

	if c.As != nil {
		attr.Credential = &syscall.Credential{Uid: c.As.UID, Gid: c.As.GID, Groups: c.As.Groups}
	}

	if c.OwnsProcess {
		ctx = context.WithoutCancel(ctx) // waitForTree stops the program
	}

	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Dir = m.HostPath(c.Dir)
	cmd.Env = append([]string{"PATH=" + SearchPath, "LC_ALL=C.UTF-8"}, c.Env...)
	cmd.SysProcAttr = attr
	cmd.WaitDelay = outputTimeout + c.Grace
	cmd.Cancel = func() error { return killGroup(cmd.Process.Pid, c.Grace) }

	// A nil Stdin is /dev/null, which needs no goroutine.
	if c.Stdin != nil {
		cmd.Stdin = bytes.NewReader(c.Stdin)
	}

	return cmd
}

func exitCode(state *os.ProcessState) int { return shellStatus(state.Sys().(syscall.WaitStatus)) }

// shellStatus returns the exit status as a shell reports it: 128 plus the signal number if a signal ended the process.
func shellStatus(status syscall.WaitStatus) int {
	if status.Signaled() {
		return 128 + int(status.Signal())
	}

	return status.ExitStatus()
}

// runError converts the error of exec.Cmd.Wait to the error of Run.
func runError(ctx context.Context, name string, code int, waitErr error) error {
	switch {
	case ctx.Err() != nil && code != 0:
		return fmt.Errorf("%s was stopped: %w", name, context.Cause(ctx))
	case waitErr == nil, errors.As(waitErr, new(*exec.ExitError)), errors.Is(waitErr, exec.ErrWaitDelay):
		return nil
	case ctx.Err() != nil:
		return nil //nolint:nilerr // the program succeeded before it could be killed
	}

	return fmt.Errorf("run %s: %w", name, waitErr)
}

func killGroup(pid int, grace time.Duration) error {
	if grace > 0 {
		// After WaitDelay os/exec kills the program.
		return syscall.Kill(-pid, syscall.SIGTERM)
	}

	return syscall.Kill(-pid, syscall.SIGKILL)
}

// missingProgramError is the name of a program that is not in SearchPath.
type missingProgramError string

func (e missingProgramError) Error() string {
	return "the program " + string(e) + " is not installed on this machine: install the package that provides it"
}

func (missingProgramError) Unwrap() error { return fs.ErrNotExist }

// program returns the host path of an executable. A name without a slash is searched in SearchPath on the host. Any
// other name must be an absolute path below the root, and links are followed only within the root. If the program is
// missing, the error wraps fs.ErrNotExist.
func (m *Machine) program(name string) (string, error) {
	if !strings.Contains(name, "/") {
		if path, err := FindProgram(name); path != "" || err != nil {
			return path, err
		}

		return "", missingProgramError(name)
	}

	if err := CheckPath(name); err != nil {
		return "", fmt.Errorf("the program to run: %w", err)
	}

	info, err := m.stat(name)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return "", fmt.Errorf("%s does not exist on this machine: %w", name, fs.ErrNotExist)
	case err != nil:
		return "", fmt.Errorf("the program to run: %w", err)
	case !info.Mode().IsRegular():
		return "", fmt.Errorf("%s is not a regular file and cannot be run", name)
	case info.Mode()&0o111 == 0:
		return "", fmt.Errorf("%s is not executable; set its mode to 755 or similar", name)
	}

	return m.HostPath(name), nil
}

// headTail keeps the first and the last limit/2 bytes written to it. It is not safe for concurrent use.
type headTail struct {
	limit int
	head  []byte
	tail  []byte // a ring once it is full
	next  int
	total int

	onLimit func() // may be nil
}

// Write implements io.Writer and never fails. It fills the head first. All later bytes go to the tail, where the newest
// overwrite the oldest.
func (h *headTail) Write(p []byte) (int, error) {
	n := len(p)
	h.total += n
	if h.total > h.limit && h.onLimit != nil {
		h.onLimit()
	}

	half := h.limit / 2
	if room := half - len(h.head); room > 0 {
		take := min(room, len(p))
		h.head = append(h.head, p[:take]...)
		p = p[take:]
	}

	// Only the last bytes of p can end up in the tail, which grows until it is full and is then used as a ring.
	if len(p) > half {
		p = p[len(p)-half:]
	}

	for len(p) > 0 {
		if len(h.tail) < half {
			take := min(half-len(h.tail), len(p))
			h.tail = append(h.tail, p[:take]...)
			p = p[take:]
			continue
		}

		take := copy(h.tail[h.next:], p)
		h.next = (h.next + take) % half
		p = p[take:]
	}

	return n, nil
}

func (h *headTail) truncated() bool { return h.total > len(h.head)+len(h.tail) }

// String returns the kept output, with a note in place of the omitted part.
func (h *headTail) String() string {
	var b strings.Builder
	b.Write(h.head)
	if h.truncated() {
		b.WriteString("\n" + redact.GapLine(h.total-len(h.head)-len(h.tail)))
	}

	b.Write(h.tail[h.next:])
	b.Write(h.tail[:h.next])
	return strings.ToValidUTF8(b.String(), "\uFFFD")
}
