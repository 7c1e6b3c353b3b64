package spec

import (
	"reflect"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
)

// ParamTriggerWorkflows is the query parameter that decides whether a changed setting starts workflows.
const ParamTriggerWorkflows = "trigger_orchestration_handler"

// ComoditTypes describes the types as which ComodIT's routes show workflows. They have no tables.
func ComoditTypes() []model.Type {
	return []model.Type{{
		Name:      "orchestration",
		Title:     "orchestration",
		Owner:     "organization",
		Path:      "orchestrations",
		Route:     "orchestrations",
		Param:     "orch",
		NameField: "name",
		New:       func() any { return &Orchestration{} },
	}, {
		Name:      "orchestrationhandler",
		Title:     "handler",
		Owner:     "orchestration",
		Path:      "handlers",
		Route:     "orchestrations.handlers",
		Param:     "handler",
		NameField: "name",
		New:       func() any { return &OrchestrationHandler{} },
	}, {
		Name:      "pipeline",
		Title:     "pipeline",
		Owner:     "organization",
		Path:      "pipelines",
		Route:     "pipelines",
		Param:     "pipe",
		NameField: "name",
		New:       func() any { return &Pipeline{} },
	}, {
		Name:      "job",
		Title:     "job",
		Owner:     "organization",
		Path:      "jobs",
		Route:     "jobs",
		Param:     "job",
		NameField: "name",
		New:       func() any { return &Job{} },
		Computed:  []string{"owner", "ownerProblem"},
	}}
}

// comoditSchedules returns the routes for scheduled jobs.
func comoditSchedules() Section {
	rows := slices.Concat(typeRows("job", objects{}), []Row{
		{
			Name:     "jobs.run",
			Method:   PUT,
			Path:     "{O}/jobs/{job}//_run",
			Status:   200,
			Response: jsonOf[JobResult](),
			Query:    waveParams(param[bool]("wait", "Respond when the job's work is finished.")),
			Func:     "RunJob",
			Doc:      "runs a job now.",
		},
	})

	return Section{Core, "Jobs", rows}
}

// comoditSteps returns the routes for orchestrations and their runs.
func comoditSteps() Section {
	rows := slices.Concat(typeRows("orchestration", objects{}), []Row{
		{
			Name:     "orchestrations.clone",
			Method:   PUT,
			Path:     "{O}/orchestrations/{orch}/_clone",
			Status:   200,
			Response: jsonOf[Orchestration](),
			Query:    cloneParams(),
			Func:     "CloneOrchestration",
			Doc:      "copies an orchestration.",
		},
		{
			Name:     "orchestrations.run",
			Method:   PUT,
			Path:     "{O}/orchestrations/{orch}/_run",
			Status:   200,
			Response: jsonOf[OrchestrationContext](),
			Query:    waveParams(),
			Func:     "RunOrchestration",
			Doc:      "starts a run of an orchestration on its hosts.",
		},
	}, runRows[OrchestrationContext]("{O}/orchestrations/{orch}/contexts/", "orchestrations.contexts",
		"an orchestration"), typeRows("orchestrationhandler", objects{}), []Row{
		{
			Name:     "host.orchestrations.list",
			Method:   GET,
			Path:     "{H}/orchestrations",
			Status:   200,
			Response: listOf[Orchestration](),
			Query:    []Param{obfuscateParam()},
			Func:     "ListHostOrchestrations",
			Doc:      "returns the orchestrations that concern a host.",
		},
		{
			Name:     "host.orchestrations.run",
			Method:   PUT,
			Path:     "{H}/orchestrations/{orch}/_run",
			Status:   200,
			Response: jsonOf[OrchestrationContext](),
			Query:    waveParams(),
			Func:     "RunHostOrchestration",
			Doc:      "starts a run of an orchestration on one host.",
		},
	})

	return Section{Extended, "Orchestrations", rows}
}

// runRows returns the routes that list, show and control the runs of a pipeline or an orchestration. T is the type of a
// run's document, route is the prefix of the route names, and of names the owner in the descriptions.
func runRows[T any](resourceType, route, of string) []Row {
	one := resourceType + "{ctx}"
	noun := reflect.TypeFor[T]().Name()
	doc := jsonOf[T]()
	return []Row{
		{
			Name:     route + ".list",
			Method:   GET,
			Path:     resourceType,
			Status:   200,
			Response: listOf[T](),
			Func:     "List" + noun + "s",
			Doc:      "returns the last 100 runs of " + of + ", newest first.",
		},
		{
			Name:     route + ".show",
			Method:   GET,
			Path:     one,
			Status:   200,
			Response: doc,
			Func:     "Get" + noun,
			Doc:      "returns the progress of a run of " + of + ".",
		},
		{
			Name:     route + ".pause",
			Method:   PUT,
			Path:     one + "/_pause",
			Status:   200,
			Response: doc,
			Func:     "Pause" + noun,
			Doc:      "pauses a run of " + of + ", so that it starts no more operations.",
		},
		{
			Name:     route + ".cancel",
			Method:   PUT,
			Path:     one + "/_cancel",
			Status:   200,
			Response: doc,
			Func:     "Cancel" + noun,
			Doc:      "ends a run of " + of + " after the operations that have already started.",
		},
		{
			Name:     route + ".resume",
			Method:   PUT,
			Path:     one + "/_resume",
			Status:   200,
			Response: doc,
			Func:     "Resume" + noun,
			Doc:      "resumes a paused run of " + of + ".",
		},
		{
			Name:     route + ".restart",
			Method:   PUT,
			Path:     one + "/_restart",
			Status:   200,
			Body:     jsonOf[RestartRequest](),
			Response: doc,
			Func:     "Restart" + noun,
			Doc:      "continues a run of " + of + " after a failure, by retrying or skipping what failed.",
		},
	}
}

// comoditStages returns the routes for pipelines and their runs.
func comoditStages() Section {
	const stages = "{O}/pipelines/{pipe}/stages/"
	rows := slices.Concat(typeRows("pipeline", objects{}), []Row{
		{
			Name:     "pipelines.clone",
			Method:   PUT,
			Path:     "{O}/pipelines/{pipe}/_clone",
			Status:   200,
			Response: jsonOf[Pipeline](),
			Query:    cloneParams(),
			Func:     "ClonePipeline",
			Doc:      "copies a pipeline.",
		},
		{
			Name:     "pipelines.run",
			Method:   PUT,
			Path:     "{O}/pipelines/{pipe}/_run",
			Status:   200,
			Response: jsonOf[PipelineContext](),
			Func:     "RunPipeline",
			Doc:      "starts a run of a pipeline.",
		},
	}, runRows[PipelineContext]("{O}/pipelines/{pipe}/contexts/", "pipelines.contexts", "a pipeline"),
		objects{
			collection: stages,
			route:      "pipelines.stages",
			param:      "stage",
			noun:       "Stage",
			title:      "stage",
			doc:        reflect.TypeFor[Stage](),
		}.rows(),
		objects{
			collection: stages + "{stage}/steps/",
			route:      "pipelines.stages.steps",
			param:      "step",
			noun:       "Step",
			title:      "step",
			doc:        reflect.TypeFor[Step](),
		}.rows())

	return Section{Extended, "Pipelines", rows}
}
