package machines

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// PostponeDestructions makes the destructions that an apply has started in tx wait until the rest of that apply has
// succeeded, and then until their hosts have left their host lists.
func PostponeDestructions(tx *state.Tx, apply model.AwaitedApply) error {
	for _, change := range state.Changed[model.MachineWork](tx) {
		if change.New == nil || change.New.Do != model.ActionDestroy {
			continue
		}

		// Nothing depends on a machine that was never in service.
		work := *change.New
		if machineOfWork(tx, &work) == nil || NeverEnrolled(tx.Before(), work.HostID) {
			continue
		}

		// Repeating the apply must not put a machine back into host lists, because it may be gone already.
		step := model.StepApply
		if old := change.Old; old != nil && old.Do == model.ActionDestroy && !old.Failed {
			step = old.Step
		}

		work.Apply = &apply
		if err := putAtStep(tx, &work, step); err != nil {
			return err
		}
	}

	return nil
}

// AdvanceDestruction moves the postponed destruction with a mark to the step next.
func AdvanceDestruction(tx *state.Tx, machineID, mark string, next model.MachineStep) error {
	work, ok := currentWork(tx, machineID, mark)
	if !ok {
		return nil
	}

	return putAtStep(tx, work, next)
}

func putAtStep(tx *state.Tx, work *model.MachineWork, step model.MachineStep) error {
	work.Step = step
	switch step {
	case model.StepApply:
		work.Progress = "the machine will be destroyed once the rest of the site is applied"
	case model.StepUnlist:
		work.Progress = "the machine will be destroyed once its host has left its host lists"
	default:
		work.Progress = ""
	}

	return state.Put(tx, work)
}

// CallOffDestruction ends the postponed destruction with a mark, so that its machine stays in service.
func CallOffDestruction(tx *state.Tx, machineID, mark, reason string) error {
	work, ok := currentWork(tx, machineID, mark)
	if !ok {
		return nil
	}

	return callOff(tx, work, "the machine was kept, because "+reason)
}

// LeavingHosts returns the IDs of an organization's hosts whose machines an apply is going to destroy.
func LeavingHosts(r state.Reader, orgID string) map[string]bool {
	ids := map[string]bool{}
	for _, work := range state.List[model.MachineWork](r, model.MachineWorkOf(orgID)) {
		if work.Apply != nil && !work.Failed {
			ids[work.HostID] = true
		}
	}

	return ids
}
