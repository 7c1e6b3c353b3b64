package api

import (
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// invitationEndpoints returns the endpoints for invitations to an organization's groups. Administrators manage them in
// the organization, and the invited user accepts or declines them in their account.
func invitationEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"invitations.list": reading(model.PermAdmin, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
			return list(account.Invitations(r, at.org.ID)), nil
		}),
		"invitations.confirm": acting(model.PermAdmin, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			return account.ConfirmInvitation(tx, at.org.ID, c.params["id"], c.caller.isAdmin())
		}),
		"invitations.delete": acting(model.PermAdmin, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			return nil, account.DeleteInvitation(tx, at.org.ID, c.params["id"])
		}),
		"account.invitations.list": {
			secrets: noSecrets,
			read: withCaller(func(_ *call, r state.Reader, user *model.UserRow) (any, error) {
				return list(account.InvitationsOfUser(r, user)), nil
			}),
		},
		"account.invitations.accept": {
			secrets: noSecrets,
			write: withInvitation(func(c *call, tx *state.Tx, orgID string, user *model.UserRow) (any, error) {
				if c.caller.checkLogin(tx, orgID) != nil {
					return nil, model.Errorf(model.Forbidden, "this organization requires the login %q: turn on one-time codes or "+
						"link the OpenID provider, log in that way, and accept again", account.PolicyDoc(tx, orgID).Login)
				}

				if err := checkInviters(tx, orgID, user); err != nil {
					return nil, err
				}

				// The response lists the invitations that an administrator of the organization must still confirm.
				unconfirmed, err := account.AcceptInvitations(tx, orgID, user)
				return list(unconfirmed), err
			}),
		},
		"account.invitations.decline": {
			secrets: noSecrets,
			write: withInvitation(func(_ *call, tx *state.Tx, orgID string, user *model.UserRow) (any, error) {
				return nil, account.DeclineInvitations(tx, orgID, user)
			}),
		},
	}
}

// withInvitation calls f with the organization in the path, which has invited the caller. Without an invitation, the
// handler returns a NotFound error.
func withInvitation(f func(c *call, tx *state.Tx, orgID string, user *model.UserRow) (any, error)) writeFunc {
	return withCaller(func(c *call, tx *state.Tx, user *model.UserRow) (any, error) {
		orgID, err := account.InvitingOrganization(tx, c.params["organization"], user)
		if err != nil {
			return nil, err
		}

		if lookup.Suspended(tx, orgID) {
			return nil, errSuspended()
		}

		c.invitingOrgID = orgID
		return f(c, tx, orgID, user)
	})
}

// checkInviters returns Forbidden if one of a user's invitations to an organization is from someone who could no longer
// send it.
func checkInviters(r state.Reader, orgID string, user *model.UserRow) error {
	for _, invitation := range state.List[model.InvitationRow](r, model.InvitationsFor(user.Username)) {
		if invitation.Owner.OrgID == orgID && access.InvitationReason(r, invitation) != "" {
			return model.Errorf(model.Forbidden, "%s can no longer invite you to the group %s: "+
				"decline the invitations, and ask an administrator of the organization for new ones",
				invitation.By, model.GroupLabel(invitation.Group))
		}
	}

	return nil
}
