package api

import (
	"cmp"
	"maps"

	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

func roleEndpoints() map[string]endpoint {
	return objects[model.RoleRow, model.Role, *model.RoleRow]{
		read:    auth.Read,
		change:  auth.Operate,
		secrets: marksSecrets,
		doc: func(c *call, r state.Reader, at scope, row *model.RoleRow) model.Role {
			return document.Role(r, row, c.show(at.role))
		},
		create: func(c *call, tx *state.Tx, at scope, doc model.Role) (*model.RoleRow, error) {
			if len(doc.Labels)+len(doc.Applications)+len(doc.Settings) > 0 && !at.grants.mayEverywhere(auth.ReadSecret) {
				return nil, errRoleRights() // before an error can name a hidden host
			}

			return orchestrate.CreateRole(tx, at.org.ID, doc)
		},
		update: func(c *call, tx *state.Tx, at scope, id string) (*model.RoleRow, error) {
			row, err := orchestrate.UpdateRole(tx, at.org.ID, id, c.body)
			return row, cmp.Or(at.checkMayWriteRoles(tx), err)
		},
		remove: orchestrate.DeleteRole,
	}.endpoints()
}

func errRoleRights() error {
	return model.Errorf(model.Forbidden,
		"a role that gives labels, applications or settings reads and changes all hosts, "+
			"which needs the group users or admin everywhere: ask an administrator of the organization")
}

// checkMayWriteRoles checks the caller's rights for the roles that a transaction writes.
func (at scope) checkMayWriteRoles(tx *state.Tx) error {
	gives := func(row *model.RoleRow) bool { return row != nil && (len(row.Labels) > 0 || row.Assigned) }
	needed := false
	for _, change := range state.Changed[model.RoleRow](tx) {
		needed = needed || gives(change.Old) || gives(change.New)
	}

	if needed && !at.grants.mayEverywhere(auth.ReadSecret) {
		return errRoleRights()
	}

	if at.owner.Level == model.LevelRole && len(state.Changed[model.SettingRow](tx)) > 0 &&
		!at.grants.mayEverywhere(auth.Operate) {
		return model.Errorf(model.Forbidden, "the settings of a role override those of all environments, "+
			"so you must be allowed to change settings everywhere: ask an administrator of the organization")
	}

	return nil
}

// checkRoles checks what any write means for the roles of its organization.
func checkRoles(c *call, tx *state.Tx, at scope) error {
	if at.org == nil || !lookup.OrgKept(tx.Untracked(), at.org.ID) {
		return nil
	}

	if err := at.checkMayWriteRoles(tx); err != nil {
		return err
	}

	if len(state.Changed[model.RoleRow](tx)) > 0 {
		if err := c.fleet(tx, at).CheckRoles(tx, c.fleetAccess(tx, at)); err != nil {
			return err
		}
	}

	if err := orchestrate.CheckRoles(tx, at.org.ID); err != nil {
		return err
	}

	hosts := state.Changed[model.HostRow](tx)
	if len(hosts) == 0 {
		return nil
	}

	guard := at.roleGuard(tx.Untracked())
	for _, h := range hosts {
		if guard == nil || h.New == nil {
			continue
		}

		if h.Old == nil { // without labels, it gets what its environment gives every host
			h.Old = &model.HostRow{Object: h.New.Object}
		}

		if err := guard.CheckHost(h.Old, h.New); err != nil {
			return err
		}
	}

	return nil
}

// roleGuard returns nil if the caller may see all secrets.
func (at scope) roleGuard(r state.Reader) *orchestrate.RoleGuard {
	if at.grants.mayEverywhere(auth.ReadSecret) {
		return nil
	}

	return orchestrate.NewRoleGuard(r, at.org.ID, at.sees(r, false))
}

// mayJoinRoles checks the roles into which an action would put hosts, since the leader carries it out later.
func (at scope) mayJoinRoles(r state.Reader, hosts []*model.HostRow, a *model.HostAction) error {
	if a.Action != "label" && a.Action != "move" {
		return nil
	}

	guard := at.roleGuard(r)
	if guard == nil {
		return nil
	}

	for _, h := range hosts {
		after := *h
		after.Labels = model.Labels{}
		maps.Copy(after.Labels, h.Labels)
		for key, value := range a.Labels {
			delete(after.Labels, key)
			if value != nil {
				after.Labels[key] = *value
			}
		}

		if env, err := lookup.ByName[model.EnvironmentRow](r, at.org.ID, a.Environment); err == nil {
			after.OwnerID = env.ID
		}

		if err := guard.CheckHost(h, &after); err != nil {
			return err
		}
	}

	return nil
}
