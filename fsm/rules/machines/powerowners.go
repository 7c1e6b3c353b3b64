package machines

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// PowerOwners returns the owners of settings whose BMC password could be sent to a BMC address that o sets: o's own
// level and everything below it.
func PowerOwners(r state.Reader, o model.Owner) (all []model.Owner) {
	switch o.Level {
	case model.LevelPlatformContext:
		if hostID, ok := lookup.AttachedHost(r, o); ok {
			return PowerOwners(r, model.Owner{Level: model.LevelHost, OrgID: o.OrgID, ID: hostID})
		}
	case model.LevelHost:
		if attachment, _, err := lookup.PlatformOf(r, o.OrgID, o.ID); err == nil {
			all = append(all, lookup.OwnerOf(attachment))
		}
	case model.LevelEnvironment:
		for _, h := range lookup.Hosts(r, o.OrgID, o.ID) {
			all = append(all, PowerOwners(r, lookup.OwnerOf(h))...)
		}
	case model.LevelOrganization, model.LevelPlatform:
		for _, env := range lookup.All[model.EnvironmentRow](r, o.OrgID) {
			all = append(all, PowerOwners(r, lookup.OwnerOf(env))...)
		}

		for _, p := range lookup.All[model.PlatformRow](r, o.OrgID) {
			all = append(all, lookup.OwnerOf(p))
		}

		o = lookup.OwnerOfOrganizationID(o.OrgID)
	}

	return append(all, o)
}
