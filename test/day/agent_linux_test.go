package day

import (
	"context"
	"crypto/ecdh"
	"encoding/json"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/agent/once"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
)

// prefetch is the number of unacknowledged messages that the real agent accepts.
const prefetch = 32

// errRedial ends a connection that the agent replaces, as the real one does to test a risky change.
var errRedial = errors.New("the agent connects again")

// lightAgent sends the messages that a real agent would, but has no journal and no resource types. It uses the real
// code for enrollment, the bus, encryption and commands. Only the goroutine that calls run uses its fields, apart from
// machine and damage.
type lightAgent struct {
	machine *machine
	damage  chan struct{} // a value makes a file drift

	keys       wire.Agent
	bus        bus.Config
	documents  map[string]wire.Document // by command
	executions *once.Runner
	session    *bus.Session
	presence   wire.Presence

	order       *wire.Order       // nil between orders
	contents    map[string][]byte // of the order, by digest
	outcomes    string            // of the order, once it has been applied
	sequence    uint64
	unconfirmed map[uint64]once.Message // results and alerts, by sequence
}

// enroll registers a new host, and returns its agent, which keeps its files in dir.
func enroll(ctx context.Context, dir string, o agent.EnrollOptions) (_ *lightAgent, err error) {
	o.Log = slog.New(slog.DiscardHandler)
	state, err := agent.OpenState(dir)
	if err != nil {
		return nil, err
	}

	if err := errors.Join(agent.Enroll(ctx, state, o), state.Close()); err != nil {
		return nil, err
	}

	sealingKey, err := readSealingKey(dir)
	if err != nil {
		return nil, err
	}

	id := state.Identity
	a := &lightAgent{machine: newMachine(), damage: make(chan struct{}, 1), unconfirmed: map[uint64]once.Message{}}
	a.keys = wire.Agent{
		ID:           id.Agent,
		Key:          state.Key,
		SealingKeys:  []*ecdh.PrivateKey{sealingKey},
		Organization: id.Keys,
		MessageKeys:  &wire.MessageKeys{},
	}
	a.presence = wire.Presence{
		Agent:   id.Agent,
		Version: "light",
		Started: time.Now(),
		Journal: id.Agent,
		Keys: wire.KeyStatus{
			Organization: id.Keys,
			Sealing:      wire.SealingKey{Public: sealingKey.PublicKey().Bytes()},
			CA:           o.Token.CA,
		},
	}
	a.executions = once.New(once.Options{
		Log:       o.Log,
		Dir:       filepath.Join(dir, "executions"),
		Executors: map[string]once.Executor{wire.ExecuteCommand: a.machine},
		Check:     func(wire.Execution) error { return nil },
		SinceBoot: sys.SinceBoot,
	})

	a.bus = bus.Config{URLs: o.URLs, Login: a.login}
	if o.Token.CA != "" {
		a.bus.TLS = (&bus.Pin{Digest: o.Token.CA}).Config()
	}

	return a, nil
}

func readSealingKey(dir string) (*ecdh.PrivateKey, error) {
	data, err := os.ReadFile(filepath.Join(dir, "sealing.json"))
	if err != nil {
		return nil, err
	}

	var keys struct{ Current []byte }
	if err := json.Unmarshal(data, &keys); err != nil {
		return nil, err
	}

	return ecdh.X25519().NewPrivateKey(keys.Current)
}

func (a *lightAgent) login(context.Context) (user, password string, err error) {
	user = bus.AgentUser(a.keys.ID)
	password, err = a.keys.SignLogin(user, uint64(time.Now().UnixNano()), time.Now())
	return user, password, err
}

// run keeps the agent connected until ctx ends.
func (a *lightAgent) run(ctx context.Context) error {
	conn, err := bus.New(a.bus)
	if err != nil {
		return err
	}

	for {
		err := conn.Run(ctx, a.serve)
		if !errors.Is(err, errRedial) {
			return err
		}
	}
}

// serve handles one connection.
func (a *lightAgent) serve(ctx context.Context, session *bus.Session) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	deliveries, err := session.Consume(ctx, bus.AgentQueue(a.keys.ID), prefetch)
	if err != nil {
		return err
	}

	a.machine.isConnected.Store(true)
	defer a.machine.isConnected.Store(false)

	a.session = session
	a.presence.Connected = time.Now()
	timer := time.NewTimer(rand.N(agent.DefaultHeartbeat))
	defer timer.Stop()

	for err = a.beat(ctx); err == nil; {
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-timer.C:
			timer.Reset(agent.DefaultHeartbeat)
			err = a.beat(ctx)
		case <-a.damage:
			err = a.sendAlert(ctx, a.machine.drift())
		case m := <-a.executions.Messages():
			err = a.send(ctx, m.Kind, m.Body)
		case delivery, ok := <-deliveries:
			if !ok {
				return errors.New("the broker has closed the consumer")
			}

			if err = delivery.Ack(); err == nil {
				err = a.receive(ctx, delivery.Body)
			}
		}
	}

	return err
}

// beat sends a heartbeat, and repeats the messages that still lack their response.
func (a *lightAgent) beat(ctx context.Context) error {
	a.presence.Age = time.Since(a.presence.Connected)
	a.presence.Inventory = wire.NativeDigests{
		Facts:    a.documents[wire.CommandFacts].Digest[:16],
		Packages: a.documents[wire.CommandPackages].Digest[:16],
		Sources:  a.documents[wire.CommandSources].Digest[:16],
	}

	data, err := a.keys.Sign(wire.KindPresence, a.presence)
	if err != nil {
		return err
	}

	if err := a.publish(ctx, bus.TopicPresence, data); err != nil {
		return err
	}

	if err := a.sendOldest(ctx); err != nil {
		return err
	}

	return a.advance(ctx)
}

func (a *lightAgent) publish(ctx context.Context, topic bus.Topic, data []byte) error {
	return a.session.Publish(ctx, bus.ExchangeAgents, bus.RoutingKey(a.keys.ID, topic), false, data)
}

func (a *lightAgent) send(ctx context.Context, kind wire.Kind, body any) error {
	data, err := a.keys.Seal(kind, body)
	if err != nil {
		return err
	}

	switch kind {
	case wire.KindAlert:
		return a.publish(ctx, bus.TopicAlert, data)
	case wire.KindDocument:
		return a.publish(ctx, bus.TopicFact, data)
	default:
		return a.publish(ctx, bus.TopicReply, data)
	}
}

// sendOldest sends the first message that has no receipt. The others wait, because their order matters.
func (a *lightAgent) sendOldest(ctx context.Context) error {
	if len(a.unconfirmed) == 0 {
		return nil
	}

	m := a.unconfirmed[slices.Min(slices.Collect(maps.Keys(a.unconfirmed)))]
	return a.send(ctx, m.Kind, m.Body)
}

func (a *lightAgent) queueAlert(alert wire.Alert) {
	a.sequence++
	alert.Agent = a.keys.ID
	alert.Sequence = a.sequence
	a.unconfirmed[a.sequence] = once.Message{Kind: wire.KindAlert, Body: alert}
}

func (a *lightAgent) sendAlert(ctx context.Context, alert wire.Alert) error {
	a.queueAlert(alert)
	return a.sendOldest(ctx)
}

// receive handles a message from the cluster. A message that it can't handle ends the agent, which fails the test.
func (a *lightAgent) receive(ctx context.Context, data []byte) error {
	kind, err := wire.PeekKind(data)
	if err != nil {
		return bus.Stop(err)
	}

	switch kind {
	case wire.KindOrder:
		return handle(ctx, a, data, kind, a.onOrder)
	case wire.KindContents:
		return handle(ctx, a, data, kind, a.onContents)
	case wire.KindReceipt:
		return handle(ctx, a, data, kind, a.onReceipt)
	case wire.KindCollect:
		return handle(ctx, a, data, kind, a.onCollect)
	case wire.KindQuery:
		return handle(ctx, a, data, kind, a.onQuery)
	case wire.KindPolicy:
		return handle(ctx, a, data, kind, neverFails(func(p wire.Policy) { a.presence.Policy.Digest = p.Digest }))
	case wire.KindAddresses:
		return handle(ctx, a, data, kind, neverFails(func(to wire.Addresses) { a.presence.Addresses = to.Digest() }))
	case wire.KindExecution:
		return handle(ctx, a, data, kind, neverFails(a.executions.Offer))
	case wire.KindGrant:
		return handle(ctx, a, data, kind, neverFails(a.executions.Grant))
	case wire.KindSealingKey: // only confirms the keys of the enrollment
		return nil
	default:
		return bus.Stop(errors.New("unexpected message " + string(kind)))
	}
}

func handle[T any](
	ctx context.Context, a *lightAgent, data []byte, kind wire.Kind, handler func(context.Context, T) error,
) error {
	var body T
	if _, err := a.keys.Open(data, kind, &body); err != nil {
		return bus.Stop(err)
	}

	return handler(ctx, body)
}

func neverFails[T any](handler func(T)) func(context.Context, T) error {
	return func(_ context.Context, body T) error {
		handler(body)
		return nil
	}
}

func (a *lightAgent) onOrder(ctx context.Context, order wire.Order) error {
	if !a.presence.Position.Before(order.Position()) { // a repeat
		return a.sendOldest(ctx)
	}

	a.presence.Position = order.Position()
	a.order = &order
	a.contents = map[string][]byte{}
	return a.onContents(ctx, wire.Contents{Order: order.ID, Contents: order.Contents})
}

func (a *lightAgent) onContents(ctx context.Context, c wire.Contents) error {
	switch {
	case a.order == nil:
		return nil
	case c.Order == a.nonce():
		return a.finish(ctx)
	}

	for _, content := range c.Contents {
		a.contents[content.Digest] = content.Data
	}

	return a.advance(ctx)
}

// nonce returns the ID of an order that doesn't exist. Asking for it tests whether the leader can be reached.
func (a *lightAgent) nonce() string { return "after-" + a.order.ID }

// advance takes the next step of the open order, if there is one.
func (a *lightAgent) advance(ctx context.Context) error {
	if a.order == nil {
		return nil
	}

	if a.outcomes != "" {
		return a.send(ctx, wire.KindFetch, wire.Fetch{Agent: a.keys.ID, Order: a.nonce()})
	}

	steps, missing, err := a.listSteps()
	if err != nil {
		return bus.Stop(err)
	}

	if len(missing) > 0 {
		return a.send(ctx, wire.KindFetch, wire.Fetch{Agent: a.keys.ID, Order: a.order.ID, Missing: missing})
	}

	applied := a.machine.apply(steps, a.contents)
	a.outcomes = applied.outcomes
	if applied.repair != nil {
		a.queueAlert(*applied.repair)
	}

	if applied.isRisky {
		return bus.Stop(errRedial)
	}

	return a.finish(ctx)
}

// listSteps returns the steps of the open order, or else the contents that the agent still lacks.
func (a *lightAgent) listSteps() (steps []wire.Step, missing []wire.Missing, err error) {
	for _, catalog := range a.order.Catalogs {
		data, ok := a.contents[catalog.Digest]
		if !ok {
			return nil, []wire.Missing{{Digest: catalog.Digest}}, nil
		}

		var part []wire.Step
		if err := json.Unmarshal(data, &part); err != nil {
			return nil, nil, err
		}

		steps = append(steps, part...)
	}

	for _, step := range steps {
		if _, ok := a.contents[step.Content]; !ok && step.Content != "" {
			missing = append(missing, wire.Missing{Digest: step.Content})
		}
	}

	return steps, missing, nil
}

func (a *lightAgent) finish(ctx context.Context) error {
	a.sequence++
	result := wire.Result{Agent: a.keys.ID, Order: a.order.ID, Sequence: a.sequence, Outcomes: a.outcomes, At: time.Now()}
	a.unconfirmed[a.sequence] = once.Message{Kind: wire.KindResult, Body: result}
	a.order = nil
	a.contents = nil
	a.outcomes = ""
	return a.sendOldest(ctx)
}

func (a *lightAgent) onReceipt(ctx context.Context, receipt wire.Receipt) error {
	before := len(a.unconfirmed)
	for _, sequence := range receipt.Sequences {
		delete(a.unconfirmed, sequence)
	}

	if len(a.unconfirmed) == before {
		return nil
	}

	return a.sendOldest(ctx)
}

func (a *lightAgent) onCollect(ctx context.Context, c wire.Collect) error {
	document := a.documents[c.Command]
	document.Run = c.Run
	return a.send(ctx, wire.KindDocument, document)
}

// onQuery responds to the question of a plan about what its steps would do.
func (a *lightAgent) onQuery(ctx context.Context, q wire.Query) error {
	const maxSteps = 1000
	steps, err := wire.Decompress[wire.Step](q.Question.Steps, maxSteps)
	if err != nil {
		return bus.Stop(err)
	}

	predictions, err := wire.Compress(a.machine.predict(steps))
	if err != nil {
		return bus.Stop(err)
	}

	answer, err := wire.SealAnswer(q, wire.Answer{Part: predictions})
	if err != nil {
		return bus.Stop(err)
	}

	return a.send(ctx, wire.KindAnswer, answer)
}
