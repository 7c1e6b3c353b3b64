package delivery

import (
	"bytes"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A host enters its lists after its turn has succeeded, and each list then reaches its readers in a rollout of its own.
// The end of the first rollout therefore does not mean that the machines have all its effects.

// ListDelivery is a host list whose current members some of its readers may lack.
type ListDelivery struct {
	Selector string
	Settings []model.OwnerKeys // the settings that have the list as their value
	Members  []string          // sorted IDs of the hosts that are in the list, or are about to be
	Readers  []ListReader      // never empty
	IsDue    bool              // the setting lacks the current members, and is about to get them
}

// ListReader is a host that reads a host list, and may lack its current members.
type ListReader struct {
	HostID string
	// State is RolloutRunning if the list is on its way, RolloutPending if it cannot advance for now, or RolloutFailed.
	State  model.RolloutState
	Reason string
}

// listEnvironments returns the ListEnvironments of the rollout of a write. diff is the versioned part of the write.
func (w *write) listEnvironments(r state.Reader, ro *model.RolloutRow, diff revision.Diff) (envIDs []string) {
	if ro.HostList != "" || !HasHostListInAnyView(r, w.orgID) {
		return nil
	}

	// A host without a machine has no address, so it is in no list.
	envIDs = revision.ListEnvironments(r, w.Track, diff.Only(r, func(name state.RowName) bool {
		hostID := diff.HostOf(r, name)
		return hostID == "" || HasMachine(r, hostID)
	}))

	// Revisions cover neither a host's machine, nor its name and environment. A machine has the key of its host.
	for _, name := range w.names {
		old, existed := state.Get[model.HostRow](w.earlier, name.Key)
		if !existed || !HasMachine(w.earlier, old.ID) {
			continue
		}

		current, exists := state.Get[model.HostRow](r, old.ID)
		switch {
		case !exists || !HasMachine(r, old.ID):
			envIDs = append(envIDs, old.EnvID())
		case current.Name != old.Name || current.EnvID() != old.EnvID():
			envIDs = append(envIDs, old.EnvID(), current.EnvID())
		}
	}

	for _, id := range append([]string{ro.Replaces}, ro.Inherits...) {
		if replaced, ok := state.Get[model.RolloutRow](r, model.RolloutKey(w.orgID, id)); ok {
			envIDs = append(envIDs, replaced.ListEnvironments...)
		}
	}

	return model.Union(envIDs)
}

// Undelivered returns the host lists that have yet to be stored, or applied by a machine that reads them. isIdle
// reports whether a host is known to have neither open nor failed changes. counts selects the rollouts that matter.
func (o *Roster) Undelivered(
	isIdle func(hostID string) bool, counts func(*model.RolloutRow) bool,
) (deliveries []ListDelivery) {
	for _, list := range o.hostLists() {
		matching, err := fleet.ListHosts(o.r, o.orgID, list.selector)
		current := o.members(list, matching)
		isStored := err == nil && bytes.Equal(model.ToJSON(current), list.value)
		isBroken := err != nil || (!isStored && list.problem != "")

		delivery := ListDelivery{Selector: list.selector, Settings: list.settings, IsDue: !isStored && !isBroken}
		hostIDs, appIDs := o.findReaders(list)
		for _, id := range hostIDs {
			reader := ListReader{HostID: id}
			switch {
			case isStored && isIdle(id), !HasMachine(o.r, id):
			case isBroken:
				reader.State = model.RolloutFailed
				reader.Reason = "the list cannot be updated, and its setting says why"
			case !isStored:
				reader.State = model.RolloutRunning
				reader.Reason = "the list is about to be updated"
			default:
				reader.State, reader.Reason = o.progressOfReader(id, appIDs, counts)
			}

			if reader.State != "" {
				delivery.Readers = append(delivery.Readers, reader)
			}
		}

		if len(delivery.Readers) > 0 {
			delivery.Members = o.memberIDs(list, current)
			deliveries = append(deliveries, delivery)
		}
	}

	return deliveries
}

// ReadersOfOutdatedLists returns the set of the IDs of the hosts that may read a list which is about to be updated.
func (o *Roster) ReadersOfOutdatedLists() map[string]bool {
	readers := map[string]bool{}
	for _, list := range o.hostLists() {
		matching, err := fleet.ListHosts(o.r, o.orgID, list.selector)
		if err != nil || list.problem != "" || bytes.Equal(model.ToJSON(o.members(list, matching)), list.value) {
			continue
		}

		hostIDs, _ := o.findReaders(list)
		for _, id := range hostIDs {
			readers[id] = true
		}
	}

	return readers
}

// findReaders returns the IDs of the hosts and the applications that may read a list.
func (o *Roster) findReaders(list *hostList) (hostIDs, appIDs []string) {
	delta := &model.Delta{Settings: list.settings}
	scope := plan.NewScope(o.r, o.orgID, delta)
	delta.Readers = scope.Readers()
	return scope.Hosts(), delta.Readers
}

// progressOfReader returns how far a host is from having the stored value of a list that some applications read. The
// state is "" if it has the value.
func (o *Roster) progressOfReader(
	hostID string, appIDs []string, counts func(*model.RolloutRow) bool,
) (_ model.RolloutState, reason string) {
	if len(document.UpcomingChanges(o.r, o.orgID, hostID)) > 0 {
		return model.RolloutRunning, "its change is being planned"
	}

	// An apply delivers lists with its other edits. Once such a change has failed, nothing says whether it had a list.
	deliversList := func(change *model.Change) bool {
		return slices.ContainsFunc(state.GetAll[model.RolloutRow](o.r, change.Rollouts()), func(ro *model.RolloutRow) bool {
			return counts(ro) && (ro.HostList != "" || change.Done || plan.AltersHostList(o.r, change))
		})
	}

	if !slices.ContainsFunc(state.List[model.Change](o.r, model.OpenChangesOf(hostID)), deliversList) {
		for _, failure := range plan.HostFailures(o.r, hostID) {
			change, ok := state.Find[model.Change](o.r, model.ChangeNumbered(hostID, failure.Num))
			if ok && slices.Contains(appIDs, failure.AppID) && deliversList(change) {
				return model.RolloutFailed, "an application that reads the list has failed tasks"
			}
		}

		return "", ""
	}

	first := agents.FirstOpen(o.r, hostID)
	reason = agents.ChangeWaitReason(o.r, nil, first)
	isWaiting := first.Waits != "" || AwaitsReturn(o.r, first)
	if IsUnreachable(o.r, hostID) || isWaiting || agents.HaltedHolder(o.r, first, nil) != nil {
		return model.RolloutPending, reason
	}

	return model.RolloutRunning, reason
}

// memberIDs returns the sorted IDs of the hosts that are in a list's stored value or in its current one.
func (o *Roster) memberIDs(list *hostList, current []model.ListedHost) (ids []string) {
	names := maps.Clone(list.members())
	for _, listed := range current {
		names[nameInList(listed)] = listed
	}

	for name := range names {
		if env, ok := state.Find[model.EnvironmentRow](o.r, model.ObjectNamed(o.orgID, name.environment)); ok {
			ids = append(ids, state.Keys[model.HostRow](o.r, model.ObjectNamed(env.ID, name.name))...)
		}
	}

	return model.Union(ids)
}
