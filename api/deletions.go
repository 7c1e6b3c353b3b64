package api

import (
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// deletionWait is how long a request waits by default for a deletion in the background.
const deletionWait = 10 * time.Second

// writeOrMark runs the write of an endpoint. An object with many hosts is only marked as deleted, and so is one that
// was too large for one transaction before (mark).
func (c *call) writeOrMark(tx *state.Tx, at scope, mark bool) (any, error) {
	c.waitFor = ""
	if c.endpoint.markDeleted == nil {
		return c.endpoint.write(c, tx, at)
	}

	envID := ""
	if at.env != nil {
		envID = at.env.ID
	}

	if !mark && !orchestrate.DeletesInBackground(tx.Before(), at.org.ID, envID) {
		return c.endpoint.write(c, tx, at)
	}

	c.waitFor = envID
	if c.waitFor == "" {
		c.waitFor = at.org.ID
	}

	return nil, c.endpoint.markDeleted(c, tx, at)
}

func markOrganizationDeleted(_ *call, tx *state.Tx, at scope) error {
	return orchestrate.MarkOrganizationDeleted(tx, at.org.ID)
}

func markEnvironmentDeleted(_ *call, tx *state.Tx, at scope) error {
	return orchestrate.MarkEnvironmentDeleted(tx, at.org.ID, at.env.ID)
}

// awaitDeletion waits until the leader has deleted what was marked. If that takes too long, a header says so. The
// response is the same, since the object cannot be found any more.
func (c *call) awaitDeletion() {
	if c.waitFor == "" {
		return
	}

	ctx, cancel := c.waitContext(c.srv.cfg.Store.Local(), min(deletionWait, c.srv.cfg.Timeout/2))
	defer cancel()
	for {
		ws := state.NewWatchSet()

		// On a node that has not applied the mark yet, the object still exists.
		if orchestrate.Deleted(c.srv.cfg.Store.Local().Watched(ws), c.waitFor) {
			return
		}

		if ws.Wait(ctx) != nil {
			c.header.Set(spec.HeaderDeleting, "under way")
			return
		}
	}
}
