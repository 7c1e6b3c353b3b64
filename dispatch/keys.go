package dispatch

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// foreignKeyProblem is shown for an agent that would refuse every order.
const foreignKeyProblem = "it trusts a key of the organization that this cluster cannot derive, " +
	"as after a restore without the newest cluster key: " +
	"restore with the newest exported keys, or run muster agent reenroll"

// orchestratorFor returns the leader's end of the messages with an agent, without the organization's keys.
func (d *Dispatcher) orchestratorFor(a *model.Agent) wire.Orchestrator {
	o := wire.Orchestrator{AgentID: a.ID, AgentKey: a.PublicKey, AgentSealingKey: a.SealingKey}

	// A machine that is enrolling has no id, and must not take up memory.
	if a.ID != "" {
		keys, _ := d.messageKeys.LoadOrStore(a.ID, &wire.MessageKeys{})
		o.MessageKeys = keys.(*wire.MessageKeys)
	}

	return o
}

// seal signs and encrypts a message for an agent. If the agent still trusts earlier keys of its organization, the
// message includes a succession: the current keys, signed with the key that the agent trusts.
func (d *Dispatcher) seal(r state.Reader, a *model.Agent, kind wire.Kind, body any) ([]byte, error) {
	k, err := agents.KeysOf(r, a.OrgID)
	if err != nil {
		return nil, err
	}

	o := d.orchestratorFor(a)
	o.Key = k.Signing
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
func (d *Dispatcher) sealFor(r state.Reader, agentID string, kind wire.Kind, body any) ([]byte, error) {
	a, ok := state.Get[model.Agent](r, agentID)
	if !ok {
		return nil, model.Errorf(model.NotFound, "agent %s was deleted", agentID)
	}

	return d.seal(r, a, kind, body)
}

// agentOf returns the agent that a message claims to come from. It does not verify the claim.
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

// openAgentMessage decrypts a message, verifies it with the key of the agent that it names, decodes it and returns the
// agent. The signature identifies the sender, not the AMQP login: the bus is not trusted.
func (d *Dispatcher) openAgentMessage(data []byte, kind wire.Kind, into any) (*model.Agent, error) {
	view := d.cfg.Store.Local()
	a, err := agentOf(view, data)
	if err != nil {
		return nil, err
	}

	o := d.orchestratorFor(a)
	o.SealingKeys, err = agents.SealingKeysOf(view, a.OrgID)
	if err != nil {
		return nil, fmt.Errorf("%s of agent %s: %w", kind, a.ID, err)
	}

	if err := o.Open(data, kind, into); err != nil {
		return nil, fmt.Errorf("%s of agent %s: %w", kind, a.ID, err)
	}

	return a, nil
}

// reportedKeys are the keys that an agent uses, according to a heartbeat.
type reportedKeys struct {
	wire.KeyStatus
	signing ed25519.PublicKey // signed the heartbeat: the recorded key or a successor
}

// busCA returns the CA of the hubs once it was rotated, and the zero value before that.
func (d *Dispatcher) busCA(r state.Reader) model.BusCA {
	if d.cfg.BusCA != nil {
		if ca := d.cfg.BusCA(r); len(ca.Replaced) > 0 {
			return ca
		}
	}

	return model.BusCA{}
}

// knownPin returns the value to record for the CA that an agent pins: pin itself if it is the current CA, and ""
// otherwise.
func knownPin(ca model.BusCA, pin string) string {
	if pin != ca.Pin {
		return ""
	}

	return pin
}

// exchangeKeys compares the keys that an agent reports in a heartbeat with the state. If they differ, or the agent
// should replace a key, it starts confirmKeys in the background. Running this for every heartbeat is how both sides
// agree again after a key rotation, a lost message or a restore.
//
// It returns a problem to show for the agent if its keys are unusable, and "" otherwise.
func (d *Dispatcher) exchangeKeys(
	ctx context.Context, l *link, agent *model.Agent, reported reportedKeys,
) (problem string) {
	view := d.cfg.Store.Local()

	// These are the organization's public keys as the agent knows them.
	trusted := model.OrgPublicKeys(reported.Organization)
	orgKey, ok := state.Get[model.OrgKey](view, agent.OrgID)
	if !ok || reported.isUpToDate(agent, orgKey, d.busCA(view)) {
		return ""
	}

	// Sealing keys are the ones that messages are encrypted with. Check that the agent's own and its copy of the
	// organization's are well formed.
	if wire.CheckSealingKey(reported.Sealing.Public) != nil || len(trusted.Sealing) != len(orgKey.Public.Sealing) {
		return "its keys are damaged: run muster agent reenroll"
	}

	// The agent only accepts new organization keys in a message that is signed with the key that it trusts now, which may
	// be from before a rotation. SigningKeyOf derives that private key from the organization's stored secrets. If it
	// returns nil, the key is not this organization's, and the agent would reject anything that we send.
	if k, err := agents.KeysOf(view, agent.OrgID); err != nil || k.SigningKeyOf(view, trusted) == nil {
		return foreignKeyProblem
	}

	// If two machines run this agent, each would keep replacing the other's key.
	if d.isCopied(view, agent.ID) {
		return ""
	}

	// confirmKeys waits for a commit, so run it in the agent's work queue instead of delaying other heartbeats. The 0 is
	// the size of the message in bytes, of which there is none to hold. If the queue is full, the work is dropped and the
	// next heartbeat tries again.
	d.work.add(ctx, sender{agent.OrgID, agent.ID}, agent.ID, 0, func(done func()) {
		defer done()
		if err := d.confirmKeys(ctx, l, agent, reported); err != nil {
			d.log.Debug("keys not exchanged; the next heartbeat has them again", "agent", agent.ID, "error", err)
		}
	})

	return ""
}

// isUpToDate reports whether the agent uses the current keys and CA, the state records that, and no key is due for
// replacement.
func (k reportedKeys) isUpToDate(a *model.Agent, orgKey *model.OrgKey, ca model.BusCA) bool {
	trusted := model.OrgPublicKeys(k.Organization)
	orgKeysCurrent := trusted.Equal(orgKey.Public) && trusted.Equal(a.OrgKeys)
	sealingKeyCurrent := bytes.Equal(k.Sealing.Public, a.SealingKey) && !k.Unconfirmed
	signingKeyCurrent := bytes.Equal(k.signing, a.PublicKey) && !agents.KeyIsDue(orgKey, a)
	caCurrent := a.CA == knownPin(ca, k.CA) && !slices.Contains(ca.Replaced, k.CA)
	return orgKeysCurrent && sealingKeyCurrent && signingKeyCurrent && caCurrent
}

// confirmKeys commits the keys that an agent reported in a heartbeat, and responds with the sealing (encryption) key
// that is now recorded. The response also tells the agent if it should replace its signing key or pin a new CA for the
// bus.
//
// from is the agent's row as it was when the heartbeat was verified. If the signing key has been replaced in the
// meantime, that verification no longer counts and nothing is recorded.
func (d *Dispatcher) confirmKeys(ctx context.Context, l *link, from *model.Agent, reported reportedKeys) error {
	err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		if current, ok := state.Get[model.Agent](tx, from.ID); ok && !bytes.Equal(current.PublicKey, from.PublicKey) {
			return errors.New("the agent's signing key was replaced meanwhile")
		}

		return errors.Join(
			agents.RecordKeys(tx, from.ID, model.OrgPublicKeys(reported.Organization),
				reported.Sealing.Public, reported.Sealing.Serial),
			agents.RecordAgentKey(tx, from.ID, from.PublicKey, reported.signing),
			agents.RecordCA(tx, from.ID, knownPin(d.busCA(tx), reported.CA)))
	})
	if err != nil {
		return err
	}

	view := d.cfg.Store.Local()
	agent, ok := state.Get[model.Agent](view, from.ID)

	// The agent was deleted in the meantime.
	if !ok {
		return nil
	}

	response := wire.KeyAnswer{SealingKey: wire.SealingKey{Public: agent.SealingKey, Serial: agent.SealingSerial}}
	if org, ok := state.Get[model.OrgKey](view, agent.OrgID); ok && agents.KeyIsDue(org, agent) {
		// Naming the key to replace makes a replay of this message harmless.
		response.Replace = agent.PublicKey
	}

	if ca := d.busCA(view); slices.Contains(ca.Replaced, reported.CA) {
		response.OldCA = reported.CA
		response.NewCA = ca.Cert
	}

	receiver := *agent
	receiver.SealingKey = reported.Sealing.Public // an agent whose disk was rolled back lacks the recorded key
	body, err := d.seal(view, &receiver, wire.KindSealingKey, response)
	if err != nil {
		return err
	}

	// The agent may have dropped an order that it could not decrypt, so send that again.
	defer d.wakeOutbox(agent.ID)
	return l.publish(ctx, agent.ID, body)
}
