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

// roleCause says why a host's roles are being reevaluated. That matters because only a deliberate change may uninstall
// a role's applications. The zero value stands for a user's write that removes the host from no role.
type roleCause struct {
	machine bool                   // the machine reported new facts or properties
	before  map[string]fleet.Match // a user changed the host; these were its matches before, by role id
	plan    *model.DeferredPlan    // a user changed the role that owns this plan
}

// removes reports whether a user's write is the reason why a host no longer matches a role.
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

// membershipPlanner computes which roles hosts should have. It caches results, so it is valid only while the roles and
// their settings do not change.
type membershipPlanner struct {
	r         state.Reader
	matcher   *fleet.RoleMatcher
	conflicts map[[2]string]string // by the ids of two roles
}

func newMembershipPlanner(r state.Reader, orgID string) *membershipPlanner {
	return &membershipPlanner{r, roleMatcher(r, orgID), map[[2]string]string{}}
}

// next returns a host's stored membership (its roles and the applications that they assign), and the membership that it
// should have. If the host cannot join a role that it matches, next.Problem explains why.
func (p *membershipPlanner) next(host *model.HostRow, cause roleCause) (old, next model.MembershipRow) {
	old = lookup.Membership(p.r, host.ID)
	old.OrgID = host.OrgID
	old.HostID = host.ID
	next = model.MembershipRow{OrgID: host.OrgID, HostID: host.ID}

	roles := p.matchingRoles(host, old)
	isNew := func(role *model.RoleRow) bool { return !slices.Contains(old.Roles, role.ID) }

	// An agentless host cannot join roles that assign applications.
	next.Problem = instances.RoleConflictReason(p.r, host, roles)
	if next.Problem != "" {
		roles = slices.DeleteFunc(roles, func(role *model.RoleRow) bool { return len(role.AppIDs) > 0 && isNew(role) })
	}

	// If any two of its roles would disagree about a setting, the host joins no new role at all. That includes the
	// roles in old.Kept, which the host no longer matches but keeps for their applications.
	if slices.ContainsFunc(roles, isNew) {
		retained := slices.DeleteFunc(lookup.Roles(p.r, old.Kept), cause.removes)
		if conflict := p.conflict(append(retained, roles...)); conflict != "" {
			next.Problem = conflict
			roles = slices.DeleteFunc(roles, isNew)
		}
	}

	for _, role := range roles {
		next.Roles = append(next.Roles, role.ID)
		next.AppIDs = appendNew(next.AppIDs, role.AppIDs...)
	}

	p.retainUnmatched(&next, old, cause)
	slices.Sort(next.Roles)
	slices.Sort(next.Kept)
	return old, next
}

// matchingRoles returns the roles that a host matches. If a selector cannot be evaluated, for example because the host
// has not reported a fact, the host's previous result stands.
func (p *membershipPlanner) matchingRoles(h *model.HostRow, old model.MembershipRow) (roles []*model.RoleRow) {
	results := p.matcher.Match(p.r, h)
	for _, role := range p.matcher.Roles {
		switch results[role.ID] {
		case fleet.Matches:
			roles = append(roles, role.RoleRow)
		case fleet.Unsure:
			if slices.Contains(old.Roles, role.ID) && !slices.Contains(old.Kept, role.ID) {
				roles = append(roles, role.RoleRow)
			}
		}
	}

	return roles
}

// retainUnmatched adds to next the roles that the host stopped matching without a user asking for it. Leaving would
// uninstall applications, so such a role is retained as long as it is the only source of one.
func (p *membershipPlanner) retainUnmatched(next *model.MembershipRow, old model.MembershipRow, cause roleCause) {
	fromMatching := slices.Clone(next.AppIDs)
	for _, role := range lookup.Roles(p.r, old.Roles) {
		if slices.Contains(next.Roles, role.ID) || cause.removes(role) {
			continue
		}

		apps := slices.DeleteFunc(slices.Clone(role.AppIDs), func(id string) bool {
			ctx, installed := state.Find[model.ContextRow](p.r, model.ContextOf(next.HostID, id))
			return !installed || !ctx.ByRole || slices.Contains(fromMatching, id)
		})

		if len(apps) > 0 {
			next.Roles = append(next.Roles, role.ID)
			next.Kept = append(next.Kept, role.ID)
			next.AppIDs = appendNew(next.AppIDs, apps...)
		}
	}
}

func appendNew(list []string, items ...string) []string {
	for _, item := range items {
		if !slices.Contains(list, item) {
			list = append(list, item)
		}
	}

	return list
}

// conflict returns the first roleConflict between any two of the roles, or "".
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

// roleConflict describes a setting that two roles set to different values, or returns "".
func roleConflict(r state.Reader, a, b *model.RoleRow) string {
	if a.Name > b.Name {
		a, b = b, a
	}

	others := lookup.SettingRows(r, b.ID)
	for _, s := range lookup.SettingRows(r, a.ID) {
		i := slices.IndexFunc(others, func(o *model.SettingRow) bool { return o.Name == s.Name })
		if i >= 0 && !isSameSetting(s, others[i]) {
			return fmt.Sprintf("the roles %q and %q give the setting %q different values", a.Name, b.Name, s.Name)
		}
	}

	return ""
}

// isSameSetting reports whether two settings produce the same value. Host lists are compared by selector only, because
// their values are not updated at the same time.
func isSameSetting(a, b *model.SettingRow) bool {
	if a.Link != b.Link || a.Property != b.Property || a.Hosts != b.Hosts {
		return false
	}

	return a.Hosts != "" || sameJSON(a.Value, b.Value)
}

// errRoleConflict turns the problem of a host's membership into a Conflict that says how to solve it.
func errRoleConflict(r state.Reader, h *model.HostRow, conflict string) error {
	if strings.HasSuffix(conflict, model.NoAgent) {
		return model.Errorf(model.Conflict, "host %s: %s: leave it out of the role's selector, for example by a label",
			lookup.HostPath(r, h), conflict)
	}

	return model.Errorf(model.Conflict,
		"%s, and the host %s would have both: use the same value, set it in only one, or change a selector",
		conflict, lookup.HostPath(r, h))
}

// outdatedHosts returns the sorted ids of the hosts whose membership changes because of a write to a role. If that
// causes a new conflict on any host, it also returns the first one.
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

// withRoles runs write, in which a user changes a host's name, environment or labels, and then updates the host's
// roles.
func withRoles(tx *state.Tx, hostID string, write func() error) error {
	h, _ := state.Get[model.HostRow](tx, hostID) // the callers have read it
	before := roleMatcher(tx, h.OrgID).Match(tx, h)

	// Run earlier plans before the write. Afterwards, they could not tell that a user removed the host from a role.
	if before != nil {
		if err := CatchUp(tx, hostID); err != nil {
			return err
		}
	}

	if err := write(); err != nil {
		return err
	}

	return assignRoles(tx, hostID, roleCause{before: before})
}

// errReleases aborts a role change that was caused by a machine's report and would remove a resource.
var errReleases = errors.New("its facts no longer fit its roles, but following them would remove resources: " +
	"change a label of the host to confirm that")

// assignRoles brings a host's roles up to date, which installs and uninstalls applications and runs handlers. If a
// user's request is waiting for the result, a failure is returned: Conflict if two roles disagree, or an error from the
// installation. For a machine's report or a deferred plan, which the leader runs in the background, the failure is
// stored as the membership's problem instead.
func assignRoles(tx *state.Tx, hostID string, cause roleCause) error {
	host, ok := state.Get[model.HostRow](tx, hostID)
	if !ok {
		return nil
	}

	memberships := newMembershipPlanner(tx, host.OrgID)
	if old, next := memberships.next(host, cause); reflect.DeepEqual(old, next) {
		return nil
	}

	// CatchUp applies to this host the earlier writes that are still being planned in the background. They may change the
	// membership, so compute it again afterwards.
	if err := CatchUp(tx, hostID); err != nil {
		return err
	}

	old, next := memberships.next(host, cause)
	inRequest := !cause.machine && (cause.plan == nil || cause.plan.Sequence == 0) // only stored plans have a sequence
	if inRequest {
		// Only a new problem fails the request. One that the host already had is not this request's doing.
		if next.Problem != "" && next.Problem != old.Problem {
			return errRoleConflict(tx, host, next.Problem)
		}

		return changeMembership(tx, host, old, next, cause)
	}

	return tryChangeMembership(tx, host, old, next, cause)
}

// tryChangeMembership moves a host from the roles in old to the roles in next when there is no request to report an
// error to. If the move is refused, it is undone and the host keeps its old roles, with the reason stored as the
// membership's problem. Unexpected errors are returned.
func tryChangeMembership(tx *state.Tx, h *model.HostRow, old, next model.MembershipRow, cause roleCause) error {
	before := tx.Snapshot()
	err := tx.Atomic(func() error {
		if err := changeMembership(tx, h, old, next, cause); err != nil {
			return err
		}

		// A machine must not be able to remove resources just by reporting different facts.
		if cause.machine && releasesResource(tx, before) {
			return errReleases
		}

		return nil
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

// releasesResource reports whether the writes since before remove a resource from any host, either directly or through
// a deferred plan.
func releasesResource(tx *state.Tx, before state.Reader) bool {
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

// changeMembership moves a host from membership old to next. A membership lists the host's roles and the applications
// that they assign. The order of the steps matters: applications are uninstalled while the old roles' settings still
// apply, and installed only once the new roles' settings do.
func changeMembership(tx *state.Tx, host *model.HostRow, old, next model.MembershipRow, cause roleCause) error {
	for _, current := range slices.Backward(plan.ContextsByPosition(tx, host.ID)) {
		dropped := current.ByRole && slices.Contains(old.AppIDs, current.AppID) &&
			!slices.Contains(next.AppIDs, current.AppID)
		if !dropped {
			continue
		}

		if err := uninstall(tx, current, Trigger{Handlers: true}); err != nil {
			return err
		}
	}

	// Storing the membership switches the settings, so the remaining applications run their handlers here, unless the
	// write asked to save values without sending them (Unsent).
	keys := changedRoleKeys(tx, old.Roles, next.Roles)
	trigger := Trigger{Handlers: cause.plan == nil || !cause.plan.Unsent}
	if err := withHandlers(tx, lookup.OwnerOf(host), keys, trigger, func() error {
		return putMembership(tx, next)
	}); err != nil {
		return err
	}

	for _, id := range next.AppIDs {
		if _, installed := state.Find[model.ContextRow](tx, model.ContextOf(host.ID, id)); installed {
			continue
		}

		doc := model.ApplicationContext{Application: lookup.ApplicationName(tx, id), ByRole: true}
		if _, err := InstallApplication(tx, host.OrgID, host.ID, doc); err != nil {
			return err
		}
	}

	return nil
}

// changedRoleKeys returns the setting keys of the roles that are in only one of the two lists.
func changedRoleKeys(r state.Reader, oldRoles, newRoles []string) (keys []string) {
	for _, id := range slices.Concat(oldRoles, newRoles) {
		if slices.Contains(oldRoles, id) != slices.Contains(newRoles, id) {
			keys = appendNew(keys, settingKeys(r, id)...)
		}
	}

	return keys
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

// checkNotOfRole returns Conflict if a role that the context's host matches assigns the context's application.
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

// followMachine updates a host's roles after its machine's properties have changed.
func followMachine(tx *state.Tx, h *model.HostRow) error {
	if !roleMatcher(tx, h.OrgID).ReadsMachines() {
		return nil
	}

	return assignRoles(tx, h.ID, roleCause{machine: true})
}

// FollowFacts updates the roles of hosts that have reported new facts. It starts a transaction only for hosts whose
// membership is outdated in view. It returns an error only if the store fails.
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
