package delivery

import (
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	taskBudgetBytes = 32 << 20
	bytesPerTask    = 512 // apart from its texts
)

// TaskBudget tells a loop over hosts when a dry run holds enough new tasks and rendered files. The loop must then stop,
// or discard what it has planned. It doesn't limit a single host, whose templates have their own budget.
//
// Equal drafts always count the same, so two runs of a request stop at the same host. That host reveals nothing about
// a secret, because an edit is planned with masks for those that its viewer must not learn. See access.Blindfold.
type TaskBudget struct {
	tx      *state.Tx
	earlier int // number of drafts that don't count
}

// NewTaskBudget returns a budget for the changes that the dry run tx plans from now on. One that is created inside
// Tx.RunAndDiscard must not be used afterward.
func NewTaskBudget(tx *state.Tx) TaskBudget {
	return TaskBudget{tx: tx, earlier: len(state.Notes[draftMemory](tx))}
}

// IsExhausted reports whether the dry run should plan no further host. It is false for a new budget.
func (b TaskBudget) IsExhausted() bool {
	total := 0
	isCounted := map[string]bool{}
	for _, draft := range state.Notes[draftMemory](b.tx)[b.earlier:] {
		total += draft.tasks
		for digest, size := range draft.files {
			if !isCounted[digest] { // hosts share equal files
				isCounted[digest] = true
				total += size
			}
		}
	}

	return total > taskBudgetBytes
}

// draftMemory is a note with the estimated size in bytes of a draft that a dry run has planned.
type draftMemory struct {
	tasks int
	files map[string]int // by digest
}

// ChargeTaskBudgets counts a draft toward all budgets of a dry run. Queuing a draft does that already.
func ChargeTaskBudgets(tx *state.Tx, draft plan.Draft) {
	if !tx.IsDryRun() {
		return
	}

	memory := draftMemory{files: map[string]int{}}
	for i := range draft.Tasks {
		task := &draft.Tasks[i]
		memory.tasks += bytesPerTask + len(task.Description) + len(task.Resource) + len(task.Origin.Name)
		memory.tasks += len(task.Want) + len(task.Args) + len(task.Watch) + len(task.Fail)
		if content, ok := draft.Contents[i]; ok {
			memory.files[task.Content] = len(content)
		}
	}

	tx.Note(memory)
}
