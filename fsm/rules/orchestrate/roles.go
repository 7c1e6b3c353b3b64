package orchestrate

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// maxSelectors is how many selectors an organization may save.
const maxSelectors = 200

// Roles returns the type of roles.
func Roles() StoredType[model.RoleRow, model.Role, *model.RoleRow] {
	return StoredType[model.RoleRow, model.Role, *model.RoleRow]{
		doc:      func(r *model.RoleRow) *model.Role { return &r.Document },
		name:     func(d *model.Role) string { return d.Name },
		clean:    func(d *model.Role) { d.UUID, d.Version, d.Organization = "", 0, "" },
		validate: (*model.Role).Validate,
		mask:     func(*model.Role) {},
		restore:  func(_, _ *model.Role, _ patchRequest) error { return nil },
		describe: func(d *model.Role, id, org string, v int) { d.UUID, d.Organization, d.Version = id, org, v },
		prepare:  checkSelector,
	}
}

// checkSelector checks the syntax of a selector, and that the organization may have another one.
func checkSelector(tx *state.Tx, row *model.RoleRow) error {
	if _, err := selector.Parse(row.Document.Query); err != nil {
		return model.Errorf(model.Invalid, "q: %v", err)
	}
	if row.Version == 1 && len(state.Keys[model.RoleRow](tx, model.ObjectsOf(row.OrgID))) >= maxSelectors {
		return model.Errorf(model.Conflict, "this organization has %d roles, which is the maximum: delete one", maxSelectors)
	}
	return nil
}

// fleetTables returns the tables of roles, and of what the leader records about the states of hosts.
func fleetTables() []state.TableDef {
	states := organizationOptions[model.HostStateRow](inClear, state.AuditNothing, func(h *model.HostStateRow) string { return h.OrgID })
	states.Kind, states.Unmetered = model.EventHostState, true
	states.Note = func(_ state.Reader, h *model.HostStateRow) string { return h.Note }
	return []state.TableDef{
		objects[model.RoleRow](inClear),
		state.Define(states),
		internal(inClear, state.TableOptions[model.HostCountsRow]{Unmetered: true}),
	}
}
