package dispatch

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// attempt is the retry state of a message that is repeated until it is answered. It is not stored, so a new leader
// publishes everything immediately.
type attempt struct {
	next   time.Time
	wait   time.Duration
	cancel bool // the cancellation was published
}

// outbox creates orders for open changes and publishes them until they are answered.
type outbox struct {
	d           *Dispatcher
	attempts    map[string]*attempt  // by order id
	outOfSync   map[string]*attempt  // by id of an agent that has not reported its sync state
	nextSync    time.Time            // no request to them is due before
	retryHostAt map[string]time.Time // hosts whose order could not be created
	slots       chan struct{}        // limits how many messages are published at once
	wg          sync.WaitGroup

	mu       sync.Mutex
	inFlight map[string]bool // ids of the messages that are being published
}

func newOutbox(d *Dispatcher) *outbox {
	return &outbox{
		d:           d,
		attempts:    map[string]*attempt{},
		outOfSync:   map[string]*attempt{},
		retryHostAt: map[string]time.Time{},
		slots:       make(chan struct{}, maxPublishing),
		inFlight:    map[string]bool{},
	}
}

// hostsPerCommit is the number of orders that are created, or results that are recorded, in one commit.
const hostsPerCommit = 32

// runOutbox turns open changes into orders and publishes them until they are answered. It returns when ctx ends.
//
// Each round first commits an order for every host that needs one. It then publishes the open orders whose retry time
// has come, and waits until the state changes, the next retry is due, or wakeOutbox is called. Only committed orders
// are published, so neither a lost message nor a new leader can lose work.
func (d *Dispatcher) runOutbox(ctx context.Context) error {
	o := newOutbox(d)
	defer o.wg.Wait()

	// After a restore, agents must first report which orders they already have.
	o.findOutOfSync()
	for {
		ws := state.NewWatchSet()
		start := time.Now()
		view := d.cfg.Store.Local().Watched(ws)

		// Skip the hosts whose order recently could not be created.
		hosts := slices.DeleteFunc(d.hostsWithoutOrder(view), func(h string) bool {
			return time.Now().Before(o.retryHostAt[h])
		})
		elapsed := time.Since(start)

		delay := d.cfg.MaxBackoff
		wrote, err := o.createOrders(ctx, hosts)
		if err != nil {
			if ctx.Err() != nil {
				return nil // the dispatcher is stopping
			}

			d.log.Warn("orders not created yet", "error", err)
			delay = d.cfg.MinBackoff
		}

		if wrote {
			continue // start over with a view that has the new orders
		}

		next := time.Now().Add(delay)
		next = earliest(next, o.sendDue(ctx, view))
		if err := d.waitForWork(ctx, ws, next); err != nil {
			return nil // the dispatcher is stopping
		}

		// A steady stream of changes must not keep this loop busy, so pause in proportion to the cost of the search.
		throttle(ctx, min(pauseFactor*elapsed, maxPause))
	}
}

func earliest(a, b time.Time) time.Time {
	if b.Before(a) {
		return b
	}

	return a
}

const (
	// pauseFactor scales the pause after a round of the outbox, relative to the time spent searching the open changes.
	// With thousands of open changes, this keeps a steady stream of commits from occupying a processor.
	pauseFactor = 10
	maxPause    = time.Second
)

// throttle pauses a loop, unless the pause is so short that a timer would only add latency.
func throttle(ctx context.Context, pause time.Duration) {
	if pause >= 2*time.Millisecond {
		sleep.For(ctx, pause)
	}
}

// waitForWork blocks until something in ws changes, wakeOutbox is called, or the time next is reached. It returns an
// error only if ctx has ended.
func (d *Dispatcher) waitForWork(ctx context.Context, ws *state.WatchSet, next time.Time) error {
	wctx, cancel := context.WithDeadline(ctx, next)
	defer cancel()

	changed := make(chan struct{})
	go func() {
		_ = ws.Wait(wctx)
		close(changed)
	}()

	select {
	case <-changed:
	case <-d.wake:
	}

	cancel()
	<-changed
	return ctx.Err()
}

// hostsWithoutOrder returns the ids of the hosts that have an open change and whose agent is ready for its next order.
// Either list can be very long, so it scans the agents or the open changes, whichever are fewer.
func (d *Dispatcher) hostsWithoutOrder(r *state.View) []string {
	var hosts []string
	if fewerAgentsThanChanges(r) {
		for _, id := range state.Keys[model.Agent](r, model.AllAgents) {
			r.Guard().Visit("find next order", id, func() {
				a, ok := state.Get[model.Agent](r, id)
				if ok && len(state.List[model.Change](r, model.OpenChangesOf(a.HostID))) > 0 && d.isReadyForOrder(r, a) {
					hosts = append(hosts, a.HostID)
				}
			})
		}

		return hosts
	}

	seen := map[string]bool{}
	for _, c := range state.List[model.Change](r, model.OpenChanges) {
		// A host can have several open changes, but gets one order at a time.
		if seen[c.HostID] {
			continue
		}

		seen[c.HostID] = true
		r.Guard().Visit("find next order", c.HostID, func() {
			if a, ok := state.Find[model.Agent](r, model.AgentOfHost(c.HostID)); ok && d.isReadyForOrder(r, a) {
				hosts = append(hosts, c.HostID)
			}
		})
	}

	return hosts
}

// fewerAgentsThanChanges estimates whether there are fewer agents than open changes. It counts both only up to a
// growing bound, so its cost depends on the smaller number.
func fewerAgentsThanChanges(r *state.View) bool {
	for n := 16; state.Exceeds[model.Change](r, model.OpenChanges, n); n *= 4 {
		if !state.Exceeds[model.Agent](r, model.AllAgents, n) {
			return true
		}
	}

	return false
}

// isReadyForOrder reports whether an agent is in sync, has no open order, is not copied, and may get its next change.
func (d *Dispatcher) isReadyForOrder(r state.Reader, a *model.Agent) bool {
	_, out := state.Find[model.Order](r, model.OpenOrderOf(a.HostID))
	return !out && agents.AgentInSync(r, a.ID) && !d.isCopied(r, a.ID) && agents.MaySend(r, a)
}

// isCopied reports whether two machines are known or suspected to run the same agent. Such an agent gets no orders.
func (d *Dispatcher) isCopied(r state.Reader, agentID string) bool {
	return agents.IsCopied(r, agentID) || d.presence.mayBeCopied(agentID)
}

// createOrders commits the next order for each of the hosts, in batches, and reports whether it created any. An order
// tells a host's agent to carry out its next change, and is stored before it is sent. If a batch fails, its hosts are
// tried one by one, so that one failing host does not block the others. A host that still fails is skipped for
// MaxBackoff, and its error is joined into failed. An error that would affect every host, such as a lost leadership,
// ends the call.
func (o *outbox) createOrders(ctx context.Context, hosts []string) (wrote bool, failed error) {
	for batch := range slices.Chunk(hosts, hostsPerCommit) {
		created, err := o.createOrderBatch(ctx, batch)
		wrote = wrote || created > 0
		if err == nil {
			continue
		}

		if affectsAllHosts(ctx, err) {
			return wrote, err
		}

		// The whole batch was rolled back, so give each host a commit of its own.
		for _, host := range batch {
			created, err := o.createOrderBatch(ctx, []string{host})
			wrote = wrote || created > 0
			delete(o.retryHostAt, host)
			if err == nil {
				continue
			}

			if affectsAllHosts(ctx, err) {
				return wrote, err
			}

			failed = errors.Join(failed, err)
			o.retryHostAt[host] = time.Now().Add(o.d.cfg.MaxBackoff)
		}
	}

	return wrote, failed
}

// affectsAllHosts reports whether a commit failed for a reason that is unrelated to its content: there is no leader,
// the outcome is unknown, or the term has ended. Splitting the batch would not help in that case.
func affectsAllHosts(ctx context.Context, err error) bool {
	code := model.CodeOf(err)
	return ctx.Err() != nil || code == model.Unavailable || code == model.Unknown || errors.Is(err, state.ErrFenced)
}

// createOrderBatch creates the next orders of some hosts in one commit.
func (o *outbox) createOrderBatch(ctx context.Context, hosts []string) (made int, err error) {
	err = o.d.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		made = 0
		for _, h := range hosts {
			_, ok, err := delivery.NextOrder(tx, h, rand.Text(), o.d.cfg.Term, o.d.cfg.OrderTTL)
			if err != nil {
				return fmt.Errorf("order for host %s: %w", h, err)
			}

			if ok {
				made++
			}
		}

		return nil
	})
	if err != nil {
		made = 0
	}

	return made, err
}

// sendDue publishes the open orders and sync requests whose retry time has come, and returns the time at which it must
// be called again. An order tells an agent to carry out a change, and a sync request asks it which orders it already
// has, after a restore. sendDue publishes in the background, so that a hanging broker does not delay messages to the
// others.
func (o *outbox) sendDue(ctx context.Context, view *state.View) time.Time {
	now := time.Now()
	view = view.WithTime(now) // orders expire even if there are no commits

	// These agents have just connected, and get their messages without waiting for the retry time.
	resend := o.d.takeResend()
	next := o.requestSyncStates(ctx, view, resend, now, now.Add(o.d.cfg.MaxBackoff))

	open := map[string]bool{}
	for _, order := range state.List[model.Order](view, model.OpenOrders) {
		open[order.ID] = true
		view.Guard().Visit("send order", order.ID, func() {
			if o.awaitsSync(view, order.AgentID) {
				return // the agent may have finished the order before the restore
			}

			// Two machines run this agent, and the order would reach only one of them.
			if o.d.isCopied(view, order.AgentID) {
				return // the other machine may have started the order
			}

			// No new work starts in a suspended organization. Cancellations, and orders to which the agent has already replied,
			// are still sent.
			if !order.Answered && !order.Cancel && lookup.Suspended(view, order.OrgID) {
				delete(o.attempts, order.ID) // so that it is sent as soon as the organization is resumed
				return
			}

			next = earliest(next, o.sendIfDue(ctx, view, order, resend[order.AgentID], now))
		})
	}

	// Forget the retry state of orders that have ended.
	maps.DeleteFunc(o.attempts, func(id string, _ *attempt) bool { return !open[id] })
	return next
}

// sendIfDue publishes an order if it is new or its retry time has come, and returns its next retry time. The delay
// doubles with each attempt. If resend is set, or the order has just been canceled, it is published immediately and the
// delay starts over.
func (o *outbox) sendIfDue(
	ctx context.Context, view *state.View, order *model.Order, resend bool, now time.Time,
) time.Time {
	retry := o.attempts[order.ID]
	switch {
	case retry == nil:
		retry = &attempt{wait: o.d.cfg.MinBackoff}
		o.attempts[order.ID] = retry
	case resend, order.Cancel && !retry.cancel:
		retry.wait = o.d.cfg.MinBackoff
	case now.Before(retry.next):
		return retry.next
	}

	again := retry.wait > o.d.cfg.MinBackoff
	o.publishAsync(ctx, order.ID, func() { o.publish(ctx, view, order, again) })
	retry.cancel = order.Cancel
	retry.next = now.Add(retry.wait)
	retry.wait = min(retry.wait*2, o.d.maxBackoff(order.AgentID))
	return retry.next
}

// publishAsync calls publish once a slot is free, unless it is already running for this id.
func (o *outbox) publishAsync(ctx context.Context, id string, publish func()) {
	o.mu.Lock()
	defer o.mu.Unlock()

	if o.inFlight[id] {
		return
	}

	o.inFlight[id] = true
	o.wg.Go(func() {
		defer func() {
			o.mu.Lock()
			delete(o.inFlight, id)
			o.mu.Unlock()
		}()
		select {
		case o.slots <- struct{}{}:
			o.d.guard().Run(publish)
			<-o.slots
		case <-ctx.Done():
		}
	})
}

// maxPublishing is the number of messages that are published concurrently.
const maxPublishing = 64

// offlineBackoffFactor multiplies the maximum retry delay for offline agents. That causes no delay, because an agent's
// order is published as soon as the agent connects.
const offlineBackoffFactor = 20

// maxBackoff returns the maximum delay between two messages to an agent.
func (d *Dispatcher) maxBackoff(agentID string) time.Duration {
	if d.presence.isOnline(agentID) {
		return d.cfg.MaxBackoff
	}

	return offlineBackoffFactor * d.cfg.MaxBackoff
}

// publish makes one attempt to send an order, which tells an agent to carry out one change to its host. It closes the
// order instead if it has expired without a reply, or if it cannot be encoded. isRetry makes it use all brokers, in
// case the agent has moved. Failures are only logged, because the outbox tries again.
func (o *outbox) publish(ctx context.Context, view *state.View, order *model.Order, isRetry bool) {
	log := o.d.log.With("order", order.ID, "agent", order.AgentID, "change", order.ChangeID)
	if !order.Answered && view.Now().After(agents.OrderExpiry(view, order)) {
		err := o.d.cfg.Store.Update(ctx, func(tx *state.Tx) error {
			_, err := agents.ExpireOrder(tx, order.ID)
			return err
		})
		if err != nil {
			log.Debug("expired order not closed yet", "error", err)
		}

		return
	}

	if isRetry && !order.Cancel && o.d.work.pending(order.AgentID) > 0 {
		// Messages from this agent are still waiting to be handled here, and the result is probably among them. Repeating the
		// order would only make the agent send it again. A cancellation is repeated anyway.
		return
	}

	var body []byte
	err := view.Guard().Try(func() (err error) {
		body, err = o.d.encodeOrder(view, order)
		return err
	})
	if err != nil {
		log.Error("cannot encode an order", "error", err)
		o.failOrder(ctx, log, order)
		return
	}

	if err := o.d.sendToAgent(ctx, order.AgentID, body, isRetry); err != nil {
		log.Debug("order not published yet", "error", err)
	}
}

// failOrder closes an order that can never be sent. The tasks of its change end with the reason.
func (o *outbox) failOrder(ctx context.Context, log *slog.Logger, order *model.Order) {
	err := o.d.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		_, err := agents.RefuseOrder(tx, order.ID, "the order could not be created; see the log of the leading node")
		return err
	})
	if err != nil {
		log.Debug("failed order not closed yet", "error", err)
	}
}

// encodeOrder returns the signed and encrypted message that tells an agent to carry out a change to its host. The
// message names the change's catalogs (lists of steps), and includes them and their files if they are small. The
// content depends only on the committed state, so every leader sends the same order.
func (d *Dispatcher) encodeOrder(r state.Reader, order *model.Order) ([]byte, error) {
	change, ok := state.Get[model.Change](r, order.ChangeID)
	if !ok {
		return nil, fmt.Errorf("change %s does not exist", order.ChangeID)
	}

	message := wire.Order{
		ID:    order.ID,
		Agent: order.AgentID,
		// The agent drops an order whose epoch, term and sequence are older than the highest that it has seen.
		Epoch:        order.Epoch,
		Term:         order.Term,
		Sequence:     order.Sequence,
		Issued:       order.Issued,
		Expires:      agents.OrderExpiry(r, order),
		ChangeNum:    change.OrderNum,
		ChangeID:     change.ID,
		ChangeDigest: change.Digest(),
		Cancel:       order.Cancel,
		Mode:         wire.Mode(change.Mode()),
		Concurrency:  order.Concurrency,
		Teardown:     change.Teardown,
	}

	for _, catalog := range change.Catalogs {
		message.Catalogs = append(message.Catalogs, wire.Catalog{Digest: catalog.Digest, Steps: catalog.Tasks})
	}

	var err error
	if message.Proof, err = d.proofOf(r, order.AgentID, message.Position()); err != nil {
		return nil, err
	}

	if !order.Cancel { // contents are not needed: no step will start
		if message.Contents, err = smallContents(r, change); err != nil {
			return nil, err
		}
	}

	return d.sealFor(r, order.AgentID, wire.KindOrder, message)
}
