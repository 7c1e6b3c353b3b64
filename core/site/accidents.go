package site

import (
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The top-level keys of a site that assign applications to hosts.
const (
	KeyRoles = "roles"
	KeyHosts = "hosts"
)

// RefuseAccidents returns a Conflict error if the site's edits uninstall applications in a way that points to a typo or
// a lost file, or if they would erase another server. before and after are the states around Run. An edit that undoes
// the latest applied one is not a typo.
func (c *Comparison) RefuseAccidents(before, after state.Reader) error {
	if err := c.refuseRedirectedInstallers(before, after); err != nil {
		return err
	}

	if c.hasLostKey(KeyRoles) {
		if lost := c.applicationsOfDeletedRoles(); len(lost) > 0 {
			return lostKeyError(KeyRoles, lost)
		}
	}

	if c.hasLostKey(KeyHosts) {
		if lost := c.applicationsLeavingOwnHosts(before, after); len(lost) > 0 {
			return lostKeyError(KeyHosts, lost)
		}
	}

	if c.request.Force {
		return nil
	}

	return c.refuseEmptiedRoles(before, after)
}

func (c *Comparison) hasLostKey(key string) bool {
	return slices.Contains(c.request.Omitted, key) && !isRecent(c.record.Versions[key], noVersion)
}

func lostKeyError(key string, applications []string) error {
	return model.Errorf(model.Conflict, "the site no longer has %s in muster.yaml or %[1]s.yaml, which would uninstall "+
		`%s; nothing was done: restore them, or write "%[1]s: {}" if you mean it`, key, model.SomeNames(applications))
}

func (c *Comparison) applicationsOfDeletedRoles() (names []string) {
	for _, d := range c.differences {
		if d.Action == Delete && d.server.Type.Name == "role" {
			names = model.Union(names, NamesIn(d.server.Doc.Get("applications")))
		}
	}

	return names
}

// applicationsLeavingOwnHosts returns the names of the applications that the edits take away from the hosts that they
// change, for example along with a label.
func (c *Comparison) applicationsLeavingOwnHosts(before, after state.Reader) (names []string) {
	hostIDs := set{}
	for _, d := range c.differences {
		if _, hostID := d.server.place(); hostID != "" {
			hostIDs[hostID] = true
		}
	}

	oldRoles := fleet.NewRoleMatcher(before, c.org.Row.ID)
	newRoles := fleet.NewRoleMatcher(after, c.org.Row.ID)
	for hostID := range hostIDs {
		old, existed := state.Get[model.HostRow](before, hostID)
		host, exists := state.Get[model.HostRow](after, hostID)
		if !existed || !exists {
			continue
		}

		kept := assignedTo(after, newRoles, host)
		for _, appID := range assignedTo(before, oldRoles, old) {
			if !slices.Contains(kept, appID) {
				names = model.Union(names, []string{lookup.ApplicationName(before, appID)})
			}
		}
	}

	return names
}

// assignedTo returns the IDs of the applications that a host has directly, or will get from its roles.
func assignedTo(r state.Reader, roles *fleet.RoleMatcher, host *model.HostRow) (appIDs []string) {
	for _, installed := range state.List[model.InstallationRow](r, model.InstallationsOf(host.ID)) {
		if !installed.ByRole {
			appIDs = append(appIDs, installed.AppID)
		}
	}

	matched := roles.Match(r, host)
	for _, role := range roles.Roles {
		if matched[role.ID] != fleet.NoMatch {
			appIDs = append(appIDs, role.AppIDs...)
		}
	}

	return appIDs
}

// refuseEmptiedRoles returns an error if a role's new selector leaves it without a host in some environment.
func (c *Comparison) refuseEmptiedRoles(before, after state.Reader) error {
	edited := c.rolesWithNewSelectors()
	if len(edited) == 0 {
		return nil
	}

	state.Admit(after, c.org.Row.ID)
	oldRoles := c.matcherOf(before, edited)
	newRoles := c.matcherOf(after, edited)
	environments := lookup.All[model.EnvironmentRow](after, c.org.Row.ID)
	for _, env := range environments {
		if c.request.Hotfix != "" && c.request.Hotfix != env.Name {
			continue
		}

		oldMembers := membersIn(before, oldRoles, env.ID)
		newMembers := membersIn(after, newRoles, env.ID)
		for _, role := range newRoles.Roles {
			isEmptied := role.Err == nil && len(oldMembers[role.ID]) > 0 && len(newMembers[role.ID]) == 0
			if isEmptied && !excludes(role.Selector, env, environments) {
				return c.emptiedRoleError(role.RoleRow, env, oldMembers[role.ID])
			}
		}
	}

	return nil
}

// rolesWithNewSelectors returns the IDs of the roles whose selectors the site changes, unless that undoes an edit.
func (c *Comparison) rolesWithNewSelectors() set {
	ids := set{}
	for _, d := range c.differences {
		if d.Action != Update || d.local.Type.Name != "role" {
			continue
		}

		id := idIn(d.server.Doc)
		version := selectorVersion(d.local)
		if version != selectorVersion(d.server) && !isRecent(c.record.Versions[id], version) {
			ids[id] = true
		}
	}

	return ids
}

// matcherOf returns a matcher for some roles, apart from those that assign nothing.
func (c *Comparison) matcherOf(r state.Reader, ids set) *fleet.RoleMatcher {
	matcher := fleet.NewRoleMatcher(r, c.org.Row.ID)
	matcher.Roles = slices.DeleteFunc(matcher.Roles, func(role fleet.AssignedRole) bool { return !ids[role.ID] })
	return matcher
}

// membersIn returns the hosts of an environment that certainly match each role, by the role's ID.
func membersIn(r state.Reader, roles *fleet.RoleMatcher, envID string) map[string][]*model.HostRow {
	members := map[string][]*model.HostRow{}
	for _, host := range state.List[model.HostRow](r, model.ObjectsOf(envID)) {
		for id, match := range roles.Match(r, host) {
			if match == fleet.Matches {
				members[id] = append(members[id], host)
			}
		}
	}

	return members
}

// excludes reports whether a selector rules out an environment with env:. Ruling out all of them is likely a typo.
func excludes(selector string, env *model.EnvironmentRow, all []*model.EnvironmentRow) bool {
	allows := func(env *model.EnvironmentRow) bool { return revision.CanMatchIn(selector, env.Name) }
	return !allows(env) && slices.ContainsFunc(all, allows)
}

// maxShownLabels is how many labels of a role's former hosts an error lists.
const maxShownLabels = 12

func (c *Comparison) emptiedRoleError(role *model.RoleRow, env *model.EnvironmentRow, hosts []*model.HostRow) error {
	var names []string
	counts := map[string]int{}
	for _, host := range hosts {
		if c.org.Grants.OnHost(host).Has(model.PermView) {
			names = append(names, host.Name)
			for key, value := range host.Labels {
				counts[key+"="+value]++
			}
		}
	}

	// The label that was meant is one that all the hosts share.
	labels := slices.Sorted(maps.Keys(counts))
	slices.SortStableFunc(labels, func(a, b string) int { return counts[b] - counts[a] })
	slices.Sort(names)

	lost := "an environment whose hosts you can't see"
	if len(names) > 0 {
		lost = fmt.Sprintf("%s, where the role has %s", env.Name, model.SomeNames(names))
	}

	if len(labels) > 0 {
		lost += " (labels: " + model.FirstNames(labels, maxShownLabels) + ")"
	}

	return model.Errorf(model.Conflict, "role %s: the new selector %.200q matches no host in %s; nothing was done: "+
		"correct the selector; to uninstall the role, delete it, exclude the environment with -env:NAME, or pass --force",
		role.Name, role.Selector, lost)
}
