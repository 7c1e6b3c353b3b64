package document

import (
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Workflow returns the document of a workflow, without its runs, its owner and its site.
func Workflow(r state.Reader, w *model.WorkflowRow) model.Workflow {
	doc := model.Workflow{
		UUID:         w.ID,
		Version:      w.Version,
		Name:         w.Name,
		Description:  w.Description,
		Organization: lookup.OrganizationName(r, w.OrgID),
		Hosts:        w.Selector,
		Hostgroups:   hostgroupNames(r, w.Hostgroups),
		Waves:        w.Waves,
		On:           w.Triggers,
		Schedule:     w.Schedule.Cron,
		At:           w.Schedule.At,
		Deadline:     w.Schedule.Deadline,
		Paused:       w.Schedule.IsPaused(),
	}

	for _, op := range Operations(r, w) {
		doc.Steps = append(doc.Steps, op.Step())
	}

	for _, row := range w.Stages {
		stage := model.WorkflowStage{
			Name:       row.Group + "/" + row.Name,
			Workflow:   lookup.NameOf[model.WorkflowRow](r, row.WorkflowID),
			Hosts:      row.Selector,
			Hostgroups: hostgroupNames(r, row.Hostgroups),
		}

		if hook, ok := state.Get[model.WebhookRow](r, row.WebhookID); ok {
			stage.Webhook = hook.Name
		}

		doc.Stages = append(doc.Stages, stage)
	}

	if w.Kind == model.WithAction {
		doc.Action = new(w.Action)
		doc.Action.Workflow = lookup.NameOf[model.WorkflowRow](r, w.TargetID)
	}

	doc.Normalize()
	return doc
}

// Operations returns the steps of a workflow with their exact arguments. The result is not nil.
func Operations(r state.Reader, w *model.WorkflowRow) []model.Operation {
	all := []model.Operation{}
	for i, op := range w.Operations {
		all = append(all, op.Document(i, lookup.ApplicationName(r, op.AppID)))
	}

	return all
}

func hostgroupNames(r state.Reader, ids []string) (names []string) {
	for _, id := range ids {
		if group, ok := state.Get[model.HostgroupRow](r, id); ok {
			names = append(names, group.Name)
		}
	}

	return names
}
