package model

import (
	"cmp"
	"slices"
	"strings"
)

// maxFailureLine is the length in bytes of each of the two lines that a Failure quotes from an error.
const maxFailureLine = 300

// Failure says where and why a change failed on a host.
type Failure struct {
	Change int `json:"change"` // number of the change, which has the full error
	// Summary says what failed, such as "command migrate of application shop". Hosts with the same cause have the same
	// summary.
	Summary     string `json:"summary"`
	Application string `json:"application,omitempty"`
	Resource    string `json:"resource,omitempty"` // such as "file /etc/motd" or "command migrate"
	// Error has the first and last line of the error. It is absent if it may contain secrets that the caller may not see.
	Error string `json:"error,omitempty"`
	// Refused is true if the task could not be planned or a guard has stopped the change, so a retry alone won't help.
	Refused bool `json:"refused,omitempty"`
}

// String returns the summary, followed by the error if there is one.
func (f *Failure) String() string { return strings.TrimSuffix(f.Summary+": "+f.Error, ": ") }

// HostFailure is a Failure in two versions, because the output of a machine can contain any of its secrets.
type HostFailure struct {
	Public  Failure // for everyone who may read the host
	Full    Failure // for those who may see Secrets
	Secrets []Owner
}

// For returns the version for a caller. seesSecrets reports whether the caller may see the secrets of the owners. For a
// nil f, it returns nil.
func (f *HostFailure) For(seesSecrets func([]Owner) bool) *Failure {
	switch {
	case f == nil:
		return nil
	case seesSecrets(f.Secrets):
		return &f.Full
	}

	return &f.Public
}

// IsCause reports whether a task failed by itself, as opposed to being skipped or undone because of another.
func (t *Task) IsCause() bool {
	return t.Status() == TaskError && t.Outcome != OutcomeUndone && t.Outcome != OutcomeSkipped
}

// Failure describes why the change failed, or returns nil if no task failed. It prefers the task that caused an
// undo, and then a task that failed by itself, to those that were skipped or undone. If isOpen is not nil, only the
// tasks that it accepts count. The tasks must be loaded.
func (c *Change) Failure(isOpen func(*Task) bool) *HostFailure {
	var cause *Task
	undoneFor := c.undoneCause()
	for i := range c.Tasks {
		task := &c.Tasks[i]
		counts := task.Status() == TaskError && (isOpen == nil || isOpen(task))
		if !counts {
			continue
		}

		isBetter := cause == nil || (task.IsCause() && !cause.IsCause() && cause != undoneFor)
		if isBetter || task == undoneFor {
			cause = task
		}
	}

	if cause == nil {
		return nil
	}

	full := Failure{Change: c.OrderNum, Application: cause.Origin.Application, Resource: cause.Label()}

	// A command with once also gets a Fail when it has failed on another host.
	full.Refused = (cause.Guard && !cause.IsInterrupted() && cause.IsCause()) || (cause.Fail != "" && !cause.Once)
	text := cause.Error
	if cause == undoneFor {
		text = c.undoReport().Error
	}

	full.Error = errorLine(strings.TrimPrefix(text, full.Resource+": "))
	switch {
	case full.Application == "":
		full.Summary = cmp.Or(full.Resource, cause.Description)
	case full.Resource == "":
		full.Summary = "application " + full.Application
	default:
		full.Summary = full.Resource + " of application " + full.Application
	}

	// This hides what agents.VisibleTasks hides.
	public := full
	switch {
	case len(c.Secrets) == 0:
	// Which template fails could reveal something about a secret.
	case slices.ContainsFunc(c.Tasks, func(t Task) bool { return t.Secret && t.Fail != "" }):
		public = Failure{Change: c.OrderNum, Summary: "a task with secrets"}
	case cause.Reported || cause == undoneFor:
		public.Error = errorLine(strings.TrimPrefix(cause.Fail, full.Resource+": "))
	}

	return &HostFailure{Public: public, Full: full, Secrets: c.Secrets}
}

// errorLine shortens an error to one line. The first line of an error says what was attempted, and a program usually
// prints the reason last.
func errorLine(text string) string {
	shorten := func(line string) string {
		line = PlainText(strings.TrimSpace(line))
		if len(line) > maxFailureLine {
			return CutText(line, maxFailureLine) + "…"
		}

		return line
	}

	first, rest, hasMore := strings.Cut(strings.TrimSpace(text), "\n")
	if !hasMore {
		return shorten(first)
	}

	return shorten(first) + " … " + shorten(rest[strings.LastIndexByte(rest, '\n')+1:])
}
