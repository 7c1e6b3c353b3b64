package site

import (
	"maps"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// MayReplaceLastApply reports whether someone may deploy wherever the site has a direct effect, whatever part of
// it they apply. The last apply decides which checkouts are accepted, so anyone else could block the site with an
// invented commit, or reopen it for an old one.
func (c *Comparison) MayReplaceLastApply(grants access.Grants) bool {
	if grants.Everywhere().Has(model.PermDeploy) {
		return true
	}

	if !grants.Anywhere().Has(model.PermDeploy) {
		return false
	}

	return grants.MayDeployTo(c.org.State, withoutPromoted(c.org.State, c.recordedReach()))
}

// withoutPromoted omits the part of a reach that only a promotion changes, unless that is all of it. People who deploy
// only to Staging apply the site too, and must not undo each other's commits.
func withoutPromoted(r state.Reader, reach revision.Reach) revision.Reach {
	direct := revision.Reach{Hosts: maps.Clone(reach.Hosts), Environments: maps.Clone(reach.Environments)}
	maps.DeleteFunc(direct.Hosts, func(id string, _ bool) bool { return revision.TrackOfHost(r, id) != model.MainTrack })
	maps.DeleteFunc(direct.Environments, func(id string, _ bool) bool {
		return revision.TrackOf(r, id) != model.MainTrack
	})
	if len(direct.Hosts)+len(direct.Environments) == 0 {
		return reach
	}

	return direct
}

// recordedReach returns the hosts that depend on what the site owned before the apply. It reads the state, because the
// compared tree lacks what the caller may not see.
func (c *Comparison) recordedReach() revision.Reach {
	r := c.org.State
	orgID := c.org.Row.ID
	var appIDs []string
	for _, app := range lookup.All[model.ApplicationRow](r, orgID) {
		if c.recorded[app.ID] {
			appIDs = append(appIDs, app.ID)
		}
	}

	levels := []model.Owner{lookup.OwnerOfOrganizationID(orgID)}
	for _, role := range lookup.All[model.RoleRow](r, orgID) {
		levels = append(levels, lookup.OwnerOf(role))
	}

	for _, group := range lookup.All[model.HostgroupRow](r, orgID) {
		levels = append(levels, lookup.OwnerOf(group))
	}

	for _, env := range lookup.All[model.EnvironmentRow](r, orgID) {
		levels = append(levels, lookup.OwnerOf(env))
		for _, host := range state.List[model.HostRow](r, model.ObjectsOf(env.ID)) {
			if c.recorded[host.ID] {
				levels = append(levels, lookup.OwnerOf(host))
			}
		}
	}

	var owners []model.Owner
	var settings []model.OwnerKeys
	for _, level := range levels {
		if c.recorded[level.ID] {
			owners = append(owners, level)
		}

		for _, setting := range lookup.SettingRows(r, level.ID) {
			if c.recorded[setting.ID] {
				settings = append(settings, model.OwnerKeys{Owner: level, Keys: []string{setting.Name}})
			}
		}
	}

	return revision.ReadersOf(r, orgID, settings, appIDs, owners...)
}
