package agents_test

import (
	"math"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// restoredWorld is a world with one host after a restore: the agent, with journal J, is out of sync.
type restoredWorld struct {
	*coretest.World
	hostID string
}

func newRestored(t *testing.T, before func(r *restoredWorld)) *restoredWorld {
	t.Helper()
	w := coretest.New(t)
	w.Token("any", 0, time.Time{})
	w.Do(func(tx *state.Tx) error {
		_, err := enrollment.Enroll(tx, coretest.Enrollment("any", "a1", "h1"))
		return err
	})

	w.Do(func(tx *state.Tx) error {
		return agents.RecordPresence(tx, []agents.Transition{{AgentID: "a1", Up: true, Version: "1", Journal: "J"}})
	})
	a, _ := state.Get[model.Agent](w.DB.Local(), "a1")
	r := &restoredWorld{w, a.HostID}
	before(r)
	w.DB.Restore(t, w.DB.Save(t))
	return r
}

func (r *restoredWorld) queue() *model.Change {
	var c *model.Change
	r.Do(func(tx *state.Tx) error {
		var err error
		c, err = delivery.QueueChange(tx, r.hostID,
			plan.Draft{Tasks: []model.Task{{Description: "x"}}})
		return err
	})

	return c
}

// reportSync records the complete sync state of journal J.
func (r *restoredWorld) reportSync(highest uint64, held ...agents.HeldOrder) {
	r.T.Helper()
	s := agents.SyncState{Epoch: r.DB.Local().Epoch(), Journal: "J", Highest: highest, Complete: true, Orders: held}
	agent, _ := state.Get[model.Agent](r.DB.Local(), "a1")
	s.Above = agents.KnownUpTo(r.DB.Local(), agent)
	for more, n := true, 0; more; n++ {
		if n > 20 {
			r.T.Fatal("the sync state is never complete")
		}

		r.Do(func(tx *state.Tx) error {
			var err error
			more, err = agents.RecordSyncState(tx, "a1", s)
			return err
		})
	}
}

// held returns an order of one step with its result.
func held(id, change string, seq uint64, over bool, ok bool) agents.HeldOrder {
	h := agents.HeldOrder{ID: id, ChangeID: change, Sequence: seq, Epoch: 1, Done: over, Total: 1}
	if over {
		h.Steps = []agents.StepOutcome{{OK: ok, Error: map[bool]string{false: "no"}[ok]}}
	}

	return h
}

// heldFor is like held, for a change that was sent as the snapshot has it.
func heldFor(id string, c *model.Change, seq uint64, over bool, ok bool) agents.HeldOrder {
	h := held(id, c.ID, seq, over, ok)
	h.ChangeDigest = c.Digest()
	return h
}

func (r *restoredWorld) change(id string) *model.Change {
	c, ok := state.Get[model.Change](r.DB.Local(), id)
	if !ok {
		return nil
	}

	return lookup.WithTasks(r.DB.Local(), c)
}

func (r *restoredWorld) next(id string) bool {
	var ok bool
	r.Do(func(tx *state.Tx) error {
		var err error
		_, ok, err = agents.NextOrder(tx, r.hostID, id, 2, time.Hour)
		return err
	})

	return ok
}

// A sync state of another epoch, or beyond the known orders, is ignored.
func TestNoOrderBeforeTheSyncState(t *testing.T) {
	t.Parallel()
	r := newRestored(t, func(r *restoredWorld) { r.queue() })
	if r.next("o1") || !strings.Contains(agents.BlockedReason(r.DB.Local(), r.hostID), "waiting for its report") {
		t.Errorf("an order was written; it waits for %q", agents.BlockedReason(r.DB.Local(), r.hostID))
	}

	for _, s := range []agents.SyncState{
		{Epoch: 1, Journal: "J", Complete: true}, {Epoch: 3, Journal: "J", Complete: true},
		{Epoch: 2, Above: 1, Journal: "J", Complete: true},
	} {
		r.Do(func(tx *state.Tx) error {
			_, err := agents.RecordSyncState(tx, "a1", s)
			return err
		})

		if agents.AgentInSync(r.DB.Local(), "a1") {
			t.Errorf("in step by %+v", s)
		}
	}

	if ids := agents.OutOfSync(r.DB.Local()); len(ids) != 1 {
		t.Errorf("out of step: %v", ids)
	}

	r.reportSync(6)
	l, _ := state.Get[model.AgentSync](r.DB.Local(), "a1")
	if !r.next("o2") || l.LastSequence != 6 || agents.BlockedReason(r.DB.Local(), r.hostID) != "" {
		t.Errorf("no order after the sync state, sync row %+v", l)
	}

	if o, _ := state.Get[model.Order](r.DB.Local(), "o2"); o.Sequence != 7 || o.Epoch != 2 {
		t.Errorf("the order is %+v", o)
	}
}

// Open orders that the journal no longer has are interrupted; new changes stay.
func TestSyncStateWithoutOldOrdersInterruptsThem(t *testing.T) {
	t.Parallel()
	for name, spoil := range map[string]func(*agents.SyncState){
		"another journal":   func(s *agents.SyncState) { s.Journal = "K" },
		"it has forgotten":  func(s *agents.SyncState) { s.Floor = 1 },
		"a list that lacks": func(s *agents.SyncState) { s.Complete = false },
		"an order without its change": func(s *agents.SyncState) {
			s.Orders = []agents.HeldOrder{held("x", "", 9, true, true)}
		},
	} {
		t.Run(name, func(t *testing.T) {
			var out, waiting *model.Change
			r := newRestored(t, func(r *restoredWorld) {
				out = r.queue()
				waiting = r.queue()
				if !r.next("o1") {
					t.Fatal("no order")
				}
			})

			since := r.queue()
			s := agents.SyncState{Epoch: 2, Journal: "J", Highest: 9, Complete: true}
			spoil(&s)
			for more := true; more; {
				r.Do(func(tx *state.Tx) error {
					var err error
					more, err = agents.RecordSyncState(tx, "a1", s)
					return err
				})
			}

			for _, c := range []*model.Change{out, waiting} {
				c = r.change(c.ID)
				if !c.Done || !c.Tasks[0].IsInterrupted() || c.Tasks[0].Status() != model.TaskError {
					t.Errorf("%+v", c)
				}
			}

			if r.change(since.ID).Done || !r.next("o2") || r.change(since.ID).Order != "o2" {
				t.Errorf("what came since: %+v", r.change(since.ID))
			}
		})
	}
}

// The agent reports orders for an open change, a deleted one, one on another host and an unknown one, and two
// unfinished orders.
func TestSyncStateOfManyOrders(t *testing.T) {
	t.Parallel()
	var open, gone, slow *model.Change
	r := newRestored(t, func(r *restoredWorld) {
		gone = r.queue()
		r.next("o1")
		r.Do(func(tx *state.Tx) error {
			return agents.RecordResult(tx, "a1", "o1", []agents.StepOutcome{{OK: true}})
		})
		r.Do(func(tx *state.Tx) error { return delivery.DeleteChange(tx, r.Org, r.hostID, gone.OrderNum) })
		open = r.queue()
		slow = r.queue()
	})

	other := r.Host("h2")
	var foreign *model.Change
	r.Do(func(tx *state.Tx) error {
		if err := state.Put(tx, &model.Change{
			ID:       "FOREIGN",
			HostID:   other,
			OrderNum: 99,
			Tasks:    []model.Task{{}},
		}); err != nil {
			return err
		}

		foreign, _ = state.Get[model.Change](tx, "FOREIGN")
		return nil
	})

	bad := held("o6", "../x", 6, true, true)
	r.reportSync(7, held("o1", gone.ID, 1, true, true), heldFor("o2", open, 2, true, false),
		held("o3", foreign.ID, 3, true, true),
		held("o4", "LATER", 4, true, true), heldFor("o5", slow, 5, false, false), bad, held("o7", "LATEST", 7, false, false))
	if r.change(gone.ID) != nil || r.change("../x") != nil || r.change("FOREIGN").Done {
		t.Error("what was deleted, is not to be, or is another's was recorded")
	}

	if c := r.change(open.ID); !c.Done || c.Tasks[0].Error != "no" {
		t.Errorf("the one that was open: %+v", c)
	}

	if c := r.change("LATER"); c == nil || !c.Done || c.Failed() {
		t.Errorf("the one that is unknown: %+v", c)
	}

	if len(state.List[model.Order](r.DB.Local(), model.OpenOrderOf(r.hostID))) != 2 || r.next("o8") {
		t.Error("both that are not over are out, and so nothing else")
	}

	for _, id := range []string{"o5", "o7"} {
		r.Do(func(tx *state.Tx) error {
			return agents.RecordResult(tx, "a1", id, []agents.StepOutcome{{OK: true}})
		})
	}

	if !r.change(slow.ID).Done || !r.change("LATEST").Done ||
		document.HostState(r.DB.Local(), r.hostID) != model.HostReady {
		t.Errorf("at the end: %+v, %+v, %s",
			r.change(slow.ID), r.change("LATEST"), document.HostState(r.DB.Local(), r.hostID))
	}
}

func TestResultOfALaterVersionOfAChangeIsNotItsResult(t *testing.T) {
	t.Parallel()
	for name, isDone := range map[string]bool{"finished": true, "running": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var unsent *model.Change
			r := newRestored(t, func(r *restoredWorld) { unsent = r.queue() })
			order := held("o1", unsent.ID, 1, isDone, true)
			order.ChangeDigest = "of other tasks"
			r.reportSync(1, order)

			if c := r.change(unsent.ID); !c.Done || !c.Tasks[0].IsInterrupted() {
				t.Errorf("the change of the snapshot is %+v, want it interrupted", c)
			}

			row, _ := state.Get[model.Order](r.DB.Local(), "o1")
			recorded := r.change(row.ChangeID)
			if recorded.ID == unsent.ID || recorded.Done != isDone || recorded.Failed() {
				t.Errorf("the order is recorded in %+v", recorded)
			}

			r.queue()
			if isSent := r.next("o2"); isSent != isDone {
				t.Errorf("the next change is sent: %t, want %t", isSent, isDone)
			}
		})
	}
}

// The command is only added to a change with its order, so the snapshot cannot tell whether it has run.
func TestChangeThatRanACommandWithOnceAfterTheSnapshotIsInterrupted(t *testing.T) {
	t.Parallel()
	var sent model.Change
	r := newRestored(t, func(r *restoredWorld) {
		r.App(`{"name": "db", "resources": [
			{"collection": "commands", "name": "migrate", "attributes": {"run": "migrate", "once": true}}]}`)
		r.Do(r.Install(r.hostID, "db"))
		r.Must(state.DryRun(r.DB.Local(), "").Try(func(tx *state.Tx) error {
			_, _, err := agents.NextOrder(tx, r.hostID, "o1", 1, time.Hour)
			sent = *agents.FirstOpen(tx, r.hostID)
			return err
		}))
	})

	r.reportSync(1, heldFor("o1", &sent, 1, true, true))
	if c := r.change(sent.ID); !c.Done || !c.Tasks[0].IsInterrupted() {
		t.Errorf("the change of the snapshot is %+v, want it interrupted", c)
	}

	if r.next("o2") {
		t.Error("the change is sent again")
	}
}

// The cleaner of all organizations visits each number of a host, so one agent could keep it busy for ever.
func TestAgentCannotReportAChangeWithAHugeNumber(t *testing.T) {
	t.Parallel()
	r := newRestored(t, func(*restoredWorld) {})
	near := held("o1", "near", 1, true, true)
	far := held("o2", "far", 2, true, true)
	near.ChangeNum = 50
	far.ChangeNum = math.MaxInt - 1
	r.reportSync(2, near, far)
	for id, want := range map[string]int{"near": 50, "far": 51} {
		if c := r.change(id); c == nil || c.OrderNum != want {
			t.Errorf("change %s is %+v, want the number %d", id, c, want)
		}
	}
}
