package account

import (
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The limits of what an OpenID provider says about a user's groups.
const (
	// ProviderGroupsLife is how long the groups from a login count. Muster doesn't hear of changes at the provider, so
	// this limits how long the keys and schedules of a person who has left keep working.
	ProviderGroupsLife = 30 * 24 * time.Hour

	maxProviderGroups     = 1000
	maxProviderGroupBytes = 64 << 10 // all names together
	maxProviderGroupName  = 255
)

// RecordProviderLogin replaces a user's provider groups with the groups claim of a login. It returns a NotFound error
// if the user does not exist, and a Forbidden error if the claim is too large. A claim is never shortened, because the
// omitted groups might restrict the user.
func RecordProviderLogin(tx *state.Tx, userID string, groups []string) error {
	user, ok := state.Edit[model.UserRow](tx, userID)
	if !ok {
		return model.Errorf(model.NotFound, "user not found")
	}

	if len(groups) > maxProviderGroups || len(strings.Join(groups, "")) > maxProviderGroupBytes {
		return model.Errorf(model.Forbidden, "the OpenID provider lists too many groups for you (%d): "+
			"ask its administrator to send only the groups that Muster uses", len(groups))
	}

	// No member can have an invalid name, so such a group matches nothing.
	isInvalid := func(name string) bool { return !isProviderGroupName(name) }
	user.ProviderGroups = slices.DeleteFunc(model.Union(groups), isInvalid)
	user.ProviderLogin = tx.Now()
	return state.Put(tx, user)
}

func isProviderGroupName(name string) bool {
	return name != "" && len(name) <= maxProviderGroupName && !strings.ContainsFunc(name, unicode.IsControl)
}

// checkProviderMember returns an Invalid error unless a member that starts with "oidc:" has a valid name.
func checkProviderMember(member string) error {
	if !isProviderGroupName(strings.TrimPrefix(member, model.ProviderGroupPrefix)) {
		return model.Errorf(model.Invalid, "member %.80q: specify a group of the OpenID provider, such as oidc:developers, "+
			"with at most %d bytes", member, maxProviderGroupName)
	}

	return nil
}

// providerMemberships returns the groups that a user is in through the OpenID provider, in one organization or in all
// of them if orgID is empty. direct holds the groups that list the user by name.
func providerMemberships(r state.Reader, userID, orgID string, direct []Membership) (out []Membership) {
	user, ok := state.Get[model.UserRow](r, userID)
	if !ok || len(user.ProviderGroups) == 0 {
		return nil
	}

	var provided []Membership
	for _, group := range matchingGroups(r, user, orgID) {
		provided = append(provided, Membership{group.Owner, group.Name})
	}

	if r.Now().Sub(user.ProviderLogin) >= ProviderGroupsLife {
		provided = AfterExpiry(provided, direct)
	}

	for _, membership := range provided {
		if !slices.Contains(direct, membership) && !slices.Contains(out, membership) {
			out = append(out, membership)
		}
	}

	return out
}

// AfterExpiry returns what remains of a user's memberships through the OpenID provider once those have expired. direct
// holds the groups that list the user by name.
//
// The innermost level decides, so dropping a membership in an environment could uncover wider permissions in the
// organization. An expiry must only take permissions away, so such a membership turns into "no access".
func AfterExpiry(provided, direct []Membership) (remaining []Membership) {
	for _, membership := range provided {
		hasDirect := slices.ContainsFunc(direct, func(m Membership) bool { return m.Owner == membership.Owner })
		hidesOuterLevel := membership.Owner.Level != model.LevelOrganization && !hasDirect
		if membership.Group == model.GroupNoAccess || hidesOuterLevel {
			remaining = append(remaining, Membership{membership.Owner, model.GroupNoAccess})
		}
	}

	return remaining
}

// matchingGroups returns the groups that list one of a user's provider groups, possibly more than once.
func matchingGroups(r state.Reader, user *model.UserRow, orgID string) (groups []*model.GroupRow) {
	if orgID == "" {
		for _, name := range user.ProviderGroups {
			groups = append(groups, state.List[model.GroupRow](r, model.GroupsOfUser(model.ProviderGroupPrefix+name))...)
		}

		return groups
	}

	isMatch := func(member string) bool {
		name, isProviderGroup := strings.CutPrefix(member, model.ProviderGroupPrefix)
		_, isClaimed := slices.BinarySearch(user.ProviderGroups, name)
		return isProviderGroup && isClaimed
	}

	// One range keeps a transaction's read set small, however many groups the user has.
	for _, group := range state.List[model.GroupRow](r, model.GroupsWithProviderMembers(orgID)) {
		if slices.ContainsFunc(group.Users, isMatch) {
			groups = append(groups, group)
		}
	}

	return groups
}
