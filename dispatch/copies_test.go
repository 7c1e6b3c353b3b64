package dispatch_test

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// copyMachine returns a stopped machine with a copy of the state directory of a stopped one.
func copyMachine(m *machine) *machine {
	t := m.r.t
	t.Helper()
	c := &machine{
		r:         m.r,
		dir:       t.TempDir(),
		id:        m.id,
		host:      m.host,
		heartbeat: m.heartbeat,
		runCount:  map[string]int{},
		blocked:   map[string]chan struct{}{},
		started:   map[string]bool{},
	}

	if err := os.CopyFS(c.dir, os.DirFS(m.dir)); err != nil {
		t.Fatal(err)
	}

	return c
}

// enrollAgain lets a stopped machine whose agent was deleted enroll with a new token, as muster-agent does.
func (m *machine) enrollAgain(token wire.EnrollToken) {
	t := m.r.t
	t.Helper()
	ctx, cancel := context.WithTimeout(m.r.ctx, within)
	defer cancel()
	o := agent.EnrollOptions{
		Log:     slog.New(slog.DiscardHandler),
		URLs:    []string{"amqp://" + m.r.addr},
		NetDial: m.r.dial,
		Token:   token,
		Name:    "web1",
	}

	for _, enroll := range []func(context.Context, *agent.State, agent.EnrollOptions) error{
		agent.LeaveIfDeleted,
		agent.Enroll,
	} {
		st, err := agent.OpenState(m.dir)
		if err != nil {
			t.Fatal(err)
		}

		if err := enroll(ctx, st, o); err != nil && !errors.Is(err, agent.ErrDeleted) {
			t.Fatal(err)
		}

		m.id = st.AgentID()
		if err := st.Close(); err != nil {
			t.Fatal(err)
		}
	}
}

// Only one of two machines with the same identity would carry out each change.
func TestCopiedAgentGetsNoOrders(t *testing.T) {
	t.Parallel()
	inVirtualTime(t, func(t *testing.T, r *rig) {
		m := r.newMachine()
		m.stop()

		// The limit is one heartbeat per second.
		r.heartbeat = 2 * time.Second
		m.heartbeat = 2 * time.Second
		r.newTerm()
		copied := func() bool { return agents.IsCopied(r.db.Local(), m.id) }
		waits := func() string { return agents.BlockedReason(r.db.Local(), m.host) }
		c := copyMachine(m)
		m.start()
		c.start()
		poll.Until(r.t, "the copy to be noticed", copied)
		change := m.queue("once")
		if why := waits(); !strings.Contains(why, "two machines") {
			t.Errorf("the change waits for %q", why)
		}

		r.newTerm()
		c.stop()
		m.waitDone(change)
		if copied() || waits() != "" || m.runs("once") != 1 || c.runs("once") != 0 {
			t.Errorf("the change ran %d times, and %d times on the copy that was stopped; the host waits for %q",
				m.runs("once"), c.runs("once"), waits())
		}

		c.start()
		poll.Until(r.t, "the copy to be noticed again", copied)
		change = m.queue("separated")
		token := r.newToken(1)
		r.update(func(tx *state.Tx) error { return enrollment.Separate(tx, r.org, m.host, token.ID) })
		old := m.id
		m.stop()
		m.enrollAgain(token)
		m.start()
		m.waitDone(change)
		if a, ok := state.Find[model.Agent](r.db.Local(), model.AgentOfHost(m.host)); !ok || a.ID != m.id || m.id == old {
			t.Errorf("the host has the agent %+v, want %s", a, m.id)
		}

		if _, err := enrollment.AgentKey(r.db.Local(), old); err == nil {
			t.Error("the copied key is still accepted")
		}

		if m.runs("separated") != 1 || c.runs("separated") != 0 {
			t.Errorf("after the separation the change ran %d times, and %d times on the copy",
				m.runs("separated"), c.runs("separated"))
		}
	})
}
