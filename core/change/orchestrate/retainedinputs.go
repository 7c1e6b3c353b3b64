package orchestrate

import (
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// storeRetainedInputs stores the earlier expansion or the earlier facts that a context continues to use after a write,
// if the draft has any.
func storeRetainedInputs(tx *state.Tx, ctx *model.ContextRow, kept plan.Carryover) error {
	if kept.Expansion != nil {
		return agents.RecordExpansion(tx, ctx, kept.Expansion)
	}

	if kept.Held == nil {
		return nil
	}

	row, ok := state.Edit[model.FactsRow](tx, ctx.HostID)
	if !ok {
		row = &model.FactsRow{OrgID: ctx.OrgID, HostID: ctx.HostID, Digest: kept.Held.Digest}
	}

	if row.Held == nil {
		row.Held = map[string]model.HeldFacts{}
	}

	held := *kept.Held
	held.Why = agents.Truncate(held.Why, agents.MaxError)
	row.Held[ctx.ID] = held
	return state.Put(tx, row)
}
