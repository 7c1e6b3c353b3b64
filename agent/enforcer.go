package agent

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
	"github.com/muster-hq/muster/internal/sleep"
)

// Intervals of enforcement.
const (
	gatherDelay        = 500 * time.Millisecond // from drift to its correction, so that related drift is found, too
	attemptsResetAfter = 10 * time.Minute       // time without drift after which attempts count from zero
	maxAttemptWait     = time.Hour
	// enforcerPoll is how often a waiting correction is reconsidered. A timer would notice neither a suspend nor the end
	// of a local pause.
	enforcerPoll = 2 * time.Second
)

// Resource types that the agent treats specially.
const (
	filesType    = "files"
	packagesType = "packages"
	servicesType = "services"
)

// finding is the result of a resource's last check.
type finding int

const (
	foundNothing    finding = iota // it is compliant, or cannot be checked
	foundDrift                     // the drift has been reported
	foundTransition                // a difference that may still settle
)

// attempts tracks the automatic corrections of one resource. Except where noted, times come from the agent's clock, not
// from the machine's.
type attempts struct {
	Count int       `json:"count"`
	Next  time.Time `json:"next"`
	// Applied means that the last attempt has started, and no check has reported its effect yet.
	Applied bool `json:"applied,omitempty"`
	// Undone means that the last attempt was risky and was reverted, so no more attempts are made.
	Undone bool `json:"undone,omitempty"`
	// Trial is the id of the trial of the last attempt, if that was risky.
	Trial string `json:"trial,omitempty"`
	Error string `json:"error,omitempty"`
	// EditNote names the copies that the last attempt has saved, until an alert reports them.
	EditNote string `json:"editNote,omitempty"`
	// CalmSince is when the resource became compliant. It is zero while the resource has drift.
	CalmSince time.Time `json:"calmSince,omitzero"`
}

// isExhausted reports whether the agent has given up correcting the resource.
func (at attempts) isExhausted(limit int) bool { return at.Count >= limit || at.Undone }

// restart is a service restart or a handler run that a correction has made necessary. It is either due or has failed.
type restart struct {
	Due    bool      `json:"due,omitempty"`
	Trial  string    `json:"trial,omitempty"` // of the correction
	Failed time.Time `json:"failed,omitzero"` // by the machine's clock
}

// corrections is the format of correctionsFile.
type corrections struct {
	Attempts map[string]attempts `json:"attempts"` // by journal.Key
	// Restarts has the services that still run with files from before a correction, by id, and the handlers that a
	// correction has notified, by notification.
	Restarts map[string]restart `json:"restarts"`
	Seen     journal.Seen       `json:"seen"`
	Estimate journal.Seen       `json:"estimate"` // of enforcer.estimate
	Saved    time.Time          `json:"saved"`    // by the machine's clock
}

// enforcer decides which drift is corrected automatically, and when. Drift checks report their findings to it, and the
// orchestrator's policy provides the rules. correction.go does the actual work. Its methods may be called concurrently.
type enforcer struct {
	a            *Agent
	pauseChanged chan struct{} // signaled when a heartbeat should confirm a new pause

	mu        sync.Mutex
	policy    wire.Policy          // its Rules are never nil
	rules     map[string]wire.Rule // by journal.Key
	stored    corrections
	findings  map[string]finding  // by journal.Key, without foundNothing
	obstacles map[string]obstacle // by journal.Key
	// estimate is the agent's clock plus the time that the machine was off. It relies on the wall clock and may be wrong,
	// so it is used only to end pauses.
	estimate  *clock
	notBefore time.Time
	connected time.Time // identifies the connection
	// awaiting is when the agent started to wait for a current policy. It is zero once that has arrived.
	awaiting time.Time
}

// openEnforcer returns the enforcer, which decides what drift to correct. It loads the policy (the orchestrator's rules
// for corrections) and the earlier attempts from the state directory. If either file is unreadable, it logs that and
// starts empty, so nothing is corrected until the orchestrator sends the policy again.
func openEnforcer(a *Agent) *enforcer {
	e := &enforcer{
		a:            a,
		pauseChanged: make(chan struct{}, 1),
		findings:     map[string]finding{},
		obstacles:    map[string]obstacle{},
		awaiting:     time.Now(),
	}

	err := errors.Join(atomicfile.ReadJSON(filepath.Join(a.stateDir, policyFile), &e.policy),
		atomicfile.ReadJSON(filepath.Join(a.stateDir, correctionsFile), &e.stored))
	if err != nil {
		a.log.Error("no drift is corrected until the orchestrator sends the policy again", "error", err)
	}

	if err != nil || e.policy.Rules == nil {
		e.policy = wire.Policy{Rules: &wire.Rules{}}
	}

	if err != nil || e.stored.Attempts == nil || e.stored.Restarts == nil {
		e.stored = corrections{Attempts: map[string]attempts{}, Restarts: map[string]restart{}}
	}

	e.rules = e.allowedRules()

	// a.clock is the cluster's time as far as the agent knows it. The enforcer may have saved a later time than the
	// journal has.
	a.clock.advance(e.stored.Seen.Epoch, newClock(e.stored.Seen, a.clock.boot).now())

	// After a reboot, only the wall clock can tell how long the machine was off. It may be wrong, so that time is added
	// only to the estimate, which is used for nothing but ending pauses.
	e.estimate = newClock(e.stored.Estimate, a.clock.boot)
	if boot, _ := a.clock.boot(); boot != e.stored.Estimate.Boot && !e.stored.Saved.IsZero() {
		e.estimate.advance(e.stored.Estimate.Epoch, e.stored.Estimate.Time.Add(time.Since(e.stored.Saved)))
	}

	return e
}

// save writes the attempts and the clock. Heartbeats report a failure. The caller holds mu.
func (e *enforcer) save() error {
	boot, since := e.a.clock.boot()
	e.stored.Seen = journal.Seen{Time: e.a.clock.now(), Boot: boot, Since: since}
	e.stored.Estimate = journal.Seen{Time: e.estimate.now(), Boot: boot, Since: since}
	e.stored.Saved = time.Now()
	err := atomicfile.WriteJSON(filepath.Join(e.a.stateDir, correctionsFile), e.stored)
	return e.a.problems.record(correctionsFile, err)
}

// close stores the clocks.
func (e *enforcer) close() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.policy.Digest != "" {
		_ = e.save() // after a failure, the estimate only relies more on the wall clock
	}
}

// recordFinding records the result of a check.
func (e *enforcer) recordFinding(key string, f finding) {
	e.mu.Lock()
	defer e.mu.Unlock()

	if e.findings[key] == f {
		return
	}

	e.findings[key] = f
	if f == foundNothing {
		delete(e.findings, key)
		e.forgetObstacle(key)
	}

	// A stream of findings must not delay corrections for ever.
	if now := time.Now(); now.After(e.notBefore.Add(gatherDelay)) {
		e.notBefore = now.Add(gatherDelay)
	}

	sleep.Wake(e.a.wake)
}

// annotate adds the state of automatic correction to the alert that reports a drift check: whether the agent corrects
// the resource by itself ("enforced"), how many attempts were made, and why correction is waiting or has failed.
//
// It also tracks how long the resource has been compliant (CalmSince). After attemptsResetAfter without drift, its
// attempts are forgotten.
func (e *enforcer) annotate(alert *wire.Alert) {
	e.mu.Lock()
	defer e.mu.Unlock()

	key := journal.Key(alert.Type, alert.Resource)
	now := e.a.clock.now()
	limit := e.rules[key].Attempts
	alert.Enforced = limit > 0
	if o, waits := e.obstacles[key]; waits && alert.Enforced && !alert.Compliant {
		alert.Correction.Error = o.reason
		return
	}

	old, ok := e.stored.Attempts[key]
	if !ok {
		return
	}

	if !old.CalmSince.IsZero() && now.Sub(old.CalmSince) >= attemptsResetAfter && now.After(old.Next) {
		delete(e.stored.Attempts, key) // no need to save: the record on disk has expired as well
		return
	}

	// Applied marks an attempt whose effect no check has seen yet. This check is the first, so it clears the mark and, if
	// the drift is gone, credits the correction.
	updated := old
	updated.Applied = false
	updated.EditNote = ""
	alert.EditNote = old.EditNote
	if alert.Compliant {
		if old.Applied {
			alert.Correction.Attempts = old.Count
		}

		if updated.CalmSince.IsZero() {
			updated.CalmSince = now
			updated.Error = ""
		}
	} else {
		updated.CalmSince = time.Time{}
		if gaveUp := updated.isExhausted(limit); alert.Enforced && (gaveUp || updated.Error != "") {
			alert.Correction = wire.Correction{Attempts: updated.Count, Error: updated.Error, GaveUp: gaveUp}
		}
	}

	if updated != old {
		e.stored.Attempts[key] = updated
		_ = e.save() // the count is on disk already
	}
}

// resetAttempts resets the correction attempts of a resource to zero.
func (e *enforcer) resetAttempts(key string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, ok := e.stored.Attempts[key]; ok {
		delete(e.stored.Attempts, key)
		_ = e.save() // the next attempt saves again
	}
}

// next chooses the drift to correct next. It returns the rules of the first application that has a correction due now.
// If there is none, it returns nil and how long to wait before asking again. A wait of 0 means that nothing is pending
// until the agent's wake channel is signaled.
func (e *enforcer) next() (application []wire.RuleGroup, wait time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()

	// Work is pending if a restart is due, or a resource that differs has attempts left.
	pending := false
	for _, r := range e.stored.Restarts {
		pending = pending || r.Due
	}

	for key := range e.findings {
		pending = pending || !e.stored.Attempts[key].isExhausted(e.rules[key].Attempts)
	}

	if !pending || len(e.rules) == 0 {
		return nil, 0
	}

	// A short delay lets related drift be found and corrected together.
	if wait := time.Until(e.notBefore); wait > 0 {
		return nil, wait
	}

	if e.isPaused() {
		return nil, enforcerPoll
	}

	for _, groups := range e.policy.Rules.Applications {
		if len(e.dueRepairs(groups)) > 0 {
			e.notBefore = time.Now().Add(gatherDelay)
			return groups, 0
		}
	}

	// Nothing is due yet. Poll, but no later than the end of the earliest backoff.
	wait = enforcerPoll
	for _, at := range e.stored.Attempts {
		if left := at.Next.Sub(e.a.clock.now()); left > 0 {
			wait = min(wait, left)
		}
	}

	return nil, wait
}

// repair is one unit of a correction: applying a drifted resource again, restarting a service, or running a handler.
type repair struct {
	builds []string // the notifications of the builds that must succeed before a restart or handler

	resourceType, id string
	apply            bool // false for a service that at most needs a restart
	// restarts are the services to restart and the notifications to send if the repair changes something.
	restarts        []string
	action, handles string // set for the action of a handler, as in wire.RuleGroup
	risky           *wire.Risky
	trial           *riskyCorrection // nil unless this repair or one beside it is risky
}

func (r repair) key() string { return journal.Key(r.resourceType, r.id) }

// listRepairs returns the repairs that are due now for one application, in the order of its rules.
//
// Several applications may declare the same resource. Its repair is risky if any of them says so, and it triggers the
// restarts and handlers of all of them.
func (e *enforcer) listRepairs(groups []wire.RuleGroup) []repair {
	e.mu.Lock()
	defer e.mu.Unlock()

	repairs := e.dueRepairs(groups)
	byKey := map[string]*repair{}
	for i := range repairs {
		if repairs[i].action == "" {
			byKey[repairs[i].key()] = &repairs[i]
		}
	}

	for _, application := range e.policy.Rules.Applications {
		services := servicesOf(application)
		for _, group := range application {
			for _, id := range group.Resources {
				if r := byKey[journal.Key(group.Type, id)]; r != nil && group.Action == "" {
					r.addConsequences(group, services)
				}
			}
		}
	}

	return repairs
}

// addConsequences adds what one application's rule says about the repaired resource: whether changing it is risky, and
// which services and handlers follow. services are the services of that application.
func (r *repair) addConsequences(group wire.RuleGroup, services []string) {
	r.risky = cmp.Or(r.risky, group.Risky)
	if !r.apply {
		return
	}

	if group.Restarts {
		r.restarts = append(r.restarts, services...)
	}

	r.restarts = append(r.restarts, group.Notifies...)
}

// servicesOf returns the services that restart when a file of the application is corrected.
func servicesOf(application []wire.RuleGroup) (services []string) {
	for _, g := range application {
		if g.Type == servicesType && g.Action == "" && !g.HandlersOnly {
			services = append(services, g.Resources...)
		}
	}

	return services
}

// dueRepairs returns the repairs that can be made now for one application, in the order of its rules. listRepairs fills
// in their restarts. The caller holds mu.
func (e *enforcer) dueRepairs(groups []wire.RuleGroup) []repair {
	list := repairList{enforcer: e, notified: map[string]bool{}}
	for _, group := range groups {
		for _, id := range group.Resources {
			key := journal.Key(group.Type, id)
			found := e.findings[key]

			// Later resources may depend on one that is still changing, such as a package that is being upgraded, so they wait
			// for it. They do not wait for a service.
			if found == foundTransition && group.Type != servicesType {
				return list.repairs
			}

			switch {
			case time.Now().Before(e.obstacles[key].until): // postponed
			case group.Action != "":
				list.addHandlerIfDue(group, found)
			default:
				list.addResourceIfDue(group, id, found)
			}
		}
	}

	return list.repairs
}

// repairList collects the repairs of one application, and tracks what the earlier ones trigger.
type repairList struct {
	enforcer        *enforcer
	repairs         []repair
	restartServices bool            // an earlier repair restarts the application's services
	notified        map[string]bool // notifications that earlier repairs send
	builds          []string        // notifications of the builds so far
}

// addHandlerIfDue adds the action of a handler if an earlier repair in the list, or an earlier correction, notifies it.
func (l *repairList) addHandlerIfDue(group wire.RuleGroup, found finding) {
	e := l.enforcer
	notified := l.notified[group.Handles] || e.stored.Restarts[group.Handles].Due
	r := actionOf(group)
	r.builds = l.builds
	if notified && found != foundTransition && !e.isSuspended(r.subject()) && !e.hasFailedBuild(r) {
		l.repairs = append(l.repairs, r)
	}

	if group.Builds {
		l.builds = append(l.builds, group.Handles)
	}
}

// hasFailedBuild reports whether a restart or handler must wait, because its code isn't built. The caller holds mu.
func (e *enforcer) hasFailedBuild(r repair) bool {
	return slices.ContainsFunc(r.builds, func(key string) bool { return !e.stored.Restarts[key].Failed.IsZero() })
}

// addResourceIfDue adds a resource that has drifted and has an attempt left, or a service that needs a restart.
func (l *repairList) addResourceIfDue(group wire.RuleGroup, id string, found finding) {
	e := l.enforcer
	r := repair{resourceType: group.Type, id: id, risky: group.Risky, builds: l.builds}
	r.apply = found == foundDrift && e.canAttempt(r)
	if r.apply {
		for _, key := range group.Notifies {
			l.notified[key] = true
		}

		l.restartServices = l.restartServices || group.Restarts
		l.repairs = append(l.repairs, r)
		return
	}

	followsRepair := l.restartServices && !group.HandlersOnly
	needsRestart := group.Type == servicesType && (followsRepair || e.stored.Restarts[id].Due)
	if needsRestart && found != foundTransition && !e.isSuspended(r) && !e.hasFailedBuild(r) {
		l.repairs = append(l.repairs, r)
	}
}

// canAttempt reports whether the rule of a resource allows an attempt now. The caller holds mu.
func (e *enforcer) canAttempt(r repair) bool {
	at := e.stored.Attempts[r.key()]
	return !at.isExhausted(e.rules[r.key()].Attempts) && !e.a.clock.now().Before(at.Next) && !e.isSuspended(r)
}

// isEnforced reports whether the policy says to correct a resource automatically, and does not currently exempt it.
func (e *enforcer) isEnforced(r repair) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.rules[r.key()].Attempts > 0 && !e.isSuspended(r)
}

// begin is called before the agent tries to correct a drifted resource. It counts the attempt and marks the service
// restarts that it causes as due. It writes both to disk first, so that a crash can neither reset the count nor lose a
// restart.
//
// It returns nil if the attempt must not be made, or could not be saved. Otherwise the caller makes the attempt and
// passes its outcome to end, which cancels the restarts if the attempt failed or changed nothing.
func (e *enforcer) begin(r repair) (end func(changed bool, editNote string, err error)) {
	e.mu.Lock()
	defer e.mu.Unlock()

	if e.isPaused() || !e.canAttempt(r) {
		return nil
	}

	key := r.key()

	// A risky repair belongs to a trial, which may be rolled back. The id lets trialEnded find its attempts and restarts.
	trial := ""
	if r.trial != nil {
		trial = r.trial.ID
	}

	previous := e.stored.Attempts[key]
	wait := min(e.rules[key].Wait<<min(previous.Count, 16), maxAttemptWait) // doubles with each attempt
	e.stored.Attempts[key] = attempts{
		Count:   previous.Count + 1,
		Next:    e.a.clock.now().Add(wait),
		Applied: true,
		Trial:   trial,
	}

	before := maps.Clone(e.stored.Restarts)
	for _, service := range r.restarts {
		e.stored.Restarts[service] = restart{Due: true, Trial: trial}
	}

	if e.save() != nil {
		e.revertRestarts(r.restarts, before)
		e.stored.Attempts[key] = previous
		e.notBefore = time.Now().Add(writeRetryMax)
		return nil
	}

	return func(changed bool, editNote string, err error) {
		e.mu.Lock()
		defer e.mu.Unlock()

		// The backoff counts from the end of the attempt.
		at := attempts{Count: previous.Count + 1, Next: e.a.clock.now().Add(wait), Applied: err == nil, Trial: trial}
		at.EditNote = editNote
		if err != nil {
			at.Error = fmt.Sprintf("%.4000s", err)
		}

		if err != nil || !changed {
			e.revertRestarts(r.restarts, before)
		}

		e.stored.Attempts[key] = at // the check that follows saves it, or the next attempt
		if err != nil {
			_ = e.save() // the count is on disk already
		}
	}
}

// revertRestarts resets some entries of the stored restarts to their values in before. The caller holds mu.
func (e *enforcer) revertRestarts(keys []string, before map[string]restart) {
	for _, key := range keys {
		if old, ok := before[key]; ok {
			e.stored.Restarts[key] = old
		} else {
			delete(e.stored.Restarts, key)
		}
	}
}

// isRestartDue reports whether r is a service that must be restarted now because its files were corrected.
func (e *enforcer) isRestartDue(r repair) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	isDue := r.resourceType == servicesType && e.stored.Restarts[r.id].Due
	return isDue && !e.isPaused() && !e.isSuspended(r) && !e.hasFailedBuild(r)
}

// failedRestart reports whether a service failed to restart after a correction and still runs with the old files, and
// when that happened.
func (e *enforcer) failedRestart(resourceType, id string) (at time.Time, failed bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	at = e.stored.Restarts[id].Failed
	return at, resourceType == servicesType && !at.IsZero()
}

// forgetFailedRestart records that a service no longer runs with old files.
func (e *enforcer) forgetFailedRestart(service string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if !e.stored.Restarts[service].Failed.IsZero() {
		delete(e.stored.Restarts, service)
		_ = e.save() // a second restart does no harm
	}
}

// recordRestart records the outcome of a restart.
func (e *enforcer) recordRestart(service string, failed bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if failed {
		e.stored.Restarts[service] = restart{Trial: e.stored.Restarts[service].Trial, Failed: time.Now()}
	} else {
		delete(e.stored.Restarts, service)
	}

	_ = e.save() // a second restart does no harm
}
