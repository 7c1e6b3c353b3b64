package agent

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/atomicfile"
)

// Intervals of enforcement.
const (
	gatherDelay    = 500 * time.Millisecond // from drift to its correction, so that related drift is found, too
	calmPeriod     = 10 * time.Minute       // without drift, after which the attempts are counted from zero
	maxAttemptWait = time.Hour
	enforcerPoll   = 2 * time.Second // while a correction waits; timers do not notice a suspend or the end of a local pause
)

// Collections with a part in the order of corrections.
const (
	packagesCollection = "packages"
	servicesCollection = "services"
)

// finding is the result of a resource's last check.
type finding int

const (
	foundNothing    finding = iota // it is compliant, or cannot be checked
	foundDrift                     // which was reported
	foundTransition                // a difference that may still settle
)

// attempts counts the corrections of a resource. Its times are those of the agent's clock.
type attempts struct {
	Count     int       `json:"count"`
	Next      time.Time `json:"next"`
	Applied   bool      `json:"applied,omitempty"` // the last one has begun, and no check has reported its effect
	Undone    bool      `json:"undone,omitempty"`  // the last one was risky and was undone, so none follows
	Trial     string    `json:"trial,omitempty"`   // of the last one
	Error     string    `json:"error,omitempty"`
	CalmSince time.Time `json:"calmSince,omitzero"` // zero while the resource differs
}

func (at attempts) exhausted(limit int) bool { return at.Count >= limit || at.Undone }

// restart is the restart of a service after a correction. It is due, or has failed.
type restart struct {
	Due    bool      `json:"due,omitempty"`
	Trial  string    `json:"trial,omitempty"` // of the correction
	Failed time.Time `json:"failed,omitzero"` // by the machine's clock
}

// corrections is the format of correctionsFile.
type corrections struct {
	Attempts map[string]attempts `json:"attempts"` // by journal.Key
	Restarts map[string]restart  `json:"restarts"` // services that run with files from before a correction, and notifications
	Seen     journal.Seen        `json:"seen"`
	Estimate journal.Seen        `json:"estimate"` // of enforcer.estimate
	Saved    time.Time           `json:"saved"`    // by the machine's clock
}

// enforcer decides which drift is corrected, and when. Its methods may be called concurrently.
type enforcer struct {
	a            *Agent
	pauseChanged chan struct{} // a heartbeat should confirm it

	mu        sync.Mutex
	policy    wire.Policy          // its Rules are never nil
	rules     map[string]wire.Rule // by journal.Key
	stored    corrections
	findings  map[string]finding  // by journal.Key, without foundNothing
	obstacles map[string]obstacle // by journal.Key
	estimate  *clock              // the agent's clock plus the time that the machine was off; it only ends pauses, since it may be wrong
	notBefore time.Time
	connected time.Time // identifies the connection
	awaiting  time.Time // since when a current policy is awaited; zero once it has arrived
}

// openEnforcer reads the policy and the attempts. Without a readable policy nothing is corrected until the next one
// arrives.
func openEnforcer(a *Agent) *enforcer {
	e := &enforcer{
		a:            a,
		pauseChanged: make(chan struct{}, 1),
		findings:     map[string]finding{},
		obstacles:    map[string]obstacle{},
		awaiting:     time.Now(),
	}

	err := errors.Join(readJSON(a.stateDir, policyFile, &e.policy), readJSON(a.stateDir, correctionsFile, &e.stored))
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
	a.clock.advance(e.stored.Seen.Epoch, newClock(e.stored.Seen, a.clock.boot).now())
	e.estimate = newClock(e.stored.Estimate, a.clock.boot)
	if boot, _ := a.clock.boot(); boot != e.stored.Estimate.Boot && !e.stored.Saved.IsZero() {
		e.estimate.advance(e.stored.Estimate.Epoch, e.stored.Estimate.Time.Add(time.Since(e.stored.Saved)))
	}

	return e
}

// readJSON decodes a file of the state directory. It does nothing if the file does not exist.
func readJSON(dir, name string, into any) error {
	data, err := os.ReadFile(filepath.Join(dir, name))
	if err == nil {
		err = json.Unmarshal(data, into)
	}

	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read %s: %w", name, err)
	}

	return nil
}

// writeJSON replaces a file of the state directory.
func writeJSON(dir, name string, value any) error {
	data, err := json.Marshal(value)
	if err != nil {
		return fmt.Errorf("encode %s: %w", name, err)
	}

	return atomicfile.Write(filepath.Join(dir, name), data)
}

// save writes the attempts and the clock. Heartbeats report a failure. The caller holds mu.
func (e *enforcer) save() error {
	boot, since := e.a.clock.boot()
	e.stored.Seen = journal.Seen{Time: e.a.clock.now(), Boot: boot, Since: since}
	e.stored.Estimate = journal.Seen{Time: e.estimate.now(), Boot: boot, Since: since}
	e.stored.Saved = time.Now()
	return e.a.problems.record(correctionsFile, writeJSON(e.a.stateDir, correctionsFile, e.stored))
}

// close stores the clocks.
func (e *enforcer) close() {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.policy.Digest != "" {
		_ = e.save() // the estimate then depends on the machine's clock for longer
	}
}

// found records the result of a check.
func (e *enforcer) found(key string, f finding) {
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

	wakeUp(e.a.wake)
}

// annotate adds to the alert of a check what the agent has done about the resource.
func (e *enforcer) annotate(alert *wire.Alert) {
	e.mu.Lock()
	defer e.mu.Unlock()

	key := journal.Key(alert.Collection, alert.Resource)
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

	if !old.CalmSince.IsZero() && now.Sub(old.CalmSince) >= calmPeriod && now.After(old.Next) {
		delete(e.stored.Attempts, key) // the stored record has expired, too
		return
	}

	is := old
	is.Applied = false
	if alert.Compliant {
		if old.Applied {
			alert.Correction.Attempts = old.Count
		}

		if is.CalmSince.IsZero() {
			is.CalmSince = now
			is.Error = ""
		}
	} else {
		is.CalmSince = time.Time{}
		if gaveUp := is.exhausted(limit); alert.Enforced && (gaveUp || is.Error != "") {
			alert.Correction = wire.Correction{Attempts: is.Count, Error: is.Error, GaveUp: gaveUp}
		}
	}

	if is != old {
		e.stored.Attempts[key] = is
		_ = e.save() // the count is on disk already
	}
}

// rearm counts the attempts of a resource from zero.
func (e *enforcer) rearm(key string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if _, ok := e.stored.Attempts[key]; ok {
		delete(e.stored.Attempts, key)
		_ = e.save() // the next attempt saves again
	}
}

// next returns the first application with something to correct. If there is none, it returns when to ask again; 0 is
// after a wake-up.
func (e *enforcer) next() (application []wire.RuleGroup, wait time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()

	pending := false
	for _, r := range e.stored.Restarts {
		pending = pending || r.Due
	}

	for key := range e.findings {
		pending = pending || !e.stored.Attempts[key].exhausted(e.rules[key].Attempts)
	}

	if !pending || len(e.rules) == 0 {
		return nil, 0
	}

	if wait := time.Until(e.notBefore); wait > 0 {
		return nil, wait
	}

	if e.paused() {
		return nil, enforcerPoll
	}

	for _, groups := range e.policy.Rules.Applications {
		if len(e.due(groups)) > 0 {
			e.notBefore = time.Now().Add(gatherDelay)
			return groups, 0
		}
	}

	wait = enforcerPoll
	for _, at := range e.stored.Attempts {
		if left := at.Next.Sub(e.a.clock.now()); left > 0 {
			wait = min(wait, left)
		}
	}

	return nil, wait
}

// repair is the work on one resource.
type repair struct {
	collection, id  string
	apply           bool     // false for a service that at most needs a restart
	restarts        []string // services that depend on it, and its notifications
	action, handles string   // set for the action of a handler, as in wire.RuleGroup
	risky           *wire.Risky
	trial           *riskyCorrection // nil unless this repair or one beside it is risky
}

func (r repair) key() string { return journal.Key(r.collection, r.id) }

// listRepairs returns what is to be done now in an application, in order. A repair has the mark and the restarts of all
// applications that declare its resource.
func (e *enforcer) listRepairs(groups []wire.RuleGroup) []repair {
	e.mu.Lock()
	defer e.mu.Unlock()

	repairs := e.due(groups)
	byKey := map[string]*repair{}
	for i := range repairs {
		if repairs[i].action == "" {
			byKey[repairs[i].key()] = &repairs[i]
		}
	}

	for _, application := range e.policy.Rules.Applications {
		services := servicesOf(application)
		for _, g := range application {
			for _, id := range g.Resources {
				r := byKey[journal.Key(g.Collection, id)]
				if r == nil || g.Action != "" {
					continue
				}

				r.risky = cmp.Or(r.risky, g.Risky)
				if r.apply && g.Restarts {
					r.restarts = append(r.restarts, services...)
				}

				if r.apply {
					r.restarts = append(r.restarts, g.Notifies...)
				}
			}
		}
	}

	return repairs
}

func servicesOf(application []wire.RuleGroup) (services []string) {
	for _, g := range application {
		if g.Collection == servicesCollection && g.Action == "" {
			services = append(services, g.Resources...)
		}
	}

	return services
}

// due returns the repairs of an application without their restarts. What follows a resource in a transitional state
// waits for it, unless that is a service.
func (e *enforcer) due(groups []wire.RuleGroup) (out []repair) {
	restarts := false
	notified := map[string]bool{}
	for _, g := range groups {
		isService := g.Collection == servicesCollection
		for _, id := range g.Resources {
			r := repair{collection: g.Collection, id: id, risky: g.Risky}
			found := e.findings[r.key()]
			if found == foundTransition && !isService {
				return out
			}

			if time.Now().Before(e.obstacles[r.key()].until) {
				continue
			}

			if g.Action != "" {
				if (notified[g.Handles] || e.stored.Restarts[g.Handles].Due) && found != foundTransition &&
					!e.suspended(actionOf(g).subject()) {
					out = append(out, actionOf(g))
				}

				continue
			}

			r.apply = found == foundDrift && e.mayAttempt(r)
			for _, key := range g.Notifies {
				notified[key] = notified[key] || r.apply
			}

			restarts = restarts || (r.apply && g.Restarts)
			if r.apply || (isService && found != foundTransition && (restarts || e.stored.Restarts[id].Due) && !e.suspended(r)) {
				out = append(out, r)
			}
		}
	}

	return out
}

// mayAttempt reports whether the rule of a resource allows an attempt now. The caller holds mu.
func (e *enforcer) mayAttempt(r repair) bool {
	at := e.stored.Attempts[r.key()]
	return !at.exhausted(e.rules[r.key()].Attempts) && !e.a.clock.now().Before(at.Next) && !e.suspended(r)
}

// enforces reports whether the mode of a resource is enforce, and no waiver or question exempts it.
func (e *enforcer) enforces(r repair) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.rules[r.key()].Attempts > 0 && !e.suspended(r)
}

// begin stores an attempt and the restarts that it causes, so that both survive a crash. It returns nil if the attempt
// must not be made. Otherwise the caller passes the outcome to end.
func (e *enforcer) begin(r repair) (end func(changed bool, err error)) {
	e.mu.Lock()
	defer e.mu.Unlock()

	if e.paused() || !e.mayAttempt(r) {
		return nil
	}

	key := r.key()
	trial := ""
	if r.trial != nil {
		trial = r.trial.ID
	}

	previous := e.stored.Attempts[key]
	wait := min(e.rules[key].Wait<<min(previous.Count, 16), maxAttemptWait)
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

	cancelRestarts := func() {
		for _, service := range r.restarts {
			if old, ok := before[service]; ok {
				e.stored.Restarts[service] = old
			} else {
				delete(e.stored.Restarts, service)
			}
		}
	}

	if e.save() != nil {
		cancelRestarts()
		e.stored.Attempts[key] = previous
		e.notBefore = time.Now().Add(writeRetryMax)
		return nil
	}

	return func(changed bool, err error) {
		e.mu.Lock()
		defer e.mu.Unlock()

		at := attempts{Count: previous.Count + 1, Next: e.a.clock.now().Add(wait), Applied: err == nil, Trial: trial}
		if err != nil {
			at.Error = fmt.Sprintf("%.4000s", err)
		}

		if err != nil || !changed {
			cancelRestarts()
		}

		e.stored.Attempts[key] = at // the check that follows saves it, or the next attempt
		if err != nil {
			_ = e.save() // the count is on disk already
		}
	}
}

// restartDue reports whether a service is to be restarted now.
func (e *enforcer) restartDue(r repair) bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return r.collection == servicesCollection && e.stored.Restarts[r.id].Due && !e.paused() && !e.suspended(r)
}

// failedRestart returns when a service failed to restart after a correction, unless it has started since then.
func (e *enforcer) failedRestart(collection, id string) (at time.Time, failed bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	at = e.stored.Restarts[id].Failed
	return at, collection == servicesCollection && !at.IsZero()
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

// restarted records the outcome of a restart.
func (e *enforcer) restarted(service string, failed bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if failed {
		e.stored.Restarts[service] = restart{Trial: e.stored.Restarts[service].Trial, Failed: time.Now()}
	} else {
		delete(e.stored.Restarts, service)
	}

	_ = e.save() // a second restart does no harm
}
