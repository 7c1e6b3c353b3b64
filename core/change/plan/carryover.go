package plan

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Carryover is state from before a request that an application on a host must retain. The request must store it before
// it plans anything else for the host.
type Carryover struct {
	// Expansion is the last successful expansion, if the request makes the expansion fail.
	Expansion *model.ApplicationRow
	// Held has the earlier values, if new ones that a machine reported would release a resource or make the expansion
	// fail.
	Held *model.HeldFacts
}

// keptExpansion returns the earlier expansion to keep if an application could be expanded before a request but cannot
// afterwards. Otherwise it returns the zero value.
func keptExpansion(prev, cur *planner) Carryover {
	if prev == nil || cur == nil || prev.failed != nil || cur.failed == nil {
		return Carryover{}
	}

	return Carryover{Expansion: prev.app}
}

// lastExpansion returns the last successful expansion of a context. If none is stored, it returns failed, which
// declares nothing.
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

// propertyKey returns the key under which a held property value is stored. It includes the property, so the hold ends
// when a user points the setting elsewhere.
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

// propertiesDraft is like FactsDraft, for changed machine properties that the settings in keys read. If the new values
// would release a resource or make the expansion fail, the draft has no tasks, and its Carryover has the earlier values
// to hold on to.
func propertiesDraft(prev, cur *planner, keys []string) Draft {
	d, why := machineDraft(prev, cur, "properties", keys, keys)
	if why == "" {
		return d
	}

	held := model.HeldFacts{Digest: FactsDigest(cur.r, cur.host.ID, cur.ctx.ID), Why: why, Values: map[string]string{}}
	if row, ok := state.Get[model.FactsRow](cur.r, cur.host.ID); ok {
		maps.Copy(held.Values, row.Held[cur.ctx.ID].Values)
	}

	from := listedChain(prev.r, lookup.OwnerOf(prev.ctx))
	to := listedChain(cur.r, lookup.OwnerOf(cur.ctx))
	for _, key := range keys {
		if e, _ := resolveKey(cur.r, to, key, nil); e.property != "" {
			held.Values[propertyKey(e)] = valueAt(prev.r, from, key)
		}
	}

	return Draft{Compare: true, Carryover: Carryover{Held: &held}}
}

// unheldKeys returns the keys whose values differ because a context has stopped keeping earlier properties.
func unheldKeys(prev, cur *planner) (keys []string) {
	if row, ok := state.Get[model.FactsRow](prev.r, prev.host.ID); !ok || len(row.Held[prev.ctx.ID].Values) == 0 {
		return nil
	}

	from := listedChain(prev.r, lookup.OwnerOf(prev.ctx))
	to := listedChain(cur.r, lookup.OwnerOf(cur.ctx))
	return slices.DeleteFunc(to.keys(cur.r), func(key string) bool {
		return valueAt(prev.r, from, key) == valueAt(cur.r, to, key)
	})
}
