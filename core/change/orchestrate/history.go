package orchestrate

import (
	"maps"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// keepAccessLimits stores the permissions that the groups of a host or environment grant, before they are deleted with
// it. Otherwise its history would become visible to members for whom it was hidden. It does nothing if an earlier
// transaction of the same deletion has stored them.
func keepAccessLimits(tx *state.Tx, id string) error {
	groups := state.List[model.GroupRow](tx, model.ObjectsOf(id))
	if len(groups) == 0 {
		return nil
	}

	if _, exists := state.Get[model.FormerAccessRow](tx, id); exists {
		return nil
	}

	members := map[string]model.Permissions{}
	var excluded []string
	for _, group := range groups {
		for _, member := range group.Users {
			members[member] |= model.GroupPermissions(group.Name)
		}

		if group.Name == model.GroupNoAccess {
			excluded = group.Users
		}
	}

	for _, member := range excluded {
		members[member] = 0
	}

	maps.DeleteFunc(members, func(_ string, p model.Permissions) bool { return p == model.AllPermissions })
	if len(members) == 0 {
		return nil
	}

	return state.Put(tx, &model.FormerAccessRow{ID: id, OrgID: groups[0].Owner.OrgID, Members: members})
}
