package document

import (
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// failedChange is a change with failures that nothing has resolved yet. Its tasks are loaded.
type failedChange struct {
	*model.Change
	failure  *model.HostFailure
	hasCause bool // false if only tasks remain that were skipped or undone
}

// reason says what failed, and why the agent undid the change.
func (c failedChange) reason() string {
	text := fmt.Sprintf("change %d failed (%s)", c.OrderNum, c.failure.Public.Summary)
	if undone := c.UndoneSummary(); undone != "" {
		text += " and was " + undone
	}

	return text
}

// failedChanges returns the changes with failures that nothing has resolved yet, oldest first. missesActions reports
// whether the machine lacks an action from one of them, such as a restart.
func failedChanges(r state.Reader, machine *model.MachineRow) (changes []failedChange, missesActions bool) {
	open := plan.Failures(r, machine)
	numbers := map[int]bool{}
	for _, f := range open {
		numbers[f.Num] = true
		missesActions = missesActions || f.Action != nil
	}

	// plan.FailedChanges would compute the failures again, which may render an application.
	for _, num := range slices.Sorted(maps.Keys(numbers)) {
		row, _ := state.Find[model.Change](r, model.ChangeNumbered(machine.HostID, num)) // Failures has just read it
		change := failedChange{Change: lookup.WithTasks(r, row)}
		change.failure = change.Failure(func(task *model.Task) bool {
			isOpen := open.Has(task) && open.Of(task).Num == row.OrderNum
			change.hasCause = change.hasCause || (isOpen && task.IsCause())
			return isOpen
		})

		changes = append(changes, change)
	}

	return changes, missesActions
}

// Failure returns the latest unresolved failure of a host, or nil if there is none.
func Failure(r state.Reader, hostID string) *model.HostFailure {
	machine, ok := state.Get[model.MachineRow](r, hostID)
	if !ok {
		return nil
	}

	var latest failedChange
	changes, _ := failedChanges(r, machine)
	for _, change := range changes {
		if change.hasCause || !latest.hasCause {
			latest = change
		}
	}

	return latest.failure
}
