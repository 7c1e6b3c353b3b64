package api

import (
	"bytes"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// checkMayStopProcedures returns Forbidden if a transaction changes what an existing job, orchestration or pipeline
// does on hosts that the caller may not operate. Taking work away counts too: a host depends on its nightly backup.
func (at scope) checkMayStopProcedures(tx *state.Tx) error {
	// Outside of an organization, only deleting a user changes jobs, and a cluster administrator may do that.
	if at.org == nil || at.grants.Everywhere().Has(model.PermOperate) {
		return nil
	}

	const advice = "may run with the permissions of others, so you need the operate permission in the whole " +
		"organization to change or delete it: ask an administrator"
	for _, change := range state.Changed[model.OrchestrationRow](tx) {
		if change.Old != nil {
			return model.Errorf(model.Forbidden, "workflow %q "+advice, change.Old.Name)
		}
	}

	for _, change := range state.Changed[model.PipelineRow](tx) {
		if change.Old != nil {
			return model.Errorf(model.Forbidden, "workflow %q "+advice, change.Old.Name)
		}
	}

	for _, change := range state.Changed[model.JobRow](tx) {
		if err := at.checkMayStopJob(tx, change); err != nil {
			return err
		}
	}

	return nil
}

// checkMayStopJob returns Forbidden if a change deletes or disables a job whose owner may operate hosts that the caller
// may not.
func (at scope) checkMayStopJob(tx *state.Tx, change state.RowChange[model.JobRow]) error {
	isStopped := change.Old != nil &&
		(change.New == nil || !bytes.Equal(change.Old.Document.Enabled, change.New.Document.Enabled))
	if !isStopped {
		return nil
	}

	owner := access.GrantsOf(tx, change.Old.Actor, at.org.ID)
	if at.grants.Covers(owner.Intersect(access.Uniform(model.PermissionsOf(model.PermOperate)))) {
		return nil
	}

	return model.Errorf(model.Forbidden, "the schedule of %q runs as %s, who may operate hosts that you may not: "+
		"ask its owner or an administrator to pause or delete it", change.Old.Name, change.Old.Actor.Name)
}

// checkProcedures validates the orchestrations and pipelines that a transaction has written, and checks that the caller
// may edit them. It returns Invalid or Forbidden.
func (at scope) checkProcedures(tx *state.Tx) error {
	if err := at.checkMayStopProcedures(tx); err != nil {
		return err
	}

	for _, change := range state.Changed[model.OrchestrationRow](tx) {
		if change.New == nil {
			continue
		}

		if err := at.checkOrchestration(tx, change.New); err != nil {
			return err
		}
	}

	for _, change := range state.Changed[model.PipelineRow](tx) {
		if change.New == nil {
			continue
		}

		if err := at.checkPipeline(tx, change.New); err != nil {
			return err
		}
	}

	return nil
}

func (at scope) checkOrchestration(tx *state.Tx, o *model.OrchestrationRow) error {
	if err := at.checkMayEditOrchestration(o); err != nil {
		return err
	}

	if _, err := selector.Parse(o.Selector); err != nil {
		return model.Errorf(model.Invalid, "the selector is invalid: %s", err.Error())
	}

	return rollout.ValidateOperations(tx, o)
}

// checkPipeline requires that the caller may edit every orchestration that the pipeline runs.
func (at scope) checkPipeline(tx *state.Tx, p *model.PipelineRow) error {
	for _, stage := range p.Stages {
		for _, step := range stage.Steps {
			if _, err := selector.Parse(step.Selector); err != nil {
				return model.Errorf(model.Invalid, "the selector of stage %q is invalid: %s", step.Name, err.Error())
			}

			o, ok := state.Get[model.OrchestrationRow](tx, step.WorkflowID)
			if !ok {
				continue
			}

			if err := at.checkMayEditOrchestration(o); err != nil {
				return err
			}
		}
	}

	return nil
}

// checkMayEditOrchestration returns Forbidden unless the caller has the permissions that an orchestration needs
// everywhere in the organization. Jobs and triggers run it with somebody else's permissions, on hosts that are not
// known yet.
func (at scope) checkMayEditOrchestration(o *model.OrchestrationRow) error {
	needed := []model.Permission{o.Permission()}
	if slices.ContainsFunc(o.Operations, overridesService) {
		needed = append(needed, model.PermDeploy)
	}

	for _, permission := range needed {
		if !at.grants.Everywhere().Has(permission) {
			return model.Errorf(model.Forbidden, "workflow %q may run with the permissions of others, "+
				"so you need the %s permission in the whole organization: ask an administrator", o.Name, permission)
		}
	}

	return nil
}

// overridesService reports whether an operation enables or disables a service, which edits the host's desired state.
func overridesService(op model.OperationRow) bool {
	action := op.ServiceAction
	return action != nil && slices.Contains([]string{"ENABLE", "DISABLE"}, strings.ToUpper(action.Action))
}
