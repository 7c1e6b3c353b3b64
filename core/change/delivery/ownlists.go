package delivery

import (
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A host's own lists are the host lists that it both belongs in and reads, for example because it has a database and
// its client. It must be in them before it installs anything that reads them. Only the HostLister adds it, so that the
// other readers get the new member in waves. A queued installation waits for that. A turn can't wait once it has
// started, so the host enters its own lists before its turn, at the same time as it leaves others.
//
// Lists with public keys are exempt, because a host publishes a key only after it has received it.

// isReadBy reports whether one of some applications may read a list on a host, also through links and references.
// roleIDs has roles that the host is about to gain.
func (o *Roster) isReadBy(list *hostList, view revision.View, roleIDs, appIDs []string) bool {
	ownerIDs := slices.Clone(roleIDs)
	host := model.Owner{Level: model.LevelHost, OrgID: o.orgID, ID: view.HostID()}
	for _, owner := range resolve.ChainOf(view, host).Owners {
		ownerIDs = append(ownerIDs, owner.ID)
	}

	for _, appID := range appIDs {
		ownerIDs = append(ownerIDs, model.InstallationID(host.ID, appID))
	}

	var keys []string
	for _, place := range revision.LinkedPlaces(o.orgID, list.settings, view) {
		if slices.Contains(ownerIDs, place.Owner.ID) {
			keys = append(keys, place.Key)
		}
	}

	// A reference in another role must not count, or the host would enter the list before it works.
	referrers := map[string][]string{}
	for _, row := range state.List[model.SettingRow](view, model.ReferencesOf(o.orgID)) {
		if !slices.Contains(ownerIDs, row.Owner.ID) {
			continue
		}

		for _, key := range row.References {
			referrers[key] = append(referrers[key], row.BaseKey())
		}
	}

	// keys grows during the loop.
	for i := 0; i < len(keys); i++ {
		keys = append(keys, referrers[keys[i]]...)
		delete(referrers, keys[i])
	}

	return slices.ContainsFunc(appIDs, func(appID string) bool { return plan.Reads(view, appID, keys) })
}

// awaitsOwnList reports whether a change installs an application that reads a list which its host is about to enter.
func (o *Roster) awaitsOwnList(change *model.Change) bool {
	return slices.ContainsFunc(o.hostLists(), func(list *hostList) bool {
		view := revision.ViewOf(o.r, change.HostID)
		return list.publicKey == "" && o.isReadBy(list, view, nil, change.Installs) && o.isAboutToEnter(list, change.HostID)
	})
}

// ownEntry returns a host's entry in a list, if that is one of its own lists after its turn in the rollout of u. is and
// next are its view and its membership then.
func (o *Roster) ownEntry(
	list *hostList, u *model.UnreleasedRow, is revision.View, next model.MembershipRow,
) (model.ListedHost, bool) {
	appIDs := model.Union(applicationsOn(is, false), next.AppIDs)
	entry, matches := o.entry(list, is, u.Rollout, appIDs)
	return entry, matches && list.publicKey == "" && o.isReadBy(list, is, next.Roles, appIDs)
}

// listsEntered returns the sorted selectors of the own lists that a host has to enter before its turn in the rollout of
// u, which moves its view from was to is.
func (o *Roster) listsEntered(was, is revision.View, u *model.UnreleasedRow, next model.MembershipRow) []string {
	var selectors []string
	for _, list := range o.hostLists() {
		if _, isOwn := o.ownEntry(list, u, is, next); !isOwn {
			continue
		}

		_, matched := o.entry(list, was, "", applicationsOn(was, true))
		if !matched || !list.has(o.nameOf(was.HostID())) {
			selectors = append(selectors, list.selector)
		}
	}

	return model.Union(selectors)
}

// entering returns the hosts that rollouts put into a list ahead of their turns. The result is not nil.
func (o *Roster) entering(list *hostList) []model.ListedHost {
	entries := []model.ListedHost{}
	for _, row := range state.List[model.RolloutHostRow](o.r, model.LeavingHostsOf(o.orgID)) {
		if entry, ok := o.entryBeforeTurn(list, row); ok {
			entries = append(entries, entry)
		}
	}

	return entries
}

func (o *Roster) entryBeforeTurn(list *hostList, row *model.RolloutHostRow) (model.ListedHost, bool) {
	if row.Order == nil || !slices.Contains(row.Order.Enters, list.selector) {
		return model.ListedHost{}, false
	}

	// After a cancel or a release, the host's view decides.
	u, ok := state.Get[model.UnreleasedRow](o.r, row.Rollout)
	if !ok || !u.Open {
		return model.ListedHost{}, false
	}

	is := revision.Next(o.r, row.HostID, u)
	_, next := membershipAfter(revision.ViewOf(o.r, row.HostID), is)
	return o.ownEntry(list, u, is, next)
}

// progressOfEntering returns UnlistingBusy for each of some hosts that has yet to enter one of its own lists, by ID.
func (o *Roster) progressOfEntering(rows []*model.RolloutHostRow) map[string]Unlisting {
	progress := map[string]Unlisting{}
	for _, list := range o.hostLists() {
		for _, row := range rows {
			if entry, ok := o.entryBeforeTurn(list, row); ok && list.problem == "" && !list.has(nameInList(entry)) {
				progress[row.HostID] = UnlistingBusy
			}
		}
	}

	return progress
}
