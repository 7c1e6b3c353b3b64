package dispatch

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/enrollment"
	"github.com/muster-hq/muster/fsm/state"
)

// link is an open connection to a hub.
type link struct {
	name      string
	session   *bus.Session
	markers   markers
	slowUntil atomic.Int64 // Unix nanoseconds; until then the hub counts as hanging

	diverted   sync.Map       // routing keys that have a queue of their own
	diversions errgroup.Group // their consumers
}

// publishTimeout limits one publish with its confirm. After a time-out the hub counts as hanging for as long, and
// each publish gets only slowPublishTimeout.
const (
	publishTimeout     = 5 * time.Second
	slowPublishTimeout = publishTimeout / 20
)

// errConsumerEnded is returned if a hub closed a consumer. The connection is opened again.
var errConsumerEnded = errors.New("the broker closed the consumer")

// publish sends a message to an agent's queue on this hub. It creates the queue if it is missing.
func (l *link) publish(ctx context.Context, agentID string, body []byte) error {
	return l.withTimeout(ctx, func(ctx context.Context) error {
		err := l.session.Publish(ctx, bus.ExchangeOrders, agentID, true, body)
		if errors.Is(err, bus.ErrReturned) {
			if err = bus.DeclareAgentQueue(ctx, l.session, agentID); err == nil {
				err = l.session.Publish(ctx, bus.ExchangeOrders, agentID, true, body)
			}
		}

		return err
	})
}

// withTimeout calls do with a time limit, which is shorter while the hub counts as hanging.
func (l *link) withTimeout(ctx context.Context, do func(ctx context.Context) error) error {
	limit := publishTimeout
	if time.Now().UnixNano() < l.slowUntil.Load() {
		limit = slowPublishTimeout
	}

	tctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()

	err := do(tctx)
	switch {
	case err == nil:
		l.slowUntil.Store(0)
	case tctx.Err() != nil && ctx.Err() == nil:
		l.slowUntil.Store(time.Now().Add(publishTimeout).UnixNano())
	}

	return err
}

// runLink keeps a connection to a hub until ctx ends.
func (d *Dispatcher) runLink(ctx context.Context, h Hub) {
	log := d.log.With("hub", h.Name)
	cfg := h.Config
	cfg.Log = nil // runBrokerHealth logs once when the broker stops working, not each attempt
	cfg.Failed = func(err error) {
		log.Debug("not connected to the broker", "error", err)
		d.brokers.report(h.Name, model.BrokerUnreachable, onOneLine(err))
	}

	conn, err := bus.New(cfg)
	if err != nil {
		log.Error("invalid configuration of the broker", "error", err)
		return
	}

	err = conn.Run(ctx, func(ctx context.Context, s *bus.Session) error {
		l := &link{name: h.Name, session: s, markers: newMarkers()}
		remove, err := d.openLink(ctx, l)
		if err != nil {
			return err
		}
		defer remove()

		log.Info("connected to the broker")
		d.wakeOutbox("")
		return d.consume(ctx, log, l)
	})
	if err != nil && ctx.Err() == nil {
		log.Error("the connection to the broker ended", "error", err)
	}
}

// openLink declares the topology and the agents' queues on a hub and makes the link available. It does so
// before it lists the agents: an agent that enrolls meanwhile gets its queue from onEnroll.
func (d *Dispatcher) openLink(ctx context.Context, l *link) (remove func(), err error) {
	if err := bus.Declare(ctx, l.session); err != nil {
		return nil, fmt.Errorf("declare topology: %w", err)
	}

	remove = d.addLink(l)
	if err := bus.DeclareAgentQueues(ctx, l.session,
		state.Keys[model.Agent](d.cfg.Store.Local(), model.AllAgents)); err != nil {
		remove()
		return nil, fmt.Errorf("declare the agents' queues: %w", err)
	}

	return remove, nil
}

// consume handles the agents' messages from one hub. Each is acknowledged after its effect is committed. The queues are
// independent: an agent with many replies must not delay the heartbeats of others. Nothing here waits for one sender.
func (d *Dispatcher) consume(ctx context.Context, log *slog.Logger, l *link) error {
	l.diversions.SetLimit(maxDiverted)
	defer func() { _ = l.diversions.Wait() }() // they return no errors

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return d.probe(ctx, l) })
	d.presence.setCaughtUp(l.name, time.Time{})
	defer d.presence.forgetHub(l.name)

	go d.sendMarkers(ctx, l) // it may ignore ctx while the connection takes no bytes
	for _, q := range []struct {
		name string
		take func(ctx context.Context, m bus.Delivery) (withinLimit bool)
	}{
		{bus.QueueReplies, func(ctx context.Context, m bus.Delivery) bool {
			from := d.senderOf(m)
			return d.record(ctx, log, m, from, from.id, func() error { return d.onReply(ctx, l, m.Body) })
		}},
		{bus.QueuePresence, func(ctx context.Context, m bus.Delivery) bool { return d.takePresence(ctx, log, l, m) }},
		{bus.QueueEnrollments, func(ctx context.Context, m bus.Delivery) bool {
			// Machines with the same token need not wait for each other, but must not take all turns of their organization.
			lane := fmt.Sprintf("%s %d", m.User, crc32.ChecksumIEEE(m.Body)%enrollmentsAtOnce)
			return d.record(ctx, log, m, d.senderOf(m), lane, func() error { return d.onEnroll(ctx, l, m) })
		}},
	} {
		group.Go(func() error {
			deliveries, err := l.session.Consume(ctx, q.name, d.cfg.Limits.FetchedMessages+sparePrefetch)
			if err != nil {
				return fmt.Errorf("consume %s: %w", q.name, err)
			}

			for m := range deliveries {
				if !q.take(ctx, m) {
					d.divert(ctx, l, m, q.take)
				}
			}

			if ctx.Err() != nil {
				return ctx.Err()
			}

			return errConsumerEnded
		})
	}

	return group.Wait()
}

const (
	// enrollmentsAtOnce is the number of enrollments with one token that are handled at once.
	enrollmentsAtOnce = 8
	// sparePrefetch is how many more messages are fetched than may wait, so that there is always a next one to look at.
	sparePrefetch = 100
)

// senderOf returns the agent or the enrolling user that published a message, as the broker has checked it.
func (d *Dispatcher) senderOf(m bus.Delivery) sender {
	view := d.cfg.Store.Local()
	if id, _, ok := bus.ParseRoutingKey(m.Key); ok {
		if a, ok := state.Get[model.Agent](view, id); ok {
			return sender{a.OrgID, id}
		}

		return sender{"", id}
	}

	if id, ok := bus.ParseUser(m.User); ok {
		return sender{enrollment.TokenOrganization(view, id.ID), m.User}
	}

	return sender{"", m.User}
}

// record queues the work on a message and settles the message afterwards. If its sender sends too much, the message is
// dropped: the sender repeats what has no receipt or answer.
func (d *Dispatcher) record(
	ctx context.Context, log *slog.Logger, m bus.Delivery, from sender, key string, work func() error,
) (withinLimit bool) {
	if d.messages.Take(from.id, 1) > 0 || d.bytes.Take(from.id, len(m.Body)) > 0 {
		d.dropExcess(ctx, log, m, from)
		return false
	}

	if d.work.add(ctx, from, key, len(m.Body), func(done func()) { d.settle(ctx, log, m, work(), done) }) {
		return true
	}

	if d.work.pending(key) > usualPending {
		d.dropExcess(ctx, log, m, from)
		return false
	}

	if d.excessReports.Take("organization "+from.organization, 1) == 0 {
		log.Warn("a limit is reached: too many messages of an organization wait; its agents repeat what is dropped",
			"organization", from.organization)
	}

	d.settle(ctx, log, m, nil, func() {})
	return true
}

// usualPending is how many messages of one sender may wait at a busy leader, such as a result and its repeats, without
// being its fault.
const usualPending = 8

// dropExcess drops a message of a sender that sends too much. The log and the host's log get one line in a while.
func (d *Dispatcher) dropExcess(ctx context.Context, log *slog.Logger, m bus.Delivery, from sender) {
	if d.excessReports.Take(from.id, 1) == 0 {
		log.Warn("a limit is reached: a sender has too many messages; what exceeds it is dropped", "sender", from.id,
			"messages_per_second", d.cfg.Limits.MessagesPerSecond)
		d.presence.markExcess(from.id)
	}

	d.settle(ctx, log, m, nil, func() {})
}

// takePresence handles a marker, the report of a hub, or a heartbeat. Heartbeats above the limit are dropped before
// their signature is checked.
func (d *Dispatcher) takePresence(ctx context.Context, log *slog.Logger, l *link, m bus.Delivery) (withinLimit bool) {
	settled := func() {}
	switch {
	case m.Key == markerKey():
		if sent, ok := l.markers.sentAt(m.Body); ok {
			d.presence.setCaughtUp(l.name, sent)
		}

		d.settle(ctx, log, m, nil, settled)
		return true
	case m.Key == bus.KeyRepeats && l.session.IsHub():
		d.settle(ctx, log, m, d.onRepeats(ctx, l, m.Body), settled)
		return true
	}

	if from := d.senderOf(m); d.heartbeats.Take(from.id, 1) > 0 {
		d.dropExcess(ctx, log, m, from)
		return false
	}

	// A stop message is acknowledged once it is recorded. If this leader loses its term before, the next one gets it.
	later, err := d.onPresence(ctx, l, m.Body, func() { d.settle(ctx, log, m, nil, settled) })
	if !later {
		d.settle(ctx, log, m, err, settled)
	}

	return true
}

// requeueDelay is the pause before a message is requeued, so that it is not redelivered in a tight loop.
const requeueDelay = time.Second

// settle acknowledges a delivery, or requeues it if err is transient. After an internal error it is requeued
// once; then the agent repeats the message with growing delays. It calls done when the broker has the outcome.
func (d *Dispatcher) settle(ctx context.Context, log *slog.Logger, m bus.Delivery, err error, done func()) {
	switch {
	case err == nil:
		err = m.Ack()
	case ctx.Err() != nil || errors.Is(err, state.ErrFenced): // for the next leader
		err = m.Nack(true)
	case transient(err) && !(m.Redelivered && model.CodeOf(err) == model.Internal):
		log.Debug("requeuing a message", "error", err)
		time.AfterFunc(requeueDelay, func() {
			defer done()
			if err := m.Nack(true); err != nil {
				log.Debug("a message was not requeued; the broker will redeliver it", "error", err)
			}
		})

		return
	default:
		log.Log(ctx, d.levelFor(m.Key+" "+m.User), "dropped an invalid message", "key", m.Key, "error", err)
		err = m.Ack()
	}

	if err != nil {
		log.Debug("a message was not acknowledged; the broker will redeliver it", "error", err)
	}

	done()
}

// levelFor returns the level of a message in the log about a party: once a minute a warning, else for debugging.
func (d *Dispatcher) levelFor(party string) slog.Level {
	if d.invalidReports.Take(party, 1) == 0 {
		return slog.LevelWarn
	}

	return slog.LevelDebug
}

// maxPresenceText is the maximum length of a string in a heartbeat.
const maxPresenceText = 100

// onPresence handles a heartbeat. If later is true, done is called once the message is recorded.
func (d *Dispatcher) onPresence(ctx context.Context, l *link, data []byte, done func()) (later bool, err error) {
	var p wire.Presence
	a, err := agentOf(d.cfg.Store.Local(), data)
	if err != nil {
		return false, err
	}

	signing, err := wire.OpenFromAgent(data, wire.KindPresence, a.PublicKey, &p)
	if err != nil {
		return false, fmt.Errorf("heartbeat of agent %s: %w", a.ID, err)
	}

	if p.Agent != a.ID { // an agent can name any public key as its successor
		return false, fmt.Errorf("heartbeat of agent %s: it is that of %.40q", a.ID, p.Agent)
	}

	for _, text := range []string{p.Version, p.Journal, p.Policy.Digest} {
		if len(text) > maxPresenceText || strings.ContainsFunc(text, func(c rune) bool { return !unicode.IsPrint(c) }) {
			return false, fmt.Errorf("heartbeat of agent %s: invalid version, journal or policy %.40q", a.ID, text)
		}
	}

	for _, text := range []string{p.Problem, p.Policy.LocalPause} {
		if len(text) > wire.MaxProblem || strings.ContainsFunc(text, func(c rune) bool { return !unicode.IsPrint(c) }) {
			return false, fmt.Errorf("heartbeat of agent %s: invalid problem or pause %.40q", a.ID, text)
		}
	}

	if p.Stopping {
		return d.presence.markStopped(a.ID, p, done), nil
	}

	hb := verifiedHeartbeat{Presence: p, recorded: a.PublicKey, signing: signing}
	if l.session.IsHub() {
		hb.digest, _ = wire.PeekHeartbeat(data)
		d.presence.keepHeartbeat(hb)
	}

	d.followHeartbeat(ctx, l, a, hb)
	return false, nil
}

// followHeartbeat records that an agent is connected, and compares its keys, policy and documents with the state.
func (d *Dispatcher) followHeartbeat(ctx context.Context, l *link, a *model.Agent, hb verifiedHeartbeat) {
	p := hb.Presence
	p.Problem = cmp.Or(d.exchangeKeys(ctx, l, a, reportedKeys{p.Keys, hb.signing}), p.Problem)
	if d.presence.markSeen(a.ID, l.name, p, time.Now()) {
		d.wakeOutbox(a.ID)
	}

	d.policies.hear(a.ID, p)
	d.requestNative(ctx, l, a, wire.CommandFacts, p.Inventory.Facts)
	d.requestNative(ctx, l, a, wire.CommandPackages, p.Inventory.Packages)
	d.requestNative(ctx, l, a, wire.CommandCommands, p.Inventory.Commands)
	d.requestNative(ctx, l, a, wire.CommandUpdates, p.Inventory.Updates)
}

// onReply commits a result or an alert and confirms it with a signed receipt. Without a receipt the agent
// sends it again, which has no further effect. A message that can never be recorded is confirmed too.
func (d *Dispatcher) onReply(ctx context.Context, l *link, data []byte) error {
	if len(data) == 0 { // see bus.ProbeAgent
		return nil
	}

	kind, err := wire.PeekKind(data)
	if err != nil {
		return err
	}

	var a *model.Agent
	var seq uint64
	var order string
	var record, recordOutcome func(tx *state.Tx) error // recordOutcome omits the messages
	recorded := false                                  // it is a repetition
	switch kind {
	case wire.KindResult:
		var r wire.Result
		if a, err = d.openAgentMessage(data, kind, &r); err == nil {
			seq = r.Sequence
			order = r.Order
			recorded = agents.ResultRecorded(d.cfg.Store.Local(), a.ID, r.Order)
			record = func(tx *state.Tx) error { return agents.RecordResult(tx, a.ID, r.Order, stepOutcomes(r)) }
			recordOutcome = func(tx *state.Tx) error {
				r.Details = nil
				return agents.RecordResult(tx, a.ID, r.Order, stepOutcomes(r))
			}
		}
	case wire.KindFetch:
		return d.onFetch(ctx, l, data)
	case wire.KindDocument:
		return d.onDocument(ctx, l, data)
	case wire.KindAnswer:
		return d.onAnswer(l, data)
	case wire.KindClaim, wire.KindLines, wire.KindExecutionResult:
		return d.onExecution(ctx, l, kind, data)
	case wire.KindSyncState:
		a, err := d.onSyncState(ctx, data)
		if err == nil && d.presence.markSeen(a.ID, l.name, wire.Presence{}, time.Now()) {
			d.wakeOutbox(a.ID)
		}

		return err
	case wire.KindAlert:
		var al wire.Alert
		if a, err = d.openAgentMessage(data, kind, &al); err == nil {
			seq = al.Sequence
			recorded = agents.AlertRecorded(d.cfg.Store.Local(), a.ID, observation(al))
			record = func(tx *state.Tx) error { return agents.RecordAlert(tx, a.ID, observation(al), d.complianceLimits()) }
		}
	default:
		err = fmt.Errorf("unexpected %q in the queue of replies", kind)
	}

	if err != nil {
		return err
	}

	if d.presence.markSeen(a.ID, l.name, wire.Presence{}, time.Now()) {
		d.wakeOutbox(a.ID) // the agent changed hubs, and its heartbeat is still to come
	}

	if !recorded {
		if err := d.commitMessage(ctx, fmt.Sprintf("%s of agent %s", kind, a.ID), record, recordOutcome); err != nil {
			return err
		}
	}

	if seq == 0 || (order != "" && d.mayBecomeKnown(a.ID, order)) {
		return nil // it is not the final result, or the agent sends it again
	}

	receipt, err := seal(d.cfg.Store.Local(), a, wire.KindReceipt, wire.Receipt{Agent: a.ID, Sequences: []uint64{seq}})
	if err != nil {
		return err
	}

	if err := l.publish(ctx, a.ID, receipt); err != nil {
		d.log.Debug("receipt not published; the agent will send the message again", "agent", a.ID, "error", err)
	}

	return nil
}

// commitMessage commits what an agent reported. If that can never succeed, it commits recordOutcome, unless that is
// nil.
func (d *Dispatcher) commitMessage(
	ctx context.Context, what string, record, recordOutcome func(tx *state.Tx) error,
) error {
	err := d.cfg.Store.Update(ctx, record)
	if err == nil {
		return nil
	}

	if err = fmt.Errorf("record %s: %w", what, err); transient(err) {
		return err
	}

	// Retrying cannot help. The receipt stops the agent from sending it again.
	d.log.Log(ctx, d.levelFor(what), "a message of an agent cannot be recorded completely", "error", err)
	if recordOutcome == nil {
		return nil
	}

	if err := d.cfg.Store.Update(ctx, recordOutcome); err != nil {
		return fmt.Errorf("record the outcome in a %s: %w", what, err)
	}

	return nil
}

func (d *Dispatcher) complianceLimits() agents.ComplianceLimits {
	return agents.ComplianceLimits{Errors: d.cfg.Limits.ComplianceErrors, Bytes: d.cfg.Limits.ComplianceBytes}
}
