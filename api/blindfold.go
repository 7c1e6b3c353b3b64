package api

import (
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// sight says whose permissions decide which secrets the transaction of a request may plan with.
type sight int

const (
	sightOfCaller sight = iota
	// sightOfAuthor is for comparing plan IDs. A stored request has the ID of the plan that its author has seen.
	sightOfAuthor
	// fullSight is for a transaction that has already passed the access check with masks in place of secrets.
	fullSight
)

// prepareBlindfold keeps an edit from revealing secrets to its author. See access.Blindfold.
func prepareBlindfold(c *call, tx *state.Tx, at scope) {
	// The requests of a site share one transaction, and one blindfold.
	if at.org == nil || c.partOfSite {
		return
	}

	author := at.grants
	if stored := c.gates.stored; stored != nil {
		author = access.GrantsOf(tx.Before(), stored.Actor, at.org.ID)
	}

	viewer := at.grants
	switch c.sight {
	case sightOfAuthor:
		viewer = author
	case fullSight:
		viewer = access.Uniform(model.AllPermissions)
	}

	access.Blindfold(tx, at.org.ID, author, viewer)
}
