package orchestrate

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// maxSelectors is how many selectors an organization may save.
const maxSelectors = 200

// Selectors returns the type of saved selectors.
func Selectors() StoredType[model.SelectorRow, model.Selector, *model.SelectorRow] {
	return StoredType[model.SelectorRow, model.Selector, *model.SelectorRow]{
		doc:      func(r *model.SelectorRow) *model.Selector { return &r.Document },
		name:     func(d *model.Selector) string { return d.Name },
		clean:    func(d *model.Selector) { d.UUID, d.Version, d.Organization = "", 0, "" },
		validate: (*model.Selector).Validate,
		mask:     func(*model.Selector) {},
		restore:  func(_, _ *model.Selector, _ patchRequest) error { return nil },
		describe: func(d *model.Selector, id, org string, v int) { d.UUID, d.Organization, d.Version = id, org, v },
		prepare:  checkSelector,
	}
}

// checkSelector checks the syntax of a selector, and that the organization may have another one.
func checkSelector(tx *state.Tx, row *model.SelectorRow) error {
	if _, err := selector.Parse(row.Document.Query); err != nil {
		return model.Errorf(model.Invalid, "q: %v", err)
	}
	if row.Version == 1 && len(state.Keys[model.SelectorRow](tx, model.ObjectsOf(row.OrgID))) >= maxSelectors {
		return model.Errorf(model.Conflict, "this organization has %d saved selectors, which is the maximum: delete one", maxSelectors)
	}
	return nil
}

// fleetTables returns the tables of saved selectors, and of what the leader records about the states of hosts.
func fleetTables() []state.TableDef {
	states := organizationOptions[model.HostStateRow](inClear, state.AuditNothing, func(h *model.HostStateRow) string { return h.OrgID })
	states.Kind, states.Unmetered = model.EventHostState, true
	states.Note = func(_ state.Reader, h *model.HostStateRow) string { return h.Note }
	return []state.TableDef{
		objects[model.SelectorRow](inClear),
		state.Define(states),
		internal(inClear, state.TableOptions[model.HostCountsRow]{Unmetered: true}),
	}
}
