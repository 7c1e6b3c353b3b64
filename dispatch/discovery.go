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

// notYetError is why a machine is not enrolled yet. The machine asks again.
type notYetError string

func (e notYetError) Error() string { return string(e) }

// onDiscovery answers a machine without a token. Unless a rule accepts the machine, it commits nothing.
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

	if keys.SigningKeyOf(view, model.OrgPublicKeys(e.Trusted)) == nil { // it would refuse its Welcome, so it is not listed
		answer, err := wire.SignIntroduction(keys.Signing, keys.Public.Generation)
		if err == nil {
			d.sendEnrollAnswer(ctx, l, e, answer)
		}

		return err
	}

	agent, err := d.admit(ctx, row, e, m.Source)
	return d.answerEnroll(ctx, l, row.OrgID, e, agent, err)
}

// admit returns the agent of a machine that was accepted, or why it is not. It puts an undecided machine on the waiting
// list.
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
