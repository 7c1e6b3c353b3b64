package model_test

import (
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestFailureOfAnUndoneChangeNamesItsCause(t *testing.T) {
	undone := func(description string) model.Task {
		return model.Task{Description: description, Status: model.TaskError, Undone: true, Error: model.UndoneText}
	}

	for report, want := range map[string]string{
		"undone: task 2 failed\nput back: /a\ncause: planted": "third: undone: task 2 failed … cause: planted",
		"undone: the check failed":                            "second: undone: the check failed",
		"undone: task 9 failed":                               "first: undone: task 9 failed",
	} {
		change := model.Change{Tasks: []model.Task{undone("first"), undone("second"), undone("third")}}
		change.Tasks[0].Error = report
		change.Tasks[0].Reported = true
		change.Tasks[1].Risky = &model.Risky{}
		change.Secrets = []model.Owner{{}}

		failure := change.Failure(nil)
		if got := failure.Full.String(); got != want {
			t.Errorf("the failure for %q is %q, want %q", report, got, want)
		}

		if failure.Public.Error != "" {
			t.Errorf("the machine's output %q is public, but the change has secrets", failure.Public.Error)
		}
	}
}
