package dispatch

import (
	"crypto/hmac"
	"encoding/base64"
	"fmt"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// proofOf returns the proof that this cluster has issued a position to an agent. It includes the enrollment, because
// sequence numbers start again with each one.
func (d *Dispatcher) proofOf(r state.Reader, agentID string, p wire.Position) (string, error) {
	agent, ok := state.Get[model.Agent](r, agentID)
	if !ok {
		return "", fmt.Errorf("agent %s does not exist", agentID)
	}

	code, err := d.cfg.Authenticate(r, fmt.Sprintf("position %s %s %d %d %d %s",
		agent.OrgID, agent.ID, agent.Enrolled.UnixNano(), p.Epoch, p.Sequence, p.Order))
	return base64.RawStdEncoding.EncodeToString(code), err
}

// checkPosition starts a new epoch if an agent has accepted an order or a sync request that the state doesn't know.
// That happens when the nodes were started on older copies of their data directories. The new epoch has the same
// effects as a restore: every agent reports what it has done, and open rollouts are paused.
func (d *Dispatcher) checkPosition(agent *model.Agent, p wire.Position) {
	view := d.cfg.Store.Local()
	if !isAhead(view, agent, p) {
		return
	}

	// A new epoch affects every organization, so the word of one machine is not enough.
	proof, err := d.proofOf(view, agent.ID, p)
	if err != nil || !hmac.Equal([]byte(proof), []byte(p.Proof)) {
		return
	}

	d.log.Error("the cluster has forgotten an order that an agent has received: it runs on an older copy of its data",
		"agent", agent.ID, "epoch", p.Epoch, "sequence", p.Sequence)
	d.cfg.RequestEpoch(p.Epoch)
}

// isAhead reports whether an agent's position is missing from the state. An agent in an earlier epoch is asked for its
// sync state anyway.
func isAhead(r state.Reader, agent *model.Agent, p wire.Position) bool {
	if p.Epoch != r.Epoch() {
		return p.Epoch > r.Epoch()
	}

	if syncRow, ok := state.Get[model.AgentSync](r, agent.ID); ok && p.Sequence > syncRow.LastSequence {
		return true
	}

	// The cluster may have used the sequence number again before it heard from the agent.
	order, ok := state.Find[model.Order](r, model.OpenOrderOf(agent.HostID))
	return ok && order.AgentID == agent.ID && order.Sequence == p.Sequence && order.ID != p.Order
}
