package model

import (
	"cmp"
	"strings"
)

// The letters of Change.Outcomes.
const (
	taskPending     = '.'
	taskOK          = 'o'
	taskChanged     = 'c' // ok, and it changed something
	taskError       = 'e'
	taskInterrupted = 'i'
	taskSkipped     = 's'
	taskUndone      = 'u'
)

// Default errors of tasks, which the outcome implies.
const (
	SkippedText     = "skipped: an earlier task failed"
	InterruptedText = "interrupted: the agent stopped while this ran, and the result is unknown; " +
		"check the machine, then retry"
	FailedText = "failed; the agent gave no reason"
)

// outcome returns the letter of a task's result, and the error that it implies.
func (t *Task) outcome() (letter byte, text string) {
	switch {
	case t.Status == TaskOK && t.Changed:
		return taskChanged, ""
	case t.Status == TaskOK:
		return taskOK, ""
	case t.Status == TaskPending:
		return taskPending, ""
	case t.Undone:
		return taskUndone, UndoneText
	case t.Interrupted:
		return taskInterrupted, InterruptedText
	case t.Error == SkippedText:
		return taskSkipped, SkippedText
	}

	return taskError, FailedText
}

// StoreResults encodes the results in c.Tasks into the compact form that is stored in the row: one letter per task in
// c.Outcomes, and entries in c.Results only for tasks that have more to report. It does nothing if the tasks are not
// loaded. ApplyResults is the inverse.
func (c *Change) StoreResults() {
	if c.Tasks == nil {
		return
	}

	letters := make([]byte, len(c.Tasks))
	c.Results = nil
	for i := range c.Tasks {
		task := &c.Tasks[i]
		letter, impliedError := task.outcome()
		letters[i] = letter

		result := TaskResult{
			From:     i,
			Error:    task.Error,
			Output:   task.Output,
			Resolved: task.Resolved,
			Reported: task.Reported,
		}

		if result.Error == impliedError {
			result.Error = ""
		}

		// Store nothing if the letter says it all.
		if result != (TaskResult{From: i}) {
			c.appendResult(result)
		}
	}

	// Tasks without a letter are pending.
	c.Outcomes = strings.TrimRight(string(letters), string(taskPending))
}

// appendResult adds the result of a single task to c.Results. If the task just before it has the same result, the two
// share one entry.
func (c *Change) appendResult(result TaskResult) {
	if n := len(c.Results); n > 0 {
		last := &c.Results[n-1]
		isNext := last.From+max(last.Count, 1) == result.From
		sameText := last.Error == result.Error && last.Output == result.Output
		sameFlags := last.Resolved == result.Resolved && last.Reported == result.Reported
		if isNext && sameText && sameFlags {
			last.Count = result.From - last.From + 1
			return
		}
	}

	c.Results = append(c.Results, result)
}

// ApplyResults fills in the status, error and output of c.Tasks from the compact form in c.Outcomes and c.Results. It
// is the inverse of StoreResults. Tasks beyond the end of c.Outcomes keep their status.
func (c *Change) ApplyResults() {
	// Each task's letter determines its status and its default error.
	for i := range min(len(c.Outcomes), len(c.Tasks)) {
		t := &c.Tasks[i]
		switch c.Outcomes[i] {
		case taskOK, taskChanged:
			t.Status = TaskOK
			t.Changed = c.Outcomes[i] == taskChanged
		case taskError:
			t.Status = TaskError
			t.Error = FailedText
		case taskInterrupted:
			t.Status = TaskError
			t.Interrupted = true
			t.Error = InterruptedText
		case taskUndone:
			t.Status = TaskError
			t.Undone = true
			t.Error = UndoneText
		case taskSkipped:
			t.Status = TaskError
			t.Error = SkippedText
		}
	}

	// Each result adds details to a run of consecutive tasks, and overrides their default error.
	for _, r := range c.Results {
		for i := r.From; i < min(r.From+max(r.Count, 1), len(c.Tasks)); i++ {
			t := &c.Tasks[i]
			t.Output = r.Output
			t.Resolved = r.Resolved
			t.Reported = r.Reported
			t.Error = cmp.Or(r.Error, t.Error)
		}
	}
}

// Failed reports whether a task of the change failed.
func (c *Change) Failed() bool {
	return strings.ContainsAny(c.Outcomes, string([]byte{taskError, taskInterrupted, taskSkipped, taskUndone}))
}
