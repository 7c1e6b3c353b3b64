package once

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/resource/executables"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

func TestMain(m *testing.M) {
	if len(os.Args) != 5 || os.Args[1] != SupervisorCommand {
		os.Exit(m.Run())
	}

	machine := must(sys.New(sys.Options{Root: os.Args[4]}))
	commands := Commands{executables.New(machine, executables.Options{OwnsProcess: true})}
	must(0, Supervise(context.Background(), os.Args[2], os.Args[3], commands))
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}

	return v
}

// machine is a directory in which a Runner runs one command below a supervisor.
type machine struct {
	*Runner
	t         *testing.T
	root, dir string
	offer     wire.Execution
	stop      func() // returns when Run has
}

const untilGo = "until test -e go; do sleep 0.05; done"

func newMachine(t *testing.T) *machine {
	t.Parallel()
	m := &machine{t: t, root: t.TempDir(), dir: filepath.Join(t.TempDir(), "executions"), stop: func() {}}
	t.Cleanup(func() { m.stop() })
	return m
}

// restart replaces the Runner, as a restart of the agent does.
func (m *machine) restart() {
	m.stop()
	system := must(sys.New(sys.Options{Root: m.root}))
	r := New(Options{
		Log:         slog.New(slog.DiscardHandler),
		Dir:         m.dir,
		Executors:   map[string]Executor{wire.ExecuteCommand: Commands{}},
		Supervisors: &Supervisors{Machine: system, Arguments: []string{m.root}},
		Check:       func(wire.Execution) error { return nil },
		SinceBoot:   func() time.Duration { return 0 },
	})

	ctx, cancel := context.WithCancel(m.t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer system.Close()
		r.Run(ctx)
	}()

	m.Runner = r
	m.stop = func() {
		cancel()
		<-done
	}
}

// start offers a script, and grants its claim.
func (m *machine) start(script string, limit time.Duration) {
	m.restart()
	payload := must(json.Marshal(wire.Command{Argv: []string{"sh", "-c", script}}))
	m.offer = wire.Execution{ID: "A1", Kind: wire.ExecuteCommand, Payload: payload, Limit: limit}
	m.Offer(m.offer)
	m.Grant(wire.Grant{Claim: (<-m.Messages()).Body.(wire.Claim)})
}

// result repeats the offer, and waits for the result. Another claim would mean that the agent has lost the command.
func (m *machine) result() wire.ExecutionResult {
	m.Offer(m.offer)
	for {
		switch body := (<-m.Messages()).Body.(type) {
		case wire.ExecutionResult:
			return body
		case wire.Claim:
			m.t.Fatal("the command was claimed again")
		}
	}
}

// await returns a file of the command once it has a line.
func (m *machine) await(name string) string {
	var text []byte
	poll.Until(m.t, name, func() bool {
		text, _ = os.ReadFile(filepath.Join(m.root, name))
		return strings.HasSuffix(string(text), "\n")
	})

	return strings.TrimSpace(string(text))
}

func (m *machine) finish() { must(0, os.WriteFile(filepath.Join(m.root, "go"), nil, 0o600)) }

func TestCommandSurvivesRestartsAndReportsItsResult(t *testing.T) {
	for _, endsWithoutAgent := range []bool{false, true} {
		t.Run(fmt.Sprint(endsWithoutAgent), func(t *testing.T) {
			m := newMachine(t)
			m.start("echo before; echo once >> ran; "+untilGo+"; echo after; exit 3", time.Minute)
			m.await("ran")
			m.restart()
			m.Offer(m.offer)
			if endsWithoutAgent {
				m.stop()
				m.finish()
				poll.Until(t, "the supervisor's end", func() bool { return m.outcomes.running() == nil })
				m.restart()
			}

			m.finish()
			if got := m.result(); got.Failure != "exit status 3" || got.Output != "before\nafter\n" || m.await("ran") != "once" {
				t.Errorf("the result is %+v", got)
			}
		})
	}
}

func TestLiveOutputResumesWithAWholeLineAfterARestart(t *testing.T) {
	m := newMachine(t)
	m.start("printf 'before\nhunt'; "+untilGo+"; printf 'er2\nafter\n'; sleep 600", time.Minute)
	nextLines := func() string {
		body, _ := (<-m.Messages()).Body.(wire.Lines)
		return body.Text
	}

	nextLines()
	m.restart()
	note := nextLines()
	m.finish()
	if got := nextLines(); !strings.Contains(note, "the agent was restarted") || got != "after\n" {
		t.Errorf("the live output is %q and then %q", note, got)
	}

	m.offer.Kill = true
	if got := m.result(); got.Output != "before\nhunter2\nafter\n" {
		t.Errorf("the result is %+v", got)
	}
}

func TestCommandWithInvalidUTF8AndABackgroundJobEnds(t *testing.T) {
	m := newMachine(t)
	m.start(`printf 'caf\351\n'; sleep 600 & echo $! > job`, time.Minute)
	defer syscall.Kill(must(strconv.Atoi(m.await("job"))), syscall.SIGKILL)
	if got := m.result(); got.Failure != "" || got.Output != "caf\uFFFD\n" {
		t.Errorf("the result is %+v", got)
	}
}

func TestKillAfterRestartStopsEveryProcessAndLetsItCleanUp(t *testing.T) {
	m := newMachine(t)
	m.start(`trap 'echo cleaned up; exit 0' TERM
		(setsid sh -c 'trap "" TERM; echo $$ > escaped; exec sleep 600' &) > /dev/null 2>&1
		sleep 600 & wait`, time.Minute)
	escaped := must(strconv.Atoi(m.await("escaped")))
	m.restart()
	m.offer.Kill = true
	got := m.result()
	if !got.Killed || got.ExitStatus != nil || got.Output != "cleaned up\n" || syscall.Kill(escaped, 0) == nil {
		t.Errorf("the result is %+v, and signaling the daemon returns %v", got, syscall.Kill(escaped, syscall.SIGKILL))
	}
}

func TestLimitAppliesWhileNoAgentRuns(t *testing.T) {
	m := newMachine(t)
	m.start("echo > ran; sleep 600", 2*time.Second)
	m.await("ran")
	m.stop()
	poll.Until(t, "the supervisor's end", func() bool { return m.outcomes.running() == nil })
	m.restart()
	if got := m.result(); got.Failure != "killed: it ran longer than its limit of 2s" {
		t.Errorf("the result is %+v", got)
	}
}

func TestKilledSupervisorIsReportedAsInterrupted(t *testing.T) {
	m := newMachine(t)
	m.start("kill -9 $PPID", time.Minute)
	if got := m.result(); !strings.HasPrefix(got.Failure, "interrupted") {
		t.Errorf("the result is %+v", got)
	}
}

func TestCommandRunsAlthoughNothingCanBeStored(t *testing.T) {
	m := newMachine(t)
	m.dir = "/dev/null/executions"
	m.start("echo freed", time.Minute)
	if got := m.result(); got.Failure != "" || got.Output != "freed\n" {
		t.Errorf("the result is %+v", got)
	}
}

func TestFullOutputIsKeptUpToItsLimit(t *testing.T) {
	m := newMachine(t)
	m.start("head -c 17000000 /dev/zero; echo end", time.Minute)
	got := m.result()
	last := must(m.ReadOutput("A1", wire.MaxFullOutput-10))
	if got.Printed != 17000004 || !strings.HasSuffix(got.Output, "end\n") || len(last) != 10 {
		t.Errorf("%d bytes were printed, and the last part has %d", got.Printed, len(last))
	}

	if _, err := m.ReadOutput("../executions/A1", 0); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("reading a path: %v", err)
	}

	for i := range 2 * maxOutputBytes / wire.MaxFullOutput {
		path := m.outcomes.outputPath(fmt.Sprint(i))
		must(0, errors.Join(os.WriteFile(path, nil, 0o600), os.Truncate(path, wire.MaxFullOutput)))
	}

	m.outcomes.deleteOld()
	if kept := must(filepath.Glob(m.outcomes.outputPath("[0-9]*"))); len(kept) > maxOutputBytes/wire.MaxFullOutput {
		t.Errorf("%d large outputs are kept", len(kept))
	}
}
