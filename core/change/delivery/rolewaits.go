package delivery

import (
	"context"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A change that installs a role with after is stored as waiting, without looking at any other host. The leader lets it
// go once each of those roles works on some host of the environment. Planning therefore stays cheap, and the dispatcher
// only has to read the change.

// maxEndedWaits is how many waiting changes one commit updates.
const maxEndedWaits = 100

// wait is what an unsent change is waiting for. The zero value stands for nothing.
type wait struct {
	reason  string
	rollout string // see model.Change.AwaitedRollout
}

func (w wait) markOn(change *model.Change) {
	change.Waits = w.reason
	change.AwaitedRollout = w.rollout
}

// neededRoles returns the roles that must work on another host before a host installs some applications.
func neededRoles(r state.Reader, host *model.HostRow, appIDs []string) []*model.RoleRow {
	view := revision.ViewOf(r, host.ID)
	if !hasOrderedRoles(view, host.OrgID) {
		return nil
	}

	own := lookup.Membership(view, host.ID).Roles
	installing := slices.DeleteFunc(lookup.Roles(view, own), func(role *model.RoleRow) bool {
		return firstCommon(role.AppIDs, appIDs) == ""
	})
	return lookup.Roles(view, without(rolesBefore(view, installing...), own))
}

// initialWait returns the Waits of a change that has just been planned.
func initialWait(r state.Reader, host *model.HostRow, change *model.Change) string {
	// A change without moves is an action, such as a retry, which a user has asked for.
	if !change.IsUnsentConfiguration() || len(change.Installs) == 0 {
		return ""
	}

	if needed := neededRoles(r, host, change.Installs); len(needed) > 0 {
		return NeedReason(needed[0])
	}

	if HasHostListInAnyView(r, host.OrgID) && NewRoster(r, host.OrgID).awaitsOwnList(change) {
		return document.EnteringReason
	}

	return ""
}

// NeedReason says that a host is waiting for a role to work on another host.
func NeedReason(role *model.RoleRow) string {
	return "waits until a host of its environment has installed the role " + role.Name
}

// RoleWaitReason returns which role, or which returning application, a host's queue is waiting for, or "".
func RoleWaitReason(r state.Reader, hostID string) string {
	for _, change := range state.List[model.Change](r, model.OpenChangesOf(hostID)) {
		if change.Waits != "" {
			return change.Waits
		}
	}

	return ""
}

// IsMissing reports whether an environment can have hosts of a role, but none of them has installed it yet. A host
// counts only once it is in its host lists, because that is how other hosts find it.
func (o *Roster) IsMissing(envID string, role *model.RoleRow) bool {
	env, ok := state.Get[model.EnvironmentRow](o.r, envID)
	if !ok || !revision.CanMatchIn(role.Selector, env.Name) {
		return false
	}

	key := [2]string{envID, role.ID}
	if _, known := o.working[key]; !known {
		o.working[key] = slices.ContainsFunc(o.HostsOfRole(envID, role.ID), func(host *model.HostRow) bool {
			view := revision.ViewOf(o.r, host.ID)
			own, ok := state.Get[model.RoleRow](view, role.ID)
			return ok && plan.HasInstalled(view, own.AppIDs) && !o.AwaitsListing(host.ID)
		})
	}

	return !o.working[key]
}

// HostsOfRole returns the hosts that have a role in an environment, sorted by ID.
func (o *Roster) HostsOfRole(envID, roleID string) (hosts []*model.HostRow) {
	for _, id := range state.Keys[model.MembershipRow](o.r, model.MembersOf(roleID)) {
		if host, ok := state.Get[model.HostRow](o.r, id); ok && host.EnvID() == envID {
			hosts = append(hosts, host)
		}
	}

	return hosts
}

// Predecessors returns the hosts of an environment that some of its other hosts come after, directly or indirectly.
// isLater selects those other hosts by ID. The result may have duplicates.
func (o *Roster) Predecessors(env *model.EnvironmentRow, isLater func(hostID string) bool) (hosts []*model.HostRow) {
	head := revision.Head(o.r, revision.TrackOf(o.r, env.ID))
	later := lookup.Roles(head, state.Keys[model.RoleRow](head, model.OrderedRolesOf(env.OrgID)))
	later = slices.DeleteFunc(later, func(role *model.RoleRow) bool {
		return !slices.ContainsFunc(o.HostsOfRole(env.ID, role.ID), func(h *model.HostRow) bool { return isLater(h.ID) })
	})

	for _, id := range rolesBefore(head, later...) {
		hosts = append(hosts, o.HostsOfRole(env.ID, id)...)
	}

	return hosts
}

// missingRoles returns the roles that a waiting change of a host still lacks.
func (o *Roster) missingRoles(host *model.HostRow, change *model.Change) []*model.RoleRow {
	return slices.DeleteFunc(neededRoles(o.r, host, change.Installs), func(role *model.RoleRow) bool {
		return !o.IsMissing(host.EnvID(), role)
	})
}

// waitOf returns what one of the model.WaitingChanges has to wait for now.
func (o *Roster) waitOf(change *model.Change) wait {
	// A removal that is held for a wave never reaches NextOrder, so it gets its mark here. That only serves the host's
	// status, and isn't worth its cost for the hosts that are offline.
	isMarked := change.Waits != ""
	if !isMarked && IsUnreachable(o.r, change.HostID) {
		return wait{}
	}

	if w := returnWait(o.r, change); w.reason != "" || !isMarked {
		return w
	}

	return wait{reason: o.installationWaitReason(change)}
}

// installationWaitReason returns which role, or which of its host's own lists, a change still waits for, or "". Hosts
// that would wait for each other don't wait.
func (o *Roster) installationWaitReason(change *model.Change) string {
	host, ok := state.Get[model.HostRow](o.r, change.HostID)
	if !ok || host.Observed { // an observed host installs nothing
		return ""
	}

	own := lookup.Membership(o.r, host.ID).Roles
	for _, role := range o.missingRoles(host, change) {
		if firstCommon(o.rolesAwaitedBy(host.EnvID(), role.ID), own) == "" {
			return NeedReason(role)
		}
	}

	if o.awaitsOwnList(change) {
		return document.EnteringReason
	}

	return ""
}

// rolesAwaitedBy returns the IDs of the missing roles that the hosts of a role wait for, directly or indirectly.
func (o *Roster) rolesAwaitedBy(envID, roleID string) []string {
	key := [2]string{envID, roleID}
	if awaited, known := o.awaited[key]; known {
		return awaited
	}

	// ids grows during the loop.
	ids := []string{roleID}
	for i := 0; i < len(ids); i++ {
		for _, host := range o.HostsOfRole(envID, ids[i]) {
			ids = appendNew(ids, o.rolesAwaitedOn(host)...)
		}
	}

	o.awaited[key] = ids[1:]
	return ids[1:]
}

func (o *Roster) rolesAwaitedOn(host *model.HostRow) (ids []string) {
	for _, change := range state.List[model.Change](o.r, model.OpenChangesOf(host.ID)) {
		if change.Waits == "" {
			continue
		}

		for _, role := range o.missingRoles(host, change) {
			ids = append(ids, role.ID)
		}
	}

	return ids
}

// EndWaits lets an organization's changes go that no longer have to wait, and updates the reasons of the others. It
// commits at most once, and reports whether it did. Pass a watched view to learn when to call it again.
func EndWaits(ctx context.Context, store Store, view *state.View, orgID string) (bool, error) {
	waiting := state.List[model.Change](view, model.WaitingChangesOf(orgID))
	if len(waiting) == 0 {
		return false, nil
	}

	roster := NewRoster(view, orgID)
	updates := map[string]wait{} // by change ID
	for _, change := range waiting {
		if w := roster.waitOf(change); w.reason != change.Waits && len(updates) < maxEndedWaits {
			updates[change.ID] = w
		}
	}

	if len(updates) == 0 {
		return false, nil
	}

	return true, store.Update(ctx, func(tx *state.Tx) error {
		tx.SetActor("")
		for id, w := range updates {
			// The change may have been planned again, and then need other roles.
			decided, _ := state.VersionOf[model.Change](view, id)
			if current, ok := state.VersionOf[model.Change](tx, id); !ok || current != decided {
				continue
			}

			change, _ := state.Edit[model.Change](tx, id)
			w.markOn(change)
			if err := state.Put(tx, change); err != nil {
				return err
			}
		}

		return nil
	})
}

// stopWaiting lets a host's changes go in its turn, because the rollout has already waited for the roles.
func stopWaiting(tx *state.Tx, hostID string) error {
	for _, waiting := range state.List[model.Change](tx.Untracked(), model.OpenChangesOf(hostID)) {
		if waiting.Waits == "" {
			continue
		}

		change, _ := state.Edit[model.Change](tx, waiting.ID)
		wait{}.markOn(change)
		if err := state.Put(tx, change); err != nil {
			return err
		}
	}

	return nil
}
