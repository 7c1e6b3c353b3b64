package revisions

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// Besides the invariants, the oracle checks the rules of order:
//
//   - Within an environment, a host follows the hosts of the roles that its roles come after, and the hosts that gain a
//     role that it loses. Hosts that would wait for each other do not wait.
//   - A host leaves the host list before its turn takes it out of the listed tier.
//   - A new host is not listed before it has run anything, and installs no role before the roles that it comes after.
//   - A command with once runs on one host of a role and environment, and no other host goes past it before that.
//
// The server fixes a host's place when it lists the host, so the first two are checked only while a rollout is alone.
// Docs: "Separate changes don't wait for each other."
//
// The third is not checked once Prod has its own track.

func (o *oracle) violatedOrder(format string, args ...any) {
	o.fatalf("order: %s", fmt.Sprintf(format, args...))
}

// rolesOf returns the roles that assign something to a host.
func (d desired) rolesOf(m *machine) (roles []string) {
	for _, role := range roleNames() {
		_, apps := parseRole(d[row{roleRow, "", role}])
		hasSettings := d[row{settingRow, role, "v"}]+d[row{settingRow, role, "w"}]+d[row{settingRow, role, itemsKey}] != ""
		if d.hasRole(m, role) && (len(apps) > 0 || hasSettings) {
			roles = append(roles, role)
		}
	}

	return roles
}

// comesAfter reports whether a role comes after another one, directly or indirectly.
func (d desired) comesAfter(role, other string) bool {
	for range roleNames() { // a view may have a cycle
		if role = afterOf(d[row{roleRow, "", role}]); role == other {
			return true
		}
	}

	return false
}

// place is what a rollout does to the roles and the tier of a host.
type place struct {
	before, after desired
	had, has      []string
}

// placeIn returns what a rollout does to a host, or false if that depends on a view that the oracle cannot know.
func (o *oracle) placeIn(t *trackedRollout, m *machine) (p place, ok bool) {
	for includes := range o.views(m) {
		before := stateOf(o.revisions, func(r *revision) bool { return includes(r) && r.rollout != t })
		after := stateOf(o.revisions, func(r *revision) bool {
			return includes(r) || (r.rollout == t && r.reaches(m.env))
		})
		if ok && (!maps.Equal(before, p.before) || !maps.Equal(after, p.after)) {
			return p, false
		}

		p = place{before, after, before.rolesOf(m), after.rolesOf(m)}
		ok = true
	}

	return p, ok
}

func (p place) follows(other place) bool {
	for _, role := range other.has {
		isMoving := !slices.Contains(other.had, role) && slices.Contains(p.had, role) && !slices.Contains(p.has, role)
		if isMoving || slices.ContainsFunc(p.has, func(own string) bool { return p.after.comesAfter(own, role) }) {
			return true
		}
	}

	return false
}

// places are the places of some hosts in a rollout.
type places map[*machine]place

// placesIn returns the places of the hosts for which include returns true, or nil if the oracle cannot know them.
func (o *oracle) placesIn(t *trackedRollout, include func(*machine) bool) places {
	if !t.isAlone || o.revisions[len(o.revisions)-1].rollout != t {
		return nil
	}

	all := places{}
	for _, m := range o.machines {
		p, ok := o.placeIn(t, m)
		if !ok {
			return nil
		}

		if include(m) {
			all[m] = p
		}
	}

	return all
}

func (o *oracle) placesOfListed(t *trackedRollout) places {
	return o.placesIn(t, func(m *machine) bool { return t.hosts[m.name] != "" })
}

// reaches reports whether a host follows another one, directly or indirectly.
func (all places) reaches(from, to *machine) bool {
	reached := []*machine{from}
	for i := 0; i < len(reached); i++ {
		for other, p := range all {
			if other.env == from.env && !slices.Contains(reached, other) && all[reached[i]].follows(p) {
				reached = append(reached, other)
			}
		}
	}

	return slices.Contains(reached[1:], to)
}

// mustWait reports whether a host has to wait for another one.
func (all places) mustWait(m, other *machine) bool {
	return m != other && m.env == other.env && all[m].follows(all[other]) && !all.reaches(other, m)
}

// mayPrecede reports whether the order may make a host go before the one with a name.
// Docs: "Order takes precedence over `--canary` and over the hosts that failed."
func (o *oracle) mayPrecede(t *trackedRollout, m *machine, name string) bool {
	if all := o.placesOfListed(t); all != nil {
		return all.reaches(o.machine(name), m)
	}

	// Otherwise there must at least be a reason for an order: a role with after, or a role that this rollout moves.
	causesOrder := func(r *revision) bool {
		return slices.ContainsFunc(r.rows.sortedRows(), func(written row) bool {
			mayMoveRole := written.kind == roleRow || written.kind == labelRow
			return afterOf(r.rows[written]) != "" || (mayMoveRole && (r.rollout == t || r.isCanceled))
		})
	}

	hasSharedEnvironment := m.env == o.machine(name).env || o.moved[m.name] || o.moved[name]
	return hasSharedEnvironment && slices.ContainsFunc(o.revisions, causesOrder)
}

// isAvailable reports whether a host could work before the last commit.
func (o *oracle) isAvailable(m *machine) bool {
	return !m.isOffline && !o.pausedHosts[m.name] && !m.waitsForRole
}

// checkPlace checks that a host that starts its first turn has waited for everything that goes before it.
//
// Docs: "To continue without the host, run `muster rollout resume`."
func (o *oracle) checkPlace(t *trackedRollout, m *machine) {
	all := o.placesOfListed(t)
	if all == nil || t.isResumed {
		return
	}

	for other := range all {
		if !all.mustWait(m, other) {
			continue
		}

		o.seen["ordered turn"]++
		if state := t.hosts[other.name]; (state.Open() && !o.isOutOfReach(t, other)) || state == model.RolloutFailed {
			o.violatedOrder("%s has its turn while %s is %s", m.name, other.name, state)
		}
	}

	o.checkUnlisted(t, m, all[m])
}

// checkUnlisted checks that no working balancer still lists a host whose turn takes it out of the listed tier.
//
// Docs: "A load balancer that is offline or paused may keep sending requests to hosts that have lost their role."
func (o *oracle) checkUnlisted(t *trackedRollout, m *machine, p place) {
	tier := p.before[hostList()]
	label := row{labelRow, m.name, ""}
	if p.before[label] != tier || p.after[label] == tier {
		return
	}

	// Docs: "A revert doesn't drain a host that has not received the reverted change."
	isRevert := t.revisions[len(t.revisions)-1].reverts != nil
	if isRevert && hasApplicationsOf(m, p.after) && !hasApplicationsOf(m, p.before) {
		return
	}

	for _, reader := range o.machines {
		_, members, isReader := strings.Cut(reader.files[fileOf("lb")], " |")
		own, _ := o.placeIn(t, reader)
		hasSameList := own.before[hostList()] == tier && own.after[hostList()] == tier && own.after.hasApp(reader, "lb")
		seesHost := tier == tierInAllEnvironments || reader.env == m.env
		if !isReader || !hasSameList || !seesHost || reader.hasFailed || !o.isAvailable(reader) {
			continue
		}

		o.seen["unlisting"]++
		if slices.Contains(strings.Fields(members), m.name) {
			o.violatedOrder("%s leaves the tier %s while %s still lists it", m.name, tier, reader.name)
		}
	}
}

// hasApplicationsOf reports whether a machine has exactly the applications that a desired state assigns to it.
func hasApplicationsOf(m *machine, state desired) bool {
	return !slices.ContainsFunc(appNames(), func(app string) bool {
		_, isInstalled := m.files[fileOf(app)]
		return isInstalled != state.hasApp(m, app)
	})
}

// checkNeedsNoOrder checks that a revision that was released without any turn has no hosts that wait for each other.
func (o *oracle) checkNeedsNoOrder(t *trackedRollout) {
	all := o.placesIn(t, func(m *machine) bool { return !o.installing[m.name] && o.changesHost(t, m) })
	for m := range all {
		for other := range all {
			if all.mustWait(m, other) {
				o.violatedOrder("a revision is released immediately, although %s has to follow %s", m.name, other.name)
			}
		}
	}
}

// hasStableRoles reports whether a new host has the roles with which it enrolled, and all hosts agree on the roles.
func (o *oracle) hasStableRoles(m *machine) bool {
	enrolled := slices.IndexFunc(o.revisions, func(r *revision) bool { return r.rows[row{labelRow, m.name, ""}] != "" })
	return !slices.ContainsFunc(o.revisions, func(r *revision) bool {
		changesRoles := slices.ContainsFunc(r.rows.sortedRows(), func(written row) bool {
			return written.kind != appRow && (written.kind != settingRow || slices.Contains(roleNames(), written.owner))
		})
		return changesRoles && r.rollout != nil && (r.number > enrolled || !r.isReleased || r.releasedAt >= enrolled)
	})
}

// checkListed checks that a member of a host list has started to install the role of its tier.
func (o *oracle) checkListed(member *machine) {
	if member.orders > 0 || o.isStaged || !o.hasStableRoles(member) {
		return
	}

	state := o.latest()
	var apps []string
	for _, role := range state.rolesOf(member) {
		selector, assigned := parseRole(state[row{roleRow, "", role}])
		if strings.HasPrefix(selector, "label.") || slices.Contains(assigned, "lb") {
			apps = append(apps, assigned...)
		}
	}

	// Docs: "A host that reads the list itself enters it without waiting."
	if len(apps) > 0 && !slices.Contains(apps, "lb") && state[row{installRow, member.name, "lb"}] == "" {
		o.violatedOrder("%s is listed before it has installed %v", member.name, apps)
	}
}

// checkInstallation checks that a new host installs an application only after the roles that come first are in use.
func (o *oracle) checkInstallation(m *machine, app string) {
	if !o.installing[m.name] || o.isStaged || !o.hasStableRoles(m) {
		return
	}

	state := o.latest()
	own := state.rolesOf(m)
	for _, role := range own {
		_, apps := parseRole(state[row{roleRow, "", role}])
		first := afterOf(state[row{roleRow, "", role}])
		selector, _ := parseRole(state[row{roleRow, "", first}])
		isElsewhere := strings.HasPrefix(selector, "env:") && selector != "env:"+m.env
		if !slices.Contains(apps, app) || first == "" || isElsewhere || slices.Contains(own, first) {
			continue
		}

		o.seen["ordered installation"]++
		if !slices.ContainsFunc(o.machines, func(other *machine) bool {
			return other.env == m.env && state.hasRole(other, first) && other.orders > 0
		}) {
			o.violatedOrder("%s installs %s before any host has installed the role %s", m.name, app, first)
		}
	}
}

// migration is an order that runs the command migrate.
type migration struct {
	host    *machine
	env     string // of the host at that time
	ordinal int    // among the orders of its machine, from 1
	roles   string // the roles that assign web to the host, or "" if they are not certain
	schema  string
}

func (g migration) hasSucceeded() bool { return g.host.migratedIn[g.ordinal] }

// checkMigration checks a new order that has the command migrate.
func (o *oracle) checkMigration(m *machine, steps []step) {
	stores := slices.IndexFunc(steps, func(s step) bool { return s.isMigration() && s.Verb == "apply" })
	if stores < 0 || steps[stores].Fail != "" {
		return
	}

	own := migration{host: m, env: m.env, ordinal: m.orders + 1, roles: o.rolesWithWeb(m), schema: steps[stores].schema()}
	same := slices.DeleteFunc(slices.Clone(o.migrations), func(earlier migration) bool {
		return earlier.env != m.env || earlier.schema != own.schema
	})
	if !slices.ContainsFunc(steps, func(s step) bool { return s.isMigration() && s.Verb == "act" }) {
		o.seen["skipped migration"]++
		if !slices.ContainsFunc(same, migration.hasSucceeded) && !o.mayHaveGoneBack(m) {
			o.violatedOrder("%s goes past the migration to %s, which has not succeeded", m.name, own.schema)
		}

		return
	}

	o.seen["migration"]++
	o.migrations = append(o.migrations, own)
	for _, earlier := range same {
		isRunning := earlier.host.orders < earlier.ordinal
		if own.roles != "" && own.roles == earlier.roles && (isRunning || earlier.hasSucceeded()) {
			o.violatedOrder("%s repeats the migration to %s of %s", m.name, own.schema, earlier.host.name)
		}
	}
}

// isCanceledMigration reports whether a step refuses to migrate a host that has a canceled revision.
//
// Docs: "A command with `once` fails on a host that has it from a canceled revision."
func (o *oracle) isCanceledMigration(m *machine, s step) bool {
	return s.isMigration() && strings.Contains(s.Fail, "comes from the canceled rollout") &&
		slices.ContainsFunc(o.revisions, func(r *revision) bool { return r.isCanceled && r.mayHave(m) })
}

// isBehindFailedMigration reports whether a step refuses to edit web on a machine whose last migration has failed.
//
// Docs: "If a command with `once` fails, the edits of that application that were already queued on the host fail too"
func (o *oracle) isBehindFailedMigration(m *machine, s step) bool {
	own := slices.DeleteFunc(slices.Clone(o.migrations), func(g migration) bool { return g.host != m })
	hasFailed := len(own) > 0 && !own[len(own)-1].hasSucceeded()
	return hasFailed && s.Origin.Application == "web" && strings.Contains(s.Fail, "it needs the command migrate")
}

// mayHaveGoneBack reports whether a revert may have taken a host back from a migration that has succeeded.
//
// Docs: "A revert doesn't undo the effects of commands or scripts, and doesn't run the earlier version of a command
// with `once`."
func (o *oracle) mayHaveGoneBack(m *machine) bool {
	revertsText := func(r *revision) bool {
		return (r.reverts != nil || r.route == returned) && slices.ContainsFunc(r.rows.sortedRows(), func(written row) bool {
			return written.kind == settingRow || written.kind == appRow
		})
	}

	return slices.ContainsFunc(o.revisions, revertsText) &&
		slices.ContainsFunc(o.migrations, func(g migration) bool { return g.env == m.env && g.hasSucceeded() })
}

// rolesWithWeb returns the roles that assign web to a host, or "" if there are none or its possible views disagree.
// Earlier views count too, because an unsent change keeps the roles with which it was planned.
func (o *oracle) rolesWithWeb(m *machine) string {
	rolesIn := func(state desired) string {
		return strings.Join(slices.DeleteFunc(state.rolesOf(m), func(role string) bool {
			_, apps := parseRole(state[row{roleRow, "", role}])
			return !slices.Contains(apps, "web")
		}), " ")
	}

	found := map[string]bool{}
	for includes := range o.views(m) {
		found[rolesIn(stateOf(o.revisions, includes))] = true
		for end := range o.revisions {
			if earlier := rolesIn(stateOf(o.revisions[:end], includes)); earlier != "" {
				found[earlier] = true
			}
		}
	}

	if len(found) > 1 {
		return ""
	}

	return slices.Collect(maps.Keys(found))[0]
}
