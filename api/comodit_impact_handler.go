package api

import (
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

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

	doc := spec.SettingImpact{SettingImpact: impact, Orchestrations: []spec.OrchestrationImpact{}}
	if err != nil || !at.grants.At("", "").Has(model.PermView) {
		return doc, err
	}

	for _, triggered := range c.rolloutServices().Impact(r, at.owner, c.params["key"], c.caller.asActor()) {
		w := triggered.Workflow
		doc.Orchestrations = append(doc.Orchestrations, spec.OrchestrationImpact{
			Orchestration: spec.ImpactedOrchestration{Name: w.ComoditName(), Operations: document.Operations(r, w)},
			Hosts:         triggered.Hosts,
		})
	}

	return doc, nil
}
