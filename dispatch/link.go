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

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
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

const (
	// publishTimeout limits one publish, including the broker's confirm. After a timeout, the hub counts as hanging for
	// the same duration, during which each publish gets only slowPublishTimeout.
	publishTimeout     = 5 * time.Second
	slowPublishTimeout = publishTimeout / 20
)

// errConsumerEnded is returned if a hub closed a consumer. The connection is opened again.
var errConsumerEnded = errors.New("the broker closed the consumer")

// publish sends a message to an agent's queue on this hub. It creates the queue if it is missing.
func (l *link) publish(ctx context.Context, agentID string, body []byte) error {
	return l.withTimeout(ctx, func(ctx context.Context) error {
		err := l.session.Publish(ctx, bus.ExchangeOrders, agentID, true, body)
		if !errors.Is(err, bus.ErrReturned) {
			return err
		}

		if err := bus.DeclareAgentQueue(ctx, l.session, agentID); err != nil {
			return err
		}

		return l.session.Publish(ctx, bus.ExchangeOrders, agentID, true, body)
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

// runLink keeps a connection to one hub (message broker) open until ctx ends, and reconnects whenever it is lost. On
// each new connection it declares the queues, makes the link available for publishing, and consumes the agents'
// messages. Failed attempts are reported to d.brokers.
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

		// Orders may have been waiting for a broker. The empty id means that no particular agent has connected.
		d.wakeOutbox("")
		return d.consume(ctx, log, l)
	})
	if err != nil && ctx.Err() == nil {
		log.Error("the connection to the broker ended", "error", err)
	}
}

// openLink declares the exchanges and queues on a hub, and makes the link available until remove is called. The link is
// registered before the agents are listed, so an agent that enrolls in between gets its queue from onEnroll.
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

// consume handles the messages that agents send through one hub (message broker), until ctx ends or a consumer fails.
// Meanwhile it probes the broker, and sends markers: messages to itself that measure how far behind it is with the
// heartbeats.
//
// Replies, heartbeats and enrollments each have their own queue and consumer, so that a flood of replies cannot make
// other agents seem silent. No consumer waits for a single sender: slow work goes to d.work, and a sender that exceeds
// its rate is diverted to a queue of its own.
func (d *Dispatcher) consume(ctx context.Context, log *slog.Logger, l *link) error {
	l.diversions.SetLimit(maxDiverted)
	defer func() { _ = l.diversions.Wait() }() // they return no errors

	group, ctx := errgroup.WithContext(ctx)
	group.Go(func() error { return d.probe(ctx, l) })

	// Until the first marker returns, count this leader as behind, so that agents are not marked as down too early.
	d.presence.setCaughtUp(l.name, time.Time{})
	defer d.presence.forgetHub(l.name)

	// This is not part of the group, because it can block beyond ctx if the broker has stopped reading.
	go d.sendMarkers(ctx, l)
	for _, q := range []struct {
		name string
		take func(ctx context.Context, m bus.Delivery) (withinLimit bool)
	}{
		{bus.QueueReplies, func(ctx context.Context, m bus.Delivery) bool {
			from := d.senderOf(m)
			return d.enqueueMessage(ctx, log, m, from, from.id, func() error {
				return d.noteReply(from, d.onReply(ctx, l, m.Body))
			})
		}},
		{bus.QueuePresence, func(ctx context.Context, m bus.Delivery) bool { return d.takePresence(ctx, log, l, m) }},
		{bus.QueueEnrollments, func(ctx context.Context, m bus.Delivery) bool {
			// Spread a token's enrollments over a few lanes, so that they run concurrently without using all of their
			// organization's workers.
			lane := fmt.Sprintf("%s %d", m.User, crc32.ChecksumIEEE(m.Body)%concurrentEnrollments)
			return d.enqueueMessage(ctx, log, m, d.senderOf(m), lane, func() error { return d.onEnroll(ctx, l, m) })
		}},
	} {
		take := func(ctx context.Context, m bus.Delivery) (withinLimit bool) {
			if !d.guard().Run(func() { withinLimit = q.take(ctx, m) }) {
				d.settle(ctx, log, m, nil, func() {}) // or the broker would deliver it to every leader
			}

			return withinLimit
		}

		group.Go(func() error {
			deliveries, err := l.session.Consume(ctx, q.name, d.cfg.Limits.FetchedMessages+sparePrefetch)
			if err != nil {
				return fmt.Errorf("consume %s: %w", q.name, err)
			}

			for m := range deliveries {
				if !take(ctx, m) {
					d.divert(ctx, l, m, take)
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
	// concurrentEnrollments is how many enrollments with the same token are handled concurrently.
	concurrentEnrollments = 8
	// sparePrefetch is how many messages are fetched beyond what the work queues can hold, so that a consumer still
	// receives messages to drop or divert when those queues are full.
	sparePrefetch = 100
)

// senderOf returns the agent or enrolling user that published a message, based on the routing key or user name that the
// broker has checked. It is used for rate limits and fairness. Only the signature proves who sent a message.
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

// enqueueMessage queues work, which handles message m, behind earlier work with the same key. The message is
// acknowledged or requeued when work returns.
//
// If the sender exceeds its rate or the queue is full, the message is dropped instead. That is safe, because senders
// repeat anything that gets no receipt or response. enqueueMessage returns false if the sender itself is to blame for
// the drop.
func (d *Dispatcher) enqueueMessage(
	ctx context.Context, log *slog.Logger, m bus.Delivery, from sender, key string, work func() error,
) (withinLimit bool) {
	// Take returns how long to wait, so a positive result means that the sender is over its rate.
	if d.messages.Take(from.id, 1) > 0 || d.bytes.Take(from.id, len(m.Body)) > 0 {
		d.dropExcess(ctx, log, m, from)
		return false
	}

	handle := func(done func()) { d.settle(ctx, log, m, d.guard().Try(work), done) }
	if d.work.add(ctx, from, key, len(m.Body), handle) {
		return true
	}

	// The queue is full. Blame the sender only if it has an unusual number of messages waiting.
	if d.work.pending(key) > usualPending {
		d.dropExcess(ctx, log, m, from)
		return false
	}

	if d.excessReports.Take("organization "+from.organization, 1) == 0 {
		log.Warn("a limit is reached: too many messages of an organization wait; its agents repeat what is dropped",
			"organization", from.organization)
	}

	// Acknowledge the message without handling it.
	d.settle(ctx, log, m, nil, func() {})
	return true
}

// usualPending is how many messages a well-behaved sender may have waiting at a busy leader, such as a result and its
// repeats.
const usualPending = 8

// dropExcess drops a message from a sender that exceeds its limits. It reports this in the server log and the host's
// log at most once every ten minutes.
func (d *Dispatcher) dropExcess(ctx context.Context, log *slog.Logger, m bus.Delivery, from sender) {
	if d.excessReports.Take(from.id, 1) == 0 {
		log.Warn("a limit is reached: a sender has too many messages; what exceeds it is dropped", "sender", from.id,
			"messages_per_second", d.cfg.Limits.MessagesPerSecond)
		d.presence.markExcess(from.id)
	}

	d.settle(ctx, log, m, nil, func() {})
}

// takePresence handles a message from the heartbeat queue: one of the leader's own markers, a hub's list of unchanged
// heartbeats, or an agent's heartbeat. It returns false if the agent exceeds its heartbeat rate. Such heartbeats are
// dropped before the costly signature check.
func (d *Dispatcher) takePresence(ctx context.Context, log *slog.Logger, l *link, m bus.Delivery) (withinLimit bool) {
	noop := func() {}
	switch {
	// The leader sends markers to itself through this queue. When one returns, all earlier heartbeats have been handled.
	case m.Key == markerKey():
		if sent, ok := l.markers.sentAt(m.Body); ok {
			d.presence.setCaughtUp(l.name, sent)
		}

		d.settle(ctx, log, m, nil, noop)
		return true
	case m.Key == bus.KeyRepeats && l.session.IsHub():
		d.settle(ctx, log, m, d.onRepeats(ctx, l, m.Body), noop)
		return true
	}

	// Take returns how long to wait, so a positive result means that the agent is over its rate.
	if from := d.senderOf(m); d.heartbeats.Take(from.id, 1) > 0 {
		d.dropExcess(ctx, log, m, from)
		return false
	}

	// Most heartbeats are acknowledged right away. For the last one that an agent sends before it stops, later is true,
	// and the callback acknowledges it once the stop is committed. If this node stops being the leader before that, the
	// broker delivers it to the next one.
	later, err := d.onPresence(ctx, l, m.Body, func() { d.settle(ctx, log, m, nil, noop) })
	if !later {
		d.settle(ctx, log, m, err, noop)
	}

	return true
}

// requeueDelay is the pause before a message is requeued, so that it is not redelivered in a tight loop.
const requeueDelay = time.Second

// settle acknowledges or requeues a message, depending on the error from handling it, and then calls done.
//
// When this node stops being the leader, the message is requeued immediately for the next leader, and after a temporary
// error it is requeued after requeueDelay. An internal error gets only one such retry, because it may never go away.
// Every other failure is logged and acknowledged, so that the message does not come back.
func (d *Dispatcher) settle(ctx context.Context, log *slog.Logger, m bus.Delivery, err error, done func()) {
	switch {
	case err == nil:
		err = m.Ack()
	case ctx.Err() != nil || errors.Is(err, state.ErrFenced): // for the next leader
		err = m.Nack(true)
	case isTransient(err) && !(m.Redelivered && model.CodeOf(err) == model.Internal):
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

// levelFor returns the log level for a complaint about party, such as an agent or a host. It returns Warn at most once
// a minute for each party and Debug otherwise, so that nobody can flood the log.
func (d *Dispatcher) levelFor(party string) slog.Level {
	if d.invalidReports.Take(party, 1) == 0 {
		return slog.LevelWarn
	}

	return slog.LevelDebug
}

// maxPresenceText is the maximum length of a string in a heartbeat.
const maxPresenceText = 100

// onPresence verifies a heartbeat and applies it. It returns an error if the signature is invalid, or if a field is too
// long or not printable.
//
// An agent's last heartbeat before it stops must be committed before it is acknowledged. In that case later is true,
// and done is called after the commit.
func (d *Dispatcher) onPresence(ctx context.Context, l *link, data []byte, done func()) (later bool, err error) {
	var beat wire.Presence
	agent, err := agentOf(d.cfg.Store.Local(), data)
	if err != nil {
		return false, err
	}

	// The agent may have replaced its key. signing is the key that it used: either the recorded one, or a new one that the
	// message proves to be its successor.
	signing, err := wire.OpenFromAgent(data, wire.KindPresence, agent.PublicKey, &beat)
	if err != nil {
		return false, fmt.Errorf("heartbeat of agent %s: %w", agent.ID, err)
	}

	// An agent can name any public key as its successor, including another agent's, and could then pass off that agent's
	// heartbeat as its own. So check whose heartbeat this is.
	if beat.Agent != agent.ID {
		return false, fmt.Errorf("heartbeat of agent %s: it names another agent, %.40q", agent.ID, beat.Agent)
	}

	// These texts are stored and shown to users, and the machine is not trusted.
	for _, text := range []string{beat.Version, beat.Journal, beat.Policy.Digest} {
		if len(text) > maxPresenceText || strings.ContainsFunc(text, func(c rune) bool { return !unicode.IsPrint(c) }) {
			return false, fmt.Errorf("heartbeat of agent %s: invalid version, journal or policy %.40q", agent.ID, text)
		}
	}

	for _, text := range []string{beat.Problem, beat.Policy.LocalPause} {
		if len(text) > wire.MaxProblem || strings.ContainsFunc(text, func(c rune) bool { return !unicode.IsPrint(c) }) {
			return false, fmt.Errorf("heartbeat of agent %s: invalid problem or pause %.40q", agent.ID, text)
		}
	}

	if beat.Stopping {
		return d.presence.markStopped(agent.ID, beat, done), nil
	}

	hb := verifiedHeartbeat{Presence: beat, recorded: agent.PublicKey, signing: signing}

	// An embedded hub reports unchanged heartbeats by digest only, so keep this one for onRepeats.
	if l.session.IsHub() {
		hb.digest, _ = wire.PeekHeartbeat(data)
		d.presence.keepHeartbeat(hb)
	}

	d.followHeartbeat(ctx, l, agent, hb)
	return false, nil
}

// followHeartbeat records that an agent is connected, and compares its keys, policy, addresses and documents with the
// state.
func (d *Dispatcher) followHeartbeat(ctx context.Context, l *link, a *model.Agent, hb verifiedHeartbeat) {
	p := hb.Presence
	d.checkPosition(a, p.Position)
	p.Problem = cmp.Or(d.exchangeKeys(ctx, l, a, reportedKeys{p.Keys, hb.signing}), p.Problem, d.dropProblem(p))
	if d.presence.markSeen(a.ID, l.name, p, time.Now()) {
		d.wakeOutbox(a.ID)
	}

	d.policies.noteHeartbeat(a.ID, p)
	d.sendAddresses(ctx, l, a, p.Addresses)
	d.requestNative(ctx, l, a, wire.CommandFacts, p.Inventory.Facts)
	d.requestNative(ctx, l, a, wire.CommandPackages, p.Inventory.Packages)
	d.requestNative(ctx, l, a, wire.CommandCommands, p.Inventory.Commands)
	d.requestNative(ctx, l, a, wire.CommandUpdates, p.Inventory.Updates)
	d.requestNative(ctx, l, a, wire.CommandSources, p.Inventory.Sources)
}

// sendAddresses sends an agent the current addresses of the bus, unless they have the digest in its heartbeat. If the
// message is lost, the next heartbeat causes another.
func (d *Dispatcher) sendAddresses(ctx context.Context, l *link, a *model.Agent, digest string) {
	current := d.addresses.Load()
	if current == nil || current.Digest() == digest {
		return
	}

	// Publishing must not delay other heartbeats. A separate key keeps the outbox from waiting for this work.
	d.work.add(ctx, sender{a.OrgID, a.ID}, "addresses "+a.ID, 0, func(done func()) {
		defer done()
		body, err := d.seal(d.cfg.Store.Local(), a, wire.KindAddresses, current)
		if err != nil {
			d.log.Log(ctx, d.levelFor(a.ID), "cannot encode the addresses", "agent", a.ID, "error", err)
		} else if err := l.publish(ctx, a.ID, body); err != nil {
			d.log.Debug("addresses not published yet", "agent", a.ID, "error", err)
		}
	})
}

// onReply passes a message from the queue of agents' replies to the handler for its kind. The kind is read without
// verification, and each handler then decrypts the message and checks its signature. The returned error decides whether
// the message is requeued or dropped (see settle).
func (d *Dispatcher) onReply(ctx context.Context, l *link, data []byte) error {
	kind, err := wire.PeekKind(data)
	if err != nil {
		return err
	}

	switch kind {
	case wire.KindResult:
		return d.onResult(ctx, l, data)
	case wire.KindAlert:
		return d.onAlert(ctx, l, data)
	case wire.KindFetch:
		return d.onFetch(ctx, l, data)
	case wire.KindDocument:
		return d.onDocument(ctx, l, data)
	case wire.KindAnswer:
		return d.onAnswer(l, data)
	case wire.KindClaim:
		return d.onClaim(ctx, l, data)
	case wire.KindLines:
		return d.onOutput(l, data)
	case wire.KindExecutionResult:
		return d.onExecutionResult(l, data)
	case wire.KindSyncState:
		agent, err := d.onSyncState(ctx, data)
		if err != nil {
			return err
		}

		d.noteActivity(l, agent.ID)
		return nil
	default:
		return fmt.Errorf("%w: %.32q in the queue of replies", wire.ErrKind, kind)
	}
}

// noteActivity records that a message other than a heartbeat has arrived from an agent. If the agent has just connected
// or changed hubs, its open order is sent again without waiting for the next heartbeat.
func (d *Dispatcher) noteActivity(l *link, agentID string) {
	if d.presence.markSeen(agentID, l.name, wire.Presence{}, time.Now()) {
		d.wakeOutbox(agentID)
	}
}

// onResult commits the progress or final result of an order. It confirms a final result with a signed receipt, and the
// agent repeats the result until that receipt arrives.
func (d *Dispatcher) onResult(ctx context.Context, l *link, data []byte) error {
	var result wire.Result
	agent, err := d.openAgentMessage(data, wire.KindResult, &result)
	if err != nil {
		return err
	}

	// A result that is already recorded only needs its receipt again. Committing it would needlessly wake the loop that
	// sends orders.
	isRepeat := agents.ResultRecorded(d.cfg.Store.Local(), agent.ID, result.Order)
	d.noteActivity(l, agent.ID)
	if !isRepeat {
		if err := d.commitResult(ctx, agent, result); err != nil {
			return err
		}
	}

	// If the cluster was restored from a snapshot that lacks this order, the order is unknown until the agent has reported
	// which orders it has. Withhold the receipt until then, so that the agent sends the result again.
	if result.Order != "" && d.mayBecomeKnown(agent.ID, result.Order) {
		return nil
	}

	return d.sendReceipt(ctx, l, agent, result.Sequence)
}

// commitResult commits a result together with other agents' results, or alone if that fails.
func (d *Dispatcher) commitResult(ctx context.Context, agent *model.Agent, result wire.Result) error {
	what := "result of agent " + agent.ID
	record := func(tx *state.Tx) error {
		progress := model.OrderProgress{Reached: result.Reached, Undoing: result.Undoing, FailedStep: result.FailedStep}
		if err := agents.RecordProgress(tx, agent.ID, result.Order, progress); err != nil {
			return err
		}

		return agents.RecordResult(tx, agent.ID, result.Order, stepOutcomes(result))
	}

	err := d.results.commit(ctx, agent.OrgID, record)
	if err == nil {
		return nil
	}

	if affectsAllHosts(ctx, err) && isTransient(err) {
		return fmt.Errorf("record %s: %w", what, err)
	}

	// If the full result can never be committed, for example because it is too large, keep at least the outcomes.
	recordWithoutDetails := func(tx *state.Tx) error {
		result.Details = nil
		return record(tx)
	}

	return d.commitMessage(ctx, what, record, recordWithoutDetails)
}

// onAlert commits an agent's report that a resource has drifted or is compliant again, and confirms it with a signed
// receipt.
func (d *Dispatcher) onAlert(ctx context.Context, l *link, data []byte) error {
	var alert wire.Alert
	agent, err := d.openAgentMessage(data, wire.KindAlert, &alert)
	if err != nil {
		return err
	}

	isRepeat := agents.AlertRecorded(d.cfg.Store.Local(), agent.ID, observation(alert))
	d.noteActivity(l, agent.ID)
	if !isRepeat {
		record := func(tx *state.Tx) error {
			return agents.RecordAlert(tx, agent.ID, observation(alert), d.driftLimits())
		}

		if err := d.commitMessage(ctx, "alert of agent "+agent.ID, record, nil); err != nil {
			return err
		}
	}

	return d.sendReceipt(ctx, l, agent, alert.Sequence)
}

// sendReceipt tells an agent to stop repeating the message with a sequence number. Progress reports have sequence 0 and
// get no receipt.
func (d *Dispatcher) sendReceipt(ctx context.Context, l *link, agent *model.Agent, sequence uint64) error {
	if sequence == 0 {
		return nil
	}

	receipt := wire.Receipt{Agent: agent.ID, Sequences: []uint64{sequence}}
	body, err := d.seal(d.cfg.Store.Local(), agent, wire.KindReceipt, receipt)
	if err != nil {
		return err
	}

	if err := l.publish(ctx, agent.ID, body); err != nil {
		d.log.Debug("receipt not published; the agent will send the message again", "agent", agent.ID, "error", err)
	}

	return nil
}

// commitMessage commits record, which stores an agent's message, and returns temporary errors so that the message is
// retried. If record can never succeed, commitMessage logs that and commits the smaller fallback recordOutcome, if
// there is one. It then returns nil, so that the caller sends a receipt.
func (d *Dispatcher) commitMessage(
	ctx context.Context, what string, record, recordOutcome func(tx *state.Tx) error,
) error {
	err := d.cfg.Store.Update(ctx, record)
	if err == nil {
		return nil
	}

	// The fallback omits the details that may have caused a panic.
	err = fmt.Errorf("record %s: %w", what, err)
	mayAvoidPanic := panics.Is(err) && recordOutcome != nil
	if isTransient(err) && !mayAvoidPanic {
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

func (d *Dispatcher) driftLimits() agents.DriftLimits {
	return agents.DriftLimits{Errors: d.cfg.Limits.DriftedResources, Bytes: d.cfg.Limits.DriftBytes}
}
