package revision

import (
	"bytes"
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// IsInput reports whether the rows of a table can affect what a host receives. Facts do too, but they are planned by
// their own background task.
func IsInput(table string) bool {
	switch model.Level(table) {
	case model.LevelOrganization, model.LevelEnvironment, model.LevelHost, model.LevelHostgroup, model.LevelRole,
		model.LevelContext, model.LevelPlatform, model.LevelDistribution, model.LevelPlatformContext,
		model.LevelDistributionContext:
		return true
	}

	return slices.Contains([]string{tableApplication, tableSetting, "membership", "machine"}, table)
}

// DeltaOf returns where two states may differ for hosts, given the names of the rows that differ. It leaves Readers and
// the options empty.
func DeltaOf(before, after state.Reader, orgID string, names []state.RowName) model.Delta {
	b := deltaBuilder{before: before, after: after, orgID: orgID, keys: map[model.Owner][]string{}}
	for _, name := range names {
		old, _ := state.GetRow(before, name.Table, name.Key)
		current, _ := state.GetRow(after, name.Table, name.Key)
		if old != nil || current != nil {
			b.addRow(old, current)
		}
	}

	b.addLinksInto(b.paths)
	for _, owner := range slices.SortedFunc(maps.Keys(b.keys), func(x, y model.Owner) int {
		return strings.Compare(x.ID, y.ID)
	}) {
		b.delta.Settings = append(b.delta.Settings, model.OwnerKeys{Owner: owner, Keys: model.Union(b.keys[owner])})
	}

	b.delta.HostIDs = model.Union(b.delta.HostIDs)
	return b.delta
}

type deltaBuilder struct {
	before, after state.Reader
	orgID         string
	delta         model.Delta
	keys          map[model.Owner][]string
	paths         []string // of the objects that were created, deleted or moved
}

// versions converts two versions of a row to their type. A missing version becomes the zero value, and row is a version
// that exists.
func versions[T any](old, current state.Row) (a, b, row *T) {
	a, hasOld := any(old).(*T)
	b, hasCurrent := any(current).(*T)
	switch {
	case !hasOld:
		return new(T), b, b
	case !hasCurrent:
		return a, new(T), a
	}

	return a, b, b
}

// addRow adds the effects of one row. Either version may be nil.
func (b *deltaBuilder) addRow(old, current state.Row) {
	row := cmp.Or(current, old)

	switch row.(type) {
	case *model.SettingRow:
		b.addSetting(versions[model.SettingRow](old, current))
	case *model.ApplicationRow:
		if !IsSame(b.after, old, current) {
			b.delta.AppIDs = append(b.delta.AppIDs, row.Key())
			b.addDefaults(old, current)
		}
	case *model.PlatformRow, *model.DistributionRow:
		b.addDefaults(old, current)
		b.addPaths(old, current)
	case *model.RoleRow:
		b.addRole(versions[model.RoleRow](old, current))
	case *model.HostgroupRow:
		b.addHostgroup(versions[model.HostgroupRow](old, current))
		b.addPaths(old, current)
	case *model.InstallationRow:
		b.addInstallation(versions[model.InstallationRow](old, current))
	case *model.HostRow:
		b.addHost(versions[model.HostRow](old, current))
		b.addPaths(old, current)
	case *model.MembershipRow:
		b.addMembership(versions[model.MembershipRow](old, current))
	case *model.MachineRow:
		b.addProperties(versions[model.MachineRow](old, current))
	case *model.EnvironmentRow:
		b.addEnvironment(versions[model.EnvironmentRow](old, current))
		b.addPaths(old, current)
	case *model.PlatformContextRow, *model.DistributionContextRow:
		b.addAttachment(row)
	}
}

func (b *deltaBuilder) addKeys(owner model.Owner, keys ...string) {
	if len(keys) > 0 {
		b.keys[owner] = append(b.keys[owner], keys...)
	}
}

// addLinkTargets adds keys that can reach hosts only through links. Their owner has no ID.
func (b *deltaBuilder) addLinkTargets(keys ...string) {
	b.addKeys(model.Owner{OrgID: b.orgID}, keys...)
}

func (b *deltaBuilder) hostOwner(hostID string) model.Owner {
	return model.Owner{Level: model.LevelHost, OrgID: b.orgID, ID: hostID}
}

// settingKeys returns the keys that the owners have in either state.
func (b *deltaBuilder) settingKeys(ownerIDs ...string) []string {
	return keysIn([]state.Reader{b.before, b.after}, ownerIDs)
}

// settingKeysInAnyView is like settingKeys, but includes the keys that only unreleased revisions have. A host that is
// ahead gains or loses those too when it joins or leaves an owner.
func (b *deltaBuilder) settingKeysInAnyView(ownerIDs ...string) []string {
	return keysIn(append(Versions(b.after, b.orgID), b.before, b.after), ownerIDs)
}

// additionKeys returns the keys to which an owner adds in any view.
func (b *deltaBuilder) additionKeys(ownerID string) (keys []string) {
	for _, r := range append(Versions(b.after, b.orgID), b.before, b.after) {
		for _, setting := range lookup.SettingRows(r, ownerID) {
			if setting.Add {
				keys = append(keys, setting.Name)
			}
		}
	}

	return keys
}

func keysIn(states []state.Reader, ownerIDs []string) (keys []string) {
	for _, r := range states {
		for _, id := range ownerIDs {
			for _, setting := range lookup.SettingRows(r, id) {
				keys = append(keys, setting.Name)
			}
		}
	}

	return keys
}

func (b *deltaBuilder) addSetting(old, current, row *model.SettingRow) {
	if old.Name == current.Name && bytes.Equal(old.Value, current.Value) && IsSame(b.after, old, current) {
		return
	}

	b.addKeys(row.Owner, row.Name)

	// A role's setting may end a conflict that has kept hosts out of a role.
	if row.Owner.Level == model.LevelRole {
		b.delta.HostIDs = append(b.delta.HostIDs,
			state.Keys[model.MembershipRow](b.after, model.MembershipProblemsOf(b.orgID))...)
	}
}

// addDefaults adds the parameters whose default differs, because a link to a setting that is not set yields the
// default.
func (b *deltaBuilder) addDefaults(old, current state.Row) {
	defaults := func(row state.Row) map[string]string {
		values := map[string]string{}
		if templated, ok := row.(model.TemplatedRow); ok {
			for _, param := range *templated.ParameterList() {
				values[param.Key] = string(param.Value)

				// A secret must not turn out to be equal to a guess, whether that is marked as secret or not.
				if model.ParseSecrecy(param.Schema).IsUnmasked(param.Value) {
					values[param.Key] += " secret " + templated.State().Stamp
				}
			}
		}

		return values
	}

	before := defaults(old)
	after := defaults(current)
	for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(before)), maps.Keys(after)) {
		if before[key] != after[key] {
			b.addLinkTargets(key)
		}
	}
}

func (b *deltaBuilder) addRole(old, current, row *model.RoleRow) {
	// Another priority changes which values win, and may end a conflict that has kept hosts out of a role.
	if old.ID == current.ID && old.Priority != current.Priority {
		b.addKeys(lookup.OwnerOf(row), b.settingKeysInAnyView(row.ID)...)
		b.delta.Roles = true
	}

	// The name decides the order of the additions of roles with one priority.
	if old.ID == current.ID && old.Name != current.Name {
		b.addKeys(lookup.OwnerOf(row), b.additionKeys(row.ID)...)
	}

	sameHosts := old.Assigned == current.Assigned && old.Selector == current.Selector

	// After and the name decide the order in which a host with several roles applies their applications.
	samePlace := slices.Equal(old.After, current.After) && old.Name == current.Name
	sameApps := slices.Equal(old.AppIDs, current.AppIDs) && samePlace
	if (old.Assigned || current.Assigned) && (!sameHosts || !sameApps) {
		b.delta.Roles = true
	}
}

func (b *deltaBuilder) addHostgroup(old, current, row *model.HostgroupRow) {
	// The name decides which of a host's groups takes precedence.
	if old.Name != current.Name || !slices.Equal(existingHosts(b.after, old.Hosts), current.Hosts) {
		b.addKeys(lookup.OwnerOf(row), b.settingKeysInAnyView(row.ID)...)
	}
}

func (b *deltaBuilder) addInstallation(old, current, row *model.InstallationRow) {
	b.delta.HostIDs = append(b.delta.HostIDs, row.HostID)
	if old.ID != current.ID || old.Dormant != current.Dormant {
		b.addPathBelow(row.HostID, "/applications")
	}
}

func (b *deltaBuilder) addHost(old, current, row *model.HostRow) {
	if old.Name != current.Name || old.EnvID() != current.EnvID() || !maps.Equal(old.Labels, current.Labels) {
		b.delta.HostIDs = append(b.delta.HostIDs, row.ID)
	}

	if old.ID == current.ID && old.EnvID() != current.EnvID() {
		b.addKeys(b.hostOwner(row.ID), b.settingKeysInAnyView(old.EnvID(), current.EnvID())...)
	}
}

func (b *deltaBuilder) addMembership(old, current, row *model.MembershipRow) {
	for _, id := range slices.Concat(old.Roles, current.Roles) {
		if slices.Contains(old.Roles, id) != slices.Contains(current.Roles, id) {
			b.addKeys(b.hostOwner(row.HostID), b.settingKeys(id)...)
		}
	}

	if !slices.Equal(old.AppIDs, current.AppIDs) {
		b.delta.HostIDs = append(b.delta.HostIDs, row.HostID)
		b.addPathBelow(row.HostID, "/applications")
	}
}

func (b *deltaBuilder) addProperties(old, current, row *model.MachineRow) {
	if slices.Equal(old.Properties, current.Properties) {
		return
	}

	for _, r := range Versions(b.after, b.orgID) {
		for _, setting := range state.List[model.SettingRow](r, model.PropertiesOf(b.orgID)) {
			oldValue, had := old.Property(setting.Property)
			value, has := current.Property(setting.Property)
			if had != has || oldValue != value {
				b.addKeys(b.hostOwner(row.HostID), setting.Name)
			}
		}
	}
}

func (b *deltaBuilder) addEnvironment(old, current, row *model.EnvironmentRow) {
	// A selector with a pattern may match the environment under only one of its names.
	renamed := old.ID == current.ID && old.Name != current.Name
	if renamed && state.Any[model.RoleRow](b.after, model.AssignedRolesOf(b.orgID)) {
		b.delta.Roles = true
	}

	if old.BeingDeleted() != current.BeingDeleted() {
		b.paths = append(b.paths, lookup.Path(b.before, row))
	}
}

func (b *deltaBuilder) addAttachment(row state.Row) {
	_, hostID := row.Parent()
	b.addPathBelow(hostID, "/"+model.LinkPlatform)
	b.addPathBelow(hostID, "/"+model.LinkDistribution)
}

// addPaths notes the paths of an object that was created, deleted, renamed or moved.
func (b *deltaBuilder) addPaths(old, current state.Row) {
	var oldPath, path string
	if old != nil {
		oldPath = lookup.Path(b.before, old)
	}

	if current != nil {
		path = lookup.Path(b.after, current)
	}

	if oldPath != path {
		b.paths = append(b.paths, oldPath, path)
	}
}

func (b *deltaBuilder) addPathBelow(hostID, suffix string) {
	if host, ok := state.Get[model.HostRow](b.after, hostID); ok {
		b.paths = append(b.paths, lookup.Path(b.after, host)+suffix)
	}
}

// addLinksInto adds the targets of the links that point below any of the paths.
func (b *deltaBuilder) addLinksInto(paths []string) {
	if len(paths) == 0 {
		return
	}

	for _, r := range Versions(b.after, b.orgID) {
		for _, link := range state.List[model.SettingRow](r, model.LinksOf(b.orgID)) {
			target, err := model.ParseLink(link.Link)
			isBelow := func(path string) bool { return path != "" && strings.HasPrefix(link.Link, path+"/") }
			if err == nil && slices.ContainsFunc(paths, isBelow) {
				b.addLinkTargets(target.Key)
			}
		}
	}
}

// Place is a setting key of an owner.
type Place struct {
	Owner model.Owner
	Key   string
}

// Places returns the given settings, followed by every setting that may link to one of them, directly or indirectly, in
// any of the states. Links are matched by their target key alone, so the result can include links that lead to another
// owner. It also has the keys whose values may refer to any of them.
func Places(orgID string, settings []model.OwnerKeys, states ...state.Reader) []Place {
	return placesWhere(orgID, settings, func(model.LinkTarget, model.Owner) bool { return true }, states)
}

// placesWhere is like Places, but follows a link only if canLeadTo reports that it can yield a setting of an owner.
func placesWhere(
	orgID string, settings []model.OwnerKeys, canLeadTo func(model.LinkTarget, model.Owner) bool, states []state.Reader,
) []Place {
	return withReferences(orgID, linkedPlaces(orgID, settings, canLeadTo, states), states)
}

// LinkedPlaces is like Places, but ignores references.
func LinkedPlaces(orgID string, settings []model.OwnerKeys, states ...state.Reader) []Place {
	return linkedPlaces(orgID, settings, func(model.LinkTarget, model.Owner) bool { return true }, states)
}

// appendPlace appends a place, and for APPLICATION:KEY also the key that the application reads.
func appendPlace(places []Place, place Place) []Place {
	places = append(places, place)
	if application, key := model.SplitKey(place.Key); application != "" {
		places = append(places, Place{place.Owner, key})
	}

	return places
}

// withReferences adds the keys whose values may refer to one of the places, directly or indirectly.
//
// A reference resolves on the host that reads it, so it changes only where its target changes. The new places therefore
// have the owner of the target, wherever the reference is set. A link never yields a value with references, so no link
// needs to be followed from here.
func withReferences(orgID string, places []Place, states []state.Reader) []Place {
	if len(places) == 0 {
		return nil
	}

	referring := map[string][]string{} // by target key
	for _, r := range states {
		for _, row := range state.List[model.SettingRow](r, model.ReferencesOf(orgID)) {
			for _, target := range row.References {
				referring[target] = append(referring[target], row.Name, row.BaseKey())
			}
		}
	}

	if len(referring) == 0 {
		return places
	}

	for target, keys := range referring {
		referring[target] = model.Union(keys)
	}

	seen := map[Place]bool{}
	for _, place := range places {
		seen[place] = true
	}

	// places grows during the loop.
	for i := 0; i < len(places); i++ {
		for _, key := range referring[places[i].Key] {
			if next := (Place{places[i].Owner, key}); !seen[next] {
				seen[next] = true
				places = append(places, next)
			}
		}
	}

	return places
}

func linkedPlaces(
	orgID string, settings []model.OwnerKeys, canLeadTo func(model.LinkTarget, model.Owner) bool, states []state.Reader,
) []Place {
	var places []Place
	for _, written := range settings {
		for _, key := range written.Keys {
			places = appendPlace(places, Place{written.Owner, key})
		}
	}

	if len(places) == 0 {
		return nil
	}

	type link struct {
		from Place
		to   model.LinkTarget
	}

	links := map[string][]link{} // by target key
	for _, r := range states {
		for _, row := range state.List[model.SettingRow](r, model.LinksOf(orgID)) {
			if target, err := model.ParseLink(row.Link); err == nil {
				links[target.Key] = append(links[target.Key], link{Place{row.Owner, row.Name}, target})
			}
		}
	}

	seen := map[Place]bool{}
	for _, place := range places {
		seen[place] = true
	}

	// places grows during the loop, so that links to links are found too.
	for i := 0; i < len(places); i++ {
		for _, next := range links[places[i].Key] {
			if !seen[next.from] && canLeadTo(next.to, places[i].Owner) {
				seen[next.from] = true
				places = appendPlace(places, next.from)
			}
		}
	}

	return slices.DeleteFunc(places, func(place Place) bool { return place.Owner.ID == "" })
}
