package agents

import (
	"fmt"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// RecordProgress records how far a running order is, even if the results of its steps are not final. It ignores a
// report that arrives late.
func RecordProgress(tx *state.Tx, agentID, orderID string, progress model.OrderProgress) error {
	o, ok := state.Edit[model.Order](tx, orderID)
	if !ok || o.AgentID != agentID {
		return nil
	}

	// Undoing is an order's last stage, so no report can be newer.
	hasAdvanced := progress.Reached > o.Reached || progress.Undoing
	if o.Undoing || !hasAdvanced {
		return nil
	}

	o.OrderProgress = progress
	return state.Put(tx, o)
}

// CurrentStep returns the number of the task that an open change has reached, and a description such as "2 of 5: Write
// file /etc/motd". One of the tasks must be pending. Show the results only to callers who may see the change's secrets.
func CurrentStep(r state.Reader, c *model.Change, tasks []model.Task) (num int, description string) {
	var progress model.OrderProgress
	if order, isSent := state.Get[model.Order](r, c.Order); isSent {
		progress = order.OrderProgress
	}

	// The agent withholds results while it may still roll the change back.
	num = min(max(model.FirstTask(tasks, model.TaskPending), progress.Reached), len(tasks)-1)
	activity := tasks[num].Title()
	switch failed := progress.FailedStep; {
	case progress.Undoing && failed != nil && *failed >= 0 && *failed < len(tasks):
		num = *failed
		activity = "undoing the change, because " + tasks[num].Label() + " failed"
	case progress.Undoing:
		activity = "undoing the change"
	case progress.Reached >= len(tasks):
		activity = "checking the result (services must stay up for 10 seconds)"
	}

	return num, fmt.Sprintf("%d of %d: %s", num+1, len(tasks), activity)
}
