package delivery

import (
	"encoding/json"
	"maps"
	"slices"
	"sync"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Roster knows which hosts of an organization are ready to serve their roles, and which host lists they belong in. It
// caches its results, so use it for one state only. It is not safe for concurrent use.
type Roster struct {
	r     state.Reader
	orgID string

	lists    []*hostList // nil until they are needed
	compiled map[[2]string]*fleet.HostList
	matchers map[string]*fleet.RoleMatcher // by revision.PositionKey
	working  map[[2]string]bool            // by environment and role
	awaited  map[[2]string][]string        // results of rolesAwaitedBy
}

// NewRoster returns the Roster of an organization. It reads nothing yet.
func NewRoster(r state.Reader, orgID string) *Roster {
	return &Roster{
		r:        r,
		orgID:    orgID,
		compiled: map[[2]string]*fleet.HostList{},
		matchers: map[string]*fleet.RoleMatcher{},
		working:  map[[2]string]bool{},
		awaited:  map[[2]string][]string{},
	}
}

// hostList is a stored host list: a setting in the latest state, or a selector that only some views have.
type hostList struct {
	key       string // of its SettingRow or HostListRow
	selector  string
	publicKey string            // see model.Setting
	settings  []model.OwnerKeys // the settings that have the list as their value
	value     json.RawMessage
	members   func() map[hostName]model.ListedHost // decodes value on first use
	problem   string                               // why it cannot be updated, or ""
}

// hostName identifies a host in a list.
type hostName struct{ environment, name string }

func newHostList(source model.ListSource, value json.RawMessage, settings ...model.OwnerKeys) *hostList {
	list := &hostList{selector: source.Selector, publicKey: source.PublicKey, settings: settings, value: value}
	list.members = sync.OnceValue(func() map[hostName]model.ListedHost {
		var hosts []model.ListedHost
		_ = json.Unmarshal(value, &hosts) // a new list has no value
		members := map[hostName]model.ListedHost{}
		for _, host := range hosts {
			members[nameInList(host)] = host
		}

		return members
	})
	return list
}

func nameInList(host model.ListedHost) hostName { return hostName{host.Environment, host.Name} }

// listOfSetting returns the host list of a setting. previous is the setting before a write, or nil.
func listOfSetting(row, previous *model.SettingRow) *hostList {
	var value json.RawMessage
	if previous != nil && previous.Hosts != "" && previous.PublicKey == row.PublicKey {
		value = previous.Value
	}

	return newHostList(row.ListSource(), value, model.OwnerKeys{Owner: row.Owner, Keys: []string{row.Name}})
}

func storedList(row *model.SettingRow) *hostList {
	list := listOfSetting(row, row)
	list.key = row.Key()
	list.problem = row.Problem
	return list
}

// olderList returns the host list for a selector that only some views have.
func olderList(r state.Reader, row *model.HostListRow) *hostList {
	list := newHostList(row.ListSource, row.Members)
	list.key = row.Key()
	for _, version := range revision.Versions(r, row.OrgID)[1:] {
		for _, setting := range state.List[model.SettingRow](version, model.HostListsOf(row.OrgID)) {
			if setting.ListSource() == row.ListSource {
				list.settings = append(list.settings, model.OwnerKeys{Owner: setting.Owner, Keys: []string{setting.Name}})
			}
		}
	}

	return list
}

func (l *hostList) has(name hostName) bool {
	_, ok := l.members()[name]
	return ok
}

func (l *hostList) keys() (keys []string) {
	for _, setting := range l.settings {
		keys = append(keys, setting.Keys...)
	}

	return keys
}

func (o *Roster) hostLists() []*hostList {
	if o.lists != nil {
		return o.lists
	}

	o.lists = []*hostList{}
	for _, row := range HostListSettings(o.r, o.orgID) {
		o.lists = append(o.lists, storedList(row))
	}

	for _, row := range state.List[model.HostListRow](o.r, model.ObjectsOf(o.orgID)) {
		if list := olderList(o.r, row); len(list.settings) > 0 {
			o.lists = append(o.lists, list)
		}
	}

	return o.lists
}

// compile returns a list's selector as a view understands it, or nil if it is invalid there. next is the ID of a
// rollout that the view has in addition to the host's position, or "".
func (o *Roster) compile(view revision.View, next, selector string) *fleet.HostList {
	key := [2]string{revision.PositionKey(o.r, o.orgID, view.HostID()) + "+" + next, selector}
	compiled, known := o.compiled[key]
	if !known {
		compiled, _ = fleet.NewHostList(view, o.orgID, selector)
		o.compiled[key] = compiled
	}

	return compiled
}

func (o *Roster) nameOf(hostID string) (name hostName) {
	if host, ok := state.Get[model.HostRow](o.r, hostID); ok {
		if env, ok := state.Get[model.EnvironmentRow](o.r, host.EnvID()); ok {
			return hostName{env.Name, host.Name}
		}
	}

	return name
}

// members returns the hosts that belong in a list, out of the ones that match its selector. A host enters only after it
// has installed its roles, and leaves before its turn removes them.
func (o *Roster) members(list *hostList, matching []model.ListedHost) []model.ListedHost {
	leaving := o.leaving(list.selector)
	members := o.entering(list)
	for _, listed := range matching {
		name := nameInList(listed)
		if leaving[name] || (!list.has(name) && !o.mayEnter(list, o.viewOf(name))) {
			continue
		}

		if list.publicKey != "" {
			listed.PublicKey = o.publishedKey(list, o.viewOf(name))
			if listed.PublicKey == "" {
				continue
			}
		}

		members = append(members, listed)
	}

	slices.SortFunc(members, fleet.CompareListed)
	return slices.Compact(members)
}

// viewOf returns the view of a host that exists.
func (o *Roster) viewOf(name hostName) revision.View {
	env, _ := state.Find[model.EnvironmentRow](o.r, model.ObjectNamed(o.orgID, name.environment))
	host, _ := state.Find[model.HostRow](o.r, model.ObjectNamed(env.ID, name.name))
	return revision.ViewOf(o.r, host.ID)
}

// leaving returns the hosts that rollouts keep out of the lists with a selector, the hosts that an unfinished
// retirement has left without their applications, and the hosts whose machines an apply is about to destroy.
func (o *Roster) leaving(selector string) map[hostName]bool {
	names := map[hostName]bool{}
	for _, id := range state.Keys[model.AppliedRow](o.r, model.TornDownHostsOf(o.orgID)) {
		names[o.nameOf(id)] = true
	}

	for _, work := range state.List[model.MachineWork](o.r, model.UnlistedMachinesOf(o.orgID)) {
		names[o.nameOf(work.HostID)] = true
	}

	for _, row := range state.List[model.RolloutHostRow](o.r, model.LeavingHostsOf(o.orgID)) {
		if row.Retirement != "" {
			names[o.nameOf(row.HostID)] = true
			continue
		}

		// After a cancel the host stays as it is, and after a release its view decides.
		u, ok := state.Get[model.UnreleasedRow](o.r, row.Rollout)
		if ok && u.Open && slices.Contains(row.Order.Leaves, selector) {
			names[o.nameOf(row.HostID)] = true
		}
	}

	return names
}

// mayEnter reports whether a host that matches a list's selector has installed the applications for which it is listed.
func (o *Roster) mayEnter(list *hostList, view revision.View) bool {
	compiled := o.compile(view, "", list.selector)
	host, ok := state.Get[model.HostRow](view, view.HostID())
	if compiled == nil || !ok {
		return true
	}

	position := revision.PositionKey(o.r, o.orgID, host.ID)
	if o.matchers[position] == nil {
		o.matchers[position] = fleet.NewRoleMatcher(view, o.orgID)
	}

	// The stored membership lags behind the view until the host is planned, so match the roles here.
	var appIDs, roleIDs []string
	allAppIDs := applicationsOn(view, false)
	matches := o.matchers[position].Match(view, host)
	membership := lookup.Membership(view, host.ID)
	for _, role := range o.matchers[position].Roles {
		isRefused := membership.Problem != "" && !slices.Contains(membership.Roles, role.ID)
		if matches[role.ID] != fleet.Matches || isRefused {
			continue
		}

		roleIDs = append(roleIDs, role.ID)
		allAppIDs = append(allAppIDs, role.AppIDs...)
		if compiled.SelectsBy(role) {
			appIDs = append(appIDs, role.AppIDs...)
		}
	}

	// A host that reads the list, such as a peer of a cluster, needs it complete for its installation.
	return len(appIDs) == 0 || plan.HasInstalled(view, appIDs) || o.isReadBy(list, view, roleIDs, allAppIDs)
}

// AwaitsListing reports whether a host is about to be added to a host list.
func (o *Roster) AwaitsListing(hostID string) bool {
	return slices.ContainsFunc(o.hostLists(), func(list *hostList) bool { return o.isAboutToEnter(list, hostID) })
}

func (o *Roster) isAboutToEnter(list *hostList, hostID string) bool {
	name := o.nameOf(hostID)
	if list.has(name) || list.problem != "" {
		return false
	}

	view := revision.ViewOf(o.r, hostID)
	if _, matches := o.entry(list, view, "", applicationsOn(view, true)); !matches || o.leaving(list.selector)[name] {
		return false
	}

	return o.mayEnter(list, view) && (list.publicKey == "" || o.publishedKey(list, view) != "")
}

// entry returns a host's entry without a public key, if it matches a list's selector with some applications. See
// compile for next.
func (o *Roster) entry(list *hostList, view revision.View, next string, appIDs []string) (model.ListedHost, bool) {
	compiled := o.compile(view, next, list.selector)
	if compiled == nil {
		return model.ListedHost{}, false
	}

	return compiled.Entry(view, view.HostID(), appIDs)
}

// applicationsOn returns the IDs of the applications in a host's view, with or without the ones that roles assign.
func applicationsOn(view revision.View, withAssigned bool) (ids []string) {
	for _, installed := range plan.InstallationsByPosition(view, view.HostID()) {
		if withAssigned || !installed.ByRole {
			ids = append(ids, installed.AppID)
		}
	}

	return ids
}

// listsLeft returns the sorted selectors of the lists that a host leaves when its turn in the rollout of u moves its
// view from was to is. assigned has the applications that its roles assign afterward.
func (o *Roster) listsLeft(was, is revision.View, u *model.UnreleasedRow, assigned []string) (selectors []string) {
	for _, list := range o.hostLists() {
		before := o.compile(was, "", list.selector)
		if before == nil || !before.Lists(was, was.HostID(), applicationsOn(was, true)) {
			continue
		}

		after := o.compile(is, u.Rollout, list.selector)
		if after == nil || !after.Lists(is, is.HostID(), model.Union(applicationsOn(is, false), assigned)) {
			selectors = append(selectors, list.selector)
		}
	}

	return model.Union(selectors)
}

// Unlisting says how far a leaving host is on its way out of its host lists.
type Unlisting int

// The values of Unlisting, from the best to the worst.
const (
	Unlisted        Unlisting = iota // no reachable host uses it any longer
	UnlistingBusy                    // a list has yet to be stored, or applied by a host that reads it
	UnlistingFailed                  // a list cannot be stored, or a host that reads it cannot apply it
)

// UnlistingOf returns how far the leaving hosts among the rows of one rollout are, by host ID.
func (o *Roster) UnlistingOf(leaving []*model.RolloutHostRow) map[string]Unlisting {
	progress := o.progressOfEntering(leaving)
	for _, list := range o.hostLists() {
		rows := slices.DeleteFunc(slices.Clone(leaving), func(row *model.RolloutHostRow) bool {
			return !slices.Contains(row.Order.Leaves, list.selector)
		})
		if len(rows) == 0 {
			continue
		}

		readers := o.readersByEnvironment(list, rows)
		for _, row := range rows {
			name := o.nameOf(row.HostID)
			switch isMember := list.has(name); {
			case isMember && list.problem != "":
				progress[row.HostID] = UnlistingFailed
			case isMember:
				progress[row.HostID] = max(progress[row.HostID], UnlistingBusy)
			default:
				progress[row.HostID] = max(progress[row.HostID], readers[name.environment])
			}
		}
	}

	return progress
}

// ReadersOfLeftLists returns the IDs of the hosts that may read a list which a leaving host has to leave.
func (o *Roster) ReadersOfLeftLists(leaving []*model.RolloutHostRow) (hostIDs []string) {
	for _, list := range o.hostLists() {
		leaves := func(row *model.RolloutHostRow) bool { return slices.Contains(row.Order.Leaves, list.selector) }
		if slices.ContainsFunc(leaving, leaves) {
			readers, _ := o.findReaders(list)
			hostIDs = model.Union(hostIDs, readers)
		}
	}

	return hostIDs
}

// UnlistingOfRetiring is like UnlistingOf for one host that leaves all its lists.
func (o *Roster) UnlistingOfRetiring(row model.RolloutHostRow) Unlisting {
	view := revision.ViewOf(o.r, row.HostID)
	name := o.nameOf(row.HostID)
	row.Order = &model.HostOrder{}
	for _, list := range o.hostLists() {
		compiled := o.compile(view, "", list.selector)
		if list.has(name) || (compiled != nil && compiled.Lists(view, row.HostID, applicationsOn(view, true))) {
			row.Order.Leaves = append(row.Order.Leaves, list.selector)
		}
	}

	return o.UnlistingOf([]*model.RolloutHostRow{&row})[row.HostID]
}

// readersByEnvironment returns the result of readersOf for each environment with a leaving host, by name.
func (o *Roster) readersByEnvironment(list *hostList, leaving []*model.RolloutHostRow) map[string]Unlisting {
	progress := map[string]Unlisting{}
	for _, row := range leaving {
		environment := o.nameOf(row.HostID).environment
		if _, known := progress[environment]; !known {
			progress[environment] = o.readersOf(list, environment, row.Rollout)
		}
	}

	return progress
}

// readersOf returns whether the hosts that see an environment's members in a list have applied its stored value. It
// omits the ones that the rollout with the key rollout could wait for forever.
func (o *Roster) readersOf(list *hostList, environment, rollout string) (progress Unlisting) {
	// A host that was renamed or moved is still listed under its old name.
	hasStaleName := list.problem == "" && len(o.memberIDs(list, nil)) < len(list.members())
	if hasStaleName || state.Any[model.DeferredPlan](o.r, model.DeferredPlansOf(o.orgID)) {
		return UnlistingBusy
	}

	hostIDs, appIDs := o.findReaders(list)
	isNamed := revision.NamesEnvironment(list.selector, environment)

	// An isolated environment has its own deployers, who must not be able to stall the rollouts of another one.
	hostIDs = slices.DeleteFunc(hostIDs, func(id string) bool {
		own := o.nameOf(id).environment
		if own == environment || !isNamed {
			return own != environment
		}

		env, ok := state.Find[model.EnvironmentRow](o.r, model.ObjectNamed(o.orgID, own))
		return ok && env.Isolated
	})

	isEmpty := !slices.ContainsFunc(slices.Collect(maps.Keys(list.members())), func(member hostName) bool {
		return member.environment == environment || revision.NamesEnvironment(list.selector, member.environment)
	})

	for _, id := range hostIDs {
		row, isInRollout := state.Get[model.RolloutHostRow](o.r, model.RolloutHostKey(rollout, id))
		first := agents.FirstOpen(o.r, id)
		switch {
		case IsUnreachable(o.r, id) || RoleWaitReason(o.r, id) != "" || len(AwaitedReturns(o.r, id)) > 0:
		case first != nil && first.Held && first.Rollout == rollout:
		case first != nil && isBehindStop(o.r, first):
			return UnlistingFailed // the rollout that waits here may have the correction for the stopped one
		case first != nil:
			progress = max(progress, UnlistingBusy)
		case isEmpty && rollout == "":
			// An apply is destroying the last member's machine, perhaps to rebuild it. There is no other host to fail over to.
		case isInRollout && row.State != model.RolloutSucceeded && row.State != model.RolloutSkipped:
			// Its own turn may be what repairs it.
		case hasFailedIn(o.r, id, appIDs):
			return UnlistingFailed
		}
	}

	return progress
}

// isBehindStop reports whether a stopped rollout holds a change back, and is not about to continue.
func isBehindStop(r state.Reader, change *model.Change) bool {
	holder := agents.HaltedHolder(r, change, nil)
	return change.Order == "" && holder != nil && holder.Halt == model.RolloutStopped && !holder.Continues
}

// hasFailedIn reports whether a host has an unresolved failure in one of some applications.
func hasFailedIn(r state.Reader, hostID string, appIDs []string) bool {
	for _, failure := range plan.HostFailures(r, hostID) {
		if slices.Contains(appIDs, failure.AppID) {
			return true
		}
	}

	return false
}
