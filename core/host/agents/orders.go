// Package agents keeps the orchestrator's records of what agents are sent and what they report.
//
// It creates orders and executions, and records their results, drift alerts, presence, keys, and the state that an
// agent reports after a restore. The functions work on transactions. Package dispatch sends and verifies the messages.
package agents

import (
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/usage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// NextOrder creates the order for the first open change of a host. A host runs its changes one at a time, in order of
// their numbers (contract section 4.2). id is a random ID for the order, term is the leader's Raft term, and ttl is how
// long the agent has to start.
//
// It returns false if an order is already open, if the host has no agent, if the agent has not reported its state after
// a restore, or if the first open change is withheld (for example because the host is paused) or there is none.
func NextOrder(tx *state.Tx, hostID, id string, term uint64, ttl time.Duration) (*model.Order, bool, error) {
	if _, hasOpenOrder := state.Find[model.Order](tx, model.OpenOrderOf(hostID)); hasOpenOrder {
		return nil, false, nil
	}

	agent, ok := state.Find[model.Agent](tx, model.AgentOfHost(hostID))
	if !ok {
		return nil, false, nil
	}

	first := FirstOpen(tx, hostID)
	if first == nil || WithheldReason(tx, first) != "" {
		return nil, false, nil
	}

	syncRow, ok := state.Edit[model.AgentSync](tx, agent.ID)
	if !ok {
		return nil, false, model.Errorf(model.Internal, "agent %s has no sync state", agent.ID)
	}

	if syncRow.Epoch != tx.Epoch() {
		return nil, false, nil
	}

	// Orders to an agent are numbered. With the epoch and term, the number lets the agent drop outdated orders.
	syncRow.LastSequence++
	if err := state.Put(tx, syncRow); err != nil {
		return nil, false, err
	}

	isObserved := isForObservedHost(tx, first)
	if len(first.Once) > 0 && !isObserved {
		if err := claimOnceCommands(tx, first.ID); err != nil {
			return nil, false, err
		}
	}

	change, _ := state.Edit[model.Change](tx, first.ID)

	// Count each change once in the usage statistics, although it may get a second order after a restore.
	if change.Started.IsZero() {
		if err := usage.CountChange(tx, agent.OrgID); err != nil {
			return nil, false, err
		}
	}

	// An observed host runs no command, so it must not count as having run one for its role.
	if isObserved {
		change.Once = nil
	}

	// This goes first, because it records the host's baseline, which moves when the change is sent.
	if err := StartInOtherRollouts(tx, change); err != nil {
		return nil, false, err
	}

	change.Observed = isObserved
	change.Order = id
	change.Started = tx.Now()
	change.Freeze()
	if err := state.Put(tx, change); err != nil {
		return nil, false, err
	}

	o := &model.Order{
		ID:       id,
		AgentID:  agent.ID,
		HostID:   hostID,
		OrgID:    agent.OrgID,
		ChangeID: change.ID,
		Epoch:    tx.Epoch(),
		Term:     term,
		Sequence: syncRow.LastSequence,
		Issued:   tx.Now(),
		Expires:  tx.Now().Add(ttl),

		Concurrency: concurrencyOf(tx, change),
	}

	return o, true, state.Put(tx, o)
}

// FirstOpen returns the open change of a host with the lowest number.
func FirstOpen(r state.Reader, hostID string) *model.Change {
	var first *model.Change
	for _, c := range state.List[model.Change](r, model.OpenChangesOf(hostID)) {
		if first == nil || c.OrderNum < first.OrderNum {
			first = c
		}
	}

	return first
}

// OrderExpiry returns the time until which an agent may start an order. The period starts over when a suspended
// organization is resumed.
func OrderExpiry(r state.Reader, o *model.Order) time.Time {
	return o.Expires.Add(lookup.LimitStart(r, o.OrgID, o.Issued).Sub(o.Issued))
}

// ExpireOrder closes an expired order to which the agent never replied, and fails its tasks. It reports whether it
// closed the order. Orders do not expire while their organization is suspended.
func ExpireOrder(tx *state.Tx, id string) (bool, error) {
	o, ok := state.Edit[model.Order](tx, id)
	if !ok || o.Done || o.Answered || lookup.Suspended(tx, o.OrgID) {
		return false, nil
	}

	expiry := OrderExpiry(tx, o)
	if tx.Now().Before(expiry) {
		return false, nil
	}

	reason := "expired: the agent did not answer before " + expiry.UTC().Format(time.RFC3339) +
		"; retry the change once the machine is reachable"
	return true, CloseOrder(tx, o, model.OutcomeExpired, reason)
}

// RefuseOrder closes an order that cannot be sent, for instance because it is too large: its tasks fail with the
// reason. It returns false if the agent has replied or the order is closed.
func RefuseOrder(tx *state.Tx, id, reason string) (bool, error) {
	o, ok := state.Edit[model.Order](tx, id)
	if !ok || o.Done || o.Answered {
		return false, nil
	}

	return true, CloseOrder(tx, o, model.OutcomeError, reason)
}

// CloseOrder closes an order, and ends the pending tasks of its change with an outcome and an error.
func CloseOrder(tx *state.Tx, o *model.Order, outcome model.TaskOutcome, text string) error {
	o.Done = true
	if err := state.Put(tx, o); err != nil {
		return err
	}

	c, ok := EditChange(tx, o.ChangeID)
	if !ok {
		return nil
	}

	EndPending(c, outcome, text)
	if err := notify.ChangeEnded(tx, c); err != nil {
		return err
	}

	return PutChange(tx, c)
}
