package revisions

import (
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// This file decides whether a rollout may stay stopped because "no host has passed" a value, which may be harmless.
//
// A host fails a turn, and not an order: its health check may fail several orders later. So the oracle records what a
// machine had been sent when a turn began, and when that turn failed. Only the difference is in doubt, and only for
// that rollout and its successors.

// input is one of the values from which an application is rendered.
type input struct {
	app   string
	key   string // of a setting, "" for the application's version, or allKeys
	value string // the version "" means that the application is not installed
}

// allKeys is the key of the input that combines an application's version with all its settings.
//
// Docs: "A value or a combination of values that has failed, and that no host has passed"
const allKeys = "*"

// membersKey is the key of the input with the members of a host list.
const membersKey = "members"

// combinedItemsKey is the key of the input with the list that results from all rows of items.
const combinedItemsKey = "combined items"

// inputs has the inputs that a machine may have. Those that it certainly has are true.
type inputs map[input]bool

// hiddenSetting returns the key of the setting for which an application has a handler although its file doesn't show
// it, or "".
func hiddenSetting(app string) string { return map[string]string{"motd": "v", "lb": "w"}[app] }

// inputsOf returns the inputs of a machine's applications with some files. No file shows a hiddenSetting, or whether v
// is a reference, which is a value of its own. Both therefore come from the views that the machine may have.
func inputsOf(m *machine, files map[string]string, views ...desired) inputs {
	var declaredV []string
	possible := map[string][]string{} // by key
	for _, view := range views {
		declaredV = model.Union(declaredV, []string{view.declaredSetting(m, "v")})
		for _, key := range []string{"v", "w"} {
			possible[key] = model.Union(possible[key], []string{view.setting(m, key)})
		}
	}

	all := inputs{}
	for _, app := range appNames() {
		words := strings.Split(files[app], " ")
		all[input{app, "", words[0]}] = true
		if files[app] == "" {
			continue
		}

		placeholders := strings.Fields(template(app, ""))
		for i, word := range words[1:] {
			value, items, hasItems := strings.Cut(word, "/")
			all[input{app, strings.Trim(placeholders[i], "${}"), value}] = true
			if hasItems {
				all[input{app, combinedItemsKey, items}] = true
			}
		}

		if app == "web" {
			maps.Copy(all, itemInputs(m, views))
		}

		if slices.Contains(declaredV, referenceToW) {
			all[input{app, "v", referenceToW}] = len(declaredV) == 1
		}

		key := hiddenSetting(app)
		if key == "" {
			all[input{app, allKeys, files[app]}] = true
			continue
		}

		for _, value := range possible[key] {
			all[input{app, key, value}] = len(possible[key]) == 1
			all[input{app, allKeys, files[app] + " " + value}] = len(possible[key]) == 1
		}
	}

	return all
}

func (d desired) inputs(m *machine) inputs { return inputsOf(m, d.render(m), d) }

// turn is a machine's share of a rollout, with all its retries.
type turn struct {
	machine  *machine
	rollout  string // its key
	before   inputs
	failed   inputs // of all failed attempts
	isFailed bool   // when it was last observed
}

// recordInputs notes what a machine's new order brings it, and in which rollouts that starts its turn. files are
// the machine's files after the order.
func (o *oracle) recordInputs(m *machine, files map[string]string) {
	order, _ := state.Find[model.Order](o.db.Local(), model.OpenOrderOf(m.hostID))
	change, _ := state.Get[model.Change](o.db.Local(), order.ChangeID)
	for _, key := range change.Rollouts() {
		if !slices.ContainsFunc(o.turns, func(t *turn) bool { return t.machine == m && t.rollout == key }) {
			o.turns = append(o.turns, &turn{machine: m, rollout: key, before: o.inputs[m], failed: inputs{}})
		}
	}

	var views []desired
	for includes := range o.views(m) {
		views = append(views, stateOf(o.revisions, includes))
	}

	o.inputs[m] = inputsOf(m, o.sent[m.name], views...)
	for app, file := range files {
		if _, members, hasList := strings.Cut(file, " |"); hasList && o.sent[m.name][app] != "" {
			o.inputs[m][input{app, membersKey, "|" + members}] = true
		}
	}
}

// recordFailedTurns notes the inputs of the machines whose turn has just failed.
func (o *oracle) recordFailedTurns() {
	for _, t := range o.turns {
		host, ok := state.Get[model.RolloutHostRow](o.db.Local(), model.RolloutHostKey(t.rollout, t.machine.hostID))
		isFailed := ok && host.State == model.RolloutFailed
		if isFailed && !t.isFailed {
			maps.Copy(t.failed, o.inputs[t.machine])
		}

		t.isFailed = isFailed
	}
}

// failedTurnsIn returns the turns that have ever failed in a rollout or in those that it replaces, the oldest first.
func (o *oracle) failedTurnsIn(id string) []*turn {
	ro := o.storedRollout(id)
	keys := []string{ro.Key()}
	for _, replaced := range ro.Inherits {
		keys = append(keys, model.RolloutKey(ro.OrgID, replaced))
	}

	return slices.DeleteFunc(slices.Clone(o.turns), func(t *turn) bool {
		return len(t.failed) == 0 || !slices.Contains(keys, t.rollout)
	})
}

// withholdsFailedInput reports whether a rollout has yet to deliver an input that a machine has received, failed and
// lost again, and that none of the rollout's machines has passed.
func (o *oracle) withholdsFailedInput(id string) bool {
	hosts := o.rolloutHosts(id)
	turns := o.failedTurnsIn(id)
	for _, t := range turns {
		first := turns[slices.IndexFunc(turns, func(other *turn) bool { return other.machine == t.machine })]

		// Docs: "Neither is moving it to an environment that the rollout doesn't change."
		isListed := slices.ContainsFunc(hosts, func(h model.RolloutHost) bool { return h.Host == t.machine.name })
		hasLeft := o.moved[t.machine.name] && !isListed
		for in := range t.failed {
			if first.before[in] || (o.inputs[t.machine][in] && !hasLeft) || o.isPassed(hosts, in) {
				continue
			}

			tracked := o.tracked(id)
			if o.isAwaited(id, hosts, in) || o.isAwaitedInTurn(tracked, hosts, in) || o.awaitsNewHosts(tracked, t.machine, in) {
				return true
			}
		}
	}

	return false
}

// isPassed reports whether a host has succeeded and works with an input. Lacking an application says nothing about its
// removal.
func (o *oracle) isPassed(hosts []model.RolloutHost, in input) bool {
	return in.value != "" && slices.ContainsFunc(hosts, func(h model.RolloutHost) bool {
		m := o.machine(h.Host)
		return h.State == model.RolloutSucceeded && !m.hasFailed && o.inputs[m][in]
	})
}

// isAwaited reports whether a pending host of a rollout lacks an input of its newest desired state.
func (o *oracle) isAwaited(id string, hosts []model.RolloutHost, in input) bool {
	// An action writes its value only in each host's turn.
	isSetByAction := o.selections[id] != nil && in.value != "" && o.selections[id].token == in.value
	return slices.ContainsFunc(hosts, func(h model.RolloutHost) bool {
		m := o.machine(h.Host)
		isDesired := isSetByAction || o.latest().inputs(m)[in] || (m.env == "Prod" && o.prodHead().inputs(m)[in])
		hasApp := o.sent[m.name][in.app] != "" || o.latest().hasApp(m, in.app) ||
			(m.env == "Prod" && o.prodHead().hasApp(m, in.app))
		readsList := in.key == membersKey && hasApp
		return h.State == model.RolloutPending && (isDesired || readsList) && !o.inputs[m][in]
	})
}

// isAwaitedInTurn is like isAwaited for what a host's turn would bring it. The newest desired state may lack that input
// because of another rollout, which can't go first while a failing host stops it. t may be nil.
//
// Docs: "A value or a combination of values that has failed, and that no host has passed | The rollout stays stopped."
func (o *oracle) isAwaitedInTurn(t *trackedRollout, hosts []model.RolloutHost, in input) bool {
	isFailing := func(other *trackedRollout) bool {
		return other != t && !other.isOver && other.state == model.RolloutStopped && other.counts.Failed > 0
	}
	if t == nil || !slices.ContainsFunc(o.rollouts, isFailing) {
		return false
	}

	return slices.ContainsFunc(hosts, func(h model.RolloutHost) bool {
		m := o.machine(h.Host)
		p, isKnown := o.placeIn(t, m)
		return h.State == model.RolloutPending && isKnown && p.after.inputs(m)[in] && !o.inputs[m][in]
	})
}

// awaitsNewHosts reports whether a rollout would release a setting with an input that only a machine's own setting
// or its label hides. t may be nil.
//
// Docs: "Hosts that would enroll later count too, including those that lack one of the failed host's labels."
func (o *oracle) awaitsNewHosts(t *trackedRollout, m *machine, in input) bool {
	if t == nil || t.isOver || in.value == "" {
		return false
	}

	isPartOfInput := func(value string) bool {
		if strings.HasPrefix(in.key, itemsKey) {
			return slices.Contains(itemsIn(value), itemsIn(in.value)[0])
		}

		return value == in.value || (in.key == allKeys && slices.Contains(strings.Fields(in.value), value))
	}
	if !slices.ContainsFunc(slices.Collect(maps.Values(t.rows())), isPartOfInput) {
		return false
	}

	inherited := maps.Clone(o.headOf(t.revisions[len(t.revisions)-1]))
	maps.DeleteFunc(inherited, func(r row, _ string) bool { return r.kind == settingRow && r.owner == m.name })
	unlabeled := maps.Clone(inherited)
	delete(unlabeled, row{labelRow, m.name, ""})
	return inherited.inputs(m)[in] || unlabeled.inputs(m)[in]
}
