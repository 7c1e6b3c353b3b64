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

	// An operator's deletion only ever marks the organization (see deleteOrganization), so the response must wait for it.
	if !d.required && !at.isOperator && !orchestrate.DeletesInBackground(tx.Before(), at.org.ID, envID) {
		return c.endpoint.write(c, tx, at)
	}

	d.markedID = cmp.Or(envID, at.org.ID)
	return nil, c.endpoint.markDeleted(c, tx, at)
}

func deleteOrganization(c *call, tx *state.Tx, at scope) (any, error) {
	// A dry run lists the deleted rows, which an operator may not see.
	if at.isOperator {
		return nil, markOrganizationDeleted(c, tx, at)
	}

	if err := checkMayAbandonMachines(c, tx, at); err != nil {
		return nil, err
	}

	return nil, orchestrate.DeleteOrganization(tx, at.org.ID)
}

func markOrganizationDeleted(c *call, tx *state.Tx, at scope) error {
	if err := checkMayAbandonMachines(c, tx, at); err != nil {
		return err
	}

	return orchestrate.MarkOrganizationDeleted(tx, at.org.ID)
}

// checkMayAbandonMachines returns a Conflict error if an organization has machines that would keep running, and perhaps
// costing money, without the caller having chosen that. In a suspended organization, nobody could destroy them first.
func checkMayAbandonMachines(c *call, tx *state.Tx, at scope) error {
	if c.flag("keep_machines", false) || at.org.Suspended != nil {
		return nil
	}

	return orchestrate.CheckOrganizationHasNoMachines(tx, at.org)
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
