package revisions

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The oracle checks these invariants:
//
//  1. A host renders an unreleased revision only if it had its turn while that rollout was running.
//  2. A host's view moves only in its turn or by an immediate release. Host lists and drift repair never move it.
//  3. No view contains part of a revision.
//  4. Open rollouts never share a row.
//  5. An unreleased value that stopped a rollout goes to no further host until someone resumes it. A paused or
//     stopped rollout also holds its released values back from the hosts that missed their turn.
//  6. A host has at most one unsent configuration change, and it leads to the current view.
//  7. Promotion delivers only what the source has released (tracks_test.go).
//  8. Nothing outside a revision's reach renders differently, so no revision slips past a closed window.
//  9. Once hosts are online, windows are open and mistakes are corrected, every rollout ends.
//  10. A host is in sync only if its machine has its view, and has run the handlers for it.
//  11. Once the leader has planned everything, each host's target matches its view.
//  12. No task of an order contradicts the host's view, whatever has failed before (troubleoracle_test.go).
//  13. A value that has stopped a rollout, and that no host has passed, reaches at most one more host at a time until
//     someone resumes the rollout.
//
// It keeps its own list of revisions, and renders them with its own code (desired_test.go). From the API it learns only
// when a host has its turn and when a rollout is released, and it checks that each of these events is allowed. Every
// order must then bring the machine to a view that follows from those events.
//
// Each exemption quotes the user documentation that permits it. TestExemptionsQuoteTheDocumentation checks the quotes.

// revision is an accepted request that changed the desired state.
type revision struct {
	number         int
	rows           desired
	withdraws      []*revision // the canceled revisions that it reverts
	route          route
	directRows     desired // the rows that it also writes to the latest state, if its route is only in Prod
	kept           desired // its rows that a promotion without it has left in Prod, because a hotfix has the same values
	isReleased     bool
	releasedAt     int // the number of the newest revision at its release
	isCanceled     bool
	isWithdrawable bool            // a repair has started after it was canceled, or see withdrawPromotions
	wasSentAlone   bool            // a host has received it from a rollout without a promotion
	reverts        *trackedRollout // nil unless it is a revert
	isFromSite     bool            // an apply has written it
	isMove         bool            // it has the rows that a host has taken along to the other track
	isUndone       bool            // Prod has returned to a time before it, or it is a reverted hotfix
	rollout        *trackedRollout // the last rollout that carried it; nil if it never had one

	// turns has the hosts that had their turn. A host that was skipped has the value false, because its view may or may
	// not have moved.
	turns map[string]bool
}

// trackedRollout is a rollout of revisions, with the limits that its requests specified.
type trackedRollout struct {
	id           string
	revisions    []*revision
	waves        waves
	isJoined     bool     // it has taken over the revisions of another rollout
	isAlone      bool     // no other rollout was open when it started
	isGated      bool     // Prod has had a window ever since the rollout started
	failedBefore []string // hosts that had failed in the rollouts that it took over
	notAwaited   []string // the hosts in failedBefore that need not go first
	isPaused     bool
	isResumed    bool
	sawWindow    bool // Prod has been open for changes at some time since the rollout started
	isOver       bool // it is released, canceled or replaced
	state        model.RolloutState
	counts       model.RolloutCounts
	hosts        map[string]model.RolloutState
	replaced     []*trackedRollout // the rollouts that it has taken over, directly or through another one

	// After the release:
	hasEnded bool
	holds    map[string]bool                // the hosts that are waiting for it; nil unless it is paused or stopped
	failed   map[*machine]map[string]string // the machines that have failed it, with their files at that time
}

func (t *trackedRollout) rows() desired {
	return stateOf(t.revisions, func(*revision) bool { return true })
}

// changesProd reports whether the rollout belongs to the track of Prod.
func (t *trackedRollout) changesProd() bool {
	return slices.ContainsFunc(t.revisions, func(r *revision) bool { return r.route.changesProd() })
}

// quarantine is a bad value that has stopped a rollout.
type quarantine struct {
	token    string
	revision *revision
	exempt   map[string]bool // hosts that had their turn before the rollout stopped
}

// oracle follows a cluster, and fails the test when it breaks an invariant.
type oracle struct {
	*cluster
	revisions    []*revision
	rollouts     []*trackedRollout
	selections   map[string]*selection // by the ID of the rollout
	quarantines  []quarantine
	suspects     []suspect
	turns        []*turn
	migrations   []migration
	overrides    []int // the revisions that each site overrides
	editsRepair  bool  // edits are sent as an apply with repairs
	needsRepair  bool  // some machine may have failed work that no correction finishes
	hasReapplied bool  // someone has asked hosts to reapply their desired state

	isStaged     bool              // Prod is promoted from Staging
	moments      []moment          // one for each operation since then
	numbered     map[int]*revision // by the server's number
	lastResponse response

	hasWindow   bool
	isNight     bool // the window is open, if Prod has one
	pausedHosts map[string]bool
	moved       map[string]bool // hosts that have changed their environment

	judged     map[string]bool                // IDs of the orders that were checked
	uncertain  map[string]map[string]bool     // by host, the applications whose files have drifted or missed a step
	actions    map[string]bool                // hosts that may have queued actions
	installing map[string]bool                // new hosts that have not finished their first changes
	sent       map[string]map[string]string   // by host, the file of each application as it was last sent
	queuedWith map[string][]map[string]string // by ID of a change that may be an action, the possibleFiles until it is sent
	inputs     map[*machine]inputs            // what each machine was last sent
	lastIndex  uint64
	seen       map[string]int // how often each kind of event has happened

	started map[int]string // IDs of rollouts, by the number of the operation
	log     []string
}

// selection is an action that sets x on many hosts. It writes the row of each host in that host's turn.
type selection struct {
	token   string
	earlier map[string]string // by host, the value that the action has overwritten there
	started map[string]bool   // the hosts whose turn has started; nil unless it is a repair
}

func (o *oracle) violated(invariant int, format string, args ...any) {
	o.fatalf("invariant %d: %s", invariant, fmt.Sprintf(format, args...))
}

func (o *oracle) latest() desired {
	return o.latestOf(func(*revision) bool { return true })
}

func (o *oracle) isClosedFor(m *machine) bool { return m.env == "Prod" && o.hasWindow && !o.isNight }

func (o *oracle) addRevision(rows desired) *revision {
	r := &revision{number: len(o.revisions), rows: rows, kept: desired{}, turns: map[string]bool{}}
	o.revisions = append(o.revisions, r)
	return r
}

// cancel removes the revisions of a rollout from the latest state, unless they are released.
func (t *trackedRollout) cancel() {
	t.isOver = true
	for _, r := range t.revisions {
		r.isCanceled = !r.isReleased
	}
}

// recordRevert records the revert of a rollout. The revert of a released rollout writes the earlier values. Any other
// rollout is canceled, and its revert takes it off the hosts that have it.
func (o *oracle) recordRevert(t *trackedRollout, id string, w waves) {
	t.cancel()
	t.hasEnded = true
	defer func() { o.revisions[len(o.revisions)-1].reverts = t }()

	// Docs: "Reverting a revert delivers the original values again, also to the hosts that were waiting for them."
	for _, r := range t.revisions {
		if r.reverts != nil {
			r.reverts.holds = nil
		}
	}

	first := t.revisions[0]
	if first.isCanceled {
		revert := o.addRevision(desired{})
		revert.withdraws = t.revisions
		if slices.ContainsFunc(t.revisions, func(r *revision) bool { return r.route.isOnlyInProd() }) {
			revert.route = returned
		}

		o.recordWrite(revert, id, w)
		return
	}

	// The views of the hosts that have missed the release move without a turn.
	defer func() {
		for _, name := range o.hostsWithoutTurn(t) {
			o.revisions[len(o.revisions)-1].skip(name)
		}
	}()

	rows := desired{}
	for written := range t.rows() {
		rows[written] = o.valueBefore(t, written)
	}

	// Reverting a revert brings back the canceled revisions.
	for _, r := range t.revisions {
		maps.Copy(rows, stateOf(r.withdraws, func(*revision) bool { return true }))
	}

	if first.route.isOnlyInProd() {
		target := o.prodHead()
		maps.Copy(target, rows)
		revert := o.addRevision(o.changesTo(target))
		revert.route = returned

		// A reverted hotfix needs no protection, even if the earlier value happens to be the same.
		for _, r := range t.revisions {
			r.isUndone = r.isUndone || r.route == hotfixed
		}

		o.recordWrite(revert, id, w)
		return
	}

	latest := o.latest()
	maps.DeleteFunc(rows, func(written row, value string) bool { return value == latest[written] })
	o.recordWrite(o.addWrite(rows), id, w)
}

// valueBefore returns the value that a row had before the first revision of a rollout wrote it.
func (o *oracle) valueBefore(t *trackedRollout, written row) (value string) {
	for _, r := range o.revisions {
		rows := r.inLatest()
		if t.revisions[0].route.isOnlyInProd() {
			rows = stateOf([]*revision{r}, func(r *revision) bool { return r.reaches("Prod") })
		}

		switch next, ok := rows[written]; {
		case ok && r.rollout == t:
			return value
		case ok && !r.isCanceled:
			value = next
		}
	}

	return value
}

// recordWrite records the rollout of a new revision. id is "" if the request has started none.
func (o *oracle) recordWrite(added *revision, id string, w waves) {
	t := &trackedRollout{id: id, waves: w, isGated: o.hasWindow, state: model.RolloutRunning}
	t.hosts = map[string]model.RolloutState{}
	t.failed = map[*machine]map[string]string{}
	t.sawWindow = !o.hasWindow || o.isNight
	t.isAlone = !slices.ContainsFunc(o.revisions, func(r *revision) bool { return r != added && !r.isReleased })
	number, _ := strconv.Atoi(o.lastResponse.header.Get(spec.HeaderRevision))
	o.numbered[number] = added
	for _, old := range o.rollouts {
		if old.isOver {
			continue
		}

		status := o.rollout(old.id)
		if status.ReplacedBy != "" {
			o.join(t, old)
		} else if old.changesProd() == added.route.changesProd() && old.rows().overlaps(added.rows) {
			o.violated(4, "revision %d overlaps the rollout of revision %d, which is still %s",
				added.number, old.revisions[0].number, status.State)
		}
	}

	t.revisions = append(t.revisions, added)
	for _, r := range t.revisions {
		r.rollout = t
	}

	if id == "" {
		o.release(t)
		return
	}

	o.rollouts = append(o.rollouts, t)
}

// hostsWithoutTurn returns the names of the pending hosts of a rollout. While the leader is planning, that includes the
// hosts that are not listed yet.
func (o *oracle) hostsWithoutTurn(t *trackedRollout) (names []string) {
	states := map[string]model.RolloutState{}
	for _, h := range o.rolloutHosts(t.id) {
		states[h.Host] = h.State
	}

	isPlanning := state.Any[model.DeferredPlan](o.db.Local(), model.AllDeferredPlans)
	for _, m := range o.machines {
		if states[m.name] == model.RolloutPending || (states[m.name] == "" && isPlanning) {
			names = append(names, m.name)
		}
	}

	return names
}

// join moves the revisions of an old rollout to the rollout that replaces it.
func (o *oracle) join(t, old *trackedRollout) {
	o.seen["join"]++
	old.isOver = true
	t.isJoined = true
	t.replaced = append(slices.Concat(t.replaced, old.replaced), old)
	for _, host := range slices.Sorted(maps.Keys(old.hosts)) {
		// A pending host may await a retry, or may have failed in a rollout that old has replaced in turn.
		hasFailed := old.revisions[len(old.revisions)-1].turns[host] || slices.Contains(old.failedBefore, host)
		if old.hosts[host] == model.RolloutFailed || (old.hosts[host] == model.RolloutPending && hasFailed) {
			t.failedBefore = append(t.failedBefore, host)
		}
	}

	t.revisions = append(t.revisions, old.revisions...)
	slices.SortFunc(t.revisions, func(a, b *revision) int { return a.number - b.number })
	t.isGated = t.isGated && old.isGated
	t.sawWindow = t.sawWindow || old.sawWindow
	t.isPaused = t.isPaused || old.isPaused
	if t.waves.batch == 0 || (old.waves.batch > 0 && old.waves.batch < t.waves.batch) {
		t.waves.batch = old.waves.batch
	}
}

// observe checks what has happened since the last call. It must run after every commit of a request or the leader.
func (o *oracle) observe() {
	if o.db.Local().Index() == o.lastIndex {
		return
	}

	for _, t := range o.rollouts {
		if !t.isOver {
			o.observeRollout(t)
		}
	}

	for _, id := range slices.Sorted(maps.Keys(o.selections)) {
		o.observeSelection(id)
	}

	o.excuseSuspects()
	o.observeOrders()
	for _, t := range o.rollouts {
		if t.revisions[0].isReleased && t.revisions[0].rollout == t && !t.hasEnded {
			o.observeLateHosts(t)
		}
	}
}

// observeLateHosts records which hosts a released rollout holds back.
func (o *oracle) observeLateHosts(t *trackedRollout) {
	status := o.rollout(t.id)
	if status.Counts.Failed > 0 {
		o.recordFailures(t)
	}

	o.checkLateBatch(t, status.Counts)
	current := status.State
	if !current.Open() {
		t.hasEnded = true
		t.holds = nil
	}

	// A stopped rollout is also running while it retries a host, so the machines decide whether it may continue.
	if current == model.RolloutRunning && !t.isPaused && t.holds != nil && t.areFailuresCorrected() {
		o.seen["continuation"]++
		t.holds = nil
	}

	if t.holds == nil && current != model.RolloutPaused && current != model.RolloutStopped {
		return
	}

	if t.holds == nil && current == model.RolloutStopped {
		o.addSuspects(t)
	}

	t.holds = map[string]bool{}
	for _, h := range o.rolloutHosts(t.id) {
		if h.State == model.RolloutPending && len(h.Changes) > 0 && (t.isPaused || h.Wave == 0) {
			o.seen["late host held"]++
			t.holds[h.Host] = true
		}
	}
}

// checkLateBatch checks that the hosts that have missed a release still keep its batch size.
func (o *oracle) checkLateBatch(t *trackedRollout, counts model.RolloutCounts) {
	if t.waves.batch == 0 || counts.Running <= t.waves.batch {
		return
	}

	var working []string
	for _, h := range o.rolloutHosts(t.id) {
		m := o.machine(h.Host)
		if order, _ := o.openOrder(m); h.State == model.RolloutRunning && order != "" && !m.isOffline {
			working = append(working, m.name)
		}
	}

	if len(working) > t.waves.batch {
		o.violated(1, "%v catch up on revision %d together, and the batch size is %d",
			working, t.revisions[0].number, t.waves.batch)
	}
}

// recordFailures remembers the files of the machines that have just failed a rollout. It omits the files that have
// drifted, because the generator doesn't really change their content.
func (o *oracle) recordFailures(t *trackedRollout) {
	for _, h := range o.rolloutHosts(t.id) {
		if m := o.machine(h.Host); h.State == model.RolloutFailed && t.failed[m] == nil {
			t.failed[m] = maps.Clone(m.files)
			maps.DeleteFunc(t.failed[m], func(path, _ string) bool { return m.drifted[path] })
		}
	}
}

// areFailuresCorrected reports whether each machine that has failed a rollout has since applied other files without an
// error. Docs: "Once they have all succeeded with it, the stopped rollout
// continues in its own waves."
func (t *trackedRollout) areFailuresCorrected() bool {
	for m, files := range t.failed {
		if len(m.failed) > 0 || maps.Equal(m.files, files) {
			return false
		}

		for path, isDrifted := range m.drifted {
			if _, wasIntact := files[path]; isDrifted && !wasIntact {
				return false
			}
		}
	}

	return len(t.failed) > 0
}

// observeOrders checks the new orders and the unsent changes. An agent's commit moves no view, so it needs no more.
func (o *oracle) observeOrders() {
	o.lastIndex = o.db.Local().Index()
	o.recordFailedTurns()

	// A quarantine never restarts, because a later promotion may deliver its value again with an override.
	o.quarantines = slices.DeleteFunc(o.quarantines, func(q quarantine) bool { return !o.isFailing(q.token, q.exempt) })
	o.suspects = slices.DeleteFunc(o.suspects, func(s suspect) bool { return o.headOf(s.revision)[s.written] != s.token })
	for _, m := range o.machines {
		if id, steps := o.openOrder(m); id != "" && !o.judged[id] {
			o.judged[id] = true
			o.checkOrder(m, steps)
		}

		o.checkUnsent(m)
	}
}

func (o *oracle) observeRollout(t *trackedRollout) {
	status := o.rollout(t.id)
	if status.ReplacedBy != "" {
		o.violated(4, "the rollout of revision %d was replaced without a request", t.revisions[0].number)
	}

	o.observeCanary(t)
	o.observeHeldFailures(t)

	// The hosts of a rollout that is released in its first commit need no turn.
	if status.Counts != t.counts && (!status.Released || len(t.hosts) > 0) {
		o.observeTurns(t)
	}

	if status.State == model.RolloutStopped && t.state != model.RolloutStopped {
		o.seen["stop"]++
		o.quarantineBadValues(t)
		o.addSuspects(t)
	}

	t.state = status.State
	t.counts = status.Counts
	if status.Released {
		o.release(t)
	}
}

// observeTurns records the hosts that have started or were skipped since the last commit.
func (o *oracle) observeTurns(t *trackedRollout) {
	var started []*machine
	running := 0
	for _, h := range o.rolloutHosts(t.id) {
		// Docs: "A host whose change can't be planned fails too, and keeps its earlier values."
		isUnplanned := h.State == model.RolloutFailed && len(h.Changes) == 0
		if hasStarted(h.State) && !hasStarted(t.hosts[h.Host]) && !isUnplanned {
			started = append(started, o.machine(h.Host))
		}

		if h.State == model.RolloutRunning && !o.machine(h.Host).isOffline {
			running++
		}

		if h.State == model.RolloutSkipped && t.hosts[h.Host] != model.RolloutSkipped {
			for _, r := range t.revisions {
				r.skip(h.Host)
			}
		}

		// A check can also fail by expiring, which the machine never learns.
		if h.State == model.RolloutFailed {
			o.machine(h.Host).hasFailed = true
		}

		t.hosts[h.Host] = h.State
	}

	for _, m := range started {
		o.seen["turn"]++
		o.checkTurn(t, m, running)
		promotes := slices.ContainsFunc(t.revisions, func(r *revision) bool { return r.route == promoted })
		for _, r := range t.revisions {
			r.wasSentAlone = r.wasSentAlone || !promotes
			r.turns[m.name] = true
		}
	}
}

func hasStarted(s model.RolloutState) bool {
	return s == model.RolloutRunning || s == model.RolloutSucceeded || s == model.RolloutFailed
}

// checkTurn checks that a host was allowed to start. running is the number of hosts that now run in the rollout.
func (o *oracle) checkTurn(t *trackedRollout, m *machine, running int) {
	last := t.revisions[len(t.revisions)-1]
	if last.turns[m.name] { // a retry
		return
	}

	o.checkPlace(t, m)
	canary := t.hosts[t.waves.canary]
	awaitsCanary := canary != "" && canary != model.RolloutSucceeded && canary != model.RolloutSkipped
	reason := ""
	awaitsRecovery := slices.ContainsFunc(t.failedBefore, func(host string) bool {
		// Docs: "The rollout doesn't wait for a failed host that has moved out of its reach."
		hasLeft := t.hosts[host] == "" && o.moved[host]
		return t.hosts[host] != model.RolloutSucceeded && !hasLeft && !slices.Contains(t.notAwaited, host)
	})

	// Docs: "A new rollout then delivers both revisions, starting with the hosts that failed."
	hasFailed := m.hasFailed || slices.Contains(t.failedBefore, m.name) || o.hasFailedCanceled(t, m)
	switch {
	case t.isPaused:
		reason = "the rollout is paused"
	case t.state == model.RolloutStopped:
		reason = "the rollout is stopped"
	case t.isGated && o.isClosedFor(m):
		reason = "the window is closed"
	case t.waves.batch > 0 && running > t.waves.batch:
		reason = fmt.Sprintf("%d hosts are running, and the batch size is %d", running, t.waves.batch)
	case t.isResumed:
		// Docs: "To continue without the host, run `muster rollout resume`."
	case awaitsRecovery && !hasFailed && !o.hasFailedLate(t, m) && !o.mayPrecedeRecovery(t, m):
		o.violated(5, "%s has its turn for revision %d before %v have passed", m.name, last.number, t.failedBefore)
	case awaitsCanary && m.name != t.waves.canary && !o.mayBeRecovering(t, m) && !o.mayPrecede(t, m, t.waves.canary):
		reason = "the canary is " + string(canary)
	}

	if reason != "" {
		o.violated(1, "%s has its turn for revision %d, although %s", m.name, last.number, reason)
	}
}

// hasFailedCanceled reports whether a host has failed a canceled revision whose objects t edits again.
//
// Docs: "A new rollout then delivers both revisions, starting with the hosts that failed."
func (o *oracle) hasFailedCanceled(t *trackedRollout, m *machine) bool {
	return slices.ContainsFunc(o.revisions, func(r *revision) bool {
		if !r.isCanceled || !r.turns[m.name] || !r.rows.overlaps(t.rows()) {
			return false
		}

		return r.rollout.hosts[m.name] == model.RolloutFailed || slices.Contains(r.rollout.failedBefore, m.name)
	})
}

// hasFailedLate reports whether a host was still working when t replaced its rollout, and has then failed there.
//
// Docs: "A new rollout then delivers both revisions, starting with the hosts that failed."
func (o *oracle) hasFailedLate(t *trackedRollout, m *machine) bool {
	hasFailed := func(h model.RolloutHost) bool { return h.Host == m.name && h.State == model.RolloutFailed }
	return slices.ContainsFunc(t.replaced, func(old *trackedRollout) bool {
		return old.hosts[m.name] == model.RolloutRunning && slices.ContainsFunc(o.rolloutHosts(old.id), hasFailed)
	})
}

// observeCanary accepts the server's choice of another canary if that is allowed now. Its turn may come much later.
func (o *oracle) observeCanary(t *trackedRollout) {
	if t.waves.canary == "" {
		return
	}

	chosen := o.storedRollout(t.id).Waves.Canary
	for _, m := range o.machines {
		if m.hostID == chosen && m.name != t.waves.canary && (o.mayReplaceCanary(t, m) || o.isCanaryUnaffected(t)) {
			t.waves.canary = m.name
		}
	}
}

// isCanaryUnaffected reports whether a rollout omits or has skipped its canary.
//
// Docs: "If the canary has nothing to change when its turn comes, another host becomes the canary."
func (o *oracle) isCanaryUnaffected(t *trackedRollout) bool {
	return !slices.ContainsFunc(o.rolloutHosts(t.id), func(h model.RolloutHost) bool {
		return h.Host == t.waves.canary && h.State != model.RolloutSkipped
	})
}

// observeHeldFailures records the failed hosts that no longer have to go first.
//
// Docs: "Nor does it wait for one that a stopped rollout holds back"
func (o *oracle) observeHeldFailures(t *trackedRollout) {
	for _, host := range t.failedBefore {
		m := o.machine(host)
		holds := func(other *trackedRollout) bool {
			if o.storedRollout(other.id).Halt != model.RolloutStopped {
				return false
			}

			return other.holds[host] || (o.awaitsReturn(m, t) && !other.isOver)
		}
		if slices.ContainsFunc(o.rollouts, holds) {
			t.notAwaited = model.Union(t.notAwaited, []string{host})
		}
	}
}

func (o *oracle) storedRollout(id string) *model.RolloutRow {
	host, _ := state.Get[model.HostRow](o.db.Local(), o.machines[0].hostID)
	ro, _ := state.Get[model.RolloutRow](o.db.Local(), model.RolloutKey(host.OrgID, id))
	return ro
}

// mayReplaceCanary reports whether a stopped rollout holds the canary of t back, and a host may go in its place.
//
// Docs: "If the stopped rollout holds the correction's canary back, a failed host becomes the canary."
// Docs: "and can't try the correction, any host that isn't held back becomes the canary."
func (o *oracle) mayReplaceCanary(t *trackedRollout, m *machine) bool {
	if canary := o.machine(t.waves.canary); canary != nil && m.hasFailed && o.awaitsReturn(canary, t) {
		return true
	}

	return slices.ContainsFunc(o.rollouts, func(stopped *trackedRollout) bool {
		_, hasFailed := stopped.failed[m]
		return stopped.holds[t.waves.canary] && (hasFailed || o.isSparedHolder(stopped))
	})
}

// mayBeRecovering reports whether a host has revisions that a rollout replaces. If it is failing them, it goes first.
// Docs: "A new rollout then delivers both revisions, starting with the hosts that failed."
func (o *oracle) mayBeRecovering(t *trackedRollout, m *machine) bool {
	return slices.ContainsFunc(o.revisions, func(r *revision) bool {
		return r.turns[m.name] && (r.isCanceled || r.rollout == t)
	})
}

// mayPrecedeRecovery reports whether a host that already has the failed revisions may go before the hosts that failed.
//
// Docs: "Order takes precedence over `--canary` and over the hosts that failed."
func (o *oracle) mayPrecedeRecovery(t *trackedRollout, m *machine) bool {
	hasFailedRevisions := slices.ContainsFunc(o.revisions, func(r *revision) bool {
		_, hadTurn := r.turns[m.name]
		return hadTurn && (r.isCanceled || r.rollout == t)
	})

	return hasFailedRevisions && slices.ContainsFunc(t.failedBefore, func(name string) bool {
		return o.mayPrecede(t, m, name)
	})
}

// release checks that a rollout may be released, and adds its revisions to the view of every host.
func (o *oracle) release(t *trackedRollout) {
	o.seen["release"]++
	last := t.revisions[len(t.revisions)-1]
	hasWaves := t.waves != waves{} || t.isPaused
	hasSuccess := slices.Contains(slices.Collect(maps.Values(t.hosts)), model.RolloutSucceeded)
	hasFailure := slices.Contains(slices.Collect(maps.Values(t.hosts)), model.RolloutFailed)
	for _, m := range o.machines {
		mayCatchUp := o.isOutOfReach(t, m) && (hasSuccess || t.isJoined || (!hasFailure && o.hasSparedHolder()))
		switch {
		case mayCatchUp || last.turns[m.name] || !o.changesHost(t, m):
		case t.isGated && o.isClosedFor(m):
			o.violated(8, "revision %d is released and changes %s, although the window is closed", last.number, m.name)
		case hasWaves:
			o.violated(2, "revision %d is released and changes %s, which has not had its turn", last.number, m.name)
		}
	}

	if t.isGated && !t.sawWindow && o.changesFutureHosts(t) {
		o.violated(8, "revision %d is released and changes future hosts of Prod, although the window is closed", last.number)
	}

	if len(t.hosts) == 0 {
		o.checkNeedsNoOrder(t)
	}

	t.isOver = true
	for _, r := range t.revisions {
		r.isReleased = true
		r.releasedAt = len(o.revisions) - 1
	}
}

// hasSparedHolder reports whether a released rollout holds hosts back although its failed hosts have succeeded since.
//
// Docs: "If all hosts of the correction are held back, it is released without a successful host."
func (o *oracle) hasSparedHolder() bool { return slices.ContainsFunc(o.rollouts, o.isSparedHolder) }

// isSparedHolder is like hasSparedHolder for one rollout.
func (o *oracle) isSparedHolder(t *trackedRollout) bool {
	status := o.rollout(t.id)
	isStopped := status.Released && o.storedRollout(t.id).Halt == model.RolloutStopped
	return isStopped && status.Counts.Pending > 0 && status.Counts.Failed == 0
}

// isOutOfReach reports whether a host is offline or paused, or waits for a rollout other than t.
// Docs: "Offline and paused hosts join a later wave". Docs: "While one of those rollouts is paused or
// stopped, the host receives no other change."
func (o *oracle) isOutOfReach(t *trackedRollout, m *machine) bool {
	view := o.db.Local()
	isHalted := func(key string) bool {
		ro, ok := state.Get[model.RolloutRow](view, key)
		return ok && ro.Halt != ""
	}

	isHeld := func(c *model.Change) bool { return c.Order == "" && slices.ContainsFunc(c.Rollouts(), isHalted) }

	return !o.isAvailable(m) || o.awaitsReturn(m, t) ||
		slices.ContainsFunc(state.List[model.Change](view, model.OpenChangesOf(m.hostID)), isHeld)
}

// changesHost reports whether releasing a rollout changes a host's files, whichever of its possible views it has.
func (o *oracle) changesHost(t *trackedRollout, m *machine) bool {
	for includes := range o.views(m) {
		before := stateOf(o.revisions, includes)
		after := stateOf(o.revisions, func(r *revision) bool {
			return includes(r) || (r.rollout == t && r.reaches(m.env))
		})

		// A revision may undo a change that was never sent. Docs: "It skips the values in between"
		if files := after.render(m); maps.Equal(files, before.render(m)) || maps.Equal(files, o.sent[m.name]) {
			return false
		}
	}

	return true
}

// changesFutureHosts reports whether releasing a rollout changes what a new host in Prod would receive.
func (o *oracle) changesFutureHosts(t *trackedRollout) bool {
	before := stateOf(o.revisions, func(r *revision) bool { return r.isReleased && r.reaches("Prod") })
	after := stateOf(o.revisions, func(r *revision) bool { return (r.isReleased || r.rollout == t) && r.reaches("Prod") })
	future := &machine{name: "future", env: "Prod"}
	return slices.ContainsFunc(tiers(), func(tier string) bool {
		before[row{labelRow, future.name, ""}] = tier
		after[row{labelRow, future.name, ""}] = tier
		return !maps.Equal(before.render(future), after.render(future))
	})
}

// observeSelection records the rows that an action has written since the last commit.
func (o *oracle) observeSelection(id string) {
	s := o.selections[id]
	for _, h := range o.rolloutHosts(id) {
		m := o.machine(h.Host)

		// A repair plans its change in the turn, and the host shows as pending until that is sent.
		if s.started != nil && (h.State == model.RolloutRunning || o.hasOpenChange(m, h)) && !s.started[h.Host] {
			s.started[h.Host] = true
			o.checkRepair(m)
		}

		own := row{settingRow, h.Host, "x"}
		earlier, isWritten := s.earlier[h.Host]
		switch {
		case h.State == model.RolloutPending && len(h.Changes) == 0:
		case !isWritten && o.hasOwnX(m, s.token):
			s.earlier[h.Host] = o.latest()[own]
			o.addRevision(desired{own: s.token}).isReleased = true
		case isWritten && h.State == model.RolloutCanceled && o.latest()[own] == s.token && !o.hasOwnX(m, s.token):
			// A cancel undoes an edit that was not sent.
			o.addRevision(desired{own: earlier}).isReleased = true
		}
	}

	if !o.rollout(id).State.Open() {
		delete(o.selections, id)
	}
}

// hasOpenChange reports whether a host has work queued in a rollout. One that awaits a retry lists only old changes.
func (o *oracle) hasOpenChange(m *machine, h model.RolloutHost) bool {
	open := state.List[model.Change](o.db.Local(), model.OpenChangesOf(m.hostID))
	return slices.ContainsFunc(open, func(c *model.Change) bool { return slices.Contains(h.Changes, c.OrderNum) })
}

// checkRepair checks that a host was allowed to start its turn in a repair. checkOrder covers what it receives.
func (o *oracle) checkRepair(m *machine) {
	o.seen["turn of a repair"]++

	// Withdrawing a canceled revert brings the values that the host had been waiting for.
	// Docs: "The host returns to its desired state without that revision."
	for _, r := range o.revisions {
		if r.reverts != nil && r.isCanceled && r.mayHave(m) {
			delete(r.reverts.holds, m.name)
		}
	}

	if o.isClosedFor(m) || o.pausedHosts[m.name] {
		o.violated(8, "%s is repaired, although it is paused or the window is closed", m.name)
	}
}

// hasOwnX reports whether a host's own setting x has a token in the latest state.
func (o *oracle) hasOwnX(m *machine, token string) bool {
	return token != "" && strings.Contains(o.send("GET", m.path()+"/settings/x", nil).body, `"`+token+`"`)
}

// quarantineBadValues records the bad values of a stopped rollout that hosts are failing.
func (o *oracle) quarantineBadValues(t *trackedRollout) {
	for _, r := range t.revisions {
		for _, token := range r.rows {
			if breaksOrder(token) && o.isFailing(token, r.turns) {
				o.quarantines = append(o.quarantines, quarantine{token, r, maps.Clone(r.turns)})
			}
		}
	}
}

// isFailing reports whether one of the hosts was last sent a token that it can't pass.
func (o *oracle) isFailing(token string, hosts map[string]bool) bool {
	return slices.ContainsFunc(o.machines, func(m *machine) bool { return hosts[m.name] && o.wasSent(m, token) })
}

// checkUnsent checks that a host has at most one configuration change that is waiting to be sent.
func (o *oracle) checkUnsent(m *machine) {
	view := o.db.Local()
	open := state.List[model.Change](view, model.OpenChangesOf(m.hostID))

	// Docs: "Actions such as a drift repair are separate changes."
	if len(open) == 0 && len(o.selections) == 0 {
		delete(o.actions, m.name)
	}

	// The retry of a failed action is an action again.
	for _, change := range open {
		if slices.ContainsFunc(change.Retries, func(id string) bool { return o.queuedWith[id] != nil }) {
			o.actions[m.name] = true
		}
	}

	// Docs: "A new host installs each application in a separate change."
	if len(open) == 0 {
		delete(o.installing, m.name)
	}

	m.waitsForRole = slices.ContainsFunc(open, func(change *model.Change) bool { return change.Waits != "" })
	unsent := 0
	for _, change := range open {
		if change.Order == "" && len(lookup.WithTasks(view, change).Tasks) > 0 {
			unsent++
		}

		if o.actions[m.name] && (change.Order == "" || o.queuedWith[change.ID] == nil) {
			o.recordQueuedViews(m, change.ID)
		}
	}

	if unsent > 1 && !o.actions[m.name] && !o.installing[m.name] {
		o.violated(6, "%s has %d unsent changes", m.name, unsent)
	}
}

// recordQueuedViews adds a host's possible views to the ones with which a change has waited. An action is planned again
// if an edit undoes the change ahead of it, so its values may be newer than the action itself.
func (o *oracle) recordQueuedViews(m *machine, changeID string) {
	for _, files := range o.possibleFiles(m) {
		isKnown := func(known map[string]string) bool { return maps.Equal(known, files) }
		if !slices.ContainsFunc(o.queuedWith[changeID], isKnown) {
			o.queuedWith[changeID] = append(o.queuedWith[changeID], files)
		}
	}
}

// skip records that a host was skipped, unless it had a turn in an earlier rollout of the revision.
func (r *revision) skip(host string) {
	if !r.turns[host] {
		r.turns[host] = false
	}
}
