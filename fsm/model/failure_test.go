package model_test

import (
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestFailureOfAnUndoneChangeNamesItsCause(t *testing.T) {
	undone := func(description string) model.Task {
		return model.Task{Description: description, Outcome: model.OutcomeUndone, Error: model.UndoneText}
	}

	for _, c := range []struct {
		report     string
		thirdFails bool
		want       string
	}{
		{"undone: task 2 failed\nput back: /a\ncause: planted", true, "third: undone: task 2 failed … cause: planted"},
		{"undone: the check failed", false, "second: undone: the check failed"},
		{"undone: task 2 failed", false, "second: undone: task 2 failed"}, // the text decides nothing
	} {
		change := model.Change{Tasks: []model.Task{undone("first"), undone("second"), undone("third")}}
		change.Tasks[0].Error = c.report
		change.Tasks[0].Remarks.UndoReport = true
		change.Tasks[2].Remarks.UndoCause = c.thirdFails
		change.Tasks[0].Reported = true
		change.Tasks[1].Risky = &model.Risky{}
		change.Secrets = []model.Owner{{}}

		failure := change.Failure(nil)
		if got := failure.Full.String(); got != c.want {
			t.Errorf("the failure for %q is %q, want %q", c.report, got, c.want)
		}

		if failure.Public.Error != "" {
			t.Errorf("the machine's output %q is public, but the change has secrets", failure.Public.Error)
		}
	}
}
