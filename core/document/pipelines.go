package document

import (
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Pipeline returns the API document of a pipeline. It includes only the names of its host groups, so it contains no
// secrets.
func Pipeline(r state.Reader, p *model.PipelineRow) model.Pipeline {
	doc := model.Pipeline{
		UUID:         p.ID,
		Version:      p.Version,
		Name:         p.Name,
		Description:  p.Description,
		Organization: lookup.OrganizationName(r, p.OrgID),
		Stages:       []model.Stage{},
	}

	for _, row := range p.Stages {
		stage := model.Stage{Name: row.Name, Description: row.Description, Order: row.Order, Steps: []model.Step{}}
		for _, step := range row.Steps {
			stage.Steps = append(stage.Steps, pipelineStep(r, step))
		}

		doc.Stages = append(doc.Stages, stage)
	}

	return doc
}

func pipelineStep(r state.Reader, row model.StepRow) model.Step {
	step := model.Step{Name: row.Name, Description: row.Description, Order: row.Order, Selector: row.Selector}
	if hook, ok := state.Get[model.WebhookRow](r, row.WebhookID); ok {
		step.Webhook = hook.Name
	}

	if o, ok := state.Get[model.OrchestrationRow](r, row.WorkflowID); ok {
		step.Orchestration = o.Name
	}

	for i, id := range row.Hostgroups {
		if g, ok := state.Get[model.HostgroupRow](r, id); ok {
			group := model.Hostgroup{Name: g.Name, Hosts: []model.GroupedHost{}, Settings: []model.Setting{}}
			step.Hostgroups = append(step.Hostgroups, model.OrderedHostgroup{Position: i, Hostgroup: group})
		}
	}

	return step
}
