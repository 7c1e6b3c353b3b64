package agent

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"syscall"
	"testing"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

// FakeDisk is a real disk until callsLeft calls were made. Every later call fails, as if the process had been
// killed. If torn is set, the last write leaves half of its bytes.
type FakeDisk struct {
	journal.OS
	mu        sync.Mutex
	callsLeft int
	torn      bool
	full      bool // fails for now and stores nothing
}

var errDead = errors.New("fake: killed")

func (d *FakeDisk) countCall() (last bool, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.full {
		return false, fmt.Errorf("fake: %w", syscall.ENOSPC)
	}

	d.callsLeft--
	if d.callsLeft < 0 {
		return d.callsLeft == -1, errDead
	}

	return false, nil
}

func (d *FakeDisk) setFull(full bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.full = full
}

func (d *FakeDisk) OpenAppend(name string) (journal.File, error) {
	f, err := d.OS.OpenAppend(name)
	return &fakeFile{File: f, d: d}, err
}

type fakeFile struct {
	journal.File
	d *FakeDisk
}

func (f *fakeFile) Write(p []byte) (int, error) {
	last, err := f.d.countCall()
	if err == nil {
		return f.File.Write(p)
	}

	if last && f.d.torn {
		n, _ := f.File.Write(p[:len(p)/2])
		return n, err
	}

	return 0, err
}

func (f *fakeFile) Sync() error {
	f.d.mu.Lock()
	full := f.d.full // nothing to sync: the write failed and was undone
	f.d.mu.Unlock()
	if full {
		return nil
	}

	if _, err := f.d.countCall(); err != nil {
		return err
	}

	return f.File.Sync()
}

func (f *fakeFile) Truncate(size int64) error {
	f.d.mu.Lock()
	dead := f.d.callsLeft < 0
	f.d.mu.Unlock()
	if dead {
		return errDead
	}

	return f.File.Truncate(size)
}

// twentySteps returns ten files and ten scripts that append a line.
func twentySteps() []wire.Step {
	var steps []wire.Step
	for i := range 10 {
		steps = append(steps, watched(apply("files", fmt.Sprintf("/etc/%d", i), "1")),
			act("files", fmt.Sprintf("/line/%d", i), "run"))
	}

	steps[18] = wire.Step{
		Type:     "services",
		Resource: "nginx",
		Verb:     wire.VerbApply,
		Want:     []byte(`{"running":true}`),
		Restart:  []int{0, 2, 16},
	}

	return steps
}

// The agent is killed at every write and sync of its journal: before the write, in the middle of it, and after
// it. No script may run twice, every step must be reported, and only an action that had started may be reported
// as interrupted.
func TestKilledAtEveryWrite(t *testing.T) {
	t.Parallel()
	probe := newTestAgent(t)
	disk := &FakeDisk{callsLeft: 1 << 30}
	probe.disk = disk
	probe.services.running["nginx"] = true
	probe.start()
	probe.send(probe.order(1, twentySteps()...))
	probe.outcome("order-1")
	probe.stop()
	calls := 1<<30 - disk.callsLeft
	if calls < 80 {
		t.Fatalf("only %d calls to the disk: 20 steps begin and end", calls)
	}

	step := 1
	if testing.Short() {
		step = 5 // odd, so that half of the writes are torn
	}

	for at := 2; at < calls; at += step {
		killAt(t, at, at%2 == 0)
	}
}

func killAt(t *testing.T, at int, torn bool) {
	s := newTestAgent(t)
	s.services.running["nginx"] = true
	s.disk = &FakeDisk{callsLeft: at, torn: torn}
	steps := twentySteps()
	o := s.order(1, steps...)
	s.start()
	deliverErr := s.agent.Deliver(s.sign(wire.KindOrder, s.org, o))
	if deliverErr == nil {
		poll.Until(t, "the end of the first agent", func() bool {
			return journalBroken(s.agent)
		})
	}

	s.stop()
	actionsBefore := len(s.files.acts)
	s.disk = nil
	s.start()
	s.send(o) // the orchestrator repeats unanswered orders
	out := s.outcome("order-1")
	s.stop()
	if len(out) != 20 {
		t.Fatalf("killed at %d: %d of 20 steps were reported", at, len(out))
	}

	cut := -1
	for i := range 20 {
		switch r := out[i]; {
		case cut < 0 && r.Status == wire.StatusOK, cut >= 0 && r.Status == wire.StatusSkipped:
		case cut < 0 && r.Status == wire.StatusInterrupted && steps[i].Verb == wire.VerbAct && deliverErr == nil:
			cut = i
		default:
			t.Fatalf("killed at %d: step %d: %+v", at, i, r)
		}
	}

	for i, st := range steps {
		if st.Verb != wire.VerbAct {
			continue
		}

		n := s.files.actCount("run " + st.Resource)
		if n > 1 || (n == 0 && out[i].Status == wire.StatusOK) || (n == 1 && out[i].Status == wire.StatusSkipped) {
			t.Errorf("killed at %d after %d actions: %s ran %d times and was reported as %s",
				at, actionsBefore, st.Resource, n, out[i].Status)
		}
	}

	if n := s.services.actCount("restart nginx"); cut < 0 && (n < 1 || n > 2) {
		t.Errorf("killed at %d: %d restarts of the service, want one, or a second after a crash in the middle", at, n)
	}

	if s.files.overlapped {
		t.Error("two calls at once for one resource")
	}
}

// journalBroken reports whether the agent has noticed that its disk is dead.
func journalBroken(a *Agent) bool {
	_, err := a.journal.NextLogin(0)
	return err != nil
}

func TestKilledDuringAnAction(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		done func(string, resource.Action, int64) (bool, error)
		want wire.Status
		runs int
	}{
		"effect unknown":    {nil, wire.StatusInterrupted, 1},
		"it took effect":    {func(string, resource.Action, int64) (bool, error) { return true, nil }, wire.StatusOK, 1},
		"it took no effect": {func(string, resource.Action, int64) (bool, error) { return false, nil }, wire.StatusOK, 2},
		"Done fails": {func(string, resource.Action, int64) (bool, error) { return false, errFake },
			wire.StatusInterrupted, 1},
		"Done panics": {func(string, resource.Action, int64) (bool, error) { panic("boom") },
			wire.StatusInterrupted, 1},
		"Done gets the time": {func(_ string, _ resource.Action, at int64) (bool, error) { return at > 0, nil },
			wire.StatusOK, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestAgent(t)
			s.files.done = c.done
			s.disk = &FakeDisk{callsLeft: 1 << 30}
			s.start()
			s.files.hook = func(call, id string) error {
				if call == "acted" { // the process dies with its child
					s.disk.(*FakeDisk).mu.Lock()
					s.disk.(*FakeDisk).callsLeft = 0
					s.disk.(*FakeDisk).mu.Unlock()
				}

				return nil
			}

			o := s.order(1, act("files", "/x", "run"), apply("files", "/after", "1"))
			s.send(o)
			poll.Until(t, "the kill", func() bool { return journalBroken(s.agent) })
			s.stop()
			s.files.hook = nil
			s.disk = nil
			s.start()
			out := s.outcome("order-1")
			next := wire.StatusOK
			if c.want == wire.StatusInterrupted {
				next = wire.StatusSkipped
			}

			if out[0].Status != c.want || out[1].Status != next {
				t.Errorf("%+v, then %+v", out[0], out[1])
			}

			if n := s.files.actCount("run /x"); n != c.runs {
				t.Errorf("%d runs, want %d", n, c.runs)
			}
		})
	}
}

// The file was written, but the outcome was not journaled. The next agent finds the file as wanted and must
// restart the service nevertheless.
func TestKilledBetweenFileAndRestart(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.services.running["nginx"] = true
	disk := &FakeDisk{callsLeft: 1 << 30}
	s.disk = disk
	s.start()
	s.files.hook = func(call, id string) error {
		if call == "apply" {
			s.files.values[id] = "1"
			disk.mu.Lock()
			disk.callsLeft = 0
			disk.mu.Unlock()
		}

		return nil
	}

	service := wire.Step{
		Type:     "services",
		Resource: "nginx",
		Verb:     wire.VerbApply,
		Want:     []byte(`{"running":true}`),
		Restart:  []int{0},
	}

	s.send(s.order(1, apply("files", "/a", "1"), service))
	poll.Until(t, "the kill", func() bool { return journalBroken(s.agent) })
	s.stop()
	s.files.hook = nil
	s.disk = nil
	s.start()
	out := s.outcome("order-1")
	if !out[0].Changed || s.services.actCount("restart nginx") != 1 {
		t.Errorf("%+v, %d restarts", out[0], s.services.actCount("restart nginx"))
	}
}

func TestOrderWaitsWhenDiskIsFull(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	disk := &FakeDisk{callsLeft: 1 << 30}
	s.disk = disk
	s.start()
	o := s.order(1, act("files", "/x", "run"), act("files", "/y", "run"))
	disk.setFull(true)
	if err := s.agent.Deliver(s.sign(wire.KindOrder, s.org, o)); !errors.Is(err, syscall.ENOSPC) {
		t.Fatalf("the order must not be acknowledged, and the error must wrap ENOSPC: %v", err)
	}

	disk.setFull(false)
	acted := make(chan struct{})
	s.files.hook = func(call, id string) error {
		if call == "acted" && id == "/x" {
			disk.setFull(true) // its outcome cannot be stored
			close(acted)
		}

		return nil
	}

	s.send(o)
	<-acted
	if n := s.files.actCount("run /y"); n != 0 || len(s.publisher.results()) != 0 {
		t.Errorf("the next step ran before the outcome was on disk: %d runs", n)
	}

	disk.setFull(false)
	out := s.outcome("order-1")
	if out[0].Status != wire.StatusOK || out[1].Status != wire.StatusOK ||
		!slices.Equal(s.files.acts, []string{"run /x", "run /y"}) {
		t.Errorf("%+v %v", out, s.files.acts)
	}
}

func TestStopFinishesRunningStep(t *testing.T) {
	t.Parallel()
	s := newTestAgent(t)
	s.start()
	begun := make(chan struct{})
	release := make(chan struct{})
	s.files.hook = func(call, id string) error {
		if call == "act" && id == "/x" {
			close(begun)
			<-release
		}

		return nil
	}

	o := s.order(1, act("files", "/x", "run"), act("files", "/y", "run"))
	s.send(o)
	<-begun
	s.cancel()
	stopped := make(chan struct{})
	go func() {
		s.stop()
		close(stopped)
	}()

	select {
	case <-stopped:
		t.Fatal("it stopped in the middle of a step")
	default:
	}

	close(release)
	<-stopped
	if s.files.actCount("run /x") != 1 || s.files.actCount("run /y") != 0 {
		t.Errorf("%v", s.files.acts)
	}

	s.files.hook = nil
	s.start()
	out := s.outcome("order-1")
	if out[0].Status != wire.StatusOK || out[1].Status != wire.StatusOK || s.files.actCount("run /x") != 1 {
		t.Errorf("%+v %v", out, s.files.acts)
	}
}

// The journal breaks while no order is running.
func TestRunEndsWhenJournalBreaks(t *testing.T) {
	t.Parallel()
	for name, provoke := range map[string]func(s *testAgent) error{
		"an order": func(s *testAgent) error {
			return s.agent.Deliver(s.sign(wire.KindOrder, s.org, s.order(1, act("files", "/x", "run"))))
		},
		"a login": func(s *testAgent) error {
			_, err := s.agent.NextLogin()
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newTestAgent(t)
			disk := &FakeDisk{callsLeft: 1 << 30}
			s.disk = disk
			s.start()
			disk.mu.Lock()
			disk.callsLeft = 0
			disk.mu.Unlock()
			if err := provoke(s); !errors.Is(err, journal.ErrBroken) {
				t.Errorf("%v", err)
			}

			if err := <-s.ended; !errors.Is(err, journal.ErrBroken) {
				t.Errorf("Run ended with %v", err)
			}
		})
	}
}
