package delivery

import (
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxListedHosts is how many hosts that join or leave roles a deferred plan lists.
const maxListedHosts = 1000

// deferPlan stores a move that affects too many hosts to plan in one commit. The leader's Planner queues the resulting
// changes later.
func deferPlan(tx *state.Tx, m *move) (err error) {
	counter, ok := state.Edit[model.DeferredCounter](tx, m.orgID)
	if !ok {
		counter = &model.DeferredCounter{OrgID: m.orgID}
	}

	counter.Last++
	if err := state.Put(tx, counter); err != nil {
		return err
	}

	deferred := &model.DeferredPlan{
		OrgID:       m.orgID,
		Sequence:    counter.Last,
		Created:     tx.Now(),
		Actor:       tx.Actor(),
		Description: m.describe(tx.Untracked()),
		Delta:       m.delta,
		Ahead:       map[string]string{},
		Released:    m.released,
		Except:      m.except,
		PerTrack:    m.perTrack,
		Track:       m.track,
	}

	if deferred.Rows, err = storeRows(tx, m.orgID, m.rows); err != nil {
		return err
	}

	for id, rows := range m.ahead {
		if deferred.Ahead[id], err = storeRows(tx, m.orgID, rows); err != nil {
			return err
		}
	}

	// The list only tells which hosts to show as updating. It is read untracked and may be stale, so the Planner finds the
	// hosts again.
	if m.delta.Roles {
		state.Admit(tx, m.orgID)
		outdated := outdatedHosts(tx.Untracked(), m)
		deferred.Delta.AllHosts = len(outdated) > maxListedHosts
		if !deferred.Delta.AllHosts {
			deferred.Delta.HostIDs = model.Union(m.delta.HostIDs, outdated)
		}
	}

	deferred.Hosts = affectedHosts(tx, deferred)
	return state.Put(tx, deferred)
}

// deferredMove returns the move that a deferred plan has stored. Within a transaction, all hosts share it.
func deferredMove(r state.Reader, p *model.DeferredPlan) *move {
	return state.Cached(r, p, func() *move {
		m := &move{
			orgID:    p.OrgID,
			delta:    p.Delta,
			released: p.Released,
			except:   p.Except,
			from:     p,
			perTrack: p.PerTrack,
			track:    p.Track,
			rows:     state.MustRowSet(r, p.OrgID, p.Rows),
			ahead:    map[string]*state.RowSet{},
		}
		for id, digest := range p.Ahead {
			m.ahead[id] = state.MustRowSet(r, p.OrgID, digest)
		}

		return m
	})
}

// deferredHosts returns the sorted IDs of the hosts that a deferred plan may affect.
func deferredHosts(r state.Reader, p *model.DeferredPlan) []string {
	m := deferredMove(r, p)
	hosts := plan.DeferredScope(r, p).Hosts()
	if p.Delta.Roles {
		hosts = model.Union(hosts, outdatedHosts(r, m))
	}

	return slices.DeleteFunc(hosts, func(id string) bool { return m.rowsFor(r, id) == nil })
}

// affectedBy returns the hosts with a machine whose desired state a deferred plan really changes. It renders nothing.
func affectedBy(r state.Reader, p *model.DeferredPlan) []string {
	m := deferredMove(r, p)
	scope := plan.DeferredScope(r, p)
	return slices.DeleteFunc(deferredHosts(r, p), func(id string) bool {
		if !HasMachine(r, id) {
			return true
		}

		is := revision.ViewOf(r, id)
		was := is.Earlier(m.rowsFor(r, id)...)
		if scope.Affects(was, is) {
			return false
		}

		return isSameMembership(membershipAfter(was, is))
	})
}

// failedDraft returns a draft whose only task fails with the reason why the change could not be planned.
func failedDraft(d plan.Draft, err error) plan.Draft {
	t := model.Task{
		Description: d.Description,
		Verb:        plan.VerbApply,
		Fail:        agents.Truncate(err.Error(), agents.MaxError),
		Type:        d.Tasks[0].Type,
		Resource:    d.Tasks[0].Resource,
		Origin:      d.Tasks[0].Origin,
		Secret:      len(d.Secrets) > 0,
	}
	return plan.Draft{Description: d.Description, Tasks: []model.Task{t}, Secrets: d.Secrets, Removals: d.Removals}
}

// markPlanned records that a host has received its changes from all deferred plans up to a sequence number.
func markPlanned(tx *state.Tx, host *model.HostRow, sequence uint64) error {
	c := agents.EditCounter(tx, host.OrgID, host.ID)
	if c.Planned >= sequence {
		return nil
	}

	c.Planned = sequence
	return state.Put(tx, c)
}

// storeRows stores a row set as content, once for each transaction, and returns its digest.
func storeRows(tx *state.Tx, orgID string, rows *state.RowSet) (_ string, err error) {
	digest := state.Cached(tx, rows, func() *string { return new(string) })
	if *digest == "" {
		*digest, err = state.PutList(tx, orgID, rows.Encode())
	}

	return *digest, err
}
