package delivery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// roleCause says why a host's roles are being reevaluated. That matters because only a deliberate change may uninstall
// a role's applications. The zero value stands for a machine's report.
type roleCause struct {
	was    state.Reader           // the host's view before a user's write
	before map[string]fleet.Match // the host's matches in that view, by role ID; nil if the host is new
	isNew  bool                   // the host is not in that view
}

// removes reports whether a user's write is the reason why a host no longer matches a role.
func (c roleCause) removes(role *model.RoleRow) bool {
	if c.was == nil {
		return false
	}

	old, existed := state.Get[model.RoleRow](c.was, role.ID)
	isEdited := !existed || !role.Assigned || old.Selector != role.Selector
	return c.isNew || isEdited || c.before[role.ID] != fleet.NoMatch
}

// membershipAfter returns a host's stored membership, and the one that it should have after a user's write has moved
// its view from was to is.
func membershipAfter(was, is revision.View) (old, next model.MembershipRow) {
	host, ok := state.Get[model.HostRow](is, is.HostID())
	if !ok {
		return old, next
	}

	return newMembershipPlanner(is, host.OrgID).next(host, causeOfWrite(was, host.ID))
}

func causeOfWrite(was state.Reader, hostID string) roleCause {
	previous, existed := state.Get[model.HostRow](was, hostID)
	if !existed {
		return roleCause{was: was, isNew: true}
	}

	return roleCause{was: was, before: roleMatcher(was, previous.OrgID).Match(was, previous)}
}

func isSameMembership(a, b model.MembershipRow) bool { return reflect.DeepEqual(a, b) }

// roleMatcher returns the matcher for the roles that r shows. A transaction compiles it once for each version of the
// roles.
func roleMatcher(r state.Reader, orgID string) *fleet.RoleMatcher {
	type key struct{ orgID, rows string }
	var rows strings.Builder
	if state.Any[model.RoleRow](r, model.AssignedRolesOf(orgID)) {
		for _, role := range state.List[model.RoleRow](r, model.ObjectsOf(orgID)) {
			fmt.Fprintln(&rows, role.ID, role.Assigned, role.Priority, role.AppIDs, role.After,
				strconv.Quote(role.Name), strconv.Quote(role.Selector))
		}

		for _, env := range state.List[model.EnvironmentRow](r, model.ObjectsOf(orgID)) {
			fmt.Fprintln(&rows, env.Name)
		}
	}

	return state.Cached(r, key{orgID, rows.String()}, func() *fleet.RoleMatcher { return fleet.NewRoleMatcher(r, orgID) })
}

// membershipPlanner computes which roles hosts should have. It caches results, so it is valid only while the roles and
// their settings do not change.
type membershipPlanner struct {
	r         state.Reader
	matcher   *fleet.RoleMatcher
	conflicts map[[2]string]*model.SettingConflict // by the ids of two roles
}

func newMembershipPlanner(r state.Reader, orgID string) *membershipPlanner {
	return &membershipPlanner{r, roleMatcher(r, orgID), map[[2]string]*model.SettingConflict{}}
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
		next.LacksAgent = true
		roles = slices.DeleteFunc(roles, func(role *model.RoleRow) bool { return len(role.AppIDs) > 0 && isNew(role) })
	}

	// If any two of its roles would disagree about a setting, the host joins no new role at all. That includes the
	// roles in old.Kept, which the host no longer matches but keeps for their applications.
	if slices.ContainsFunc(roles, isNew) {
		retained := slices.DeleteFunc(lookup.Roles(p.r, old.Kept), cause.removes)
		if conflict := p.conflict(append(retained, roles...)); conflict != "" {
			next.Problem = conflict
			next.LacksAgent = false
			roles = slices.DeleteFunc(roles, isNew)
		}
	}

	sortByAfter(p.r, roles)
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
// uninstall applications, so such a role is retained as long as it is the only source of one, or has additions.
func (p *membershipPlanner) retainUnmatched(next *model.MembershipRow, old model.MembershipRow, cause roleCause) {
	fromMatching := slices.Clone(next.AppIDs)
	for _, role := range lookup.Roles(p.r, old.Roles) {
		if slices.Contains(next.Roles, role.ID) || cause.removes(role) {
			continue
		}

		apps := slices.DeleteFunc(slices.Clone(role.AppIDs), func(id string) bool {
			installation, installed := state.Find[model.InstallationRow](p.r, model.InstallationOf(next.HostID, id))
			return !installed || !installation.ByRole || slices.Contains(fromMatching, id)
		})

		if len(apps) > 0 || p.keepsAdditions(next.HostID, role, fromMatching, cause) {
			next.Roles = append(next.Roles, role.ID)
			next.Kept = append(next.Kept, role.ID)
			next.AppIDs = appendNew(next.AppIDs, apps...)
		}
	}
}

// keepsAdditions reports whether a host retains a role for its additions, whose entries a wrong fact must not remove. A
// user ends that by changing a label of the host, or by uninstalling an application that no matching role assigns.
func (p *membershipPlanner) keepsAdditions(
	hostID string, role *model.RoleRow, assigned []string, cause roleCause,
) bool {
	isUninstalled := func(appID string) bool {
		_, isInstalled := state.Find[model.InstallationRow](p.r, model.InstallationOf(hostID, appID))
		return !isInstalled && !slices.Contains(assigned, appID)
	}
	if !lookup.HasAdditions(p.r, role.ID) || slices.ContainsFunc(role.AppIDs, isUninstalled) {
		return false
	}

	if cause.was == nil {
		return true
	}

	old, existed := state.Get[model.HostRow](cause.was, hostID)
	current, exists := state.Get[model.HostRow](p.r, hostID)
	return existed && exists && maps.Equal(old.Labels, current.Labels)
}

func appendNew(list []string, items ...string) []string {
	for _, item := range items {
		if !slices.Contains(list, item) {
			list = append(list, item)
		}
	}

	return list
}

// conflict returns the reason of the first roleConflict between any two of the roles, or "".
func (p *membershipPlanner) conflict(roles []*model.RoleRow) string {
	for i, b := range roles {
		for _, a := range roles[:i] {
			pair := [2]string{a.ID, b.ID}
			if _, known := p.conflicts[pair]; !known {
				p.conflicts[pair] = roleConflict(p.r, a, b)
			}

			if conflict := p.conflicts[pair]; conflict != nil {
				return conflict.Reason
			}
		}
	}

	return ""
}

// problemError turns the problem of a membership that p has computed into a Conflict that says how to solve it.
func (p *membershipPlanner) problemError(host *model.HostRow, problem string) error {
	for _, conflict := range p.conflicts {
		if conflict != nil && conflict.Reason == problem {
			return errRoleConflict(p.r, host, conflict)
		}
	}

	// The only other problem is that the host has no agent.
	return newRoleConflictError(p.r, host, func(name string) string {
		return fmt.Sprintf("host %s: %s: leave it out of the role's selector, for example by a label", name, problem)
	})
}

// roleConflict describes the settings about which two roles with the same priority disagree, or returns nil.
func roleConflict(r state.Reader, a, b *model.RoleRow) *model.SettingConflict {
	if a.Priority != b.Priority {
		return nil
	}

	var first *model.SettingConflict
	var keys []string
	others := lookup.SettingRows(r, b.ID)
	for _, s := range lookup.SettingRows(r, a.ID) {
		i := slices.IndexFunc(others, func(o *model.SettingRow) bool { return o.Name == s.Name })
		if i < 0 {
			continue
		}

		if conflict := RoleSettingConflict(r, s, others[i]); conflict != nil {
			first = cmp.Or(first, conflict)
			keys = append(keys, strconv.Quote(s.Name))
		}
	}

	if len(keys) < 2 {
		return first
	}

	const maxNamed = 5
	advice := first.Advice + ". They also disagree about " + model.FirstNames(keys[1:], maxNamed)
	return &model.SettingConflict{Reason: first.Reason, Advice: advice}
}

// RoleSettingConflict returns why no host can have two settings with the same key, which belong to roles with the same
// priority, or nil. Whether an addition can extend an ordinary setting is only decided for each host.
func RoleSettingConflict(r state.Reader, a, b *model.SettingRow) *model.SettingConflict {
	if a.Add != b.Add || (!a.Add && isSameSetting(a, b)) {
		return nil
	}

	roleName := func(setting *model.SettingRow) string { return path.Base(lookup.OwnerPath(r, setting.Owner)) }
	if roleName(a) > roleName(b) {
		a, b = b, a
	}

	if a.Add {
		return resolve.AdditionConflict(r, a, b)
	}

	advice := "set a higher priority on one role, use the same value, or change a selector"
	if kind := additionKind(r, a); kind != "" && kind == additionKind(r, b) {
		advice = "write !add before both values to combine them (with a priority, the entries of one role would be lost)"
	}

	return &model.SettingConflict{
		Reason: fmt.Sprintf("the roles %q and %q give the setting %q different values", roleName(a), roleName(b), a.Name),
		Advice: advice,
	}
}

// additionKind returns the model.CollectionKind of a setting that could become an addition, or "". It doesn't reveal
// the type of a secret.
func additionKind(r state.Reader, row *model.SettingRow) string {
	kind := model.CollectionKind(row.Value)
	if kind == "" || row.Kind() != model.SettingSimple || row.Hosts != "" {
		return ""
	}

	secrecy := lookup.ParameterSchema(r, row.Owner, row.Name).Secrecy.Or(model.ParseSecrecy(row.Schema))
	if secrecy.Whole() && secrecy.IsWrittenIn(row.Value) {
		return ""
	}

	return kind
}

// isSameSetting reports whether two settings produce the same value. Host lists are compared by selector only, because
// their values are not updated at the same time.
func isSameSetting(a, b *model.SettingRow) bool {
	if a.Link != b.Link || a.Property != b.Property || a.ListSource() != b.ListSource() {
		return false
	}

	return a.Hosts != "" || (a.Stamp == b.Stamp && model.IsSameJSON(a.Value, b.Value))
}

// RoleConflictError is a Conflict between a host and the roles or additions that it would have. Its message names
// the host.
type RoleConflictError struct {
	Host *model.HostRow

	named, anonymous error
}

// Error returns the message with the host's name.
func (e *RoleConflictError) Error() string { return e.named.Error() }

// Unwrap returns the error with its code.
func (e *RoleConflictError) Unwrap() error { return e.named }

// WithoutHost returns the error for someone who may not see the host.
func (e *RoleConflictError) WithoutHost() error { return e.anonymous }

// newRoleConflictError returns the error with the message that describe builds around a host's name.
func newRoleConflictError(r state.Reader, h *model.HostRow, describe func(host string) string) error {
	return &RoleConflictError{
		Host:      h,
		named:     model.Errorf(model.Conflict, "%s", describe(lookup.HostPath(r, h))),
		anonymous: model.Errorf(model.Conflict, "%s", describe("(hidden)")),
	}
}

// errRoleConflict returns the error for a host that would have two roles which disagree.
func errRoleConflict(r state.Reader, h *model.HostRow, conflict *model.SettingConflict) error {
	return newRoleConflictError(r, h, func(host string) string {
		return fmt.Sprintf("%s, and the host %s would have both: %s", conflict.Reason, host, conflict.Advice)
	})
}

// outdatedHosts returns the sorted IDs of the hosts that a move makes join or leave roles.
func outdatedHosts(r state.Reader, m *move) (ids []string) {
	for _, id := range state.Keys[model.HostRow](r, model.HostsOfOrganization(m.orgID)) {
		if !m.appliesTo(r, id) {
			continue
		}

		is := revision.ViewOf(r, id)
		if !isSameMembership(membershipAfter(is.Earlier(m.rowsFor(r, id)...), is)) {
			ids = append(ids, id)
		}
	}

	return ids
}

// checkRoleConflicts returns a Conflict error if a write keeps a host out of a role that it matches, for example
// because two roles would disagree about a setting. A problem that the host already had is not this write's doing.
func checkRoleConflicts(tx *state.Tx, w *write) error {
	// The hosts are read untracked, so that the write does not conflict with every change to a host. A conflict that is
	// missed because of that is stored as the host's problem.
	r := tx.Untracked()
	if len(w.names) == 0 || !state.Any[model.RoleRow](r, model.AssignedRolesOf(w.orgID)) {
		return nil
	}

	delta := revision.DeltaOf(w.earlier, r, w.orgID, w.names)
	hosts := delta.HostIDs
	if delta.Roles {
		state.Admit(tx, w.orgID)
		hosts = state.Keys[model.HostRow](r, model.HostsOfOrganization(w.orgID))
	}

	memberships := newMembershipPlanner(r, w.orgID)
	earlier := tx.Before()
	for _, id := range hosts {
		host, ok := state.Get[model.HostRow](r, id)
		if !ok {
			continue
		}

		_, next := memberships.next(host, causeOfWrite(earlier, id))
		if next.Problem != "" && next.Problem != lookup.Membership(earlier, id).Problem {
			return memberships.problemError(host, next.Problem)
		}
	}

	return nil
}

// errReleases aborts a role change that was caused by a machine's report and would remove a resource.
var errReleases = errors.New("its facts no longer fit its roles, but following them would remove resources: " +
	"change a label of the host to confirm that")

// AssignFirstRoles gives a host that was just created its roles, so that the rest of the request can use them.
func AssignFirstRoles(tx *state.Tx, hostID string) error {
	view := revision.ViewOf(tx, hostID)
	old, next := membershipAfter(view, view)
	return applyMembership(tx, view, &state.RowSet{}, old, next)
}

// checkReleasesNothing returns errReleases if a move removes a resource from any host.
func checkReleasesNothing(tx *state.Tx, m *move) error {
	scope := m.scopeIn(tx)
	m.delta.Readers = scope.Readers()
	for _, id := range scope.Hosts() {
		host, ok := state.Get[model.HostRow](tx, id)
		if !ok || !HasMachine(tx, id) {
			continue
		}

		view := revision.ViewOf(tx, id)
		previous, err := plannedTarget(tx, view.Earlier(m.rows))
		if err != nil {
			return err
		}

		t := plan.Transition{View: view, Host: host, From: previous}
		if t.To, err = scope.Retarget(tx, view, previous, previous); err != nil {
			return err
		}

		if draft := t.Diff(); draft.FirstRelease() != "" {
			return errReleases
		}
	}

	return nil
}

// applyMembership moves a host from membership old to next, and creates or retires the installations that roles assign.
// It adds the affected rows to earlier, as the host's view had them. It queues no changes.
func applyMembership(tx *state.Tx, view revision.View, earlier *state.RowSet, old, next model.MembershipRow) error {
	var outdated []string // IDs of applications
	for _, appID := range appendNew(slices.Clone(next.AppIDs), old.AppIDs...) {
		_, isInstalled := state.Find[model.InstallationRow](view, model.InstallationOf(next.HostID, appID))
		if !isInstalled || slices.Contains(old.AppIDs, appID) != slices.Contains(next.AppIDs, appID) {
			outdated = append(outdated, appID)
			earlier.Capture(view, state.NameOf(&model.InstallationRow{ID: model.InstallationID(next.HostID, appID)}))
		}
	}

	if !isSameMembership(old, next) {
		earlier.Capture(view, state.NameOf(&next))
		if err := putMembership(tx, next); err != nil {
			return err
		}
	}

	for _, appID := range outdated {
		if err := followMembership(tx, next, appID); err != nil {
			return err
		}
	}

	return nil
}

// followMembership installs or retires an application according to a host's roles, unless it was installed by hand. A
// retired installation keeps its settings, because only a revision may delete them.
func followMembership(tx *state.Tx, m model.MembershipRow, appID string) error {
	isAssigned := slices.Contains(m.AppIDs, appID)
	installed, ok := state.Edit[model.InstallationRow](tx, model.InstallationID(m.HostID, appID))
	switch {
	case !ok && isAssigned:
		installed = NewInstallation(tx, m.OrgID, m.HostID, appID)
		installed.ByRole = true
	case !ok || !installed.ByRole:
		return nil
	}

	installed.Dormant = !isAssigned
	return state.Put(tx, installed)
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

// followMachine updates a host's roles after its machine has reported new facts or properties. A machine must not be
// able to remove resources that way, so such an update is refused, and the reason is stored as the membership's
// problem.
func followMachine(tx *state.Tx, hostID string) error {
	view, err := CurrentView(tx, hostID)
	if err != nil {
		return err
	}

	old, next := membershipForFacts(view)
	if isSameMembership(old, next) {
		return nil
	}

	err = tx.Atomic(func() error {
		m := &move{orgID: next.OrgID, rows: &state.RowSet{}}
		if err := applyMembership(tx, view, m.rows, old, next); err != nil {
			return err
		}

		markDelivered(tx)
		m.delta = revision.DeltaOf(view.Earlier(m.rows), view, m.orgID, m.rows.Names())
		if err := checkReleasesNothing(tx, m); err != nil {
			return err
		}

		return planMove(tx, m)
	})
	if !errors.Is(err, errReleases) {
		return err
	}

	old.Problem = err.Error()
	return putMembership(tx, old)
}

// membershipForFacts returns a host's stored membership, and the one that its machine's latest report calls for.
func membershipForFacts(view revision.View) (old, next model.MembershipRow) {
	host, ok := state.Get[model.HostRow](view, view.HostID())
	if !ok {
		return old, next
	}

	memberships := newMembershipPlanner(view, host.OrgID)
	if !memberships.matcher.ReadsMachines() {
		return old, next
	}

	return memberships.next(host, roleCause{})
}

// FollowFacts plans the new facts of hosts immediately if they change the hosts' roles, instead of leaving that to
// PlanFacts. It returns an error only if the store fails.
func FollowFacts(ctx context.Context, store state.Updater, view *state.View, _ string, hostIDs []string) (err error) {
	trial := state.DryRun(view, "")
	for _, id := range hostIDs {
		if lookup.Quarantine(view, id) != nil {
			continue
		}

		// Without this row, roles see the latest facts.
		state.Delete[model.FactsRow](trial, id)
		if !isSameMembership(membershipForFacts(revision.ViewOf(trial.Untracked(), id))) {
			err = errors.Join(err, planFactsOf(ctx, store, view.Guard(), []string{id}))
		}
	}

	return err
}

// NewInstallation returns the row of a new installation. It does not store it.
func NewInstallation(r state.Reader, orgID, hostID, appID string) *model.InstallationRow {
	return &model.InstallationRow{
		ID:       model.InstallationID(hostID, appID),
		OrgID:    orgID,
		HostID:   hostID,
		AppID:    appID,
		Version:  1,
		Position: NextPosition(r, hostID),
	}
}

// NextPosition returns the position that puts an installation after all others on a host.
func NextPosition(r state.Reader, hostID string) (position int) {
	for _, other := range state.List[model.InstallationRow](r, model.InstallationsOf(hostID)) {
		position = max(position, other.Position+1)
	}

	return position
}

// AwaitedInstallation returns the installation of an application that a host's roles assign in the latest state, for a
// host that has not had its turn yet. The row may not be stored. It returns false if no role assigns the application.
func AwaitedInstallation(r state.Reader, host *model.HostRow, appName string) (*model.InstallationRow, bool) {
	app, err := lookup.ByName[model.ApplicationRow](r, host.OrgID, appName)
	if err != nil {
		return nil, false
	}

	_, membership := newMembershipPlanner(r, host.OrgID).next(host, causeOfWrite(r, host.ID))
	return NewInstallation(r, host.OrgID, host.ID, app.ID), slices.Contains(membership.AppIDs, app.ID)
}

// CheckNotOfRole returns Conflict if a role that the installation's host matches in the latest state assigns the
// installation's application.
func CheckNotOfRole(tx *state.Tx, installation *model.InstallationRow) error {
	host, _ := state.Get[model.HostRow](tx, installation.HostID)
	_, m := newMembershipPlanner(tx, host.OrgID).next(host, causeOfWrite(tx.Before(), host.ID))
	for _, role := range lookup.Roles(tx, m.Roles) {
		if slices.Contains(role.AppIDs, installation.AppID) && !slices.Contains(m.Kept, role.ID) {
			return model.Errorf(model.Conflict,
				"the role %q gives this host the application %q: take the host out of the role, or the application",
				role.Name, lookup.ApplicationName(tx, installation.AppID))
		}
	}

	return nil
}
