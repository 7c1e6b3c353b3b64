package dispatch_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// machine runs a real agent. Its scripts count their runs, and the counts outlive the agent.
type machine struct {
	r    *rig
	dir  string
	id   string
	host string
	stop func()

	heartbeat time.Duration   // interval; 0: the default
	others    []resource.Type // for the agent, besides the machine itself

	mu       sync.Mutex
	runCount map[string]int
	blocked  map[string]chan struct{} // scripts that wait until the channel is closed
	started  map[string]bool
}

// Name implements resource.Type.
func (m *machine) Name() string { return "scripts" }

// Read implements resource.Type.
func (m *machine) Read(context.Context, string) (resource.State, error) { return resource.State{}, nil }

// Check implements resource.Type.
func (m *machine) Check(context.Context, string, json.RawMessage) (resource.Diff, error) {
	return resource.Diff{}, nil
}

// Apply implements resource.Type.
func (m *machine) Apply(context.Context, string, json.RawMessage) (resource.Diff, error) {
	return resource.Diff{}, nil
}

// Done implements resource.Actor. The counts do not show which action they come from.
func (m *machine) Done(context.Context, string, resource.Action, int64) (bool, error) {
	return false, resource.ErrOutcomeUnknown
}

// Act implements resource.Actor. It counts a run of the script; one whose name begins with "bad" fails then.
func (m *machine) Act(_ context.Context, id string, _ resource.Action) (resource.Output, error) {
	m.mu.Lock()
	m.started[id] = true
	blocked := m.blocked[id]
	m.mu.Unlock()
	if blocked != nil {
		<-blocked
	}

	m.mu.Lock()
	defer m.mu.Unlock()

	m.runCount[id]++
	if strings.HasPrefix(id, "bad") {
		return resource.Output{ExitCode: 3}, &resource.ExitError{Code: 3, Stderr: "no such luck"}
	}

	return resource.Output{Stdout: "ran " + id}, nil
}

func (m *machine) hasStarted(id string) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.started[id]
}

func (m *machine) runs(id string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.runCount[id]
}

// block makes a script wait until goOn is called.
func (m *machine) block(id string) (goOn func()) {
	m.mu.Lock()
	defer m.mu.Unlock()

	ch := make(chan struct{})
	m.blocked[id] = ch
	goOn = sync.OnceFunc(func() { close(ch) })
	m.r.t.Cleanup(goOn)
	return goOn
}

// newRestoreRig returns a rig with a machine.
func newRestoreRig(t *testing.T) (*rig, *machine) {
	r := newRig(t)
	return r, r.newMachine()
}

// newMachine starts a machine, and waits until its agent is enrolled and has reported its journal.
func (r *rig) newMachine() *machine {
	r.stopDispatch()
	r.heartbeat = 20 * time.Second // the real agent's interval
	r.startDispatch()
	return r.enrollMachine(r.newToken(0), "web1")
}

// enrollMachine is newMachine for further machines.
func (r *rig) enrollMachine(token wire.EnrollToken, name string) *machine {
	t := r.t
	m := &machine{
		r:        r,
		dir:      t.TempDir(),
		runCount: map[string]int{},
		blocked:  map[string]chan struct{}{},
		started:  map[string]bool{},
	}

	st, err := agent.OpenState(m.dir)
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
	defer cancel()

	err = agent.Enroll(ctx, st, agent.EnrollOptions{
		Log:     slog.New(slog.DiscardHandler),
		URLs:    []string{"amqp://" + r.addr},
		NetDial: r.dial,
		Token:   token,
		Name:    name,
	})
	if err != nil {
		t.Fatal(err)
	}

	m.id = st.AgentID()
	if err := st.Close(); err != nil {
		t.Fatal(err)
	}

	a, _ := state.Get[model.Agent](r.db.Local(), m.id)
	m.host = a.HostID
	m.start()
	poll.Until(r.t, "the agent's journal in the state", func() bool {
		l, ok := state.Get[model.AgentSync](r.db.Local(), m.id)
		return ok && l.Journal != ""
	})

	return m
}

// start starts the agent.
func (m *machine) start() {
	t := m.r.t
	t.Helper()
	st, err := agent.OpenState(m.dir)
	if err != nil {
		t.Fatal(err)
	}

	a, err := agent.Open(agent.Options{
		State:     m.dir,
		Identity:  *st.Identity,
		Key:       st.Key,
		Types:     append([]resource.Type{m}, m.others...),
		Version:   "test",
		Heartbeat: m.heartbeat,
		NetDial:   m.r.dial,
	})
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(m.r.ctx)
	var wg sync.WaitGroup
	wg.Go(func() { _ = a.Run(ctx) })
	wg.Go(func() { _ = a.Connect(ctx, m.dir, []string{"amqp://" + m.r.addr}) })
	m.stop = sync.OnceFunc(func() {
		cancel()
		wg.Wait()
		_ = a.Close()
		_ = st.Close()
	})

	t.Cleanup(m.stop)
}

// queue queues a change that runs scripts.
func (m *machine) queue(scripts ...string) string {
	m.r.t.Helper()
	var id string
	m.r.update(func(tx *state.Tx) error {
		d := plan.Draft{Description: "run " + strings.Join(scripts, ", ")}
		for i, s := range scripts {
			d.Tasks = append(d.Tasks, model.Task{
				OrderNum:    i,
				Description: s,
				Type:        "scripts",
				Resource:    s,
				Verb:        "act",
				Action:      "run",
			})
		}

		c, err := delivery.QueueChange(tx, m.host, d)
		if err == nil {
			id = c.ID
		}

		return err
	})

	return id
}

// waitDone waits until a change is done and returns it.
func (m *machine) waitDone(id string) *model.Change {
	m.r.t.Helper()
	poll.Until(m.r.t, "change "+id+" to be done", func() bool {
		c := m.r.getChange(id)
		return c != nil && c.Done
	})

	return m.r.getChange(id)
}

// restore restores a snapshot and starts the dispatcher of the next term.
func (r *rig) restore(snapshot []byte) {
	r.t.Helper()
	r.stopDispatch()
	r.db.Restore(r.t, snapshot)
	r.term++
	r.startDispatch()
}

func (m *machine) inSync() bool { return agents.AgentInSync(m.r.db.Local(), m.id) }

// checkNewChangeRuns checks that the host still gets orders: a new change runs once.
func (m *machine) checkNewChangeRuns() {
	m.r.t.Helper()
	c := m.waitDone(m.queue("new"))
	if c.Failed() || m.runs("new") != 1 {
		m.r.t.Errorf("a new change ran %d times: %+v", m.runs("new"), c)
	}
}
