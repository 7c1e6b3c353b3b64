package agent

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// loseInRestore takes a backup, applies what edit requests, restores the backup and lets the agent report.
func (r *editRig) loseInRestore(edit func()) {
	w := r.w
	backup := w.DB.Save(w.T)
	edit()
	r.work()
	w.DB.Restore(w.T, backup)
	w.Online(true)
	r.perform(operation{kind: "restart"})

	sent := r.agent.journal.SyncState(0)
	lost := agents.HeldOrder{ID: "lost", ChangeID: "lost", Sequence: sent.Highest, Done: true, Total: 1}
	lost.Steps = []agents.StepOutcome{{OK: true}}
	report := agents.SyncState{Epoch: w.DB.Local().Epoch(), Highest: sent.Highest, Orders: []agents.HeldOrder{lost}}
	for _, m := range r.agent.managedResources() {
		stray := plan.Stray{Type: m.Type, Resource: m.Resource, Origin: model.Origin(m.Origin)}
		report.Resources = append(report.Resources, stray)
	}

	for more := true; more; {
		w.Do(func(tx *state.Tx) (err error) {
			more, err = agents.RecordSyncState(tx, "a1", report)
			return err
		})
	}
}

func TestContentFromBeforeARestoreIsSavedOnce(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.perform(operation{kind: "install"})
		r.loseInRestore(func() { r.w.Content(r.w.AppID, "conf", manualFix) })
		r.perform(operation{kind: "reapply"})
		r.expectCopy()

		r.perform(operation{kind: "install"}) // uninstalls
		r.expectCopy()
	})
}

func TestLineFromBeforeARestoreIsSaved(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		declare := func(line string) {
			r.describe(strings.ReplaceAll(lineVariant("port", "/etc/found", line, "^port").entries, "BREAK", ""))
		}

		declare("port 1")
		r.perform(operation{kind: "install"})
		r.loseInRestore(func() { declare("port 99") })
		r.perform(operation{kind: "reapply"})
		r.expectCopy()
	})
}

const (
	strayLink  = "/var/new -> x"
	strayTitle = "/var/new"
)

func (r *editRig) declareStray() {
	r.describe(strings.ReplaceAll(entryOf("links", "l", `"path": "/var/new", "target": "x"`), "BREAK", ""))
}

func (r *editRig) expectStray(after string) {
	r.w.T.Helper()
	row, isBehind := state.Get[model.NotAppliedRow](r.w.DB.Local(), r.w.HostID)
	if !isBehind || !strings.Contains(row.Message, strayTitle) || !r.facts()[strayLink] {
		r.w.T.Fatalf("after %s, the link should stay and be named, but the host is %q:\n%s", after, r.status(), &r.log)
	}
}

func TestResourceThatARestoreLacksStaysUntilItsHostIsReapplied(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.perform(operation{kind: "install"})
		r.loseInRestore(r.declareStray)
		host, _ := state.Get[model.HostRow](r.w.DB.Local(), r.w.HostID)
		repair := func(tx *state.Tx) error {
			return delivery.QueueFailedWork(tx, host, model.FailedWork{AppIDs: []string{r.w.AppID}})
		}

		r.w.Do(repair)
		r.work()
		r.expectStray("a repair")
		r.perform(editing("key", 1), editing("key", 0))
		r.expectStray("edits")
		r.perform(operation{kind: "reapply"})
		r.expectStray("a rollout's reapply")

		reapply := model.HostAction{Action: model.OperationReapply}
		r.w.Do(func(tx *state.Tx) error { return coretest.Err(rollout.World{}.DoUnattended(tx, host, reapply)) })
		r.work()
		r.expectStray("a workflow's reapply")
		r.perform(operation{kind: "install"})
		r.w.Do(repair)
		r.work()
		r.expectStray("an uninstallation")

		r.w.Do(func(tx *state.Tx) error {
			return coretest.Err(rollout.World{}.Do(tx, host, reapply))
		})
		r.work()
		r.w.Expect(coretest.InSync)
		if r.facts()[strayLink] {
			t.Errorf("the link is still there:\n%s", &r.log)
		}
	})
}

func TestResourceThatARestoreLacksCanBeDeclaredAgain(t *testing.T) {
	t.Parallel()
	withEditRig(t, func(r *editRig) {
		r.perform(operation{kind: "install"})
		r.loseInRestore(r.declareStray)
		r.expectStray("the restore")
		r.declareStray()
		r.work()
		r.w.Expect(coretest.InSync)

		r.describe("")
		r.work()
		if r.facts()[strayLink] {
			t.Errorf("an edit has not removed the link:\n%s", &r.log)
		}
	})
}
