package model

import (
	"cmp"
	"encoding/json"
	"path"
	"slices"
	"strings"

	jsonv2 "github.com/go-json-experiment/json"
)

// The default and the limits of Risky.
const (
	DefaultRiskyTimeout = 60 // seconds
	minRiskyTimeout     = 5
	maxRiskyTimeout     = 3600
	maxRiskyCommand     = 1024 // bytes
)

// Risky marks a change as risky. The agent undoes such a change unless it can still reach the bus and the check passes
// afterward. Use `true` for the defaults, or `false` to turn off an inherited mark.
type Risky struct {
	futureFields

	// Timeout is the number of seconds in which the check must pass and the agent must reconnect, from 5 to 3600. The
	// default is 60.
	Timeout int `json:"timeout,omitempty"`
	// Check is a program and its arguments. It is repeated until it exits with status 0.
	Check []string `json:"check,omitempty"`
	// Undo is a program and its arguments that reverts what scripts did. It runs after the resources have been
	// restored.
	Undo []string `json:"undo,omitempty"`
	Off  bool     `json:"-"`
}

// riskyFields is Risky without its methods.
type riskyFields Risky

// MarshalJSON encodes a Risky without options as a boolean.
func (r Risky) MarshalJSON() ([]byte, error) {
	if r.Timeout == 0 && len(r.Check)+len(r.Undo) == 0 && r.futureFields == (futureFields{}) {
		return json.Marshal(!r.Off)
	}

	return json.Marshal(riskyFields(r))
}

// UnmarshalJSON reads a boolean or an object. It refuses unknown fields: a misspelled check would protect nothing.
func (r *Risky) UnmarshalJSON(data []byte) error {
	*r = Risky{Off: string(data) == "false"}
	if r.Off || string(data) == "true" ||
		jsonv2.Unmarshal(data, (*riskyFields)(r), jsonv2.RejectUnknownMembers(true)) == nil {
		return nil
	}

	return Errorf(Invalid,
		`risky must be true, false, or an object with only timeout (seconds), check and undo (lists): `+
			`{"timeout": 60, "check": ["sshd", "-t"]}`)
}

// risky validates a "risky" field, which may be nil.
func (c *checker) risky(label string, r *Risky) {
	if r == nil {
		return
	}

	if r.Timeout != 0 && (r.Timeout < minRiskyTimeout || r.Timeout > maxRiskyTimeout) {
		c.failAt("risky.timeout",
			"%s: risky.timeout is %d: specify %d to %d seconds", label, r.Timeout, minRiskyTimeout, maxRiskyTimeout)
	}

	c.command("risky.check", label+": risky.check", r.Check)
	c.command("risky.undo", label+": risky.undo", r.Undo)
}

func (c *checker) command(field, label string, argv []string) {
	switch line := strings.Join(argv, " "); {
	case len(argv) == 0:
	case argv[0] == "" || (!path.IsAbs(argv[0]) && strings.ContainsAny(argv[0], "/ ")):
		c.failAt(field,
			`%s must begin with the name or the absolute path of a program; for a shell, write ["sh", "-c", "..."]`, label)
	case len(line) > maxRiskyCommand || strings.ContainsRune(line, 0):
		c.failAt(field, "%s has a NUL character or more than %d bytes: put it into a script", label, maxRiskyCommand)
	}
}

// FirstTask returns the index of the first task with a status, or -1. It passes over the tasks that were only undone
// with the rest of their change, if another one says why.
func FirstTask(tasks []Task, status TaskStatus) int {
	first := slices.IndexFunc(tasks, func(t Task) bool { return t.Status() == status })
	explained := slices.IndexFunc(tasks, func(t Task) bool {
		return t.Status() == status && (t.Outcome != OutcomeUndone || t.Remarks.UndoReport)
	})
	return max(first, explained)
}

// undoReport returns the task whose error is the agent's report of a rollback, or nil.
func (c *Change) undoReport() *Task {
	return find(c.Tasks, func(t *Task) bool { return t.Remarks.UndoReport })
}

// UndoneSummary returns a one-line explanation such as "undone: the bus did not answer" if the agent undid the change,
// and "" otherwise. The result contains no secrets, so anyone who may read the host may see it. The tasks must be
// loaded.
func (c *Change) UndoneSummary() string {
	undone := slices.ContainsFunc(c.Tasks, func(t Task) bool {
		return t.Outcome == OutcomeUndone && (t.Successor == "" || t.Risky != nil)
	})
	if !undone || slices.ContainsFunc(c.Tasks, func(t Task) bool { return t.Secret && t.Fail != "" }) {
		return ""
	}

	report := c.undoReport()
	if len(c.Secrets) > 0 || report == nil {
		return "undone by the agent"
	}

	line, _, _ := strings.Cut(report.Error, "\n")
	return PlainText(line)
}

// undoneCause returns the task that caused the agent to undo the change, or nil if the change was not undone. If the
// cause is a risky check or the lost connection, the result is the first risky task.
func (c *Change) undoneCause() *Task {
	report := c.undoReport()
	if report == nil || c.UndoneSummary() == "" {
		return nil
	}

	// The task of a broken service carries the report itself. Otherwise the first task does, whichever has failed.
	if report != &c.Tasks[0] {
		return report
	}

	failed := find(c.Tasks, func(t *Task) bool { return t.Remarks.UndoCause })
	firstRisky := find(c.Tasks, func(t *Task) bool { return t.Risky != nil })
	return cmp.Or(failed, firstRisky, report)
}
