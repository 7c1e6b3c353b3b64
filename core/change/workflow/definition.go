package workflow

import (
	"slices"

	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Define validates a document, and copies all of it except the schedule to w, with IDs in place of names. It stores
// nothing, and can return an Invalid error.
func Define(r state.Reader, w *model.WorkflowRow, doc model.Workflow) (err error) {
	doc.Normalize()
	if err := checkKind(w, doc); err != nil {
		return err
	}

	if err := doc.Validate(); err != nil {
		return err
	}

	// Unchanged parts are not resolved again, so that a workflow whose handler is gone can still be paused.
	old := document.Workflow(r, w)
	if !slices.Equal(old.Hostgroups, doc.Hostgroups) {
		if w.Hostgroups, err = hostgroupIDs(r, w.OrgID, doc.Hostgroups); err != nil {
			return err
		}
	}

	w.Name = doc.Name
	w.Description = doc.Description
	w.Selector = doc.Hosts
	w.Waves = doc.Waves
	w.Triggers = doc.On
	switch {
	case w.Kind == model.WithAction:
		return setAction(r, w, *doc.Action)
	case w.Kind == model.WithStages && !isSame(old.Stages, doc.Stages):
		return setStages(r, w, doc)
	case !isSame(old.Steps, doc.Steps):
		return SetOperations(r, w, operationsOf(doc.Steps, document.Operations(r, w)))
	}

	return nil
}

// checkKind returns an Invalid error if an update would change the kind of a workflow, on which its history and its
// place in other workflows depend.
func checkKind(w *model.WorkflowRow, doc model.Workflow) error {
	gainsSteps := doc.UsesSteps() && w.Kind != model.WithSteps
	gainsStages := len(doc.Stages) > 0 && w.Kind != model.WithStages
	changesKind := gainsSteps || gainsStages || (doc.Action != nil) != (w.Kind == model.WithAction)
	if w.Version == 0 || !changesKind {
		return nil
	}

	return model.Errorf(model.Invalid, "workflow %q is defined by its %s, and can't be changed to another kind: "+
		"create a workflow with another name, or delete this one first", w.Name, w.Kind)
}

// operationsOf converts steps to operations. A step that stands for an existing operation keeps its exact arguments.
func operationsOf(steps []model.WorkflowStep, existing []model.Operation) (all []model.Operation) {
	for _, step := range steps {
		op := step.Operation()
		if i := slices.IndexFunc(existing, func(op model.Operation) bool { return isSame(op.Step(), step) }); i >= 0 {
			op = existing[i]
		}

		all = append(all, op)
	}

	return all
}

// SetOperations replaces the steps in w, and ignores the operations' positions. It can return an Invalid error.
func SetOperations(r state.Reader, w *model.WorkflowRow, operations []model.Operation) (err error) {
	if err := model.ValidateOperations(operations); err != nil {
		return err
	}

	w.Operations = make([]model.OperationRow, len(operations))
	for i, op := range operations {
		if w.Operations[i], err = operationRow(r, w.OrgID, i, op); err != nil {
			return err
		}
	}

	return nil
}

// operationRow converts a validated operation to its stored form, and checks that the application and the handler or
// service that it names exist. i is the operation's index, for error messages. It can fail with an Invalid error.
func operationRow(r state.Reader, orgID string, i int, op model.Operation) (model.OperationRow, error) {
	none := model.OperationRow{}

	// An action, such as a command or a reboot, names no application.
	if op.Action != "" {
		return model.OperationRow{OperationAction: op.OperationAction}, nil
	}

	app, err := lookup.ByName[model.ApplicationRow](r, orgID, op.Application)
	if err != nil {
		return none, model.Errorf(model.Invalid,
			"step %d names the application %q, which does not exist: create it first", i+1, op.Application)
	}

	runsHandler := op.Handler != nil && *op.Handler != ""
	switch {
	case runsHandler && app.Document.Handler(*op.Handler) == nil:
		return none, model.Errorf(model.Invalid, "step %d: application %q has no handler %q: correct the name",
			i+1, app.Name, *op.Handler)
	case !runsHandler && !app.Document.MayHaveService(op.ServiceAction.Name):
		return none, model.Errorf(model.Invalid, "step %d: application %q has no service %q: correct the name",
			i+1, app.Name, op.ServiceAction.Name)
	}

	// Store an empty handler name as nil.
	if !runsHandler {
		op.Handler = nil
	}

	return model.OperationRow{AppID: app.ID, Handler: op.Handler, ServiceAction: op.ServiceAction}, nil
}

func setStages(r state.Reader, w *model.WorkflowRow, doc model.Workflow) error {
	w.Stages = nil
	for i, stage := range doc.Stages {
		row, err := stageRow(r, w.OrgID, stage)
		if err != nil {
			return model.Errorf(model.Invalid, "stages[%d]: %s", i, err)
		}

		row.Group, row.Name = doc.StageName(i)
		w.Stages = append(w.Stages, row)
	}

	return nil
}

// stageRow converts a stage to its stored form, without its name.
func stageRow(r state.Reader, orgID string, stage model.WorkflowStage) (none model.StageRow, err error) {
	if stage.Webhook != "" {
		hook, err := lookup.ByName[model.WebhookRow](r, orgID, stage.Webhook)
		if err != nil {
			return none, model.Errorf(model.Invalid, "the webhook %.80q does not exist: create it first", stage.Webhook)
		}

		return model.StageRow{WebhookID: hook.ID}, nil
	}

	target, err := lookup.ByName[model.WorkflowRow](r, orgID, stage.Workflow)
	if err != nil || target.Kind != model.WithSteps {
		return none, model.Errorf(model.Invalid, "there is no workflow %.80q with steps: create it first", stage.Workflow)
	}

	groups, err := hostgroupIDs(r, orgID, stage.Hostgroups)
	return model.StageRow{WorkflowID: target.ID, Selector: stage.Hosts, Hostgroups: groups}, err
}

func hostgroupIDs(r state.Reader, orgID string, names []string) (ids []string, err error) {
	for _, name := range names {
		group, err := lookup.ByName[model.HostgroupRow](r, orgID, name)
		if err != nil {
			return nil, model.Errorf(model.Invalid, "the host group %q does not exist: create the host group first", name)
		}

		ids = append(ids, group.ID)
	}

	return ids, nil
}

func setAction(r state.Reader, w *model.WorkflowRow, action model.WorkflowAction) error {
	if action.Workflow == "" {
		w.Action = action
		w.TargetID = ""
		return nil
	}

	target, err := lookup.ByName[model.WorkflowRow](r, w.OrgID, action.Workflow)
	if err != nil || target.Kind == model.WithAction {
		return model.Errorf(model.Invalid, "action: there is no workflow %.80q with steps or stages: create it first",
			action.Workflow)
	}

	w.Action = model.WorkflowAction{}
	w.TargetID = target.ID
	return nil
}
