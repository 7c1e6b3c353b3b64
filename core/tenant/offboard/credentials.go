package offboard

import (
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// revokeCredentials ends what nobody can take over: secrets that were handed out, invitations, and work that is
// waiting.
func (d *departure) revokeCredentials() error {
	for _, env := range lookup.All[model.EnvironmentRow](d.tx, d.orgID) {
		d.revokeTokens(env)
	}

	d.revokeLinks()
	d.withdrawInvitations()
	d.noteRollouts()
	return d.withdrawRequests()
}

func (d *departure) revokeTokens(env *model.EnvironmentRow) {
	const kind = "enrollment token"

	// A busy token changes with each enrollment. One that this misses stops because of its owner.
	for _, token := range state.List[model.EnrollToken](d.tx.Untracked(), model.EnrollTokensOf(env.ID)) {
		isUsedUp := token.Uses > 0 && token.Used >= token.Uses
		if !d.includes(token.OwnedBy) || isUsedUp {
			continue
		}

		name := token.ID + " of " + env.Name

		// The token of a provisioned machine is derived from the machine's id, so a deleted one would come back.
		if token.MachineID != "" && token.Expires.IsZero() {
			d.note(kind, name, "replace it with muster agent reenroll")
			continue
		}

		state.Delete[model.EnrollToken](d.tx, token.ID)
		d.note(kind, name, "revoked")
	}
}

func (d *departure) revokeLinks() {
	for _, link := range state.List[model.FileLinkRow](d.tx, model.FileLinksIn(d.orgID)) {
		if d.includes(link.OwnedBy) && link.Expires.After(d.tx.Now()) {
			state.Delete[model.FileLinkRow](d.tx, link.Digest)
			d.note("one-time link", link.File, "revoked")
		}
	}
}

// withdrawInvitations deletes the invitations that they have sent, and those that the user has received.
func (d *departure) withdrawInvitations() {
	user, isUser := state.Get[model.UserRow](d.tx, d.userID)
	for _, invitation := range state.List[model.InvitationRow](d.tx, model.InvitationsOf(d.orgID)) {
		// Deleting an invitation to "no access" would widen the invitations that other people have sent.
		wasSent := d.includes(invitation.OwnedBy) && invitation.Group != model.GroupNoAccess
		wasReceived := isUser && invitation.Username == user.Username && d.hasTies()
		if wasSent || wasReceived {
			state.Delete[model.InvitationRow](d.tx, invitation.ID)
			d.note("invitation", invitation.Username+" to "+model.GroupLabel(invitation.Group), "withdrawn")
		}
	}
}

// hasTies reports whether anything has shown that the organization knows the user. An invitation alone does not,
// because any name can be invited.
func (d *departure) hasTies() bool { return len(d.items)+len(d.keys) > d.counts["invitation"] }

// noteRollouts lists their open rollouts, each of which checks its owner before it continues.
func (d *departure) noteRollouts() {
	for _, ro := range state.List[model.RolloutRow](d.tx.Before(), model.ActiveRolloutsOf(d.orgID)) {
		owner := ro.Clearance.OwnedBy
		hasWorkLeft := ro.Unreleased || ro.Action != nil
		if !d.includes(owner) || !hasWorkLeft {
			continue
		}

		result := "stops before its next host"
		if owner.KeyID != "" && d.keepsKeys {
			result = "continues with " + owner.Name + ": review it"
		}

		d.note("rollout", ro.ID, result)
	}
}

func (d *departure) withdrawRequests() error {
	for _, request := range gate.List(d.tx, d.orgID) {
		if current, _ := gate.StateOf(d.tx, request); !current.Open() || !d.includes(request.Actor) {
			continue
		}

		if _, err := gate.End(d.tx, request.Key(), model.RequestWithdrawn, "its author's access was revoked"); err != nil {
			return err
		}

		d.note("request", request.ID, "withdrawn")
	}

	return nil
}
