package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/sleep"
)

// publisher sends signed messages to the orchestrator. Publish returns nil once the broker has confirmed the
// message.
type publisher interface {
	Publish(ctx context.Context, kind wire.Kind, envelope []byte) error
}

// Intervals of reports.
const (
	resendMin      = 5 * time.Second // first delay before an unconfirmed message is sent again
	resendMax      = 2 * time.Minute
	publishTimeout = 30 * time.Second
	byeTimeout     = 3 * time.Second // for the last heartbeat, which delays the stop
)

// outbox sends the outstanding messages of the journal and repeats them until they are confirmed.
type outbox struct {
	agent *Agent
	wake  chan struct{}

	mu       sync.Mutex
	attempts map[uint64]attempt
	withheld bool              // a message waits for the receipt of an earlier alert
	resend   []wire.Result     // confirmed results whose order was delivered again
	progress *wire.Result      // of the running order, not sent yet
	request  *wire.Fetch       // not sent yet
	resync   *wire.SyncRequest // the newest unanswered sync request
}

type attempt struct {
	count int
	next  time.Time
}

func newOutbox(a *Agent) *outbox {
	return &outbox{agent: a, wake: make(chan struct{}, 1), attempts: map[uint64]attempt{}}
}

// confirm handles a receipt.
func (o *outbox) confirm(sequences []uint64) error {
	if err := o.agent.journal.Receipt(sequences); err != nil {
		return fmt.Errorf("journal a receipt: %w", err)
	}

	o.agent.deleteHistory()

	o.mu.Lock()
	defer o.mu.Unlock()

	for _, s := range sequences {
		delete(o.attempts, s)
	}

	if o.withheld {
		sleep.Wake(o.wake)
	}

	return nil
}

// resendOrder schedules the result of a finished order to be sent again immediately, even if it was confirmed before.
func (o *outbox) resendOrder(order string) {
	r := o.agent.journal.Result(order)
	if r == nil {
		return
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	if _, open := o.attempts[r.Sequence]; open {
		o.attempts[r.Sequence] = attempt{}
	} else {
		o.resend = append(o.resend, *r)
	}

	sleep.Wake(o.wake)
}

// setProgress queues a progress report for the running order, replacing one that has not been sent. nil discards it.
func (o *outbox) setProgress(r *wire.Result) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.progress = r
	sleep.Wake(o.wake)
}

// fetch queues one request for contents. The request may be lost, so the caller repeats it until they have arrived.
func (o *outbox) fetch(f wire.Fetch) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.request = &f
	sleep.Wake(o.wake)
}

// takeNotices returns and clears the progress and the request, if there are any.
func (o *outbox) takeNotices() (*wire.Result, *wire.Fetch) {
	o.mu.Lock()
	defer o.mu.Unlock()

	r := o.progress
	f := o.request
	o.progress = nil
	o.request = nil
	return r, f
}

// requestSyncState makes the agent send its sync state once. The orchestrator repeats a request whose response
// was lost.
func (o *outbox) requestSyncState(r wire.SyncRequest) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.resync = &r
	sleep.Wake(o.wake)
}

// takeResync returns and clears the unanswered sync request, if there is one.
func (o *outbox) takeResync() *wire.SyncRequest {
	o.mu.Lock()
	defer o.mu.Unlock()

	r := o.resync
	o.resync = nil
	return r
}

// takeDue returns the results and drift alerts to send to the orchestrator now, and schedules their next attempt with
// exponential backoff. Unconfirmed messages come first, by sequence, followed by confirmed results that resendOrder
// asked to repeat. next is the time of the earliest scheduled attempt, or zero if there is none.
func (o *outbox) takeDue(now time.Time) (due []journal.Message, next time.Time) {
	o.mu.Lock()
	defer o.mu.Unlock()

	// The map of attempts is rebuilt, which drops the entries of messages that have been confirmed.
	unconfirmed := o.agent.journal.Outstanding()
	attempts := make(map[uint64]attempt, len(unconfirmed))
	alerted := map[string]bool{}
	o.withheld = false
	for _, m := range unconfirmed {
		// Send a resource's alerts one at a time, because the orchestrator ignores an alert that a later one has overtaken.
		if m.Alert != nil {
			key := journal.Key(m.Alert.Type, m.Alert.Resource)
			if alerted[key] {
				o.withheld = true // makes the next receipt wake the sender
				continue
			}

			alerted[key] = true
		}

		// The orchestrator judges a host when its result arrives, so it must have the drift that the order has left.
		if m.Result != nil && len(alerted) > 0 {
			o.withheld = true
			continue
		}

		at := o.attempts[m.Sequence()]
		if !at.next.After(now) {
			due = append(due, m)
			wait := min(resendMin<<min(at.count, 6), resendMax)
			at = attempt{count: at.count + 1, next: now.Add(jitter(wait))}
		}

		attempts[m.Sequence()] = at
		if next.IsZero() || at.next.Before(next) {
			next = at.next
		}
	}

	o.attempts = attempts
	for _, r := range o.resend {
		if !slices.ContainsFunc(unconfirmed, func(m journal.Message) bool { return m.Sequence() == r.Sequence }) {
			due = append(due, journal.Message{Result: &r})
		}
	}

	o.resend = nil
	return due, next
}

// resetAttempts makes every outstanding message due, for a new connection.
func (o *outbox) resetAttempts() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.attempts = map[uint64]attempt{}
}

// Report sends heartbeats, replies, alerts and responses over one connection until ctx ends or the connection
// fails. When ctx ends, it sends a last heartbeat that the agent is leaving.
func (a *Agent) Report(ctx context.Context, l publisher) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var wg sync.WaitGroup
	wg.Go(func() { cancel(a.sendHeartbeats(ctx, l)) })
	wg.Go(func() { cancel(a.sendPending(ctx, l)) })
	wg.Go(func() { cancel(a.sendExecutions(ctx, l)) })
	if a.inventory != nil {
		wg.Go(func() { cancel(a.sendDocuments(ctx, l)) })
	}

	wg.Wait()
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}

	return nil
}

// sendPending sends results, alerts, responses and requests for contents over one connection, until ctx ends or
// publishing fails. Journaled messages are repeated with backoff until the orchestrator confirms them.
func (a *Agent) sendPending(ctx context.Context, l publisher) error {
	// The previous connection may have lost messages, so don't wait for their backoff.
	a.outbox.resetAttempts()

	for {
		if err := a.sendUnjournaled(ctx, l); err != nil {
			return err
		}

		due, next := a.outbox.takeDue(time.Now())
		for _, m := range due {
			if err := a.sendMessage(ctx, l, m); err != nil {
				a.outbox.resetAttempts()
				return err
			}
		}

		if len(due) > 0 {
			continue // more may have become due while these were sent
		}

		if err := a.outbox.waitUntil(ctx, next); err != nil {
			return err
		}
	}
}

// sendUnjournaled sends the waiting messages that get no receipt: the sync state, responses to queries, the request for
// contents, and the progress of the running order.
func (a *Agent) sendUnjournaled(ctx context.Context, l publisher) error {
	if r := a.outbox.takeResync(); r != nil {
		if err := a.sendSyncState(ctx, l, *r); err != nil {
			return err
		}
	}

	if err := a.queries.sendAnswers(ctx, l); err != nil {
		return err
	}

	progress, request := a.outbox.takeNotices()
	if request != nil {
		if err := a.send(ctx, l, wire.KindFetch, request); err != nil {
			return err
		}
	}

	if progress != nil {
		return a.send(ctx, l, wire.KindResult, progress)
	}

	return nil
}

// waitUntil blocks until next, or until there is something new to send. A zero next waits for resendMax. It returns an
// error if ctx ends.
func (o *outbox) waitUntil(ctx context.Context, next time.Time) error {
	if next.IsZero() {
		next = time.Now().Add(resendMax)
	}

	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-o.wake:
	case <-time.After(time.Until(next)):
	}

	return nil
}

// sendSyncState sends which orders the agent has accepted and finished.
func (a *Agent) sendSyncState(ctx context.Context, l publisher, r wire.SyncRequest) error {
	s := a.journal.SyncState(r.Above)
	s.Agent = a.identity.Agent
	s.Epoch = r.Epoch
	if s.Highest != r.Above {
		s.Resources = a.managedResources()
	}

	return a.send(ctx, l, wire.KindSyncState, s)
}

// managedResources returns the resources that the agent has applied and not released, or is about to apply, as far as
// they fit a sync state.
func (a *Agent) managedResources() (resources []wire.ManagedResource) {
	// Read the orders first, so that one which ends in between is found in the store.
	all := a.upcomingResources()
	all = append(all, a.store.applied()...)
	slices.SortStableFunc(all, compareExpectations)
	all = slices.CompactFunc(all, func(x, y expectation) bool { return compareExpectations(x, y) == 0 })

	size := 0
	for _, x := range all {
		r := wire.ManagedResource{Type: x.Type, Resource: x.Resource, Origin: x.Origin}
		size += r.Size()
		if size > wire.MaxResourceBytes {
			a.log.Warn("too many resources to report after a restore", "omitted", len(all)-len(resources))
			break
		}

		resources = append(resources, r)
	}

	return resources
}

// upcomingResources returns the resources that unfinished orders may apply, without their desired states.
func (a *Agent) upcomingResources() (resources []expectation) {
	for _, order := range a.journal.Unfinished() {
		// An order that lacks a catalog runs only if the cluster still has that, and so knows its resources.
		steps, _, err := a.readCatalogs(order.Catalogs)
		if err != nil || order.Mode == wire.ModeObserved {
			continue
		}

		for _, s := range steps {
			if s.Verb == wire.VerbApply && s.KeepsResource() && s.Fail == "" {
				resources = append(resources, expectation{Type: s.Type, Resource: s.Resource, Origin: s.Origin})
			}
		}
	}

	return resources
}

// sendMessage sends a result or an alert.
func (a *Agent) sendMessage(ctx context.Context, l publisher, m journal.Message) error {
	if m.Alert != nil {
		return a.send(ctx, l, wire.KindAlert, m.Alert)
	}

	return a.send(ctx, l, wire.KindResult, m.Result)
}

// send seals and publishes a message. One that cannot be sealed is logged and skipped.
func (a *Agent) send(ctx context.Context, l publisher, kind wire.Kind, body any) error {
	envelope, err := a.keys.seal(kind, body)
	if err != nil {
		a.log.Error("a message cannot be sealed", "kind", kind, "error", err)
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, publishTimeout)
	defer cancel()
	if err := l.Publish(ctx, kind, envelope); err != nil {
		return fmt.Errorf("publish a %s: %w", kind, err)
	}

	return nil
}

// sendHeartbeats sends a heartbeat immediately and then at regular intervals, until ctx ends or publishing fails. A
// change of the pause or of the keys brings the next heartbeat forward. If ctx is canceled without a cause, as in an
// orderly stop, a last heartbeat announces that the agent is leaving.
func (a *Agent) sendHeartbeats(ctx context.Context, l publisher) error {
	// A random first interval spreads the heartbeats of agents that connect together.
	timer := time.NewTimer(rand.N(a.heartbeat))
	defer timer.Stop()

	connected := time.Now()

	// The last heartbeat is deferred, so that it is also sent if the stop interrupts a regular one. It is best effort.
	defer func() {
		if errors.Is(context.Cause(ctx), context.Canceled) {
			_ = a.sendPresence(context.WithoutCancel(ctx), l, connected, true)
		}
	}()

	// The host may have been paused while the agent was offline, so drift corrections wait for the current policy.
	a.enforcer.awaitPolicy(connected)
	if err := a.sendPresence(ctx, l, connected, false); err != nil {
		return err
	}

	if a.connected != nil {
		a.connected(true)
		defer a.connected(false)
	}

	for {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-a.enforcer.pauseChanged:
			timer.Reset(min(time.Second, a.heartbeat)) // not immediately, because heartbeats are rate limited
		case <-a.keys.changed:
			timer.Reset(min(time.Second, a.heartbeat))
		case <-timer.C:
			timer.Reset(a.heartbeat)
			if err := a.sendPresence(ctx, l, connected, false); err != nil {
				return err
			}
		}
	}
}

// sendPresence publishes one heartbeat with the agent's current status. Heartbeats are signed but not encrypted.
// connected is the time at which this connection was made, and identifies it. bye announces that the agent is stopping.
func (a *Agent) sendPresence(ctx context.Context, l publisher, connected time.Time, bye bool) error {
	p := wire.Presence{
		Agent:     a.identity.Agent,
		Version:   a.version,
		Schema:    a.schema,
		Started:   a.started,
		Stopping:  bye,
		Journal:   a.journal.ID(),
		Connected: connected,
		Age:       time.Since(connected),
		Problem:   cmp.Or(a.problems.current(), a.enforcer.problem()),
		Dropping:  a.checkDropping(),
		Policy:    a.enforcer.status(),
		Keys:      a.keys.status(),
		Addresses: a.addresses.Load().Digest(),
		Position:  a.journal.Position(),
	}

	if a.inventory != nil {
		p.Inventory = a.inventory.Digests()
	}

	envelope, err := a.keys.current().Sign(wire.KindPresence, p)
	if err != nil {
		return fmt.Errorf("sign a heartbeat: %w", err)
	}

	// The timeout is long, because a broker that confirms late is busy, and reconnecting would only add to its work. A
	// dead broker is detected through AMQP's own heartbeats. Only the last heartbeat is hurried, because it delays the
	// stop.
	timeout := publishTimeout
	if bye {
		timeout = byeTimeout
	}

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := l.Publish(ctx, wire.KindPresence, envelope); err != nil {
		return fmt.Errorf("publish a heartbeat: %w", err)
	}

	return nil
}

// jitter returns a random duration between d/2 and d.
func jitter(d time.Duration) time.Duration {
	if d <= 1 {
		return d
	}

	return d/2 + rand.N(d/2)
}
