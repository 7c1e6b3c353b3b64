package delivery

import (
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// mayNeedOrder reports whether some hosts might have to receive a diff before others. It reads no hosts, so that a
// revision that cannot need an order costs nothing.
func mayNeedOrder(r state.Reader, diff revision.Diff) bool {
	if slices.ContainsFunc(revision.Versions(r, diff.OrgID), func(version state.Reader) bool {
		return hasOrderedRoles(version, diff.OrgID) || len(applicationsWithOnce(version, diff.OrgID)) > 0
	}) {
		return true
	}

	// A host can lose a role or enter or leave a list only through one of these rows.
	var roles, newRoles, hosts, installations int
	for _, name := range diff.Names() {
		switch model.Level(name.Table) {
		case model.LevelRole:
			if diff.Before.Row(r, name) != nil {
				roles++
			} else {
				newRoles++
			}
		case model.LevelHost:
			hosts++
		case model.LevelContext:
			installations++
		}
	}

	if roles > 0 || hosts > 1 {
		return true
	}

	return newRoles+hosts+installations > 0 && HasHostListInAnyView(r, diff.OrgID)
}

// HasHostListInAnyView reports whether some host may read a host list. A list that was deleted from the latest state
// still counts while that deletion is unreleased or waits for a promotion.
func HasHostListInAnyView(r state.Reader, orgID string) bool {
	return state.Any[model.SettingRow](r, model.HostListsOf(orgID)) ||
		state.Any[model.HostListRow](r, model.ObjectsOf(orgID))
}

func applicationsWithOnce(r state.Reader, orgID string) []string {
	return state.Keys[model.ApplicationRow](r, model.ApplicationsWithOnce(orgID))
}

// isOrdered reports whether the hosts of a rollout that delivers a diff and replaces others need a model.HostOrder.
func isOrdered(r state.Reader, diff revision.Diff, others []*model.UnreleasedRow) bool {
	return mayNeedOrder(r, diff) || slices.ContainsFunc(others, func(u *model.UnreleasedRow) bool {
		return mayNeedOrder(r, revision.LoadDiff(r, u.OrgID, u.Before, u.After)) ||
			mayNeedOrder(r, revision.LoadDiff(r, u.OrgID, u.After, u.Before))
	})
}

// OrderIn returns a host's place in the order of a rollout, or nil if it has none.
func (o *Roster) OrderIn(ro *model.RolloutRow, hostID string) *model.HostOrder {
	if !ro.Ordered {
		return nil
	}

	u, ok := state.Get[model.UnreleasedRow](o.r, ro.Key())
	if !ok {
		return nil
	}

	was := revision.ViewOf(o.r, hostID)
	is := revision.Next(o.r, hostID, u)
	old, next := membershipAfter(was, is)
	order := &model.HostOrder{
		Roles:  next.Roles,
		After:  rolesBefore(is, lookup.Roles(is, next.Roles)...),
		Gains:  without(next.Roles, old.Roles),
		Loses:  without(old.Roles, next.Roles),
		Leaves: o.listsLeft(was, is, u, next.AppIDs),
		Enters: o.listsEntered(was, is, u, next),
	}

	if len(order.Roles)+len(order.Loses)+len(order.Leaves)+len(order.Enters) == 0 {
		return nil
	}

	order.Reorders = !slices.Equal(order.After, rolesBefore(was, lookup.Roles(was, old.Roles)...))

	// The turn also takes over an installation that is still waiting.
	installing := order.Gains
	if RoleWaitReason(o.r, hostID) != "" && ChangesRoles(order) {
		installing = order.Roles
	}

	order.Needs = without(rolesBefore(is, lookup.Roles(is, installing)...), next.Roles)
	return order
}

// ChangesRoles reports whether a host's turn changes its roles, or the roles that those come after. order may be nil.
func ChangesRoles(order *model.HostOrder) bool {
	return order != nil && (len(order.Gains)+len(order.Loses) > 0 || order.Reorders)
}

// MustFollow returns the ID of a role that makes a host wait for another host of its environment, or "". isMove is set
// if the host loses that role and the other host gains it. Otherwise one of the host's roles comes after it.
func MustFollow(host, other *model.HostOrder) (roleID string, isMove bool) {
	if id := firstCommon(host.After, other.Roles); id != "" {
		return id, false
	}

	id := firstCommon(host.Loses, other.Gains)
	return id, id != ""
}

// OrderKey returns a string that is the same for the hosts that have the same place in the order of a rollout.
func OrderKey(envID string, order *model.HostOrder) string {
	return fmt.Sprint(envID, order.Roles, order.After, order.Gains, order.Loses, order.Needs)
}

// paceForOrder sets ro.Paced if the order of its hosts is a reason for waves.
func paceForOrder(tx *state.Tx, ro *model.RolloutRow, u *model.UnreleasedRow, hosts []string) (err error) {
	if ro.Ordered && !ro.Paced {
		ro.Paced, err = needsOrder(tx, ro, u, hosts)
	}

	return err
}

// needsOrder reports whether the hosts of a rollout must not all change at the same time.
func needsOrder(tx *state.Tx, ro *model.RolloutRow, u *model.UnreleasedRow, hosts []string) (bool, error) {
	r := tx.Untracked()
	roster := NewRoster(r, ro.OrgID)
	onceApps := applicationsWithOnce(r, ro.OrgID)
	var mayRunOnce []string
	seen := map[string]bool{}
	places := map[string][]*model.HostOrder{} // by environment
	for _, id := range hosts {
		host, _ := state.Get[model.HostRow](r, id)
		order := roster.OrderIn(ro, id)
		if len(onceApps) > 0 && (ChangesRoles(order) || hasAnyApplication(r, id, onceApps)) {
			mayRunOnce = append(mayRunOnce, id)
		}

		if order == nil {
			continue
		}

		// A dead host must not stay in its lists until it returns for its turn.
		if len(order.Leaves) > 0 && !IsUnreachable(r, id) {
			return true, nil
		}

		if key := OrderKey(host.EnvID(), order); !seen[key] {
			seen[key] = true
			if slices.ContainsFunc(places[host.EnvID()], func(other *model.HostOrder) bool { return isPair(order, other) }) {
				return true, nil
			}

			places[host.EnvID()] = append(places[host.EnvID()], order)
		}
	}

	return sharesOnceCommand(tx, u, mayRunOnce)
}

// isPair reports whether one of two hosts must follow the other.
func isPair(a, b *model.HostOrder) bool {
	first, _ := MustFollow(a, b)
	second, _ := MustFollow(b, a)
	return first != "" || second != ""
}

func hasAnyApplication(r state.Reader, hostID string, appIDs []string) bool {
	return slices.ContainsFunc(appIDs, func(appID string) bool {
		_, ok := state.Find[model.InstallationRow](r, model.InstallationOf(hostID, appID))
		return ok
	})
}

// sharesOnceCommand reports whether the turns of two hosts have the same command with once, which has yet to run. It
// tries only the first hosts.
func sharesOnceCommand(tx *state.Tx, u *model.UnreleasedRow, hosts []string) (shares bool, err error) {
	seen := map[string]bool{}
	for _, id := range hosts[:min(len(hosts), maxDirect)] {
		err := tx.RunAndDiscard(func() error {
			change, err := takeTurn(tx, u, id, nil)
			if change == nil {
				return err
			}

			for _, command := range change.Once {
				shares = shares || (seen[command.Row] && !agents.HasRun(tx, command))
				seen[command.Row] = true
			}

			return err
		})
		if err != nil || shares {
			return shares, err
		}
	}

	return false, nil
}

// HasReplaced reports whether a host has had its turn in a rollout that ro replaces.
func HasReplaced(r state.Reader, ro *model.RolloutRow, hostID string) bool {
	u, ok := state.Get[model.UnreleasedRow](r, ro.Key())
	return ok && firstCommon(revision.PositionOf(r, hostID), u.Replaces) != ""
}

// IsUnreachable reports whether a host is paused, or its agent is gone or takes no orders.
func IsUnreachable(r state.Reader, hostID string) bool {
	host, exists := state.Get[model.HostRow](r, hostID)
	if !exists || !HasMachine(r, hostID) {
		return false // its turn ends immediately
	}

	if host.Pause != nil {
		return true
	}

	presence, known := lookup.PresenceOf(r, hostID)
	return !known || !presence.Up || agents.BlockedReason(r, hostID) != ""
}
