package api

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// permissions lists the caller's permissions, so that a client can hide what would be refused. There is an entry for
// each organization, and for each environment and host at which the caller is in a group. Hidden objects and suspended
// organizations are omitted.
func (c caller) permissions(r state.Reader) []spec.Right {
	all := []spec.Right{}
	for _, org := range c.organizations(r) {
		callerGrants := c.grantsOf(r, org.ID)
		role := callerGrants.role("", "")
		if !role.May(auth.SeeName) || org.Suspended != nil {
			continue
		}

		entry := spec.Right{Organization: org.Name, May: allowedActions(role)}

		// Reading events is not an action of any role, because it also requires that nothing in the organization is hidden.
		if (scope{org: org, role: role, grants: callerGrants}).checkMayReadEvents() == nil {
			entry.May = append(entry.May, "events")
		}

		all = append(all, entry)

		// id names a host, an environment, or the organization. The lookup of an environment fails for the last.
		for id := range callerGrants.groups {
			envID := id
			hostID := ""
			hostName := ""
			if host, err := lookup.ByID[model.HostRow](r, org.ID, id); err == nil {
				envID = host.EnvID()
				hostID = id
				hostName = host.Name
			}

			env, err := lookup.ByID[model.EnvironmentRow](r, org.ID, envID)
			if role := callerGrants.role(envID, hostID); err == nil && role.May(auth.SeeName) {
				all = append(all, spec.Right{
					Organization: org.Name,
					Environment:  env.Name,
					Host:         hostName,
					May:          allowedActions(role),
				})
			}
		}
	}

	slices.SortFunc(all, func(a, b spec.Right) int {
		return cmp.Or(cmp.Compare(a.Organization, b.Organization),
			cmp.Compare(a.Environment, b.Environment), cmp.Compare(a.Host, b.Host))
	})

	return all
}

// allowedActions returns the names of the actions that a role allows.
func allowedActions(role auth.Role) []string {
	names := []string{
		auth.Read:       "read",
		auth.Design:     "design",
		auth.Operate:    "operate",
		auth.ReadSecret: "secrets",
		auth.Manage:     "manage",
	}

	allowed := []string{}
	for action := auth.Read; role.May(action); action++ {
		allowed = append(allowed, names[action])
	}

	return allowed
}
