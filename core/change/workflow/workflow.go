// Package workflow stores workflows, and starts their scheduled runs. Package rollout carries the runs out.
//
// A schedule runs with the permissions of its owner: the user or API key that created it, or last changed its action.
// See DESIGN.md.
package workflow

import (
	"bytes"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// New returns an empty workflow without a name. Its version is 0 until it is stored.
func New(orgID string, kind model.WorkflowKind) *model.WorkflowRow {
	w := &model.WorkflowRow{Object: model.NewObject(orgID, orgID, ""), Kind: kind}
	w.Version = 0
	return w
}

// Create creates a workflow. It can return an Invalid or Forbidden error, or a Conflict error if the name is taken.
func Create(tx *state.Tx, orgID string, doc model.Workflow, by Caller) (*model.WorkflowRow, error) {
	return Replace(tx, New(orgID, KindOf(doc)), doc, by)
}

// KindOf returns the kind of a new workflow.
func KindOf(doc model.Workflow) model.WorkflowKind {
	switch {
	case doc.Action != nil:
		return model.WithAction
	case len(doc.Stages) > 0:
		return model.WithStages
	}

	return model.WithSteps
}

// Replace stores a document as the new version of a workflow. It keeps what the document doesn't show, and writes
// nothing if nothing changes. It returns the same errors as Create.
func Replace(tx *state.Tx, old *model.WorkflowRow, doc model.Workflow, by Caller) (*model.WorkflowRow, error) {
	w := new(*old)
	if err := Define(tx, w, doc); err != nil {
		return nil, err
	}

	if err := checkAction(old.Action, w.Action); err != nil {
		return nil, err
	}

	if w.Name != old.Name {
		w.Alias = ""
	}

	if !isSame(old, w) {
		w.Version++
	}

	needsOwner, err := setSchedule(tx, old, w, doc, by)
	switch {
	case err != nil:
		return nil, err
	case needsOwner:
		return w, PutScheduled(tx, w, by)
	case isSame(old, w):
		return w, nil
	}

	return w, Put(tx, w)
}

func isSame(a, b any) bool { return bytes.Equal(model.ToJSON(a), model.ToJSON(b)) }

// Put stores a workflow whose schedule was not edited. It returns a Conflict error if its name is taken.
func Put(tx *state.Tx, w *model.WorkflowRow) error {
	if _, err := lookup.OrganizationByID(tx, w.OrgID); err != nil {
		return err
	}

	if other, err := lookup.ByName[model.WorkflowRow](tx, w.OrgID, w.Name); err == nil && other.ID != w.ID {
		return model.NameTaken("workflow", w.Name)
	}

	// ComodIT's routes list each kind of workflow, and all schedules, by their ComoditName.
	for _, other := range state.List[model.WorkflowRow](tx, model.Namesakes(w.OrgID, w.ComoditName())) {
		isListedTogether := other.Kind == w.Kind || (other.HasSchedule() && w.HasSchedule())
		if other.ID != w.ID && isListedTogether {
			return model.Errorf(model.Conflict, "ComodIT's client would know both %q and %q as %q: rename one of them",
				w.Name, other.Name, w.ComoditName())
		}
	}

	return state.Put(tx, w)
}

// Delete deletes a workflow. Runs of its steps that have started continue. It returns a Conflict error if another
// workflow runs it, or if it has stages and an open run, which nobody could cancel afterwards.
func Delete(tx *state.Tx, orgID, id string) error {
	w, err := lookup.ByID[model.WorkflowRow](tx, orgID, id)
	if err != nil {
		return err
	}

	if err := orchestrate.CheckNotInWorkflow(tx, id, "workflow", w.Name); err != nil {
		return err
	}

	for _, run := range state.List[model.StagedRunRow](tx, model.ActiveRolloutsOf(orgID)) {
		if run.WorkflowID == id {
			return model.Errorf(model.Conflict, "run %s of workflow %q is still open: let it end, or cancel it", run.ID, w.Name)
		}
	}

	state.Delete[model.WorkflowRow](tx, id)
	return nil
}
