package rollout

import (
	"maps"
	"slices"
	"sync"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A host vouches only for the values that it has tried. This file compares what hosts have failed, what hosts have
// passed, and what the next host would receive. It never looks at edits, so it doesn't matter how a host was spared.

// verdict says how a pending host may take its turn after other hosts have failed. A higher one is stricter.
type verdict int

const (
	vouched  verdict = iota // another host has passed its values, or the failures don't concern it
	unproven                // its values have neither failed nor passed, so it must go alone
	barred                  // it would receive a value that has failed, and that no host has passed
)

// untriedReason is the reason for model.StopUntried.
const untriedReason = "no host has passed this revision, because the hosts that failed it are gone or have other " +
	"values now: correct or revert it"

// evidence is what hosts have shown about the values of a rollout, and of the rollouts that it has replaced.
type evidence struct {
	r state.Reader
	s status

	failures  []failure
	hasFailed map[string]bool     // by host ID
	witnesses map[string]*witness // by host ID
}

// failure is an attempt that a host has failed, or has never answered.
type failure struct {
	row    *model.RolloutHostRow
	values plan.HostValues
	// suspects has the IDs of the applications that the host has not passed with the same values since.
	suspects []string
}

// witness is a host whose last turn has succeeded.
type witness struct {
	row    *model.RolloutHostRow
	values func() plan.HostValues // what it has passed, or nil if that is unknown
}

// evidence collects the failures that a rollout has yet to answer for. It omits the ones that a user has accepted, and
// the hosts that are still failed in the rollout itself, which count toward its limit instead.
func (s status) evidence(r state.Reader) *evidence {
	e := &evidence{r: r, s: s, hasFailed: map[string]bool{}, witnesses: map[string]*witness{}}
	lineage := s.lineage(r)
	var failed []*model.RolloutHostRow
	for _, ro := range lineage {
		failed = append(failed, ro.where(func(row *model.RolloutHostRow) bool {
			isCounted := ro.ID == s.ID && row.State == model.RolloutFailed
			return (len(row.FailedWith) > 0 || row.Lost) && row.Wave > ro.Accepted && !isCounted
		})...)
	}

	if len(failed) == 0 {
		return e
	}

	for _, ro := range lineage {
		e.addWitnesses(ro.rows)
	}

	for _, row := range failed {
		e.addFailures(row)
	}

	return e
}

// lineage returns the rollouts whose failures s inherits, the oldest first, and then s.
func (s status) lineage(r state.Reader) (all []status) {
	for _, id := range s.Inherits {
		if ro, ok := state.Get[model.RolloutRow](r, model.RolloutKey(s.OrgID, id)); ok {
			all = append(all, load(r, ro))
		}
	}

	slices.SortFunc(all, func(a, b status) int { return a.Created.Compare(b.Created) })
	return append(all, s)
}

// addWitnesses takes the turns of one rollout, which replace the earlier turns of the same hosts.
func (e *evidence) addWitnesses(rows []*model.RolloutHostRow) {
	for _, row := range rows {
		switch {
		case row.State == model.RolloutSucceeded || row.PassedWith != "":
			values := sync.OnceValue(func() plan.HostValues { return passedValues(e.r, row) })
			e.witnesses[row.HostID] = &witness{row: row, values: values}
		case row.Wave > 0:
			delete(e.witnesses, row.HostID)
		}
	}
}

// passedValues returns the values that a host which has succeeded is known to work with, or nil.
func passedValues(r state.Reader, row *model.RolloutHostRow) plan.HostValues {
	if row.PassedWith != "" {
		return plan.LoadValues(r, row.OrgID, row.PassedWith)
	}

	if first := agents.FirstOpen(r, row.HostID); first != nil && !isUnsent(first) {
		return nil // its baseline is still being tried
	}

	values := plan.LoadValues(r, row.OrgID, agents.Baseline(r, row.HostID))
	for _, failed := range plan.HostFailures(r, row.HostID) {
		delete(values, failed.AppID)
	}

	return values
}

// addFailures adds the failed attempts of a host, unless it has since passed the very same values.
func (e *evidence) addFailures(row *model.RolloutHostRow) {
	e.hasFailed[row.HostID] = true
	if len(row.FailedWith) == 0 {
		e.failures = append(e.failures, failure{row: row})
	}

	var passed plan.HostValues
	if w := e.witnesses[row.HostID]; w != nil {
		passed = w.values()
	}

	for _, digest := range row.FailedWith {
		values := plan.LoadValues(e.r, row.OrgID, digest)
		if suspects := differingApplications(values, passed); len(suspects) > 0 || passed == nil {
			e.failures = append(e.failures, failure{row: row, values: values, suspects: suspects})
		}
	}
}

// differingApplications returns the IDs of the applications that have other values in a than in b, or are only in one.
func differingApplications(a, b plan.HostValues) []string {
	ids := model.Union(slices.Collect(maps.Keys(a)), slices.Collect(maps.Keys(b)))
	return slices.DeleteFunc(ids, func(id string) bool { return a[id].Equal(b[id]) })
}

// hasDoubts reports whether any host can have another verdict than vouched.
func (e *evidence) hasDoubts() bool { return len(e.failures) > 0 }

// verdictOn judges a host that is waiting for its turn.
func (e *evidence) verdictOn(row *model.RolloutHostRow) verdict {
	// A host that is still failing has nothing to lose.
	if !e.hasDoubts() || row.State == model.RolloutFailed || row.Failing == model.FailingThis {
		return vouched
	}

	from, to, err := e.s.foresee(e.r, row.HostID)
	if err != nil { // the turn itself reports it
		return unproven
	}

	result := vouched
	for _, f := range e.failures {
		result = max(result, e.judge(f, from, to))
	}

	// A host may always try again what it has failed itself, for example on a new machine.
	if e.hasFailed[row.HostID] {
		return min(result, unproven)
	}

	return result
}

// judge returns what one failure means for a host whose turn leads from some values to others.
func (e *evidence) judge(f failure, from, to plan.HostValues) verdict {
	isConcerned := slices.ContainsFunc(differingApplications(from, to), func(appID string) bool {
		_, isShared := f.values[appID]
		return isShared || slices.Contains(f.suspects, appID)
	})
	lacksWitness := func(appID string) bool { return !e.isVouchedFor(appID, to[appID]) }
	hasPassedSince := func(w *witness) bool { return !w.row.Ended.Before(f.row.Ended) }

	switch {
	case e.repeats(f, from, to):
		return barred
	case isConcerned && slices.ContainsFunc(f.suspects, lacksWitness), !e.hasWitness(hasPassedSince):
		return unproven
	}

	return vouched
}

// repeats reports whether a turn brings a host a part of a failure that no host has passed. Silence doesn't show that a
// value is wrong, so it bars nothing.
func (e *evidence) repeats(f failure, from, to plan.HostValues) bool {
	if f.row.Lost {
		return false
	}

	for _, appID := range f.suspects {
		for _, isIn := range partsOf(f.values[appID]) {
			hasPassed := func(w *witness) bool { return e.knows(w, appID) && isIn(w.values()[appID]) }
			if isIn(to[appID]) && !isIn(from[appID]) && !e.hasWitness(hasPassed) {
				return true
			}
		}
	}

	return false
}

// partsOf returns a test for each possible cause of a failure: the application's version, each of its settings, and
// their combination.
func partsOf(failed plan.Values) []func(plan.Values) bool {
	parts := []func(plan.Values) bool{
		func(other plan.Values) bool { return other.Version == failed.Version },
		failed.HasSameSettings,
	}
	for key, value := range failed.Settings {
		parts = append(parts, func(other plan.Values) bool { return other.Settings[key].Equal(value) })
	}

	return parts
}

// knows reports whether a witness has an application, or has removed it in its turn.
func (e *evidence) knows(w *witness, appID string) bool {
	_, isInstalled := w.values()[appID]
	return isInstalled || (w.values() != nil && changedApplications(e.r, w.row)[appID])
}

// isVouchedFor reports whether a host has passed an application's values. Hosts normally differ in their names, facts
// and own settings. For a host that has failed, any such difference may be the exception that has spared it.
func (e *evidence) isVouchedFor(appID string, values plan.Values) bool {
	return e.hasWitness(func(w *witness) bool {
		if w.values() == nil {
			return false
		}

		passed := w.values()[appID]
		return passed.Equal(values) || (!e.hasFailed[w.row.HostID] && passed.Resembles(values))
	})
}

func (e *evidence) hasWitness(matches func(*witness) bool) bool {
	for _, w := range e.witnesses {
		if matches(w) {
			return true
		}
	}

	return false
}

// judgeWave returns the verdict on a wave. Unless that is vouched, it also returns the host that has decided it.
func (e *evidence) judgeWave(rows []*model.RolloutHostRow) (strictest verdict, host *model.RolloutHostRow) {
	for _, row := range rows {
		switch current := e.verdictOn(row); {
		case current == barred, current == unproven && e.hasFailed[row.HostID]:
			// A host that tries its own failure again may become the witness for the hosts after it.
			return current, row
		case current > strictest:
			strictest = current
			host = row
		}
	}

	return strictest, host
}

// barsRollout reports whether one of the remaining hosts is barred. That includes the hosts that would enroll after the
// release.
func (e *evidence) barsRollout() bool {
	isBarred := func(row *model.RolloutHostRow) bool { return e.verdictOn(row) == barred }
	return slices.ContainsFunc(e.s.in(model.RolloutPending), isBarred) || slices.ContainsFunc(e.failures, e.barsNewHosts)
}

// barsNewHosts reports whether a host has failed with an unreleased setting, and only its own settings hide that now.
func (e *evidence) barsNewHosts(f failure) bool {
	unreleased, ok := state.Get[model.UnreleasedRow](e.r, e.s.Key())
	if !ok || e.witnesses[f.row.HostID] == nil {
		return false
	}

	var to plan.HostValues
	err := state.DryRun(state.Committed(e.r), "").Try(func(tx *state.Tx) (err error) {
		to, err = plan.InheritedValues(tx, revision.Next(tx, f.row.HostID, unreleased))
		return err
	})

	// Only the settings that the rollout edits would be new for such a host.
	edited := state.MustRowSet(e.r, e.s.OrgID, unreleased.Before)
	from := plan.HostValues{}
	for appID, values := range to {
		values.Settings = maps.Clone(values.Settings)
		maps.DeleteFunc(values.Settings, func(_ string, value plan.Value) bool { return edited.Has(value.Source) })
		from[appID] = values
	}

	return err != nil || e.repeats(f, from, to)
}

// foresee returns the values of a host before and after its turn, which it takes in a dry run. An action that edits
// nothing, such as a restart, can put any of the host's values into effect, so from is then nil.
func (s status) foresee(r state.Reader, hostID string) (from, to plan.HostValues, err error) {
	if s.Action == nil || s.action.reversible || s.Reverts {
		from = plan.LoadValues(r, s.OrgID, agents.Baseline(r, hostID))
	}

	err = state.DryRun(state.Committed(r), s.Actor).Try(func(tx *state.Tx) error {
		if err := s.moveTarget(tx, hostID); err != nil {
			return err
		}

		target, _ := plan.TargetOf(tx, hostID)
		to = target.Values(tx, s.OrgID)
		return nil
	})
	return from, to, err
}

// moveTarget changes a host's target in a dry run as its turn would.
func (s status) moveTarget(tx *state.Tx, hostID string) error {
	switch {
	case !delivery.HasMachine(tx, hostID):
		return nil
	case s.Unreleased:
		return delivery.TakeTurn(tx, s.RolloutRow, hostID, nil)
	case s.action.reversible, isRepair(s.RolloutRow):
		// These actions need nothing but the state.
		if _, err := (World{}).runAction(tx, new(*s.RolloutRow), hostID); err != nil && !isSkip(err) {
			return err
		}
	}

	return delivery.CatchUp(tx, hostID)
}
