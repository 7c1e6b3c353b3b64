package rollout

import (
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// checkVouched returns a Conflict error if the promotion s brings a host of env a value that has failed in the source
// environment, and that no host there has passed. It ignores the failures of the revisions in override.
func (s status) checkVouched(tx *state.Tx, env *model.EnvironmentRow, p revision.Promotion, override []int) error {
	r := tx.Before()
	source := revision.SourceEnvironment(r, model.TrackID(env.ID))
	e, numbers := sourceEvidence(r, source, p, override)
	if !e.hasDoubts() {
		return nil
	}

	for _, hostID := range s.sampleOf(tx.Untracked(), env) {
		var to plan.HostValues
		err := tx.RunAndDiscard(func() error {
			if err := s.moveTarget(tx, hostID); err != nil {
				return err
			}

			to = targetValues(tx, s.OrgID, hostID)
			return nil
		})
		if err != nil {
			return err
		}

		from := targetValues(r, s.OrgID, hostID)
		for _, f := range e.failures {
			if e.repeats(f, from, to) {
				number := numbers[f.row.Rollout]
				return model.Errorf(model.Conflict, "revision %d has failed on %s/%s, which is gone or has other values now, "+
					"and no host has passed it: correct or revert it. To promote it anyway, add --override %[1]d",
					number, source.Name, f.row.Name).Overridable(number)
			}
		}
	}

	return nil
}

func targetValues(r state.Reader, orgID, hostID string) plan.HostValues {
	target, _ := plan.TargetOf(r, hostID)
	return target.Values(r, orgID)
}

// maxSampled is how many hosts with the same roles stand for the others in a large promotion.
const maxSampled = 10

// sampleOf returns the IDs of the hosts that a promotion changes in env. If they were too many to plan in the request,
// it returns some hosts for each combination of roles.
func (s status) sampleOf(r state.Reader, env *model.EnvironmentRow) (ids []string) {
	if !s.planning {
		for _, row := range s.rows {
			ids = append(ids, row.HostID)
		}

		return ids
	}

	count := map[string]int{}
	for _, id := range state.Keys[model.HostRow](r, model.ObjectsOf(env.ID)) {
		roles := strings.Join(lookup.Membership(r, id).Roles, " ")
		if count[roles] < maxSampled {
			count[roles]++
			ids = append(ids, id)
		}
	}

	return ids
}

// sourceEvidence returns the failures of a promotion's revisions in its source, with the hosts there as witnesses.
// numbers has the revision that answers for each rollout, by the rollout's key.
func sourceEvidence(
	r state.Reader, source *model.EnvironmentRow, p revision.Promotion, override []int,
) (e *evidence, numbers map[string]int) {
	e = &evidence{r: r, witnesses: map[string]*witness{}}
	for _, host := range lookup.All[model.HostRow](r, source.ID) {
		if !host.Observed {
			row := &model.RolloutHostRow{OrgID: host.OrgID, HostID: host.ID}
			values := sync.OnceValue(func() plan.HostValues { return passedValues(r, row) })
			e.witnesses[host.ID] = &witness{row: row, values: values}
		}
	}

	numbers = map[string]int{}
	index := revision.NewIndex(r, source.OrgID)
	for _, rev := range slices.Backward(p.Promotes) {
		last, ok := state.Get[model.RolloutRow](r, model.RolloutKey(rev.OrgID, rev.Rollout))
		if !ok || numbers[last.Key()] != 0 {
			continue
		}

		number := index.Number(rev.ID)
		counts := func(row *model.RolloutHostRow) bool {
			return row.EnvID == source.ID && !slices.Contains(override, number)
		}
		for _, ro := range load(r, last).lineage(r) {
			numbers[ro.Key()] = number
			for _, row := range ro.where(counts) {
				e.addSourceFailures(row, p.Remaining)
			}
		}
	}

	return e, numbers
}

// addSourceFailures adds the failed attempts of a host, unless a retry has passed with the same values.
func (e *evidence) addSourceFailures(row *model.RolloutHostRow, later []*model.RevisionRow) {
	for _, digest := range row.FailedWith {
		f := failure{row: row, values: plan.LoadValues(e.r, row.OrgID, digest)}
		changed := changedApplications(e.r, row) // empty if the changes were deleted
		for _, appID := range differingApplications(f.values, plan.LoadValues(e.r, row.OrgID, row.PassedWith)) {
			if values, ok := f.values[appID]; ok && (changed[appID] || len(changed) == 0) {
				f.values[appID] = e.withoutSuperseded(appID, values, later)
				f.suspects = append(f.suspects, appID)
			}
		}

		e.failures = append(e.failures, f)
	}
}

// withoutSuperseded clears the values that the witnesses lack only because later revisions have replaced them.
// checkProven refuses a promotion that omits a revision which has repaired a host.
func (e *evidence) withoutSuperseded(appID string, values plan.Values, later []*model.RevisionRow) plan.Values {
	isEdited := func(name state.RowName) bool {
		return slices.ContainsFunc(later, func(rev *model.RevisionRow) bool {
			return rev.Before != "" && state.MustRowSet(e.r, rev.OrgID, rev.Before).Has(name)
		})
	}

	isInstalled := func(w *witness) bool { return e.knows(w, appID) }
	if isEdited(state.RowName{Table: (*model.ApplicationRow)(nil).Table(), Key: appID}) && e.hasWitness(isInstalled) {
		values.Version = "superseded" // equal to no version
	}

	maps.DeleteFunc(values.Settings, func(key string, value plan.Value) bool {
		reads := func(w *witness) bool { return w.values()[appID].Settings[key].Source == value.Source }
		return isEdited(value.Source) && e.hasWitness(reads)
	})
	return values
}
