package dispatch_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// TestRestoreRecordsFinishedChanges restores a snapshot from before the agent ran the open changes. Their
// outcomes are recorded and nothing runs again.
func TestRestoreRecordsFinishedChanges(t *testing.T) {
	t.Parallel()
	r, m := newRestoreRig(t)
	r.stopDispatch()
	succeeded := m.queue("one", "two")
	failed := m.queue("three", "bad", "four")
	snapshot := r.db.Save(t)
	r.startDispatch()
	m.waitDone(failed)
	r.restore(snapshot)
	if c := r.getChange(succeeded); c.Done || c.Order != "" {
		t.Fatalf("the change is not open after the restore: %+v", c)
	}

	for _, task := range m.waitDone(succeeded).Tasks {
		if task.Status() != model.TaskOK || !task.Changed {
			t.Errorf("task of the successful change: %+v", task)
		}
	}

	c := m.waitDone(failed)
	if c.Tasks[0].Status() != model.TaskOK || !strings.Contains(c.Tasks[1].Error, "no such luck") ||
		!strings.HasPrefix(c.Tasks[2].Error, "skipped") || c.Tasks[1].IsInterrupted() {
		t.Errorf("tasks of the failed change: %+v", c.Tasks)
	}

	m.checkNewChangeRuns()
	for _, s := range []string{"one", "two", "three", "bad"} {
		if n := m.runs(s); n != 1 {
			t.Errorf("script %s ran %d times", s, n)
		}
	}

	if m.runs("four") != 0 {
		t.Error("a skipped script has run")
	}
}

// TestRestoreRunsChangesNeverReceived restores a snapshot with open changes that the agent never received.
// They run once, with new orders.
func TestRestoreRunsChangesNeverReceived(t *testing.T) {
	t.Parallel()
	r, m := newRestoreRig(t)
	m.stop()
	out := m.queue("out")
	poll.Until(r.t, "an order", func() bool { return r.getChange(out).Order != "" })
	old := r.getChange(out).Order
	waiting := m.queue("waiting")
	snapshot := r.db.Save(t)
	r.hub.Load().Kill() // its queue contains the old order
	r.startHub()
	r.restore(snapshot)
	m.start()
	if c := m.waitDone(out); c.Failed() || c.Order == old {
		t.Errorf("the change with an order: %+v, the old order was %s", c, old)
	}

	if c := m.waitDone(waiting); c.Failed() {
		t.Errorf("the change without an order: %+v", c)
	}

	m.checkNewChangeRuns()
	if m.runs("out") != 1 || m.runs("waiting") != 1 {
		t.Errorf("the scripts ran %d and %d times", m.runs("out"), m.runs("waiting"))
	}
}

// TestRestoreDuringChange restores a snapshot in which the change that the agent is running was open. The
// change continues.
func TestRestoreDuringChange(t *testing.T) {
	t.Parallel()
	r, m := newRestoreRig(t)
	r.stopDispatch()
	id := m.queue("one", "slow", "three")
	snapshot := r.db.Save(t)
	goOn := m.block("slow")
	r.startDispatch()
	poll.Until(r.t, "the script to start", func() bool { return m.hasStarted("slow") })
	r.restore(snapshot)
	poll.Until(r.t, "the agent's sync state", m.inSync)
	c := r.getChange(id)
	if c.Done || c.Order == "" || c.Tasks[0].Status() != model.TaskOK || c.Tasks[1].Status() != model.TaskPending {
		t.Errorf("while it runs: %+v", c)
	}

	goOn()
	if c := m.waitDone(id); c.Failed() {
		t.Errorf("at the end: %+v", c)
	}

	m.checkNewChangeRuns()
	for _, s := range []string{"one", "slow", "three"} {
		if n := m.runs(s); n != 1 {
			t.Errorf("script %s ran %d times", s, n)
		}
	}
}

// TestRestoreRecreatesLaterChanges restores a snapshot that is older than changes which the agent has run or
// is running. They are recreated, and their sequences and numbers are not used again.
func TestRestoreRecreatesLaterChanges(t *testing.T) {
	t.Parallel()
	r, m := newRestoreRig(t)
	m.waitDone(m.queue("first"))
	snapshot := r.db.Save(t)
	done := m.queue("one", "bad")
	m.waitDone(done)
	goOn := m.block("slow")
	slow := m.queue("slow", "last")
	poll.Until(r.t, "the script to start", func() bool { return m.hasStarted("slow") })
	before, _ := state.Get[model.AgentSync](r.db.Local(), m.id)
	num := r.getChange(slow).OrderNum
	r.restore(snapshot)
	poll.Until(r.t, "the agent's sync state", m.inSync)
	c := r.getChange(done)
	if c == nil || !c.Done || len(c.Tasks) != 2 || c.Tasks[0].Status() != model.TaskOK ||
		!strings.Contains(c.Tasks[1].Error, "no such luck") {
		t.Errorf("the finished change: %+v", c)
	}

	if c := r.getChange(slow); c == nil || c.Done || c.OrderNum != num {
		t.Fatalf("the running change, number %d: %+v", num, c)
	}

	goOn()
	if c := m.waitDone(slow); c.Failed() {
		t.Errorf("the running change: %+v", c)
	}

	m.checkNewChangeRuns()
	after, _ := state.Get[model.AgentSync](r.db.Local(), m.id)
	if after.LastSequence != before.LastSequence+1 || after.Epoch != r.db.Local().Epoch() || after.Journal == "" {
		t.Errorf("the agent's sync row was %+v and is %+v", before, after)
	}

	if c := m.waitDone(m.queue("number")); c.OrderNum != num+2 {
		t.Errorf("a new change has number %d, but %d was used already", c.OrderNum, num+1)
	}

	for _, s := range []string{"one", "bad", "slow", "last"} {
		if n := m.runs(s); n != 1 {
			t.Errorf("script %s ran %d times", s, n)
		}
	}
}

// TestRestoreWhileAgentIsDown checks that the host gets no orders and shows why, also after changes of the
// leader, until the agent is back and has reported what it did.
func TestRestoreWhileAgentIsDown(t *testing.T) {
	t.Parallel()
	r, m := newRestoreRig(t)
	r.stopDispatch()
	id := m.queue("once")
	snapshot := r.db.Save(t)
	r.startDispatch()
	m.waitDone(id)
	m.stop()
	poll.Until(r.t, "the agent to be down", func() bool {
		p, _ := state.Get[model.Presence](r.db.Local(), m.id)
		return !p.Up
	})

	r.restore(snapshot)
	more := m.queue("more")
	for range 3 {
		r.newTerm()
	}

	view := r.db.Local()
	host, _ := state.Get[model.HostRow](view, m.host)
	changes, err := delivery.Changes(view, host.OrgID, m.host, delivery.ChangeFilter{}, resolve.SeeAll)
	if err != nil || len(changes) != 2 {
		t.Fatalf("open: %+v, %v", changes, err)
	}

	for _, c := range changes {
		if !strings.Contains(c.Waiting, "the cluster was restored") {
			t.Errorf("change %d shows as reason %q", c.OrderNum, c.Waiting)
		}
	}

	if c := r.getChange(more); c.Order != "" || m.inSync() {
		t.Errorf("there is an order: %+v", c)
	}

	m.start()
	if c := m.waitDone(id); c.Failed() {
		t.Errorf("the change from before the restore: %+v", c)
	}

	if c := m.waitDone(more); c.Failed() {
		t.Errorf("the change from after the restore: %+v", c)
	}

	changes, _ = delivery.Changes(r.db.Local(), host.OrgID, m.host,
		delivery.ChangeFilter{Processed: true}, resolve.SeeAll)
	if changes[0].Waiting+changes[1].Waiting != "" {
		t.Errorf("the changes still show a reason: %+v", changes)
	}

	if m.runs("once") != 1 || m.runs("more") != 1 {
		t.Errorf("the scripts ran %d and %d times", m.runs("once"), m.runs("more"))
	}
}

// TestRestoreWithLostJournal restores after the agent has lost its journal. The open change is interrupted
// and does not run again; new changes run.
func TestRestoreWithLostJournal(t *testing.T) {
	t.Parallel()
	r, m := newRestoreRig(t)
	r.stopDispatch()
	id := m.queue("once")
	snapshot := r.db.Save(t)
	r.startDispatch()
	m.waitDone(id)
	m.stop()
	if err := os.Remove(filepath.Join(m.dir, journal.FileName)); err != nil {
		t.Fatal(err)
	}

	r.hub.Load().Kill() // its queue may contain the order, which the journal does not know any more
	r.startHub()
	r.restore(snapshot)
	m.start()
	c := m.waitDone(id)
	if !c.Tasks[0].IsInterrupted() || c.Tasks[0].Status() != model.TaskError || !strings.Contains(c.Tasks[0].Error, "restored") {
		t.Errorf("the task with an unknown outcome: %+v", c.Tasks[0])
	}

	m.checkNewChangeRuns()
	if n := m.runs("once"); n != 1 {
		t.Errorf("it ran %d times", n)
	}
}

// TestRestoreOfMachineAndCluster also restores the machine's disk, to a time before a change that the cluster
// knows as done. The journal is the right one but outdated.
func TestRestoreOfMachineAndCluster(t *testing.T) {
	t.Parallel()
	r, m := newRestoreRig(t)
	m.waitDone(m.queue("first"))
	m.stop()
	copied, err := os.ReadFile(filepath.Join(m.dir, journal.FileName))
	if err != nil {
		t.Fatal(err)
	}

	m.start()
	m.waitDone(m.queue("second"))
	r.stopDispatch()
	id := m.queue("once")
	snapshot := r.db.Save(t)
	r.startDispatch()
	m.waitDone(id)
	m.stop()
	if err := os.WriteFile(filepath.Join(m.dir, journal.FileName), copied, 0o600); err != nil {
		t.Fatal(err)
	}

	r.hub.Load().Kill() // its queue may contain the order, which the journal does not know any more
	r.startHub()
	r.restore(snapshot)
	m.start()
	if c := m.waitDone(id); !c.Tasks[0].IsInterrupted() {
		t.Errorf("the task with an unknown outcome: %+v", c.Tasks[0])
	}

	m.checkNewChangeRuns()
	if n := m.runs("once"); n != 1 {
		t.Errorf("it ran %d times", n)
	}
}

// TestRestoreTwice restores the same snapshot again, before the agent has reported anything and after it has
// run another change.
func TestRestoreTwice(t *testing.T) {
	t.Parallel()
	r, m := newRestoreRig(t)
	r.stopDispatch()
	id := m.queue("once")
	snapshot := r.db.Save(t)
	r.startDispatch()
	m.waitDone(id)
	m.stop()
	r.restore(snapshot)
	r.restore(snapshot)
	m.start()
	m.waitDone(id)
	since := m.queue("since")
	m.waitDone(since)
	r.restore(snapshot)
	if c := m.waitDone(id); c.Failed() {
		t.Errorf("the change from before the restores: %+v", c)
	}

	if c := m.waitDone(since); c.Failed() {
		t.Errorf("the change from between the restores: %+v", c)
	}

	m.checkNewChangeRuns()
	if m.runs("once") != 1 || m.runs("since") != 1 {
		t.Errorf("the scripts ran %d and %d times", m.runs("once"), m.runs("since"))
	}
}

// TestRestoreWaitsForSyncState restores while an agent runs that does not report its sync state. Its host gets no
// orders and shows why.
func TestRestoreWaitsForSyncState(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	if _, no := a.enroll(r.newToken(0), "web1"); no != "" {
		t.Fatal(no)
	}

	s, ds := a.connect()
	r.stopDispatch()
	id := r.queueChange(a, 1)
	snapshot := r.db.Save(t)
	r.startDispatch()
	o, _ := a.nextOrder(ds)
	r.restore(snapshot)
	row, _ := state.Get[model.Agent](r.db.Local(), a.id)
	poll.Until(r.t, "the host to say why it waits", func() bool {
		a.send(s, wire.KindPresence, bus.TopicPresence, wire.Presence{Agent: a.id, Version: "0.1", Started: time.Unix(1, 0)})
		return strings.Contains(agents.BlockedReason(r.db.Local(), row.HostID), "waiting for its report")
	})

	// A reply to an unknown order is not confirmed, since the order may become known later.
	a.send(s, wire.KindResult, bus.TopicReply, oneStep(o.ID, 1, wire.StepResult{Status: wire.StatusOK}))
	a.send(s, wire.KindAlert, bus.TopicAlert, wire.Alert{
		Agent:     a.id,
		Sequence:  2,
		Type:      "files",
		Resource:  "/x",
		Compliant: true,
		At:        time.Now(),
	})

	for asked, confirmed := false, false; !asked || !confirmed; {
		m := a.nextMessage(ds)
		var q wire.Receipt
		switch kind, _ := wire.PeekKind(m.Body); kind {
		case wire.KindOrder:
			var again wire.Order
			if err := a.open(m.Body, kind, &again); err != nil || again.ID != o.ID {
				t.Errorf("there was a new order: %+v, %v", again, err)
			}
		case wire.KindSyncRequest:
			asked = true
		case wire.KindReceipt:
			if err := a.open(m.Body, kind, &q); err != nil || len(q.Sequences) != 1 || q.Sequences[0] != 2 {
				t.Errorf("confirmed: %+v, %v", q, err)
			}

			confirmed = true
		}
	}

	if c := r.getChange(id); c.Done || c.Order != "" {
		t.Errorf("the change is %+v", c)
	}
}

func TestRestoreNamesResourcesThatTheBackupLacks(t *testing.T) {
	t.Parallel()
	r, m := newRestoreRig(t)
	snapshot := r.db.Save(t)

	isWatched := true
	task := model.Task{Type: "scripts", Resource: "eve", Verb: plan.VerbApply, Want: []byte("{}"), Monitor: &isWatched}
	task.Origin.Application = "admins"
	var change *model.Change
	r.update(func(tx *state.Tx) (err error) {
		change, err = delivery.QueueChange(tx, m.host, plan.Draft{Tasks: []model.Task{task}})
		return err
	})
	m.waitDone(change.ID)

	r.restore(snapshot)
	poll.Until(t, "the agent's sync state", m.inSync)
	row, ok := state.Get[model.NotAppliedRow](r.db.Local(), m.host)
	if !ok || !strings.Contains(row.Message, "eve") || len(row.Unsent) != 1 || len(row.Broken) != 0 {
		t.Errorf("the host's differences are %+v, want eve to be held back", row)
	}
}
