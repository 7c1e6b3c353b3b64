package rollout

import (
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A retirement is one turn with three steps. The host leaves its host lists, a teardown uninstalls its applications,
// and then the host is deleted together with its agent. The desired state is not edited before the last step, so a
// retirement overlaps no revision, and reapplying a host whose retirement has failed puts it back in service.

// ActionRetire is the name of the action that takes a host out of service.
const ActionRetire = "retire"

const skipCleanupHint = "To delete the host and leave its applications on the machine, use --skip-cleanup"

func retireAction() Action {
	return Action{
		ActionDefinition: deploy(ActionRetire, "Uninstall all applications, disconnect the agent and delete the host",
			typed(model.ArgumentBoolean, optional("skipCleanup", "leave the applications on the machine")),
			typed(model.ArgumentBoolean, optional("destroy", "also destroy the machine on its platform"))),
		Routes:  []Route{{Name: "hosts.retire", Edit: true}},
		run:     (*target).retire,
		noAgent: true, // an offline host is refused, or it could be retired by surprise weeks later
		driver:  true,
		relists: true,
	}
}

func retires(ro *model.RolloutRow) bool { return actionOf(ro).Name == ActionRetire }

// retireTitle returns a title that says what happens to the applications and to the machine.
func retireTitle(action *model.HostAction) string {
	title := "Retire: uninstall applications, delete the host and "
	if action.SkipCleanup {
		title = "Retire without cleanup: delete the host and "
	}

	if action.Destroy {
		return title + "destroy its machine"
	}

	return title + "keep its machine"
}

// retire checks that a host can be retired, and declares the effects to the access check and the gates. It runs again
// before each step. In a dry run it also queues the teardown, so that the plan shows it.
func (t *target) retire() error {
	revision.NoteDeletion(t.tx, t.host)
	t.tx.Note(delivery.Retiring{HostRow: t.host})
	machine, ok := state.Get[model.MachineRow](t.tx, t.host.ID)
	if !ok {
		return nil
	}

	if machine.Lock.CheckUnlocked("the machine") != nil {
		return model.Errorf(model.Conflict, "the machine is locked. Unlock it with muster machine unlock")
	}

	if t.Destroy && machine.PlatformID == "" {
		return model.Errorf(model.Conflict, "Muster didn't create the machine, so it can't destroy it. Omit --destroy")
	}

	if err := instances.CheckManaged(t.host); err != nil && t.Destroy {
		return err
	}

	if t.Destroy {
		machines.NoteDestruction(t.tx, t.host.ID)
	}

	if t.SkipCleanup || machine.Agentless {
		return nil
	}

	isClean := !machine.Provisioning && agents.FirstOpen(t.tx, t.host.ID) == nil && leftOn(t.tx, t.host.ID) == nil
	if why := unreachableReason(t.tx, t.host); why != "" && !isClean {
		return model.Errorf(model.Conflict, "the applications can't be uninstalled: %s. %s", why, skipCleanupHint)
	}

	if !t.tx.IsDryRun() {
		return nil
	}

	_, err := orchestrate.QueueTeardown(t.tx, t.host.ID)
	return err
}

// unreachableReason returns why a host can't receive a change now, or "".
func unreachableReason(r state.Reader, host *model.HostRow) string {
	if host.Pause != nil {
		return host.Pause.String()
	}

	return agents.HostWaitReason(r, host.ID)
}

// leftOn returns a task for each resource that a host's machine has received and not released.
func leftOn(r state.Reader, hostID string) []model.Task {
	applied, ok := state.Get[model.AppliedRow](r, hostID)
	if !ok {
		return nil
	}

	return plan.AppliedTasks(r, applied)
}

// beginRetirement makes a running host leave its host lists. It takes over from any other rollout that is retiring the
// host, so that repeating a request is safe. The caller stores row.
func beginRetirement(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	row.Retirement = model.RetirementLeaving
	row.Leaving = true
	if _, hasMachine := state.Get[model.MachineRow](tx, row.HostID); !hasMachine {
		row.Retirement = model.RetirementDeleting
	}

	for _, other := range state.List[model.RolloutHostRow](tx, model.LeavingHostsOf(row.OrgID)) {
		if other.HostID != row.HostID || other.Retirement == "" || other.Key() == row.Key() {
			continue
		}

		// A teardown that it has queued continues, and row waits for it.
		ended := *other
		ended.Changes = nil
		if err := agents.EndRolloutHost(tx, &ended, model.RolloutCanceled, "rollout "+ro.ID+" took over"); err != nil {
			return err
		}
	}

	return nil
}

// dueRetirements returns the retiring hosts that are ready for their next step.
func (s status) dueRetirements(r state.Reader) []*model.RolloutHostRow {
	if s.action.Name != ActionRetire || s.Halt == model.RolloutPaused {
		return nil
	}

	roster := delivery.NewRoster(r, s.OrgID)
	return s.where(func(row *model.RolloutHostRow) bool {
		host, exists := state.Get[model.HostRow](r, row.HostID)
		switch {
		case row.State != model.RolloutRunning || row.Retirement == "":
			return false
		case !exists || s.Action.SkipCleanup || row.Retirement == model.RetirementDeleting:
			return true
		case hasOpenChanges(r, row):
			return false
		case s.Outcome != "":
			return true
		case agents.FirstOpen(r, row.HostID) != nil:
			return unreachableReason(r, host) != "" // which fails the host
		}

		return row.Retirement != model.RetirementLeaving || roster.UnlistingOfRetiring(*row) != delivery.UnlistingBusy
	})
}

// leavingWaitReason returns what a retiring host waits for before its teardown.
func leavingWaitReason(r state.Reader, row *model.RolloutHostRow) string {
	if first := agents.FirstOpen(r, row.HostID); first != nil {
		return fmt.Sprintf("behind change %d: %s", first.OrderNum, agents.ChangeWaitReason(r, nil, first))
	}

	return document.LeavingReason
}

// continueRetirement takes the next step for a host that dueRetirements has returned, and stores row.
func (w World) continueRetirement(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	_, exists := state.Get[model.HostRow](tx, row.HostID)
	switch {
	case !exists:
		return agents.EndRolloutHost(tx, row, model.RolloutCanceled, "another request deleted the host first")
	case ro.Outcome != "" && row.Retirement == model.RetirementUninstalling:
		return agents.EndRolloutHost(tx, row, model.RolloutCanceled,
			"its applications are uninstalled: retire it again, or restore them with muster host reapply")
	case ro.Outcome != "":
		return agents.EndRolloutHost(tx, row, model.RolloutCanceled, "")
	case hasMoved(tx, row):
		return agents.EndRolloutHost(tx, row, model.RolloutCanceled,
			"it has moved to another environment since it was selected")
	}

	next := *row
	if err := tx.Atomic(func() error { return w.retirementStep(tx, ro, &next) }); err != nil {
		return failHost(tx, ro, row, err)
	}

	return nil
}

// retirementStep queues a host's teardown or, once its machine is clean, deletes the host. An error fails the host.
func (w World) retirementStep(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	// Permissions, links and the lock may have changed since the previous step.
	if _, err := w.runCheckedAction(tx, ro, row.HostID); err != nil {
		return err
	}

	machine, hasMachine := state.Get[model.MachineRow](tx, row.HostID)
	switch {
	case !hasMachine && row.Retirement == model.RetirementDeleting:
		return deleteRetired(tx, ro, row, "deleted; it had no machine")
	case ro.Action.SkipCleanup:
		return deleteRetired(tx, ro, row, "deleted without cleanup; nothing was uninstalled from its machine")
	case !hasMachine || row.Retirement == model.RetirementDeleting:
		return model.Errorf(model.Conflict, "another request has replaced or removed its machine, so it wasn't cleaned up")
	case agents.FirstOpen(tx, row.HostID) != nil:
		return nil // a change has arrived since the step was decided
	}

	isLeaving := row.Retirement == model.RetirementLeaving
	if isLeaving {
		switch delivery.NewRoster(tx.Untracked(), ro.OrgID).UnlistingOfRetiring(*row) {
		case delivery.UnlistingBusy:
			return nil // a reader has received a change since the step was decided
		case delivery.UnlistingFailed:
			return model.Errorf(model.Conflict, "other hosts may still use it, because a host list is broken or a host "+
				"cannot apply it. Fix that and retire it again. %s", skipCleanupHint)
		case delivery.Unlisted:
		}
	}

	// A change that has followed the teardown may have put something back.
	if !machine.Agentless && (isLeaving || hasLaterChange(tx, row)) {
		if isQueued, err := queueTeardown(tx, ro, row); isQueued || err != nil {
			return err
		}
	}

	if left := leftOn(tx, row.HostID); len(left) > 0 {
		return model.Errorf(model.Conflict, "resources of application %s are still on its machine. %s",
			left[0].Origin.Application, skipCleanupHint)
	}

	if host, ok := state.Get[model.HostRow](tx, row.HostID); ok && host.Observed {
		return deleteRetired(tx, ro, row, "deleted; it was observed, so nothing was uninstalled from its machine")
	}

	return deleteRetired(tx, ro, row, "cleaned up and deleted; its machine was not destroyed")
}

func hasLaterChange(r state.Reader, row *model.RolloutHostRow) bool {
	counter, ok := state.Get[model.ChangeCounter](r, row.HostID)
	return ok && len(row.Changes) > 0 && counter.Next > slices.Max(row.Changes)+1
}

// queueTeardown makes a host's turn wait for its teardown. It returns false if there is nothing to uninstall.
func queueTeardown(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) (bool, error) {
	change, err := orchestrate.QueueTeardown(tx, row.HostID)
	if change == nil || err != nil {
		return false, err
	}

	row.Retirement = model.RetirementUninstalling
	row.Changes = nil
	return true, enlistCaused(tx, ro, row)
}

// deleteRetired deletes a host with its agent, and ends its turn with summary as the reason. If its machine is to be
// destroyed, the turn waits for the driver instead, and the host is only deleted once the driver has succeeded.
func deleteRetired(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow, summary string) (err error) {
	// Deleting the machine cancels the host's open changes, which must not end this turn.
	row.Changes = nil
	row.Retirement = ""
	row.Leaving = false
	if err := state.Put(tx, row); err != nil {
		return err
	}

	switch machine, hasMachine := state.Get[model.MachineRow](tx, row.HostID); {
	case hasMachine && ro.Action.Destroy:
		row.Destroys = machine.ID
		err = machines.Destroy(tx, row.OrgID, row.HostID)
	case hasMachine:
		err = delivery.DeleteMachine(tx, row.OrgID, row.HostID)
	}

	if err != nil {
		return err
	}

	if err := orchestrate.DeleteHost(tx, row.OrgID, row.HostID); err != nil {
		return err
	}

	// Hosts with links to the deleted one receive changes.
	if err := delivery.DeliverTurn(tx, row.OrgID, row.HostID); err != nil {
		return err
	}

	if err := enlistCaused(tx, ro, row); err != nil || row.Destroys != "" {
		return err
	}

	return agents.EndRolloutHost(tx, row, model.RolloutSucceeded, summary)
}
