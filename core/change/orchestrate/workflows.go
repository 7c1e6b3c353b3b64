package orchestrate

import (
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CheckNotInWorkflow returns Conflict if workflows refer to an object. The error lists them.
func CheckNotInWorkflow(r state.Reader, id, kind, name string) error {
	using := lookup.SortedByName(state.List[model.WorkflowRow](r, model.Naming(id)),
		func(w *model.WorkflowRow) string { return w.Name })
	if len(using) == 0 {
		return nil
	}

	e := model.Errorf(model.Conflict, "%s %q is used by %s: remove it there first",
		kind, name, model.Quantity(len(using), "workflow"))
	for _, w := range using {
		e.Messages = append(e.Messages, w.Name)
	}

	return e
}

// moveActionHosts updates the workflows that act on a host at or below a path that has changed.
func moveActionHosts(tx *state.Tx, orgID, oldPath, newPath string) error {
	return editActions(tx, orgID, func(action *model.WorkflowAction) {
		// The paths are organizations/ORG/environments/ENV, optionally followed by /hosts/HOST.
		from := strings.Split(oldPath, "/")
		to := strings.Split(newPath, "/")
		switch env, host, _ := strings.Cut(action.Host, "/"); {
		case len(from) < 4 || from[2] != "environments" || from[3] != env:
		case len(from) == 4:
			action.Host = to[3] + "/" + host
		case from[5] == host:
			action.Host = to[3] + "/" + to[5]
		}
	})
}

// moveActionHandlers updates the workflows whose action runs a handler of a renamed application.
func moveActionHandlers(tx *state.Tx, orgID, oldName, newName string) error {
	return editActions(tx, orgID, func(action *model.WorkflowAction) {
		if action.App == oldName {
			action.App = newName
		}
	})
}

// editActions calls edit with the action of each workflow, and stores the workflows whose action it changes.
func editActions(tx *state.Tx, orgID string, edit func(*model.WorkflowAction)) error {
	for _, stored := range state.List[model.WorkflowRow](tx, model.ObjectsOf(orgID)) {
		w := *stored
		edit(&w.Action)
		if w.Action == stored.Action {
			continue
		}

		w.Version++
		w.Schedule.Version++
		if err := state.Put(tx, &w); err != nil {
			return err
		}
	}

	return nil
}
