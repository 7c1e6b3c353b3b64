package api

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// permissions lists the caller's permissions, so that a client can hide what would be refused. There is an entry for
// each organization, and for each environment and host at which the caller is in a group. Hidden objects and suspended
// organizations are omitted.
func (c caller) permissions(r state.Reader) []spec.Right {
	all := []spec.Right{}
	for _, org := range c.organizations(r) {
		if org.Suspended != nil {
			continue
		}

		grants := c.grantsOf(r, org.ID)
		for _, level := range grants.Levels() {
			if entry, ok := describePermissions(r, org, grants, level); ok {
				all = append(all, entry)
			}
		}
	}

	slices.SortFunc(all, func(a, b spec.Right) int {
		return cmp.Or(cmp.Compare(a.Organization, b.Organization),
			cmp.Compare(a.Environment, b.Environment), cmp.Compare(a.Host, b.Host))
	})

	return all
}

// describePermissions returns the entry for one level of an organization, or false if that level is hidden.
func describePermissions(
	r state.Reader, org *model.OrganizationRow, grants access.Grants, level access.Level,
) (spec.Right, bool) {
	permissions := grants.At(level.EnvID, level.HostID)
	if !permissions.Has(model.PermVisit) {
		return spec.Right{}, false
	}

	entry := spec.Right{Organization: org.Name, May: []string{}}
	for _, permission := range permissions.List() {
		entry.May = append(entry.May, string(permission))
	}

	if level.EnvID == "" {
		// Events name objects anywhere in the organization, so nothing in it may be hidden from their reader.
		if grants.Everywhere().Has(model.PermView) {
			entry.May = append(entry.May, "events")
		}

		return entry, true
	}

	env, err := lookup.ByID[model.EnvironmentRow](r, org.ID, level.EnvID)
	if err != nil {
		return spec.Right{}, false
	}

	entry.Environment = env.Name
	if host, ok := state.Get[model.HostRow](r, level.HostID); ok {
		entry.Host = host.Name
	}

	return entry, true
}
