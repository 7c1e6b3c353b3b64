// Package upgrade replaces the binary of the running agent. The new binary first runs on trial, as a child of the old
// one, and is installed only after it has exchanged encrypted messages with the cluster. So a failure, a crash or a
// reboot leaves nothing to undo. If the new binary keeps crashing afterward, the old one returns.
package upgrade

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"

	"github.com/muster-hq/muster/internal/atomicfile"
)

// All versions of the agent agree on these. A binary that finds trialVariable in its environment starts as usual,
// prints passedLine once the cluster has responded to it, and exits with status 0.
const (
	trialVariable = "MUSTER_AGENT_TRIAL"
	passedLine    = "muster-agent: the cluster has responded in the trial"
)

// running is the binary of this process, even after its file was replaced.
const running = "/proc/self/exe"

// Binary is the program file of this process. It is not safe for concurrent use.
type Binary struct {
	path     string
	stateDir string
	digest   string        // "" until it is needed
	trial    time.Duration // of the staged binary
	failure  error         // of the last trial
}

// Open returns the binary of this process, whose agent uses stateDir.
func Open(stateDir string) (*Binary, error) {
	path, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("find the agent's binary: %w", err)
	}

	return &Binary{path: path, stateDir: stateDir}, nil
}

// OnTrial reports whether this process is the new binary of an upgrade, which must not run orders.
func OnTrial() bool { return os.Getenv(trialVariable) != "" }

// Pass reports to the old binary that the cluster has responded. The process must exit afterwards.
func Pass() { fmt.Println(passedLine) }

// staged returns the path of the new binary. It is beside the old one, so that a rename can replace that.
func (b *Binary) staged() string {
	return filepath.Join(filepath.Dir(b.path), "."+filepath.Base(b.path)+".new")
}

// Has reports whether the running binary has this SHA-256.
func (b *Binary) Has(digest string) bool {
	if b.digest == "" {
		b.digest, _ = digestOf(running) // an unreadable binary matches no digest
	}

	return b.digest == digest
}

// digestOf returns the SHA-256 of a file in hexadecimal.
func digestOf(path string) (string, error) {
	f, err := os.Open(path)
	if err != nil {
		return "", err
	}
	defer f.Close()

	sum := sha256.New()
	if _, err := io.Copy(sum, f); err != nil {
		return "", err
	}

	return hex.EncodeToString(sum.Sum(nil)), nil
}

// Stage writes a new binary next to the running one, for Switch. trial is how long it may wait for the cluster.
func (b *Binary) Stage(data []byte, trial time.Duration) error {
	b.trial = trial
	b.failure = nil
	ResetCrashes(b.stateDir)
	b.deleteStaged()
	syscall.ForkLock.RLock() // a file cannot be executed while a forked child has it open for writing
	defer syscall.ForkLock.RUnlock()

	if err := b.writeStaged(data); err != nil {
		b.deleteStaged()
		return fmt.Errorf("it cannot be stored; make %s writable and free space there, or upgrade the package: %w",
			filepath.Dir(b.path), err)
	}

	return nil
}

func (b *Binary) writeStaged(data []byte) error {
	f, err := os.OpenFile(b.staged(), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o700)
	if err != nil {
		return err
	}

	_, err = f.Write(data)
	return errors.Join(err, f.Chmod(0o755), f.Sync(), f.Close())
}

func (b *Binary) deleteStaged() { _ = os.Remove(b.staged()) } // usually there is none

// Abandon deletes what an unsuccessful upgrade has left, and returns why it failed.
func (b *Binary) Abandon() error {
	b.deleteStaged()
	switch {
	case b.failure != nil:
		return b.failure
	case len(b.recentStarts(time.Now())) >= maxStarts:
		return errors.New("it kept crashing after its trial; the agent's log on the host has the cause")
	}

	return errors.New("the agent or the machine was restarted during its trial; order the upgrade again")
}

// Switch tries the staged binary, installs it, and replaces this process with it. It returns only if that fails.
// The caller must have closed the state directory. The output of the trial is copied to log.
func (b *Binary) Switch(ctx context.Context, log io.Writer) error {
	defer b.deleteStaged()
	if b.failure = b.try(ctx, log); b.failure == nil {
		b.failure = b.install()
	}

	return b.failure
}

// try tests the new agent binary that Stage has written, before it replaces the old one. It runs the binary as a child
// with the arguments of this process. It returns nil only if the binary reports that the cluster has responded, and
// exits cleanly within b.trial. The binary's standard error is copied to log, and an excerpt is added to the error.
func (b *Binary) try(ctx context.Context, log io.Writer) error {
	ctx, cancel := context.WithTimeout(ctx, b.trial)
	defer cancel()

	var stdout, stderr excerpt
	cmd := exec.CommandContext(ctx, b.staged(), os.Args[1:]...)
	cmd.Env = append(os.Environ(), trialVariable+"=1", "NOTIFY_SOCKET=") // systemd supervises only this process
	cmd.Stdout = &stdout
	cmd.Stderr = io.MultiWriter(&stderr, log)
	cmd.WaitDelay = 10 * time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	runtime.LockOSThread() // Pdeathsig is sent when the thread ends
	defer runtime.UnlockOSThread()

	if err := cmd.Start(); err != nil {
		return fmt.Errorf("it cannot be executed: %w", err)
	}

	err := cmd.Wait()
	_ = cmd.Cancel() // kill any children that it left, which may hold the lock of the state directory
	switch {
	case errors.Is(ctx.Err(), context.DeadlineExceeded):
		err = fmt.Errorf("it could not exchange messages with the cluster within %s", b.trial)
	case ctx.Err() != nil:
		return ctx.Err()
	case err != nil:
		err = fmt.Errorf("it failed in its trial: %w", err)
	case !strings.Contains(stdout.String(), passedLine):
		err = errors.New("it exited without a response from the cluster")
	}

	if text := stderr.String(); err != nil && text != "" {
		return fmt.Errorf("%w; it printed: %s", err, text)
	}

	return err
}

// install moves the staged binary to the path of the running one, and executes it.
func (b *Binary) install() error {
	self, _ := os.Stat(running)
	if installed, err := os.Stat(b.path); err != nil || !os.SameFile(self, installed) {
		return fmt.Errorf(
			"%s was replaced or removed since the agent started; restart the agent, then order the upgrade again", b.path)
	}

	if err := b.keepPrevious(); err != nil {
		return fmt.Errorf("the old binary cannot be kept as a fallback: %w", err)
	}

	if err := os.Rename(b.staged(), b.path); err != nil {
		return fmt.Errorf("it cannot replace the old binary: %w", err)
	}

	_ = atomicfile.SyncDir(filepath.Dir(b.path)) // at worst, a power failure brings the old binary back
	return fmt.Errorf("it was installed but not started; restart the agent: %w",
		syscall.Exec(b.path, os.Args, os.Environ()))
}

// excerpt keeps the beginning and the end of an output. A panic prints its cause first, and a log prints it last.
type excerpt struct {
	head, tail []byte
	gap        string
}

// Write implements io.Writer.
func (e *excerpt) Write(p []byte) (int, error) {
	const size = 500
	n := min(len(p), size-len(e.head))
	e.head = append(e.head, p[:n]...)
	e.tail = append(e.tail, p[n:]...)
	if len(e.tail) > size {
		e.tail = e.tail[len(e.tail)-size:]
		e.gap = " … "
	}

	return len(p), nil
}

// String returns the excerpt as one line.
func (e *excerpt) String() string {
	return strings.Join(strings.Fields(string(e.head)+e.gap+string(e.tail)), " ")
}
