package api

import (
	"cmp"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// upgradeAgent queues the replacement of a host's agent by the binary of this node.
func upgradeAgent(c *call, tx *state.Tx, at scope) (any, error) {
	if c.srv.cfg.AgentBinary == nil {
		return nil, notImplemented(c.route)
	}
	text := cmp.Or(c.query.Get("trial"), "2m")
	trial, err := time.ParseDuration(text)
	if err != nil || trial < time.Second || trial > time.Hour {
		return nil, model.Errorf(model.Invalid, "trial: give a time from 1s to 1h, not %q", text)
	}
	change, err := orchestrate.UpgradeAgent(tx, at.org.ID, at.host.ID, trial, c.srv.cfg.AgentBinary)
	return c.queuedAnswer(tx, at, change, err)
}
