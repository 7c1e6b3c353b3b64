package revision

import (
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/selector"
)

// Reach is the set of hosts that a revision can affect, now or later. Nothing outside it renders differently.
type Reach struct {
	Hosts        map[string]bool // by ID
	Environments map[string]bool // by ID; includes all their hosts, also the future ones
}

// ReachOf returns the reach of a diff whose rows are in the head of a track. It considers every version of the state
// that some host has. It never evaluates templates, conditions or labels, because those can change without this
// revision.
//
// The reach stops at a track that holds its own version of the rows. Only the members of host lists cross that
// boundary.
func ReachOf(r state.Reader, edited model.TrackID, diff Diff) Reach {
	var builders []*reachBuilder
	var lists []model.OwnerKeys
	for _, track := range TrackIDs(r, diff.OrgID) {
		b := newReachBuilder(r, track, visibleIn(r, track, edited, diff))
		for _, change := range b.listChanges() {
			lists = append(lists, change.setting)
		}

		builders = append(builders, b)
	}

	reach := Reach{Hosts: map[string]bool{}, Environments: map[string]bool{}}
	for _, b := range builders {
		b.addDiff(lists)
		maps.DeleteFunc(b.Hosts, func(id string, _ bool) bool { return TrackOfHost(r, id) != b.track })
		maps.DeleteFunc(b.Environments, func(id string, _ bool) bool { return TrackOf(r, id) != b.track })
		maps.Copy(reach.Hosts, b.Hosts)
		maps.Copy(reach.Environments, b.Environments)
	}

	return reach
}

// visibleIn returns the part of a diff in the track edited that another track, or the same one, receives immediately.
func visibleIn(r state.Reader, track, edited model.TrackID, diff Diff) Diff {
	return diff.Only(r, func(name state.RowName) bool {
		return track == edited || (edited == model.MainTrack && !Holds(r, track, name))
	})
}

// ListEnvironments returns the sorted IDs of the environments in which a diff can make hosts enter or leave host lists,
// or change their public keys there. Like ReachOf, it evaluates no selector.
func ListEnvironments(r state.Reader, edited model.TrackID, diff Diff) (envIDs []string) {
	for _, track := range TrackIDs(r, diff.OrgID) {
		for _, change := range newReachBuilder(r, track, visibleIn(r, track, edited, diff)).listChanges() {
			envIDs = append(envIDs, change.envID)
		}
	}

	return model.Union(envIDs)
}

// reachBuilder finds the reach of a diff within one track.
type reachBuilder struct {
	Reach
	r              state.Reader
	orgID          string
	track          model.TrackID
	diff           Diff
	before, latest state.Reader // the head of the track without the diff, and with it
	states         []state.Reader
	owners         map[model.Owner]bool               // already added
	rekeyed        map[string][]*model.EnvironmentRow // results of environmentsRekeying, by the list's publicKey
}

func newReachBuilder(r state.Reader, track model.TrackID, diff Diff) *reachBuilder {
	head := Head(r, track)
	before, _ := diff.States(head)
	return &reachBuilder{
		Reach:   Reach{Hosts: map[string]bool{}, Environments: map[string]bool{}},
		r:       r,
		orgID:   diff.OrgID,
		track:   track,
		diff:    diff,
		before:  before,
		latest:  head,
		rekeyed: map[string][]*model.EnvironmentRow{},
		states:  append(versionsOf(r, diff.OrgID, track), before),
	}
}

// addDiff adds the reach of the builder's diff, and the readers of the host lists that it can change.
func (b *reachBuilder) addDiff(lists []model.OwnerKeys) {
	names := b.diff.Names()
	delta := DeltaOf(b.before, b.latest, b.orgID, names)
	for _, id := range delta.AppIDs {
		b.addApplication(id)
	}

	for _, name := range names {
		switch name.Table {
		case tableRole:
			delta.Settings = append(delta.Settings, b.addEditedRole(name.Key)...)
		case tableHost, tableContext:
			hostID := b.diff.HostOf(b.latest, name)
			b.Hosts[hostID] = true
			if name.Table == tableHost {
				host := model.Owner{Level: model.LevelHost, OrgID: b.orgID, ID: hostID}
				delta.Settings = append(delta.Settings, b.roleSettings(host))
			}
		}
	}

	b.addReaders(append(delta.Settings, lists...))
}

// addReaders adds the hosts that inherit some settings, or read them through links.
func (b *reachBuilder) addReaders(settings []model.OwnerKeys) {
	for _, place := range placesWhere(b.orgID, settings, b.canLeadTo, b.states) {
		b.addOwner(place.Owner)
	}
}

// canLeadTo reports whether a link can yield a setting of an owner. The settings of an environment and its hosts are
// visible only to links into that environment.
func (b *reachBuilder) canLeadTo(target model.LinkTarget, owner model.Owner) bool {
	var names []string
	for _, r := range b.states {
		if env := environmentOfOwner(r, owner); env != nil {
			names = append(names, env.Name)
		}
	}

	return len(names) == 0 || slices.Contains(names, target.Environment)
}

// addOwner adds the hosts that inherit, or may come to inherit, the settings of an owner.
func (b *reachBuilder) addOwner(owner model.Owner) {
	if b.owners[owner] {
		return
	}

	if b.owners == nil {
		b.owners = map[model.Owner]bool{}
	}

	b.owners[owner] = true
	switch owner.Level {
	case model.LevelOrganization:
		b.addEnvironments("")
	case model.LevelEnvironment:
		b.Environments[owner.ID] = true
	case model.LevelHost, model.LevelContext:
		b.Hosts[hostOfOwner(owner, b.states...)] = true
	case model.LevelRole:
		b.addRole(owner.ID)
	case model.LevelHostgroup:
		for _, r := range b.states {
			if group, ok := state.Get[model.HostgroupRow](r, owner.ID); ok {
				b.addHosts(group.Hosts)
			}
		}
	}
}

func (b *reachBuilder) addHosts(ids []string) {
	for _, id := range ids {
		b.Hosts[id] = true
	}
}

// addEnvironments adds the environments in which a selector can match.
func (b *reachBuilder) addEnvironments(text string) {
	for _, env := range lookup.All[model.EnvironmentRow](b.latest, b.orgID) {
		if CanMatchIn(text, env.Name) {
			b.Environments[env.ID] = true
		}
	}
}

// CanMatchIn reports whether a selector can match some host of an environment.
func CanMatchIn(text, environment string) bool {
	tree, err := selector.Parse(text)
	return err != nil || selector.CanMatch(tree, func(term selector.Term) (matches, known bool) {
		return matchesEnvironment(term, environment)
	})
}

// matchesEnvironment reports whether a term matches the hosts of an environment. known is false for a term that depends
// on something else.
func matchesEnvironment(term selector.Term, environment string) (matches, known bool) {
	if !isEnvironmentKey(term.Key) || term.Operator != selector.Equal {
		return false, false
	}

	return slices.ContainsFunc(term.Values, func(value selector.Value) bool {
		return strings.EqualFold(value.Text, environment) ||
			(value.Pattern && selector.Match(strings.ToLower(value.Text), strings.ToLower(environment)))
	}), true
}

// addRole adds the hosts that have a role, and the environments in which any version of it can match.
func (b *reachBuilder) addRole(id string) {
	b.addHosts(state.Keys[model.MembershipRow](b.latest, model.MembersOf(id)))
	for _, r := range b.states {
		if role, ok := state.Get[model.RoleRow](r, id); ok && role.Assigned {
			b.addEnvironments(role.Selector)
		}
	}
}

// addEditedRole adds the reach of an edit to a role, and returns the role's settings as targets of links.
func (b *reachBuilder) addEditedRole(id string) []model.OwnerKeys {
	if !DeltaOf(b.before, b.latest, b.orgID, []state.RowName{{Table: tableRole, Key: id}}).Roles {
		return nil
	}

	b.addRole(id)
	return []model.OwnerKeys{b.roleSettings(model.Owner{OrgID: b.orgID})}
}

// roleSettings returns the keys of all role settings as targets of links, because a link to a host yields another value
// when that host joins or leaves a role. host is that host, or an owner without an ID if it can be any host.
func (b *reachBuilder) roleSettings(host model.Owner) model.OwnerKeys {
	targets := model.OwnerKeys{Owner: host}
	for _, r := range b.states {
		for _, role := range lookup.AssignedRoles(r, b.orgID) {
			for _, setting := range lookup.SettingRows(r, role.ID) {
				targets.Keys = append(targets.Keys, setting.Name)
			}
		}
	}

	return targets
}

func (b *reachBuilder) addApplication(id string) {
	for _, r := range b.states {
		for _, installed := range state.List[model.InstallationRow](r, model.InstallationsOfApplication(id)) {
			b.Hosts[installed.HostID] = true
		}

		for _, role := range lookup.AssignedRoles(r, b.orgID) {
			if slices.Contains(role.AppIDs, id) {
				b.addEnvironments(role.Selector)
			}
		}

		if app, ok := state.Get[model.ApplicationRow](r, id); ok {
			b.addPendingInstallations(app.Name)
		}
	}
}

// addPendingInstallations adds the hosts of the open actions that install an application. Each host gets the version
// that has this name in its turn, so an edit would otherwise travel on the action's approval.
func (b *reachBuilder) addPendingInstallations(name string) {
	for _, ro := range state.List[model.RolloutRow](b.latest, model.ActiveRolloutsOf(b.orgID)) {
		if ro.Action == nil || ro.Action.Action != "install" || ro.Action.Application != name {
			continue
		}

		selected, err := state.DecodedContent[[]string](b.latest, b.orgID, ro.Selected)
		if err != nil {
			// The hosts are unknown, so any of them may be affected.
			b.addEnvironments("")
			continue
		}

		for _, id := range *selected {
			b.Hosts[id] = true
		}
	}
}

// listChange says that the members of a host list can change in one environment.
type listChange struct {
	envID   string
	setting model.OwnerKeys // whose readers notice it
}

// listChanges returns where the diff can make a host of the track join or leave a host list, in any version of the
// state.
func (b *reachBuilder) listChanges() (changes []listChange) {
	for _, r := range append(Versions(b.r, b.orgID), b.before) {
		for _, list := range state.List[model.SettingRow](r, model.HostListsOf(b.orgID)) {
			for _, env := range append(b.environmentsChanging(b.diff, list.Hosts), b.environmentsRekeying(list)...) {
				if setting, isSeen := listAsSeenFrom(r, list, env); isSeen {
					changes = append(changes, listChange{env.ID, setting})
				}
			}
		}
	}

	return changes
}

// environmentsChanging returns the track's environments in which a diff can change the hosts that match the selector of
// a host list.
func (b *reachBuilder) environmentsChanging(diff Diff, text string) []*model.EnvironmentRow {
	inAll := false
	envIDs := map[string]bool{}
	for _, name := range diff.Names() {
		if !b.canChangeList(diff, name, text) {
			continue
		}

		if host, ok := state.Get[model.HostRow](b.latest, diff.HostOf(b.latest, name)); ok {
			envIDs[host.EnvID()] = true
		}

		inAll = inAll || name.Table == tableRole || name.Table == tableApplication
	}

	return slices.DeleteFunc(lookup.All[model.EnvironmentRow](b.latest, b.orgID), func(env *model.EnvironmentRow) bool {
		return (!inAll && !envIDs[env.ID]) || TrackOf(b.latest, env.ID) != b.track
	})
}

// canChangeList reports whether a row of the diff can change which hosts match the selector of a host list. Such a
// selector can read only environments, labels, roles and applications.
func (b *reachBuilder) canChangeList(diff Diff, name state.RowName, text string) bool {
	text = strings.ToLower(text)
	readsRoles := strings.Contains(text, "app") || strings.Contains(text, "role")
	switch name.Table {
	case tableApplication:
		old, existed := diff.Before.Row(b.latest, name).(*model.ApplicationRow)
		current, exists := diff.After.Row(b.latest, name).(*model.ApplicationRow)
		return existed && exists && old.Name != current.Name && b.mayReadApplications(text)
	case tableRole:
		old, current, _ := versions[model.RoleRow](diff.Before.Row(b.latest, name), diff.After.Row(b.latest, name))
		isEdited := old.Name != current.Name || old.Selector != current.Selector || !slices.Equal(old.AppIDs, current.AppIDs)
		return readsRoles && isEdited
	case tableContext:
		return b.mayReadApplications(text)
	case tableHost:
		old, current, _ := versions[model.HostRow](diff.Before.Row(b.latest, name), diff.After.Row(b.latest, name))
		readsChangedLabel := func(key string) bool {
			oldValue, had := old.Labels[key]
			value, has := current.Labels[key]
			return (had != has || oldValue != value) && (readsRoles || strings.Contains(text, strings.ToLower(key)))
		}

		keys := slices.AppendSeq(slices.Collect(maps.Keys(old.Labels)), maps.Keys(current.Labels))
		return slices.ContainsFunc(keys, readsChangedLabel)
	}

	return false
}

// mayReadApplications reports whether a selector in lower case may read applications, either itself or through a role.
func (b *reachBuilder) mayReadApplications(text string) bool {
	if strings.Contains(text, "app") {
		return true
	}

	readsApps := func(role *model.RoleRow) bool { return strings.Contains(strings.ToLower(role.Selector), "app") }
	return strings.Contains(text, "role") && slices.ContainsFunc(b.states, func(r state.Reader) bool {
		return slices.ContainsFunc(state.List[model.RoleRow](r, model.ObjectsOf(b.orgID)), readsApps)
	})
}
