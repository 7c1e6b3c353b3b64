package delivery

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// reconcile moves the host's target to its view, and makes its unsent configuration change lead there from the
// baseline. The moves only say where to look and with which options, and never what the host has.
func (p *hostPlanner) reconcile(moves []*move) error {
	scope, was, is := p.views(moves)
	previous, err := plannedTarget(p.tx, was)
	if err != nil {
		return err
	}

	baseline := previous
	unsent := unsentConfiguration(p.tx, p.hostID)
	if len(unsent) > 0 {
		baseline = plan.LoadTarget(p.tx, p.host.OrgID, unsent[0].From)
	} else {
		// A retry leads to the previous target. If it stayed in front, it could uninstall what the host should now keep.
		unsent = unsentRetries(p.tx, p.hostID)
	}

	step := &plan.Transition{View: is, Host: p.host, From: previous, ByMachine: scope.Delta.ByMachine, Finish: p.finish}
	if err := p.moveTarget(scope, step, baseline, was); err != nil {
		return err
	}

	if removed := step.Removed(); len(removed) > 0 {
		if err := agents.RenewRemovals(p.tx, p.hostID, removed, scope.Options(step)); err != nil {
			return err
		}
	}

	whole := *step
	whole.From = baseline
	if scope.Delta.Unsent {
		if whole.From, err = plan.Rebase(p.tx, p.host.OrgID, baseline, previous, step.To); err != nil {
			return err
		}

		// An unsent change must not deliver a value that has been replaced, but it doesn't become part of this write.
		if previous.HasSameApplications(step.To) {
			moves = nil
		}
	}

	whole.Options = scope.Options(&whole)
	step.Options = whole.Options
	switch {
	case len(unsent) == 0:
		err = p.planConfiguration(&model.Change{}, &whole, moves)
	case step.IsEmpty() || (step.ByMachine && len(step.Diff().Tasks) == 0):
	default:
		err = p.replaceUnsent(unsent, &whole, moves, was)
	}

	// A write may also have removed the reason why an application keeps earlier facts.
	mayBeBehind := (scope.Delta.Unsent && len(scope.Delta.Settings) > 0) || holdsFacts(p.tx.Untracked(), p.hostID)
	if err != nil || !mayBeBehind {
		return err
	}

	return agents.CompareApplied(p.tx, p.hostID)
}

// plannedTarget returns the target of a view's host. A host without one is taken to have the view.
func plannedTarget(tx *state.Tx, view revision.View) (plan.Target, error) {
	if target, ok := plan.TargetOf(view, view.HostID()); ok {
		return target, nil
	}

	return plan.NewTarget(tx, view)
}

// BaselineBefore returns the baseline that a host had before the transaction.
func BaselineBefore(tx *state.Tx, host *model.HostRow) (plan.Target, error) {
	for _, change := range agents.ByNumber(state.List[model.Change](tx.Before(), model.OpenChangesOf(host.ID))) {
		if change.IsUnsentConfiguration() {
			return plan.LoadTarget(tx, host.OrgID, change.From), nil
		}
	}

	return plannedTarget(tx, revision.ViewOf(tx.Before(), host.ID))
}

// moveTarget sets step.To to the host's new target, and stores it. An application that must not follow a machine's
// report keeps the facts that it has in the view was.
func (p *hostPlanner) moveTarget(
	scope *plan.Scope, step *plan.Transition, baseline plan.Target, was revision.View,
) (err error) {
	if step.To, err = scope.Retarget(p.tx, step.View, baseline, step.From); err != nil {
		return err
	}

	var holds map[string]model.HeldFacts
	if step.ByMachine {
		holds = step.Holds(p.obstacle)
	}

	if len(holds) > 0 {
		if err := p.storeHolds(holds, was); err != nil {
			return err
		}

		if step.To, err = scope.Retarget(p.tx, step.View, baseline, step.From); err != nil {
			return err
		}
	}

	return storeTarget(p.tx, p.host, step.To)
}

// storeHolds makes applications keep the facts that they have in the view was, and the properties that holds lists.
func (p *hostPlanner) storeHolds(holds map[string]model.HeldFacts, was revision.View) error {
	row := acceptedFactsRow(p.tx, p.host.OrgID, p.hostID)
	all := map[string]model.HeldFacts{}
	maps.Copy(all, row.Held)
	for id, held := range holds {
		maps.Copy(held.Values, row.Held[id].Values)
		held.Digest = plan.FactsDigest(was, p.hostID, id)
		held.Why = agents.Truncate(held.Why, agents.MaxError)
		all[id] = held
	}

	row.Held = all
	return state.Put(p.tx, &row)
}

func holdsFacts(r state.Reader, hostID string) bool {
	row, ok := state.Get[model.FactsRow](r, hostID)
	return ok && len(row.Held) > 0
}

func storeTarget(tx *state.Tx, host *model.HostRow, target plan.Target) error {
	digest, err := target.Store(tx, host.OrgID)
	counter := agents.EditCounter(tx, host.OrgID, host.ID)
	if err != nil || counter.Target == digest {
		return err
	}

	counter.Target = digest
	return state.Put(tx, counter)
}

// replaceUnsent plans the first of a host's unsent configuration changes again. It keeps its number, and takes over the
// others. was is the view for which the actions behind it were planned.
func (p *hostPlanner) replaceUnsent(
	unsent []*model.Change, t *plan.Transition, moves []*move, was revision.View,
) error {
	change := unsent[0]
	t.Finish = t.Finish.With(change.Finishes)
	for _, later := range unsent[1:] {
		t.Finish = t.Finish.With(later.Finishes)
		if err := agents.DeleteUnsent(p.tx, later, model.RolloutSkipped, ""); err != nil {
			return err
		}
	}

	// The planner must not mistake the old tasks for work that is under way.
	state.Delete[model.Change](p.tx, change.ID)
	t.ByMachine = false
	for appID, options := range change.Options {
		if !slices.Contains(t.Removed(), appID) { // a later removal has options of its own
			options.Purge = false
			options.SkipHandlers = false
		}

		t.Options = t.Options.With(appID, options)
	}

	if err := p.planConfiguration(change, t, moves); err != nil {
		return err
	}

	return p.refreshActions(change.OrderNum, was, t.View)
}

// replanUnsent plans a host's first unsent configuration change or retry again, although its view has not moved.
func replanUnsent(tx *state.Tx, change *model.Change) error {
	host, _ := state.Get[model.HostRow](tx, change.HostID) // it has changes
	target, _ := plan.TargetOf(tx, host.ID)
	t := plan.Transition{View: revision.ViewOf(tx, host.ID), Host: host, From: target, To: target}
	unsent := editOpenChanges(tx, host.ID, func(open *model.Change) bool { return open.ID == change.ID })
	if change.IsUnsentConfiguration() {
		t.From = plan.LoadTarget(tx, host.OrgID, change.From)
		unsent = unsentConfiguration(tx, host.ID)
	}

	p := hostPlanner{tx: tx, hostID: host.ID, host: host}
	return p.replaceUnsent(unsent, &t, nil, t.View)
}

// planConfiguration gives a new or unsent change the tasks of a transition. Without any, it leaves no change.
func (p *hostPlanner) planConfiguration(change *model.Change, t *plan.Transition, moves []*move) (err error) {
	t.Awaited = awaitedApplications(p.tx, p.host)
	draft := t.Diff()
	for _, appID := range t.Removed() {
		if err := p.dismissDrift(appID); err != nil {
			return err
		}
	}

	if len(draft.Tasks) > 0 {
		change.Options = t.Options
		if change.From, err = t.From.Store(p.tx, p.host.OrgID); err != nil {
			return err
		}

		return p.store(change, draft, moves)
	}

	if change.ID == "" {
		return nil
	}

	err = agents.DeleteUnsent(p.tx, change, model.RolloutSkipped, "a later revision has undone its change")
	if err != nil {
		return err
	}

	return agents.CompareApplied(p.tx, p.hostID)
}

// dismissDrift ends the drift and the waivers of an application that is uninstalled. Nobody would report their end.
func (p *hostPlanner) dismissDrift(appID string) error {
	for _, drift := range state.List[model.DriftRow](p.tx, model.DriftOf(p.hostID)) {
		if drift.AppID != appID {
			continue
		}

		if err := agents.Dismiss(p.tx, drift); err != nil {
			return err
		}
	}

	agents.DeleteWaivers(p.tx, p.hostID, func(res *model.HostResource) bool { return res.AppID == appID })
	return nil
}

// queueInstallation gives a new machine its first target. Each application gets a change of its own, so that one
// failure doesn't keep the others from being installed.
func queueInstallation(tx *state.Tx, host *model.HostRow) error {
	view := revision.ViewOf(tx, host.ID)
	target, err := plan.NewTarget(tx, view)
	if err != nil {
		return err
	}

	if err := storeTarget(tx, host, target); err != nil {
		return err
	}

	// Plan all of them before queueing the first, because hosts with open changes share no drafts.
	drafts := make([]plan.Draft, len(target))
	for i := range target {
		t := plan.Transition{View: view, Host: host, From: slices.Concat(target[:i], target[i+1:]), To: target}
		drafts[i] = t.Diff()
	}

	for i, draft := range drafts {
		from, err := target[:i].Store(tx, host.OrgID)
		if err != nil {
			return err
		}

		if _, err := QueueAs(tx, host.ID, draft, &model.Change{From: from}); err != nil {
			return err
		}
	}

	return nil
}
