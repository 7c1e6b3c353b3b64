package revisions

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// In the random sequences with an odd seed, Prod is promoted from Staging. The oracle then keeps the revisions of both
// tracks in one list, and each revision says which hosts can have it. A promotion is a revision with the rows that the
// oracle has copied itself from the released revisions, so any other value in Prod breaks invariant 7.

// route says which tracks a revision changes.
type route int

const (
	everywhere route = iota // there is one track, or the revision changes nothing that Prod has
	waiting                 // the latest state, and Prod only by promotion
	direct                  // the latest state and Prod
	promoted                // only Prod, like the two that follow
	hotfixed
	returned
)

func (r route) isOnlyInProd() bool { return r >= promoted }

// changesProd reports whether revisions with this route belong to the rollouts of Prod's track.
func (r route) changesProd() bool { return r >= direct }

// reaches reports whether the hosts of an environment can have a revision.
func (r *revision) reaches(env string) bool {
	if env == "Prod" {
		return r.route != waiting
	}

	return !r.route.isOnlyInProd()
}

// inLatest returns the rows that a revision has written to the latest state.
func (r *revision) inLatest() desired {
	if r.route.isOnlyInProd() {
		return r.directRows
	}

	return r.rows
}

// latestOf returns the latest state that results from the revisions for which include returns true.
func (o *oracle) latestOf(include func(*revision) bool) desired {
	state := desired{}
	for _, r := range o.revisions {
		if !r.isCanceled && include(r) {
			maps.Copy(state, r.inLatest())
		}
	}

	return state
}

// prodHead returns the state of Prod with its open rollouts.
func (o *oracle) prodHead() desired {
	return stateOf(o.revisions, func(r *revision) bool { return !r.isCanceled && r.reaches("Prod") })
}

// environmentOf returns the environment that a row belongs to, or "" if it is shared.
func (o *oracle) environmentOf(r row) string {
	if m := o.machine(r.owner); m != nil {
		return m.env
	}

	if r.owner == "Prod" || r.owner == "Staging" {
		return r.owner
	}

	return ""
}

// addWrite adds the revision of the last request, which has written rows to the latest state. It learns from the
// response whether the revision waits for promotion, and checks that it had to.
func (o *oracle) addWrite(rows desired) *revision {
	envs := map[string]bool{}
	isHeld := false
	wasHeld := false
	head := o.prodHead()
	latest := o.latest()
	for written := range rows {
		envs[o.environmentOf(written)] = true
		isHeld = isHeld || head[written] != latest[written]
		wasHeld = wasHeld || slices.ContainsFunc(o.revisions, func(r *revision) bool {
			_, has := r.rows[written]
			return has && r.route != everywhere && r.route != direct
		})
	}

	added := o.addRevision(rows)
	waits := o.lastResponse.header.Get(spec.HeaderAwaitedBy) != ""
	isOwn := len(envs) == 1 && envs["Prod"]
	switch {
	case !o.isStaged || (!waits && !envs[""] && !envs["Prod"]):
	case !waits && (!isOwn || isHeld):
		o.violated(7, "revision %d goes to Prod without a promotion", added.number)
	case !waits:
		o.seen["direct write"]++
		added.route = direct
	case isOwn && !wasHeld:
		o.violated(9, "revision %d waits for promotion, although it changes only Prod", added.number)
	default:
		added.route = waiting
	}

	return added
}

// trackOperations returns the operations that need two tracks. A sequence either returns to earlier times, or moves
// hosts and sets values on selections, because a return does not undo those.
func (g *generator) trackOperations() []func() operation {
	all := slices.Concat(slices.Repeat([]func() operation{g.promote}, 9), slices.Repeat([]func() operation{g.hotfix}, 4))
	if g.returns {
		return append(all, g.returnToTime, g.returnToTime, g.returnToTime)
	}

	return append(all, g.move, g.move)
}

// stage makes Prod an environment that is promoted from Staging.
func (g *generator) stage() operation {
	g.hosts = append(g.hosts, "s2")
	return operation{"promote Prod from Staging", func(o *oracle) {
		o.addHost("Staging", "s2", "a")
		o.settle()
		o.isStaged = o.attempt(promoteFrom(prod, "Staging")).isSuccess()
	}}
}

func (g *generator) promote() operation {
	w := g.waves()
	omitted := pick(g, 0, 0, 0, 1, 2)
	overrides := g.IntN(3) > 0
	g.writes++
	number := g.writes
	text := fmt.Sprintf("#%d: promote all but %d ?%s (override: %t)", number, omitted, w.query(), overrides)
	return operation{text, func(o *oracle) { o.started[number] = o.promote(omitted, overrides, w) }}
}

// promote promotes the waiting revisions except for the last few, and returns the ID of the rollout.
func (o *oracle) promote(omitted int, overrides bool, w waves) string {
	if !o.isStaged {
		return ""
	}

	req := promote(prod).with(w.query()).with("no_repair=true") // repairs are an operation of their own
	var earlier, later []*revision
	if omitted > 0 {
		tracks := list[model.Track](o.cluster, org+"/tracks/")
		listed := tracks[len(tracks)-1].Waiting
		if len(listed) <= omitted {
			return ""
		}

		req = req.with(fmt.Sprint("to=", listed[len(listed)-1-omitted].Number))
		for _, doc := range listed[:len(listed)-omitted] {
			earlier = append(earlier, o.numbered[doc.Number])
		}

		for _, doc := range listed[len(listed)-omitted:] {
			later = append(later, o.numbered[doc.Number])
		}
	}

	rows := o.changesTo(o.promotedState(earlier, later))
	result, overridden := o.attemptWithOverrides(req, overrides)
	if result.header.Get(spec.HeaderRevision) == "" { // it was refused, or nothing was waiting
		return ""
	}

	o.omitKeptHotfixes(rows, later, overridden)
	if fix := o.replacedHotfix(rows); fix != nil && !slices.Contains(overridden, fix) {
		o.fatalf("silent undo: the promotion replaces the hotfix %d", fix.number)
	}

	o.seen["promotion"]++
	if len(later) > 0 {
		o.seen["partial promotion"]++
	}

	added := o.addRevision(rows)
	added.route = promoted
	o.withdrawPromotions(added)
	o.recordWrite(added, result.rollout(), w)
	return result.rollout()
}

// promotedState returns the state that a promotion delivers if it omits the later of the waiting revisions.
//
// Docs: "A host's own labels, settings and applications stay as they are if only omitted revisions change them and the
// host already has their values."
func (o *oracle) promotedState(earlier, later []*revision) desired {
	includes := func(r *revision) bool { return (r.isReleased && !slices.Contains(later, r)) || r.route.changesProd() }
	target := o.latestOf(includes)
	withoutMoves := o.latestOf(func(r *revision) bool { return includes(r) && !r.isMove })
	for _, r := range later {
		for written := range r.rows {
			writesSame := func(other *revision) bool { return other != nil && other.rows.overlaps(desired{written: ""}) }
			if slices.ContainsFunc(earlier, writesSame) || o.prodHead()[written] != o.latest()[written] {
				target[written] = withoutMoves[written]
			}
		}
	}

	return target
}

// omitKeptHotfixes deletes the hosts' own rows from a promotion that only an omitted revision has made the same as a
// hotfix. Unless it is overridden, Prod keeps such a row.
//
// Docs: "A host's own labels, settings and applications stay as they are if only omitted revisions change them and the
// host already has their values."
func (o *oracle) omitKeptHotfixes(rows desired, omitted, overridden []*revision) {
	head := o.prodHead()
	for _, r := range omitted {
		for written, value := range r.rows {
			fix := o.replacedHotfix(desired{written: value})
			isProtected := fix != nil && !slices.Contains(overridden, fix)

			// A hotfix that an earlier promotion has kept is still protected.
			if o.machine(written.owner) != nil && value == head[written] && (isProtected || r.kept[written] != "") {
				delete(rows, written)
				r.kept[written] = value
			}
		}
	}
}

// withdrawPromotions makes a new promotion withdraw the canceled ones. A host that has received one of their revisions
// before it joined a promotion may keep that revision.
//
// Docs: "Hosts that received it keep it until a [repair](repairs.md) or a revert."
func (o *oracle) withdrawPromotions(added *revision) {
	for _, r := range o.canceledPromotions() {
		if r.wasSentAlone {
			r.isWithdrawable = true
		} else {
			added.withdraws = append(added.withdraws, r)
		}
	}
}

// canceledPromotions returns the canceled promotions that hosts may still have, with the revisions that joined them.
func (o *oracle) canceledPromotions() (canceled []*revision) {
	for _, r := range o.revisions {
		isWithdrawn := slices.ContainsFunc(o.revisions, func(later *revision) bool {
			return later.isReleased && slices.Contains(later.withdraws, r)
		})
		if r.route == promoted && r.isCanceled && len(r.turns) > 0 && !isWithdrawn {
			canceled = append(canceled, r.rollout.revisions...)
		}
	}

	return canceled
}

// changesTo returns the rows in which a state differs from Prod's, apart from the rows of Staging.
func (o *oracle) changesTo(target desired) desired {
	head := o.prodHead()
	rows := desired{}
	for _, state := range []desired{head, target} {
		for r := range state {
			if head[r] != target[r] && o.environmentOf(r) != "Staging" {
				rows[r] = target[r]
			}
		}
	}

	return rows
}

// attemptWithOverrides is like attempt. If overrides is set, it overrides each revision that a refusal names, and
// returns those revisions too.
func (o *oracle) attemptWithOverrides(req request, overrides bool) (result response, overridden []*revision) {
	for {
		result = o.attempt(req)
		number := overrideIn(result)
		if number == 0 {
			return result, overridden
		}

		if strings.Contains(result.message(), "would replace hotfix") {
			o.seen["protected hotfix"]++
		}

		if !overrides {
			return result, nil
		}

		overridden = append(overridden, o.numbered[number])
		req = req.with(fmt.Sprint("override=", number))
	}
}

// overrideIn returns the number of the revision that a refusal suggests to override, or 0.
func overrideIn(result response) (number int) {
	match := regexp.MustCompile(`--override (\d+)`).FindStringSubmatch(result.message())
	if !result.isSuccess() && match != nil {
		_, _ = fmt.Sscan(match[1], &number) // it has only digits
	}

	return number
}

// replacedHotfix returns a hotfix since the last promotion whose value Prod still has in one of the rows, or nil.
func (o *oracle) replacedHotfix(rows desired) *revision {
	remaining := maps.Clone(rows)
	for _, r := range slices.Backward(o.revisions) {
		switch {
		case r.isCanceled || !r.reaches("Prod") || (r.isUndone && r.route == hotfixed):
		case r.route == promoted:
			return nil
		case r.route == hotfixed && r.rows.overlaps(remaining):
			return r
		default:
			maps.DeleteFunc(remaining, func(written row, _ string) bool { return desired{written: ""}.overlaps(r.rows) })
		}
	}

	return nil
}

func (g *generator) hotfix() operation {
	rows := desired{}
	for range pick(g, 1, 1, 2) {
		r := g.row()
		rows[r] = g.value(r)
	}

	g.rows = append(g.rows, rows.sortedRows()...)
	w := g.waves()
	g.writes++
	number := g.writes
	return operation{fmt.Sprintf("#%d: hotfix %v ?%s", number, rows, w.query()), func(o *oracle) {
		changed, requests := o.requestsFor(rows, o.prodHead())
		result := o.attempt(hotfix("Prod", requests...).with(w.query()))
		if !result.isSuccess() {
			return
		}

		o.seen["hotfix"]++
		maps.DeleteFunc(changed, func(r row, _ string) bool { return o.environmentOf(r) == "Staging" })
		added := o.addRevision(changed)
		added.route = hotfixed
		o.recordWrite(added, result.rollout(), w)
		o.started[number] = result.rollout()
	}}
}

// moment is the state that Prod had released at some time.
type moment struct {
	time     time.Time
	state    desired
	released map[*revision]bool
}

// rememberMoment records the current time, so that a later operation can return to it.
func (o *oracle) rememberMoment() {
	released := map[*revision]bool{}
	for _, r := range o.revisions {
		released[r] = r.isReleased && r.reaches("Prod")
	}

	o.moments = append(o.moments,
		moment{o.now(), stateOf(o.revisions, func(r *revision) bool { return released[r] }), released})
}

func (g *generator) returnToTime() operation {
	ago := 1 + g.IntN(16)
	w := waves{batch: pick(g, 0, 1)}
	g.writes++
	number := g.writes
	return operation{fmt.Sprintf("#%d: return to %d steps ago ?%s", number, ago, w.query()), func(o *oracle) {
		if o.isStaged {
			o.started[number] = o.returnTo(o.moments[max(len(o.moments)-ago, 0)], w)
		}
	}}
}

// returnTo returns Prod to an earlier moment, and returns the ID of the rollout.
func (o *oracle) returnTo(then moment, w waves) string {
	result := o.attempt(revertTo(prod, then.time).with(w.query()))
	if !result.isSuccess() {
		return ""
	}

	o.seen["return"]++
	for _, t := range o.rollouts {
		if !t.isOver && t.changesProd() {
			t.cancel()
		}
	}

	// A host that has enrolled since had no label then, and keeps its rows.
	rows := o.changesTo(then.state)
	maps.DeleteFunc(rows, func(r row, _ string) bool {
		return o.machine(r.owner) != nil && then.state[row{labelRow, r.owner, ""}] == ""
	})

	directRows := maps.Clone(rows)
	maps.DeleteFunc(directRows, func(r row, _ string) bool { return !o.wasOnlyWrittenDirectly(r, then) })
	for _, r := range o.revisions {
		r.isUndone = !then.released[r]
	}

	added := o.addRevision(rows)
	added.route = returned
	added.directRows = directRows
	for _, r := range o.revisions {
		if r.isCanceled && r.route.changesProd() {
			added.withdraws = append(added.withdraws, r)
		}
	}

	o.recordWrite(added, result.rollout(), w)
	return result.rollout()
}

// wasOnlyWrittenDirectly reports whether Prod and the latest state have received the same writes of a row since a
// moment. A return then restores the row in both.
func (o *oracle) wasOnlyWrittenDirectly(written row, since moment) bool {
	only := desired{written: ""}
	return o.prodHead()[written] == o.latest()[written] && !slices.ContainsFunc(o.revisions, func(r *revision) bool {
		if r.isCanceled || !r.rows.overlaps(only) {
			return false
		}

		if r.route == waiting {
			return !r.isReleased
		}

		return !since.released[r] && !r.inLatest().overlaps(only)
	})
}

// move moves a host to the other environment, unless some revision of its own rows is not released.
func (g *generator) move() operation {
	return g.onHost("%s moves to the other environment", func(o *oracle, m *machine) {
		own := o.latest()
		maps.DeleteFunc(own, func(r row, _ string) bool { return r.owner != m.name })
		isUnsettled := func(r *revision) bool {
			return !r.isReleased && slices.ContainsFunc(r.rows.sortedRows(), func(r row) bool { return r.owner == m.name })
		}
		if !o.isStaged || slices.ContainsFunc(o.revisions, isUnsettled) || len(o.selections) > 0 {
			return
		}

		// A move has to wait while the leader is planning.
		for o.stepPlanner() {
		}

		env := map[string]string{"Prod": "Staging", "Staging": "Prod"}[m.env]
		if !o.attempt(moveHost(m, env)).isSuccess() {
			return
		}

		o.seen["move"]++
		m.env = env
		o.moved[m.name] = true
		move := o.addRevision(own)
		move.isReleased = true
		move.isMove = true
		for _, r := range o.revisions {
			if r.route.changesProd() && r.turns[m.name] {
				r.turns[m.name] = false
			}
		}
	})
}

// canRevert reports whether the oracle can follow the revert of a rollout. In Prod, it follows only the reverts that
// change either the track or the latest state.
func (t *trackedRollout) canRevert() bool {
	first := t.revisions[0]
	return !slices.ContainsFunc(t.revisions, func(r *revision) bool {
		withdrawsFromProd := slices.ContainsFunc(r.withdraws, func(r *revision) bool { return r.route.changesProd() })
		return first.isReleased &&
			(withdrawsFromProd || len(r.directRows) > 0 || r.route.isOnlyInProd() != first.route.isOnlyInProd())
	})
}
