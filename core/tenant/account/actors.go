package account

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// ActorName returns the current name of a user or an API key, or the recorded name if it was deleted.
func ActorName(r state.Reader, actor model.Actor) string {
	if key, ok := state.Get[model.ApplicationKeyRow](r, actor.KeyID); ok {
		return KeyActor(key).Name
	}

	if user, ok := state.Get[model.UserRow](r, actor.UserID); ok {
		return user.Username
	}

	return actor.Name
}

// Person returns the ID of the user that an actor counts as. An API key counts as its owner.
func Person(r state.Reader, actor model.Actor) string {
	if key, ok := state.Get[model.ApplicationKeyRow](r, actor.KeyID); ok {
		return key.UserID
	}

	return cmp.Or(actor.UserID, actor.KeyID)
}

// People returns the sorted IDs of all users who could be behind an actor. For an API key, that is everyone who has
// ever known a secret of the key, or of the key that created it. None of them is a second person to the key.
func People(r state.Reader, actor model.Actor) (ids []string) {
	key, ok := state.Get[model.ApplicationKeyRow](r, actor.KeyID)
	if !ok {
		return []string{Person(r, actor)}
	}

	for _, k := range KeyLineage(r, key) {
		ids = model.Union(ids, k.Holders, k.FormerHolders)
	}

	return ids
}

// InactiveReason explains why a user or an API key can do nothing in an organization, whatever its groups are. It
// returns "" for an active actor.
func InactiveReason(r state.Reader, actor model.Actor, orgID string) string {
	if actor.KeyID == "" {
		if _, exists := state.Get[model.UserRow](r, actor.UserID); !exists {
			return "user " + actor.Name + " was deleted"
		}

		return userInactiveReason(r, actor.UserID, orgID)
	}

	key, exists := state.Get[model.ApplicationKeyRow](r, actor.KeyID)
	if !exists || key.OrgID != orgID {
		return actor.Name + " was deleted"
	}

	return keyInactiveReason(r, key)
}

func userInactiveReason(r state.Reader, userID, orgID string) string {
	user, exists := state.Get[model.UserRow](r, userID)
	switch {
	case !exists:
		return "the user was deleted"
	case user.Disabled:
		return "user " + user.Username + " is disabled"
	case IsOffboarded(r, userID, orgID):
		return "user " + user.Username + " was offboarded"
	}

	return ""
}

// keyInactiveReason explains why a key does not work, or returns "". A key stops with any of its holders, because a
// blocked person could otherwise continue with the key's secret.
func keyInactiveReason(r state.Reader, k *model.ApplicationKeyRow) string {
	if expiry := KeyExpiry(r, k); !expiry.IsZero() && !r.Now().Before(expiry) {
		return "key " + k.Name + " expired at " + model.FormatTime(expiry)
	}

	if lineage := KeyLineage(r, k); lineage[len(lineage)-1].ParentID != "" {
		return "key " + k.Name + " was created by a key that was deleted"
	}

	for _, id := range KeyHolders(r, k) {
		if reason := userInactiveReason(r, id, k.OrgID); reason != "" {
			return "key " + k.Name + " is blocked because of one of its holders: " + reason
		}
	}

	return ""
}

// ActiveMember returns a user who is in a group of the organization and is not blocked. It returns the same NotFound
// error for other users as for unknown names, so that it does not reveal which accounts exist.
func ActiveMember(r state.Reader, orgID, name string) (*model.UserRow, error) {
	user, err := UserByName(r, name)
	if err != nil || len(MembershipsIn(r, user.ID, orgID)) == 0 || userInactiveReason(r, user.ID, orgID) != "" {
		return nil, model.Errorf(model.NotFound, "%.100q is not an active member of the organization", name)
	}

	return user, nil
}

// IsOffboarded reports whether a user was offboarded from an organization, and has not been added to a group since.
func IsOffboarded(r state.Reader, userID, orgID string) bool {
	org, ok := state.Get[model.OrganizationRow](r, orgID)
	return ok && slices.Contains(org.Offboarded, userID)
}

// SetOffboarded sets or clears the record that a user was offboarded from an organization.
func SetOffboarded(tx *state.Tx, userID, orgID string, offboarded bool) error {
	org, ok := state.Edit[model.OrganizationRow](tx, orgID)
	if !ok || slices.Contains(org.Offboarded, userID) == offboarded {
		return nil
	}

	org.Offboarded = slices.DeleteFunc(org.Offboarded, func(id string) bool { return id == userID })
	if offboarded {
		org.Offboarded = append(org.Offboarded, userID)
	}

	return state.Put(tx, org)
}

// putGroup stores a group, and ends the offboarding of its members. Offboarding removes a user from all groups, so an
// offboarded member must have been added again.
func putGroup(tx *state.Tx, g *model.GroupRow) error {
	for _, id := range g.Users {
		if g.Name == model.GroupNoAccess || !IsOffboarded(tx, id, g.Owner.OrgID) {
			continue
		}

		if err := SetOffboarded(tx, id, g.Owner.OrgID, false); err != nil {
			return err
		}
	}

	return state.Put(tx, g)
}

// LevelNames returns the names of the environment and the host that own a group. Both are empty for an organization.
func LevelNames(r state.Reader, level model.Owner) (environment, host string) {
	const deleted = "(deleted)"
	envID := level.ID
	switch level.Level {
	case model.LevelOrganization:
		return "", ""
	case model.LevelHost:
		row, err := lookup.ByID[model.HostRow](r, level.OrgID, level.ID)
		if err != nil {
			return "", deleted
		}

		host = row.Name
		envID = row.EnvID()
	}

	env, err := lookup.EnvironmentByID(r, level.OrgID, envID)
	if err != nil {
		return deleted, host
	}

	return env.Name, host
}
