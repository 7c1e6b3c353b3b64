package orchestrate

import (
	"cmp"
	"maps"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/fleet"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// CheckRoles refuses a transaction that breaks a role from outside: it adds a secret that a machine could then claim,
// or renames or deletes an environment that a role selects. Call it after the last write, so that no route is
// forgotten. Errors: Invalid, Conflict.
func CheckRoles(tx *state.Tx, orgID string) error {
	var renamed []string // ids of environments
	concerned := len(parameterEdits(tx)) > 0 || len(state.Created[model.ApplicationRow](tx)) > 0 ||
		len(state.Changed[model.SettingRow](tx)) > 0
	for _, e := range state.Changed[model.EnvironmentRow](tx) {
		concerned = true
		if e.Old != nil && e.New != nil && e.Old.Name != e.New.Name {
			renamed = append(renamed, e.New.ID)
		}
	}

	if !concerned || !lookup.OrgKept(tx.Untracked(), orgID) ||
		len(state.Keys[model.RoleRow](tx, model.AssignedRolesOf(orgID))) == 0 {
		return nil
	}

	if err := checkRoles(tx, orgID); err != nil {
		return err
	}

	for _, envID := range renamed {
		old := fleet.NewRoleMatcher(tx.Before(), orgID)
		is := roleMatcher(tx, orgID)
		for _, h := range state.List[model.HostRow](tx.Before(), model.ObjectsOf(envID)) {
			before := old.Match(tx.Before(), h)
			after := is.Match(tx.Untracked(), h)
			for _, role := range is.Roles {
				if before[role.ID] != after[role.ID] {
					return model.Errorf(model.Conflict,
						"the new name of the environment would change the hosts of the role %q: change its selector first", role.Name)
				}
			}
		}
	}

	return nil
}

// checkRoles checks the selectors, secrets and written settings of the roles that give applications or settings.
func checkRoles(tx *state.Tx, orgID string) error {
	roles := roleMatcher(tx, orgID).Roles
	for _, role := range roles {
		if role.Err != nil {
			return model.Errorf(model.Invalid, "the selector of the role %q would not work: %v", role.Name, role.Err)
		}

		if role.Untrusted == "" {
			continue
		}

		if secrets := plan.RoleSecrets(tx, role.RoleRow); len(secrets) > 0 {
			return model.Errorf(model.Conflict,
				"the role %q selects by %s, which a machine can choose, so it may not give %s: select only by env: and label.KEY:",
				role.Name, role.Untrusted, secrets[0].What)
		}
	}

	written := map[string]bool{}
	for _, s := range state.Changed[model.SettingRow](tx) {
		written[cmp.Or(s.New, s.Old).Owner.ID] = true
	}

	for _, a := range roles {
		for _, b := range roles {
			if written[a.ID] && a.ID != b.ID {
				if err := checkNoCommonHost(tx, a.RoleRow, b.RoleRow); err != nil {
					return err
				}
			}
		}
	}

	return nil
}

// checkNoCommonHost returns Conflict if two roles give a key different values, and a host has both.
func checkNoCommonHost(r state.Reader, a, b *model.RoleRow) error {
	conflict := roleConflict(r, a, b)
	if conflict == "" {
		return nil
	}

	for _, m := range state.List[model.MembershipRow](r, model.MembersOf(a.ID)) {
		if h, ok := state.Get[model.HostRow](r, m.HostID); ok && slices.Contains(m.Roles, b.ID) {
			return errRoleConflict(r, h, conflict)
		}
	}

	return nil
}

// RoleGuard refuses to put hosts into roles whose secrets somebody may not see. It is not safe for concurrent use.
type RoleGuard struct {
	r       state.Reader
	see     plan.See
	matcher *fleet.RoleMatcher
	secrets map[string][]plan.RoleSecret // by the id of the role
}

// NewRoleGuard returns the RoleGuard for what somebody may see in an organization.
func NewRoleGuard(r state.Reader, orgID string, see plan.See) *RoleGuard {
	return &RoleGuard{r, see, roleMatcher(r, orgID), map[string][]plan.RoleSecret{}}
}

// CheckHost returns Forbidden if a host matches such a role as is, but not as was, which may be nil. The rows need not
// be stored.
func (g *RoleGuard) CheckHost(was, is *model.HostRow) error {
	var before map[string]fleet.Match
	if was != nil {
		before = g.matcher.Match(g.r, was)
	}

	after := g.matcher.Match(g.r, is)
	for _, role := range g.matcher.Roles {
		if after[role.ID] != fleet.Matches || before[role.ID] == fleet.Matches {
			continue
		}

		if _, known := g.secrets[role.ID]; !known {
			g.secrets[role.ID] = plan.RoleSecrets(g.r, role.RoleRow)
		}

		for _, s := range g.secrets[role.ID] {
			if (s.Owner.Level != model.LevelEnvironment || s.Owner.ID == is.EnvID()) && !g.see(s.Owner, true) {
				return model.Errorf(model.Forbidden, "this would put a host into the role %q, which has secrets that you may "+
					"not see: ask an administrator of the organization", role.Name)
			}
		}
	}

	return nil
}

// CheckToken is CheckHost for each host that a machine can become with an enrollment token.
func (g *RoleGuard) CheckToken(t *model.EnrollToken) error {
	if t.HostID == "" {
		if err := g.CheckHost(nil, &model.HostRow{
			Object: model.NewObject(t.OrgID, t.EnvID, "new"),
			Labels: t.Labels,
		}); err != nil {
			return err
		}
	}

	for _, h := range state.List[model.HostRow](g.r, model.ObjectsOf(t.EnvID)) {
		if _, taken := state.Get[model.InstanceRow](g.r, h.ID); taken || (t.HostID != "" && t.HostID != h.ID) {
			continue
		}

		old := h
		is := *h
		is.Labels = withDefaultLabels(h.Labels, t.Labels)
		if t.TakeOver || t.HostID != "" { // other tokens get no host that has secrets
			old = nil
		}

		if err := g.CheckHost(old, &is); err != nil {
			return err
		}
	}

	return nil
}

// withDefaultLabels returns labels with those of defaults that they lack.
func withDefaultLabels(labels, defaults model.Labels) model.Labels {
	all := model.Labels{}
	maps.Copy(all, defaults)
	maps.Copy(all, labels)
	return all
}
