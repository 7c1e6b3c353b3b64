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
	// statusUnchecked is a failure in a check that has continued, but would have ended a run.
	statusUnchecked = "unchecked"
)

// The values of call.Kind. It is empty for a module whose objects the agent cannot watch.
const (
	kindPath    = "path"
	kindPackage = "package"
	kindService = "service"
)

// report is what the launcher says about a run.
type report struct {
	tasks    []task
	refusals []string // why this host can't do what a controller would
	dormant  []string // the keys of the handlers, and of the tasks that their conditions have skipped
}

// task is a task that has ended.
type task struct {
	Name, Role string
	Source     string   // file and line, which identify the task across runs
	Keys       []string // identify the task and the includes around it, even after an edit of the tree
	Status     string   // ok, changed, skipped, failed, unchecked, or ignored for a failure with ignore_errors
	Message    string   // why it failed
	IsHandler  bool
	IsProbe    bool // it declares that it only reads, with register, changed_when: false and check_mode: false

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

// parseEvents reads the events that the launcher has written. It ignores an incomplete last event, which
// a killed run may leave.
func parseEvents(r io.Reader) (events report, err error) {
	limited := &io.LimitedReader{R: r, N: maxEvents}
	decoder := json.NewDecoder(limited)
	var calls []call
	for {
		var event struct {
			Call             *call
			Task             *task
			Refusal, Dormant string
		}

		err := decoder.Decode(&event)
		switch {
		case limited.N == 0:
			return report{}, fmt.Errorf("its tasks reported more than %d MiB", maxEvents>>20)
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return events, nil
		case err != nil:
			return report{}, fmt.Errorf("read the report of its tasks: %w", err)
		case event.Refusal != "":
			events.refusals = append(events.refusals, event.Refusal)
		case event.Dormant != "":
			events.dormant = append(events.dormant, event.Dormant)
		case event.Call != nil:
			calls = append(calls, *event.Call)
		case event.Task != nil:
			event.Task.setCalls(calls)
			calls = nil
			events.tasks = append(events.tasks, *event.Task)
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

// failure describes a task that has failed.
func (t task) failure() error {
	return fmt.Errorf("%s (%s) failed: %s", t.label(), t.Source, t.Message)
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
