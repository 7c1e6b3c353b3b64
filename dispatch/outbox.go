package dispatch

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// attempt is the retry state of an order or a sync request. It is not stored: a new leader publishes
// everything at once.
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

// hostsPerCommit is the number of orders that are created in one commit.
const hostsPerCommit = 32

// runOutbox runs when open changes, orders or agents change, when a retry is due, and when wakeOutbox is
// called.
func (d *Dispatcher) runOutbox(ctx context.Context) error {
	o := newOutbox(d)
	defer o.wg.Wait()
	o.findOutOfSync()
	for {
		ws := state.NewWatchSet()
		start := time.Now()
		view := d.cfg.Store.Local().Watched(ws)
		hosts := slices.DeleteFunc(d.hostsWithoutOrder(view), func(h string) bool {
			return time.Now().Before(o.retryHostAt[h])
		})
		elapsed := time.Since(start)
		wrote, err := o.createOrders(ctx, hosts)
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}

			d.log.Warn("orders not created yet", "error", err)
		}

		next := time.Now().Add(d.cfg.MaxBackoff)
		if err != nil {
			next = time.Now().Add(d.cfg.MinBackoff)
		}

		if wrote {
			continue // the view lacks the new orders
		}

		if at := o.sendDue(ctx, view); at.Before(next) {
			next = at
		}

		if err := d.waitForWork(ctx, ws, next); err != nil {
			return nil
		}

		sleep(ctx, min(pauseFactor*elapsed, maxPause))
	}
}

// Each run goes through all open changes. With thousands of them the outbox pauses for pauseFactor times the duration
// of the search, so that a series of changes does not keep it busy.
const (
	pauseFactor = 10
	maxPause    = time.Second
)

func sleep(ctx context.Context, d time.Duration) {
	if d < 2*time.Millisecond {
		return
	}

	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-ctx.Done():
	}
}

// waitForWork waits until something in ws has changed, wakeOutbox was called, or the time is next. It returns
// ctx's error.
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

// hostsWithoutOrder returns the hosts with an open change, an agent in sync and no open order. It iterates
// over the agents or the open changes, whichever are fewer.
func (d *Dispatcher) hostsWithoutOrder(r *state.View) []string {
	var hosts []string
	if fewerAgentsThanChanges(r) {
		for _, id := range state.Keys[model.Agent](r, model.AllAgents) {
			a, ok := state.Get[model.Agent](r, id)
			if ok && len(state.List[model.Change](r, model.OpenChangesOf(a.HostID))) > 0 && d.readyForOrder(r, a) {
				hosts = append(hosts, a.HostID)
			}
		}

		return hosts
	}

	seen := map[string]bool{}
	for _, c := range state.List[model.Change](r, model.OpenChanges) {
		if seen[c.HostID] {
			continue
		}

		seen[c.HostID] = true
		if a, ok := state.Find[model.Agent](r, model.AgentOfHost(c.HostID)); ok && d.readyForOrder(r, a) {
			hosts = append(hosts, c.HostID)
		}
	}

	return hosts
}

// fewerAgentsThanChanges compares the numbers of agents and open changes roughly, at a cost that grows with the smaller
// one.
func fewerAgentsThanChanges(r *state.View) bool {
	for n := 16; state.Exceeds[model.Change](r, model.OpenChanges, n); n *= 4 {
		if !state.Exceeds[model.Agent](r, model.AllAgents, n) {
			return true
		}
	}

	return false
}

// readyForOrder reports whether an agent is in sync, has no open order, is not copied, and may get its next change.
func (d *Dispatcher) readyForOrder(r state.Reader, a *model.Agent) bool {
	_, out := state.Find[model.Order](r, model.OpenOrderOf(a.HostID))
	return !out && agents.AgentInSync(r, a.ID) && !d.isCopied(r, a.ID) && agents.MaySend(r, a)
}

// isCopied reports whether an agent gets no orders because two machines run it, or seem to.
func (d *Dispatcher) isCopied(r state.Reader, agentID string) bool {
	return agents.Copied(r, agentID) || d.presence.mayBeCopied(agentID)
}

// createOrders creates the next orders of hosts and reports whether there were any. If a batch fails, its
// hosts are tried one by one, so that one failing host does not delay others; the failing ones are retried
// later. The returned error joins their errors.
func (o *outbox) createOrders(ctx context.Context, hosts []string) (wrote bool, failed error) {
	for batch := range slices.Chunk(hosts, hostsPerCommit) {
		made, err := o.createOrderBatch(ctx, batch)
		wrote = wrote || made > 0
		if err == nil {
			continue
		}

		if affectsAllHosts(ctx, err) {
			return wrote, err
		}

		for i := range batch {
			made, err := o.createOrderBatch(ctx, batch[i:i+1])
			wrote = wrote || made > 0
			delete(o.retryHostAt, batch[i])
			if err != nil && affectsAllHosts(ctx, err) {
				return wrote, err
			}

			if err != nil {
				failed = errors.Join(failed, err)
				o.retryHostAt[batch[i]] = time.Now().Add(o.d.cfg.MaxBackoff)
			}
		}
	}

	return wrote, failed
}

// affectsAllHosts reports whether an error has a cause beyond one host: no leader, no response, or the end of
// the term.
func affectsAllHosts(ctx context.Context, err error) bool {
	code := model.CodeOf(err)
	return ctx.Err() != nil || code == model.Unavailable || code == model.Unknown || errors.Is(err, state.ErrFenced)
}

// createOrderBatch creates the next orders of some hosts in one commit.
func (o *outbox) createOrderBatch(ctx context.Context, hosts []string) (made int, err error) {
	err = o.d.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		made = 0
		for _, h := range hosts {
			_, ok, err := agents.NextOrder(tx, h, rand.Text(), o.d.cfg.Term, o.d.cfg.OrderTTL)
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

// sendDue publishes the orders that are due and returns when it must be called again. It does not wait for
// brokers: one that hangs must not delay messages to others.
func (o *outbox) sendDue(ctx context.Context, view *state.View) time.Time {
	now := time.Now()
	view = view.WithTime(now) // orders expire even if there are no commits
	next := now.Add(o.d.cfg.MaxBackoff)
	due := o.d.takeResend()
	next = o.requestSyncStates(ctx, view, due, now, next)
	open := map[string]bool{}
	for _, order := range state.List[model.Order](view, model.OpenOrders) {
		open[order.ID] = true
		if o.awaitsSync(view, order.AgentID) {
			continue // the agent may have finished it before the restore
		}

		if o.d.isCopied(view, order.AgentID) {
			continue // the other machine may have begun it
		}

		if !order.Answered && !order.Cancel && lookup.Suspended(view, order.OrgID) {
			delete(o.attempts, order.ID) // so it is sent at once when the organization is resumed
			continue
		}

		a := o.attempts[order.ID]
		switch {
		case a == nil:
			a = &attempt{wait: o.d.cfg.MinBackoff}
			o.attempts[order.ID] = a
		case due[order.AgentID], order.Cancel && !a.cancel:
			a.wait = o.d.cfg.MinBackoff
		case now.Before(a.next):
			if a.next.Before(next) {
				next = a.next
			}

			continue
		}

		again := a.wait > o.d.cfg.MinBackoff
		o.publishAsync(ctx, order.ID, func() { o.publish(ctx, view, order, again) })
		a.cancel = order.Cancel
		a.next = now.Add(a.wait)
		a.wait = min(a.wait*2, o.d.maxBackoff(order.AgentID))
		if a.next.Before(next) {
			next = a.next
		}
	}

	for id := range o.attempts {
		if !open[id] {
			delete(o.attempts, id)
		}
	}

	return next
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
			publish()
			<-o.slots
		case <-ctx.Done():
		}
	})
}

// maxPublishing is the number of messages that are published at once.
const maxPublishing = 64

// offlineBackoffFactor extends the maximum delay for agents that are offline. When one connects, its order is
// published at once.
const offlineBackoffFactor = 20

// maxBackoff returns the maximum delay between two messages to an agent.
func (d *Dispatcher) maxBackoff(agentID string) time.Duration {
	if d.presence.online(agentID) {
		return d.cfg.MaxBackoff
	}

	return offlineBackoffFactor * d.cfg.MaxBackoff
}

// publish publishes an order, or closes it if it has expired before the agent answered.
func (o *outbox) publish(ctx context.Context, view *state.View, order *model.Order, again bool) {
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

	if again && !order.Cancel && o.d.work.pending(order.AgentID) > 0 {
		return // its result probably waits here, and a repeat would add another
	}

	body, err := encodeOrder(view, order)
	if err != nil {
		log.Error("cannot encode an order", "error", err)
		o.failOrder(ctx, log, order)
		return
	}

	if err := o.d.sendToAgent(ctx, order.AgentID, body, again); err != nil {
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

// encodeOrder returns the sealed order. Every leader puts the same order into it from the same state.
func encodeOrder(r state.Reader, o *model.Order) ([]byte, error) {
	c, ok := state.Get[model.Change](r, o.ChangeID)
	if !ok {
		return nil, fmt.Errorf("change %s does not exist", o.ChangeID)
	}

	w := wire.Order{
		ID:        o.ID,
		Agent:     o.AgentID,
		Epoch:     o.Epoch,
		Term:      o.Term,
		Sequence:  o.Sequence,
		Issued:    o.Issued,
		Expires:   agents.OrderExpiry(r, o),
		ChangeNum: c.OrderNum,
		ChangeID:  c.ID,
		Cancel:    o.Cancel,
	}

	for _, catalog := range c.Catalogs {
		w.Catalogs = append(w.Catalogs, wire.Catalog{Digest: catalog.Digest, Steps: catalog.Tasks})
	}

	if !o.Cancel { // contents are not needed: no step will start
		var err error
		if w.Contents, err = smallContents(r, c); err != nil {
			return nil, err
		}
	}

	return sealFor(r, o.AgentID, wire.KindOrder, w)
}
