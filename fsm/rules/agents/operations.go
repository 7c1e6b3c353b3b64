package agents

import (
	"cmp"
	"fmt"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// endOperation records a result for the operation of an orchestration that a host has begun last. It returns what the
// result means for the host, which is RolloutRunning if further operations are to follow.
func endOperation(
	tx *state.Tx, row *model.RolloutHostRow, result model.RolloutState, reason string,
) (model.RolloutState, string) {
	last := row.Turn.Last()
	if last == nil {
		return result, reason
	}

	// It replaces the error of an expired order.
	late := last.State == model.RolloutFailed && result == model.RolloutSucceeded
	if last.State != model.RolloutRunning && !late {
		return result, reason
	}

	if result == model.RolloutCanceled || result == model.RolloutSkipped {
		// The host is in the middle of its operations, so the next one must not begin.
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
		return model.RolloutFailed, fmt.Sprintf("operation %d has succeeded late: restart the run to go on with the next",
			len(row.Turn.Begun))
	}

	return model.RolloutRunning, ""
}
