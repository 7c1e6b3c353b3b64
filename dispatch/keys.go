package dispatch

import (
	"bytes"
	"context"
	"fmt"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/state"
)

// foreignKeyProblem is shown for an agent that would refuse every order.
const foreignKeyProblem = "it trusts a key of the organization that this cluster cannot derive, as after a restore without the newest cluster key: " +
	"restore with the newest exported keys, or run muster machine reenrol"

// seal returns a signed and encrypted message for an agent.
func seal(r state.Reader, a *model.Agent, kind wire.Kind, body any) ([]byte, error) {
	k, err := agents.KeysOf(r, a.OrgID)
	if err != nil {
		return nil, err
	}
	o := wire.Orchestrator{Key: k.Signing, AgentKey: a.PublicKey, AgentSealingKey: a.SealingKey}
	if !a.OrgKeys.Equal(k.Public) {
		if earlier := k.SigningKeyOf(r, a.OrgKeys); earlier != nil {
			o.Succession, err = wire.SignSuccession(earlier, wire.OrganizationKeys(k.Public))
		}
	}
	if err != nil {
		return nil, err
	}
	return o.Seal(kind, body)
}

// sealFor is seal for the agent with an id.
func sealFor(r state.Reader, agentID string, kind wire.Kind, body any) ([]byte, error) {
	a, ok := state.Get[model.Agent](r, agentID)
	if !ok {
		return nil, model.Errorf(model.NotFound, "agent %s was deleted", agentID)
	}
	return seal(r, a, kind, body)
}

// agentOf returns the agent that a message names. Nothing is verified.
func agentOf(r state.Reader, data []byte) (*model.Agent, error) {
	id, err := wire.PeekKeyID(data)
	if err != nil {
		return nil, err
	}
	a, ok := state.Get[model.Agent](r, id)
	if !ok {
		return nil, fmt.Errorf("a message from an unknown agent %.40q", id)
	}
	return a, nil
}

// openAgentMessage decrypts a message, verifies it with the key of the agent that it names, decodes it and returns the agent. The
// signature identifies the sender, not the AMQP login: the bus is not trusted.
func (d *Dispatcher) openAgentMessage(data []byte, kind wire.Kind, into any) (*model.Agent, error) {
	view := d.cfg.Store.Local()
	a, err := agentOf(view, data)
	if err != nil {
		return nil, err
	}
	keys, err := agents.SealingKeysOf(view, a.OrgID)
	if err == nil {
		err = wire.Orchestrator{SealingKeys: keys, AgentKey: a.PublicKey}.Open(data, kind, into)
	}
	if err != nil {
		return nil, fmt.Errorf("%s of agent %s: %w", kind, a.ID, err)
	}
	return a, nil
}

// exchangeKeys compares the keys in a heartbeat with those in the state. If they differ, it records the agent's keys and sends it
// those of the organization, in the background. It returns a problem if the agent trusts none of the organization's keys.
func (d *Dispatcher) exchangeKeys(ctx context.Context, l *link, a *model.Agent, has wire.KeyStatus) (problem string) {
	view, trusted := d.cfg.Store.Local(), model.OrgPublicKeys(has.Organization)
	row, ok := state.Get[model.OrgKey](view, a.OrgID)
	if !ok || trusted.Equal(row.Public) && trusted.Equal(a.OrgKeys) && bytes.Equal(has.Sealing.Public, a.SealingKey) && !has.Unconfirmed {
		return ""
	}
	if wire.CheckSealingKey(has.Sealing.Public) != nil || len(trusted.Sealing) != len(row.Public.Sealing) {
		return "its keys are damaged: run muster machine reenrol"
	}
	if k, err := agents.KeysOf(view, a.OrgID); err != nil || k.SigningKeyOf(view, trusted) == nil {
		return foreignKeyProblem
	}
	if d.isCopied(view, a.ID) { // each machine would replace the key of the other
		return ""
	}
	d.work.add(ctx, sender{a.OrgID, a.ID}, a.ID, 0, func(done func()) {
		defer done()
		if err := d.confirmKeys(ctx, l, a.ID, has); err != nil {
			d.log.Debug("keys not exchanged; the next heartbeat has them again", "agent", a.ID, "error", err)
		}
	})
	return ""
}

func (d *Dispatcher) confirmKeys(ctx context.Context, l *link, agentID string, has wire.KeyStatus) error {
	err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		return agents.RecordKeys(tx, agentID, model.OrgPublicKeys(has.Organization), has.Sealing.Public, has.Sealing.Serial)
	})
	if err != nil {
		return err
	}
	view := d.cfg.Store.Local()
	a, ok := state.Get[model.Agent](view, agentID)
	if !ok {
		return nil
	}
	receiver := *a
	receiver.SealingKey = has.Sealing.Public // an agent whose disk was rolled back lacks the recorded key
	body, err := seal(view, &receiver, wire.KindSealingKey, wire.SealingKey{Public: a.SealingKey, Serial: a.SealingSerial})
	if err != nil {
		return err
	}
	defer d.wakeOutbox(agentID) // it may have dropped an order
	return l.publish(ctx, agentID, body)
}
