package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// startHost starts a host's turn (its share of a rollout's work), or retries a failed host. decided is a copy of its
// row as it was when the Runner chose the host. The host stays as it is if a gate (a maintenance window or a limit on
// concurrent hosts) holds it back or if it no longer matches the reviewed plan.
func (w World) startHost(tx *state.Tx, ro *model.RolloutRow, decided *model.RolloutHostRow) error {
	// Ask the gates again, because other hosts may have started after the step was decided.
	if !pacerIn(tx, ro).take(decided) {
		return nil
	}

	s := status{RolloutRow: ro}
	isRetry := decided.State == model.RolloutFailed
	if isRetry && s.isObsolete(tx, decided) {
		return w.withdraw(tx, ro, decided)
	}

	// If only the health check failed, the work is not repeated. Report it as done again: in a rollout with a check,
	// EndRolloutHost then schedules the check instead of ending the host.
	needsTurn := ro.Unreleased && (!isRetry || !s.hasTarget(tx, decided))
	if isRetry && !needsTurn && s.hasOnlyFailedCheck(tx, decided) {
		markRunning(decided, ro)
		return agents.EndRolloutHost(tx, decided, model.RolloutSucceeded, "")
	}

	if stops, err := w.stopsForPlan(tx, ro, decided); stops || err != nil {
		return err
	}

	if decided.Turn != nil { // a workflow
		return w.beginTurn(tx, ro, decided)
	}

	decided.Check = ""

	// A command runs independently of the host's changes.
	if actionOf(ro).executes() {
		return w.execute(tx, ro, decided)
	}

	// Large writes are planned in the background, and CatchUp queues what this host is still due from them. Such a write
	// may absorb this rollout's change and end the host's turn, so read the row again.
	if err := delivery.CatchUp(tx, decided.HostID); err != nil {
		return err
	}

	row, ok := state.Edit[model.RolloutHostRow](tx, decided.Key())
	if !ok || row.State != decided.State {
		return nil
	}

	row.Check = ""
	if needsTurn {
		return w.giveTurn(tx, ro, row)
	}

	if isRetry && (ro.Edit != nil || (isRepair(ro) && len(row.Changes) > 0)) {
		return retryHost(tx, ro, row)
	}

	return w.startChanges(tx, ro, row)
}

// hasOnlyFailedCheck reports whether a retry has nothing to repeat on a failed host but its health check. The check may
// also have failed because of work that an earlier rollout has left unfinished.
func (s status) hasOnlyFailedCheck(r state.Reader, row *model.RolloutHostRow) bool {
	return row.Check == model.CheckFailed && (s.Edit == nil || len(failedChangesOf(r, row)) == 0)
}

// retryHost starts another attempt to bring a failed host to its view.
func retryHost(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	if !delivery.HasMachine(tx, row.HostID) {
		return skipHost(tx, row, needless(errNoMachine))
	}

	held := slices.DeleteFunc(agents.ChangesOf(tx, row), func(c *model.Change) bool { return !isUnsent(c) })
	if err := tx.Atomic(func() error { return queueRetries(tx, row) }); err != nil {
		row.Wave = ro.Wave
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, err.Error())
	}

	// The row keeps its changes and its start, so that a service which has broken since then still counts.
	if len(held)+len(delivery.OwnChanges(tx)) == 0 {
		return endWithoutWork(tx, ro, row)
	}

	markRunning(row, ro)
	row.Started = tx.Now()
	return releaseHeldChanges(tx, ro, row, held)
}

// queueRetries queues what a host has failed in a rollout. A later change may have taken that work over and failed too.
// It may set row.Failing.
func queueRetries(tx *state.Tx, row *model.RolloutHostRow) error {
	// Nothing says what a deleted change has left unfinished.
	if len(agents.ChangesOf(tx, row)) < len(row.Changes) {
		return reapplyHost(tx, row.HostID)
	}

	failed := failedChangesOf(tx, row)
	for _, change := range failed {
		// Whoever has requested the retry has decided only about the rollout's own changes.
		if reason := plan.DecisionReason(tx, change); reason != "" && !slices.Contains(row.Changes, change.OrderNum) {
			return errors.New(reason)
		}
	}

	host, _ := state.Get[model.HostRow](tx, row.HostID) // it has a machine
	if len(failed) > 0 {
		return delivery.RetryChanges(tx, host, failed)
	}

	if newDriftReason(tx, row) == "" {
		return nil
	}

	row.Failing = model.FailingThis
	return restoreDrift(tx, host, func(d *model.DriftRow) bool { return failsTurn(tx, row, d) })
}

// reapplyHost queues the whole desired state of a host with a machine. Its failed removals go first, because a reapply
// would skip their _uninstall handlers.
func reapplyHost(tx *state.Tx, hostID string) error {
	view, err := delivery.CurrentView(tx, hostID)
	if err != nil {
		return err
	}

	host, _ := state.Get[model.HostRow](tx, hostID)
	appIDs := slicesx.Map(plan.DueRemovals(view, hostID), func(removal model.Removal) string { return removal.AppID })
	if err := delivery.QueueFailedWork(tx, host, model.FailedWork{AppIDs: appIDs}); err != nil {
		return err
	}

	_, err = orchestrate.Reapply(tx, host.OrgID, hostID)
	return err
}

// failedChangesOf returns the failed changes that keep a host from passing a rollout.
func failedChangesOf(r state.Reader, row *model.RolloutHostRow) []*model.Change {
	isShared := sharesApplication(r, row)
	return slices.DeleteFunc(plan.FailedChanges(r, row.HostID), func(change *model.Change) bool {
		switch {
		case slices.Contains(row.Changes, change.OrderNum):
			return false
		case change.Canceled || change.Teardown || plan.FailedTask(change).AppID == "":
			return true
		}

		hasSameCause := isShared(change) || usesFailedSetting(r, row, plan.FailedTask(change).AppID)
		return row.Failing != model.FailingThis && !hasSameCause
	})
}

// usesFailedSetting reports whether an application on a host now has a value that was new in a failed attempt at the
// host's turn. The host may have received the application only afterward.
func usesFailedSetting(r state.Reader, row *model.RolloutHostRow, appID string) bool {
	if row.StartedFrom == "" {
		return false
	}

	before := plan.LoadValues(r, row.OrgID, row.StartedFrom)
	current := newSettings(before[appID], targetValues(r, row.OrgID, row.HostID)[appID])
	return slices.ContainsFunc(row.FailedWith, func(digest string) bool {
		values := plan.LoadValues(r, row.OrgID, digest)
		failed := failure{values: values, before: before, suspects: differingApplications(before, values)}
		return slices.ContainsFunc(current, failed.hasFailedSetting)
	})
}

// startChanges starts a host's turn in a rollout, if its work consists of changes (lists of tasks for its agent) or
// of work for its platform's driver. It retries what has failed or runs the rollout's action, and then lets the host's
// held changes go to its agent.
//
// If the work cannot start, the host ends as failed, skipped or canceled. That is not an error of the transaction.
func (w World) startChanges(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	held := slices.DeleteFunc(agents.ChangesOf(tx, row), func(c *model.Change) bool { return !isUnsent(c) })

	// A retry of a retirement starts from the beginning, unless only the destruction of the machine is left.
	isRetiring := retires(ro) && !row.Follows && row.Destroys == ""
	row.Retirement = ""

	var err error
	var hasActed bool
	switch {
	case row.State == model.RolloutFailed && len(row.Changes) > 0 && !isRetiring && !isStillObserved(tx, ro, row.HostID):
		// This is a retry of failed changes. The retries that it queues are the ones to release.
		err = tx.Atomic(func() error { return retryChanges(tx, row, agents.ChangesOf(tx, row)) })
		held = delivery.OwnChanges(tx)
	case row.Destroys != "":
		// This is a retry of destroying the machine whose id is in row.Destroys. The MachineWork row, which tells the driver
		// to do that, is deleted once the machine is gone. Without it, there is nothing to retry.
		if work, ok := state.Get[model.MachineWork](tx, row.Destroys); ok && work.Do == model.ActionDestroy {
			_, err = machines.RetryMachine(tx, row.OrgID, row.Destroys)
		}
	case ro.Action == nil || row.Follows:
		// The rollout delivers something that is released, or the Follows flag exempts this host from the action. Either way,
		// the changes are already queued, and only need to be released.
	case row.State != model.RolloutPending || !hasMoved(tx, row):
		// Run the action, unless the host has left the environment for which permissions were checked.
		err = w.act(tx, ro, row)
		hasActed = err == nil
	case len(held) == 0:
		return agents.EndRolloutHost(tx, row, model.RolloutCanceled,
			"it has moved to another environment since it was selected")
	}

	if isSkip(err) && len(held) == 0 {
		return skipHost(tx, row, err)
	}

	markRunning(row, ro)
	row.Started = tx.Now()
	if err != nil && !isSkip(err) {
		return failHost(tx, ro, row, err)
	}

	if isRetiring && hasActed {
		if err := beginRetirement(tx, ro, row); err != nil {
			return err
		}
	}

	return releaseHeldChanges(tx, ro, row, held)
}

// markRunning puts a host in the rollout's current wave, and clears the result of any earlier attempt.
func markRunning(row *model.RolloutHostRow, ro *model.RolloutRow) {
	row.State = model.RolloutRunning
	row.Wave = ro.Wave
	row.Leaving = false
	row.Once = nil
	row.Reason = ""
	row.Ended = time.Time{}
}

// act runs a rollout's action on a host, and records the undo in row. If the action destroys the machine, it also
// records the machine's ID, so that the rollout can wait for the driver.
func (w World) act(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) (err error) {
	i, had := state.Get[model.MachineRow](tx, row.HostID)
	if row.Undo, err = w.runCheckedAction(tx, ro, row.HostID); err != nil || !had || !actionOf(ro).driver {
		return err
	}

	if _, has := state.Get[model.MachineRow](tx, row.HostID); !has || ro.Action.Action == string(model.ActionDestroy) {
		row.Destroys = i.ID
	}

	return nil
}

// releaseHeldChanges releases the held changes of a running host, so that they can be sent to its agent, and stores
// row.
func releaseHeldChanges(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow, held []*model.Change) error {
	agents.RecordStart(tx.Untracked(), ro, row)
	// Enlist lists the changes of this attempt again.
	row.Changes = nil
	if err := state.Put(tx, row); err != nil {
		return err
	}

	for _, change := range held {
		if err := delivery.Enlist(tx, ro, change.ID); err != nil {
			return err
		}
	}

	row, _ = state.Edit[model.RolloutHostRow](tx, row.Key())
	return enlistCaused(tx, ro, row)
}

// enlistCaused stores row, and adds the changes that the host's turn has queued to the rollout, including changes on
// other hosts that link to it. If the host has no changes and no driver to wait for, it has succeeded.
func enlistCaused(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	if err := state.Put(tx, row); err != nil {
		return err
	}

	for _, queued := range delivery.OwnChanges(tx) {
		c := *queued
		c.Cause = ro.Cause
		if err := state.Put(tx, &c); err != nil {
			return err
		}
	}

	if err := delivery.EnlistOwn(tx, ro); err != nil {
		return err
	}

	// EnlistOwn may have added changes to the stored row, so read it again.
	row, _ = state.Edit[model.RolloutHostRow](tx, row.Key())
	if len(row.Changes) == 0 && !actionOf(ro).driver {
		return agents.EndRolloutHost(tx, row, model.RolloutSucceeded, "")
	}

	return nil
}

// failHost ends the turn of a host that could not begin. It withdraws the host's held changes, because nothing would
// ever release them.
func failHost(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow, cause error) error {
	if err := delivery.DropChanges(tx, ro, row); err != nil {
		return err
	}

	row.Changes = nil
	row.Wave = ro.Wave
	return agents.EndRolloutHost(tx, row, model.RolloutFailed, cause.Error())
}

// hasMoved reports whether a host has left the environment in which it was selected. The author's permissions were
// checked for that environment only.
func hasMoved(r state.Reader, row *model.RolloutHostRow) bool {
	h, ok := state.Get[model.HostRow](r, row.HostID)
	return ok && h.EnvID() != row.EnvID
}

// retryChanges queues a retry of a host's failed changes, unless later changes have resolved the failures. If none of
// the changes failed, for example because they were deleted, it applies the host's whole desired state instead. It
// returns a skip if the host has no machine.
func retryChanges(tx *state.Tx, row *model.RolloutHostRow, changes []*model.Change) error {
	if _, ok := state.Get[model.MachineRow](tx, row.HostID); !ok {
		return errNoMachine
	}

	if !slices.ContainsFunc(changes, (*model.Change).Failed) {
		return reapplyHost(tx, row.HostID)
	}

	unresolved := slices.ContainsFunc(plan.FailedChanges(tx, row.HostID), func(failed *model.Change) bool {
		return failed.OrderNum >= changes[0].OrderNum
	})
	if !unresolved {
		return nil
	}

	host, _ := state.Get[model.HostRow](tx, row.HostID) // it has a machine
	return delivery.RetryChanges(tx, host, slicesx.Filter(changes, (*model.Change).Failed))
}

// withdraw cancels the work that a host has not started. A requested retry of a failed host is dropped.
func (w World) withdraw(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	switch e, waits := unclaimed(tx, row); {
	case waits:
		return agents.CancelExecution(tx, e)
	case row.State == model.RolloutFailed:
		row.Attempt = ro.Attempt
		row.Leaving = false
		return state.Put(tx, row)
	case slices.ContainsFunc(agents.ChangesOf(tx, row), isUnsent):
		return w.withdrawChanges(tx, ro, row)
	case row.State == model.RolloutPending && ro.Outcome == model.RolloutReplaced:
		return skipHost(tx, row, needless("rollout "+ro.ReplacedBy+" took over"))
	case row.State == model.RolloutPending:
		return agents.EndRolloutHost(tx, row, model.RolloutCanceled, "")
	}

	return nil
}

// withdrawChanges takes a host's unsent changes out of a rollout. An action may have edited a host whose agent then got
// no order, for example because it is offline. That edit is undone, or the host would receive it after the cancel.
func (w World) withdrawChanges(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	hasStarted := slices.ContainsFunc(agents.ChangesOf(tx, row), func(c *model.Change) bool { return !isUnsent(c) })
	if row.Undo == nil || hasStarted || !actionOf(ro).reversible {
		return delivery.DropChanges(tx, ro, row)
	}

	undo := *ro
	undo.Action = &model.HostAction{Action: actionRevert}
	undo.Replaces = ro.ID

	_, undoErr := w.runAction(tx, &undo, row.HostID)
	if isSkip(undoErr) { // a later revision has edited the same thing, and decides what the host gets
		return delivery.DropChanges(tx, ro, row)
	}

	// The change remains if it has other work too.
	row, _ = state.Edit[model.RolloutHostRow](tx, row.Key())
	if err := delivery.DropChanges(tx, ro, row); err != nil {
		return err
	}

	row, _ = state.Edit[model.RolloutHostRow](tx, row.Key())
	if undoErr != nil {
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, fmt.Sprintf("the host will still receive the canceled "+
			"edit unless you run muster revert %s, because undoing the edit failed: %s", ro.ID, undoErr))
	}

	row.Undo = nil
	return agents.EndRolloutHost(tx, row, model.RolloutCanceled, "")
}

// failLate fails a host that has a lateFailureReason.
func (s status) failLate(tx *state.Tx, _ *model.RolloutRow, row *model.RolloutHostRow) error {
	if why := s.lateFailureReason(tx, row); why != "" {
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, why)
	}

	return nil
}

// isDriverDone reports whether a running host was only waiting for the driver of its platform, and the driver has now
// succeeded or failed. A machine that was created in this turn must also have finished installing its applications.
func isDriverDone(r state.Reader, row *model.RolloutHostRow) bool {
	isAtOtherOperation := row.Turn != nil && !row.Turn.AwaitsDriver()
	hasOtherWork := len(row.Changes) > 0 || row.Awaits != "" || row.Check != "" || isAtOtherOperation
	if row.State != model.RolloutRunning || hasOtherWork || row.Retirement != "" {
		return false
	}

	if row.Destroys != "" { // the driver retries forever, so its first error ends the turn
		work, working := state.Get[model.MachineWork](r, row.Destroys)
		return !working || work.Do != model.ActionDestroy || work.Error != ""
	}

	machine, ok := state.Get[model.MachineRow](r, row.HostID)
	if !ok || machine.State == model.MachineError {
		return true
	}

	// The changes below the number Installs are the machine's initial installation.
	first := agents.FirstOpen(r, row.HostID)
	installing := first != nil && first.OrderNum < machine.Installs
	if installing && !machine.Created.Before(row.Started) {
		return false
	}

	work, working := state.Get[model.MachineWork](r, machine.ID)
	return (working && work.Failed) || (!working && !machine.Provisioning)
}

// endDriverWork ends a host's turn in a rollout once the driver of its platform has finished creating, powering or
// destroying its machine. The host fails if the driver failed, or if a machine that was created in this turn has failed
// tasks. row.Destroys is the id of the machine that the turn destroys, if any.
func endDriverWork(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	machine, ok := state.Get[model.MachineRow](tx, row.HostID)
	work, hasWork := state.Get[model.MachineWork](tx, row.Destroys)
	switch destroying := hasWork && work.Do == model.ActionDestroy; {
	case destroying && work.Error == "": // it was retried meanwhile
		return nil
	case destroying:
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, "its machine is still on the platform: "+work.Error)
	case ok && machine.ID == row.Destroys:
		return agents.EndRolloutHost(tx, row, model.RolloutCanceled, "the destruction of its machine was called off")
	case row.Destroys != "":
		if text, isRemoved := machines.Removal(tx, row.HostID, row.Destroys); isRemoved {
			return agents.EndRolloutHost(tx, row, model.RolloutSucceeded, text)
		}

		return agents.EndRolloutHost(tx, row, model.RolloutFailed,
			"its machine was forgotten before the platform confirmed the destruction, so it may still exist")
	case !ok:
		return agents.EndRolloutHost(tx, row, model.RolloutCanceled, "its machine was deleted")
	case machine.Error != "" || machine.State == model.MachineError:
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, cmp.Or(machine.Error, "its machine has failed"))
	case !machine.Created.Before(row.Started) && len(plan.Failures(tx, machine)) > 0:
		// Attach the failed changes to the host, so that they explain the failure and a retry repeats them.
		for _, failed := range plan.FailedChanges(tx, row.HostID) {
			row.Changes = append(row.Changes, failed.OrderNum)
		}

		return agents.EndRolloutHost(tx, row, model.RolloutFailed, "")
	case ro.Action != nil && ro.Action.Verb == string(model.ActionReboot) && ro.Waves.Check == "":
		// The platform resets the machine without telling the agent, which therefore can't record what ran before.
		return agents.EndRolloutHost(tx, row, model.RolloutSucceeded, "rebooted, but its services were not checked")
	}

	return agents.EndRolloutHost(tx, row, model.RolloutSucceeded, "")
}
