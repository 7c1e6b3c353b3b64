package machines

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// PowerOwners returns the owners of settings whose BMC password could be sent to a BMC address that is set at owner:
// the owner's own level and everything below it. A BMC is the controller that turns a physical machine on and off.
func PowerOwners(r state.Reader, owner model.Owner) (all []model.Owner) {
	switch owner.Level {
	case model.LevelPlatformContext:
		if hostID, ok := lookup.AttachedHost(r, owner); ok {
			return PowerOwners(r, model.Owner{Level: model.LevelHost, OrgID: owner.OrgID, ID: hostID})
		}
	case model.LevelHost:
		if attachment, _, err := lookup.PlatformOf(r, owner.OrgID, owner.ID); err == nil {
			all = append(all, lookup.OwnerOf(attachment))
		}
	case model.LevelEnvironment:
		for _, h := range lookup.Hosts(r, owner.OrgID, owner.ID) {
			all = append(all, PowerOwners(r, lookup.OwnerOf(h))...)
		}
	case model.LevelOrganization, model.LevelPlatform:
		// A platform can be used in any environment, so it counts as the whole organization.
		for _, env := range lookup.All[model.EnvironmentRow](r, owner.OrgID) {
			all = append(all, PowerOwners(r, lookup.OwnerOf(env))...)
		}

		for _, p := range lookup.All[model.PlatformRow](r, owner.OrgID) {
			all = append(all, lookup.OwnerOf(p))
		}

		owner = lookup.OwnerOfOrganizationID(owner.OrgID)
	}

	return append(all, owner)
}
