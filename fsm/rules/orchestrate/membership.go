package orchestrate

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/fleet"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// roleCause says why the roles of a host are evaluated. The zero value is a person's write that takes the host out of
// no role.
type roleCause struct {
	machine bool                   // its machine reported something
	before  map[string]fleet.Match // a person changed the host, which had these results until then
	plan    *model.DeferredPlan    // a person changed the role that owns the plan
}

// removes reports whether a person's write is the reason why a host does not match a role.
func (c roleCause) removes(role *model.RoleRow) bool {
	if c.plan != nil {
		return c.plan.Owner.ID == role.ID && (c.plan.Reselect || !role.Assigned)
	}

	return c.before[role.ID] != fleet.NoMatch
}

// roleMatcher returns the matcher of an organization. A transaction compiles it again only after it has written a role
// or an environment.
func roleMatcher(r state.Reader, orgID string) *fleet.RoleMatcher {
	type key struct{ orgID, rows string }
	k := key{orgID: orgID}
	if roles := state.Keys[model.RoleRow](r, model.AssignedRolesOf(orgID)); len(roles) > 0 {
		k.rows = string(model.ToJSON([]any{
			state.List[model.RoleRow](r, model.ObjectsOf(orgID)),
			state.List[model.EnvironmentRow](r, model.ObjectsOf(orgID)),
		}))
	}

	return state.Cached(r, k, func() *fleet.RoleMatcher { return fleet.NewRoleMatcher(r, orgID) })
}

// membershipPlanner computes the memberships that hosts should have in one state.
type membershipPlanner struct {
	r         state.Reader
	matcher   *fleet.RoleMatcher
	conflicts map[[2]string]string // by the ids of two roles
}

func newMembershipPlanner(r state.Reader, orgID string) *membershipPlanner {
	return &membershipPlanner{r, roleMatcher(r, orgID), map[[2]string]string{}}
}

// next returns the present membership of a host, and the one that it should have. If the roles that it would join
// conflict, it joins none.
func (p *membershipPlanner) next(h *model.HostRow, cause roleCause) (old, next model.MembershipRow) {
	old = lookup.Membership(p.r, h.ID)
	old.OrgID = h.OrgID
	old.HostID = h.ID
	next = model.MembershipRow{OrgID: h.OrgID, HostID: h.ID}
	results := p.matcher.Match(p.r, h)
	var roles []*model.RoleRow
	isNew := func(role *model.RoleRow) bool { return !slices.Contains(old.Roles, role.ID) }
	for _, role := range p.matcher.Roles {
		if m := results[role.ID]; m == fleet.Matches ||
			(m == fleet.Unsure && !isNew(role.RoleRow) && !slices.Contains(old.Kept, role.ID)) {
			roles = append(roles, role.RoleRow)
		}
	}

	next.Problem = instances.RoleConflictReason(p.r, h, roles)
	if next.Problem != "" {
		roles = slices.DeleteFunc(roles, func(role *model.RoleRow) bool { return len(role.AppIDs) > 0 && isNew(role) })
	}

	if slices.ContainsFunc(roles, isNew) {
		kept := slices.DeleteFunc(lookup.Roles(p.r, old.Kept), cause.removes)
		if conflict := p.conflict(append(kept, roles...)); conflict != "" {
			next.Problem = conflict
			roles = slices.DeleteFunc(roles, isNew)
		}
	}

	for _, role := range roles {
		next.Roles = append(next.Roles, role.ID)
		next.AppIDs = appendNew(next.AppIDs, role.AppIDs...)
	}

	given := slices.Clone(next.AppIDs)
	for _, role := range lookup.Roles(p.r, old.Roles) {
		if slices.Contains(next.Roles, role.ID) || cause.removes(role) {
			continue
		}

		apps := slices.DeleteFunc(slices.Clone(role.AppIDs), func(id string) bool {
			ctx, ok := state.Find[model.ContextRow](p.r, model.ContextOf(h.ID, id))
			return !ok || !ctx.ByRole || slices.Contains(given, id)
		})

		if len(apps) > 0 {
			next.Roles = append(next.Roles, role.ID)
			next.Kept = append(next.Kept, role.ID)
			next.AppIDs = appendNew(next.AppIDs, apps...)
		}
	}

	slices.Sort(next.Roles)
	slices.Sort(next.Kept)
	return old, next
}

func appendNew(list []string, items ...string) []string {
	for _, item := range items {
		if !slices.Contains(list, item) {
			list = append(list, item)
		}
	}

	return list
}

// conflict describes a key to which two of some roles give different values, or returns "".
func (p *membershipPlanner) conflict(roles []*model.RoleRow) string {
	for i, b := range roles {
		for _, a := range roles[:i] {
			pair := [2]string{a.ID, b.ID}
			if _, known := p.conflicts[pair]; !known {
				p.conflicts[pair] = roleConflict(p.r, a, b)
			}

			if text := p.conflicts[pair]; text != "" {
				return text
			}
		}
	}

	return ""
}

// roleConflict describes a key to which two roles give different values, or returns "".
func roleConflict(r state.Reader, a, b *model.RoleRow) string {
	if a.Name > b.Name {
		a, b = b, a
	}

	others := lookup.SettingRows(r, b.ID)
	for _, s := range lookup.SettingRows(r, a.ID) {
		i := slices.IndexFunc(others, func(o *model.SettingRow) bool { return o.Name == s.Name })
		if i >= 0 && (s.Link != others[i].Link || s.Property != others[i].Property || s.Hosts != others[i].Hosts ||
			(s.Hosts == "" && !sameJSON(s.Value, others[i].Value))) {
			return fmt.Sprintf("the roles %q and %q give the setting %q different values", a.Name, b.Name, s.Name)
		}
	}

	return ""
}

func errRoleConflict(r state.Reader, h *model.HostRow, conflict string) error {
	if strings.HasSuffix(conflict, model.NoAgent) {
		return model.Errorf(model.Conflict, "host %s: %s: leave it out of the role's selector, for example by a label",
			lookup.HostPath(r, h), conflict)
	}

	return model.Errorf(model.Conflict,
		"%s, and the host %s would have both: give the same value, set it in only one, or change a selector",
		conflict, lookup.HostPath(r, h))
}

// outdatedHosts returns the sorted ids of the hosts whose roles a plan changes, and the first new conflict.
func outdatedHosts(r state.Reader, write *model.DeferredPlan) (ids []string, conflict error) {
	p := newMembershipPlanner(r, write.OrgID)
	for _, h := range state.List[model.HostRow](r, model.HostsOfOrganization(write.OrgID)) {
		old, next := p.next(h, roleCause{plan: write})
		if reflect.DeepEqual(old, next) {
			continue
		}

		ids = append(ids, h.ID)
		if conflict == nil && next.Problem != "" && next.Problem != old.Problem {
			conflict = errRoleConflict(r, h, next.Problem)
		}
	}

	slices.Sort(ids)
	return ids, conflict
}

// withRoles runs write, with which a person changes the name, environment or labels of a host, and then changes its
// roles.
func withRoles(tx *state.Tx, hostID string, write func() error) error {
	h, _ := state.Get[model.HostRow](tx, hostID) // the callers have read it
	before := roleMatcher(tx, h.OrgID).Match(tx, h)
	if before != nil { // an earlier plan would not know that a person made the host leave
		if err := CatchUp(tx, hostID); err != nil {
			return err
		}
	}

	if err := write(); err != nil {
		return err
	}

	return assignRoles(tx, hostID, roleCause{before: before})
}

// errReleases ends a change of roles that a machine caused, and that would remove something from it.
var errReleases = errors.New("its facts no longer fit its roles, but following them would remove resources: " +
	"change a label of the host to confirm that")

// assignRoles gives a host the roles that it should have, with their applications and settings. If nobody waits for the
// result, a failure is stored as the problem of the host. Errors: Conflict (two roles differ), and those of an
// installation.
func assignRoles(tx *state.Tx, hostID string, cause roleCause) error {
	h, ok := state.Get[model.HostRow](tx, hostID)
	if !ok {
		return nil
	}

	p := newMembershipPlanner(tx, h.OrgID)
	if old, next := p.next(h, cause); reflect.DeepEqual(old, next) {
		return nil
	}

	if err := CatchUp(tx, hostID); err != nil { // it may change the membership
		return err
	}

	old, next := p.next(h, cause)
	if attended := !cause.machine && (cause.plan == nil || cause.plan.Sequence == 0); attended {
		if next.Problem != "" && next.Problem != old.Problem {
			return errRoleConflict(tx, h, next.Problem)
		}

		return changeMembership(tx, h, old, next, cause)
	}

	before := tx.Snapshot()
	err := tx.Atomic(func() error {
		if err := changeMembership(tx, h, old, next, cause); err != nil || !cause.machine || !releases(tx, before) {
			return err
		}

		return errReleases
	})

	switch code := model.CodeOf(err); {
	case errors.Is(err, errReleases):
		old.Problem = err.Error()
	case err != nil && (code == model.Invalid || code == model.Conflict || code == model.TooLarge):
		old.Problem = "its roles cannot be applied: change a label of the host to see why"
	default:
		return err
	}

	return putMembership(tx, old)
}

// releases reports whether the writes since before remove a resource from any host, now or by a deferred plan.
func releases(tx *state.Tx, before state.Reader) bool {
	for _, c := range state.Created[model.Change](tx) {
		_, earlier := state.Get[model.Change](before, c.ID)
		if d := (plan.Draft{Tasks: lookup.WithTasks(tx, c).Tasks}); !earlier && c.Rollout == "" && d.FirstRelease() != "" {
			return true
		}
	}

	for _, p := range state.Created[model.DeferredPlan](tx) {
		if _, earlier := state.Get[model.DeferredPlan](before, p.Key()); earlier {
			continue
		}

		scope := plan.NewScope(before, tx, p)
		for _, ctx := range scope.Contexts() {
			if d := scope.Draft(tx, ctx); d.FirstRelease() != "" {
				return true
			}
		}
	}

	return false
}

// changeMembership uninstalls with the old settings, changes the settings of what stays, and installs with the new
// ones.
func changeMembership(tx *state.Tx, h *model.HostRow, old, next model.MembershipRow, cause roleCause) error {
	for _, ctx := range slices.Backward(plan.ContextsByPosition(tx, h.ID)) {
		if ctx.ByRole && slices.Contains(old.AppIDs, ctx.AppID) && !slices.Contains(next.AppIDs, ctx.AppID) {
			if err := uninstall(tx, ctx, Trigger{Handlers: true}); err != nil {
				return err
			}
		}
	}

	var keys []string
	for _, id := range slices.Concat(old.Roles, next.Roles) {
		if slices.Contains(old.Roles, id) != slices.Contains(next.Roles, id) {
			keys = appendNew(keys, settingKeys(tx, id)...)
		}
	}

	t := Trigger{Handlers: cause.plan == nil || !cause.plan.Unsent}
	if err := withHandlers(tx, lookup.OwnerOf(h), keys, t, func() error { return putMembership(tx, next) }); err != nil {
		return err
	}

	for _, id := range next.AppIDs {
		if _, installed := state.Find[model.ContextRow](tx, model.ContextOf(h.ID, id)); installed {
			continue
		}

		if _, err := InstallApplication(tx, h.OrgID, h.ID, model.ApplicationContext{
			Application: lookup.ApplicationName(tx, id),
			ByRole:      true,
		}); err != nil {
			return err
		}
	}

	return nil
}

func putMembership(tx *state.Tx, m model.MembershipRow) error {
	old, exists := state.Get[model.MembershipRow](tx, m.HostID)
	switch {
	case len(m.Roles) == 0 && m.Problem == "":
		state.Delete[model.MembershipRow](tx, m.HostID)
	case !exists || !reflect.DeepEqual(*old, m):
		return state.Put(tx, &m)
	}

	return nil
}

// checkNotOfRole returns Conflict if a role that a host matches gives it an application.
func checkNotOfRole(r state.Reader, ctx *model.ContextRow) error {
	m := lookup.Membership(r, ctx.HostID)
	for _, role := range lookup.Roles(r, m.Roles) {
		if slices.Contains(role.AppIDs, ctx.AppID) && !slices.Contains(m.Kept, role.ID) {
			return model.Errorf(model.Conflict,
				"the role %q gives this host the application %q: take the host out of the role, or the application",
				role.Name, lookup.ApplicationName(r, ctx.AppID))
		}
	}

	return nil
}

// followMachine changes the roles of a host after its machine has reported something.
func followMachine(tx *state.Tx, h *model.HostRow) error {
	if !roleMatcher(tx, h.OrgID).ReadsMachines() {
		return nil
	}

	return assignRoles(tx, h.ID, roleCause{machine: true})
}

// FollowFacts changes the roles of hosts that have reported their facts, each in a transaction of its own. Errors are
// those of the store.
func FollowFacts(
	ctx context.Context, store state.Updater, view *state.View, orgID string, hostIDs []string,
) (err error) {
	p := newMembershipPlanner(view, orgID)
	for _, id := range hostIDs {
		h, ok := state.Get[model.HostRow](view, id)
		if !ok || !p.matcher.ReadsMachines() {
			continue
		}

		if old, next := p.next(h, roleCause{machine: true}); !reflect.DeepEqual(old, next) {
			err = errors.Join(err, store.Update(ctx, func(tx *state.Tx) error {
				return assignRoles(tx, id, roleCause{machine: true})
			}))
		}
	}

	return err
}
