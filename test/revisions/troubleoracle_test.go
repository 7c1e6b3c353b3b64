package revisions

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// possibleFiles returns the files of each view that a host may have.
func (o *oracle) possibleFiles(m *machine) (all []map[string]string) {
	for includes := range o.views(m) {
		all = append(all, stateOf(o.revisions, includes).render(m))
	}

	return all
}

// checkTasks checks that one view of a host explains all steps of a new order.
func (o *oracle) checkTasks(m *machine, steps []step) {
	for _, s := range steps {
		if app := s.Origin.Application; s.runs("install-") && m.data[app] == dataIntact {
			o.violated(12, "%s runs the _install handler of %s, which has never left it", m.name, app)
		}
	}

	views := o.possibleFiles(m)

	// Earlier values never excuse an uninstallation, so one of the present views must explain that.
	mayUninstall := slices.ContainsFunc(views, func(files map[string]string) bool {
		return !slices.ContainsFunc(steps, func(s step) bool { return s.uninstalls() && files[s.Origin.Application] != "" })
	})

	// Docs: "One that was queued before an edit runs first, with the earlier values."
	if mayUninstall {
		order, _ := state.Find[model.Order](o.db.Local(), model.OpenOrderOf(m.hostID))
		views = append(views, o.queuedWith[order.ChangeID]...)
	}

	var problems []string
	for _, files := range views {
		at := slices.IndexFunc(steps, func(s step) bool { return s.contradicts(files[s.Origin.Application]) })
		if at < 0 {
			return
		}

		problems = append(problems, fmt.Sprintf("%q contradicts the view %v", steps[at].Description, files))
	}

	o.violated(12, "on %s, %s", m.name, strings.Join(slices.Compact(problems), ", and "))
}

// isReturning reports whether an open rollout brings an application back to a host, whichever view the host has. It
// ignores the rollout except, which may be nil.
func (o *oracle) isReturning(m *machine, app string, except *trackedRollout) bool {
	return slices.ContainsFunc(o.rollouts, func(t *trackedRollout) bool { return t != except && o.restores(m, app)(t) })
}

// restores returns the test of isReturning for one rollout.
func (o *oracle) restores(m *machine, app string) func(*trackedRollout) bool {
	return func(t *trackedRollout) bool {
		if t.isOver {
			return false
		}

		p, isKnown := o.placeIn(t, m)
		return isKnown && !t.revisions[len(t.revisions)-1].mayHave(m) && !p.before.hasApp(m, app) && p.after.hasApp(m, app)
	}
}

// awaitsReturn reports whether a host has missed the removal of an application that is returning.
//
// Docs: "Until then, `db2` receives no other change, and other rollouts treat it like an offline host."
func (o *oracle) awaitsReturn(m *machine, except *trackedRollout) bool {
	return slices.ContainsFunc(appNames(), func(app string) bool {
		return o.sent[m.name][app] != "" &&
			(o.isReturning(m, app, except) || o.returnsWithAll(m, app, except) || o.isMoving(m, app, except))
	})
}

// isMoving reports whether a host's turn in t may remove an application only because it lacks an earlier rollout.
//
// Docs: "An online host waits in the same way if a rollout removes an application that an earlier open rollout assigns"
func (o *oracle) isMoving(m *machine, app string, t *trackedRollout) bool {
	for includes := range o.views(m) {
		hasAppAfter := func(turns ...*trackedRollout) bool {
			return stateOf(o.revisions, func(r *revision) bool {
				if slices.ContainsFunc(turns, func(turn *trackedRollout) bool { return turn.withdraws(r) }) {
					return false
				}

				return includes(r) || (slices.Contains(turns, r.rollout) && r.reaches(m.env))
			}).hasApp(m, app)
		}

		for _, other := range o.rollouts {
			if !other.isOver && other.startsBefore(t) && !hasAppAfter(t) && hasAppAfter(other, t) {
				return true
			}
		}
	}

	return false
}

func (t *trackedRollout) startsBefore(other *trackedRollout) bool {
	byNumber := func(a, b *revision) int { return a.number - b.number }
	return slices.MinFunc(t.revisions, byNumber).number < slices.MinFunc(other.revisions, byNumber).number
}

func (t *trackedRollout) withdraws(canceled *revision) bool {
	return slices.ContainsFunc(t.revisions, func(r *revision) bool { return slices.Contains(r.withdraws, canceled) })
}

// returnsWithAll is like isReturning for all open rollouts together.
func (o *oracle) returnsWithAll(m *machine, app string, except *trackedRollout) bool {
	for includes := range o.views(m) {
		after := stateOf(o.revisions, func(r *revision) bool {
			isOpen := r.rollout != nil && !r.rollout.isOver && r.rollout != except
			return includes(r) || (isOpen && r.reaches(m.env))
		})
		if stateOf(o.revisions, includes).hasApp(m, app) || !after.hasApp(m, app) {
			return false
		}
	}

	return true
}

// checkRemovals checks that a new order doesn't catch up on the released removal of an application that is returning.
func (o *oracle) checkRemovals(m *machine, steps []step) {
	released := stateOf(o.revisions, func(r *revision) bool { return r.isReleased && r.reaches(m.env) })
	for _, s := range steps {
		app := s.Origin.Application
		if s.runs("uninstall-") && !released.hasApp(m, app) && slices.ContainsFunc(o.awaitedBy(m), o.restores(m, app)) {
			o.violated(12, "%s runs the _uninstall handler of %s, which is on its way back", m.name, app)
		}
	}
}

// recordWithheldRemovals notes if a new order omits a failed removal because the application is assigned again. If the
// host then loses the application before its turn, only a repair finishes that removal.
//
// Docs: "While the host waits for its turn to get `db` back, Muster refuses new retries of the removal"
func (o *oracle) recordWithheldRemovals(m *machine, steps []step) {
	head := o.latest()
	if m.env == "Prod" {
		head = o.prodHead()
	}

	for _, failed := range m.failed {
		app := failed.Origin.Application
		isOmitted := !slices.ContainsFunc(steps, func(s step) bool { return s.Origin.Application == app })
		if failed.uninstalls() && isOmitted && head.hasApp(m, app) {
			o.needsRepair = true
		}
	}
}

// awaitedBy returns the rollouts for which a machine's open order had to wait if they restore an application.
//
// Docs: "A host's turn doesn't wait for a later rollout"
func (o *oracle) awaitedBy(m *machine) []*trackedRollout {
	order, _ := state.Find[model.Order](o.db.Local(), model.OpenOrderOf(m.hostID))
	change, _ := state.Get[model.Change](o.db.Local(), order.ChangeID)
	for _, t := range o.rollouts {
		if !t.isOver && slices.Equal(change.Rollouts(), []string{model.RolloutKey(order.OrgID, t.id)}) {
			return slices.DeleteFunc(slices.Clone(o.rollouts), t.startsBefore)
		}
	}

	return o.rollouts
}

// contradicts reports whether a step is wrong for a host on which its application should have a file. file is "" if the
// host should not have the application.
func (s step) contradicts(file string) bool {
	switch {
	case s.Type == "commands" && s.Verb != "act": // it only stores or forgets the command
		return false
	case s.Type == "agent" && s.Verb == "forget": // the only step of an empty change, which does nothing
		return false
	case s.uninstalls():
		return file != ""
	case file == "":
		// Docs: "Removing a file also triggers its handlers, even when the whole application is being removed."
		return !s.IfNotified
	case s.Type == "services" && s.Verb == "apply":
		return s.stopsService() != isOff(file)
	case s.Type == "services":
		return isOff(file) && !strings.HasPrefix(s.Action, "try-")
	case s.Resource == unitFile:
		return s.content != unitFor(file)
	case s.Type == "files":
		values, _, _ := strings.Cut(s.content, " |")
		return values != file
	}

	return s.isMigration() && !hasOnce(file)
}

// checkService checks that the service of a machine with no work left runs if it should, and has read its current file.
func (o *oracle) checkService(m *machine) {
	file := m.files[fileOf("web")]
	loaded, isRunning := m.loaded[webService]
	switch {
	case m.files[unitFile] != unitFor(file):
		o.violated(10, "%s has the file %q, but the unit %q", m.name, file, m.files[unitFile])
	case isRunning != (file != "" && !isOff(file)):
		o.violated(10, "%s has the file %q, but its service is running: %t", m.name, file, isRunning)
	case isRunning && loaded[unitFile] != unitFor(file):
		o.violated(10, "%s has the file %q, but its service runs with %q", m.name, file, loaded[unitFile])
	}
}

// checkData checks that a machine with no work left has run _uninstall for exactly the applications that have left it.
func (o *oracle) checkData(m *machine) {
	for app, data := range m.data {
		// Docs: "`muster host reapply`, which removes its resources without the handler."
		if data == dataLeaving && o.hasReapplied {
			continue
		}

		if _, isInstalled := m.files[fileOf(app)]; isInstalled == (data == dataDropped) {
			o.violated(10, "%s has the files %v, but the data of %s is %s", m.name, filesOf(m), app, data)
		}
	}
}

// breaksOrder reports whether every order fails that writes a value. No host can therefore pass it.
func breaksOrder(value string) bool {
	return strings.Contains(value, bad) || strings.Contains(value, crash)
}

// suspect is a value that has stopped a rollout, and that no host can pass. Unlike a quarantine, it remains after the
// failed hosts have lost the value.
type suspect struct {
	token    string
	written  row
	revision *revision
	ahead    map[*machine]string // the machines to which the rollout had yet to bring it, with their environments
}

// wasSent reports whether a value is in the files that a host was last sent.
func (o *oracle) wasSent(m *machine, token string) bool { return hasToken(o.sent[m.name], token) }

func hasToken(files map[string]string, token string) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(files)), func(file string) bool {
		return slices.Contains(strings.Fields(file), token)
	})
}

// headOf returns the newest state of the track of a revision.
func (o *oracle) headOf(r *revision) desired {
	if r.route.changesProd() {
		return o.prodHead()
	}

	return o.latest()
}

// addSuspects records the values with which hosts have failed in a rollout that has just stopped.
func (o *oracle) addSuspects(t *trackedRollout) {
	hosts := o.rolloutHosts(t.id)
	for _, r := range t.revisions {
		for _, written := range r.rows.sortedRows() {
			token := r.rows[written]
			hasFailed := func(h model.RolloutHost) bool {
				return h.State == model.RolloutFailed && o.wasSent(o.machine(h.Host), token)
			}

			if breaksOrder(token) && slices.ContainsFunc(hosts, hasFailed) {
				o.suspects = append(o.suspects, suspect{token, written, r, o.machinesAhead(hosts, r, token)})
			}
		}
	}
}

// machinesAhead returns the machines that would receive a value of a revision if its rollout continued.
//
// Docs: "A wave that has started always finishes"
func (o *oracle) machinesAhead(hosts []model.RolloutHost, r *revision, token string) map[*machine]string {
	ahead := map[*machine]string{}
	for _, h := range hosts {
		m := o.machine(h.Host)
		isWaiting := h.State == model.RolloutPending && h.Wave == 0 && !r.turns[m.name] && !o.wasSent(m, token)
		if isWaiting && hasToken(o.headOf(r).render(m), token) {
			ahead[m] = m.env
		}
	}

	return ahead
}

// excuseSuspects ends the protection of the machines that a rollout has passed while they had no use for its value.
//
// Docs: "Hosts that wouldn't receive the failed value don't wait"
func (o *oracle) excuseSuspects() {
	for _, s := range o.suspects {
		maps.DeleteFunc(s.ahead, func(m *machine, _ string) bool {
			isPassed := s.revision.isReleased || s.revision.turns[m.name]
			hasValue := func(files map[string]string) bool { return hasToken(files, s.token) }
			return isPassed && !o.wasSent(m, s.token) && !slices.ContainsFunc(o.possibleFiles(m), hasValue)
		})
	}
}

// checkSuspects checks, after a new order for a machine, that at most one further host has each suspect value.
func (o *oracle) checkSuspects(m *machine) {
	for _, s := range o.suspects {
		// Docs: "A new rollout then delivers both revisions, starting with the hosts that failed."
		if t := s.revision.rollout; t.isJoined && slices.Contains(t.failedBefore, m.name) {
			delete(s.ahead, m)
		}

		var reached []string
		for _, other := range o.machines {
			if s.ahead[other] == other.env && o.wasSent(other, s.token) {
				reached = append(reached, other.name)
			}
		}

		if len(reached) > 1 {
			o.violated(13, "%v receive %s, which has stopped a rollout, and which no host has passed", reached, s.token)
		}
	}
}

// countTrouble counts what a new order has to do with the machine's last one.
func (o *oracle) countTrouble(m *machine) {
	if len(m.failed) == 0 {
		return
	}

	for event, happened := range map[string]bool{
		"order after a rollback":        len(m.events) > 0 && m.events[len(m.events)-1] == "roll back",
		"order after a failed removal":  slices.ContainsFunc(m.failed, step.uninstalls),
		"order after a skipped service": slices.ContainsFunc(m.failed, func(s step) bool { return s.Type == "services" }),
		"spared host": slices.ContainsFunc(o.suspects, func(s suspect) bool {
			return m.has(s.token) && !o.wasSent(m, s.token)
		}),
	} {
		if happened {
			o.seen[event]++
		}
	}
}
