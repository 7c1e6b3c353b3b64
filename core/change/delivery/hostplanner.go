package delivery

import (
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
	finish   model.FailedWork // the failed work to finish too
	maxBytes int              // if not 0, a larger draft fails with errTooManyBytes
	obstacle error            // if not nil, the reason why no application can follow a machine's report

	later  []*state.RowSet // the earlier rows of the moves that are planned after the current ones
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

// NextOrder is like agents.NextOrder, but first plans the host's next change again if it is outdated. It may have a
// value that a deferred plan is about to replace, or disagree with what has become of failed work. It creates no order
// for a change that has AwaitedReturns.
func NextOrder(tx *state.Tx, hostID, id string, term uint64, ttl time.Duration) (*model.Order, bool, error) {
	r := tx.Untracked()
	first := nextToReplan(r, hostID)
	if first != nil && len(document.UpcomingPlans(r, first.OrgID, hostID)) > 0 {
		if err := CatchUp(tx, hostID); err != nil {
			return nil, false, err
		}

		first = nextToReplan(r, hostID)
	}

	if first != nil && disagreesWithFailedWork(r, first) {
		if err := replanUnsent(tx, first); err != nil {
			return nil, false, err
		}

		// If nothing is left of it, the change behind it needs the same check.
		if _, exists := state.Get[model.Change](tx, first.ID); !exists {
			return NextOrder(tx, hostID, id, term, ttl)
		}
	}

	if err := holdForReturns(tx, hostID); err != nil {
		return nil, false, err
	}

	if err := blockBehindOnce(tx, hostID); err != nil {
		return nil, false, err
	}

	return agents.NextOrder(tx, hostID, id, term, ttl)
}

// blockBehindOnce applies plan.BlockBehindOnce to the change that a host is about to be sent. The change fails instead
// of waiting, because the retry that a person asks for is queued behind it.
func blockBehindOnce(tx *state.Tx, hostID string) error {
	r := tx.Untracked()
	if !state.Any[model.Change](r, model.FailedChangesOf(hostID)) {
		return nil
	}

	first := nextToReplan(r, hostID)
	if first == nil || agents.WithheldReason(r, first) != "" {
		return nil
	}

	change, _ := agents.EditChange(tx, first.ID) // it was just read
	if !plan.BlockBehindOnce(revision.ViewOf(r, hostID), change) {
		return nil
	}

	return agents.CreateChange(tx, change)
}

// disagreesWithFailedWork reports whether an unsent change would be different if it were planned with what is now known
// about its host's failures.
func disagreesWithFailedWork(r state.Reader, change *model.Change) bool {
	if plan.OverlooksFailedRemoval(r, change) || removesAwaited(r, change) {
		return true
	}

	if !state.Any[model.Change](r, model.FailedChangesOf(change.HostID)) {
		return false
	}

	host, _ := state.Get[model.HostRow](r, change.HostID) // its changes are deleted with it
	return plan.OverlooksFailure(revision.ViewOf(r, host.ID), host, change, awaitedApplications(r, host))
}

// nextToReplan returns a host's first open change if that can still be planned again, or nil.
func nextToReplan(r state.Reader, hostID string) *model.Change {
	first := agents.FirstOpen(r, hostID)
	if first == nil || (!first.IsUnsentConfiguration() && !first.IsUnsentRetry()) {
		return nil
	}

	return first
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

	moves = slices.DeleteFunc(moves, func(m *move) bool { return m.rowsFor(p.tx, p.hostID) == nil })
	if moves, err = p.withdrawBeforeRemoval(moves); err != nil {
		return err
	}

	for len(moves) > 0 {
		// A move that sends nothing, or that must release nothing, is planned alone. The moves after it are hidden
		// meanwhile, or they would share its restriction.
		count := len(moves)
		if i := slices.IndexFunc(moves, func(m *move) bool { return m.delta.Unsent || m.delta.ByMachine }); i >= 0 {
			count = max(i, 1)
		}

		p.later = nil
		for _, m := range moves[count:] {
			p.later = append(p.later, m.rowsFor(p.tx, p.hostID)...)
		}

		if err := p.planMoves(moves[:count]); err != nil {
			return err
		}

		moves = moves[count:]
	}

	return nil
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

	return moves, markPlanned(p.tx, p.host, plans[len(plans)-1].Sequence)
}

// views returns the scope of several moves, and the host's views before and after all of them.
func (p *hostPlanner) views(moves []*move) (scope *plan.Scope, was, is revision.View) {
	delta := moves[0].delta
	var rows []*state.RowSet
	for _, m := range moves {
		delta.Add(m.delta)
		rows = append(rows, m.rowsFor(p.tx, p.hostID)...)
	}

	is = revision.ViewOf(p.tx, p.hostID).Earlier(p.later...)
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
		if err := p.reconcile(moves); err != nil {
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

// unsentConfiguration returns a host's configuration changes that have no order yet, the oldest first. There are
// several only for a new machine, which gets one change for each application.
func unsentConfiguration(tx *state.Tx, hostID string) []*model.Change {
	return editOpenChanges(tx, hostID, (*model.Change).IsUnsentConfiguration)
}

// unsentRetries returns a host's retries that have no order yet, the oldest first.
func unsentRetries(tx *state.Tx, hostID string) []*model.Change {
	return editOpenChanges(tx, hostID, (*model.Change).IsUnsentRetry)
}

// editOpenChanges returns copies of the selected open changes of a host, the oldest first.
func editOpenChanges(tx *state.Tx, hostID string, isSelected func(*model.Change) bool) (unsent []*model.Change) {
	// Don't conflict with the results of the change that the agent is working on. A concurrent write that adds a change
	// conflicts through the host's counter.
	for _, change := range agents.ByNumber(state.List[model.Change](tx.Untracked(), model.OpenChangesOf(hostID))) {
		if isSelected(change) {
			own, _ := state.Edit[model.Change](tx, change.ID)
			unsent = append(unsent, own)
		}
	}

	return unsent
}

// refreshActions renders the unsent actions behind a configuration change again. They would otherwise undo it.
func (p *hostPlanner) refreshActions(after int, was, is revision.View) error {
	for _, action := range agents.ByNumber(state.List[model.Change](p.tx.Untracked(), model.OpenChangesOf(p.hostID))) {
		if action.OrderNum <= after || action.Order != "" {
			continue
		}

		action, _ = agents.EditChange(p.tx, action.ID)
		state.Delete[model.Change](p.tx, action.ID)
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
		change.Actor = p.tx.Actor()
		if len(moves) > 0 && moves[0].from != nil {
			change.Actor = moves[0].from.Actor
			change.Cause = moves[0].from.Cause
		}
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
		_, ok := state.Find[model.InstallationRow](is, model.InstallationOf(hostID, appID))
		return !ok
	}

	lacksSecret := func(installed *model.InstallationRow) bool { return len(plan.MissingSecrets(is, installed)) > 0 }
	return slices.ContainsFunc(lookup.Membership(is, hostID).AppIDs, lacksInstallation) ||
		slices.ContainsFunc(plan.InstallationsByPosition(is, hostID), lacksSecret)
}
