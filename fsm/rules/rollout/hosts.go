package rollout

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// release begins the turn of a host: it lets its held changes go, repeats its failed ones, or carries the action out.
func (w World) release(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	changes, retry := agents.ChangesOf(tx, row), row.State == model.RolloutFailed && len(row.Changes) > 0
	var err error
	switch {
	case retry:
		err = tx.Atomic(func() error { return repeat(tx, row, changes) })
		changes = orchestrate.OwnChanges(tx)
	case ro.Action != nil && row.State == model.RolloutPending && moved(tx, row):
		return agents.EndRolloutHost(tx, row, model.RolloutCancelled, "it has moved to another environment since it was selected")
	case ro.Action != nil:
		row.Undo, err = w.carryOut(tx, ro, row.HostID)
		changes = orchestrate.OwnChanges(tx)
	}
	if isSkip(err) {
		return agents.EndRolloutHost(tx, row, model.RolloutSkipped, err.Error())
	}
	row.State, row.Wave, row.Reason = model.RolloutRunning, ro.Wave, ""
	row.Started, row.Ended = tx.Now(), time.Time{}
	if err != nil {
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, err.Error())
	}
	row.Changes = nil
	for _, queued := range changes {
		c := *queued
		c.Rollout, c.Held, c.Cause = ro.Key(), false, ro.Cause
		if err := state.Put(tx, &c); err != nil {
			return err
		}
		if c.HostID == row.HostID { // other hosts may follow through links
			row.Changes = append(row.Changes, c.OrderNum)
		}
	}
	if len(row.Changes) == 0 && !actionOf(ro).driver {
		return agents.EndRolloutHost(tx, row, model.RolloutSucceeded, "")
	}
	return state.Put(tx, row)
}

// moved reports whether a host has left the environment in which it was selected, and in which the rights to it were checked.
func moved(r state.Reader, row *model.RolloutHostRow) bool {
	h, ok := state.Get[model.HostRow](r, row.HostID)
	return ok && h.EnvID() != row.EnvID
}

// repeat queues the failed tasks of a host again, unless a later change has repaired them. A host that failed without a failed change,
// or whose changes were deleted, gets its whole description.
func repeat(tx *state.Tx, row *model.RolloutHostRow, changes []*model.Change) error {
	i, ok := state.Get[model.InstanceRow](tx, row.HostID)
	if !ok {
		return errNoMachine
	}
	if !slices.ContainsFunc(changes, (*model.Change).Failed) {
		_, err := orchestrate.Rebuild(tx, row.OrgID, row.HostID)
		return err
	}
	unresolved := false
	for _, f := range plan.Failures(tx, i) {
		unresolved = unresolved || f.Num >= changes[0].OrderNum
	}
	for _, c := range changes {
		if !c.Failed() || !unresolved {
			continue
		}
		if _, err := orchestrate.RetryChange(tx, row.OrgID, row.HostID, c.OrderNum, false); err != nil {
			return err
		}
	}
	return nil
}

// withdraw cancels what a host has not begun.
func withdraw(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	switch {
	case row.State == model.RolloutFailed:
		row.Attempt = ro.Attempt
		return state.Put(tx, row)
	case slices.ContainsFunc(agents.ChangesOf(tx, row), unsent):
		return orchestrate.WithdrawChanges(tx, ro, row.HostID)
	case row.State == model.RolloutPending:
		return agents.EndRolloutHost(tx, row, model.RolloutCancelled, "")
	}
	return nil
}

func failForService(tx *state.Tx, _ *model.RolloutRow, row *model.RolloutHostRow) error {
	if why := brokenService(tx, row); why != "" {
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, why)
	}
	return nil
}

// driverDone reports whether a host is running without changes, and the driver no longer works on its machine. A new machine
// must also have got its applications.
func driverDone(r state.Reader, row *model.RolloutHostRow) bool {
	if row.State != model.RolloutRunning || len(row.Changes) > 0 {
		return false
	}
	i, ok := state.Get[model.InstanceRow](r, row.HostID)
	if !ok || i.State == model.InstanceError {
		return true
	}
	if first := agents.FirstOpen(r, row.HostID); first != nil && first.OrderNum < i.Installs && !i.Created.Before(row.Started) {
		return false
	}
	work, working := state.Get[model.MachineWork](r, i.ID)
	return working && work.Failed || !working && !i.Provisioning
}

func endDriverWork(tx *state.Tx, _ *model.RolloutRow, row *model.RolloutHostRow) error {
	i, ok := state.Get[model.InstanceRow](tx, row.HostID)
	switch {
	case !ok:
		return agents.EndRolloutHost(tx, row, model.RolloutCancelled, "its machine was deleted")
	case i.Error != "" || i.State == model.InstanceError:
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, cmp.Or(i.Error, "its machine has failed"))
	case !i.Created.Before(row.Started) && len(plan.Failures(tx, i)) > 0:
		for _, f := range plan.Failures(tx, i) {
			row.Changes = append(row.Changes, f.Num)
		}
		slices.Sort(row.Changes)
		row.Changes = slices.Compact(row.Changes)
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, "")
	}
	return agents.EndRolloutHost(tx, row, model.RolloutSucceeded, "")
}
