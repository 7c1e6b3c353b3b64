package agents

import (
	"cmp"
	"fmt"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// endOperation records the result of the operation that a host started last in a run of a workflow (a sequence of
// operations that each host performs in turn). It updates row, which the caller stores. It returns the resulting state
// and reason for the host as a whole. The state is RolloutRunning if the operation succeeded and more follow.
//
// If no operation is awaiting a result, result and reason are returned unchanged.
func endOperation(
	tx *state.Tx, row *model.RolloutHostRow, result model.RolloutState, reason string,
) (model.RolloutState, string) {
	// row.Turn tracks the host's progress through the operations.
	last := row.Turn.Last()
	if last == nil {
		return result, reason
	}

	// An operation fails when its order expires, but the agent may still report success afterwards.
	late := last.State == model.RolloutFailed && result == model.RolloutSucceeded
	if last.State != model.RolloutRunning && !late {
		return result, reason
	}

	if result == model.RolloutCanceled || result == model.RolloutSkipped {
		// The rollout has no outcome yet, so only this host's work was canceled. Count that as a failure, because the host is
		// in the middle of its operations and the next one must not begin.
		if ro, ok := state.Get[model.RolloutRow](tx.Untracked(), row.Rollout); ok && ro.Outcome == "" {
			result = model.RolloutFailed
			reason = cmp.Or(reason, "its change was canceled")
		}
	}

	last.State = result
	last.Ended = tx.Now()
	last.Reason = Truncate(reason, maxReason)
	switch {
	case result != model.RolloutSucceeded || row.Turn.Left == 0:
		return result, reason
	case late:
		return model.RolloutFailed, fmt.Sprintf("step %d has succeeded late: retry the run to continue with the next step",
			len(row.Turn.Begun))
	}

	return model.RolloutRunning, ""
}
