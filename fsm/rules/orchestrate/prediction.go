package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/inventory"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/allow"
)

// CheckAgentAllows returns an error if a host's agent would refuse one of the tasks that a dry run has planned, because
// the machine does not allow that kind of task.
func CheckAgentAllows(r state.Reader, h *model.PlanHost) error {
	allowed := inventory.Allowed(r, h.ID)
	for _, change := range h.Changes {
		for _, task := range change.Planned {
			permission, known := allow.ForVerb(task.Verb)
			if !known {
				continue
			}

			if err := allowed.Check(permission); err != nil {
				return err
			}
		}
	}

	return nil
}

// TasksToPredict returns the tasks whose effect a dry run should ask a host's agent about. The tasks of all the host's
// changes are joined into one list, and shown[i] is the place in the plan for the prediction about tasks[i].
//
// It returns nothing unless a task releases a resource, or concerns a package or an entry in a file. Only then does the
// effect depend on what is on the machine.
func TasksToPredict(h *model.PlanHost) (tasks []model.Task, shown []*model.PlanTask) {
	needed := false
	for _, change := range h.Changes {
		offset := len(tasks)
		for i, task := range change.Planned {
			if task.Verb == plan.VerbRelease || task.Collection == model.TypePackages || task.Place != "" {
				needed = true
			}

			tasks = append(tasks, taskForPrediction(task, offset))
			shown = append(shown, &change.Tasks[i])
		}
	}

	if !needed {
		return nil, nil
	}

	return tasks, shown
}

// taskForPrediction returns a copy of a task without file contents and secrets, so that a dry run can ask the agent
// what the task would do. offset is the position of its change's first task in the joined list.
func taskForPrediction(task model.Task, offset int) model.Task {
	stripped := model.Task{
		Collection: task.Collection,
		Resource:   task.Resource,
		Verb:       task.Verb,
		Action:     task.Action,
		Purge:      task.Purge,
		Dropped:    task.Dropped,
		Once:       task.Once,
	}

	// The desired state of a user may hold a password hash, and an entry in a file may be secret.
	isWithheldEntry := task.Place != "" && (task.Secret || task.Fail != "")
	if task.Collection != model.TypeUsers && !isWithheldEntry {
		stripped.Want = task.Want
	}

	// A release removes or restores a resource. Its Restart list has indexes of tasks within the change, which move in
	// the joined list.
	if task.Verb == plan.VerbRelease {
		stripped.Restart = slices.Clone(task.Restart)
		for i := range stripped.Restart {
			stripped.Restart[i] += offset
		}
	}

	return stripped
}
