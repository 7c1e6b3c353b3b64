package comodit

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// hostActions maps the actions of jobs to the values of model.WorkflowAction.Do.
func hostActions() map[string]string {
	return map[string]string{
		"DELETE_HOST":     "delete",
		"PROVISION_HOST":  "provision",
		"DELETE_INSTANCE": "destroy",
		"START_HOST":      "start",
		"PAUSE_HOST":      "pause",
		"RESUME_HOST":     "resume",
		"STOP_HOST":       "stop",
		"POWEROFF_HOST":   "off",
		"REBUILD_HOST":    "reapply",
		"RUN_HANDLER":     "handler",
	}
}

// CheckAction returns a Conflict error that lists ComodIT's actions if a job can't run because its action is unknown.
func CheckAction(w *model.WorkflowRow) error {
	if !w.ActsOnOneHost() || workflow.IsKnownAction(w.Action.Do) {
		return nil
	}

	return model.Errorf(model.Conflict, "this server does not know the action %q: use one of %s",
		w.Action.Do, strings.Join(slices.Sorted(maps.Keys(hostActions())), ", "))
}

// runAction returns the action of a job that runs an orchestration or a pipeline.
func (v View) runAction() string { return "RUN_" + strings.ToUpper(string(v)) }

// formatAction returns the action and the input of a job that runs a workflow.
func formatAction(org string, w *model.WorkflowRow) (action, input string) {
	if view := viewOf(w); view != Jobs {
		return view.runAction(), fmt.Sprintf("organizations/%s/%ss/%s", org, view, w.ComoditName())
	}

	if env, host, ok := strings.Cut(w.Action.Host, "/"); ok {
		input = "organizations/" + org + "/environments/" + env + "/hosts/" + host
		if w.Action.App != "" {
			input += "/applications/" + w.Action.App + "/handlers/" + w.Action.Handler
		}
	}

	for name, do := range hostActions() {
		if do == w.Action.Do {
			return name, input
		}
	}

	return w.Action.Do, input
}

// parseAction translates the action and the input of a job, or returns an Invalid error. As in ComodIT, an unknown
// action is stored, and fails when the job runs.
func parseAction(r state.Reader, orgID string, doc spec.Job) (action model.WorkflowAction, err error) {
	if doc.Action == "" {
		return action, model.Errorf(model.Invalid, "action is missing: specify one, such as DELETE_HOST")
	}

	if _, err := rollout.ActionNamed(doc.Action); err == nil || workflow.IsKnownAction(doc.Action) {
		return action, model.Errorf(model.Invalid,
			"a job can't run the action %s: create a workflow with a schedule instead", doc.Action)
	}

	names, err := parseInput(doc.Input, lookup.OrganizationName(r, orgID))
	if err != nil {
		return action, err
	}

	for _, view := range []View{Orchestrations, Pipelines} {
		name, isNamed := names[string(view)+"s"]
		if isNamed != (doc.Action == view.runAction()) {
			return action, model.Errorf(model.Invalid, "RUN_ORCHESTRATION takes the input "+
				"organizations/ORG/orchestrations/NAME, RUN_PIPELINE takes organizations/ORG/pipelines/NAME, "+
				"and no other action does")
		}

		if isNamed {
			target, err := view.Find(r, orgID, name)
			if err != nil {
				return action, model.Errorf(model.Invalid, "input: %s", err)
			}

			return model.WorkflowAction{Workflow: target.Name}, nil
		}
	}

	return model.WorkflowAction{
		Do:      cmp.Or(hostActions()[doc.Action], doc.Action),
		Host:    strings.Trim(names["environments"]+"/"+names["hosts"], "/"),
		App:     names["applications"],
		Handler: names["handlers"],
	}, nil
}

// parseInput returns the names in a job's input by their collections. The input is empty, or a path within org.
func parseInput(input, org string) (map[string]string, error) {
	names := map[string]string{}
	if input == "" {
		return names, nil
	}

	const host = `environments/[^/]+/hosts/[^/]+(/applications/[^/]+/handlers/[^/]+)?`
	valid := regexp.MustCompile(`^/*organizations/[^/]+/((orchestrations|pipelines)/[^/]+|` + host + `)/*$`)
	if !valid.MatchString(input) {
		return nil, model.Errorf(model.Invalid, "input is %q: specify the path of a host, "+
			"organizations/ORG/environments/ENV/hosts/HOST, followed by /applications/APP/handlers/NAME for RUN_HANDLER", input)
	}

	for pair := range slices.Chunk(strings.Split(strings.Trim(input, "/"), "/"), 2) {
		names[pair[0]] = pair[1]
	}

	if names["organizations"] != org {
		return nil, model.Errorf(model.Invalid, "input is %q: a job acts within its own organization, %q", input, org)
	}

	return names, nil
}
