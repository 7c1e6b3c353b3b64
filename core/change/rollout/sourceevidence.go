package rollout

import (
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// A promotion can deliver weeks of revisions, and only the present values of its source's hosts are known. Most values
// with which a host has once failed are harmless, so this file blames only what the failed revision has written.

// failedValue is the version or a setting of an application, with which a revision has failed on a host.
type failedValue struct {
	revision int
	hostName string
	appID    string
	key      string // in values.Settings, or "" for the version
	values   plan.Values
}

// failedValueID is the same for all hosts that have failed with a value.
type failedValueID struct {
	appID, version, key string
	setting             plan.Value
}

func (f failedValue) id() failedValueID {
	return failedValueID{f.appID, f.values.Version, f.key, f.values.Settings[f.key]}
}

func (f failedValue) isIn(host plan.HostValues) bool {
	if f.key == "" {
		return host[f.appID].Version == f.values.Version
	}

	return host[f.appID].Settings[f.key].Equal(f.values.Settings[f.key])
}

// source returns the row from which the value comes.
func (f failedValue) source() state.RowName {
	if f.key == "" {
		return state.RowName{Table: (*model.ApplicationRow)(nil).Table(), Key: f.appID}
	}

	return f.values.Settings[f.key].Source
}

// isFollowedBy reports whether a host takes its value from the same row, whatever that row has now.
func (f failedValue) isFollowedBy(host plan.HostValues) bool {
	values, isInstalled := host[f.appID]
	setting := values.Settings[f.key]
	return isInstalled && (f.key == "" || (setting.Source == f.source() && !setting.IsPartial))
}

// checkVouched returns a Conflict error if the promotion s brings a host of env a value that has failed in the source
// environment, and that no host there has passed. It ignores the failures of the revisions in override.
func (s status) checkVouched(tx *state.Tx, env *model.EnvironmentRow, p revision.Promotion, override []int) error {
	r := tx.Before()
	source := revision.SourceEnvironment(r, model.TrackID(env.ID))
	failed := withoutPassed(r, source, failedValuesOf(r, source, p, override), p.Remaining)
	if len(failed) == 0 {
		return nil
	}

	for _, hostID := range s.sampleOf(tx.Untracked(), env, failed) {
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
		for _, f := range failed {
			if f.isIn(to) && !f.isIn(from) {
				return model.Errorf(model.Conflict, "revision %d has failed on %s/%s, which is gone or has other values now, "+
					"and no host has passed it: correct or revert it. To promote it anyway, add --override %[1]d",
					f.revision, source.Name, f.hostName).Overridable(f.revision)
			}
		}
	}

	return nil
}

func targetValues(r state.Reader, orgID, hostID string) plan.HostValues {
	target, _ := plan.TargetOf(r, hostID)
	return target.Values(r, orgID)
}

// maxSampled is how many similar hosts stand for the others in a large promotion.
const maxSampled = 10

// sampleOf returns the IDs of the hosts that a promotion changes in env. If they were too many to plan in the request,
// it returns some hosts for each combination of roles, and of the failed settings that hosts override.
func (s status) sampleOf(r state.Reader, env *model.EnvironmentRow, failed []failedValue) (ids []string) {
	if !s.planning {
		for _, row := range s.rows {
			ids = append(ids, row.HostID)
		}

		return ids
	}

	count := map[string]int{}
	for _, id := range state.Keys[model.HostRow](r, model.ObjectsOf(env.ID)) {
		traits := slices.Clone(lookup.Membership(r, id).Roles)
		for _, setting := range state.List[model.SettingRow](r, model.SettingsOf(id)) {
			_, key := model.SplitKey(setting.Name)
			if slices.ContainsFunc(failed, func(f failedValue) bool { return f.values.Settings[f.key].Key == key }) {
				traits = append(traits, setting.Name)
			}
		}

		if kind := strings.Join(traits, " "); count[kind] < maxSampled {
			count[kind]++
			ids = append(ids, id)
		}
	}

	return ids
}

// failedValuesOf returns the values with which the revisions of a promotion have failed in its source.
func failedValuesOf(
	r state.Reader, source *model.EnvironmentRow, p revision.Promotion, override []int,
) (failed []failedValue) {
	isSeen := map[string]bool{}
	index := revision.NewIndex(r, source.OrgID)
	for _, rev := range slices.Backward(p.Promotes) {
		last, ok := state.Get[model.RolloutRow](r, model.RolloutKey(rev.OrgID, rev.Rollout))
		if !ok || isSeen[last.ID] {
			continue
		}

		number := index.Number(rev.ID)
		for _, ro := range load(r, last).lineage(r) {
			isSeen[ro.ID] = true
			if !slices.Contains(override, number) {
				failed = append(failed, ro.failedValuesIn(r, source, number, p.Promotes)...)
			}
		}
	}

	return failed
}

// failedValuesIn returns the values that a rollout has brought to the hosts of env on which it has failed. promoted has
// the revisions that may be blamed, and number is the one that answers for them.
func (s status) failedValuesIn(
	r state.Reader, env *model.EnvironmentRow, number int, promoted []*model.RevisionRow,
) (failed []failedValue) {
	own := slicesx.Filter(promoted, func(rev *model.RevisionRow) bool { return slices.Contains(s.Revisions, rev.ID) })
	rows := s.where(func(row *model.RolloutHostRow) bool { return row.EnvID == env.ID })

	// Many hosts usually fail with the same values, and each value has to be compared with all other hosts.
	isJudged := map[failedValueID]bool{}
	for _, row := range rows {
		for _, f := range valuesFailedBy(r, row) {
			installs := func(change *model.Change) bool { return slices.Contains(change.Installs, f.appID) }
			isNew := isWrittenBy(r, own, f.source()) || (f.key == "" && slices.ContainsFunc(agents.ChangesOf(r, row), installs))
			if !isNew || isJudged[f.id()] {
				continue
			}

			isJudged[f.id()] = true
			if !slices.ContainsFunc(rows, func(other *model.RolloutHostRow) bool { return f.wasPassedBy(r, other) }) {
				f.revision = number
				failed = append(failed, f)
			}
		}
	}

	return failed
}

// valuesFailedBy returns all values of the applications that were part of a host's failed attempts.
func valuesFailedBy(r state.Reader, row *model.RolloutHostRow) (failed []failedValue) {
	for _, digest := range row.FailedWith {
		changed := changedApplications(r, row) // empty if the changes were deleted
		for appID, values := range plan.LoadValues(r, row.OrgID, digest) {
			if !changed[appID] && len(changed) > 0 {
				continue
			}

			for _, key := range slices.AppendSeq([]string{""}, maps.Keys(values.Settings)) {
				failed = append(failed, failedValue{hostName: row.Name, appID: appID, key: key, values: values})
			}
		}
	}

	return failed
}

// wasPassedBy reports whether a host has passed the value in the rollout in which it has failed on some host.
func (f failedValue) wasPassedBy(r state.Reader, row *model.RolloutHostRow) bool {
	if row.PassedWith != "" {
		return f.isIn(plan.LoadValues(r, row.OrgID, row.PassedWith))
	}

	// An ordinary success records no values.
	return row.State == model.RolloutSucceeded && changedApplications(r, row)[f.appID] && !f.mayHaveSpared(r, row)
}

// mayHaveSpared reports whether a host takes the setting from another row now, which it may have had in its turn.
func (f failedValue) mayHaveSpared(r state.Reader, row *model.RolloutHostRow) bool {
	current, isUsed := targetValues(r, row.OrgID, row.HostID)[f.appID].Settings[f.key]

	// A host can lack an addition, or some entries of a value, although it uses the key.
	if current.IsPartial || (!isUsed && f.values.Settings[f.key].IsAddition) {
		return true
	}

	if !isUsed || current.Source == f.source() {
		return false
	}

	// Such a setting of the environment must be newer than the rollout, or it would have spared the failed host too.
	isNewer := current.Level == model.LevelEnvironment && f.values.Settings[f.key].Level == model.LevelOrganization
	return !isNewer
}

// withoutPassed removes the values with which a host of env is working now, or would be if later revisions had not
// replaced them. checkProven refuses a promotion that omits a revision which has repaired a host.
func withoutPassed(
	r state.Reader, env *model.EnvironmentRow, failed []failedValue, later []*model.RevisionRow,
) []failedValue {
	for _, host := range lookup.All[model.HostRow](r, env.ID) {
		if host.Observed || len(failed) == 0 {
			continue
		}

		passed := passedValues(r, &model.RolloutHostRow{OrgID: host.OrgID, HostID: host.ID})
		failed = slices.DeleteFunc(failed, func(f failedValue) bool {
			return f.isIn(passed) || (f.isFollowedBy(passed) && isWrittenBy(r, later, f.source()))
		})
	}

	return failed
}

func isWrittenBy(r state.Reader, revisions []*model.RevisionRow, name state.RowName) bool {
	return slices.ContainsFunc(revisions, func(rev *model.RevisionRow) bool {
		return rev.Before != "" && revision.WrittenBy(r, rev)(name)
	})
}
