package model

import (
	"cmp"
	"strings"
)

// TaskOutcome says how a task has ended. Rules read the outcome and never the task's error, which may be any text that
// a machine has sent.
type TaskOutcome string

// The outcomes of a task. All but the first two have the status ERROR.
const (
	OutcomePending     TaskOutcome = ""
	OutcomeOK          TaskOutcome = "ok"
	OutcomeError       TaskOutcome = "error"       // it has failed by itself
	OutcomeInterrupted TaskOutcome = "interrupted" // it was cut off, and its effect is unknown
	OutcomeSkipped     TaskOutcome = "skipped"     // it didn't run, because an earlier task failed
	OutcomeUndone      TaskOutcome = "undone"      // the agent undid its change
	OutcomeCanceled    TaskOutcome = "canceled"    // it didn't run, because its change was canceled
	OutcomeExpired     TaskOutcome = "expired"     // the agent didn't report a result in time
	OutcomeAbandoned   TaskOutcome = "abandoned"   // it expired after the agent had begun its change
)

// Status returns the task's status in ComodIT's terms.
func (t *Task) Status() TaskStatus {
	switch t.Outcome {
	case OutcomePending:
		return TaskPending
	case OutcomeOK:
		return TaskOK
	}

	return TaskError
}

// IsInterrupted reports whether the task was cut off, so that its effect is unknown.
func (t *Task) IsInterrupted() bool {
	return t.Outcome == OutcomeInterrupted || t.Outcome == OutcomeAbandoned
}

// HasExpired reports whether the server has stopped waiting for the task's result, which may still arrive.
func (t *Task) HasExpired() bool { return t.Outcome == OutcomeExpired || t.Outcome == OutcomeAbandoned }

// Remarks are the facts that an agent reports about a task besides its outcome. The task's output or error explains
// them to people.
type Remarks struct {
	UndoReport        bool `json:"undoReport,omitempty"`        // its error is the report of the rollback
	UndoCause         bool `json:"undoCause,omitempty"`         // its failure has caused the rollback
	Ran               bool `json:"ran,omitempty"`               // it is an action that succeeded before the rollback
	Restarted         bool `json:"restarted,omitempty"`         // it has only restarted its service
	Kept              bool `json:"kept,omitempty"`              // the resource that it released is in use, and stays
	RebootPending     bool `json:"rebootPending,omitempty"`     // the machine still needs a reboot
	ServicesUnchecked bool `json:"servicesUnchecked,omitempty"` // the agent can't check the services after a patch
	Unfixed           bool `json:"unfixed,omitempty"`           // the machine may still run vulnerable code

	// EditNote names the copies of the manual edits that it has overwritten, or says why there are none.
	EditNote string `json:"editNote,omitempty"`
}

// The letters of Change.Outcomes.
const (
	taskPending     = '.'
	taskOK          = 'o'
	taskChanged     = 'c' // ok, and it changed something
	taskError       = 'e'
	taskInterrupted = 'i'
	taskSkipped     = 's'
	taskUndone      = 'u'
	taskCanceled    = 'n' // never started
	taskExpired     = 'x'
	taskAbandoned   = 'a'
)

// Default errors of tasks, which the outcome implies.
const (
	SkippedText     = "skipped: an earlier task failed"
	InterruptedText = "interrupted: the agent stopped while this ran, and the result is unknown; " +
		"check the machine, then retry"
	FailedText   = "failed; the agent gave no reason"
	CanceledText = "canceled: it had not started"
	// UndoneText is the error of the tasks of an undone change, except for the one that carries the agent's report.
	UndoneText = "undone with the rest of the change"
)

// DefaultError returns the error of a task with this outcome if nobody has said more, or "" if there is none.
func (o TaskOutcome) DefaultError() string {
	switch o {
	case OutcomeError:
		return FailedText
	case OutcomeInterrupted:
		return InterruptedText
	case OutcomeSkipped:
		return SkippedText
	case OutcomeUndone:
		return UndoneText
	case OutcomeCanceled:
		return CanceledText
	}

	return ""
}

// letter returns the letter for the task in Change.Outcomes.
func (t *Task) letter() byte {
	switch t.Outcome {
	case OutcomePending:
		return taskPending
	case OutcomeOK:
		if t.Changed {
			return taskChanged
		}

		return taskOK
	case OutcomeInterrupted:
		return taskInterrupted
	case OutcomeSkipped:
		return taskSkipped
	case OutcomeUndone:
		return taskUndone
	case OutcomeCanceled:
		return taskCanceled
	case OutcomeExpired:
		return taskExpired
	case OutcomeAbandoned:
		return taskAbandoned
	}

	return taskError
}

// outcomeOf returns the outcome for a letter of Change.Outcomes.
func outcomeOf(letter byte) TaskOutcome {
	switch letter {
	case taskPending:
		return OutcomePending
	case taskOK, taskChanged:
		return OutcomeOK
	case taskInterrupted:
		return OutcomeInterrupted
	case taskSkipped:
		return OutcomeSkipped
	case taskUndone:
		return OutcomeUndone
	case taskCanceled:
		return OutcomeCanceled
	case taskExpired:
		return OutcomeExpired
	case taskAbandoned:
		return OutcomeAbandoned
	}

	return OutcomeError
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
		letters[i] = task.letter()

		result := TaskResult{
			From:     i,
			Error:    task.Error,
			Output:   task.Output,
			Resolved: task.Resolved,
			Reported: task.Reported,
			Remarks:  task.Remarks,
		}

		if result.Error == task.Outcome.DefaultError() {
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
		sameFlags := last.Resolved == result.Resolved && last.Reported == result.Reported && last.Remarks == result.Remarks
		if isNext && sameText && sameFlags {
			last.Count = result.From - last.From + 1
			return
		}
	}

	c.Results = append(c.Results, result)
}

// ApplyResults fills in the outcome, error and output of c.Tasks from the compact form in c.Outcomes and c.Results. It
// is the inverse of StoreResults. Tasks beyond the end of c.Outcomes keep their outcome.
func (c *Change) ApplyResults() {
	// Each task's letter determines its outcome and its default error.
	for i := range min(len(c.Outcomes), len(c.Tasks)) {
		t := &c.Tasks[i]
		t.Outcome = outcomeOf(c.Outcomes[i])
		t.Changed = c.Outcomes[i] == taskChanged
		t.Error = t.Outcome.DefaultError()
	}

	// Each result adds details to a run of consecutive tasks, and overrides their default error.
	for _, r := range c.Results {
		for i := r.From; i < min(r.From+max(r.Count, 1), len(c.Tasks)); i++ {
			t := &c.Tasks[i]
			t.Output = r.Output
			t.Resolved = r.Resolved
			t.Reported = r.Reported
			t.Remarks = r.Remarks
			t.Error = cmp.Or(r.Error, t.Error)
		}
	}
}

// Failed reports whether a task of the change failed.
func (c *Change) Failed() bool {
	return strings.ContainsFunc(c.Outcomes, func(letter rune) bool {
		return letter != taskPending && letter != taskOK && letter != taskChanged
	})
}

// HasExpiredTasks reports whether a late result could still replace the outcome of one of the change's tasks.
func (c *Change) HasExpiredTasks() bool {
	return strings.ContainsAny(c.Outcomes, string([]byte{taskExpired, taskAbandoned}))
}
