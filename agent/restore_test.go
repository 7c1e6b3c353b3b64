package agent

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/state"
)

// loseInRestore takes a backup, applies what edit requests, restores the backup and lets the agent report.
func (r *editRig) loseInRestore(edit func()) {
	w := r.w
	backup := w.DB.Save(w.T)
	edit()
	r.work()
	w.DB.Restore(w.T, backup)
	r.perform(operation{kind: "restart"})

	sent := r.agent.journal.SyncState(0)
	lost := agents.HeldOrder{ID: "lost", ChangeID: "lost", Sequence: sent.Highest, Done: true, Total: 1}
	lost.Steps = []agents.StepOutcome{{OK: true}}
	report := agents.SyncState{Epoch: w.DB.Local().Epoch(), Highest: sent.Highest, Orders: []agents.HeldOrder{lost}}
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
