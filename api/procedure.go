package api

import (
	"bytes"

	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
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
