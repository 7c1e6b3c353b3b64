package plugin

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/sleep"
)

// SupervisorCommand is the argument with which this program starts itself for each call of a plugin. It must then call
// Supervise.
const SupervisorCommand = "supervise-plugin"

const (
	maxOutput      = 1 << 20 // bytes on each output
	maxProcesses   = 256
	sampleInterval = 20 * time.Millisecond
	// killTimeout bounds the wait for processes that cannot be killed, as on a file system that hangs.
	killTimeout = 10 * time.Second
)

// job is one call of a plugin.
type job struct {
	Argv, Env []string
	Dir       string
	Stdin     []byte
	Timeout   time.Duration
	MemoryMiB int
}

// outcome is the result of a job.
type outcome struct {
	Stdout, Stderr string
	Failure        string // "" if the plugin exited with status 0
	TimedOut       bool
}

// start runs the job in a supervisor, which is a new process of the agent's own binary, and waits for it. A failure of
// the plugin is reported in the outcome. An error means that the supervisor itself failed, in which case start kills
// the processes that it left behind.
func (j job) start(ctx context.Context) (o outcome, err error) {
	// The plugin's processes inherit this variable, by which killOrphans finds them.
	mark := "MUSTER_CALL=" + rand.Text()
	j.Env = append(j.Env, mark)
	input, err := json.Marshal(j)
	if err != nil {
		return o, err
	}

	// The supervisor enforces j.Timeout itself. This longer one is for a supervisor that hangs.
	ctx, cancel := context.WithTimeout(ctx, j.Timeout+2*killTimeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, "/proc/self/exe", SupervisorCommand)
	cmd.Args[0] = "muster-agent"
	cmd.Env = []string{"GOMAXPROCS=2"}
	cmd.Stdin = bytes.NewReader(input)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGTERM}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = killTimeout
	runtime.LockOSThread() // the parent-death signal belongs to the thread
	defer runtime.UnlockOSThread()

	output, err := cmd.Output()
	if err != nil {
		if cmd.Process != nil {
			killOrphans(cmd.Process.Pid, mark)
		}

		o.TimedOut = errors.Is(ctx.Err(), context.DeadlineExceeded)
		return o, fmt.Errorf("its supervisor failed: %w", err)
	}

	return o, json.Unmarshal(output, &o)
}

// Supervise is the main function of the supervisor process. It reads a job from stdin, runs the plugin within the job's
// limits, and writes the outcome to stdout. It needs its own process, because it adopts the plugin's orphans and kills
// all its descendants before it returns.
func Supervise(ctx context.Context, stdin io.Reader, stdout io.Writer) error {
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGTERM)
	defer stop()

	var j job
	if err := json.NewDecoder(stdin).Decode(&j); err != nil {
		return err
	}

	if err := errors.Join(unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0),
		unix.Setrlimit(unix.RLIMIT_CORE, &unix.Rlimit{})); err != nil {
		return err
	}

	_ = os.WriteFile("/proc/self/oom_score_adj", []byte("1000"), 0) // the plugin inherits it; some containers forbid it
	m, err := sys.New(sys.Options{})
	if err != nil {
		return err
	}

	return json.NewEncoder(stdout).Encode(j.run(ctx, m))
}

// run executes the plugin inside the supervisor process. It stops the plugin if it exceeds its limit for time, memory,
// processes or output, and kills all its descendants before returning. The outcome has standard output only after a
// success.
func (j job) run(ctx context.Context, m *sys.Machine) outcome {
	errTimeout := fmt.Errorf("it took longer than %s", j.Timeout)
	ctx, cancel := context.WithTimeoutCause(ctx, j.Timeout, errTimeout)
	defer cancel()

	ctx, stop := context.WithCancelCause(ctx)
	var tree processTree
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := j.monitor(ctx, &tree); !errors.Is(err, context.Canceled) {
			stop(err)
			tree.kill()
		}
	})

	r, err := m.Run(ctx, sys.Command{
		Argv:    j.Argv,
		Env:     j.Env,
		Dir:     j.Dir,
		Stdin:   j.Stdin,
		Limit:   maxOutput,
		OnLimit: func() { stop(fmt.Errorf("it printed more than %d MiB", maxOutput>>20)) },
	})

	exceeded := context.Cause(ctx) // read it before stop sets a cause
	stop(nil)
	wg.Wait()
	tree.reap()
	switch {
	case exceeded != nil:
		return outcome{Failure: exceeded.Error() + ", and was stopped", TimedOut: errors.Is(exceeded, errTimeout)}
	case err != nil:
		return outcome{Failure: err.Error()}
	case r.ExitCode != 0:
		// A status of 128+N stands for signal N. For other statuses, the name is empty.
		failure := fmt.Sprintf("it exited with status %d %s", r.ExitCode, unix.SignalName(syscall.Signal(r.ExitCode-128)))
		return outcome{Failure: strings.TrimSpace(failure), Stderr: r.Stderr + r.Advice}
	}

	return outcome{Stdout: r.Stdout}
}

// monitor returns an error when the processes exceed a limit, or the cause when ctx ends.
func (j job) monitor(ctx context.Context, tree *processTree) error {
	for sleep.For(ctx, sampleInterval) {
		switch processes, kib := tree.usage(); {
		case processes > maxProcesses:
			return fmt.Errorf("it ran more than %d processes", maxProcesses)
		case kib > j.MemoryMiB<<10:
			return fmt.Errorf("it used more than %d MiB of memory", j.MemoryMiB)
		}
	}

	return context.Cause(ctx)
}
