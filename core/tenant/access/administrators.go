package access

import (
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// administrators returns the IDs of the users who can administer an organization now. Disabled and offboarded users
// can't, and API keys don't count, because they depend on their owners.
func administrators(r state.Reader, orgID string) (userIDs []string) {
	group, ok := state.Get[model.GroupRow](r, model.GroupKey(orgID, model.GroupAdmin))
	if !ok {
		return nil
	}

	candidates := group.Users
	if slices.ContainsFunc(group.Users, model.IsProviderMember) {
		candidates = state.Keys[model.UserRow](r, model.AllUsers)
	}

	for _, id := range candidates {
		if isAdministrator(r, id, orgID) {
			userIDs = append(userIDs, id)
		}
	}

	return userIDs
}

func isAdministrator(r state.Reader, userID, orgID string) bool {
	return GrantsOf(r, model.Actor{UserID: userID}, orgID).At("", "").Has(model.PermAdmin)
}

// AppointAdministrator adds a user to the admin group of an organization that has no administrator. It returns a
// Conflict error if the organization has one, or if the user could not act as one.
func AppointAdministrator(tx *state.Tx, org *model.OrganizationRow, user *model.UserRow) error {
	if len(administrators(tx, org.ID)) > 0 {
		return model.Errorf(model.Conflict,
			"organization %q has an administrator: ask them to run muster group add admin %s",
			org.Name, model.ShellWord(user.Username))
	}

	if err := account.AddMember(tx, lookup.OwnerOf(org), model.GroupAdmin, user.ID); err != nil {
		return err
	}

	if !isAdministrator(tx, user.ID, org.ID) {
		return model.Errorf(model.Conflict, "%q could not administer the organization, because the account is disabled "+
			"or in its group \"no access\": appoint someone else", user.Username)
	}

	return nil
}

// CheckNotLastAdministrator returns a Conflict error if a user is in the admin group of an organization that has no
// other administrator.
func CheckNotLastAdministrator(r state.Reader, user *model.UserRow) error {
	isOther := func(id string) bool { return id != user.ID }
	for _, membership := range account.Memberships(r, user.ID) {
		if membership.Owner.Level != model.LevelOrganization || membership.Group != model.GroupAdmin {
			continue
		}

		org, err := lookup.OrganizationByID(r, membership.Owner.OrgID)
		if err != nil { // it is being deleted
			continue
		}

		if !slices.ContainsFunc(administrators(r, org.ID), isOther) {
			return model.Errorf(model.Conflict, "%q is the last administrator of organization %q. To keep the "+
				"organization, disable the user and run muster org appoint. Otherwise, suspend and delete it first",
				user.Username, org.Name)
		}
	}

	return nil
}
