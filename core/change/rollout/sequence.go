package rollout

import (
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// sequence decides which hosts of an ordered rollout wait for which others. Within an environment, a host follows the
// hosts of the roles that its own roles come after, and a host that loses a role follows the hosts that gain it.
//
// Hosts with the same place in the order form a group, so the graph stays small however many hosts there are. An edge
// that is part of a cycle is ignored. Everything is derived from the rows, so a new leader decides the same.
type sequence struct {
	status
	r       state.Reader
	roster  *delivery.Roster
	groups  []*group
	groupOf map[*model.RolloutHostRow]*group
}

// group has the hosts of one environment that have the same place in the order.
type group struct {
	envID string
	order *model.HostOrder
	rows  []*model.RolloutHostRow

	isOpen  bool            // other hosts may have to wait for one of the rows
	follows map[*group]bool // the open groups that it follows, directly or indirectly; nil until it is needed
	wait    *wait           // nil until it is needed
}

// wait is what keeps a host from starting. The zero value means that nothing does.
type wait struct {
	reason  string
	host    *model.RolloutHostRow // the unfinished host that it waits for, or nil
	role    string                // the name of the role that it waits for
	isStuck bool                  // it may go on forever unless a person acts
}

// sequence returns the order of the rollout's hosts. It omits the pending hosts that are not eligible, because nobody
// can wait for a host that is not allowed to start.
func (s status) sequence(r state.Reader, eligible []*model.RolloutHostRow) *sequence {
	q := &sequence{status: s, r: r}
	if !s.Ordered {
		return q
	}

	q.roster = delivery.NewRoster(r, s.OrgID)
	q.groupOf = map[*model.RolloutHostRow]*group{}
	groups := map[string]*group{}
	started := s.where(func(row *model.RolloutHostRow) bool { return s.stateOf(row) != model.RolloutPending })
	for _, row := range slices.Concat(started, eligible) {
		if row.Order == nil {
			continue
		}

		key := delivery.OrderKey(row.EnvID, row.Order)
		if groups[key] == nil {
			groups[key] = &group{envID: row.EnvID, order: row.Order}
			q.groups = append(q.groups, groups[key])
		}

		g := groups[key]
		g.rows = append(g.rows, row)
		g.isOpen = g.isOpen || q.isUnfinished(row)
		q.groupOf[row] = g
	}

	return q
}

// fullSequence returns the order of all the rollout's hosts.
func (s status) fullSequence(r state.Reader) *sequence {
	if !s.Ordered {
		return s.sequence(r, nil)
	}

	return s.sequence(r, s.in(model.RolloutPending))
}

// isUnfinished reports whether a host has yet to succeed. Resuming a rollout accepts the failures so far, and the hosts
// that became unreachable in their turn.
func (q *sequence) isUnfinished(row *model.RolloutHostRow) bool {
	switch q.stateOf(row) {
	case model.RolloutPending:
		return true
	case model.RolloutRunning:
		return row.Wave > q.Accepted || !q.isAbsent(q.r, row)
	case model.RolloutFailed:
		return row.Wave > q.Accepted
	}

	return false
}

// followed returns the open groups that a group follows, directly or indirectly.
func (q *sequence) followed(g *group) map[*group]bool {
	if g.follows != nil {
		return g.follows
	}

	g.follows = map[*group]bool{}
	for todo := []*group{g}; len(todo) > 0; todo = todo[1:] {
		for _, other := range q.groups {
			if !other.isOpen || other.envID != g.envID || g.follows[other] {
				continue
			}

			if roleID, _ := delivery.MustFollow(todo[0].order, other.order); roleID != "" {
				g.follows[other] = true
				todo = append(todo, other)
			}
		}
	}

	return g.follows
}

// precedes reports whether a host has to go before one of some other hosts.
func (q *sequence) precedes(row *model.RolloutHostRow, others ...*model.RolloutHostRow) bool {
	first := q.groupOf[row]
	return first != nil && slices.ContainsFunc(others, func(other *model.RolloutHostRow) bool {
		later := q.groupOf[other]
		return later != nil && q.followed(later)[first] && !q.followed(first)[later]
	})
}

// waitOf returns what a pending host waits for.
func (q *sequence) waitOf(row *model.RolloutHostRow) wait {
	g := q.groupOf[row]
	if g == nil {
		return wait{}
	}

	if g.wait == nil {
		g.wait = new(q.waitOfGroup(g))
	}

	return *g.wait
}

func (q *sequence) isWaiting(row *model.RolloutHostRow) bool { return q.waitOf(row).reason != "" }

// hasFailed reports whether a wait is for a failed host that is not going to be retried.
func (q *sequence) hasFailed(w wait) bool {
	return w.host != nil && q.stateOf(w.host) == model.RolloutFailed
}

// waitOfGroup returns what the hosts of a group wait for. If there are several things, a failed host takes precedence,
// and then anything that ends by itself.
func (q *sequence) waitOfGroup(g *group) wait {
	var waits []wait
	for _, other := range q.groups {
		roleID, isMove := delivery.MustFollow(g.order, other.order)
		isCycle := other == g || (other.isOpen && q.followed(other)[g])
		if roleID != "" && other.envID == g.envID && !isCycle {
			waits = append(waits, q.waitsFor(other, roleID, isMove)...)
		}
	}

	waits = append(waits, q.waitsForNeeds(g)...)
	for _, isBest := range []func(wait) bool{q.hasFailed, func(w wait) bool { return !w.isStuck }} {
		if i := slices.IndexFunc(waits, isBest); i >= 0 {
			return waits[i]
		}
	}

	if len(waits) > 0 && !q.SkipsStuck {
		return waits[0]
	}

	return wait{}
}

// waitsFor returns a wait for each host of a group that has yet to provide a role.
func (q *sequence) waitsFor(g *group, roleID string, isMove bool) (waits []wait) {
	role := q.role(roleID).Name
	reason := "waits for the hosts of the role " + role
	if isMove {
		reason = "waits for the hosts that take over the role " + role
	}

	// As with the release, hosts that are away hold up nothing once another one has succeeded.
	hasSuccess := q.hasGroup(g.envID, func(other *group) bool {
		provides := slices.Contains(other.order.Roles, roleID) && (!isMove || slices.Contains(other.order.Gains, roleID))
		return provides && slices.ContainsFunc(other.rows, hasSucceeded)
	})

	for _, row := range g.rows {
		switch isUnfinished := q.isUnfinished(row); {
		case isUnfinished && (q.stateOf(row) != model.RolloutPending || !q.isAbsent(q.r, row)):
			waits = append(waits, wait{reason: reason, host: row, role: role})
		case isUnfinished && !hasSuccess:
			waits = append(waits, wait{reason: reason + ", which are unreachable", host: row, role: role, isStuck: true})
		case hasSucceeded(row) && q.roster.AwaitsListing(row.HostID):
			waits = append(waits, wait{reason: reason + " to enter their host lists", role: role})
		}
	}

	return waits
}

func hasSucceeded(row *model.RolloutHostRow) bool { return row.State == model.RolloutSucceeded }

// waitsForNeeds returns a wait for each role that a group needs, and that no host inside or outside the rollout has.
func (q *sequence) waitsForNeeds(g *group) (waits []wait) {
	for _, id := range g.order.Needs {
		isInRollout := slices.ContainsFunc(q.rows, func(row *model.RolloutHostRow) bool {
			return row.EnvID == g.envID && row.Order != nil && slices.Contains(row.Order.Roles, id)
		})
		if role := q.role(id); !isInRollout && role.ID != "" && q.roster.IsMissing(g.envID, role) {
			waits = append(waits, wait{reason: delivery.NeedReason(role), role: role.Name, isStuck: true})
		}
	}

	return waits
}

func (q *sequence) hasGroup(envID string, cond func(*group) bool) bool {
	return slices.ContainsFunc(q.groups, func(g *group) bool { return g.envID == envID && cond(g) })
}

// role returns the newest version of a role, or the zero value if no view has it any longer.
func (q *sequence) role(id string) *model.RoleRow {
	for _, version := range revision.Versions(q.r, q.OrgID) {
		if roles := lookup.Roles(version, []string{id}); len(roles) > 0 {
			return roles[0]
		}
	}

	return &model.RoleRow{}
}

// stuckRole returns the name of a role that a reachable host waits for until a person acts, or "".
func (q *sequence) stuckRole() string {
	for _, g := range q.groups {
		for _, row := range g.rows {
			if q.stateOf(row) == model.RolloutPending && q.waitOf(row).isStuck && !q.isAbsent(q.r, row) {
				return q.waitOf(row).role
			}
		}
	}

	return ""
}

// failedRole returns the name of a role whose failed host other hosts wait for, or "".
func (q *sequence) failedRole() string {
	for _, row := range q.in(model.RolloutPending) {
		if w := q.waitOf(row); q.hasFailed(w) {
			return w.role
		}
	}

	return ""
}

// isAbsent reports whether a rollout may be released without a host. The host is unreachable, waits for a person to
// deal with another rollout, or waits for a role or a returning application.
func (s status) isAbsent(r state.Reader, row *model.RolloutHostRow) bool {
	if delivery.IsUnreachable(r, row.HostID) || s.isBehindHalted(r, row) {
		return true
	}

	reason, endsWait := s.hostWait(r, row)
	return reason != "" && !endsWait
}

// hostWait returns which returning application or which role a host's queue is waiting for, or "". endsWait says that
// the host's turn in this rollout may be what it needs.
func (s status) hostWait(r state.Reader, row *model.RolloutHostRow) (reason string, endsWait bool) {
	if returns := s.awaitedReturns(r, row.HostID); len(returns) > 0 {
		return delivery.ReturnReason(returns), slices.Contains(returns, s.ID)
	}

	if reason = delivery.RoleWaitReason(r, row.HostID); reason != "" && s.isAheadOfWait(r, row.HostID) {
		return "", false
	}

	return reason, s.endsRoleWait(row) || (reason != "" && s.withdrawsRoleWait(r, row))
}

// isAheadOfWait reports whether the rollout has queued changes for a host, and all of them precede the first change
// that waits for a role or a return. They must not wait too, because the turn that ends the wait is queued behind them.
func (s status) isAheadOfWait(r state.Reader, hostID string) bool {
	if s.Unreleased { // its turn would plan the waiting change again
		return false
	}

	changes := agents.ByNumber(state.List[model.Change](r, model.OpenChangesOf(hostID)))
	isWaiting := func(c *model.Change) bool { return c.Waits != "" || delivery.AwaitsReturn(r, c) }
	isOwn := func(c *model.Change) bool { return slices.Contains(c.Rollouts(), s.Key()) }
	waiting := slices.IndexFunc(changes, isWaiting)
	return waiting > 0 && slices.ContainsFunc(changes[:waiting], isOwn) && !slices.ContainsFunc(changes[waiting:], isOwn)
}

// awaitedReturns returns the IDs of the rollouts that assign an application which a host would uninstall, either in a
// queued change or in its turn.
func (s status) awaitedReturns(r state.Reader, hostID string) []string {
	if returns := delivery.AwaitedReturns(r, hostID); len(returns) > 0 && !s.isAheadOfWait(r, hostID) {
		return returns
	}

	return delivery.ReturnsBeforeTurn(r, s.RolloutRow, hostID, s.earlierAssignments)
}

// isBehindReturn reports whether a host is waiting for another rollout to restore one of its applications.
func (s status) isBehindReturn(r state.Reader, row *model.RolloutHostRow) bool {
	returns := s.awaitedReturns(r, row.HostID)
	return len(returns) > 0 && !slices.Contains(returns, s.ID)
}

// isBehindHalted reports whether another rollout, which is paused or stopped, holds back a change of a host.
func (s status) isBehindHalted(r state.Reader, row *model.RolloutHostRow) bool {
	return slices.ContainsFunc(state.List[model.Change](r, model.OpenChangesOf(row.HostID)), func(c *model.Change) bool {
		holder := agents.HaltedHolder(r, c, s.RolloutRow)
		return isUnsent(c) && holder != nil && holder.Halt != model.RolloutCanceled
	})
}

// endsRoleWait reports whether a host's turn changes its roles. The turn may then be what the host's queued
// installation is waiting for, so the rollout decides when both can go.
func (s status) endsRoleWait(row *model.RolloutHostRow) bool {
	return s.Unreleased && row.State != model.RolloutRunning && delivery.ChangesRoles(row.Order)
}

// withdrawsRoleWait reports whether a host waits for a role only because of canceled revisions that its turn in a
// repair withdraws. That role may never have a host.
func (s status) withdrawsRoleWait(r state.Reader, row *model.RolloutHostRow) (endsWait bool) {
	if !isRepair(s.RolloutRow) || row.State == model.RolloutRunning || !workOf(r, s.RolloutRow, row.HostID).withdraws() {
		return false
	}

	err := s.inspectTurn(r, row.HostID, func(tx *state.Tx) { endsWait = delivery.RoleWaitReason(tx, row.HostID) == "" })
	return err == nil && endsWait
}
