package agent

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/sleep"
)

// Intervals of watching.
const (
	debounce       = 300 * time.Millisecond // from an event to its check, so that several events cause one check
	rewatchDelay   = 300 * time.Millisecond // from a change of the watched ids to a new Watch
	watchOverlap   = time.Second            // the old and the new Watch run together, so that no event is lost
	secondCheck    = 5 * time.Second        // repeats the check, in case a busy machine started the new Watch late
	alertInterval  = 5 * time.Second        // between two alerts of a resource that keeps changing,
	alertBurst     = 4                      // after this many without delay
	settleCheck    = 500 * time.Millisecond // between checks in a transitional state, whose end may cause no event;
	settleCheckMax = 10 * time.Second       // it grows to this while the state lasts
	checkTimeout   = time.Minute
	bootSettle     = 5 * time.Minute  // how long a program's check may fail while the machine boots or shuts down
	failureDelay   = 10 * time.Second // a check must fail for this long before it is reported
	checkRetry     = 30 * time.Second // after a check that keeps failing
	realertWithin  = time.Minute      // spreads the alerts after a restore, which come from all agents
	watchRetryMin  = time.Second      // before a failed Watch is restarted
	watchRetryMax  = 5 * time.Minute
	searchPause    = 50 * time.Millisecond // before a search for due checks, which goes through all resources
)

// watch checks the watched resources of one type for drift. Its checks run one at a time, but different types are
// checked concurrently, so that a slow package manager does not delay the checks of files.
type watch struct {
	a        *Agent
	c        resource.Type
	wake     chan struct{} // an earlier check was scheduled
	ids      chan struct{} // the watched ids changed
	mu       sync.Mutex
	due      map[string]time.Time
	held     map[string]int
	alerts   map[string]alertRate
	failures map[string]failure   // of the last check, by id
	settling map[string]time.Time // since when a resource differs in a transitional state
	times    map[string]changeTimes

	subscription subscription
}

// failure is an error of the checks of a resource.
type failure struct {
	text  string
	since time.Time // no check has succeeded since then
}

func newWatch(a *Agent, c resource.Type) *watch {
	return &watch{
		a:        a,
		c:        c,
		wake:     make(chan struct{}, 1),
		ids:      make(chan struct{}, 1),
		due:      map[string]time.Time{},
		held:     map[string]int{},
		alerts:   map[string]alertRate{},
		failures: map[string]failure{},
		settling: map[string]time.Time{},
		times:    map[string]changeTimes{},

		subscription: subscription{stop: func() {}, stopPrevious: func() {}},
	}
}

// scheduleCheck schedules a check of id after a delay, unless one is scheduled earlier.
func (w *watch) scheduleCheck(id string, after time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()

	at := time.Now().Add(after)
	if old, ok := w.due[id]; ok && !at.Before(old) {
		return
	}

	w.due[id] = at
	sleep.Wake(w.wake)
}

func (w *watch) scheduleChecks(ids []string, after time.Duration) {
	for _, id := range ids {
		w.scheduleCheck(id, after)
	}
}

// hold suspends the checks of id until release was called as often.
func (w *watch) hold(id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.held[id]++
}

// release ends one hold. After the last one, the resource is checked immediately if check is set, it has reported
// drift, or a check became due during the hold. Otherwise it is checked at its regular interval.
func (w *watch) release(id string, check bool) {
	// A new desired state may end drift without changing the machine.
	check = check || w.a.journal.LastAlert(w.c.Name(), id) != ""
	w.mu.Lock()
	defer w.mu.Unlock()

	w.held[id]--
	if w.held[id] > 0 {
		return
	}

	delete(w.held, id)
	w.times[id] = changeTimes{known: time.Now()}
	if due, ok := w.due[id]; check || (ok && !due.After(time.Now())) { // events during the hold count, too
		delete(w.alerts, id) // repairs by orders do not count against the rate limit
		w.due[id] = time.Now()
	} else if _, scheduled := w.c.(resource.Scheduler); !ok || scheduled { // its interval may have changed
		w.due[id] = time.Now().Add(w.nextCheck(id))
	} else {
		return // the schedule stays as it is
	}

	sleep.Wake(w.wake)
}

// nextCheck returns the time until the next regular check of a resource.
func (w *watch) nextCheck(id string) time.Duration {
	s, ok := w.c.(resource.Scheduler)
	if !ok {
		return jitterInterval(w.a.interval)
	}

	interval, _ := s.Schedule(w.a.store.want(w.c.Name(), id))
	return interval - rand.N(interval/4+1)
}

// checker returns the caller for a drift check. If the resource type schedules its own checks, they may take long, so
// they get more time and are interrupted when the agent stops.
func (w *watch) checker(want json.RawMessage) caller {
	call := caller{log: w.a.log, c: w.c, limit: checkTimeout}
	if s, ok := w.c.(resource.Scheduler); ok {
		_, timeout := s.Schedule(want)
		call.limit = checkTimeout + timeout
		call.interruptible = true
	}

	return call
}

// idsChanged tells the watcher to read the ids from the store again.
func (w *watch) idsChanged() { sleep.Wake(w.ids) }

// run checks every watched resource once, and then whenever an event or its timer makes it due, until ctx ends.
func (w *watch) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()

	wg.Go(func() { w.runWatcher(ctx) })
	for _, id := range w.a.store.list(w.c.Name()) {
		w.scheduleCheck(id, 0)
	}

	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		ids, wait := w.listDue()
		for _, id := range ids {
			if ctx.Err() == nil && w.take(id) {
				w.check(ctx, id)
			}
		}

		timer.Reset(wait)
		select {
		case <-ctx.Done():
		case <-w.wake:
		case <-timer.C:
		}

		// listDue scans all resources, so don't call it for every event of a burst.
		if !sleep.For(ctx, searchPause) {
			return
		}
	}
}

// listDue returns the resources that are due, the earliest first, and the time until another one is.
func (w *watch) listDue() (ids []string, wait time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()

	now := time.Now()
	wait = time.Hour
	for id, at := range w.due {
		if at.After(now) {
			wait = min(wait, at.Sub(now))
		} else if w.held[id] == 0 {
			ids = append(ids, id)
		}
	}

	if len(ids) > 0 {
		wait = 0 // their checks take time
	}

	slices.SortFunc(ids, func(a, b string) int { return w.due[a].Compare(w.due[b]) })
	return ids, wait
}

// take removes a resource from the schedule. It returns false if its checks are on hold.
func (w *watch) take(id string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()

	if w.held[id] > 0 {
		return false
	}

	delete(w.due, id)
	return true
}

// check compares one resource with its desired state, raises an alert if the outcome has changed, and schedules the
// next check. It tells the enforcer what it found, so that drift can be corrected.
//
// A check that keeps failing for failureDelay is reported like drift, with the error as the observed state, but is not
// corrected. A resource type that is unavailable on this machine is not reported.
func (w *watch) check(ctx context.Context, id string) {
	unlock, err := w.a.locks.Acquire(ctx, journal.Key(w.c.Name(), id))
	if err != nil {
		return
	}

	defer unlock()

	found := foundNothing
	defer func() { w.a.enforcer.recordFinding(journal.Key(w.c.Name(), id), found) }()

	x, ok := w.a.store.get(w.c.Name(), id)
	if !ok {
		w.forget(id)
		return
	}

	w.updateTimes(id, (*changeTimes).beginCheck)
	call := w.checker(x.Want)
	wasBooting := w.waitsForBoot(ctx)
	d, err := w.compare(ctx, call, x)
	if call.interruptible && ctx.Err() != nil {
		return // the agent's stop cut the check short, so its result means nothing
	}

	// A restart or a handler that failed after a correction also counts as drift.
	w.a.addFailedRestart(ctx, call, id, &d)
	w.a.enforcer.addFailedActions(w.c.Name(), id, &d)
	next := w.nextCheck(id)
	gracePeriod := w.recordFailure(id, err)
	if err != nil {
		// Retry a failed check soon. An interruptible check is a slow one with a schedule of its own, which it keeps.
		if !call.interruptible {
			next = min(jitter(2*checkRetry), w.a.interval)
		}

		switch {
		case errors.Is(err, resource.ErrUnavailable):
			w.scheduleCheck(id, next)
			return
		case gracePeriod > 0:
			w.scheduleCheck(id, min(gracePeriod, next))
			return
		}

		d = resource.Diff{}
		d.Add("error", "", err.Error())
	}

	// A boot may have ended during the check, and a shutdown may have started.
	if !d.Empty() && (wasBooting || w.waitsForBoot(ctx)) {
		d.Settle = max(d.Settle, bootSettle)
	}

	// A resource that is still changing, such as a service that is starting, has not drifted yet.
	if w.waitsToSettle(id, d) {
		found = foundTransition
		return
	}

	if err == nil && !d.Empty() {
		found = foundDrift
	}

	// The enforcer doesn't learn about this drift, because a restart won't help a service whose database is down.
	w.a.addHealth(x, &d)

	if e, ok := w.c.(resource.Explainer); ok && !d.Empty() && !w.a.isOffLimits(w.c, x.Want) {
		resource.Explain(ctx, e, id, x.Want, d.Observed)
	}

	// If the alert cannot be journaled, heartbeats report the problem, and a broken journal stops the agent.
	if err := w.a.stopIfBroken(w.a.problems.record(journal.Key(w.c.Name(), id), w.report(ctx, x, d))); err != nil {
		w.a.log.Warn("drift could not be reported", "collection", w.c.Name(), "resource", id, "error", err)
		next = min(jitter(2*checkRetry), w.a.interval)
		found = foundNothing // drift is corrected only after it has been journaled
	}

	w.scheduleCheck(id, next)
}

// compare returns how a resource differs from its expectation. A resource that must not be inspected is reported as
// one that cannot be checked, so that an observed host doesn't seem to be in sync.
func (w *watch) compare(ctx context.Context, call caller, x expectation) (d resource.Diff, err error) {
	switch {
	case w.a.isOffLimits(w.c, x.Want):
		d.Add("error", "", errNotRun.Error())
		return d, nil
	case w.a.hasPassedGuard(x.Type, x.Resource):
		return d, nil
	}

	return call.check(ctx, x.Resource, x.Want)
}

// waitsForBoot reports whether the resource type's checks may fail only because the machine is booting or shutting
// down. That concerns commands and plugins, whose programs may need any service.
func (w *watch) waitsForBoot(ctx context.Context) bool {
	name := w.c.Name()
	observer, ok := w.a.types.Get(servicesType).(resource.BootObserver)
	if !ok || (name != resourcetype.Commands && !strings.HasPrefix(name, resourcetype.PluginPrefix)) {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	return observer.IsBootingOrStopping(ctx)
}

// waitsToSettle reports whether a resource is in a transitional state that has not lasted long enough to count as
// drift. While the state lasts, it schedules the next check. Moving from one transitional state to another does not
// reset the timer, so a crash loop is reported eventually.
func (w *watch) waitsToSettle(id string, d resource.Diff) bool {
	w.mu.Lock()
	if d.Empty() || d.Settle == 0 {
		delete(w.settling, id)
		w.mu.Unlock()
		return false
	}

	if _, ok := w.settling[id]; !ok {
		w.settling[id] = time.Now()
	}

	lasted := time.Since(w.settling[id])
	w.mu.Unlock()
	w.scheduleCheck(id, min(max(settleCheck, lasted/10), settleCheckMax))
	return lasted < d.Settle
}

// recordFailure records the error of a check, or nil, and logs it once per text. It returns how much longer the checks
// must fail before the error is reported.
func (w *watch) recordFailure(id string, err error) (wait time.Duration) {
	w.mu.Lock()
	defer w.mu.Unlock()

	if err == nil {
		delete(w.failures, id)
		return 0
	}

	last, again := w.failures[id]
	now := failure{text: err.Error(), since: time.Now()}
	if again {
		now.since = last.since
	}

	w.failures[id] = now
	if now.text != last.text && !errors.Is(err, resource.ErrUnavailable) {
		w.a.log.Warn("a watched resource could not be checked", "collection", w.c.Name(),
			"resource", id, "error", loggable(err))
	}

	return failureDelay - time.Since(now.since)
}

func (w *watch) forget(id string) {
	w.mu.Lock()
	defer w.mu.Unlock()

	delete(w.due, id)
	delete(w.alerts, id)
	delete(w.times, id)
	delete(w.failures, id)
	delete(w.settling, id)
}

// report journals an alert if a resource has drifted, has drifted differently than last reported, or is compliant
// again. d is the result of its check. Alerts are compared by a digest that the journal keeps, so the same drift is
// reported once, even across restarts.
//
// If the resource has exceeded its rate limit, report schedules another check instead, so that the final state is still
// reported.
func (w *watch) report(ctx context.Context, x expectation, d resource.Diff) error {
	lastDigest := w.a.journal.LastAlert(x.Type, x.Resource)
	alert := wire.Alert{
		Agent:     w.a.identity.Agent,
		Type:      x.Type,
		Resource:  x.Resource,
		Origin:    x.Origin,
		Compliant: d.Empty(),
		At:        time.Now().UTC(),
	}

	w.a.enforcer.annotate(&alert)

	// The empty digest stands for a resource without drift.
	digest := ""
	if d.Empty() {
		if lastDigest == "" {
			w.updateTimes(x.Resource, (*changeTimes).reported)
			return nil
		}
	} else {
		var err error
		if alert.Expected, err = json.Marshal(d.Expected); err != nil {
			return fmt.Errorf("encode the expected state: %w", err)
		}

		observed := resource.State{}
		maps.Copy(observed, d.Context)
		maps.Copy(observed, d.Observed)
		if alert.Observed, err = json.Marshal(observed); err != nil {
			return fmt.Errorf("encode the observed state: %w", err)
		}

		// The orchestrator deletes drift with its application, so an application that takes a resource over reports again.
		rest := fmt.Append(nil, alert.Correction, x.Origin.Application)
		sum := sha256.Sum256(slices.Concat(alert.Expected, []byte{0}, alert.Observed, rest))
		digest = hex.EncodeToString(sum[:16])
		if digest == lastDigest && alert.EditNote == "" {
			w.updateTimes(x.Resource, (*changeTimes).reported)
			return nil
		}
	}

	if wait := w.alertDelay(x.Resource); wait > 0 {
		w.scheduleCheck(x.Resource, wait)
		return nil
	}

	if !alert.Compliant {
		alert.Cause = w.likelyCause(ctx, x.Resource, d.Subject) // not part of the digest
	}

	if _, err := w.a.journal.Alert(alert, digest); err != nil {
		return fmt.Errorf("journal an alert: %w", err)
	}

	// Count the alert against the resource's rate limit.
	w.mu.Lock()
	w.alerts[x.Resource] = alertRate{level: w.alerts[x.Resource].now() + 1, at: time.Now()}
	w.mu.Unlock()
	w.updateTimes(x.Resource, (*changeTimes).reported)
	sleep.Wake(w.a.outbox.wake)
	w.a.log.Info("a watched resource changed", "collection", x.Type,
		"resource", x.Resource, "compliant", alert.Compliant)
	return nil
}

// alertRate is a leaky bucket that limits the alerts of one resource.
type alertRate struct {
	level float64 // at the time at
	at    time.Time
}

func (p alertRate) now() float64 {
	return max(0, p.level-time.Since(p.at).Seconds()/alertInterval.Seconds())
}

// alertDelay returns how long the next alert of a resource must wait.
func (w *watch) alertDelay(id string) time.Duration {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Duration((w.alerts[id].now() - (alertBurst - 1)) * float64(alertInterval))
}

// runWatcher subscribes to the resource type's change events for the watched ids until ctx ends. It does nothing for a
// resource type without events.
//
// When the ids change, it starts a new subscription and keeps the old one for watchOverlap, so that no event is lost.
// Newly watched ids are then checked, because they may have changed before the subscription started.
func (w *watch) runWatcher(ctx context.Context) {
	watcher, ok := w.c.(resource.Watcher)
	if !ok {
		return
	}

	defer w.unsubscribe()
	for {
		if fresh, stopPrevious := w.resubscribe(ctx, watcher); stopPrevious != nil {
			if !sleep.For(ctx, watchOverlap) {
				return
			}

			stopPrevious()
			w.scheduleChecks(fresh, 0)

			// Check again later, in case a busy machine started the subscription late. This is harmless after ctx has ended.
			time.AfterFunc(secondCheck, func() { w.scheduleChecks(fresh, 0) })
		}

		select {
		case <-ctx.Done():
			return
		case <-w.ids:
		}

		// An order changes many ids in a row, so wait for more before subscribing again.
		if !sleep.For(ctx, rewatchDelay) {
			return
		}
	}
}

// subscription is the running Watch of a resource type. The stop functions may be called more than once.
type subscription struct {
	mu           sync.Mutex
	ids          []string
	stop         func()
	stopPrevious func() // of the Watch that may still overlap with it
}

// resubscribe starts a new Watch if the ids to watch have changed. It then returns the ids that are new, and a function
// that stops the previous Watch. Otherwise it returns nil for both.
func (w *watch) resubscribe(ctx context.Context, watcher resource.Watcher) (fresh []string, stopPrevious func()) {
	s := &w.subscription
	s.mu.Lock()
	defer s.mu.Unlock()

	ids := slices.DeleteFunc(w.a.store.list(w.c.Name()), func(id string) bool {
		return w.a.isOffLimits(w.c, w.a.store.want(w.c.Name(), id))
	})
	if slices.Equal(ids, s.ids) {
		return nil, nil
	}

	fresh = difference(ids, s.ids)
	s.ids = ids
	s.stopPrevious = s.stop
	s.stop = w.startWatcher(ctx, watcher, ids)
	return fresh, s.stopPrevious
}

// unsubscribe stops every Watch of the resource type, and waits until they have returned.
func (w *watch) unsubscribe() {
	s := &w.subscription
	s.mu.Lock()
	defer s.mu.Unlock()

	s.ids = nil
	s.stopPrevious()
	s.stop()
}

// startWatcher runs the resource type's Watch for ids in the background, and returns a function that stops it and
// waits. If Watch fails, it is restarted with backoff, and all ids are checked because events may have been missed.
func (w *watch) startWatcher(ctx context.Context, watcher resource.Watcher, ids []string) (stop func()) {
	if len(ids) == 0 {
		return func() {}
	}

	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		for wait := watchRetryMin; ; wait = min(2*wait, watchRetryMax) {
			start := time.Now()
			err := w.watchOnce(ctx, watcher, ids)
			if ctx.Err() != nil || errors.Is(err, resource.ErrUnavailable) {
				return
			}

			// A Watch that worked for a long time resets the backoff.
			if time.Since(start) > watchRetryMax {
				wait = watchRetryMin
			}

			w.a.log.Warn("the event source of a collection failed; resources are still checked by timer",
				"collection", w.c.Name(), "error", loggable(err), "retryIn", wait)
			if !sleep.For(ctx, jitter(wait)) {
				return
			}

			w.scheduleChecks(ids, watchOverlap)
		}
	})

	return func() {
		cancel()
		wg.Wait()
	}
}

func (w *watch) watchOnce(ctx context.Context, watcher resource.Watcher, ids []string) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("a bug in the agent's collection %s: %v", w.c.Name(), p)
		}
	}()
	return watcher.Watch(ctx, ids, w.onEvent)
}

// jitterInterval returns a random duration between about 3/4 and 5/4 of d. It ends at a multiple of d/20, so that an
// idle agent wakes once for many checks.
func jitterInterval(d time.Duration) time.Duration {
	now := time.Now()
	return now.Add(d*3/4 + rand.N(d/2+1)).Round(d / 20).Sub(now)
}

// difference returns the elements of a that are not in b. Both are sorted.
func difference(a, b []string) []string {
	var out []string
	for _, x := range a {
		if _, found := slices.BinarySearch(b, x); !found {
			out = append(out, x)
		}
	}

	return out
}
