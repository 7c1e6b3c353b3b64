package api

import (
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

// masked returns s with all secret values masked.
func masked(s lookup.Show) lookup.Show {
	s.Obfuscate = true
	return s
}
