package account

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxInvitations bounds the invitations of an organization.
const maxInvitations = 1000

// Invitations lists the invitations of an organization at all levels, by user name.
func Invitations(r state.Reader, orgID string) []model.Invitation {
	out := []model.Invitation{}
	rows := state.List[model.InvitationRow](r, model.InvitationsOf(orgID))
	for _, i := range lookup.SortedByName(rows, func(i *model.InvitationRow) string {
		return i.Username + "\x00" + i.ID
	}) {
		out = append(out, InvitationDoc(r, i))
	}

	return out
}

// InvitationDoc returns the API document of an invitation, with the names of the organization, environment and host
// whose group it is for. The invited user's full name and email address are included only after the user has accepted,
// so that inviting a name reveals nothing about its account.
func InvitationDoc(r state.Reader, i *model.InvitationRow) model.Invitation {
	doc := model.Invitation{
		UUID:         i.ID,
		Organization: lookup.OrganizationName(r, i.Owner.OrgID),
		Group:        model.GroupLabel(i.Group),
		Username:     i.Username,
		By:           i.By,
		Created:      model.FormatTime(i.Created),
	}

	doc.Environment, doc.Host = LevelNames(r, i.Owner)
	if u, ok := accepter(r, i); ok {
		doc.Accepted = true
		doc.Fullname = u.Fullname
		doc.Email = u.Email
	}

	return doc
}

// accepter returns the user who has accepted an invitation that still needs an administrator's confirmation.
func accepter(r state.Reader, i *model.InvitationRow) (*model.UserRow, bool) {
	if i.AcceptedBy == "" {
		return nil, false
	}

	return state.Get[model.UserRow](r, i.AcceptedBy)
}

// findInvitations returns an organization's invitation with an ID, or else all of its invitations for a username. It
// returns a NotFound error if there are none.
func findInvitations(r state.Reader, orgID, idOrName string) (found []*model.InvitationRow, err error) {
	if i, ok := state.Get[model.InvitationRow](r, idOrName); ok && i.Owner.OrgID == orgID {
		return []*model.InvitationRow{i}, nil
	}

	for _, i := range state.List[model.InvitationRow](r, model.InvitationsFor(idOrName)) {
		if i.Owner.OrgID == orgID {
			found = append(found, i)
		}
	}

	if len(found) == 0 {
		return nil, model.Errorf(model.NotFound, "there is no invitation %q: see muster group list --invitations", idOrName)
	}

	return found, nil
}

// ConfirmInvitation adds the user who accepted an invitation to all groups in the organization that the user is invited
// to. idOrName is the invitation's ID or the username. Cluster administrators pass anyUser, which also adds an existing
// user who has not accepted. It returns a NotFound error if there is no such invitation, and a Conflict error if nobody
// has accepted it.
func ConfirmInvitation(tx *state.Tx, orgID, idOrName string, anyUser bool) (model.Group, error) {
	found, err := findInvitations(tx, orgID, idOrName)
	if err != nil {
		return model.Group{}, err
	}

	// The user may have been invited to more groups after accepting.
	isAccepted := func(i *model.InvitationRow) bool { return i.AcceptedBy != "" }
	i := found[max(slices.IndexFunc(found, isAccepted), 0)]
	u, ok := accepter(tx, i)
	if !ok && anyUser {
		u, ok = state.Find[model.UserRow](tx, model.UserNamed(i.Username))
	}

	if !ok {
		return model.Group{}, model.Errorf(model.Conflict,
			"%q has not accepted the invitation: ask for that, and check the spelling of the name", i.Username)
	}

	if err := joinInvitedGroups(tx, orgID, u); err != nil {
		return model.Group{}, err
	}

	return groupDoc(tx, i.Owner, i.Group), nil
}

// InvitationsOfUser lists the invitations that a user has, by organization.
func InvitationsOfUser(r state.Reader, u *model.UserRow) []model.Invitation {
	out := []model.Invitation{}
	for _, i := range state.List[model.InvitationRow](r, model.InvitationsFor(u.Username)) {
		if lookup.OrganizationExists(r, i.Owner.OrgID) {
			out = append(out, InvitationDoc(r, i))
		}
	}

	slices.SortFunc(out, func(a, b model.Invitation) int {
		return cmp.Or(cmp.Compare(a.Organization, b.Organization), cmp.Compare(a.Environment, b.Environment),
			cmp.Compare(a.Host, b.Host), cmp.Compare(a.Group, b.Group))
	})

	return out
}

// AcceptInvitations accepts all of a user's invitations to an organization, and adds the user to the groups. If the
// account is newer than one of the invitations, that invitation may have been meant for someone else. The user is then
// not added yet, and the result lists the invitations that an administrator of the organization must confirm. It
// returns a NotFound error if the user has no invitation.
func AcceptInvitations(tx *state.Tx, orgID string, u *model.UserRow) ([]model.Invitation, error) {
	rows, err := invitationsTo(tx, orgID, u)
	if err != nil {
		return nil, err
	}

	predatesAccount := func(i *model.InvitationRow) bool { return !u.Created.Before(i.Created) }
	if !slices.ContainsFunc(rows, predatesAccount) {
		return []model.Invitation{}, joinInvitedGroups(tx, orgID, u)
	}

	var unconfirmed []model.Invitation
	for _, old := range rows {
		i, _ := state.Edit[model.InvitationRow](tx, old.ID)
		i.AcceptedBy = u.ID
		if err := state.Put(tx, i); err != nil {
			return nil, err
		}

		unconfirmed = append(unconfirmed, InvitationDoc(tx, i))
	}

	return unconfirmed, nil
}

// DeclineInvitations deletes all invitations of a user to an organization. It returns a NotFound error if there are
// none.
func DeclineInvitations(tx *state.Tx, orgID string, u *model.UserRow) error {
	rows, err := invitationsTo(tx, orgID, u)
	for _, i := range rows {
		state.Delete[model.InvitationRow](tx, i.ID)
	}

	return err
}

// invitationsTo returns a user's invitations to one organization, or a NotFound error if there are none.
func invitationsTo(r state.Reader, orgID string, u *model.UserRow) ([]*model.InvitationRow, error) {
	rows := slices.Clone(state.List[model.InvitationRow](r, model.InvitationsFor(u.Username)))
	rows = slices.DeleteFunc(rows, func(i *model.InvitationRow) bool { return i.Owner.OrgID != orgID })
	if len(rows) == 0 {
		return nil, noInvitation()
	}

	return rows, nil
}

func noInvitation() error {
	return model.Errorf(model.NotFound, "you have no invitation to such an organization")
}

// InvitingOrganization returns the organization with this name if the user is invited to it, and a NotFound error
// otherwise.
func InvitingOrganization(r state.Reader, name string, u *model.UserRow) (orgID string, err error) {
	for _, i := range state.List[model.InvitationRow](r, model.InvitationsFor(u.Username)) {
		if lookup.OrganizationExists(r, i.Owner.OrgID) && lookup.OrganizationName(r, i.Owner.OrgID) == name {
			return i.Owner.OrgID, nil
		}
	}

	return "", noInvitation()
}

// joinInvitedGroups turns all of a user's invitations to an organization into group memberships. They are handled
// together so that an invitation to the group "no access" takes effect at the same time as the permissions that it
// restricts.
func joinInvitedGroups(tx *state.Tx, orgID string, u *model.UserRow) error {
	for _, i := range state.List[model.InvitationRow](tx, model.InvitationsFor(u.Username)) {
		if i.Owner.OrgID != orgID {
			continue
		}

		if err := AddMember(tx, i.Owner, i.Group, u.ID); err != nil {
			return err
		}

		state.Delete[model.InvitationRow](tx, i.ID)
	}

	return nil
}

// DeleteInvitation revokes the invitation with an ID, or all invitations for a username. It returns a NotFound error if
// the organization has no such invitation.
func DeleteInvitation(tx *state.Tx, orgID, idOrName string) error {
	found, err := findInvitations(tx, orgID, idOrName)
	for _, i := range found {
		state.Delete[model.InvitationRow](tx, i.ID)
	}

	return err
}

// invite makes names the complete list of users who are invited to a group of o, which is an organization, environment
// or host. It deletes the group's other invitations, keeps existing ones unchanged, and creates the missing ones. An
// invitation grants no permissions, and invite does not check whether the users exist. It returns an Invalid error for
// an invalid user name, and a Conflict error if the organization has too many invitations.
func invite(tx *state.Tx, o model.Owner, group string, names []string) error {
	invited := map[string]bool{}
	for _, i := range state.List[model.InvitationRow](tx, model.InvitationsTo(o.ID, group)) {
		if slices.Contains(names, i.Username) {
			invited[i.Username] = true
			continue
		}

		state.Delete[model.InvitationRow](tx, i.ID)
	}

	for _, name := range names {
		if invited[name] {
			continue
		}

		invited[name] = true

		// This validates only the form of the name.
		if err := CheckAccount(model.User{Username: name}); err != nil {
			return err
		}

		if len(state.Keys[model.InvitationRow](tx, model.InvitationsOf(o.OrgID))) >= maxInvitations {
			return model.Errorf(model.Conflict, "the organization has %d pending invitations: delete some first",
				maxInvitations)
		}

		if err := state.Put(tx, &model.InvitationRow{
			ID:       model.NewID(),
			Owner:    o,
			Group:    group,
			Username: name,
			By:       tx.Actor(),
			Created:  tx.Now(),
		}); err != nil {
			return err
		}
	}

	return nil
}
