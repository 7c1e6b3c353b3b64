package workflow

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func powerVerbs() []string { return []string{"start", "pause", "resume", "stop", "off"} }

func knownActions() []string {
	return append(powerVerbs(), "provision", "destroy", "delete", "reapply", "handler")
}

// IsKnownAction reports whether a value of model.WorkflowAction.Do can run.
func IsKnownAction(do string) bool { return slices.Contains(knownActions(), do) }

func errUnknownAction(code model.Code, do string) error {
	return model.Errorf(code, "this server does not know the action %q: set the workflow's action to one of %s",
		do, strings.Join(knownActions(), ", "))
}

// checkAction returns an Invalid error if an action on a host could never run, or has fields without an effect.
// ComodIT's routes store such actions, so an unchanged action is accepted.
func checkAction(old, action model.WorkflowAction) error {
	switch {
	case action == old || action.Do == "":
		return nil
	case !IsKnownAction(action.Do):
		return errUnknownAction(model.Invalid, action.Do)
	case action.Host == "":
		return model.Errorf(model.Invalid, "action: host is missing: specify it as ENVIRONMENT/HOST")
	case action.Do == "handler" && action.Handler == "":
		return model.Errorf(model.Invalid, "action: specify the app and the handler to run")
	case action.Do != "handler" && action.Handler != "":
		return model.Errorf(model.Invalid, "action: app and handler have no effect on %s: remove them", action.Do)
	}

	return nil
}

// HostOf returns the host of a workflow's action, or a NotFound error.
func HostOf(r state.Reader, w *model.WorkflowRow) (*model.HostRow, error) {
	envName, hostName, _ := strings.Cut(w.Action.Host, "/")
	env, err := lookup.ByName[model.EnvironmentRow](r, w.OrgID, envName)
	if err != nil {
		return nil, err
	}

	return lookup.HostByName(r, w.OrgID, env.ID, hostName)
}

// runAction performs a workflow's action immediately, and returns the rollout that tracks the resulting changes on the
// host, or nil if there are none.
//
// It returns a Conflict error for an unknown action or a missing handler. It returns NotFound both if the host does not
// exist and if actor may not change it, so that the error does not reveal which hosts exist.
func runAction(
	tx *state.Tx, w *model.WorkflowRow, actor model.Actor, waves model.Waves, world rollout.World,
) (*model.RolloutRow, error) {
	do := w.Action.Do
	request := model.HostAction{Action: do, Application: w.Action.App, Handler: w.Action.Handler}
	if slices.Contains(powerVerbs(), do) {
		request = model.HostAction{Action: "power", Verb: do}
	}

	action, err := rollout.ActionNamed(request.Action)
	if err != nil || !IsKnownAction(do) {
		return nil, errUnknownAction(model.Conflict, do)
	}

	host, err := HostOf(tx, w)
	if err != nil || !world.May(tx, actor, host, action.Permission) {
		return nil, model.Errorf(model.NotFound, "there is no host %s that %s may change", w.Action.Host, actor.Name)
	}

	if do == "handler" && request.Handler == "" {
		return nil, model.Errorf(model.Conflict, "the action names no handler: specify an application and its handler")
	}

	if action.Permission == model.PermEdit {
		access.Propose(tx, host.ID)
	}

	// Deleting a host also destroys its machine.
	if _, hasMachine := state.Get[model.MachineRow](tx, host.ID); hasMachine && do == "delete" {
		if err := machines.Destroy(tx, w.OrgID, host.ID); err != nil {
			return nil, err
		}
	}

	if _, err := world.DoUnattended(tx, host, request); err != nil {
		return nil, err
	}

	ro := delivery.NewRollout(tx, w.OrgID)
	ro.Cause = model.Cause{EnvID: host.EnvID(), HostID: host.ID}
	if begun, err := delivery.BeginRollout(tx, ro, waves); !begun || err != nil {
		return nil, err
	}

	return ro, nil
}
