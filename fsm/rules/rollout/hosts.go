package rollout

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/machines"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// release begins the turn of a host: it lets its held changes go, repeats its failed ones, or carries the action out.
func (w World) release(tx *state.Tx, ro *model.RolloutRow, decided *model.RolloutHostRow) error {
	if !pacerIn(tx, ro).take(decided) { // the state on which the step was decided may lack hosts that have begun
		return nil
	}

	if decided.State == model.RolloutFailed && decided.Check == model.CheckFailed { // its work is done
		decided.State = model.RolloutRunning
		decided.Wave = ro.Wave
		decided.Reason = ""
		decided.Ended = time.Time{}
		return agents.EndRolloutHost(tx, decided, model.RolloutSucceeded, "")
	}

	if stops, err := w.stopsForPlan(tx, ro, decided); stops || err != nil {
		return err
	}

	if decided.Turn != nil {
		return w.beginTurn(tx, ro, decided)
	}

	decided.Check = ""
	if actionOf(ro).executes() {
		return w.execute(tx, ro, decided)
	}

	if err := orchestrate.CatchUp(tx, decided.HostID); err != nil { // a later write may take the turn over
		return err
	}

	row, ok := state.Edit[model.RolloutHostRow](tx, decided.Key())
	if !ok || row.State != decided.State {
		return nil
	}

	row.Check = ""
	held := slices.DeleteFunc(agents.ChangesOf(tx, row), func(c *model.Change) bool { return !unsent(c) })
	var err error
	planned := *ro
	switch {
	case row.State == model.RolloutFailed && len(row.Changes) > 0:
		err = tx.Atomic(func() error { return repeat(tx, row, agents.ChangesOf(tx, row)) })
		held = orchestrate.OwnChanges(tx)
	case row.Destroys != "":
		if _, failed := state.Get[model.MachineWork](tx, row.Destroys); failed {
			_, err = machines.RetryMachine(tx, row.OrgID, row.Destroys)
		}
	case ro.Action == nil || row.Follows:
	case row.State != model.RolloutPending || !moved(tx, row):
		err = w.act(tx, ro, row)
	case len(held) == 0:
		return agents.EndRolloutHost(tx, row, model.RolloutCanceled,
			"it has moved to another environment since it was selected")
	}

	if !sameLimits(ro, &planned) && !actionOf(ro).driver { // its changes wait for a wave within the new limits
		ro.WaveSize = 0
		row.State = model.RolloutPending
		row.Follows = true
		return enlistCaused(tx, ro, row)
	}

	if isSkip(err) && len(held) == 0 {
		return agents.EndRolloutHost(tx, row, model.RolloutSkipped, err.Error())
	}

	row.State = model.RolloutRunning
	row.Wave = ro.Wave
	row.Reason = ""
	row.Changes = nil
	row.Started = tx.Now()
	row.Ended = time.Time{}
	if err != nil && !isSkip(err) {
		return fail(tx, ro, row, err)
	}

	return begin(tx, ro, row, held)
}

// act carries the action of a rollout out on a host.
func (w World) act(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) (err error) {
	i, had := state.Get[model.InstanceRow](tx, row.HostID)
	if row.Undo, err = w.carryOutGated(tx, ro, row.HostID); err != nil || !had || !actionOf(ro).driver {
		return err
	}

	if _, has := state.Get[model.InstanceRow](tx, row.HostID); !has {
		row.Destroys = i.ID
	}

	return nil
}

// sameLimits reports whether two states of a rollout have the same waves, and take turns with the same rollouts.
func sameLimits(a, b *model.RolloutRow) bool {
	return a.Waves == b.Waves && len(a.Carries) == len(b.Carries)
}

// begin lets the changes of a running host go.
func begin(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow, held []*model.Change) error {
	for _, queued := range held {
		c := *queued
		c.Rollout = ro.Key()
		c.Held = false
		c.Cause = ro.Cause
		if err := state.Put(tx, &c); err != nil {
			return err
		}

		row.Changes = append(row.Changes, c.OrderNum)
	}

	return enlistCaused(tx, ro, row)
}

// enlistCaused stores a host, and adds to the rollout the changes that its turn has caused, on linked hosts too.
// Without any work left, the host has succeeded.
func enlistCaused(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	if err := state.Put(tx, row); err != nil {
		return err
	}

	for _, queued := range orchestrate.OwnChanges(tx) {
		c := *queued
		c.Cause = ro.Cause
		if err := state.Put(tx, &c); err != nil {
			return err
		}
	}

	if err := orchestrate.EnlistOwn(tx, ro); err != nil {
		return err
	}

	row, _ = state.Edit[model.RolloutHostRow](tx, row.Key())
	if len(row.Changes) == 0 && !actionOf(ro).driver {
		return agents.EndRolloutHost(tx, row, model.RolloutSucceeded, "")
	}

	return nil
}

// fail ends the turn of a host that could not begin. It withdraws the held changes, which nothing would release any
// more.
func fail(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow, cause error) error {
	if err := orchestrate.WithdrawChanges(tx, ro, row.HostID); err != nil {
		return err
	}

	row.Wave = ro.Wave
	return agents.EndRolloutHost(tx, row, model.RolloutFailed, cause.Error())
}

// moved reports whether a host has left the environment in which it was selected, and in which the rights to it were
// checked.
func moved(r state.Reader, row *model.RolloutHostRow) bool {
	h, ok := state.Get[model.HostRow](r, row.HostID)
	return ok && h.EnvID() != row.EnvID
}

// repeat queues the failed tasks of a host again, unless a later change has repaired them. A host that failed without a
// failed change, or whose changes were deleted, gets its whole description.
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
	switch e, waits := unclaimed(tx, row); {
	case waits:
		return agents.CancelExecution(tx, e)
	case row.State == model.RolloutFailed:
		row.Attempt = ro.Attempt
		return state.Put(tx, row)
	case slices.ContainsFunc(agents.ChangesOf(tx, row), unsent):
		return orchestrate.WithdrawChanges(tx, ro, row.HostID)
	case row.State == model.RolloutPending:
		return agents.EndRolloutHost(tx, row, model.RolloutCanceled, "")
	}

	return nil
}

func failForService(tx *state.Tx, _ *model.RolloutRow, row *model.RolloutHostRow) error {
	if why := brokenService(tx, row); why != "" {
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, why)
	}

	return nil
}

// driverDone reports whether a host is running without changes, and the driver no longer works on its machine. A new
// machine must also have got its applications.
func driverDone(r state.Reader, row *model.RolloutHostRow) bool {
	if row.State != model.RolloutRunning || len(row.Changes) > 0 ||
		row.Awaits != "" || row.Check != "" || row.Turn != nil {
		return false
	}

	if row.Destroys != "" { // the driver tries again for ever, so its first answer counts
		work, working := state.Get[model.MachineWork](r, row.Destroys)
		return !working || work.Error != ""
	}

	i, ok := state.Get[model.InstanceRow](r, row.HostID)
	if !ok || i.State == model.InstanceError {
		return true
	}

	if first := agents.FirstOpen(r, row.HostID); first != nil &&
		first.OrderNum < i.Installs && !i.Created.Before(row.Started) {
		return false
	}

	work, working := state.Get[model.MachineWork](r, i.ID)
	return (working && work.Failed) || (!working && !i.Provisioning)
}

func endDriverWork(tx *state.Tx, _ *model.RolloutRow, row *model.RolloutHostRow) error {
	i, ok := state.Get[model.InstanceRow](tx, row.HostID)
	switch work, destroying := state.Get[model.MachineWork](tx, row.Destroys); {
	case destroying && work.Error == "": // it was retried meanwhile
		return nil
	case destroying:
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, "its machine is still on the platform: "+work.Error)
	case row.Destroys != "":
	case !ok:
		return agents.EndRolloutHost(tx, row, model.RolloutCanceled, "its machine was deleted")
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
