package gate

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// appliesOf returns an actor's requests for the same site or hotfix as apply, the newest first.
func appliesOf(r state.Reader, orgID string, actor model.Actor, apply model.StoredApply) []*model.StoredRequestRow {
	return slices.DeleteFunc(List(r, orgID), func(row *model.StoredRequestRow) bool {
		return row.Actor != actor || row.Apply.Site != apply.Site || row.Apply.Hotfix != apply.Hotfix
	})
}

// FindApply returns the open request that already covers the apply in row, or nil. If that apply has no repairs, a
// request with the same edits covers it whatever else it repairs. FindApply returns a Conflict error if the same apply
// was rejected, or a timer would ask again every minute.
func FindApply(r state.Reader, row model.StoredRequestRow, hasRepairs bool) (*model.StoredRequestRow, error) {
	for _, other := range appliesOf(r, row.OrgID, row.Actor, row.Apply) {
		switch current, why := StateOf(r, other); {
		case other.Apply != row.Apply:
		case current == model.RequestRejected:
			return nil, model.Errorf(model.Conflict, "request %s for the same apply was rejected (%s); nothing was done: "+
				"to ask again, make a new commit or pass another --message", other.ID, why)
		case current.Open() && (!hasRepairs || other.Write.Plan == row.Write.Plan):
			return other, nil
		}
	}

	return nil, nil
}

// WithdrawApplies ends an actor's requests for the same site or hotfix as apply, if they are waiting for approval.
func WithdrawApplies(tx *state.Tx, orgID string, actor model.Actor, apply model.StoredApply) error {
	for _, other := range appliesOf(tx, orgID, actor, apply) {
		if current, _ := StateOf(tx, other); current != model.RequestWaiting {
			continue
		}

		if _, err := End(tx, other.Key(), model.RequestWithdrawn, "a newer apply of the site has replaced it"); err != nil {
			return err
		}
	}

	return nil
}
