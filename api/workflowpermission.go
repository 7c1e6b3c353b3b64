package api

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// checkWorkflows validates the workflows that a transaction has written, and checks that the caller may edit them. It
// returns Invalid or Forbidden.
func (at scope) checkWorkflows(tx *state.Tx) error {
	for _, change := range state.Changed[model.WorkflowRow](tx) {
		if err := at.checkMayStopWorkflow(tx, change.Old, change.New); err != nil {
			return err
		}

		if change.New == nil || change.Old.Definition() == change.New.Definition() {
			continue
		}

		if err := at.checkDefinition(tx, change.New); err != nil {
			return err
		}
	}

	return nil
}

// checkMayStopWorkflow returns Forbidden if an edit changes what an existing workflow does on hosts that the caller may
// not operate. Taking work away counts too: a host depends on its nightly backup. Either version may be nil.
func (at scope) checkMayStopWorkflow(tx *state.Tx, old, updated *model.WorkflowRow) error {
	// Outside of an organization, only deleting a user changes workflows, and a cluster administrator may do that.
	if old == nil || at.org == nil || at.grants.Everywhere().Has(model.PermOperate) {
		return nil
	}

	if old.Definition() != updated.Definition() {
		return model.Errorf(model.Forbidden, "workflow %q may run with the permissions of others, so you need the "+
			"operate permission in the whole organization to change or delete it: ask an administrator", old.Name)
	}

	if !old.HasSchedule() || (updated.HasSchedule() && old.Schedule.Disabled == updated.Schedule.Disabled) {
		return nil
	}

	owner := access.GrantsOf(tx, old.Schedule.OwnedBy, at.org.ID)
	if at.grants.Covers(owner.Intersect(access.Uniform(model.PermissionsOf(model.PermOperate)))) {
		return nil
	}

	return model.Errorf(model.Forbidden, "the schedule of %q runs as %s, who may operate hosts that you may not: "+
		"ask its owner or an administrator to pause or delete it", old.Name, old.Schedule.OwnedBy.Name)
}

// checkDefinition validates a workflow's selectors, and requires that the caller may edit all steps that it runs.
func (at scope) checkDefinition(tx *state.Tx, w *model.WorkflowRow) error {
	if w.Kind == model.WithSteps {
		if err := at.checkMayEditSteps(w); err != nil {
			return err
		}
	}

	if _, err := selector.Parse(w.Selector); err != nil {
		return model.Errorf(model.Invalid, "the selector is invalid: %s", err.Error())
	}

	for _, stage := range w.Stages {
		if _, err := selector.Parse(stage.Selector); err != nil {
			return model.Errorf(model.Invalid, "the selector of stage %q is invalid: %s", stage.Name, err.Error())
		}

		if target, ok := state.Get[model.WorkflowRow](tx, stage.WorkflowID); ok {
			if err := at.checkMayEditSteps(target); err != nil {
				return err
			}
		}
	}

	return rollout.ValidateOperations(tx, w)
}

// checkMayEditSteps returns Forbidden unless the caller has the permissions that a workflow needs
// everywhere in the organization. Schedules and triggers run it with somebody else's permissions, on hosts that are not
// known yet.
func (at scope) checkMayEditSteps(w *model.WorkflowRow) error {
	needed := []model.Permission{w.Permission()}
	if slices.ContainsFunc(w.Operations, overridesService) {
		needed = append(needed, model.PermDeploy)
	}

	for _, permission := range needed {
		if !at.grants.Everywhere().Has(permission) {
			return model.Errorf(model.Forbidden, "workflow %q may run with the permissions of others, "+
				"so you need the %s permission in the whole organization: ask an administrator", w.Name, permission)
		}
	}

	return nil
}

// overridesService reports whether an operation enables or disables a service, which edits the host's desired state.
func overridesService(op model.OperationRow) bool {
	action := op.ServiceAction
	return action != nil && slices.Contains([]string{"ENABLE", "DISABLE"}, strings.ToUpper(action.Action))
}
