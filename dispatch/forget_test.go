package dispatch_test

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A deleted agent may be an intruder's: it must not keep the connections that it has, whether there is a leader or not.
func TestDeletedAgentsAndTokensAreDisconnected(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	connected := func(name string) (*bus.Session, string) {
		a := r.newAgent()
		if _, refusal := a.enroll(r.newToken(1), name); refusal != "" {
			t.Fatal(refusal)
		}

		s := a.dial(bus.AgentUser(a.id), a.key) // without a consumer, so the deletion of the queue does not end it
		row, _ := state.Get[model.Agent](r.db.Local(), a.id)
		return s, row.HostID
	}

	closed := func(what string, s *bus.Session) {
		t.Helper()
		select {
		case <-s.Done():
		case <-time.After(within):
			t.Errorf("%s is still connected after %s", what, within)
		}
	}

	kept, _ := connected("kept")
	first, host := connected("first")
	r.update(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, r.org, host) })
	closed("the agent of a forgotten host", first)

	second, host := connected("second")
	token := r.newToken(0)
	enrolling := r.newAgent().dial(bus.EnrollUser(token.ID), token.PrivateKey())
	r.stopDispatch()
	r.update(func(tx *state.Tx) error {
		state.Delete[model.EnrollToken](tx, token.ID)
		return delivery.DeleteMachine(tx, r.org, host)
	})

	closed("an agent that was deleted without a leader", second)
	closed("the holder of a deleted token", enrolling)
	if err := kept.Err(); err != nil {
		t.Errorf("another agent was disconnected: %v", err)
	}
}

// The agent keeps its keys while it is enrolled, and while it has only the token that it used.
func TestForgottenAgentEnrollsAgainWithNewToken(t *testing.T) {
	t.Parallel()
	r, m := newRestoreRig(t)
	m.checkNewChangeRuns() // orders of the new host are numbered from 1 again
	m.stop()
	st, err := agent.OpenState(m.dir)
	if err != nil {
		t.Fatal(err)
	}
	defer st.Close()

	o := agent.EnrollOptions{
		Log:   slog.New(slog.DiscardHandler),
		URLs:  []string{"amqp://" + r.addr},
		Token: r.newToken(1),
		Name:  "web1",
	}

	if err := agent.LeaveIfDeleted(r.ctx, st, o); err != nil {
		t.Errorf("an enrolled agent: %v", err)
	}

	r.update(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, r.org, m.host) })
	used := o
	used.Token.ID = st.Identity.Token
	if err := agent.LeaveIfDeleted(r.ctx, st, used); err != nil {
		t.Errorf("with the token that the agent has used: %v", err)
	}

	a, err := agent.Open(agent.Options{
		State:    m.dir,
		Identity: *st.Identity,
		Key:      st.Key,
		Types:    []resource.Type{m},
		Refused:  func(ctx context.Context) error { return agent.LeaveIfDeleted(ctx, st, o) },
	})
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithTimeout(r.ctx, within)
	defer cancel()

	if err := a.Connect(ctx, m.dir, o.URLs); !errors.Is(err, agent.ErrDeleted) {
		t.Fatalf("the forgotten agent ended with %v", err)
	}

	if err := errors.Join(a.Close(), st.Close()); err != nil {
		t.Fatal(err)
	}

	if st, err = agent.OpenState(m.dir); err != nil {
		t.Fatal(err)
	}

	if err := agent.Enroll(ctx, st, o); err != nil {
		t.Fatal(err)
	}

	if st.AgentID() == m.id {
		t.Error("the machine enrolled with its old keys")
	}

	m.id = st.AgentID()
	if err := st.Close(); err != nil {
		t.Fatal(err)
	}

	m.runCount = map[string]int{}
	m.start()
	m.checkNewChangeRuns()
}
