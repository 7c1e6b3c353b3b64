package dispatch

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/enrollment"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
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
func (d *Dispatcher) onDiscovery(ctx context.Context, l *link, row *model.DiscoveryRow, m bus.Delivery) error {
	if len(m.Body) > maxDiscoveryRequest {
		return fmt.Errorf("a request of %d bytes to join %s", len(m.Body), row.Name)
	}

	e, err := openEnroll(m.Body, row.TokenID, row.PublicKey)
	if err != nil {
		return err
	}

	view := d.cfg.Store.Local()
	keys, err := agents.KeysOf(view, row.OrgID)
	if err != nil {
		return err
	}

	// A machine that trusts none of the organization's keys would reject its Welcome. Send it the public key instead of
	// putting it on the waiting list.
	if keys.SigningKeyOf(view, model.OrgPublicKeys(e.Trusted)) == nil {
		answer, err := wire.SignIntroduction(keys.Signing, keys.Public.Generation)
		if err == nil {
			d.sendEnrollAnswer(ctx, l, e, answer)
		}

		return err
	}

	agent, err := d.admit(ctx, row, e, m.Source)
	return d.answerEnroll(ctx, l, row.OrgID, e, agent, err)
}

// admit decides on a machine that asks to join through discovery. It returns the machine's agent if the machine was
// accepted earlier, or if a discovery rule accepts it now. An undecided machine goes on the waiting list, where a
// person can accept it. A notYetError means that the machine should ask again, and other errors are final refusals.
func (d *Dispatcher) admit(
	ctx context.Context, row *model.DiscoveryRow, e wire.Enroll, from netip.Addr,
) (*model.Agent, error) {
	view := d.cfg.Store.Local()
	now := time.Now()
	if a, ok := state.Get[model.Agent](view, e.Agent); ok {
		if a.OrgID == row.OrgID && a.TokenID == row.TokenID {
			return a, nil
		}

		return nil, model.Errorf(model.Conflict,
			"this agent is enrolled elsewhere: restore its former settings, or empty its state directory")
	}

	c := enrollment.Candidate{
		Code:       wire.Code(e.Key),
		EnvID:      row.EnvID,
		Name:       e.Name,
		Address:    from,
		Since:      now,
		Seen:       now,
		Facts:      e.Facts,
		Inventory:  e.Inventory,
		AgentID:    e.Agent,
		PublicKey:  e.Key,
		SealingKey: e.SealingKey,
		Trusted:    model.OrgPublicKeys{Generation: e.Trusted.Generation, Signing: e.Trusted.Signing},
	}

	switch err := c.Trim(); {
	case err != nil:
		return nil, err
	case lookup.Suspended(view, row.OrgID):
		return nil, notYetError(orchestrate.ErrSuspended.Error())
	case !row.On():
		return nil, notYetError("discovery is off in this environment")
	case slices.Contains(row.Rejected, c.Code):
		return nil, notYetError("this machine was rejected")
	case e.Again:
		// The machine only asks whether its old agent was deleted. Gone tells it to start over with new keys.
		return nil, model.Errorf(model.Gone, "this machine may ask to join")
	}

	full := d.waiting.put(view, row.OrgID, &c)
	if !c.MatchesRule(view) { // a rule also accepts while the list is full
		return nil, notYetError(full)
	}

	var a *model.Agent
	err := d.cfg.Store.Update(ctx, func(tx *state.Tx) (err error) {
		a, err = enrollment.AcceptByRule(tx, c)
		return err
	})
	if err != nil {
		d.log.Log(ctx, d.levelFor(row.TokenID), "a rule could not accept a machine",
			"discovery", row.Name, "code", c.Code, "error", err)
		return nil, notYetError(full)
	}

	return a, nil
}
