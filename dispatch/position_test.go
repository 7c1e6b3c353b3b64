package dispatch_test

import (
	"bytes"
	"errors"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// rollBack returns to a snapshot without starting an epoch, as nodes do that start on older copies of their directories.
func (r *rig) rollBack(snapshot []byte) {
	r.t.Helper()
	r.stopDispatch()
	if err := r.db.Store().Restore(bytes.NewReader(snapshot)); err != nil {
		r.t.Fatal(err)
	}

	r.term++
	r.startDispatch()
}

// startRequestedEpoch waits until the dispatcher requests an epoch, and starts one.
func (r *rig) startRequestedEpoch() {
	r.t.Helper()
	poll.Until(r.t, "a request for a new epoch", func() bool { return r.requestedEpoch.Load() > 0 })
	r.stopDispatch()
	for r.db.Local().Epoch() <= r.requestedEpoch.Load() {
		r.db.Restore(r.t, r.db.Save(r.t))
	}

	r.term++
	r.startDispatch()
}

func TestAgentAheadOfTheClusterIsReconciled(t *testing.T) {
	t.Parallel()
	for _, variant := range []string{"lost order", "reused sequence", "lost epoch"} {
		t.Run(variant, func(t *testing.T) {
			t.Parallel()
			r, m := newRestoreRig(t)
			m.waitDone(m.queue("first"))
			snapshot := r.db.Save(t)
			if variant == "lost epoch" {
				r.restore(snapshot)
			}

			lost := m.queue("lost")
			m.waitDone(lost)
			m.stop()
			if r.requestedEpoch.Load() > 0 {
				t.Fatal("an epoch was requested although nothing was lost")
			}

			r.rollBack(snapshot)
			if variant == "reused sequence" {
				early := m.queue("early")
				poll.Until(t, "an order", func() bool { return r.getChange(early).Order != "" })
			}

			m.start()
			r.startRequestedEpoch()
			poll.Until(t, "the agent's sync state", m.inSync)
			if c := r.getChange(lost); c == nil || !c.Done {
				t.Errorf("the lost change is %+v", c)
			}

			m.checkNewChangeRuns()
			if m.runs("lost") != 1 || (variant == "reused sequence" && m.runs("early") != 1) {
				t.Errorf("the scripts ran %d and %d times", m.runs("lost"), m.runs("early"))
			}
		})
	}
}

// The proof of the agent's position belongs to another enrollment, so it is as worthless as an invented one.
func TestUnprovenPositionStartsNoEpoch(t *testing.T) {
	t.Parallel()
	r, m := newRestoreRig(t)
	snapshot := r.db.Save(t)
	m.waitDone(m.queue("lost"))
	m.stop()
	r.rollBack(snapshot)
	r.update(func(tx *state.Tx) error {
		agent, _ := state.Edit[model.Agent](tx, m.id)
		agent.Enrolled = agent.Enrolled.Add(1)
		return errors.Join(state.Put(tx, agent), state.Put(tx, &model.Presence{AgentID: m.id}))
	})

	m.start()
	poll.Until(t, "a heartbeat", func() bool {
		p, ok := state.Get[model.Presence](r.db.Local(), m.id)
		return ok && p.Up
	})

	if r.requestedEpoch.Load() > 0 {
		t.Error("an epoch was requested")
	}
}
