package delivery

import (
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Withdraw takes the canceled revisions of some rollouts out of a host's view, and plans its change. That change also
// finishes failed work.
func Withdraw(tx *state.Tx, host *model.HostRow, rollouts []string, finish model.FailedWork) error {
	if err := CatchUp(tx, host.ID); err != nil {
		return err
	}

	m, err := withdrawFromView(tx, host, rollouts)
	if err != nil {
		return err
	}

	p := hostPlanner{tx: tx, hostID: host.ID, finish: finish}
	if err := p.plan(m); err != nil {
		return err
	}

	return retryActions(tx, host, finish)
}

// withdrawFromView takes the canceled revisions of some rollouts out of a host's view. The caller plans the move.
func withdrawFromView(tx *state.Tx, host *model.HostRow, rollouts []string) (*move, error) {
	m := &move{orgID: host.OrgID, rows: &state.RowSet{}}
	position := &model.PositionRow{HostID: host.ID, Ahead: revision.PositionOf(tx, host.ID)}
	for _, u := range revision.Withdrawable(tx, host.OrgID) {
		if slices.Contains(rollouts, u.Rollout) {
			m.rows.Capture(revision.ViewOf(tx, host.ID), revision.RowsOf(tx, u)...)
			position.Ahead = without(position.Ahead, []string{u.Rollout})
		}
	}

	if err := state.Put(tx, position); err != nil {
		return nil, err
	}

	is := revision.ViewOf(tx, host.ID)
	m.delta = revision.DeltaOf(is.Earlier(m.rows), is, host.OrgID, m.rows.Names())
	return m, nil
}

// withdrawBeforeRemoval also withdraws the host's canceled revisions if some moves uninstall an application only
// because of them. It returns all moves to plan.
//
// Suppose that a canceled revision has moved an application to the role db, and that the host now leaves that role.
// The released state assigns the application both before and after, so nobody has asked for its removal.
func (p *hostPlanner) withdrawBeforeRemoval(moves []*move) ([]*move, error) {
	if !slices.ContainsFunc(moves, func(m *move) bool { return !m.delta.Unsent && !m.delta.ByMachine }) {
		return moves, nil
	}

	var canceled []string
	for _, u := range revision.Withdrawable(p.tx, p.host.OrgID) {
		if slices.Contains(revision.PositionOf(p.tx, p.hostID), u.Rollout) {
			canceled = append(canceled, u.Rollout)
		}
	}

	if len(canceled) == 0 {
		return moves, nil
	}

	_, was, is := p.views(moves)
	removed := without(assignedIn(was, was), assignedIn(is, was))
	ahead := without(revision.PositionOf(p.tx, p.hostID), canceled)
	withdrawn := revision.At(p.tx, p.host.OrgID, revision.TrackOfHost(p.tx, p.hostID), ahead...)
	if firstCommon(removed, assignedIn(withdrawn, was)) == "" {
		return moves, nil
	}

	m, err := withdrawFromView(p.tx, p.host, canceled)
	if err != nil {
		return nil, err
	}

	m.isDerived = true
	return append(moves, m), nil
}
