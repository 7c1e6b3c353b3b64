package plan_test

import (
	"testing"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/fsm/model"
)

func TestSkippedRepetitionOfAHandlerIsDueOnlyAfterAnotherChange(t *testing.T) {
	file := model.Task{Outcome: model.OutcomeOK, Changed: true, Notifies: []string{"reload"}}
	skipped := model.Task{
		Outcome:    model.OutcomeError,
		Handles:    "reload",
		IfNotified: true,
		Triggers:   []string{"file://conf"},
	}

	ran := skipped
	ran.Outcome = model.OutcomeOK
	ran.Changed = true
	for want, tasks := range [][]model.Task{{file, ran, skipped}, {file, ran, file, skipped}} {
		if due := plan.DueAfter(nil, &model.Change{Tasks: tasks}); len(due) != want {
			t.Errorf("after %d tasks, %+v is due, want %d triggers", len(tasks), due, want)
		}
	}
}
