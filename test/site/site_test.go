package site

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/poll"
)

func sh(t *testing.T, script string) *Process {
	t.Helper()
	p := newProcess("it", filepath.Join(t.TempDir(), "sub", "log"), []string{"GREETING=hello"}, "sh", "-c", script)
	t.Cleanup(func() { p.Kill() })
	return p
}

func start(t *testing.T, p *Process) {
	t.Helper()
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
}

// waitForOutput waits until a process has written a word.
func waitForOutput(t *testing.T, p *Process, word string) {
	t.Helper()
	err := poll.Wait(t.Context(), word, 60*time.Second, func(context.Context) (bool, error) {
		return strings.Contains(p.Tail(), word), nil
	})
	if err != nil {
		t.Fatalf("%v; the output is %q", err, p.Tail())
	}
}

func TestProcessRestarts(t *testing.T) {
	p := sh(t, `trap 'echo bye; exit 0' TERM; echo "$GREETING"; while :; do sleep 0.02; done`)
	if p.Running() || p.Pid() != 0 || p.Stop() != nil {
		t.Error("the process runs before its start")
	}

	start(t, p)
	waitForOutput(t, p, "hello")
	if err := p.Start(); err == nil || !strings.Contains(err.Error(), "it is running") {
		t.Errorf("started twice: %v", err)
	}

	if err := p.Stop(); err != nil || p.Running() {
		t.Errorf("Stop returned %v", err)
	}

	waitForOutput(t, p, "bye")
	first := p.Pid()
	start(t, p)
	if p.Pid() == first {
		t.Error("the second process has the first one's id")
	}

	p.Kill()
	if p.Running() || p.Stop() != nil {
		t.Error("the process runs after Kill")
	}
}

func TestStopReturnsExitStatus(t *testing.T) {
	p := sh(t, `trap 'exit 7' TERM; echo ready; while :; do sleep 0.02; done`)
	start(t, p)
	waitForOutput(t, p, "ready")
	if err := p.Stop(); err == nil || !strings.Contains(err.Error(), "7") {
		t.Errorf("it exited with status 7, and Stop returned %v", err)
	}

	absent := newProcess("absent", filepath.Join(t.TempDir(), "log"), nil, filepath.Join(t.TempDir(), "nothing"))
	if err := absent.Start(); err == nil || !strings.Contains(err.Error(), "start absent") {
		t.Errorf("a program that is not there: %v", err)
	}

	if absent.Running() {
		t.Error("a process that could not start is running")
	}
}

func TestTailReturnsEndOfOutput(t *testing.T) {
	p := sh(t, `i=0; while [ $i -lt 1000 ]; do echo "line $i"; i=$((i+1)); done`)
	start(t, p)
	<-p.Done()
	if tail := p.Tail(); len(tail) > 3000 || !strings.HasSuffix(tail, "line 999\n") {
		t.Errorf("the tail has %d bytes and ends in %q", len(tail), tail[max(0, len(tail)-20):])
	}
}

func TestStartReturnsOutputOfNodeThatExits(t *testing.T) {
	bin := t.TempDir()
	if err := os.WriteFile(filepath.Join(bin, "muster"),
		[]byte("#!/bin/sh\necho no node today \"$@\"\nexit 1\n"), 0o755); err != nil {
		t.Fatal(err)
	}

	s, err := Start(t.Context(), Config{
		Bin:             bin,
		Dir:             t.TempDir(),
		Nodes:           1,
		Bus:             "amqp://broker",
		BusPasswordFile: "/pw",
		Args:            []string{"--more"},
		Debug:           true,
	})
	if err == nil || s != nil {
		t.Fatal("Start succeeded")
	}

	for _, w := range []string{
		"n1 ended",
		"no node today server --name n1 --data ",
		"--bus amqp://broker --bus-password-file /pw",
		"--log-level debug --more",
	} {
		if !strings.Contains(err.Error(), w) {
			t.Errorf("the error is %q, expected %q in it", err, w)
		}
	}
}
