package api

import (
	"context"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxAskedMachines is for how many machines a dry run asks their platforms. The leader checks every machine again
// before it acts.
const maxAskedMachines = 20

// planMachines returns what a dry run would do to machines, with the power state of the servers that it would reset or
// turn off. For a site, it returns a Conflict error if a platform would refuse. It then completes the destructions in
// tx, so that the rest of the plan shows their consequences.
func planMachines(c *call, tx *state.Tx, at scope) ([]model.PlanMachine, error) {
	if at.org == nil {
		return nil, nil
	}

	effects := machines.Effects(tx, at.mayRead, c.srv.cfg.Machines.Driver)

	// With a blindfold, a platform would receive masks instead of credentials.
	if c.srv.cfg.Platforms != nil && !resolve.IsBlindfolded(tx) {
		if err := askAboutMachines(c, tx, at, effects[:min(len(effects), maxAskedMachines)]); err != nil {
			return nil, err
		}
	}

	return effects, machines.AssumeDestroyed(tx)
}

// askAboutMachines is the part of planMachines that contacts platforms. It modifies effects.
func askAboutMachines(c *call, tx *state.Tx, at scope, effects []model.PlanMachine) error {
	ctx, cancel := context.WithTimeout(c.req.Context(), min(driverTimeout, c.srv.cfg.Timeout/3))
	defer cancel()

	for i, effect := range effects {
		if ctx.Err() != nil {
			break
		}

		// Nobody has reviewed the edits of a dry run, and no audit record would show where they have sent a secret.
		if !c.srv.cfg.Platforms.UsesStoredSettings(tx, at.org.ID, effect.HostID) {
			effects[i].Effect += "; not checked, because its settings are new"
			continue
		}

		// A request for one machine has asked in its prepare step, where a site's platforms don't exist yet. The check
		// of a rebuilt machine would find its predecessor in the way.
		if c.site != "" && !machines.IsRebuilt(tx, effect.HostID) {
			c.releaseCPUSlot()
			err := c.srv.cfg.Platforms.Check(ctx, tx, effect.HostID, c.releaseCPUSlot)
			if err != nil && model.CodeOf(err) == model.Conflict {
				return model.Errorf(model.Conflict, "machine %s: %v; nothing was done", effect.Host, err)
			}
		}

		if !effect.UsesBMC {
			continue
		}

		c.releaseCPUSlot()
		isOn, err := c.srv.cfg.Platforms.IsOn(ctx, tx, at.org.ID, effect.HostID)
		switch {
		case err != nil: // the effect already says what happens in either state
		case !isOn:
			effects[i].Effect += "; this server is off"
		case effect.Action == model.ActionCreate:
			effects[i].Effect += "; this server is on and will be reset"
		default:
			effects[i].Effect += "; this server is on and will be turned off"
		}
	}

	return nil
}
