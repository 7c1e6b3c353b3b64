package siterecord

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Assigned returns the IDs of the applications that a site assigns to a host. An application that someone has installed
// by hand is not among them. owns reports whether the site owns the object with an ID, and may be limited to a part of
// the site.
func Assigned(r state.Reader, hostID string, owns func(id string) bool) (appIDs []string) {
	var ofRoles []string
	if membership, ok := state.Get[model.MembershipRow](r, hostID); ok {
		for _, id := range membership.Roles {
			if role, ok := state.Get[model.RoleRow](r, id); ok && owns(id) {
				ofRoles = append(ofRoles, role.AppIDs...)
			}
		}
	}

	for _, installed := range state.List[model.InstallationRow](r, model.InstallationsOf(hostID)) {
		if owns(installed.ID) || slices.Contains(ofRoles, installed.AppID) || (installed.ByRole && owns(installed.AppID)) {
			appIDs = append(appIDs, installed.AppID)
		}
	}

	return appIDs
}
