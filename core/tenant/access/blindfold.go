package access

import (
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Blindfold keeps the edit that a transaction may go on to propose from revealing secrets. author has written the edit,
// and viewer receives its result. Call it before the first write.
//
// The commit then fails with resolve.ErrBlindfolded if planning has needed a secret that viewer must not learn. The
// edit has passed Check by that time, so it reaches only hosts where its author or approver has root. Run it again with
// a viewer who has all permissions.
func Blindfold(tx *state.Tx, orgID string, author, viewer Grants) {
	if author.mayKnowAllSecrets() && viewer.mayKnowAllSecrets() {
		resolve.RemoveBlindfold(tx)
		return
	}

	resolve.PrepareBlindfold(tx, orgID, author.MayKnowSecrets, viewer.MayKnowSecrets)
}

func (g Grants) mayKnowAllSecrets() bool {
	return g.Everywhere().Has(model.PermSecrets) || g.Everywhere().Has(model.PermDeploy)
}

// MayKnowSecrets reports whether the actor can learn the secrets of an owner anyway: by reading them, or by deploying
// something that prints them.
func (g Grants) MayKnowSecrets(r state.Reader, owner model.Owner) bool {
	// The transaction may be moving the owner to a place where the actor has more permissions.
	permissions := g.AtOwner(r, owner) & g.AtOwner(state.Committed(r), owner)
	if permissions.Has(model.PermSecrets) {
		return true
	}

	if owner.Level == model.LevelEnvironment || lookup.HostOfOwner(state.Committed(r), owner) != "" {
		return permissions.Has(model.PermDeploy)
	}

	// Someone who cannot deploy everywhere may have only isolated environments.
	return g.Everywhere().Has(model.PermDeploy)
}
