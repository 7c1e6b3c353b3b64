package api

import (
	"cmp"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// deletionWait is the longest time that a request waits for a deletion in the background.
const deletionWait = 10 * time.Second

// backgroundDeletion tracks the deletion of an organization or environment that is too large for one transaction. The
// request only marks the object as deleted, and the leader removes it in several transactions.
type backgroundDeletion struct {
	required bool   // deleting the object in one transaction has already failed
	markedID string // id of the marked object, or "" if nothing was marked
}

// writeOrMark calls the endpoint's write handler, or its markDeleted handler if it has one and the object is too large.
func (d *backgroundDeletion) writeOrMark(c *call, tx *state.Tx, at scope) (any, error) {
	d.markedID = ""
	if c.endpoint.markDeleted == nil {
		return c.endpoint.write(c, tx, at)
	}

	envID := ""
	if at.env != nil {
		envID = at.env.ID
	}

	if !d.required && !orchestrate.DeletesInBackground(tx.Before(), at.org.ID, envID) {
		return c.endpoint.write(c, tx, at)
	}

	d.markedID = cmp.Or(envID, at.org.ID)
	return nil, c.endpoint.markDeleted(c, tx, at)
}

func markOrganizationDeleted(_ *call, tx *state.Tx, at scope) error {
	return orchestrate.MarkOrganizationDeleted(tx, at.org.ID)
}

func markEnvironmentDeleted(_ *call, tx *state.Tx, at scope) error {
	return orchestrate.MarkEnvironmentDeleted(tx, at.org.ID, at.env.ID)
}

// await waits until the leader has removed the marked object, if there is one. If that takes too long, it only adds a
// header: the response stays the same, because a marked object can no longer be found.
func (d *backgroundDeletion) await(c *call) {
	if d.markedID == "" {
		return
	}

	ctx, cancel := c.waitContext(c.srv.cfg.Store.Local(), min(deletionWait, c.srv.cfg.Timeout/2))
	defer cancel()

	// On a node that has not applied the mark yet, the object still exists.
	isDeleted := func(v *state.View) bool { return orchestrate.IsDeleted(v, d.markedID) }
	if state.WaitUntil(ctx, c.srv.cfg.Store.Local, isDeleted) != nil {
		c.header.Set(spec.HeaderDeleting, "under way")
	}
}
