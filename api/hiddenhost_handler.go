package api

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// showHiddenHosts lets a client find out whether an earlier change has reached all its hosts. It takes objects that the
// caller may read and not a selector, because a selector could be used to guess the names and labels of hidden hosts.
func showHiddenHosts(c *call, r state.Reader, at scope) (any, error) {
	var out spec.HiddenHosts
	state.Admit(r, at.org.ID)
	owners, err := parseHostOwners(r, at, c.query["of"])
	if err != nil || at.grants.Everywhere().Has(model.PermView) {
		return out, err
	}

	access := c.fleetAccess(r, at)
	access.Read = func(envID, hostID string) bool {
		return hostID == "" || !at.grants.At(envID, hostID).Has(model.PermView)
	}
	hidden, err := c.fleet(r, at).Select("", access)
	if err != nil {
		return nil, err
	}

	inRoles := map[string]bool{}
	for _, role := range lookup.All[model.RoleRow](r, at.org.ID) {
		if !owners["role:"+role.Name] {
			continue
		}

		members, err := c.fleet(r, at).Select(model.Term("role", role.Name), access)
		if err != nil {
			return nil, err
		}

		for _, h := range members.Hosts {
			inRoles[h.Row.ID] = true
		}
	}

	for _, h := range hidden.Hosts {
		isIncluded := len(owners) == 0 || inRoles[h.Row.ID] || owners.have(&h.Summary)
		switch {
		case !owners["environment:"+h.Summary.Environment] && (!isIncluded || awaitsPromotions(r, h)):
		case h.Summary.IsUpdating():
			out.Updating = true
		case h.Summary.LacksChange():
			out.Behind = true
		case h.Summary.Status == model.StatusDrifted && !h.Summary.Observed:
			out.Drifted = true
		}
	}

	return out, nil
}

// awaitsPromotions reports whether shared changes reach a host only when someone promotes them.
func awaitsPromotions(r state.Reader, h *fleet.Host) bool {
	return revision.TrackOf(r, h.Row.EnvID()) != model.MainTrack
}

// hostOwners is a set of objects that have hosts, each written as TYPE:NAME.
type hostOwners map[string]bool

// have reports whether a host has one of the applications, platforms or distributions.
func (o hostOwners) have(h *model.HostSummary) bool {
	return o["platform:"+h.Platform] || o["distribution:"+h.Distribution] ||
		slices.ContainsFunc(h.Applications, func(name string) bool { return o["application:"+name] })
}

// parseHostOwners returns Invalid for an unknown type of object, and Forbidden unless the caller may read all the
// objects. An empty list stands for the organization.
func parseHostOwners(r state.Reader, at scope, values []string) (hostOwners, error) {
	owners := hostOwners{}
	mayRead := len(values) > 0 || at.permissions.Has(model.PermView)
	for _, value := range values {
		owners[value] = true
		switch kind, name, _ := strings.Cut(value, ":"); kind {
		case "environment":
			env, err := lookup.ByName[model.EnvironmentRow](r, at.org.ID, name)
			mayRead = mayRead && err == nil && at.grants.At(env.ID, "").Has(model.PermView)
		case "role", "application", "platform", "distribution":
			mayRead = mayRead && at.permissions.Has(model.PermView)
		default:
			return nil, model.Errorf(model.Invalid, "of is %.40q: specify an object such as role:web", value)
		}
	}

	if !mayRead {
		return nil, errForbidden()
	}

	return owners, nil
}
