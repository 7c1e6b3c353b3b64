package plan

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// Kept is state from before a request that an application on a host must retain. The request must store it before it
// plans anything else for the host.
type Kept struct {
	// Expansion is the last successful expansion, if the request makes the expansion fail.
	Expansion *model.ApplicationRow
	// Held has the earlier values, if new ones that a machine reported would release a resource or make the expansion
	// fail.
	Held *model.HeldFacts
}

// keptExpansion returns the Kept of a write after which an application may not expand any more.
func keptExpansion(was, is *planner) Kept {
	if was == nil || is == nil || was.failed != nil || is.failed == nil {
		return Kept{}
	}

	return Kept{Expansion: was.app}
}

// lastExpansion returns the expansion that a context had before it began to fail, or else failed, which declares
// nothing.
func lastExpansion(r state.Reader, ctx *model.ContextRow, failed *model.ApplicationRow) *model.ApplicationRow {
	a, ok := state.Get[model.AppliedRow](r, ctx.HostID)
	app, exists := state.Get[model.ApplicationRow](r, ctx.AppID)
	if !ok || !exists || a.Expansions[ctx.ID] == "" {
		return failed
	}

	type key struct {
		app    compiledKey
		digest string
	}

	return state.Cached(r, key{compiledKey{app, app.Version}, a.Expansions[ctx.ID]}, func() *model.ApplicationRow {
		content, _ := state.Content(r, ctx.OrgID, a.Expansions[ctx.ID])
		if last, err := app.DecodeExpansion(content); err == nil {
			return last
		}

		return failed
	})
}

// propertyKey names a setting together with the machine's property that it reads. A person who changes the setting ends
// its hold.
func propertyKey(e Effective) string { return e.Key + " " + e.property }

// heldValue returns the earlier value that the application of a chain keeps for a setting that reads a property.
func (c Chain) heldValue(r state.Reader, e Effective) (value string, held bool) {
	if e.property == "" || c.templateOf() == nil || len(c.Owners) == 0 {
		return "", false
	}

	if row, ok := state.Get[model.FactsRow](r, c.host); ok {
		value, held = row.Held[c.Owners[0].ID].Values[propertyKey(e)]
	}

	return value, held
}

// propertiesDraft is FactsDraft for changed properties of machines, which some keys read. If the application must keep
// their earlier values, the draft has only these.
func propertiesDraft(was, is *planner, keys []string) Draft {
	d, why := machineDraft(was, is, "properties", keys, keys)
	if why == "" {
		return d
	}

	held := model.HeldFacts{Digest: FactsDigest(is.r, is.host.ID, is.ctx.ID), Why: why, Values: map[string]string{}}
	if row, ok := state.Get[model.FactsRow](is.r, is.host.ID); ok {
		maps.Copy(held.Values, row.Held[is.ctx.ID].Values)
	}

	from := listedChain(was.r, lookup.OwnerOf(was.ctx))
	to := listedChain(is.r, lookup.OwnerOf(is.ctx))
	for _, key := range keys {
		if e, _ := resolveKey(is.r, to, key, nil); e.property != "" {
			held.Values[propertyKey(e)] = valueAt(was.r, from, key)
		}
	}

	return Draft{Compare: true, Kept: Kept{Held: &held}}
}

// releasedKeys returns the keys whose values differ because a context has stopped keeping earlier properties.
func releasedKeys(was, is *planner) (keys []string) {
	if row, ok := state.Get[model.FactsRow](was.r, was.host.ID); !ok || len(row.Held[was.ctx.ID].Values) == 0 {
		return nil
	}

	from := listedChain(was.r, lookup.OwnerOf(was.ctx))
	to := listedChain(is.r, lookup.OwnerOf(is.ctx))
	return slices.DeleteFunc(to.keys(is.r), func(key string) bool {
		return valueAt(was.r, from, key) == valueAt(is.r, to, key)
	})
}
