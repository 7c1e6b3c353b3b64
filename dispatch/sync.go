package dispatch

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// findOutOfSync finds the agents that must report their sync state before they get orders. After a snapshot is
// restored, the cluster may have forgotten orders that an agent has received, and the sync state lists them. A restore
// starts a new epoch, and the epoch never changes during a term, so this runs only once.
func (o *outbox) findOutOfSync() {
	view := o.d.cfg.Store.Local()
	for _, id := range state.Keys[model.Agent](view, model.AllAgents) {
		isInSync := false
		view.Guard().Run(func() { isInSync = agents.AgentInSync(view, id) })
		if !isInSync {
			o.outOfSync[id] = &attempt{wait: o.d.cfg.MinBackoff}
		}
	}

	if n := len(o.outOfSync); n > 0 {
		o.d.log.Info("agents get no orders until they have reported their sync state", "agents", n)
	}
}

// requestSyncStates asks agents which orders they have received, which is needed after a restore. The agents in due
// have just connected and are asked immediately. The others are asked when their retry time has come. It returns next,
// or the time of the next retry if that is earlier.
func (o *outbox) requestSyncStates(
	ctx context.Context, view *state.View, due map[string]bool, now, next time.Time,
) time.Time {
	request := func(id string) {
		view.Guard().Visit("request sync state", id, func() { o.requestSyncState(ctx, view, id, now) })
	}

	for id := range due {
		if a := o.outOfSync[id]; a != nil {
			a.wait = o.d.cfg.MinBackoff
			request(id)
		}
	}

	// The outbox calls this after every change, so scan all agents only when a retry is due.
	if !now.Before(o.nextSync) {
		o.nextSync = now.Add(offlineBackoffFactor * o.d.cfg.MaxBackoff)
		for id, a := range o.outOfSync {
			if !now.Before(a.next) {
				request(id)
			} else if a.next.Before(o.nextSync) {
				o.nextSync = a.next
			}
		}
	}

	return earliest(next, o.nextSync)
}

// requestSyncState sends a sync request unless the agent is in sync by now, and sets the time of the next one.
func (o *outbox) requestSyncState(ctx context.Context, view *state.View, id string, now time.Time) {
	if !o.awaitsSync(view, id) {
		return
	}

	a := o.outOfSync[id]
	again := a.wait > o.d.cfg.MinBackoff

	// An agent that is offline is asked when it connects.
	if o.d.presence.isOnline(id) {
		o.publishAsync(ctx, "sync "+id, func() { o.publishSyncRequest(ctx, view, id, again) })
	}

	a.next = now.Add(a.wait)
	a.wait = min(a.wait*2, o.d.maxBackoff(id))
	if a.next.Before(o.nextSync) {
		o.nextSync = a.next
	}
}

// awaitsSync reports whether an agent has yet to report its sync state. It forgets one that has.
func (o *outbox) awaitsSync(view *state.View, id string) bool {
	if o.outOfSync[id] != nil && agents.AgentInSync(view, id) {
		delete(o.outOfSync, id)
	}

	return o.outOfSync[id] != nil
}

func (o *outbox) publishSyncRequest(ctx context.Context, view *state.View, agentID string, again bool) {
	a, ok := state.Get[model.Agent](view, agentID)
	if !ok {
		return
	}

	log := o.d.log.With("agent", agentID)
	q := wire.SyncRequest{Agent: agentID, Epoch: view.Epoch(), Issued: view.Now(), Above: agents.KnownUpTo(view, a)}
	proof, err := o.d.proofOf(view, agentID, q.Position())
	if err != nil {
		log.Error("cannot make a sync request", "error", err)
		return
	}

	q.Proof = proof
	body, err := o.d.seal(view, a, wire.KindSyncRequest, q)
	if err != nil {
		log.Error("cannot make a sync request", "error", err)
		return
	}

	if err := o.d.sendToAgent(ctx, agentID, body, again); err != nil {
		log.Debug("sync request not published yet", "error", err)
	}
}

// onSyncState records an agent's sync state, which lists the orders (instructions to carry out a change) that the agent
// received and that the cluster may have lost in a restore. It returns the agent.
//
// Each commit records one change, and the last commit marks the agent as in sync. There is no receipt: the outbox
// repeats its request until that mark is set.
func (d *Dispatcher) onSyncState(ctx context.Context, data []byte) (*model.Agent, error) {
	var received wire.SyncState
	agent, err := d.openAgentMessage(data, wire.KindSyncState, &received)
	if err != nil {
		return nil, err
	}

	if err := received.Validate(); err != nil {
		return nil, err
	}

	reported := syncState(received)

	// RecordSyncState reports whether another commit is needed.
	for more := true; more; {
		err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error {
			var err error
			more, err = agents.RecordSyncState(tx, agent.ID, reported)
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("record the sync state of agent %s: %w", agent.ID, err)
		}
	}

	d.log.Info("agent reported its sync state", "agent", agent.ID,
		"journal", received.Journal, "highest", received.Highest,
		"orders", len(received.Orders), "complete", reported.Complete)
	return agent, nil
}

// syncState converts an agent's sync state from its wire form to the form that package agents records. The sync state
// lists the orders that the agent has received, which the cluster may have lost in a restore. On the wire, the outcome
// of each step is a single letter. Steps that have not ended are omitted.
func syncState(s wire.SyncState) agents.SyncState {
	out := agents.SyncState{
		Epoch:       s.Epoch,
		Above:       s.Above,
		Journal:     s.Journal,
		Floor:       s.Floor,
		Highest:     s.Highest,
		Complete:    s.Complete(),
		AlertsReset: s.AlertsReset,
	}

	for _, r := range s.Resources {
		out.Resources = append(out.Resources, plan.Stray{Type: r.Type, Resource: r.Resource, Origin: model.Origin(r.Origin)})
	}

	for _, held := range s.Orders {
		order := agents.HeldOrder{
			ID:           held.ID,
			ChangeID:     held.ChangeID,
			ChangeNum:    held.ChangeNum,
			ChangeDigest: held.ChangeDigest,
			Epoch:        held.Epoch,
			Term:         held.Term,
			Sequence:     held.Sequence,
			Issued:       held.Issued,
			Expires:      held.Expires,
			Done:         held.Done,
			Total:        len(held.Steps),
		}

		errorText := held.Error
		for i, letter := range []byte(held.Steps) {
			result, ended := wire.Outcome(letter).Result(i)
			if !ended {
				continue
			}

			if result.Status == wire.StatusError || result.Status == wire.StatusInterrupted ||
				result.Status == wire.StatusUndone {
				// The agent sends only one error message per order, which belongs to the first failed step.
				result.Error = errorText
				errorText = ""

				// An undone step has an error only if it reports the rollback.
				result.Remarks.UndoReport = result.Status == wire.StatusUndone && result.Error != ""
			}

			order.Steps = append(order.Steps, stepOutcome(result))
		}

		out.Orders = append(out.Orders, order)
	}

	return out
}

// mayBecomeKnown reports whether an order is missing from the state but may still be recorded from its agent's sync
// state. Replies to such an order get no receipt yet.
func (d *Dispatcher) mayBecomeKnown(agentID, orderID string) bool {
	view := d.cfg.Store.Local()
	_, known := state.Get[model.Order](view, orderID)
	return !known && !agents.AgentInSync(view, agentID)
}
