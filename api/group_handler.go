package api

import (
	"slices"

	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// groupEndpoints returns the endpoints for the permission groups of an organization, an environment and a host. All
// three levels use the same handlers, which find the level in the scope.
func groupEndpoints() map[string]endpoint {
	listGroups := reading(model.PermView, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
		return list(account.Groups(r, at.owner)), nil
	})
	show := reading(model.PermView, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
		return account.GetGroup(r, at.owner, model.StoredGroupName(c.params["group"]))
	})
	update := changing(model.PermAdmin, noSecrets, updateGroup)

	// The tree shows environments and hosts that a reader may not see.
	tree := reading(model.PermAdmin, noSecrets, func(_ *call, r state.Reader, at scope) (any, error) {
		return account.GroupTree(r, at.owner)
	})
	all := map[string]endpoint{}
	for _, level := range []string{"", "environment.", "host."} {
		all[level+"groups.list"] = listGroups
		all[level+"groups.show"] = show
		all[level+"groups.update"] = update
		all[level+"groups.tree.show"] = tree
	}

	return all
}

// updateGroup replaces the members of the group in the path.
func updateGroup(c *call, tx *state.Tx, at scope) (any, error) {
	group, err := account.UpdateGroup(tx, at.owner, model.StoredGroupName(c.params["group"]), c.body, c.caller.isAdmin())
	if err != nil {
		return nil, err
	}

	// Joining any group ends an offboarding, which restores the user's provider groups in the whole organization.
	isReadmitted := func(userID string) bool { return !account.IsOffboarded(tx, userID, at.org.ID) }
	if !at.grants.At("", "").Has(model.PermAdmin) && slices.ContainsFunc(at.org.Offboarded, isReadmitted) {
		return nil, model.Errorf(model.Forbidden,
			"one of these users was offboarded: ask an administrator of the organization to add them")
	}

	return group, nil
}
