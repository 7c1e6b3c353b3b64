package api

import (
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// settingTree returns the tree of an organization's settings, without what the caller may not read. It shows secrets
// only if the caller may see all of them.
func settingTree(c *call, r state.Reader, at scope) (any, error) {
	state.Admit(r, at.org.ID)
	show := c.showOptions(at.permissions)
	show.Key = c.query.Get("key")
	check := func(permissions model.Permissions) {
		show.NoSecret = show.NoSecret || (permissions.Has(model.PermView) && !permissions.Has(model.PermSecrets))
	}
	for _, e := range lookup.All[model.EnvironmentRow](r, at.org.ID) {
		check(at.grants.At(e.ID, ""))
		for _, h := range lookup.Hosts(r, at.org.ID, e.ID) {
			check(at.grants.At(e.ID, h.ID))
		}
	}

	return lookup.Tree(r, at.org.ID, show, func(envID, hostID string) bool {
		return at.grants.At(envID, hostID).Has(model.PermView)
	})
}

// settingImpact returns what a change of the setting in the path would affect, including the orchestrations that it
// would trigger. The response has only names and no values. It omits what the caller may not read, and says that it
// does.
func settingImpact(c *call, r state.Reader, at scope) (any, error) {
	// For a caller who may not see secret settings, they do not exist.
	if _, err := lookup.GetSetting(r, at.owner, c.params["key"], masked(c.showOptions(at.permissions))); err != nil {
		return nil, err
	}

	// The callback says how to show the settings of each affected owner, and whether the caller may read that owner at
	// all. Empty ids ask for the caller's role at the organization.
	impact, err := plan.Impact(r, at.owner, c.params["key"], func(owner model.Owner) (lookup.Show, bool) {
		permissions := at.grants.At("", "")
		switch owner.Level {
		case model.LevelEnvironment:
			permissions = at.grants.At(owner.ID, "")
		case model.LevelHost:
			h, ok := state.Get[model.HostRow](r, owner.ID)
			if !ok {
				return lookup.Show{}, false
			}

			permissions = at.grants.At(h.EnvID(), owner.ID)
		}

		return masked(c.showOptions(permissions)), permissions.Has(model.PermView)
	})
	if err == nil && at.grants.At("", "").Has(model.PermView) {
		impact.OrchestrationHandlerExecutions = c.rolloutServices().Impact(r, at.owner, c.params["key"], c.caller.asActor())
	}

	return impact, err
}

// masked returns s with all secret values masked.
func masked(s lookup.Show) lookup.Show {
	s.Obfuscate = true
	return s
}
