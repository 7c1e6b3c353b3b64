package delivery

import (
	"cmp"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CheckRoles refuses a transaction that breaks a role indirectly: by writing a setting on which the roles of a host
// disagree, or by renaming or deleting an environment that the role's selector names. Call it after the last
// write of every request, so that no route can bypass it. It can fail with an Invalid or Conflict error.
func CheckRoles(tx *state.Tx, orgID string) error {
	// There is nothing to check if the write was unrelated or deleted the organization, or if no role assigns anything.
	if IsApplyingSite(tx) || !mayAffectRoles(tx) || !lookup.OrganizationExists(tx.Untracked(), orgID) {
		return nil
	}

	hasRoles := func(r state.Reader) bool { return state.Any[model.RoleRow](r, model.AssignedRolesOf(orgID)) }
	if !slices.ContainsFunc(revision.Versions(tx, orgID), hasRoles) {
		return nil
	}

	if err := ValidateRoles(tx, orgID); err != nil {
		return err
	}

	for _, env := range state.Changed[model.EnvironmentRow](tx) {
		if env.Old == nil || env.New == nil || env.Old.Name == env.New.Name {
			continue
		}

		if err := checkRolesAfterRename(tx, env.Old, env.New); err != nil {
			return err
		}
	}

	return nil
}

// mayAffectRoles reports whether a transaction has written anything that CheckRoles looks at.
func mayAffectRoles(tx *state.Tx) bool {
	return len(state.Changed[model.SettingRow](tx)) > 0 || len(state.Changed[model.EnvironmentRow](tx)) > 0 ||
		slices.ContainsFunc(state.Changed[model.RoleRow](tx), changesPriority)
}

func changesPriority(role state.RowChange[model.RoleRow]) bool {
	return role.Old != nil && role.New != nil && role.Old.Priority != role.New.Priority
}

// checkRolesAfterRename returns Conflict if renaming an environment changes which roles its hosts match. It ignores
// roles that the same transaction creates or gives another selector.
func checkRolesAfterRename(tx *state.Tx, old, renamed *model.EnvironmentRow) error {
	oldMatcher := fleet.NewRoleMatcher(tx.Before(), old.OrgID)
	newMatcher := roleMatcher(tx, old.OrgID)
	var unedited []*model.RoleRow
	for _, role := range newMatcher.Roles {
		earlier, ok := state.Get[model.RoleRow](tx.Before(), role.ID)
		if ok && earlier.Assigned && role.Selector == revision.RenameEnvironment(earlier.Selector, old.Name, renamed.Name) {
			unedited = append(unedited, role.RoleRow)
		}
	}

	for _, h := range state.List[model.HostRow](tx.Before(), model.ObjectsOf(old.ID)) {
		before := oldMatcher.Match(tx.Before(), h)
		after := newMatcher.Match(tx.Untracked(), h)
		for _, role := range unedited {
			if before[role.ID] != after[role.ID] {
				return model.Errorf(model.Conflict,
					"the new name of the environment would change the hosts of the role %q: change its selector first", role.Name)
			}
		}
	}

	return nil
}

// ValidateRoles validates all roles that assign applications or settings. Each selector must compile, and the roles of
// a host must agree about settings. It can fail with an Invalid or Conflict error.
func ValidateRoles(tx *state.Tx, orgID string) error {
	if IsApplyingSite(tx) {
		return nil // ApplySite checks the final state
	}

	if len(state.Changed[model.RoleRow](tx)) > 0 {
		if err := checkRoleOrder(tx, orgID); err != nil {
			return err
		}
	}

	matcher := roleMatcher(tx, orgID)
	for _, role := range matcher.Roles {
		if role.Err != nil {
			return model.Errorf(model.Invalid, "the selector of the role %q would not work: %v", role.Name, role.Err)
		}
	}

	return checkRoleSettings(tx, matcher)
}

// checkRoleSettings returns Conflict if a setting that the transaction wrote to a role disagrees with another role of
// one of its hosts, or if a new priority causes such a tie.
func checkRoleSettings(tx *state.Tx, matcher *fleet.RoleMatcher) error {
	written := map[string]bool{} // by owner id
	for _, s := range state.Changed[model.SettingRow](tx) {
		written[cmp.Or(s.New, s.Old).Owner.ID] = true
	}

	for _, role := range state.Changed[model.RoleRow](tx) {
		if changesPriority(role) {
			written[role.New.ID] = true
		}
	}

	for _, role := range matcher.Roles {
		for _, other := range matcher.Roles {
			if !written[role.ID] || role.ID == other.ID {
				continue
			}

			if err := checkNoCommonHost(tx, role.RoleRow, other.RoleRow); err != nil {
				return err
			}
		}
	}

	return nil
}

// checkNoCommonHost returns Conflict if two roles set a key to different values and some host has both roles.
func checkNoCommonHost(r state.Reader, a, b *model.RoleRow) error {
	conflict := roleConflict(r, a, b)
	if conflict == nil {
		return nil
	}

	for _, m := range state.List[model.MembershipRow](r, model.MembersOf(a.ID)) {
		if h, ok := state.Get[model.HostRow](r, m.HostID); ok && slices.Contains(m.Roles, b.ID) {
			return errRoleConflict(r, h, conflict)
		}
	}

	return nil
}

// WithDefaultLabels returns the union of labels and defaults, in which labels take precedence.
func WithDefaultLabels(labels, defaults model.Labels) model.Labels {
	all := model.Labels{}
	maps.Copy(all, defaults)
	maps.Copy(all, labels)
	return all
}
