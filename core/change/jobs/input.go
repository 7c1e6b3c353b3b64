package jobs

import (
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Target returns the host in a job's input, or nil if it does not exist.
func Target(r state.Reader, j *model.JobRow) *model.HostRow {
	t, err := model.ParseJobInput(j.Document.Input)
	if err != nil {
		return nil
	}

	e, err := lookup.ByName[model.EnvironmentRow](r, j.OrgID, t.Environment)
	if err != nil {
		return nil
	}

	h, err := lookup.HostByName(r, j.OrgID, e.ID, t.Host)
	if err != nil {
		return nil
	}

	return h
}

// comoditAction returns the action and the verb for one of ComodIT's action names, or a Conflict error if the name is
// unknown.
func comoditAction(name string) (action rollout.Action, verb string, err error) {
	var known []string
	for _, a := range rollout.Actions() {
		for _, route := range a.Routes {
			switch string(route.Job) {
			case "":
			case name:
				return a, route.Verb, nil
			default:
				known = append(known, string(route.Job))
			}
		}
	}

	return action, "", model.Errorf(model.Conflict, "this server does not know the action %q: use one of %s",
		name, strings.Join(known, ", "))
}

// runOnInput runs a ComodIT-style job, whose input field is the path of a single host. It performs the action
// immediately and returns the rollout that tracks the resulting changes on the host, or nil if there are none.
//
// It returns a Conflict error for an unknown action, a missing handler or an input in another organization. It returns
// NotFound both if the host does not exist and if actor may not change it, so that the error does not reveal which
// hosts exist.
func (w World) runOnInput(
	tx *state.Tx, j *model.JobRow, actor model.Actor, waves model.Waves,
) (*model.RolloutRow, error) {
	input, err := model.ParseJobInput(j.Document.Input)
	if err != nil {
		return nil, err
	}

	if own := lookup.OrganizationName(tx, j.OrgID); input.Organization != own {
		return nil, model.Errorf(model.Conflict, "input names organization %q: a job acts within its own, %q",
			input.Organization, own)
	}

	action, verb, err := comoditAction(j.Document.Action)
	if err != nil {
		return nil, err
	}

	h := Target(tx, j)
	if h == nil || !w.Actions.May(tx, actor, h, action.Permission) {
		return nil, model.Errorf(model.NotFound, "there is no host %s/%s that %s may change",
			input.Environment, input.Host, actor.Name)
	}

	if action.Permission == model.PermEdit {
		access.Propose(tx, h.ID)
	}

	switch model.JobAction(j.Document.Action) {
	case model.JobRunHandler:
		if input.Handler == "" {
			err = model.Errorf(model.Conflict, "input names no handler: let it end in /applications/APP/handlers/NAME")
		}

	// Deleting a host also destroys its machine, if it has one.
	case model.JobDeleteHost:
		if _, ok := state.Get[model.MachineRow](tx, h.ID); ok {
			err = machines.Destroy(tx, j.OrgID, h.ID)
		}
	}

	if err != nil {
		return nil, err
	}

	if _, err := w.Actions.Do(tx, h, model.HostAction{
		Action:      action.Name,
		Verb:        verb,
		Application: input.Application,
		Handler:     input.Handler,
	}); err != nil {
		return nil, err
	}

	ro := delivery.NewRollout(tx, j.OrgID)
	ro.Cause = model.Cause{EnvID: h.EnvID(), HostID: h.ID}
	if begun, err := delivery.BeginRollout(tx, ro, waves); !begun || err != nil {
		return nil, err
	}

	return ro, nil
}

// Busy reports whether a host has unfinished changes, or a driver is working on its machine.
func Busy(r state.Reader, hostID string) bool {
	i, ok := state.Get[model.MachineRow](r, hostID)
	if !ok {
		return false
	}

	if w, ok := state.Get[model.MachineWork](r, i.ID); ok && w.Blocks() {
		return true
	}

	return state.Any[model.Change](r, model.OpenChangesOf(hostID))
}
