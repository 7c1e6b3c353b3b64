package api

import (
	"errors"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// roleEndpoints returns the endpoints for host roles, which assign applications and settings to the hosts that
// match a selector. They are unrelated to a caller's model.Permissions.
func roleEndpoints() map[string]endpoint {
	return objects[model.RoleRow, model.Role, *model.RoleRow]{
		read:    model.PermView,
		change:  model.PermEdit,
		secrets: marksSecrets,
		doc: func(c *call, r state.Reader, at scope, row *model.RoleRow) model.Role {
			return document.Role(r, row, c.showOptions(at.permissions))
		},
		create: func(c *call, tx *state.Tx, at scope, doc model.Role) (*model.RoleRow, error) {
			if err := addIfMissing(c, tx, at, doc.Applications...); err != nil {
				return nil, err
			}

			return orchestrate.CreateRole(tx, at.org.ID, doc)
		},
		update: func(c *call, tx *state.Tx, at scope, id string) (*model.RoleRow, error) {
			patch, err := model.Decode[model.Role](c.body)
			if err != nil {
				return nil, err
			}

			if err := addIfMissing(c, tx, at, patch.Applications...); err != nil {
				return nil, err
			}

			return orchestrate.UpdateRole(tx, at.org.ID, id, c.body)
		},
		remove: orchestrate.DeleteRole,
	}.endpoints()
}

// checkRoles checks that the organization's host roles are still valid after a transaction.
func checkRoles(c *call, tx *state.Tx, at scope) error {
	// The transaction may have deleted the organization.
	if at.org == nil || !lookup.OrganizationExists(tx.Untracked(), at.org.ID) {
		return nil
	}

	// The selectors of a site are checked after its last write.
	if len(state.Changed[model.RoleRow](tx)) > 0 && !c.partOfSite {
		if err := c.fleet(tx, at).CheckRoles(tx, c.fleetAccess(tx, at)); err != nil {
			return err
		}
	}

	return delivery.CheckRoles(tx, at.org.ID)
}

// hideRoleConflict removes the name of a host that the caller may not see from an error about roles.
func (at scope) hideRoleConflict(err error) error {
	if conflict, ok := errors.AsType[*delivery.RoleConflictError](err); ok && !at.mayRead(conflict.Host) {
		return conflict.WithoutHost()
	}

	return err
}
