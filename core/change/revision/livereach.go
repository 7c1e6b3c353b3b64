package revision

import (
	"cmp"
	"strings"
	"sync"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// notedReach computes the reach of one of a transaction's revisions.
type notedReach func() Reach

// NoteReach records the reach of a transaction's revision for ReachesOf, and returns a function that yields it. compute
// runs at most once, and only if a gate or a permission depends on the result.
func NoteReach(tx *state.Tx, compute func() Reach) func() Reach {
	reach := sync.OnceValue(compute)
	tx.Note(notedReach(reach))
	return reach
}

// ReachesOf returns everything that a transaction's edits can affect, now or later: the reach of each of its revisions,
// and the reach of its edits to objects that are not versioned. Its reads cause no conflicts.
func ReachesOf(tx *state.Tx, orgID string) []Reach {
	reaches := []Reach{liveReach(tx, orgID)}
	for _, reach := range state.Notes[notedReach](tx) {
		reaches = append(reaches, reach())
	}

	return reaches
}

// NoteDeletion adds to the reach of a transaction the reach of deleting a host, for work that does so later.
func NoteDeletion(tx *state.Tx, host *model.HostRow) {
	NoteReach(tx, func() Reach { return ReachOfRemoval(tx.Before(), host) })
}

// ReachOfRemoval returns the hosts that can change if a host or its machine disappears.
func ReachOfRemoval(r *state.View, host *model.HostRow) Reach {
	reach := DependentsOf(r, host.OrgID, host.EnvID(), host.Name)
	reach.Hosts[host.ID] = true
	return reach
}

// DependentsOf returns the hosts that can read the named host through a host list or a link. If the name is empty, it
// returns those that can read anything in the environment.
func DependentsOf(r state.Reader, orgID, envID, name string) Reach {
	b := newLiveReachBuilder(r, orgID)
	if env, ok := state.Get[model.EnvironmentRow](r, envID); ok {
		b.addListReaders(env)
		b.addLinkReaders(hostName{env, name})
	}

	return b.Reach
}

// ReadersOfEnvironment returns the hosts that can read a new machine of an environment in their host lists.
func ReadersOfEnvironment(r state.Reader, orgID, envID string) Reach {
	b := newLiveReachBuilder(r, orgID)
	if env, ok := state.Get[model.EnvironmentRow](r, envID); ok {
		b.addListReaders(env)
	}

	return b.Reach
}

// ReadersOf returns the hosts that have some settings or applications, or can get them, in any version of the state.
// It adds the hosts that inherit from owners.
func ReadersOf(r state.Reader, orgID string, settings []model.OwnerKeys, appIDs []string, owners ...model.Owner) Reach {
	b := newLiveReachBuilder(r, orgID)
	for _, owner := range owners {
		b.addOwner(owner)
	}

	b.addReaders(settings)
	for _, id := range appIDs {
		b.addApplication(id)
	}

	return b.Reach
}

// newLiveReachBuilder returns a builder for a change that all tracks see immediately.
func newLiveReachBuilder(r state.Reader, orgID string) *reachBuilder {
	return &reachBuilder{
		Reach:  Reach{Hosts: map[string]bool{}, Environments: map[string]bool{}},
		orgID:  orgID,
		latest: r,
		states: Versions(r, orgID),
	}
}

// liveReach returns the reach of a transaction's edits to objects that are not versioned.
func liveReach(tx *state.Tx, orgID string) Reach {
	b := newLiveReachBuilder(tx.Before(), orgID)

	// A platform or a distribution has a single version, which any environment can use for its next machine.
	if editsMachineTemplate(tx) {
		b.addEnvironments("")
	}

	// A host leaves its lists with its machine.
	for _, change := range state.Changed[model.MachineRow](tx) {
		if change.New != nil {
			continue
		}

		if host, ok := state.Get[model.HostRow](tx.Before(), change.Old.HostID); ok {
			env, _ := state.Get[model.EnvironmentRow](tx.Before(), host.EnvID()) // it has a host
			b.addListReaders(env)
		}
	}

	for _, name := range changedNames(tx) {
		b.addListReaders(name.env)
		b.addLinkReaders(name)
		if name.host == "" {
			b.addNamesakes(name.env)
		}
	}

	return b.Reach
}

// hostName is the name of a host in an environment, or stands for all hosts of the environment if host is empty.
type hostName struct {
	env  *model.EnvironmentRow
	host string
}

// changedNames returns the names that a transaction takes from hosts or gives to existing ones, by renaming, moving or
// deleting them or their environments. Host lists contain these names, and links lead to them.
func changedNames(tx *state.Tx) (names []hostName) {
	add := func(r state.Reader, envID, host string) {
		if env, ok := state.Get[model.EnvironmentRow](r, envID); ok {
			names = append(names, hostName{env, host})
		}
	}

	for _, change := range state.Changed[model.EnvironmentRow](tx) {
		if old := change.Old; old != nil && (change.New == nil || change.New.BeingDeleted() || change.New.Name != old.Name) {
			add(tx.Before(), old.ID, "")
			add(tx.Untracked(), old.ID, "")
		}
	}

	for _, change := range state.Changed[model.HostRow](tx) {
		old := change.Old
		current := change.New
		switch {
		case old == nil:
		case current == nil:
			add(tx.Before(), old.EnvID(), old.Name)
		case old.Name != current.Name || old.EnvID() != current.EnvID():
			add(tx.Before(), old.EnvID(), old.Name)
			add(tx.Untracked(), current.EnvID(), current.Name)
		}
	}

	return names
}

// addNamesakes adds the environments whose names differ from the name of env only in case. Selectors can't tell them
// apart, so renaming or deleting one rewrites the selectors of the others too.
func (b *reachBuilder) addNamesakes(env *model.EnvironmentRow) {
	for _, other := range lookup.All[model.EnvironmentRow](b.latest, b.orgID) {
		if strings.EqualFold(strings.ToLower(other.Name), strings.ToLower(env.Name)) {
			b.Environments[other.ID] = true
		}
	}
}

// addListReaders adds the hosts that can see a host of an environment in their host lists.
func (b *reachBuilder) addListReaders(env *model.EnvironmentRow) {
	var settings []model.OwnerKeys
	for _, r := range b.states {
		for _, list := range state.List[model.SettingRow](r, model.HostListsOf(b.orgID)) {
			if setting, isSeen := listAsSeenFrom(r, list, env); isSeen {
				settings = append(settings, setting)
			}
		}
	}

	b.addReaders(settings)
}

// addLinkReaders adds the hosts that read a link which leads to a name.
func (b *reachBuilder) addLinkReaders(name hostName) {
	var settings []model.OwnerKeys
	for _, r := range b.states {
		for _, link := range state.List[model.SettingRow](r, model.LinksOf(b.orgID)) {
			target, err := model.ParseLink(link.Link)
			if err == nil && target.Environment == name.env.Name && (name.host == "" || target.Host == name.host) {
				settings = append(settings, model.OwnerKeys{Owner: link.Owner, Keys: []string{link.Name}})
			}
		}
	}

	b.addReaders(settings)
}

// editsMachineTemplate reports whether a transaction edits a platform or a distribution that existed before it.
func editsMachineTemplate(tx *state.Tx) bool {
	for _, change := range state.Changed[model.PlatformRow](tx) {
		if change.Old != nil {
			return true
		}
	}

	for _, change := range state.Changed[model.DistributionRow](tx) {
		if change.Old != nil {
			return true
		}
	}

	for _, change := range state.Changed[model.SettingRow](tx) {
		owner := cmp.Or(change.New, change.Old).Owner
		isTemplate := owner.Level == model.LevelPlatform || owner.Level == model.LevelDistribution
		if isTemplate && lookup.CheckOwnerExists(tx.Before(), owner) == nil {
			return true
		}
	}

	return false
}
