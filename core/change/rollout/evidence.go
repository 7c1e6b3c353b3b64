package rollout

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
	"github.com/muster-hq/muster/internal/slicesx"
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

// untriedReason returns the reason for model.StopUntried. culprit is a result of repeatedPart.
func untriedReason(culprit string) string {
	return "no host has passed this revision, because the hosts that failed it are gone or have other " +
		"values now: correct or revert it (" + culprit + ")"
}

// evidence is what hosts have shown about the values of a rollout, and of the rollouts that it has replaced.
type evidence struct {
	r state.Reader
	s status

	failures  []failure
	hasFailed map[string]bool     // by host ID
	witnesses map[string]*witness // by host ID
	isUndone  bool                // the rollout's revisions cancel each other out, so it only restores the released state

	source func() *evidence // see sourceEvidence
}

// failure is an attempt that a host has failed, or has never answered.
type failure struct {
	row     *model.RolloutHostRow
	values  plan.HostValues
	before  plan.HostValues // what the host had before its first failure, or nil if that is unknown
	applied resourceSet
	// suspects has the IDs of the applications that the host has not passed with the same values since.
	suspects []string
}

// witness is a host whose last turn has succeeded.
type witness struct {
	row     *model.RolloutHostRow
	values  func() plan.HostValues // what it has passed, or nil if that is unknown
	applied func() resourceSet
	reads   readsFunc

	isInSource bool // of a promotion, so a condition on the environment may have spared it; it has only row and values
}

// prospect is what a turn would do to a host.
type prospect struct {
	// from is nil for an action that edits nothing, such as a restart. It can put any of the host's values into effect.
	from, to plan.HostValues
	applied  resourceSet
	reads    readsFunc
}

// readsFunc reports whether rendering an application for one host reads a setting.
type readsFunc func(appID, key string) bool

// newReadsFunc returns a readsFunc that renders each application at most once.
func newReadsFunc(render func(appID string) freemarker.Uses) readsFunc {
	byApp := map[string]freemarker.Uses{}
	return func(appID, key string) bool {
		if _, ok := byApp[appID]; !ok {
			byApp[appID] = render(appID)
		}

		return byApp[appID].Reads(key)
	}
}

// declaredResource identifies a resource of an application on any host.
type declaredResource struct{ appID, resourceType, name string }

type resourceSet map[declaredResource]bool

// appliedBy returns the resources that some changes were planned to apply.
func appliedBy(r state.Reader, changes []*model.Change) resourceSet {
	applied := resourceSet{}
	for _, change := range changes {
		for _, task := range lookup.WithTasks(r, change).Tasks {
			if task.KeepsResource() {
				applied[declaredResource{task.AppID, task.Origin.Type, task.Origin.Name}] = true
			}
		}
	}

	return applied
}

func newEvidence(r state.Reader, s status) *evidence {
	return &evidence{r: r, s: s, hasFailed: map[string]bool{}, witnesses: map[string]*witness{}}
}

// evidence collects the failures that a rollout has yet to answer for. It omits the ones that a user has accepted, and
// the hosts that are still failed in the rollout itself, which count toward its limit instead.
func (s status) evidence(r state.Reader) *evidence {
	e := newEvidence(r, s)
	e.source = sync.OnceValue(func() *evidence { return s.sourceEvidence(r) })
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

	startedFrom := map[string]string{}
	for _, row := range failed {
		if !e.hasFailed[row.HostID] {
			startedFrom[row.HostID] = row.StartedFrom
		}

		e.addFailures(row, plan.LoadValues(r, s.OrgID, startedFrom[row.HostID]))
	}

	e.failures = append(e.failures, e.failuresElsewhere()...)
	if u, ok := state.Get[model.UnreleasedRow](r, s.Key()); ok {
		e.isUndone = changesNothing(r, u)
	}

	return e
}

// changesNothing reports whether unreleased revisions together leave every row as it is released.
func changesNothing(r state.Reader, u *model.UnreleasedRow) bool {
	diff := revision.LoadDiff(r, u.OrgID, u.Before, u.After)
	before, after := diff.States(r)
	return revision.DiffOf(before, after, u.OrgID, diff.Names()).IsEmpty()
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
			applied := sync.OnceValue(func() resourceSet { return appliedBy(e.r, agents.ChangesOf(e.r, row)) })
			reads := newReadsFunc(func(appID string) freemarker.Uses {
				return plan.VariablesRead(revision.ViewOf(e.r, row.HostID), appID)
			})
			e.witnesses[row.HostID] = &witness{row: row, values: values, applied: applied, reads: reads}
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
func (e *evidence) addFailures(row *model.RolloutHostRow, before plan.HostValues) {
	e.hasFailed[row.HostID] = true
	if len(row.FailedWith) == 0 {
		e.failures = append(e.failures, failure{row: row})
	}

	var passed plan.HostValues
	if w := e.witnesses[row.HostID]; w != nil {
		passed = w.values()
	}

	applied := appliedBy(e.r, agents.ChangesOf(e.r, row))
	for _, digest := range row.FailedWith {
		values := plan.LoadValues(e.r, row.OrgID, digest)
		if suspects := differingApplications(values, passed); len(suspects) > 0 || passed == nil {
			failed := failure{row: row, values: values, before: before, applied: applied, suspects: suspects}
			e.failures = append(e.failures, failed)
		}
	}
}

// failuresElsewhere returns a failure for each witness that is now failing a failed setting in an application that is
// not a suspect. Another rollout has brought it that application, so the rows of this one don't show the failure.
func (e *evidence) failuresElsewhere() (failures []failure) {
	suspects := e.suspects()
	if len(suspects) == 0 {
		return nil
	}

	hasFailed := func(_ string, value plan.Value) bool {
		return slices.ContainsFunc(e.failures, func(f failure) bool { return f.hasFailedSetting(value) })
	}

	for _, hostID := range slices.Sorted(maps.Keys(e.witnesses)) {
		unresolved := plan.HostFailures(e.r, hostID)
		if len(unresolved) == 0 {
			continue
		}

		sent := plan.LoadValues(e.r, e.s.OrgID, agents.Baseline(e.r, hostID))
		f := failure{row: e.witnesses[hostID].row, values: plan.HostValues{}, before: plan.HostValues{}}
		for _, task := range unresolved {
			// The other rollout answers for the rest of the application, so only the failed settings count as new.
			values := sent[task.AppID]
			rest := values
			rest.Settings = maps.Clone(values.Settings)
			maps.DeleteFunc(rest.Settings, hasFailed)
			if len(rest.Settings) < len(values.Settings) && !slices.Contains(suspects, task.AppID) {
				f.values[task.AppID] = values
				f.before[task.AppID] = rest
			}
		}

		if len(f.values) > 0 {
			f.suspects = slices.Sorted(maps.Keys(f.values))
			failures = append(failures, f)
		}
	}

	return failures
}

// differingApplications returns the IDs of the applications that have other values in a than in b, or are only in one.
func differingApplications(a, b plan.HostValues) []string {
	ids := model.Union(slices.Collect(maps.Keys(a)), slices.Collect(maps.Keys(b)))
	return slices.DeleteFunc(ids, func(id string) bool { return a[id].Equal(b[id]) })
}

// hasDoubts reports whether there are failures to answer for, apart from those in the source of a promotion.
func (e *evidence) hasDoubts() bool { return len(e.failures) > 0 }

// suspects returns the IDs of the applications that are suspects of any failure.
func (e *evidence) suspects() (appIDs []string) {
	for _, f := range e.failures {
		appIDs = model.Union(appIDs, f.suspects)
	}

	return appIDs
}

// needsVerdicts reports whether any host can have another verdict than vouched.
func (e *evidence) needsVerdicts() bool { return e.hasDoubts() || e.source().hasDoubts() }

// verdictOn judges a host that is waiting for its turn.
func (e *evidence) verdictOn(row *model.RolloutHostRow) verdict { return e.verdictOnTurn(e.s, row) }

// verdictOnTurn is like verdictOn for a turn in any rollout.
func (e *evidence) verdictOnTurn(sender status, row *model.RolloutHostRow) verdict {
	// A host that is still failing has nothing to lose.
	if !e.needsVerdicts() || row.State == model.RolloutFailed || row.Failing == model.FailingThis {
		return vouched
	}

	next, err := sender.foresee(e.r, row.HostID)
	if err != nil { // the turn itself reports it
		return unproven
	}

	result := vouched
	if slices.ContainsFunc(e.source().failures, func(f failure) bool { return e.source().lacksWitness(f, next) }) {
		result = unproven
	}

	for _, f := range e.failures {
		result = max(result, e.judge(f, next))
	}

	// A host may always try again what it has failed itself, for example on a new machine.
	if e.hasFailed[row.HostID] {
		return min(result, unproven)
	}

	return result
}

// judge returns what one failure means for a host's turn.
func (e *evidence) judge(f failure, next prospect) verdict {
	hasPassedSince := func(w *witness) bool { return !w.row.Ended.Before(f.row.Ended) }

	switch {
	case e.repeatedPart(f, next.from, next.to) != "":
		return barred
	case e.lacksWitness(f, next), !e.hasWitness(hasPassedSince):
		return unproven
	}

	return vouched
}

// lacksWitness reports whether a failure casts doubt on a part of a turn for which no host vouches.
func (e *evidence) lacksWitness(f failure, next prospect) bool {
	return slices.ContainsFunc(f.doubtsAbout(next), func(appID string) bool { return !e.isVouchedFor(f, next, appID) })
}

// doubtsAbout returns the IDs of the applications for which a turn needs a witness: the suspects if it changes an
// application of the failed host, and any application to which it brings the value of a failed setting.
func (f failure) doubtsAbout(next prospect) (appIDs []string) {
	for _, appID := range differingApplications(next.from, next.to) {
		if _, isShared := f.values[appID]; isShared || slices.Contains(f.suspects, appID) {
			appIDs = model.Union(appIDs, f.suspects)
		}

		if slices.ContainsFunc(newSettings(next.from[appID], next.to[appID]), f.hasFailedSetting) {
			appIDs = model.Union(appIDs, []string{appID})
		}
	}

	return appIDs
}

// hasFailedSetting reports whether a value was new in a suspect. It ignores keys, since settings can refer to others.
func (f failure) hasFailedSetting(value plan.Value) bool {
	return slices.ContainsFunc(f.suspects, func(appID string) bool {
		return slices.ContainsFunc(newSettings(f.before[appID], f.values[appID]), value.Equal)
	})
}

// newSettings returns the values of the settings in to that are different or missing in from.
func newSettings(from, to plan.Values) (values []plan.Value) {
	for key, value := range to.Settings {
		if !from.Settings[key].Equal(value) {
			values = append(values, value)
		}
	}

	return values
}

// repeatedPart names what a turn brings a host of a failure although no host has passed it, or returns "". Silence
// doesn't show that a value is wrong, so it bars nothing. Neither does a part that the failed host already had.
func (e *evidence) repeatedPart(f failure, from, to plan.HostValues) string {
	// An action that edits nothing may find its values long in effect.
	if from == nil || f.row.Lost || e.isUndone {
		return ""
	}

	// Values that have each passed may still fail together. A new version of some suspect is the likelier explanation.
	hasNewVersion := slices.ContainsFunc(f.suspects, func(appID string) bool {
		values, isInstalled := to[appID]
		return isInstalled && values.Version != f.values[appID].Version
	})

	for _, appID := range f.suspects {
		// The lack of an application is to blame only if the failed turn has removed it.
		if _, had := f.values[appID]; !had && !changedApplications(e.r, f.row)[appID] {
			continue
		}

		isRepeated := func(isIn func(plan.Values) bool) bool {
			hasPassed := func(w *witness) bool { return e.knows(w, appID) && isIn(w.values()[appID]) }
			isOld := isIn(from[appID]) || (f.before != nil && isIn(f.before[appID]))
			return isIn(to[appID]) && !isOld && !e.hasWitness(hasPassed)
		}

		names := partNames(f.values[appID], isRepeated)
		if len(names) == 0 && !hasNewVersion && isRepeated(f.values[appID].HasSameSettings) {
			names = []string{"this combination of values"}
		}

		if len(names) > 0 {
			return e.describeApplication(appID) + ": " + strings.Join(names, ", ")
		}
	}

	return ""
}

// partNames names the possible causes of a failure that match: the application's version, and each of its settings.
// matches receives a test for whether other values have that part.
func partNames(failed plan.Values, matches func(isIn func(plan.Values) bool) bool) (names []string) {
	if matches(func(other plan.Values) bool { return other.Version == failed.Version }) {
		if failed.Version == "" {
			return []string{"its removal"}
		}

		names = append(names, "this version")
	}

	for _, key := range slices.Sorted(maps.Keys(failed.Settings)) {
		if matches(func(other plan.Values) bool { return other.Settings[key].Equal(failed.Settings[key]) }) {
			names = append(names, "setting "+failed.Settings[key].Key)
		}
	}

	return slices.Compact(names)
}

func (e *evidence) describeApplication(appID string) string {
	if app, ok := state.Get[model.ApplicationRow](e.r, appID); ok {
		return "application " + app.Name
	}

	return "a deleted application"
}

// knows reports whether a witness has an application, or has removed it in its turn.
func (e *evidence) knows(w *witness, appID string) bool {
	_, isInstalled := w.values()[appID]
	return isInstalled || (w.values() != nil && changedApplications(e.r, w.row)[appID])
}

// isVouchedFor reports whether a host has passed an application's values. Hosts normally differ in their names, facts
// and own settings. For a host that has failed, any such difference may be the exception that has spared it.
func (e *evidence) isVouchedFor(f failure, next prospect, appID string) bool {
	values := next.to[appID]
	return e.hasWitness(func(w *witness) bool {
		if w.values() == nil {
			return false
		}

		passed := w.values()[appID]
		isTypical := !e.hasFailed[w.row.HostID] && !w.isInSource
		return passed.Equal(values) || (isTypical && passed.Resembles(values) && !w.wasSpared(f, next, appID))
	})
}

// wasSpared reports whether the witness's turn left out a resource of an application that both a failed turn and the
// next one apply, or a failed setting that the next one reads. A condition on its name or facts can have that effect.
func (w *witness) wasSpared(f failure, next prospect, appID string) bool {
	for resource := range next.applied {
		if resource.appID == appID && f.applied[resource] && !w.applied()[resource] {
			return true
		}
	}

	for _, value := range next.to[appID].Settings {
		if f.hasFailedSetting(value) && !w.reads(appID, value.Key) && next.reads(appID, value.Key) {
			return true
		}
	}

	return false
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
		case current == unproven && !e.hasDoubts(): // the source of a promotion bars no host
			return current, row
		case current > strictest:
			strictest = current
			host = row
		}
	}

	return strictest, host
}

// barReason returns why one of the remaining hosts is barred, or "". That includes the hosts that would enroll after
// the release.
func (e *evidence) barReason() string {
	if !e.hasDoubts() {
		return ""
	}

	for _, row := range e.s.in(model.RolloutPending) {
		if e.verdictOn(row) == barred {
			return e.hostBarReason(row)
		}
	}

	for _, f := range e.failures {
		if culprit := e.partForNewHosts(f); culprit != "" {
			return untriedReason(culprit)
		}
	}

	return ""
}

// hostBarReason returns the reason why a host has the verdict barred.
func (e *evidence) hostBarReason(row *model.RolloutHostRow) string {
	next, _ := e.s.foresee(e.r, row.HostID) // it has succeeded for the verdict
	culprits := slicesx.Map(e.failures, func(f failure) string { return e.repeatedPart(f, next.from, next.to) })
	return untriedReason(cmp.Or(culprits...))
}

// foresee takes a host's turn in a dry run.
func (s status) foresee(r state.Reader, hostID string) (next prospect, err error) {
	if s.Action == nil || s.action.reversible || s.Reverts {
		next.from = plan.LoadValues(r, s.OrgID, agents.Baseline(r, hostID))
	}

	// Few verdicts depend on this, and hosts can't share the rendering.
	next.reads = newReadsFunc(func(appID string) freemarker.Uses {
		read := freemarker.Uses{Any: true} // the cautious answer if the dry run fails
		_ = s.inspectTurn(r, hostID, func(tx *state.Tx) { read = plan.VariablesRead(revision.ViewOf(tx, hostID), appID) })
		return read
	})

	err = s.inspectTurn(r, hostID, func(tx *state.Tx) {
		next.to = targetValues(tx, s.OrgID, hostID)
		next.applied = appliedBy(tx, state.List[model.Change](tx, model.OpenChangesOf(hostID)))
	})
	return next, err
}

// inspectTurn calls inspect in a dry run in which a host has taken its turn.
func (s status) inspectTurn(r state.Reader, hostID string, inspect func(*state.Tx)) error {
	return state.DryRun(state.Committed(r), s.Actor).Try(func(tx *state.Tx) error {
		if err := s.moveTarget(tx, hostID); err != nil {
			return err
		}

		inspect(tx)
		return nil
	})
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
