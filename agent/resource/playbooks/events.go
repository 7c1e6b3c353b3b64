package playbooks

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// maxEvents is the size in bytes of the longest report of a run.
const maxEvents = 64 << 20

// The values of task.Status that matter here.
const (
	statusChanged = "changed"
	statusFailed  = "failed"
)

// The values of call.Kind. It is empty for a module whose objects the agent cannot watch.
const (
	kindPath    = "path"
	kindPackage = "package"
	kindService = "service"
)

// task is a task that has ended, as callback.py reports it.
type task struct {
	Name, Role string
	Source     string // file and line, which identify the task across runs
	Status     string // ok, changed, skipped, failed, or ignored for a failure with ignore_errors
	Message    string // why it failed
	IsHandler  bool
	IsProbe    bool // it declares that it only reads, with changed_when: false and check_mode: false
	IsUnlisted bool // the host is not in the project's inventory

	HidesChanges bool // it has changed_when: false, so no check can find its drift

	calls []call // one for each loop item and retry
}

// call is one call of a task's module.
type call struct {
	Module    string
	Kind      string
	Arguments []string // names of the arguments that are set
	Path      string   // with links resolved
	Names     []string // of packages, or of one service
	State     string
	Exists    bool // the path exists after the call

	Force, Recurse, Enabled *bool

	Before, After string // the file's content and what a check would write, if they differ

	IsCheck   bool // it ran in check mode
	IsPrivate bool // its task has no_log or diff: false, so the file's content must not be shown

	Changed, Skipped, Failed bool
}

// parseEvents reads the tasks from the events that callback.py has written. It ignores an incomplete last event, which
// a killed run may leave.
func parseEvents(r io.Reader) (tasks []task, err error) {
	limited := &io.LimitedReader{R: r, N: maxEvents}
	decoder := json.NewDecoder(limited)
	var calls []call
	for {
		var event struct {
			Call *call
			Task *task
		}

		err := decoder.Decode(&event)
		switch {
		case limited.N == 0:
			return nil, fmt.Errorf("its tasks reported more than %d MiB", maxEvents>>20)
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return tasks, nil
		case err != nil:
			return nil, fmt.Errorf("read the report of its tasks: %w", err)
		case event.Call != nil:
			calls = append(calls, *event.Call)
		case event.Task != nil:
			event.Task.setCalls(calls)
			calls = nil
			tasks = append(tasks, *event.Task)
		}
	}
}

// setCalls attaches the calls to their task. Modules know nothing of changed_when, so the calls take the task's status
// if only that has made it a change.
func (t *task) setCalls(calls []call) {
	t.calls = calls
	if t.Status != statusChanged || slices.ContainsFunc(calls, func(c call) bool { return c.Changed }) {
		return
	}

	for i := range calls {
		calls[i].Changed = true
	}
}

// label names a task in a message: role nginx, task "Copy the configuration".
func (t task) label() string {
	if t.Role == "" {
		return fmt.Sprintf("task %.100q", t.Name)
	}

	return fmt.Sprintf("role %.100s, task %.100q", t.Role, t.Name)
}

// title names a task in a list, as Ansible's output does.
func (t task) title() string {
	return strings.TrimPrefix(fmt.Sprintf("%.60s : %.100s", t.Role, t.Name), " : ")
}

// isImplicit reports whether Ansible adds the task to a play or role by itself, whatever the tags are.
func (t task) isImplicit() bool {
	return slices.ContainsFunc(t.calls, func(c call) bool {
		return c.Module == "gather_facts" || c.Module == "validate_argument_spec"
	})
}

// effectiveCalls returns the calls that have managed something, or in a check would have.
func (t task) effectiveCalls() []call {
	return slices.DeleteFunc(slices.Clone(t.calls), func(c call) bool {
		return t.IsProbe || c.Skipped || c.Failed || c.managesNothing()
	})
}

func (c call) has(arguments ...string) bool {
	return slices.ContainsFunc(arguments, func(name string) bool { return slices.Contains(c.Arguments, name) })
}

// managesNothing reports whether a call only reads, controls the play, or refreshes a cache. Refreshing the package
// index would otherwise be drift whenever the index is a day old.
func (c call) managesNothing() bool {
	switch c.Kind {
	case kindPackage:
		return len(c.Names) == 0 && !c.has("deb", "upgrade", "autoremove")
	case kindService:
		return len(c.Names) == 0
	}

	const readOnly = "add_host assert async_status debug fail fetch find gather_facts getent group_by include_vars " +
		"pause ping set_fact set_stats setup slurp stat tempfile validate_argument_spec wait_for wait_for_connection"
	return slices.Contains(strings.Fields(readOnly), c.Module) ||
		strings.HasSuffix(c.Module, "_facts") || strings.HasSuffix(c.Module, "_info")
}

// onlyTouches reports whether a call updates the times of an existing file, which Ansible always counts as a change.
func (c call) onlyTouches() bool { return c.State == "touch" && c.Exists }
