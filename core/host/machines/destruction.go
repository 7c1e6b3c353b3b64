package machines

import (
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const onlyForgotten = "its machine was only forgotten, because no platform created it"

// Destroy asks the driver to destroy a host's machine in the background. The host keeps its machine and its agent until
// the driver has succeeded. A machine that no driver created is only forgotten. It can fail with a NotFound error, or a
// Conflict error if the machine is locked or was migrated.
func Destroy(tx *state.Tx, orgID, hostID string) error {
	machine, err := instances.Edit(tx, orgID, hostID)
	if err != nil {
		return err
	}

	host, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return err
	}

	// If the platform no longer has the machine but its agent is connected, it probably runs elsewhere on the same disk,
	// which must not be deleted.
	if err := checkNotMigrated(tx, host, machine); err != nil {
		return err
	}

	if err := machine.Lock.CheckUnlocked("the instance"); err != nil {
		return err
	}

	platform, ok := state.Get[model.PlatformRow](tx, machine.PlatformID)
	if !ok {
		if err := notify.MachineNote(tx, machine, model.StageRemoved, onlyForgotten); err != nil {
			return err
		}

		return delivery.DeleteMachine(tx, orgID, hostID)
	}

	if err := instances.CheckManaged(host); err != nil {
		return err
	}

	work := model.MachineWork{Do: model.ActionDestroy, Step: model.StepCall}

	// The new work replaces any earlier one, which must not undo a deletion of the host that was already accepted.
	if earlier, ok := state.Get[model.MachineWork](tx, machine.ID); ok && !earlier.Failed {
		work.DeletesHost = earlier.DeletesHost
	}

	if machine.Handle == "" {
		// The platform has never confirmed this machine, so the host is free immediately. The driver is still asked,
		// because a call to create the machine may be in progress.
		work.Properties = machine.Properties
		err = delivery.DeleteMachine(tx, orgID, hostID)
	} else {
		machine.Error = ""
		err = putMachine(tx, machine)
	}

	if err != nil {
		return err
	}

	return beginWork(tx, host, machine, platform.Document.Driver.ClassName, work)
}

// IsBeingDestroyed reports whether a driver is trying to destroy the machine with an ID.
func IsBeingDestroyed(r state.Reader, machineID string) bool {
	work, ok := state.Get[model.MachineWork](r, machineID)
	return ok && work.Do == model.ActionDestroy && !work.Failed
}

// Removal returns how the destruction of a host's machine has ended. It returns false if the destruction is unfinished,
// has failed, or was called off.
func Removal(r state.Reader, hostID, machineID string) (text string, ok bool) {
	timeline, ok := state.Get[model.MachineTimeline](r, hostID)
	if !ok {
		return "", false
	}

	return model.RemovalOf(timeline.Entries, machineID)
}

// removalText says what a successful destruction has done, because not every driver deletes anything. machine may be
// nil.
func removalText(r state.Reader, work *model.MachineWork, machine *model.MachineRow) string {
	platform, ok := state.Get[model.PlatformRow](r, work.PlatformID)
	switch {
	case ok && platform.Document.Driver.ClassName == model.FreeDriver:
		return onlyForgotten
	case machine != nil && len(machine.Addresses) > 0:
		return "its server was released, but its disks were not erased"
	}

	return "its machine was destroyed"
}

// finishDestruction records that the platform has destroyed a machine. It deletes the row, unless machine is nil, and
// the host if someone has asked for that in the meantime.
func finishDestruction(tx *state.Tx, work *model.MachineWork, machine *model.MachineRow) error {
	if err := finishWork(tx, work, nil, "it was destroyed"); err != nil {
		return err
	}

	err := notify.MachineEntry(tx, work.HostID, model.MachineEntry{
		MachineID: work.MachineID,
		Step:      model.StageRemoved,
		Result:    model.StepNote,
		Text:      removalText(tx, work, machine),
	})
	if err != nil || machine == nil {
		return err
	}

	// A lock that was set during the driver's call has nothing left to protect.
	machine.Lock = model.Lock{}
	if err := state.Put(tx, machine); err != nil {
		return err
	}

	if !work.DeletesHost {
		return delivery.DeleteMachine(tx, work.OrgID, work.HostID)
	}

	if err := leaveRollouts(tx, work); err != nil {
		return err
	}

	if err := delivery.DeleteMachine(tx, work.OrgID, work.HostID); err != nil {
		return err
	}

	return orchestrate.DeleteHost(tx, work.OrgID, work.HostID)
}

// leaveRollouts skips a host that is about to be deleted in the open rollouts of edits. One request can both change and
// delete a host, and its rollout must not fail because the deletion came first.
func leaveRollouts(tx *state.Tx, work *model.MachineWork) error {
	for _, listed := range state.List[model.RolloutHostRow](tx.Before(), model.OpenRolloutHostsOf(work.OrgID)) {
		if listed.HostID != work.HostID {
			continue
		}

		ro, hasRollout := state.Get[model.RolloutRow](tx.Untracked(), listed.Rollout)
		row, hasRow := state.Edit[model.RolloutHostRow](tx, listed.Key())
		if !hasRollout || !hasRow || ro.Action != nil {
			continue
		}

		row.Changes = nil
		row.Needless = true
		if err := agents.EndRolloutHost(tx, row, model.RolloutSkipped, "it was deleted"); err != nil {
			return err
		}
	}

	return nil
}

// AssumeDestroyed completes the destructions that a dry run has started, so that its plan shows how other hosts react.
func AssumeDestroyed(tx *state.Tx) error {
	for _, change := range state.Changed[model.MachineWork](tx) {
		if change.New == nil || change.New.Do != model.ActionDestroy {
			continue
		}

		if machine := machineOfWork(tx, change.New); machine != nil {
			if err := finishDestruction(tx, change.New, machine); err != nil {
				return err
			}
		}
	}

	return nil
}

// AbandonMachine gives up destroying a machine, and leaves it on its platform. If a host still has the machine, it
// keeps it. It can fail with a NotFound error, or a Conflict error if the work is not a destruction.
func AbandonMachine(tx *state.Tx, orgID, id string) error {
	work, err := machineWork(tx, orgID, id)
	if err != nil {
		return err
	}

	if work.Do != model.ActionDestroy {
		return model.Errorf(model.Conflict, "the machine belongs to host %s: delete or forget that host's instance",
			work.Name)
	}

	return callOff(tx, work, "the machine was left on its platform"+notify.AskedBy(tx))
}

// callOff ends a destruction without destroying the machine, and writes reason to the timeline.
func callOff(tx *state.Tx, work *model.MachineWork, reason string) error {
	state.Delete[model.MachineWork](tx, work.MachineID)
	if err := endStage(tx, work, model.StepCanceled, reason); err != nil {
		return err
	}

	machine := machineOfWork(tx, work)
	if machine == nil || machine.Gone {
		return nil
	}

	machine.Error = ""
	return putMachine(tx, machine)
}
