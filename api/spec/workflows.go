package spec

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
)

// workflowRows returns the routes for workflows, their runs and their schedules.
func workflowRows() []Row {
	return slices.Concat(typeRows("workflow", objects{}), []Row{
		{
			Name:     "workflows.run",
			Method:   PUT,
			Path:     "{O}/workflows/{workflow}/_run",
			Status:   200,
			Response: jsonOf[model.WorkflowRun](),
			Query: waveParams(param[string]("q", "Selector that replaces the workflow's hosts in this run."),
				param[bool]("scheduled", "Run it like a scheduled run, which skips offline hosts. Approved schedules use this.")),
			Func: "RunWorkflow",
			Doc:  "starts a run of a workflow. The routes for rollouts control the run by its ID.",
		},
		{
			Name:     "host.workflows.run",
			Method:   PUT,
			Path:     "{H}/workflows/{workflow}/_run",
			Status:   200,
			Response: jsonOf[model.WorkflowRun](),
			Query:    waveParams(),
			Func:     "RunHostWorkflow",
			Doc:      "starts a run of a workflow on one host. It requires no permission on the organization.",
		},
		{
			Name:     "workflows.runs.list",
			Method:   GET,
			Path:     "{O}/workflows/{workflow}/runs/",
			Status:   200,
			Response: listOf[model.WorkflowRun](),
			Func:     "ListWorkflowRuns",
			Doc:      "returns the last 100 runs of a workflow, newest first, including missed runs.",
		},
		{
			Name:     "workflows.runs.show",
			Method:   GET,
			Path:     "{O}/workflows/{workflow}/runs/{run}",
			Status:   200,
			Response: jsonOf[model.WorkflowRun](),
			Func:     "GetWorkflowRun",
			Doc:      "returns a run of a workflow with the steps of each host.",
		},
		{
			Name:     "schedule.show",
			Method:   GET,
			Path:     "{O}/_schedule",
			Status:   200,
			Response: jsonOf[Schedule](),
			Query: []Param{
				param[string]("schedule", "Schedule to preview, such as sat 03:00 Europe/Brussels."),
				param[string]("at", "Time of a single run, or at which the schedule starts."),
			},
			Func: "GetSchedule",
			Doc:  "returns the next times at which a workflow with a schedule would run.",
		},
	})
}
