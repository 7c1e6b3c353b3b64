package rollout

import (
	"slices"
	"sync"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// An edit that ends a failure in the source of a promotion may have corrected it, or only avoided it there. A refusal
// would block real corrections, so such a failure bars nothing. It only leaves the promotion's hosts unproven.

// sourceEvidence returns the failures that the revisions which a rollout promotes have had in the source environment.
// The rollout's own hosts are among the witnesses. It is empty for any other rollout, and once a user has accepted
// failures.
func (s status) sourceEvidence(r state.Reader) *evidence {
	e := newEvidence(r, s)
	if s.Accepted > 0 {
		return e
	}

	for _, rev := range revisionsByID(r, s.OrgID, s.Revisions) {
		if rev.Kind != model.RevisionPromotion {
			continue
		}

		if source := revision.SourceEnvironment(r, rev.Track); source != nil {
			e.addSource(source, revisionsByID(r, s.OrgID, rev.Promotes))
		}
	}

	if e.hasDoubts() {
		e.addWitnesses(s.rows)
	}

	return e
}

// hasSourceFailures reports whether the rollout of a promotion will have failures in its sourceEvidence.
func hasSourceFailures(r state.Reader, source *model.EnvironmentRow, p revision.Promotion) bool {
	e := newEvidence(r, status{})
	e.addSource(source, p.Promotes)
	return e.hasDoubts()
}

// addSource adds the failures of some revisions in an environment. Its hosts are witnesses for what they run now.
func (e *evidence) addSource(env *model.EnvironmentRow, promoted []*model.RevisionRow) {
	failed := failedTurnsIn(e.r, env, promoted)
	if len(failed) == 0 {
		return
	}

	for _, host := range lookup.All[model.HostRow](e.r, env.ID) {
		if !host.Observed {
			row := &model.RolloutHostRow{OrgID: host.OrgID, HostID: host.ID}
			values := sync.OnceValue(func() plan.HostValues { return passedValues(e.r, row) })
			e.witnesses[host.ID] = &witness{row: row, values: values, isInSource: true}
		}
	}

	for _, row := range failed {
		e.addFailures(row, plan.LoadValues(e.r, row.OrgID, row.StartedFrom))
	}
}

// failedTurnsIn returns the rows of an environment's hosts that have ever failed in the rollouts of some revisions.
// It omits the hosts that have then passed a retry with the same values.
func failedTurnsIn(
	r state.Reader, env *model.EnvironmentRow, revisions []*model.RevisionRow,
) (failed []*model.RolloutHostRow) {
	var ids []string
	for _, rev := range revisions {
		if ro, ok := state.Get[model.RolloutRow](r, model.RolloutKey(rev.OrgID, rev.Rollout)); ok {
			ids = append(ids, ro.ID)
			ids = append(ids, ro.Inherits...)
		}
	}

	for _, id := range model.Union(ids) {
		for _, row := range state.List[model.RolloutHostRow](r, model.ObjectsOf(model.RolloutKey(env.OrgID, id))) {
			isUnexplained := slices.ContainsFunc(row.FailedWith, func(target string) bool { return target != row.PassedWith })
			if row.EnvID == env.ID && isUnexplained {
				failed = append(failed, row)
			}
		}
	}

	return failed
}

func revisionsByID(r state.Reader, orgID string, ids []string) []*model.RevisionRow {
	keys := slicesx.Map(ids, func(id string) string { return model.RevisionKey(orgID, id) })
	return state.GetAll[model.RevisionRow](r, keys)
}
