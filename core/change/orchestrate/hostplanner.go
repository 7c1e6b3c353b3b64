package orchestrate

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// hostPlanner brings one host's queue in line with its view. A host has at most one unsent configuration change, which
// leads from what the host was last sent to its current view. Whenever the view moves, that change is planned again.
type hostPlanner struct {
	tx       *state.Tx
	hostID   string
	retry    bool // also finish the changes that have failed
	maxBytes int  // if not 0, a larger draft fails with errTooManyBytes

	host   *model.HostRow
	bytes  int           // size of the planned drafts
	change *model.Change // the configuration change that was queued or planned again, or nil
}

// CatchUp delivers the transaction's writes, and then plans the moves that deferred plans still have for a host. Call
// it before you queue a change, so that the change cannot overtake an earlier write.
func CatchUp(tx *state.Tx, hostID string) error {
	if err := Deliver(tx); err != nil {
		return err
	}

	p := hostPlanner{tx: tx, hostID: hostID}
	return p.plan(nil)
}

// NextOrder is like agents.NextOrder, but first plans the host's unsent configuration change again if a deferred plan
// has yet to reach it. The host would otherwise run a value that a later revision has already replaced.
func NextOrder(tx *state.Tx, hostID, id string, term uint64, ttl time.Duration) (*model.Order, bool, error) {
	r := tx.Untracked()
	first := agents.FirstOpen(r, hostID)
	if first != nil && len(first.Moves) > 0 && len(document.UpcomingPlans(r, first.OrgID, hostID)) > 0 {
		if err := CatchUp(tx, hostID); err != nil {
			return nil, false, err
		}
	}

	return agents.NextOrder(tx, hostID, id, term, ttl)
}

// plan plans the host's deferred moves together with own, which may be nil.
func (p *hostPlanner) plan(own *move) error {
	var exists bool
	if p.host, exists = state.Get[model.HostRow](p.tx, p.hostID); !exists {
		return nil
	}

	moves, err := p.takeDeferredMoves()
	if err != nil {
		return err
	}

	if own != nil {
		moves = append(moves, own)
	}

	// A move that sends nothing, or that must release nothing, would lose that property if it were merged.
	var merged []*move
	for _, m := range moves {
		switch {
		case m.rowsFor(p.tx, p.hostID) == nil:
		case m.delta.Unsent || m.delta.ByMachine:
			if err := p.planMoves([]*move{m}); err != nil {
				return err
			}
		default:
			merged = append(merged, m)
		}
	}

	if len(merged) == 0 {
		return nil
	}

	return p.planMoves(merged)
}

// takeDeferredMoves returns the moves of the deferred plans that have not reached the host, and records that they have.
func (p *hostPlanner) takeDeferredMoves() (moves []*move, err error) {
	plans := document.UpcomingPlans(p.tx, p.host.OrgID, p.hostID)
	if len(plans) == 0 {
		return nil, nil
	}

	for _, deferred := range plans {
		moves = append(moves, deferredMove(p.tx, deferred))
	}

	return moves, markPlanned(p.tx, p.hostID, plans[len(plans)-1].Sequence)
}

// views returns the scope of several moves, and the host's views before and after all of them.
func (p *hostPlanner) views(moves []*move) (scope *plan.Scope, was, is revision.View) {
	delta := moves[0].delta
	var rows []*state.RowSet
	for _, m := range moves {
		delta.Add(m.delta)
		rows = append(rows, m.rowsFor(p.tx, p.hostID)...)
	}

	is = revision.ViewOf(p.tx, p.hostID)
	if len(moves) == 1 {
		return moves[0].scopeIn(p.tx), is.Earlier(rows...), is
	}

	return plan.NewScope(p.tx, p.host.OrgID, &delta), is.Earlier(rows...), is
}

// planMoves updates the host's roles and generated secrets for its new view, and then its configuration change.
func (p *hostPlanner) planMoves(moves []*move) error {
	scope, was, is := p.views(moves)
	derived, err := derive(p.tx, p.host, scope.Delta, was, is)
	if err != nil {
		return err
	}

	if derived != nil {
		derived.delta.Unsent = scope.Delta.Unsent
		derived.delta.ByMachine = scope.Delta.ByMachine
		moves = append(slices.Clip(moves), derived)
	}

	if HasMachine(p.tx, p.hostID) {
		if err := p.planChange(moves); err != nil {
			return err
		}
	}

	if derived == nil {
		return nil
	}

	// Other hosts may link to what was derived.
	linked := &move{orgID: derived.orgID, rows: derived.rows, except: []string{p.hostID}}
	linked.delta.Settings = derived.delta.Settings
	if len(linked.delta.Settings) == 0 || !HasLinks(p.tx, p.host.OrgID) {
		return nil
	}

	return planMove(p.tx, linked)
}

// HasLinks reports whether any version of an organization's settings contains a link.
func HasLinks(r state.Reader, orgID string) bool {
	return slices.ContainsFunc(revision.Versions(r, orgID), func(r state.Reader) bool {
		return state.Any[model.SettingRow](r, model.LinksOf(orgID))
	})
}

// planChange queues the configuration change for some moves, or plans the host's unsent one again.
func (p *hostPlanner) planChange(moves []*move) error {
	scope, was, is := p.views(moves)
	unsent := unsentConfiguration(p.tx, p.hostID)
	isRestricted := scope.Delta.Unsent || scope.Delta.ByMachine
	if len(unsent) > 0 && !isRestricted {
		return p.replan(unsent, moves, p.retry || scope.Affects(was, is))
	}

	transition := scope.Between(was, is, p.retry)
	if err := p.recordEffects(transition); err != nil {
		return err
	}

	// The view before a deferred move is reconstructed later, and may include other writes. Finding no difference
	// therefore doesn't prove that the machine has the current version.
	if len(transition.Tasks) == 0 && moves[0].from != nil && scope.Affects(was, is) {
		transition.Compare = true
	}

	var err error
	switch {
	case len(transition.Tasks) > 0:
		err = p.queue(transition.Draft, moves)
	case len(unsent) > 0 && scope.Delta.Unsent && scope.Affects(was, is):
		// The unsent change must not deliver a value that has been replaced. It does not record these moves, because
		// their keys count as sent.
		err = p.merge(unsent, nil, was)
	}

	if err != nil || !transition.Compare {
		return err
	}

	return agents.CompareApplied(p.tx, p.hostID)
}

// queue adds a draft that carries out some moves to the host's queue.
func (p *hostPlanner) queue(draft plan.Draft, moves []*move) error {
	if unsent := unsentConfiguration(p.tx, p.hostID); len(unsent) > 0 {
		return p.replan(unsent, moves, true)
	}

	change := &model.Change{}
	if err := p.appendMoves(change, moves); err != nil {
		return err
	}

	return p.store(change, draft, moves)
}

// unsentConfiguration returns a host's configuration changes that have no order yet, the oldest first. There are
// several only for a new machine, which gets one change for each application.
func unsentConfiguration(tx *state.Tx, hostID string) (unsent []*model.Change) {
	// Don't conflict with the results of the change that the agent is working on. A concurrent write that adds a change
	// conflicts through the host's counter.
	for _, change := range agents.ByNumber(state.List[model.Change](tx.Untracked(), model.OpenChangesOf(hostID))) {
		if len(change.Moves) > 0 {
			own, _ := state.Edit[model.Change](tx, change.ID)
			unsent = append(unsent, own)
		}
	}

	return unsent
}

// replan merges a host's unsent configuration changes and some later moves into the first of those changes, which keeps
// its number. If the moves don't affect the host, they are only recorded.
func (p *hostPlanner) replan(unsent []*model.Change, moves []*move, isAffected bool) error {
	if !isAffected {
		last := unsent[len(unsent)-1]
		if err := p.appendMoves(last, moves); err != nil {
			return err
		}

		return state.Put(p.tx, last)
	}

	_, previous, _ := p.views(moves)
	return p.merge(unsent, moves, previous)
}

// merge plans the first unsent change again, from what the host was last sent to its current view. The change takes
// over the other unsent changes, and moves, which may be empty. previous is the view for which they were last planned.
func (p *hostPlanner) merge(unsent []*model.Change, moves []*move, previous revision.View) error {
	change := unsent[0]
	for _, later := range unsent[1:] {
		change.Moves = slices.Concat(change.Moves, later.Moves)
		if err := agents.DeleteUnsent(p.tx, later, model.RolloutSkipped, ""); err != nil {
			return err
		}
	}

	all, err := loadMoves(p.tx, p.host.OrgID, change.Moves)
	if err != nil {
		return err
	}

	// The planner must not mistake the old tasks for work that is under way.
	state.Delete[model.Change](p.tx, change.ID)
	if stale := p.staleInstallations(slices.Concat(all, moves), previous); stale != nil {
		moves = append(slices.Clip(moves), stale)
	}

	scope, was, is := p.views(append(all, moves...))
	scope.Delta.Unsent = false
	scope.Delta.ByMachine = false
	transition := scope.Between(was, is, p.retry)
	if err := p.recordEffects(transition); err != nil {
		return err
	}

	if err := p.replace(change, transition.Draft, moves); err != nil {
		return err
	}

	return p.refreshActions(change.OrderNum, previous, is)
}

// staleInstallations returns a move that applies some applications completely, or nil. These are the ones that an
// unsent change was about to remove, that the view has again, and that differ from the machine. While the view lacked
// them, their settings and templates may have changed without a move for this host.
func (p *hostPlanner) staleInstallations(moves []*move, previous revision.View) *move {
	_, was, is := p.views(moves)
	returned := slices.DeleteFunc(plan.ContextsByPosition(is, p.hostID), func(installed *model.ContextRow) bool {
		_, isOnMachine := state.Find[model.ContextRow](was, model.ContextOf(p.hostID, installed.AppID))
		_, wasKept := state.Find[model.ContextRow](previous, model.ContextOf(p.hostID, installed.AppID))
		return !isOnMachine || wasKept
	})

	applied, ok := state.Get[model.AppliedRow](p.tx, p.hostID)
	if len(returned) == 0 || !ok {
		return nil
	}

	stale := &move{orgID: p.host.OrgID, rows: &state.RowSet{}, isDerived: true}
	differences := plan.NotApplied(p.tx, applied)
	for _, installed := range returned {
		name := lookup.ApplicationName(is, installed.AppID)
		differs := slices.ContainsFunc(differences, func(d plan.Unapplied) bool { return d.Origin.Application == name })

		// A dry run must not reveal whether a secret differs.
		if differs || p.tx.IsDryRun() {
			stale.delta.ForcedApps = model.Union(stale.delta.ForcedApps, []string{installed.AppID})
		}
	}

	if len(stale.delta.ForcedApps) == 0 {
		return nil
	}

	return stale
}

// replace gives an unsent change new tasks, or deletes it if there are none.
func (p *hostPlanner) replace(change *model.Change, draft plan.Draft, moves []*move) error {
	if len(draft.Tasks) == 0 {
		err := agents.DeleteUnsent(p.tx, change, model.RolloutSkipped, "a later revision has undone its change")
		if err != nil {
			return err
		}

		return agents.CompareApplied(p.tx, p.hostID)
	}

	if err := p.appendMoves(change, moves); err != nil {
		return err
	}

	if err := p.store(change, draft, moves); err != nil || !draft.Compare {
		return err
	}

	return agents.CompareApplied(p.tx, p.hostID)
}

// refreshActions renders the unsent actions behind a configuration change again. They would otherwise undo it.
func (p *hostPlanner) refreshActions(after int, was, is revision.View) error {
	for _, action := range agents.ByNumber(state.List[model.Change](p.tx.Untracked(), model.OpenChangesOf(p.hostID))) {
		if action.OrderNum <= after || action.Order != "" {
			continue
		}

		action, _ = agents.EditChange(p.tx, action.ID)
		draft := plan.Refresh(was, is, action)
		err := error(nil)
		if len(draft.Tasks) == 0 {
			err = agents.DeleteUnsent(p.tx, action, model.RolloutSkipped, "its resources are no longer declared")
		} else {
			err = storeDraft(p.tx, p.host, action, draft)
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// store stores a configuration change with the tasks of a draft, and adds it to the rollouts of the deferred moves. If
// a move belongs to the transaction itself, OwnChanges returns the change too.
func (p *hostPlanner) store(change *model.Change, draft plan.Draft, moves []*move) error {
	p.bytes += draft.Size()
	if p.maxBytes != 0 && p.bytes > p.maxBytes {
		return errTooManyBytes
	}

	if change.ID == "" {
		// Without a deferred move, moves has the transaction's own.
		first := cmp.Or(moves[0].from, &model.DeferredPlan{Actor: p.tx.Actor()})
		change.Actor = first.Actor
		change.Cause = first.Cause
	}

	err := storeDraft(p.tx, p.host, change, draft)
	if model.CodeOf(err) == model.TooLarge { // a request may have ended long ago, so the change reports the error
		err = storeDraft(p.tx, p.host, change, failedDraft(draft, err))
	}

	// A change that has gained no move stays with the rollouts that it has.
	if err != nil || len(moves) == 0 {
		return err
	}

	p.change = change
	isOwn := slices.ContainsFunc(moves, func(m *move) bool { return m.isOwn(p.tx) })
	for _, m := range moves {
		if m.from == nil || (len(moves) > 1 && !m.scopeIn(p.tx).Concerns(p.hostID)) {
			continue
		}

		if ro, ok := state.Get[model.RolloutRow](p.tx, m.from.Rollout); ok {
			if err := Enlist(p.tx, ro, change.ID); err != nil {
				return err
			}
		}
	}

	p.tx.Note(plannedChange{id: change.ID, isOwn: isOwn})
	return nil
}

// isOwn reports whether the transaction itself has caused a move that no rollout has taken yet.
func (m *move) isOwn(tx *state.Tx) bool {
	if m.from == nil {
		return !m.isDerived
	}

	_, committed := state.Get[model.DeferredPlan](tx.Before(), m.from.Key())
	return !committed && m.from.Rollout == ""
}

// recordEffects stores what a transition changes besides the host's queue.
func (p *hostPlanner) recordEffects(transition plan.Transition) error {
	for id, kept := range transition.Carryovers {
		installed := &model.ContextRow{ID: id, OrgID: p.host.OrgID, HostID: p.hostID}
		if err := storeRetainedInputs(p.tx, installed, kept); err != nil {
			return err
		}
	}

	// Nobody would report the end of an uninstalled application's drift.
	for _, removed := range transition.Removed {
		for _, drift := range state.List[model.DriftRow](p.tx, model.DriftOf(p.hostID)) {
			if drift.AppID != removed.AppID {
				continue
			}

			if err := agents.Dismiss(p.tx, drift); err != nil {
				return err
			}
		}

		agents.DeleteWaivers(p.tx, p.hostID, func(res *model.HostResource) bool { return res.AppID == removed.AppID })
	}

	return nil
}

// maxMoves is how many moves a change lists before they are folded into one.
const maxMoves = 16

// appendMoves records moves in an unsent change.
func (p *hostPlanner) appendMoves(change *model.Change, moves []*move) error {
	if len(change.Moves)+len(moves) > maxMoves {
		earlier, err := loadMoves(p.tx, p.host.OrgID, change.Moves)
		if err != nil {
			return err
		}

		folded := &move{orgID: p.host.OrgID, rows: &state.RowSet{}}
		for _, m := range slices.Concat(earlier, moves) {
			folded.delta.Add(m.delta)
			for _, rows := range m.rowsFor(p.tx, p.hostID) {
				folded.rows.Merge(rows)
			}
		}

		change.Moves = nil
		moves = []*move{folded}
	}

	for _, m := range moves {
		stored, err := storeMove(p.tx, m, p.hostID)
		if err != nil {
			return err
		}

		change.Moves = append(change.Moves, stored)
	}

	return nil
}

// storeMove stores a move as it applies to one host. Hosts with the same position share the contents.
func storeMove(tx *state.Tx, m *move, hostID string) (stored model.Move, err error) {
	for _, rows := range m.rowsFor(tx, hostID) {
		digest, err := storeRows(tx, m.orgID, rows)
		if err != nil {
			return stored, err
		}

		stored.Rows = append(stored.Rows, digest)
	}

	digest := state.Cached(tx, &m.delta, func() *string { return new(string) })
	if *digest == "" {
		*digest, err = state.PutContent(tx, m.orgID, model.ToJSON(m.delta))
	}

	stored.Delta = *digest
	return stored, err
}

// storeRows stores a row set as content, once for each transaction, and returns its digest.
func storeRows(tx *state.Tx, orgID string, rows *state.RowSet) (_ string, err error) {
	digest := state.Cached(tx, rows, func() *string { return new(string) })
	if *digest == "" {
		*digest, err = state.PutList(tx, orgID, rows.Encode())
	}

	return *digest, err
}

// loadMoves reads the moves of an unsent change.
func loadMoves(r state.Reader, orgID string, stored []model.Move) (moves []*move, err error) {
	for _, s := range stored {
		m := &move{orgID: orgID, rows: &state.RowSet{}}
		moves = append(moves, m)
		if s.Installs != "" {
			m.rows.PutAbsent(state.NameOf(&model.ContextRow{ID: s.Installs}))
			continue
		}

		for _, digest := range s.Rows {
			m.rows.Merge(state.MustRowSet(r, orgID, digest))
		}

		delta, err := state.DecodedContent[model.Delta](r, orgID, s.Delta)
		if err != nil {
			return nil, fmt.Errorf("read how an unsent change was planned: %w", err)
		}

		m.delta = *delta
	}

	return moves, nil
}

// derive updates the rows that follow from a host's view: its roles, the installations that they assign, and generated
// secrets. It returns the resulting move, or nil if nothing has changed.
func derive(tx *state.Tx, host *model.HostRow, delta *model.Delta, was, is revision.View) (*move, error) {
	m := &move{orgID: host.OrgID, rows: &state.RowSet{}, isDerived: true}
	if _, listed := slices.BinarySearch(delta.HostIDs, host.ID); listed || delta.Roles {
		old, next := membershipAfter(was, is)
		if err := applyMembership(tx, is, m.rows, old, next); err != nil {
			return nil, err
		}
	}

	if err := generateSecrets(tx, is, m.rows); err != nil {
		return nil, err
	}

	names := m.rows.Names()
	if len(names) == 0 {
		return nil, nil
	}

	markDelivered(tx)
	is = revision.ViewOf(tx, host.ID) // a secret may have changed one of its layers
	m.delta = revision.DeltaOf(is.Earlier(m.rows), is, host.OrgID, names)
	return m, nil
}

// isOutdated reports whether derive would write anything for a host after a move.
func isOutdated(tx *state.Tx, m *move, hostID string) bool {
	if _, exists := state.Get[model.HostRow](tx, hostID); !exists {
		return false
	}

	is := revision.ViewOf(tx, hostID)
	if old, next := membershipAfter(is.Earlier(m.rowsFor(tx, hostID)...), is); !isSameMembership(old, next) {
		return true
	}

	lacksInstallation := func(appID string) bool {
		_, ok := state.Find[model.ContextRow](is, model.ContextOf(hostID, appID))
		return !ok
	}

	lacksSecret := func(installed *model.ContextRow) bool { return len(plan.MissingSecrets(is, installed)) > 0 }
	return slices.ContainsFunc(lookup.Membership(is, hostID).AppIDs, lacksInstallation) ||
		slices.ContainsFunc(plan.ContextsByPosition(is, hostID), lacksSecret)
}
