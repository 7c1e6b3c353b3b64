package machines

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// IsRevoked reports whether work comes from a backup, and could harm a machine that has been in service since then.
// Such work continues only if someone requests it again.
func IsRevoked(r state.Reader, work *model.MachineWork) bool {
	if work.Epoch == r.Epoch() {
		return false
	}

	switch work.Do {
	case model.ActionCreate: // other drivers find the machine that they have created
		machine, ok := state.Get[model.MachineRow](r, work.HostID)
		return work.ErasesServer && ok && machine.Provisioning
	case model.ActionAttach, model.ActionCleanUp, model.ActionStart, model.ActionResume:
		return false
	}

	return true
}

// StopRevoked ends the work with a mark if IsRevoked is true for it.
func StopRevoked(tx *state.Tx, machineID, mark string) error {
	work, ok := currentWork(tx, machineID, mark)
	if !ok || !IsRevoked(tx, work) {
		return nil
	}

	const reason = "the cluster was restored, and the machine may be in use by now"
	if work.IsPostponed() {
		return callOff(tx, work, reason)
	}

	advice := "check that, and then repeat the request"
	if work.ErasesServer {
		advice = "keep it with muster agent reenroll, or erase it with muster machine provision"
	}

	return recordFailure(tx, work, machineOfWork(tx, work), DriverResult{Error: reason + ": " + advice, Final: true})
}
