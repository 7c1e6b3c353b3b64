package account

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// UserDoc returns the API document of a user, which omits the password hash.
func UserDoc(u *model.UserRow) model.User {
	return model.User{
		UUID:     u.ID,
		Version:  u.Version,
		Username: u.Username,
		Fullname: u.Fullname,
		Email:    u.Email,
		Admin:    u.Admin,
		Disabled: u.Disabled,
	}
}

// MemberDoc returns the document of a user as other members of a group see it. It hides the administrator flag.
func MemberDoc(u *model.UserRow) model.User {
	doc := UserDoc(u)
	doc.Admin = false
	return doc
}

// CreateUser creates an account. passwordHash is stored as it is, and an empty one disables password logins. It can
// return an Invalid error, or a Conflict error if the name is taken.
func CreateUser(tx *state.Tx, doc model.User, passwordHash string) (*model.UserRow, error) {
	if err := CheckAccount(doc); err != nil {
		return nil, err
	}

	if _, taken := state.Find[model.UserRow](tx, model.UserNamed(doc.Username)); taken {
		return nil, model.NameTaken("user", doc.Username)
	}

	u := &model.UserRow{
		ID:           model.NewID(),
		Version:      1,
		Username:     doc.Username,
		Fullname:     doc.Fullname,
		Email:        doc.Email,
		Admin:        doc.Admin,
		Disabled:     doc.Disabled,
		PasswordHash: passwordHash,
		Created:      tx.Now(),
	}

	return u, state.Put(tx, u)
}

// UpdateUser applies a JSON patch to a user's full name, email address and administrator flag, and disables or enables
// the account. Disabling ends the user's sessions. It returns a NotFound error if the user does not exist, an Invalid
// error if a field is invalid or the patch changes the user name, and a Conflict error if the patch would demote or
// disable the cluster's last administrator.
func UpdateUser(tx *state.Tx, userID string, patch []byte) (*model.UserRow, error) {
	u, ok := state.Edit[model.UserRow](tx, userID)
	if !ok {
		return nil, model.Errorf(model.NotFound, "user not found")
	}

	doc, err := model.Merge(UserDoc(u), patch)
	if err != nil {
		return nil, err
	}

	if err := checkPerson(doc); err != nil {
		return nil, err
	}

	if doc.Username != u.Username {
		return nil, model.Errorf(model.Invalid, "a user name cannot change: create %q and delete %q",
			doc.Username, u.Username)
	}

	if u.Admin && (!doc.Admin || doc.Disabled) {
		if err := checkOtherAdminExists(tx, u); err != nil {
			return nil, err
		}
	}

	if doc.Disabled {
		DeleteSessions(tx, userID, "")
	}

	u.Disabled = doc.Disabled
	u.Fullname = doc.Fullname
	u.Email = doc.Email
	u.Admin = doc.Admin
	u.Version++
	return u, state.Put(tx, u)
}

// checkOtherAdminExists returns a Conflict error unless the cluster has an administrator besides u.
func checkOtherAdminExists(r state.Reader, u *model.UserRow) error {
	for _, o := range Users(r) {
		if o.Admin && !o.Disabled && o.ID != u.ID {
			return nil
		}
	}

	return model.Errorf(model.Conflict, "%q is the only administrator: make another user one first", u.Username)
}

// SetPassword replaces the hash of a user's password, which ends the user's sessions. It returns a NotFound error if
// the user does not exist, and a Conflict error if the OpenID provider created the account.
func SetPassword(tx *state.Tx, userID, passwordHash string) error {
	u, ok := state.Edit[model.UserRow](tx, userID)
	if !ok {
		return model.Errorf(model.NotFound, "user not found")
	}

	// With a password, the account would keep working after the provider has disabled it.
	if u.FromProvider {
		return model.Errorf(model.Conflict,
			"%q was created by the OpenID provider and cannot have a password: log in through the provider", u.Username)
	}

	u.PasswordHash = passwordHash
	u.Version++
	DeleteSessions(tx, userID, "")
	return state.Put(tx, u)
}

// DeleteUser deletes a user together with their group memberships, sessions, one-time code secret and OpenID
// identities. It returns a NotFound error if the user does not exist, and a Conflict error if the user is the cluster's
// last administrator.
func DeleteUser(tx *state.Tx, userID string) error {
	u, err := UserByID(tx, userID)
	if err != nil {
		return err
	}

	if u.Admin {
		if err := checkOtherAdminExists(tx, u); err != nil {
			return err
		}
	}

	for _, groupKey := range state.Keys[model.GroupRow](tx, model.GroupsOfUser(userID)) {
		g, ok := state.Edit[model.GroupRow](tx, groupKey)
		if !ok {
			continue
		}

		g.Users = slices.DeleteFunc(g.Users, func(id string) bool { return id == userID })
		g.Version++
		if err := state.Put(tx, g); err != nil {
			return err
		}
	}

	dropUserRows(tx, userID)
	state.Delete[model.UserRow](tx, userID)
	return nil
}

// FirstStart creates the first administrator of a new cluster and returns true. If any user exists, it does nothing and
// returns false. It returns an Invalid error for an invalid name.
func FirstStart(tx *state.Tx, username, passwordHash string) (bool, error) {
	if state.Any[model.UserRow](tx, model.AllUsers) {
		return false, nil
	}

	_, err := CreateUser(tx, model.User{Username: username, Admin: true}, passwordHash)
	return err == nil, err
}

// Membership identifies a group that a user is in, by its name and the organization, environment or host that owns it.
type Membership struct {
	Owner model.Owner
	Group string
}

// Memberships lists the groups that a user is in, at all levels of all organizations. It includes those that list
// one of the user's groups at the OpenID provider.
func Memberships(r state.Reader, userID string) []Membership {
	direct := directMemberships(r, userID)
	return append(direct, providerMemberships(r, userID, "", direct)...)
}

// directMemberships lists the groups that name a user, at all levels of all organizations.
func directMemberships(r state.Reader, userID string) []Membership {
	return slicesx.Map(state.List[model.GroupRow](r, model.GroupsOfUser(userID)), func(g *model.GroupRow) Membership {
		return Membership{g.Owner, g.Name}
	})
}

// MembershipsIn returns the groups that a user is in, at all levels of one organization. Either the user or the
// organization may have very many groups, so it compares their numbers against a growing limit and then lists the
// shorter range.
func MembershipsIn(r state.Reader, userID, orgID string) (out []Membership) {
	view := state.Committed(r).Watched(nil)
	rng := model.GroupsOfUser(userID)
	for n := fewGroups; state.Exceeds[model.GroupRow](view, rng, n); n *= 4 {
		if !state.Exceeds[model.GroupRow](view, model.GroupsOfOrganization(orgID), n) {
			rng = model.GroupsOfOrganization(orgID)
		}
	}

	for _, g := range state.List[model.GroupRow](r, rng) {
		if g.Owner.OrgID == orgID && slices.Contains(g.Users, userID) {
			out = append(out, Membership{g.Owner, g.Name})
		}
	}

	return append(out, providerMemberships(r, userID, orgID, out)...)
}

// fewGroups is the number of groups up to which MembershipsIn always lists the user's groups.
const fewGroups = 8

// Groups returns the groups of an organization, environment or host. Every owner has the same fixed set of groups.
func Groups(r state.Reader, o model.Owner) []model.Group {
	out := []model.Group{}
	for _, name := range model.GroupNames() {
		out = append(out, groupDoc(r, o, name))
	}

	return out
}

// groupDoc returns the API document of the named user group of o, which is an organization, environment or host. Every
// such owner has the same fixed set of groups. A group whose members were never set has no row, and is shown with
// version 1. Invited users are listed by name only, after the members.
func groupDoc(r state.Reader, o model.Owner, name string) model.Group {
	doc := model.Group{
		UUID:            model.GroupUUID(o.ID, name),
		Version:         1,
		Name:            name,
		Description:     model.GroupDescription(name),
		Organization:    lookup.OrganizationName(r, o.OrgID),
		Users:           []model.User{},
		ApplicationKeys: []model.ApplicationKey{},
	}

	if g, ok := state.Get[model.GroupRow](r, model.GroupKey(o.ID, name)); ok {
		doc.Version = g.Version
		for _, id := range g.Users {
			if u, ok := state.Get[model.UserRow](r, id); ok {
				doc.Users = append(doc.Users, MemberDoc(u))
			} else if model.IsProviderMember(id) {
				doc.Users = append(doc.Users, model.User{Username: id})
			}
		}
	}

	for _, i := range state.List[model.InvitationRow](r, model.InvitationsTo(o.ID, name)) {
		_, isAccepted := accepter(r, i)
		doc.Users = append(doc.Users, model.User{Username: i.Username, Invited: true, Accepted: isAccepted})
	}

	keys := state.List[model.ApplicationKeyRow](r, model.ApplicationKeysAt(o.ID))
	for _, k := range lookup.SortedByName(keys, func(k *model.ApplicationKeyRow) string { return k.Name }) {
		if k.Group == name {
			doc.ApplicationKeys = append(doc.ApplicationKeys, KeyDoc(r, k))
		}
	}

	return doc
}

// GetGroup returns one of an owner's fixed groups. It returns a NotFound error if the owner or the group does not
// exist.
func GetGroup(r state.Reader, o model.Owner, name string) (model.Group, error) {
	if err := checkGroupExists(r, o, name); err != nil {
		return model.Group{}, err
	}

	return groupDoc(r, o, name), nil
}

// checkGroupExists returns a NotFound error unless the owner exists and has a group with the given name.
func checkGroupExists(r state.Reader, o model.Owner, name string) error {
	if err := lookup.CheckOwnerExists(r, o); err != nil {
		return err
	}

	if o.Level == model.LevelContext || !slices.Contains(model.GroupNames(), name) {
		return model.Errorf(model.NotFound,
			"group %q not found: the groups are %s", name, strings.Join(model.GroupLabels(), ", "))
	}

	return nil
}

// UpdateGroup replaces the members of the named group of o (an organization, environment or host) with the users that a
// JSON patch lists by name. Users who are already in the organization are added directly. Any other name becomes an
// invitation, whether or not the user exists, so the response doesn't reveal which accounts exist. Cluster
// administrators pass anyUser, which also adds existing users from outside the organization.
//
// It returns a NotFound error if the group does not exist, an Invalid error if the patch renames the group or has an
// invalid user name, and a Conflict error if the organization's admin group would become empty.
func UpdateGroup(tx *state.Tx, o model.Owner, name string, patch []byte, anyUser bool) (model.Group, error) {
	if err := checkGroupExists(tx, o, name); err != nil {
		return model.Group{}, err
	}

	doc, err := model.Decode[struct {
		Name  *string       `json:"name"`
		Users *[]model.User `json:"users"`
	}](patch)
	if err != nil {
		return model.Group{}, err
	}

	if doc.Name != nil && model.StoredGroupName(*doc.Name) != name {
		return model.Group{}, model.Errorf(model.Invalid, "the name of group %q cannot change: the groups are fixed",
			model.GroupLabel(name))
	}

	// The patch has no "users" field. An empty list, in contrast, removes all members.
	if doc.Users == nil {
		return groupDoc(tx, o, name), nil
	}

	// Groups are fixed, and get a row only when their members are first set.
	g, ok := state.Edit[model.GroupRow](tx, model.GroupKey(o.ID, name))
	if !ok {
		g = &model.GroupRow{Owner: o, Name: name, Version: 1}
	}

	var joined []*model.UserRow
	if g.Users, joined, err = resolveMembers(tx, o, name, *doc.Users, anyUser); err != nil {
		return model.Group{}, err
	}

	if len(g.Users) == 0 && o.Level == model.LevelOrganization && name == model.GroupAdmin {
		return model.Group{}, model.Errorf(model.Conflict,
			"group %q of the organization would be empty, and nobody could manage it: leave one user", name)
	}

	g.Version++
	if err := putGroup(tx, g); err != nil {
		return model.Group{}, err
	}

	// Users who are new to the organization also join the other groups that they were invited to.
	for _, u := range joined {
		if err := joinInvitedGroups(tx, o.OrgID, u); err != nil {
			return model.Group{}, err
		}
	}

	return groupDoc(tx, o, name), nil
}

// AddMember adds a user to a group of an organization, environment or host, without an invitation.
func AddMember(tx *state.Tx, owner model.Owner, group, userID string) error {
	g, ok := state.Edit[model.GroupRow](tx, model.GroupKey(owner.ID, group))
	if !ok { // A group has no row until its members are first set.
		g = &model.GroupRow{Owner: owner, Name: group, Version: 1, Users: []string{}}
	}

	if !slices.Contains(g.Users, userID) {
		g.Users = append(g.Users, userID)
	}

	g.Version++
	return putGroup(tx, g)
}

// resolveMembers decides who in list becomes a member of a group immediately, and replaces the group's invitations with
// the remaining names. It returns the IDs of the members, and the users among them who are new to the organization,
// which only happens with anyUser. That flag lets a cluster administrator add any existing user without an invitation.
func resolveMembers(
	tx *state.Tx, o model.Owner, group string, list []model.User, anyUser bool,
) (ids []string, joined []*model.UserRow, err error) {
	alreadyInvited := map[string]bool{}
	for _, i := range state.List[model.InvitationRow](tx, model.InvitationsTo(o.ID, group)) {
		alreadyInvited[i.Username] = true
	}

	ids = []string{}
	var invited []string
	for _, member := range list {
		if member.Username == "" {
			return nil, nil, model.Errorf(model.Invalid, "a member of group %q has no username: specify one",
				model.GroupLabel(group))
		}

		u, ok := state.Find[model.UserRow](tx, model.UserNamed(member.Username))
		switch {
		case model.IsProviderMember(member.Username) && slices.Contains(ids, member.Username): // listed twice
		case model.IsProviderMember(member.Username):
			if err := checkProviderMember(member.Username); err != nil {
				return nil, nil, err
			}

			// The people in such a group become members without an invitation, which a stranger must not cause.
			if lookup.IsUserOrganization(tx, o.OrgID) {
				return nil, nil, model.Errorf(model.Forbidden, "member %.80q: an organization that an ordinary user has "+
					"created cannot use the OpenID provider's groups: invite each person by name", member.Username)
			}

			ids = append(ids, member.Username)
		case ok && slices.Contains(ids, u.ID): // listed twice
		case ok && isMember(tx, o.OrgID, u.ID):
			ids = append(ids, u.ID)
		case ok && anyUser && !alreadyInvited[u.Username]: // Sending the same list back must not accept its invitations.
			ids = append(ids, u.ID)
			joined = append(joined, u)
		default:
			invited = append(invited, member.Username)
		}
	}

	return ids, joined, invite(tx, o, group, invited)
}

// isMember reports whether a group of the organization names a user, at any level. Groups of the OpenID provider don't
// count, because the user has not agreed to join.
func isMember(r state.Reader, orgID, userID string) bool {
	return slices.ContainsFunc(directMemberships(r, userID), func(m Membership) bool { return m.Owner.OrgID == orgID })
}

// GroupTree returns the non-empty user groups of o, which is an organization, environment or host. For an organization,
// it also returns the non-empty groups of each environment and each host. See section 3.1 of
// docs/reference/api-contract.md for the format. It returns a NotFound error if the owner does not exist.
func GroupTree(r state.Reader, o model.Owner) (model.GroupTree, error) {
	if err := lookup.CheckOwnerExists(r, o); err != nil {
		return model.GroupTree{}, err
	}

	t := model.GroupTree{
		Organization:          lookup.OrganizationName(r, o.OrgID),
		GroupViews:            nonEmptyGroups(r, o),
		EnvironmentGroupViews: []model.EnvironmentGroupView{},
	}

	if o.Level != model.LevelOrganization {
		return t, nil
	}

	for _, e := range lookup.All[model.EnvironmentRow](r, o.OrgID) {
		view := model.EnvironmentGroupView{
			Environment:    e.Name,
			GroupViews:     nonEmptyGroups(r, lookup.OwnerOf(e)),
			HostGroupViews: []model.HostGroupView{},
		}

		for _, h := range lookup.Hosts(r, o.OrgID, e.ID) {
			view.HostGroupViews = append(view.HostGroupViews, model.HostGroupView{
				Host:       h.Name,
				GroupViews: nonEmptyGroups(r, lookup.OwnerOf(h)),
			})
		}

		t.EnvironmentGroupViews = append(t.EnvironmentGroupViews, view)
	}

	return t, nil
}

// nonEmptyGroups returns an owner's groups that list at least one user or API key.
func nonEmptyGroups(r state.Reader, o model.Owner) []model.Group {
	return slices.DeleteFunc(Groups(r, o), func(g model.Group) bool { return len(g.Users)+len(g.ApplicationKeys) == 0 })
}

// UserByName returns the user with the given name, or a NotFound error.
func UserByName(r state.Reader, username string) (*model.UserRow, error) {
	u, ok := state.Find[model.UserRow](r, model.UserNamed(username))
	if !ok {
		return nil, model.Errorf(model.NotFound, "user %q not found", username)
	}

	return u, nil
}

// UserByID returns the user with the given ID, or a NotFound error.
func UserByID(r state.Reader, userID string) (*model.UserRow, error) {
	u, ok := state.Get[model.UserRow](r, userID)
	if !ok {
		return nil, model.Errorf(model.NotFound, "user not found")
	}

	return u, nil
}

// Users lists all users by name.
func Users(r state.Reader) []*model.UserRow {
	return lookup.SortedByName(state.List[model.UserRow](r, model.AllUsers),
		func(u *model.UserRow) string { return u.Username })
}

// ErrDisabled returns the Unauthenticated error for a user who has proved their identity, but whose account is
// disabled.
func ErrDisabled() error {
	return model.Errorf(model.Unauthenticated, "this account is disabled: ask a cluster administrator to enable it")
}
