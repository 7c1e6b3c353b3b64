package revisions

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// operation is one step of a random sequence. It makes all its random choices when it is generated, and does nothing if
// its object is missing, so that any other operation can be removed from the sequence.
type operation struct {
	text string
	run  func(o *oracle)
}

// waves are the limits that a request specifies for its rollout.
type waves struct {
	canary string
	batch  int
	check  bool
}

func (w waves) query() string {
	var parts []string
	if w.canary != "" {
		parts = append(parts, "canary="+w.canary)
	}

	if w.batch > 0 {
		parts = append(parts, fmt.Sprint("batch=", w.batch))
	}

	if w.check {
		parts = append(parts, "check=true")
	}

	return strings.Join(parts, "&")
}

func tiers() []string { return []string{"a", "b", "c"} }

// generator generates operations.
type generator struct {
	*rand.Rand
	hosts  []string
	rows   []row // that earlier operations write
	tokens int
	writes int // number of operations that may start a rollout

	defersAll bool // every write is planned as if it affected many hosts
	isStaged  bool // Prod is promoted from Staging
	returns   bool // Prod returns to earlier times
	isPlain   bool // see vary
	hasItems  bool // half of the edits write the setting items
}

func pick[T any](g *generator, choices ...T) T { return choices[g.IntN(len(choices))] }

// generate returns the sequence for a seed.
func generate(seed uint64, length int) []operation { return newGenerator(seed).sequence(seed, length) }

func newGenerator(seed uint64) *generator {
	return &generator{Rand: rand.New(rand.NewPCG(seed, 0)), hosts: []string{"p1", "p2", "p3", "s1"}}
}

func (g *generator) sequence(seed uint64, length int) (sequence []operation) {
	var weighted []func() operation
	for _, kind := range []struct {
		weight   int
		generate func() operation
	}{
		{16, g.edit}, {9, g.control}, {2, g.enroll}, {3, g.presence}, {1, g.pauseHost}, {2, g.window},
		{2, g.selection}, {1, g.drift}, {1, g.leaderChange}, {2, g.after}, {1, g.once}, {2, g.relabel},
		{2, g.lateHost}, {4, g.repair}, {2, g.obstacle},
	} {
		weighted = append(weighted, slices.Repeat([]func() operation{kind.generate}, kind.weight)...)
	}

	g.isStaged = seed%2 == 1
	g.returns = seed%4 == 3
	g.defersAll = seed%7 == 5
	if g.isStaged {
		weighted = append(weighted, g.trackOperations()...)
		sequence = append(sequence, g.stage())
	}

	// A story is most likely to go as intended before anything else has happened.
	if stories := g.stories(); seed%5 < uint64(len(stories)) {
		g.isPlain = seed < 5
		sequence = append(sequence, stories[seed%5]()...)
		g.isPlain = false
		length -= storyLength
	}

	if seed%4 == 0 || seed%10 == 1 {
		sequence = append(sequence, g.window())
	}

	if seed%3 == 1 {
		settle := operation{"settle", func(o *oracle) { o.settle() }}
		webAfterEdge := g.write(desired{{roleRow, "", "web"}: "label.tier:a web>edge"})
		enroll := operation{"enroll p0 in tier a", func(o *oracle) { o.addHost("Prod", "p0", "a") }}
		sequence = append(sequence, webAfterEdge, g.once(), settle, enroll, settle, g.relabel(), settle)
	}

	for i := range length {
		if seed%8 == 2 && i == int(seed%5) {
			sequence = append(sequence, g.lateFailure()...)
		}

		if g.IntN(20) == 0 {
			sequence = append(sequence, pick(g, g.stories()...)()...)
			continue
		}

		sequence = append(sequence, pick(g, weighted...)())
		sequence = append(sequence, g.progress()...)
	}

	return sequence
}

// token returns a value that no other operation writes. No token contains another.
func (g *generator) token(prefix string) string {
	g.tokens++
	return fmt.Sprintf("%s%d.", prefix, g.tokens)
}

// riskyToken returns a token that may break the machines that receive it.
func (g *generator) riskyToken(prefix string) string {
	return g.token(pick(g, prefix, prefix, prefix, prefix, prefix, bad, bad, sick, crash))
}

func (g *generator) selector() string {
	return pick(g, "*", "env:Prod", "env:Staging", "label.tier:a", "label.tier:b", "label.tier:c", "label.tier:typo")
}

func (g *generator) waves() waves {
	if g.IntN(3) == 0 {
		return waves{}
	}

	w := waves{canary: pick(g, "", "", "p1", pick(g, g.hosts...)), batch: pick(g, 0, 1, 1, 2), check: g.IntN(5) == 0}

	// The server refuses a canary in the wrong track, so use fewer of them.
	if g.isStaged && g.IntN(2) == 0 {
		w.canary = ""
	}

	return w
}

// row returns a random row. It prefers the rows of recent operations, so that rollouts often join.
func (g *generator) row() row {
	if len(g.rows) > 0 && g.IntN(3) == 0 {
		return pick(g, g.rows[max(len(g.rows)-4, 0):]...)
	}

	host := pick(g, g.hosts...)
	if g.hasItems && g.IntN(2) == 0 {
		return row{settingRow, pick(g, "org", "Prod", "Staging", "web", "base", host), itemsKey}
	}

	switch n := g.IntN(21); {
	case n < 9:
		return row{settingRow, pick(g, "org", "org", "Prod", "Prod", "Staging", "web", host), pick(g, "v", "v", "w")}
	case n < 13:
		return row{appRow, "", pick(g, appNames()...)}
	case n < 15:
		return row{roleRow, "", pick(g, roleNames()...)}
	case n < 17:
		return row{labelRow, host, ""}
	case n < 19:
		return row{installRow, host, pick(g, "web", "lb")}
	case n < 20:
		return row{settingRow, host, "x"}
	}

	return hostList()
}

// value returns a new value for a row, or "" to delete it.
func (g *generator) value(r row) string {
	switch {
	case r.kind == appRow && r.name == "web":
		return pick(g, "", oncePrefix) + pick(g, "", "", offMark) + g.riskyToken("T")
	case r.kind == appRow:
		return g.riskyToken("T")
	case r.kind == roleRow && r.name == "spare":
		return "label.tier:c " + pick(g, "web", "lb", "")
	case r.kind == roleRow:
		return g.selector() + " " + pick(g, "web", "web", "motd", "lb", "web,motd", "lb,web", "")
	case r.kind == labelRow || r == hostList():
		return pick(g, tiers()...)
	case r.kind == installRow:
		return pick(g, "yes", "yes", "")
	case r.name == itemsKey:
		return g.itemsValue(r.owner)
	case r.name == "x":
		return g.token(r.name)
	case g.IntN(6) == 0:
		return ""
	}

	token := g.riskyToken(r.name)
	if r.name == "v" && g.tokens%4 == 0 {
		return referenceToW
	}

	return token
}

// edit writes one row, or applies a site with several.
func (g *generator) edit() operation {
	rows := desired{}
	for range pick(g, 1, 1, 1, 2, 3) {
		r := g.row()
		rows[r] = g.value(r)
	}

	if g.IntN(6) == 0 {
		return byApply(g.write(rows))
	}

	return g.write(rows)
}

// once adds the command migrate to the application web.
func (g *generator) once() operation {
	return g.write(desired{{appRow, "", "web"}: oncePrefix + g.token("T")})
}

// relabel takes one host out of a tier, and puts another one into it.
func (g *generator) relabel() operation {
	rows := desired{{labelRow, pick(g, g.hosts...), ""}: "a"}
	rows[row{labelRow, pick(g, g.hosts...), ""}] = pick(g, "b", "c", "c")
	return g.write(rows)
}

// after makes a role come after another one, and leaves the rest of the role as it is.
func (g *generator) after() operation {
	role := pick(g, "web", "web", "web", "edge", "base", "spare")
	first := pick(g, "edge", "edge", "edge", "web", "spare", "base")
	w := g.waves()
	g.writes++
	number := g.writes
	return operation{fmt.Sprintf("#%d: %s comes after %s ?%s", number, role, first, w.query()), func(o *oracle) {
		written := row{roleRow, "", role}
		o.started[number] = o.edit(desired{written: withAfter(o.latest()[written], first)}, w).rollout()
	}}
}

// write returns the operation that writes some rows.
func (g *generator) write(rows desired) operation { return g.writeIn(rows, g.waves()) }

// writeIn is like write, with the specified waves.
func (g *generator) writeIn(rows desired, w waves) operation {
	g.rows = append(g.rows, rows.sortedRows()...)
	isDeferred := g.IntN(6) == 0 || g.defersAll
	g.writes++
	number := g.writes
	text := fmt.Sprintf("#%d: write %v ?%s", number, rows, w.query())
	if isDeferred {
		text += " (deferred)"
	}

	return operation{text, func(o *oracle) {
		o.deferPlans = isDeferred
		o.started[number] = o.edit(rows, w).rollout()
		o.deferPlans = false
	}}
}

// lateHost releases a setting while a host is offline, and pauses the rollout before the host returns.
func (g *generator) lateHost() operation {
	written := row{settingRow, "org", pick(g, "v", "w")}
	rows := desired{written: g.token(written.name)}
	w := waves{batch: pick(g, 0, 1, 2)}
	g.writes++
	number := g.writes
	text := fmt.Sprintf("#%d: %%s misses %v ?%s, and returns after a pause", number, rows, w.query())
	return g.onHost(text, func(o *oracle, m *machine) {
		o.setOffline(m, true)
		o.started[number] = o.edit(rows, w).rollout()
		o.observe()
		o.settle()
		o.control(o.started[number], "pause", waves{})
		o.observe()
		o.setOffline(m, false)
	})
}

// lateFailure releases a bad value while Prod is offline, so that its rollout stops afterward. It then makes an unrelated
// edit and a correction.
func (g *generator) lateFailure() []operation {
	written := row{settingRow, "Prod", "v"}
	rows := desired{written: g.token(bad), {appRow, "", "motd"}: g.token("T")}
	release := operation{fmt.Sprintf("Prod misses %v ?batch=1", rows), func(o *oracle) {
		for _, m := range o.machines {
			o.setOffline(m, m.env == "Prod")
		}

		o.edit(rows, waves{batch: 1})
		o.observe()
		o.settle()
		o.connectAll()
	}}

	settle := settling()
	return []operation{release, settle, g.edit(), settle, g.write(desired{written: g.token("v")}), settle}
}

// edit writes the rows that differ from the latest state. The server may refuse the request.
func (o *oracle) edit(rows desired, w waves) response {
	changed, requests := o.requestsFor(rows, o.latest())
	if len(requests) == 0 {
		return response{}
	}

	req := requests[0]
	if o.editsRepair {
		req = apply(requests...)
	} else if len(requests) > 1 {
		req = site(requests...)
		req.body.(object)["override"] = o.overrides
	}

	result := o.attempt(req.with(w.query()))
	if result.isSuccess() && o.editsRepair {
		o.omitRepairs(result)
		defer o.expectRepairs(result.rollout())
	}

	if result.isSuccess() {
		o.seen[fmt.Sprintf("write of %d rows", len(changed))]++
		o.seen["write of "+changed.sortedRows()[0].kind]++
		added := o.addWrite(changed)
		added.isFromSite = o.editsRepair || len(requests) > 1
		o.recordWrite(added, result.rollout(), w)
	}

	return result
}

// omitRepairs removes the rollouts from the response to an apply whose revision has started none. They are repairs.
func (o *oracle) omitRepairs(result response) {
	number, _ := strconv.Atoi(result.header.Get(spec.HeaderRevision)) // without a revision, no rollout matches
	if id := result.rollout(); id != "" && !slices.Contains(o.rollout(id).Revisions, number) {
		result.header.Del(spec.HeaderRollout)
	}
}

// requestsFor returns the rows that differ from the current state, and the requests that write them.
func (o *oracle) requestsFor(rows, current desired) (changed desired, requests []request) {
	changed = desired{}
	for _, r := range rows.sortedRows() {
		isHostRow := strings.ContainsAny(r.owner, "0123456789")
		if rows[r] == current[r] || (isHostRow && o.machine(r.owner) == nil) {
			continue
		}

		changed[r] = rows[r]
		requests = append(requests, o.requestFor(r, rows[r]))
		if r.kind == appRow && variantOf(rows[r]) != variantOf(current[r]) {
			requests = append(requests, setVariant(r.name, rows[r]))
		}
	}

	return changed, requests
}

// attempt sends a request, and notes in the log if it is refused.
func (o *oracle) attempt(req request) response {
	// A site that has adopted a setting may restore it instead of deleting it. With an export, a deletion always deletes.
	if body, ok := req.body.(object); ok && body["writes"] != nil {
		body["fromExport"] = true
	}

	result := o.try(req)
	o.lastResponse = result
	if !result.isSuccess() {
		o.log = append(o.log, fmt.Sprintf("    refused: %s", result.message()))
	}

	return result
}

// requestFor returns the request that writes a row.
func (o *oracle) requestFor(r row, value string) request {
	m := o.machine(r.owner)
	switch {
	case r.kind == appRow:
		return setTemplate(r.name, templateWithItems(r.name, value))
	case r.kind == roleRow:
		selector, apps := parseRole(value)
		req := updateRole(r.name, selector, apps...)
		req.body.(object)["after"] = strings.Fields(afterOf(value))
		return req
	case r.kind == labelRow:
		return setTier(m, value)
	case r.kind == installRow && value == "":
		return uninstall(m, r.name)
	case r.kind == installRow:
		return install(m, r.name)
	case r == hostList() && value == tierInAllEnvironments:
		return listHosts("env:* label.tier:" + value)
	case r == hostList():
		return listHosts("label.tier:" + value)
	}

	owner := map[string]string{"org": org, "Prod": prod, "Staging": staging}[r.owner]
	if m != nil {
		owner = m.path()
	} else if owner == "" {
		owner = rolePath(r.owner)
	}

	if value == "" {
		return unset(owner, r.name)
	}

	if r.name == itemsKey {
		return setItems(owner, value)
	}

	if value == referenceToW {
		o.seen["reference"]++
		return setValue(owner, r.name, reference("w"))
	}

	return set(owner, r.name, value)
}

// setVariant returns the request that gives an application the commands and the service for a token.
func setVariant(name, token string) request {
	app := applicationFor(name, token)
	parts := object{"resources": app["resources"], "services": app["services"]}
	return request{"PUT", org + "/applications/" + name, parts}
}

// control pauses, resumes, cancels, retries or reverts the rollout that carries a recent write.
func (g *generator) control() operation {
	verb := pick(g, "pause", "pause", "resume", "resume", "cancel", "cancel", "retry", "revert", "revert")
	return g.controlWrite(verb, g.writes-pick(g, 0, 0, 0, 1, 1, 2, 3))
}

// controlWrite applies a verb to the rollout that carries the write with the number target.
func (g *generator) controlWrite(verb string, target int) operation {
	w := waves{}
	if verb == "revert" {
		w.batch = pick(g, 0, 1)
	}

	g.writes++
	number := g.writes
	return operation{fmt.Sprintf("#%d: %s #%d ?%s", number, verb, target, w.query()), func(o *oracle) {
		id := o.started[target]
		if id == "" {
			return
		}

		if t := o.tracked(id); t != nil {
			id = t.revisions[0].rollout.id
		}

		o.started[number] = o.control(id, verb, w)
	}}
}

// tracked returns the rollout with an ID. It returns nil for the rollout of an action or a host list.
func (o *oracle) tracked(id string) *trackedRollout {
	for _, t := range o.rollouts {
		if t.id == id {
			return t
		}
	}

	return nil
}

// control applies a verb to a rollout, and returns the ID of the revert if there is one, or else id.
func (o *oracle) control(id, verb string, w waves) string {
	t := o.tracked(id)
	if id == "" || (verb == "revert" && (t == nil || !t.canRevert())) {
		return id
	}

	result := o.attempt(control(id, verb).with(w.query()))
	if result.isSuccess() && verb == "retry" {
		o.expectActions(id)
	}

	if result.isSuccess() && verb == "resume" && t == nil {
		o.releaseRevertedHolds(id)
	}

	if !result.isSuccess() || t == nil {
		return id
	}

	o.seen[verb]++
	switch verb {
	case "pause":
		t.isPaused = true
	case "resume":
		t.isPaused = false
		t.isResumed = true
		t.holds = nil
		t.state = model.RolloutRunning
		o.suspects = slices.DeleteFunc(o.suspects, func(s suspect) bool { return s.revision.rollout == t })
		o.quarantines = slices.DeleteFunc(o.quarantines, func(q quarantine) bool {
			// A promotion with an override carries the value of a canceled one.
			return q.revision.rollout == t || slices.Contains(slices.Collect(maps.Values(t.rows())), q.token)
		})
	case "cancel":
		t.cancel()
	case "revert":
		o.recordRevert(t, result.rollout(), w)
		return result.rollout()
	}

	return id
}

// releaseRevertedHolds notes that the hosts of a resumed rollout no longer wait for a reverted one.
// Docs: "If you cancel a revert, the hosts that were still waiting for the original release move to a new paused
// rollout."
func (o *oracle) releaseRevertedHolds(resumed string) {
	for _, t := range o.rollouts {
		if !t.hasEnded || len(t.holds) == 0 {
			continue
		}

		for _, h := range o.rolloutHosts(resumed) {
			delete(t.holds, h.Host)
		}
	}
}

func (g *generator) enroll() operation {
	env := pick(g, "Prod", "Prod", "Staging")
	name := fmt.Sprintf("%s%d", strings.ToLower(env[:1]), len(g.hosts))
	tier := pick(g, "a", "a", "b")
	g.hosts = append(g.hosts, name)
	return operation{fmt.Sprintf("enroll %s in tier %s", name, tier), func(o *oracle) { o.addHost(env, name, tier) }}
}

func (o *oracle) addHost(env, name, tier string) {
	o.enroll(env, name, model.Labels{"tier": tier})
	o.installing[name] = true
	o.sent[name] = map[string]string{}
	o.uncertain[name] = map[string]bool{}
	o.addRevision(desired{{labelRow, name, ""}: tier}).isReleased = true
}

// onHost returns an operation on a random host.
func (g *generator) onHost(text string, run func(*oracle, *machine)) operation {
	name := pick(g, g.hosts...)
	return operation{fmt.Sprintf(text, name), func(o *oracle) {
		if m := o.machine(name); m != nil {
			run(o, m)
		}
	}}
}

func (g *generator) presence() operation {
	if g.IntN(3) == 0 {
		return operation{"all hosts come online", (*oracle).connectAll}
	}

	return g.onHost("%s goes offline", func(o *oracle, m *machine) { o.setOffline(m, true) })
}

func (o *oracle) connectAll() {
	for _, m := range o.machines {
		if m.isOffline {
			o.setOffline(m, false)
		}
	}
}

func (g *generator) pauseHost() operation {
	return g.onHost("pause or resume host %s", (*oracle).togglePause)
}

func (o *oracle) togglePause(m *machine) {
	o.pausedHosts[m.name] = !o.pausedHosts[m.name]
	if o.pausedHosts[m.name] {
		o.write("PUT", m.path()+"/_pause", object{"for": "720h"})
	} else {
		o.write("PUT", m.path()+"/_resume", nil)
	}
}

func (g *generator) window() operation {
	return operation{"close or open the window of Prod", (*oracle).toggleWindow}
}

// toggleWindow adds a closed window to Prod if it has none, and otherwise waits until the window opens or closes.
func (o *oracle) toggleWindow() {
	if !o.hasWindow {
		o.hasWindow = true
		o.start(setWindows(nightWindow))
		return
	}

	o.advance(12 * time.Hour)
	o.isNight = !o.isNight
	for _, t := range o.rollouts {
		t.sawWindow = true
	}
}

// selection sets x on the hosts that match a selector, or applies their desired state again.
func (g *generator) selection() operation {
	selector := g.selector()
	w := waves{batch: pick(g, 0, 1, 2)}
	token := pick(g, "", g.token("x"))
	if g.returns {
		token = ""
	}

	req := action(selector, "reapply", nil)
	if token != "" {
		req = action(selector, "set", object{"key": "x", "value": token})
	}

	g.writes++
	number := g.writes
	return operation{fmt.Sprintf("#%d: action %v ?%s", number, req.body, w.query()), func(o *oracle) {
		id := o.attempt(req.with(w.query())).rollout()
		if id == "" {
			return
		}

		o.seen["action"]++
		o.started[number] = id

		// An action that overlaps an unreleased revision becomes an ordinary edit.
		written := desired{}
		for _, m := range o.machines {
			if o.hasOwnX(m, token) {
				written[row{settingRow, m.name, "x"}] = token
			}
		}

		if len(written) > 0 {
			o.recordWrite(o.addWrite(written), id, w)
			return
		}

		o.selections[id] = &selection{token: token, earlier: map[string]string{}}
		if token == "" {
			o.hasReapplied = true
			o.expectActions(id)
		}
	}}
}

// expectActions notes that a rollout may queue changes that repeat earlier work, for as long as it is open.
func (o *oracle) expectActions(id string) {
	if o.selections[id] == nil {
		o.selections[id] = &selection{}
	}

	for _, m := range o.machines {
		o.actions[m.name] = true
	}
}

// drift changes a file on a machine, and asks the server to repair it.
func (g *generator) drift() operation {
	app := pick(g, appNames()...)
	return g.onHost("the file of "+app+" drifts on %s, and is repaired", func(o *oracle, m *machine) {
		content, exists := m.files[fileOf(app)]
		if id, _ := o.openOrder(m); !exists || m.isOffline || id != "" {
			return
		}

		// The file keeps its content, so that a bad value stays visible to the oracle.
		o.tamper(m, app, content)
		o.actions[m.name] = true
		if o.attempt(request{"PUT", m.path() + "/drift/_reapply", nil}).isSuccess() {
			o.seen["repair"]++
		}

		o.alert(m, app, true)
	})
}

// repair applies the site without edits, or promotes if nothing is waiting, while a file has drifted.
func (g *generator) repair() operation {
	app := pick(g, appNames()...)
	return g.onHost("the file of "+app+" drifts on %s, and its track is repaired", func(o *oracle, m *machine) {
		req := apply()
		if tracks := list[model.Track](o.cluster, org+"/tracks/"); o.isStaged && m.env == "Prod" {
			if last := tracks[len(tracks)-1]; len(last.Waiting)+last.Differences == 0 {
				req = promote(prod)
			}
		}

		if content, exists := m.files[fileOf(app)]; exists && !m.isOffline {
			o.tamper(m, app, content)
		}

		if o.attempt(req).isSuccess() {
			o.expectRepairs("")
		}
	})
}

// expectRepairs notes that the last request may have started repairs. edit is the rollout of its own revision, or "".
func (o *oracle) expectRepairs(edit string) {
	for _, r := range o.revisions {
		r.isWithdrawable = r.isCanceled
	}

	for _, open := range list[model.Rollout](o.cluster, org+"/rollouts/?state=running") {
		if open.ID == edit {
			continue
		}

		o.expectActions(open.ID)
		if strings.HasPrefix(open.Description, "Repair") && o.selections[open.ID].started == nil {
			o.selections[open.ID].started = map[string]bool{}
		}
	}
}

func (g *generator) leaderChange() operation {
	return operation{"the leader changes", func(o *oracle) { o.changeLeader() }}
}

// progress returns operations that let the leader and the agents do all, some or none of their work.
func (g *generator) progress() (steps []operation) {
	if g.IntN(5) < 2 {
		return []operation{settling()}
	}

	for range g.IntN(5) {
		steps = append(steps, pick(g,
			operation{"step the runner", func(o *oracle) { o.stepRunner() }},
			operation{"the leader works until it is idle", func(o *oracle) { o.lead() }},
			operation{"step the planner", func(o *oracle) { o.stepPlanner() }},
			operation{"update the host lists", func(o *oracle) { o.stepLister() }},
			g.onHost("create the order of %s", func(o *oracle, m *machine) { o.dispatch(m) }),
			g.onHost("%s works", func(o *oracle, m *machine) { o.work(m) }),
			operation{"all hosts work", func(o *oracle) { o.workAll() }},
		))
	}

	return steps
}

// finish removes every obstacle, and checks that all rollouts end and all machines have their views.
func (o *oracle) finish() {
	o.connectAll()
	for _, m := range o.machines {
		m.obstacle = obstacle{}
		if o.pausedHosts[m.name] {
			o.togglePause(m)
		}
	}

	if o.hasWindow && !o.isNight {
		o.toggleWindow()
	}

	o.observe()
	o.revertCanceledMigrations()
	o.correctMistakes()
	o.finishTrack(apply())
	if o.isStaged {
		o.log = append(o.log, "    promote")
		o.promote(0, true, waves{})
		o.observe()
		o.finishTrack(promote(prod))
		if rows := o.changesTo(o.latest()); len(rows) > 0 {
			o.violated(9, "Prod still lacks %v%s", rows, o.describeOpenRollouts())
		}
	}

	if unfinished := o.describeOpenRollouts(); unfinished != "" {
		o.violated(9, "%s", unfinished)
	}

	for _, t := range o.rollouts {
		if !t.isOver {
			o.violated(9, "the rollout of revision %d is %s, but not released", t.revisions[0].number, t.state)
		}
	}

	for _, m := range o.machines {
		o.checkMachine(m)
		o.checkHandlers(m)
		o.checkFreshness(m)
	}
}

// describeOpenRollouts returns a line for each open rollout and for each of its hosts.
func (o *oracle) describeOpenRollouts() (text string) {
	for _, open := range list[model.Rollout](o.cluster, org+"/rollouts/?state=open") {
		text += fmt.Sprintf("\nrollout %s (%s) is still %s: %s", open.ID, open.Description, open.State, open.Reason)
		for _, host := range o.rolloutHosts(open.ID) {
			text += fmt.Sprintf("\n  %s is %s: %s", host.Host, host.State, host.Reason)
		}
	}

	return text
}

// finishTrack finishes the rollouts. It sends one request for repairs if a rollout stays stopped, or if a machine may
// have failed or waiting work that no correction concerns.
func (o *oracle) finishTrack(repair request) {
	o.finishRollouts()
	isStopped := len(list[model.Rollout](o.cluster, org+"/rollouts/?state=stopped")) > 0
	if !isStopped && !o.needsRepair && !slices.ContainsFunc(o.machines, o.awaitsCanceledOrder) {
		return
	}

	o.log = append(o.log, "    repair with "+repair.path)
	o.attempt(repair)
	o.expectRepairs("")
	o.observe()
	o.finishRollouts()
}

// awaitsCanceledOrder reports whether a machine waits for a role, and has a canceled revision that puts a role first.
//
// Docs: "Hosts that received it keep it until a [repair](repairs.md) or a revert."
func (o *oracle) awaitsCanceledOrder(m *machine) bool {
	return m.waitsForRole && slices.ContainsFunc(o.revisions, func(r *revision) bool {
		hasOrder := slices.ContainsFunc(r.rows.sortedRows(), func(written row) bool { return afterOf(r.rows[written]) != "" })
		return r.isCanceled && r.mayHave(m) && hasOrder
	})
}

// finishRollouts unblocks the rollouts until that has no more effect.
func (o *oracle) finishRollouts() {
	retried := map[string]bool{}
	for range 20 {
		o.settle()
		if !o.unblockRollouts(retried) {
			return
		}
	}
}

// revertCanceledMigrations reverts the canceled rollouts that may have changed the command migrate, because their hosts
// refuse to run it until then.
func (o *oracle) revertCanceledMigrations() {
	web := row{appRow, "", "web"}
	hasMigration := slices.ContainsFunc(o.revisions, func(r *revision) bool { return hasOnce(r.rows[web]) })
	for _, t := range slices.Clone(o.rollouts) {
		changesMigration := slices.ContainsFunc(t.rows().sortedRows(), func(written row) bool {
			return written.kind != settingRow || written.name == "w"
		})
		if hasMigration && changesMigration && t.revisions[0].isCanceled && t.revisions[0].rollout == t {
			o.log = append(o.log, fmt.Sprintf("    revert revision %d", t.revisions[0].number))
			o.control(t.id, "revert", waves{})
			o.observe()
		}
	}
}

// correctMistakes overwrites every row that has ever had a harmful value, because a host may still be ahead with it.
func (o *oracle) correctMistakes() {
	corrections := desired{}
	for _, r := range o.revisions {
		for written, value := range r.rows {
			if breaksOrder(value) || strings.Contains(value, sick) {
				corrections[written] = o.correction(written, r.number)
			}

			// The role that comes first may have no host.
			if afterOf(value) != "" {
				corrections[written] = withAfter(o.latest()[written], "")
			}
		}
	}

	latest := o.latest()
	maps.DeleteFunc(corrections, func(written row, value string) bool { return value == latest[written] })
	if len(corrections) == 0 {
		return
	}

	o.log = append(o.log, fmt.Sprintf("    write %v", corrections))
	result := o.edit(corrections, waves{})
	for number := overrideIn(result); number != 0 && !slices.Contains(o.overrides, number); number = overrideIn(result) {
		// The harmless value of a role is also in the revision that has reverted its harmful one.
		o.overrides = append(o.overrides, number)
		result = o.edit(corrections, waves{})
	}

	if !result.isSuccess() {
		o.violated(9, "the correction is refused: %s", result.body)
	}

	o.observe()
}

// correction returns a harmless value for a row. It keeps the variant of an application, because a site may not repeat
// a canceled edit of a resource.
func (o *oracle) correction(of row, number int) string {
	return fmt.Sprintf("%sfix%d.", variantOf(o.latest()[of]), number)
}

// unblockRollouts retries each stopped rollout once, and resumes those that have a reasonToResume. It reports whether
// there were any.
func (o *oracle) unblockRollouts(retried map[string]bool) (found bool) {
	for _, open := range list[model.Rollout](o.cluster, org+"/rollouts/?state=open") {
		verb := "resume"
		reason := o.reasonToResume(open)
		if open.State == model.RolloutStopped && !retried[open.ID] && slices.Contains(open.Actions, "retry") {
			retried[open.ID] = true
			verb = "retry"
			reason = "it has stopped"
		}

		if reason == "" {
			continue
		}

		found = true
		o.seen[verb+" because "+reason]++
		o.log = append(o.log, fmt.Sprintf("    %s %q, because %s", verb, open.Description, reason))
		o.control(open.ID, verb, waves{})
		o.observe()
	}

	return found
}

// reasonToResume returns why only a person can continue a rollout although all mistakes are corrected, or "".
func (o *oracle) reasonToResume(open model.Rollout) string {
	waitsForRole := slices.ContainsFunc(o.machines, func(m *machine) bool { return m.waitsForRole })
	switch {
	// Docs: "| A paused rollout | `muster rollout resume` |"
	case open.State == model.RolloutPaused:
		return "it is paused"
	// Docs: "If no reachable host provides a role that goes first, the rollout waits until one does or you resume it."
	case strings.Contains(open.Reason, "no reachable host provides"):
		return "a role that goes first has no host"
	// Docs: "If a host that must go first can't start, for example because it is offline or waiting for a role, the
	// rollout waits until it can or you resume it."
	case o.isStaged && waitsForRole && strings.Contains(open.Reason, "must go first are unreachable"):
		return "a host that has moved to Prod waits for a role there, until the correction is promoted"
	case open.Counts.Failed > 0: // none of the other reasons excuses a host that is still failing
	// Docs: "If a load balancer fails to apply the list without the old hosts, the rollout stops. Repair the load
	// balancer, and then resume the rollout."
	case strings.Contains(open.Reason, "cannot leave its host lists"):
		return "it has stopped for a balancer, and has no host to retry"
	// Docs: "An apply doesn't continue the rollout of a manual edit, so resume it once its failed hosts are repaired."
	case strings.Contains(open.Reason, "failed hosts are repaired") && !o.belongsToSite(open.ID):
		return "its hosts are repaired, but no apply continues a manual edit"
	// Docs: "A stopped rollout doesn't continue with values that have failed until"
	case strings.Contains(open.Reason, "no host has passed") && o.withholdsFailedInput(open.ID):
		return "a failed host was spared a harmless value that other hosts should have"
	}

	return ""
}

// belongsToSite reports whether all revisions of a rollout come from applies and promotions.
func (o *oracle) belongsToSite(id string) bool {
	t := o.tracked(id)
	isManual := func(r *revision) bool { return !r.isFromSite && r.route != promoted }
	return t != nil && !slices.ContainsFunc(t.revisions, isManual)
}
