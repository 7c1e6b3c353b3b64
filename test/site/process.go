package site

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"
)

// Process is a program of a site. Its output goes to a file.
type Process struct {
	Name string
	Log  string // path of the output file
	argv []string
	env  []string

	mu      sync.Mutex
	cmd     *exec.Cmd
	done    chan struct{}
	err     error
	cpuTime time.Duration // of the processes that have ended

	isDetached bool // it keeps running when this process ends
}

// NewProcess returns a program that runs beside a site, such as another system to compare with. Its output is
// appended to logPath.
func NewProcess(name, logPath string, argv ...string) *Process {
	return newProcess(name, logPath, nil, argv...)
}

func newProcess(name, logPath string, env []string, argv ...string) *Process {
	return &Process{Name: name, Log: logPath, argv: argv, env: env}
}

// Start starts the program, or starts it again after it has exited. Its output is appended to p.Log. It is an error if
// the program is still running.
func (p *Process) Start() error {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.cmd != nil {
		select {
		case <-p.done:
		default:
			return fmt.Errorf("%s is running", p.Name)
		}
	}

	if err := os.MkdirAll(filepath.Dir(p.Log), 0o755); err != nil {
		return err
	}

	out, err := os.OpenFile(p.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	defer out.Close()

	cmd := exec.Command(p.argv[0], p.argv[1:]...)
	cmd.Env = append(os.Environ(), p.env...)
	cmd.Stdout = out
	cmd.Stderr = out
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // Ctrl-C in the terminal must reach only this process

	start := StartChild
	if p.isDetached {
		start = (*exec.Cmd).Start
	}

	if err := start(cmd); err != nil {
		return fmt.Errorf("start %s: %w", p.Name, err)
	}

	done := make(chan struct{})
	p.cmd = cmd
	p.done = done
	go func() {
		err := cmd.Wait()
		p.mu.Lock()
		p.err = err
		p.cpuTime += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
		p.mu.Unlock()
		close(done)
	}()

	return nil
}

// StartForTest starts a program and kills it at the end of the test. If the test has failed, it logs the end of the
// program's output.
func StartForTest(t testing.TB, argv ...string) *Process {
	t.Helper()
	p := NewProcess(filepath.Base(argv[0]), filepath.Join(t.TempDir(), "log"), argv...)
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		p.Kill()
		p.CheckPanics(t)
		if t.Failed() {
			t.Logf("== %s\n%s", p.Name, p.Tail())
		}
	})

	return p
}

// Done returns a channel that is closed when the process that was started last has ended.
func (p *Process) Done() <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.done
}

// Pid returns the process id, 0 before the first start.
func (p *Process) Pid() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return 0
	}

	return p.cmd.Process.Pid
}

// Kill ends the process with SIGKILL and waits for it.
func (p *Process) Kill() {
	p.signal(syscall.SIGKILL)
}

// stopLimit bounds how long a process may take to end, also on a busy machine.
const stopLimit = 30 * time.Second

// Stop sends SIGTERM, and kills the process if it has not exited after stopLimit. It returns an error unless the
// process exits with status 0 or was not running.
func (p *Process) Stop() error {
	if !p.Running() {
		return nil // killed by a test, or ended earlier
	}

	p.mu.Lock()
	cmd := p.cmd
	done := p.done
	p.mu.Unlock()
	_ = cmd.Process.Signal(syscall.SIGTERM)
	select {
	case <-done:
	case <-time.After(stopLimit):
		p.Kill()
		return fmt.Errorf("%s did not stop within %s of SIGTERM", p.Name, stopLimit)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	return p.err
}

func (p *Process) signal(sig syscall.Signal) {
	p.mu.Lock()
	cmd := p.cmd
	done := p.done
	p.mu.Unlock()
	if cmd == nil {
		return
	}

	_ = cmd.Process.Signal(sig)
	<-done
}

// Pause stops the process with SIGSTOP until Resume.
func (p *Process) Pause() error { return p.send(syscall.SIGSTOP) }

// Resume continues a process after Pause.
func (p *Process) Resume() error { return p.send(syscall.SIGCONT) }

func (p *Process) send(sig syscall.Signal) error {
	p.mu.Lock()
	defer p.mu.Unlock()

	if p.cmd == nil {
		return fmt.Errorf("%s was not started", p.Name)
	}

	if err := p.cmd.Process.Signal(sig); err != nil {
		return fmt.Errorf("sending %s a signal: %w", p.Name, err)
	}

	return nil
}

// DumpGoroutines makes a running Go program write its goroutines to its output and end. Tests use it on a
// process that hangs.
func (p *Process) DumpGoroutines() {
	if p.Running() {
		p.signal(syscall.SIGQUIT)
	}
}

// Output returns everything that the program has written, or "" if it has not started.
func (p *Process) Output() string {
	b, _ := os.ReadFile(p.Log)
	return string(b)
}

// Tail returns the end of the output, for an error message.
func (p *Process) Tail() string {
	b, _ := os.ReadFile(p.Log)
	if len(b) > 3000 {
		b = b[len(b)-3000:]
	}

	return string(b)
}

// Running reports whether the process was started and has not ended.
func (p *Process) Running() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cmd == nil {
		return false
	}

	select {
	case <-p.done:
		return false
	default:
		return true
	}
}
