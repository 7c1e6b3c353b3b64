package api

import (
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// asActor returns the caller as it is stored in a row.
func (c caller) asActor() model.Actor {
	m := model.Actor{Name: c.name}
	switch {
	case c.user != nil:
		m.UserID = c.user.ID
	case c.key != nil:
		m.KeyID = c.key.ID
	}

	return m
}

// callerOfActor returns the caller for a stored actor, as if it had just logged in. It returns false if the user or key
// was deleted, is blocked or has expired.
func callerOfActor(r state.Reader, m model.Actor) (caller, bool) {
	if user, ok := state.Get[model.UserRow](r, m.UserID); ok && !user.Disabled {
		return caller{name: user.Username, user: user, hasCodes: true}, true
	}

	if k, ok := state.Get[model.ApplicationKeyRow](r, m.KeyID); ok && account.InactiveReason(r, m, k.OrgID) == "" {
		return caller{name: "key " + k.Name, key: k}, true
	}

	return caller{}, false
}

// scopeOfActor returns a stored actor's current scope in an organization. It returns false if the actor no longer
// exists or has no access there.
func scopeOfActor(r state.Reader, m model.Actor, orgID string) (at scope, ok bool) {
	c, exists := callerOfActor(r, m)
	org, ok := state.Get[model.OrganizationRow](r, orgID)
	if !ok || !exists {
		return scope{}, false
	}

	at = scope{org: org, grants: c.grantsOf(r, orgID)}
	return at, at.grants.At("", "").Has(model.PermVisit)
}

// ScheduleWorld returns the services with which schedules run under the permissions that their owners have in the API.
func ScheduleWorld(actions rollout.World, hosts *fleet.Index) rollout.World {
	actions.Select = selectFor(hosts)
	return actions
}

// selectFor returns an implementation of rollout.World.Select, which evaluates a selector with the current permissions
// of a stored actor. It refuses a selector that would need a confirmation, because nobody is there to confirm it.
func selectFor(index *fleet.Index) func(state.Reader, string, model.Actor, string) ([]*model.HostRow, error) {
	return func(r state.Reader, orgID string, actor model.Actor, query string) (hosts []*model.HostRow, err error) {
		at, ok := scopeOfActor(r, actor, orgID)
		if !ok {
			return nil, model.Errorf(model.Forbidden, "%s has no permissions in the organization anymore", actor.Name)
		}

		// Match only the hosts and settings that the actor may see. The argument false leaves secrets unmasked if the actor
		// may see them.
		selected, err := index.Get(r, orgID).Select(query, at.fleetAccess(at.sees(r, false)))
		if err != nil {
			return nil, err
		}

		if selected.Unsafe {
			return nil, model.Errorf(model.Invalid,
				"the selector has bare words, which match parts of names, or an exclusion that may miss its hosts%s: "+
					"write terms like name:web*, and exclude only hosts that exist", inParentheses(selected.Warnings))
		}

		selected.SortByName()
		for _, h := range selected.Hosts {
			hosts = append(hosts, h.Row)
		}

		return hosts, nil
	}
}
