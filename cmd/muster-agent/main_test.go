package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/agenttest"
	"github.com/muster-hq/muster/agent/once"
	"github.com/muster-hq/muster/agent/plugin"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
)

// runAsAgent is the environment variable that makes the test binary run the agent as a real process.
const runAsAgent = "MUSTER_TEST_AS_AGENT"

func TestMain(m *testing.M) {
	// Plugins and commands run below a copy of the agent.
	isSupervisor := slices.Contains(os.Args, plugin.SupervisorCommand) || slices.Contains(os.Args, once.SupervisorCommand)
	isGuard := len(os.Args) > 1 && os.Args[1] == "guard"
	if os.Getenv(runAsAgent) != "" || isSupervisor || isGuard {
		os.Exit(command(context.Background(), os.Args[1:], os.Stdout, os.Stderr))
	}

	testenv.Parallel(4)
	os.Exit(m.Run())
}

// process is one running agent.
type process struct {
	t    testing.TB
	cmd  *exec.Cmd
	out  *buffer
	done chan struct{}
	once sync.Once
}

// buffer is a bytes.Buffer for concurrent use.
type buffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

func start(t testing.TB, args ...string) *process {
	t.Helper()
	exe, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	return startBinary(t, exe, args...)
}

func startBinary(t testing.TB, exe string, args ...string) *process {
	t.Helper()
	p := &process{t: t, cmd: exec.Command(exe, args...), out: &buffer{}, done: make(chan struct{})}
	p.cmd.Env = append(os.Environ(), runAsAgent+"=1")
	p.cmd.Stderr = p.out
	p.cmd.Stdout = p.out
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}

	go func() {
		_ = p.cmd.Wait()
		close(p.done)
	}()

	t.Cleanup(func() {
		p.end(syscall.SIGKILL)
		if t.Failed() {
			t.Logf("the agent said:\n%s", p.out)
		}
	})

	return p
}

// end sends a signal and waits for the exit status, which is -1 if a signal ended the process.
func (p *process) end(sig syscall.Signal) int {
	p.once.Do(func() { _ = p.cmd.Process.Signal(sig) })
	<-p.done
	return p.cmd.ProcessState.ExitCode()
}

func run(t *testing.T, args ...string) (code int, stdout, stderr string) {
	t.Helper()
	var out, errs bytes.Buffer
	code = command(context.Background(), args, &out, &errs)
	return code, out.String(), errs.String()
}

func TestCommandLine(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(file, []byte("muster-enroll-1.nonsense"), 0o600); err != nil {
		t.Fatal(err)
	}

	state := t.TempDir()
	bus := "amqp://127.0.0.1:1"
	for name, c := range map[string]struct {
		args []string
		code int
		text string // in what is printed
	}{
		"nothing":            {nil, 64, "for the first time, as root"},
		"help":               {[]string{"--help"}, 0, "--token-file"},
		"help of run":        {[]string{"run", "--help"}, 0, "repeat it for each node"},
		"version":            {[]string{"--version"}, 0, "muster-agent "},
		"an unknown command": {[]string{"walk"}, 64, `unknown command "walk"`},
		"an unknown flag":    {[]string{"run", "--fast"}, 64, "-fast"},
		"a stray argument":   {[]string{"run", "now"}, 64, `takes no argument "now"`},
		"no bus":             {[]string{"run", "--state", state}, 64, "--bus is missing"},
		"no token": {
			[]string{"run", "--bus", bus, "--state", state},
			64,
			"pass an enrollment token with --token-file",
		},
		"no token file": {
			[]string{"run", "--bus", bus, "--state", state, "--token-file", file + "x"},
			1,
			"no such file",
		},
		"a bad token": {
			[]string{"run", "--bus", bus, "--state", state, "--token-file", file},
			1,
			"--token-file " + file,
		},
		"no root": {
			[]string{"run", "--bus", bus, "--state", state, "--root", file},
			1,
			"is not a directory and cannot be created",
		},
		"state is a file":           {[]string{"run", "--bus", bus, "--state", file}, 1, "state directory"},
		"simulation without a root": {[]string{"run", "--bus", bus, "--simulate"}, 64, "--simulate needs --root"},
		"a period too short":        {[]string{"run", "--bus", bus, "--check-interval", "1ms"}, 64, "at least 1s"},
		"status, not enrolled": {
			[]string{"status", "--state", state},
			0,
			"start the agent with --token-file or --discover",
		},
		"status as json":      {[]string{"status", "--state", state, "-o", "json"}, 0, `"member": false`},
		"status in ink":       {[]string{"status", "-o", "ink"}, 64, "use table or json"},
		"status of a journal": {[]string{"status", "--state", "/proc/self/nothing"}, 0, "holds no enrolled agent"},
	} {
		t.Run(name, func(t *testing.T) {
			code, stdout, stderr := run(t, c.args...)
			if code != c.code || !strings.Contains(stdout+stderr, c.text) {
				t.Errorf("status %d, want %d; printed:\n%s%s", code, c.code, stdout, stderr)
			}
		})
	}
}

func TestExitStatusWhenRefusedOrInUse(t *testing.T) {
	t.Parallel()
	o := agenttest.Start(t)
	o.RefuseEnrollments("the token was used up on 2026-01-01: ask for a new one")
	state := t.TempDir()
	args := []string{"run", "--bus", o.URL, "--token-file", o.TokenFile(), "--state", state}
	p := start(t, args...)
	<-p.done
	if code := p.cmd.ProcessState.ExitCode(); code != 1 ||
		!strings.Contains(p.out.String(), "refused: the token was used up on 2026-01-01") {
		t.Fatalf("status %d", code)
	}

	o.RefuseEnrollments("")
	p = start(t, args...)
	o.WaitForAgent()
	second := start(t, args...)
	<-second.done
	if code := second.cmd.ProcessState.ExitCode(); code != 1 ||
		!strings.Contains(second.out.String(), "in use by another agent") {
		t.Errorf("a second agent on the same directory ended with %d: %s", code, second.out)
	}

	poll.Until(t, "a heartbeat", func() bool { return len(o.Presence()) > 0 })
	if code := p.end(syscall.SIGTERM); code != 0 {
		t.Errorf("SIGTERM ended the agent with %d", code)
	}

	poll.Until(t, "the goodbye", func() bool {
		ps := o.Presence()
		return ps[len(ps)-1].Stopping
	})

	code, stdout, _ := run(t, "status", "--state", state)
	if code != 0 || !strings.Contains(stdout, "Acme") || !strings.Contains(stdout, o.WaitForAgent()) {
		t.Errorf("status: %d %s", code, stdout)
	}

	for _, name := range []string{"keys.json", "identity.json", "journal", "ca.pem"} {
		info, err := os.Stat(filepath.Join(state, name))
		if err != nil || info.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v; want mode 0600", name, info, err)
		}
	}

	if strings.Contains(p.out.String(), fmt.Sprintf("%x", o.Token.Seed)) ||
		strings.Contains(p.out.String(), o.Token.String()) {
		t.Error("the token is in the log")
	}

	// The token file is no longer needed.
	start(t, "run", "--bus", o.URL, "--token-file", "/nowhere", "--state", state)
	n := len(o.Presence())
	poll.Until(t, "a heartbeat of the second start", func() bool { return len(o.Presence()) > n })
}

// TestAgentsSpreadOverTheBusAddresses starts agents with the same list.
func TestAgentsSpreadOverTheBusAddresses(t *testing.T) {
	t.Parallel()
	first := map[string]bool{}
	for range 200 {
		f := runFlags{urls: list{"amqps://a", "amqps://b", "amqps://c"}, state: "x", interval: time.Second, step: time.Second}
		if err := f.check(); err != nil {
			t.Fatal(err)
		}

		first[f.urls[0]] = true
	}

	if len(first) != 3 {
		t.Errorf("200 agents began with %v only", first)
	}
}
