package dispatch

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxDiscoveryRequest is the size limit of a request without a secret token, in bytes.
const maxDiscoveryRequest = 128 << 10

// notYetError is the reason why a machine cannot enroll yet. Unlike other refusals, it tells the machine to keep
// asking. It is empty if the machine is simply on the waiting list.
type notYetError string

func (e notYetError) Error() string { return string(e) }

// onDiscovery handles a request to join an environment from a machine that has no enrollment token. The machine gets a
// Welcome if it has been accepted, and otherwise a Refusal, which usually tells it to ask again. Anybody can send such
// a request, so nothing is committed unless a discovery rule accepts the machine.
func (d *Dispatcher) onDiscovery(ctx context.Context, l *link, discovery *model.DiscoveryRow, m bus.Delivery) error {
	if len(m.Body) > maxDiscoveryRequest {
		return fmt.Errorf("a request of %d bytes to join %s", len(m.Body), discovery.Name)
	}

	// Anybody can derive this token from the environment's name. The check only proves that the sender holds its own key.
	req, err := openEnroll(m.Body, discovery.TokenID, discovery.PublicKey)
	if err != nil {
		return err
	}

	view := d.cfg.Store.Local()
	keys, err := agents.KeysOf(view, discovery.OrgID)
	if err != nil {
		return err
	}

	// A machine only accepts a response that is signed with the organization key that it names in req.Trusted. If that is
	// not one of this organization's keys, it would reject its Welcome. Send it the public key instead of putting it on
	// the waiting list.
	if keys.SigningKeyOf(view, model.OrgPublicKeys(req.Trusted)) == nil {
		introduction, err := wire.SignIntroduction(keys.Signing, keys.Public.Generation)
		if err == nil {
			d.sendEnrollAnswer(ctx, l, req, introduction)
		}

		return err
	}

	agent, err := d.admit(ctx, discovery, req, m.Source)
	return d.answerEnroll(ctx, l, discovery.OrgID, req, agent, err)
}

// admit decides on a machine that asks to join an environment through discovery, which needs no secret token. It
// returns the machine's agent if the machine was accepted earlier, or if a discovery rule accepts it now. An undecided
// machine goes on the waiting list, where a person can accept it. A notYetError means that the machine should ask
// again, and other errors are final refusals.
func (d *Dispatcher) admit(
	ctx context.Context, discovery *model.DiscoveryRow, req wire.Enroll, from netip.Addr,
) (*model.Agent, error) {
	view := d.cfg.Store.Local()
	now := time.Now()
	if a, ok := state.Get[model.Agent](view, req.Agent); ok {
		if a.OrgID == discovery.OrgID && a.TokenID == discovery.TokenID {
			return a, nil
		}

		return nil, model.Errorf(model.Conflict,
			"this agent is enrolled elsewhere: restore its former settings, or empty its state directory")
	}

	candidate := enrollment.Candidate{
		Code:       wire.Code(req.Key),
		EnvID:      discovery.EnvID,
		Name:       req.Name,
		Address:    from,
		Since:      now,
		Seen:       now,
		Facts:      req.Facts,
		Inventory:  req.Inventory,
		AgentID:    req.Agent,
		PublicKey:  req.Key,
		SealingKey: req.SealingKey,
		Trusted:    model.OrgPublicKeys{Generation: req.Trusted.Generation, Signing: req.Trusted.Signing},
	}

	// The request comes from a stranger, so bound its size before keeping it.
	switch err := candidate.Trim(); {
	case err != nil:
		return nil, err
	case lookup.Suspended(view, discovery.OrgID):
		return nil, notYetError(orchestrate.ErrSuspended.Error())
	case !discovery.On():
		return nil, notYetError("discovery is off in this environment")
	case slices.Contains(discovery.Rejected, candidate.Code):
		return nil, notYetError("this machine was rejected")
	case req.Again:
		// With Again, a machine that was enrolled before only asks whether its agent was deleted. It was, because the lookup
		// above found none. Gone tells the machine to start over with new keys.
		return nil, model.Errorf(model.Gone, "this machine may ask to join")
	}

	// unlistedReason is empty if the machine is now on the waiting list.
	unlistedReason := d.waiting.put(view, discovery.OrgID, &candidate)
	if !candidate.MatchesRule(view) { // a rule also accepts while the list is full
		return nil, notYetError(unlistedReason)
	}

	var a *model.Agent
	err := d.cfg.Store.Update(ctx, func(tx *state.Tx) (err error) {
		a, err = enrollment.AcceptByRule(tx, candidate)
		return err
	})
	if err != nil {
		d.log.Log(ctx, d.levelFor(discovery.TokenID), "a rule could not accept a machine",
			"discovery", discovery.Name, "code", candidate.Code, "error", err)
		return nil, notYetError(unlistedReason)
	}

	return a, nil
}
