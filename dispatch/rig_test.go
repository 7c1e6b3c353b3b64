package dispatch_test

import (
	"context"
	"crypto/ecdh"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/agenttest"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/dispatch"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/poll"
)

// within limits each wait of these tests.
const within = 60 * time.Second

// rig is a store with one organization, a hub that can be replaced, and a dispatcher that uses both.
type rig struct {
	t         *testing.T
	ctx       context.Context
	db        *statetest.DB
	store     dispatch.Store // for the dispatcher; nil: db
	extraHubs func() []dispatch.Hub
	brokers   func() []dispatch.Hub // replaces all hubs; may be nil
	org       string
	env       string
	keys      wire.OrganizationKeys // the first ones
	addr      string                // of the hub; the same after a restart
	hub       atomic.Pointer[hub.Hub]
	trusted   string // address for the orchestrator's connections
	listen    func(network, addr string) (net.Listener, error)
	dial      dialFunc
	addresses atomic.Pointer[[]string] // of the bus, for agents; nil: none are sent
	term      uint64
	heartbeat time.Duration // interval
	probe     time.Duration // interval; 0: the default
	log       *slog.Logger
	limits    limits.Limits // of the hub; zero: the defaults
	stop      context.CancelFunc
	done      chan error

	dispatcher     *dispatch.Dispatcher
	requestedEpoch atomic.Uint64 // the argument of the last call of RequestEpoch
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// nodeStore returns the time of the last commit, as the state of a node does.
type nodeStore struct{ *statetest.DB }

func (s nodeStore) Local() *state.View { return s.Store().View() }

type keys struct{ db *statetest.DB }

func (k keys) AgentKey(_ context.Context, id string) (ed25519.PublicKey, error) {
	return orNoKey(enrollment.AgentKey(k.db.Local(), id))
}

func (k keys) TokenKey(_ context.Context, id string) (ed25519.PublicKey, error) {
	return orNoKey(enrollment.TokenKey(k.db.Local(), id))
}

func orNoKey(key ed25519.PublicKey, err error) (ed25519.PublicKey, error) {
	if err != nil {
		return nil, errors.Join(bus.ErrNoKey, err)
	}

	return key, nil
}

func newRig(t *testing.T) *rig {
	t.Helper()
	return newRigWithLimits(t, limits.Limits{})
}

func newRigWithLimits(t *testing.T, ofHub limits.Limits) *rig {
	t.Helper()
	return startRig(t, ofHub, net.Listen, new(net.Dialer).DialContext)
}

func startRig(
	t *testing.T,
	ofHub limits.Limits,
	listen func(network, addr string) (net.Listener, error),
	dial dialFunc,
) *rig {
	t.Helper()
	ports, err := freeport.Take("127.0.0.1", 2) // restarted hubs use the same ports
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	r := &rig{
		t:         t,
		ctx:       ctx,
		db:        statetest.New(t, orchestrate.Tables()...),
		term:      1,
		heartbeat: 200 * time.Millisecond,
		limits:    ofHub,
		log:       slog.New(slog.DiscardHandler),
	}

	r.addr = fmt.Sprint("127.0.0.1:", ports[0])
	r.trusted = fmt.Sprint("127.0.0.1:", ports[1])
	r.listen = listen
	r.dial = dial
	t.Cleanup(func() {
		r.stopDispatch()
		cancel()
		r.hub.Load().Close()
	})

	r.update(func(tx *state.Tx) error {
		org, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "acme"}, "", false)
		if err != nil {
			return err
		}

		env, err := orchestrate.CreateEnvironment(tx, org.ID, model.Environment{Name: "prod"})
		if err != nil {
			return err
		}

		r.org = org.ID
		r.env = env.ID
		return nil
	})

	r.keys = wire.OrganizationKeys(r.orgKeys().Public)
	r.startHub()
	r.startDispatch()
	return r
}

func (r *rig) update(fn func(tx *state.Tx) error) {
	r.t.Helper()
	if err := r.db.Update(r.ctx, fn); err != nil {
		r.t.Fatal(err)
	}
}

// startHub starts an empty hub at the rig's address.
func (r *rig) startHub() {
	r.t.Helper()

	// A process that was just started may still have a copy of the last listener.
	listen := func(addr string) (ln net.Listener) {
		poll.Until(r.t, "the port "+addr, func() bool {
			var err error
			ln, err = r.listen("tcp", addr)
			return err == nil
		})

		return ln
	}

	ln := listen(r.addr)
	inner := listen(r.trusted)
	h := hub.New(hub.Config{
		Auth:          bus.NewPolicy(keys{r.db}, bus.PolicyOptions{}),
		Log:           slog.New(slog.DiscardHandler),
		Limits:        r.limits,
		ReportRepeats: 20 * time.Millisecond,
	})

	go h.ServeTrusted(r.ctx, inner)
	r.hub.Store(h)
	go h.Serve(r.ctx, ln, nil)
}

func (r *rig) startDispatch() {
	r.t.Helper()
	ctx, cancel := context.WithCancel(r.ctx)
	var store dispatch.Store = nodeStore{r.db}
	if r.store != nil {
		store = r.store
	}

	var addresses func() []string
	if r.addresses.Load() != nil {
		addresses = func() []string { return *r.addresses.Load() }
	}

	d := dispatch.New(dispatch.Config{
		Addresses:    addresses,
		Term:         r.term,
		Version:      "0.2.0",
		RequestEpoch: r.requestedEpoch.Store,
		Authenticate: func(_ state.Reader, text string) ([]byte, error) {
			sum := sha256.Sum256([]byte(text))
			return sum[:], nil
		},
		Store:         store,
		Log:           r.log,
		HubsInterval:  20 * time.Millisecond,
		ProbeInterval: r.probe,
		Heartbeat:     r.heartbeat,
		MinBackoff:    100 * time.Millisecond,
		MaxBackoff:    400 * time.Millisecond,
		Hubs: func() []dispatch.Hub {
			if r.brokers != nil {
				return r.brokers()
			}

			hubs := []dispatch.Hub{r.makeHub("h1", r.dialTrusted)}
			if r.extraHubs != nil {
				hubs = append(hubs, r.extraHubs()...)
			}

			return hubs
		},
	})

	done := make(chan error, 1)
	go func() { done <- d.Run(ctx) }()
	r.dispatcher = d
	r.stop = cancel
	r.done = done
}

// makeHub returns a hub that is connected to by dial.
func (r *rig) makeHub(name string, dial func(ctx context.Context) (net.Conn, error)) dispatch.Hub {
	return dispatch.Hub{
		Name: name,
		Config: bus.Config{
			URLs:       []string{"amqp://hub"},
			MinBackoff: 10 * time.Millisecond,
			MaxBackoff: 50 * time.Millisecond,
			Login:      func(context.Context) (string, string, error) { return bus.UserOrchestrator, "", nil },
			NetDial:    func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx) },
		},
	}
}

// dialTrusted opens a connection that the hub accepts as the orchestrator's.
func (r *rig) dialTrusted(ctx context.Context) (net.Conn, error) {
	return r.dial(ctx, "tcp", r.trusted)
}

func (r *rig) stopDispatch() {
	if r.stop == nil {
		return
	}

	r.stop()
	select {
	case err := <-r.done:
		if err != nil {
			r.t.Errorf("dispatch ended with %v", err)
		}
	case <-time.After(within):
		r.t.Error("dispatch did not stop")
	}

	r.stop = nil
}

// newTerm replaces the dispatcher with the next leader's dispatcher.
func (r *rig) newTerm() {
	r.stopDispatch()
	r.term++
	r.startDispatch()
}

// newToken creates an enrollment token.
func (r *rig) newToken(uses int) wire.EnrollToken {
	r.t.Helper()
	seed := make([]byte, ed25519.SeedSize)
	rand.Read(seed)
	tok := wire.EnrollToken{
		ID:           strings.ToLower(rand.Text()),
		Seed:         seed,
		Key:          r.keys.Signing,
		OrgID:        r.org,
		Organization: "acme",
		Environment:  "prod",
	}

	r.update(func(tx *state.Tx) error {
		_, err := enrollment.CreateEnrollToken(tx, r.env, tok.ID,
			tok.PrivateKey().Public().(ed25519.PublicKey), uses, time.Time{}, "test")
		return err
	})

	return tok
}

// FakeAgent implements the agent's side of the protocol step by step.
type FakeAgent struct {
	r       *rig
	key     ed25519.PrivateKey
	id      string
	counter atomic.Uint64
}

func (r *rig) newAgent() *FakeAgent {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		r.t.Fatal(err)
	}

	return &FakeAgent{r: r, key: key, id: wire.AgentID(key.Public().(ed25519.PublicKey))}
}

func (a *FakeAgent) keys() wire.Agent {
	return wire.Agent{Key: a.key, SealingKeys: []*ecdh.PrivateKey{agenttest.SealingKey(a.key)}, Organization: a.r.keys}
}

func (a *FakeAgent) sealingKey() []byte { return agenttest.SealingKey(a.key).PublicKey().Bytes() }

func (a *FakeAgent) keyStatus() wire.KeyStatus {
	return wire.KeyStatus{Organization: a.r.keys, Sealing: wire.SealingKey{Public: a.sealingKey()}}
}

func (a *FakeAgent) open(data []byte, kind wire.Kind, into any) error {
	_, err := a.keys().Open(data, kind, into)
	return err
}

// sign returns a message of the agent. It is encrypted unless it is a heartbeat, which gets the agent's keys if it has
// none.
func (a *FakeAgent) sign(kind wire.Kind, body any) []byte {
	b, err := a.keys().Seal(kind, body)
	if p, ok := body.(wire.Presence); ok {
		if p.Keys.Sealing.Public == nil {
			p.Keys = a.keyStatus()
		}

		b, err = wire.Sign(kind, a.key, p)
	}

	if err != nil {
		panic(err) // the bodies are valid
	}

	return b
}

func (a *FakeAgent) dial(user string, key ed25519.PrivateKey) *bus.Session {
	a.r.t.Helper()
	c, err := bus.New(bus.Config{
		URLs:    []string{"amqp://" + a.r.addr},
		NetDial: a.r.dial,
		Log:     slog.New(slog.DiscardHandler),
		Login: func(context.Context) (string, string, error) {
			n := uint64(time.Now().UnixNano()) + a.counter.Add(1)
			pw, err := wire.SignLogin(user, n, time.Now(), key)
			return user, pw, err
		},
	})
	if err != nil {
		a.r.t.Fatal(err)
	}

	var s *bus.Session
	poll.Until(a.r.t, "a session of "+user, func() bool {
		if s, err = c.Dial(a.r.ctx); err != nil {
			a.r.t.Logf("dial as %s: %v", user, err)
		}

		return err == nil
	})

	a.r.t.Cleanup(func() { s.Close() })
	return s
}

// enroll enrolls the agent and returns the verified response.
func (a *FakeAgent) enroll(tok wire.EnrollToken, name string) (w wire.Welcome, refusal string) {
	t := a.r.t
	t.Helper()
	s := a.dial(bus.EnrollUser(tok.ID), tok.PrivateKey())
	defer s.Close() // its queue is exclusive, and the next attempt uses the same name

	queue, err := bus.DeclareEnrollReplyQueue(a.r.ctx, s, tok.ID, a.id)
	if err != nil {
		t.Fatal(err)
	}

	answers, err := s.Consume(a.r.ctx, queue, 1)
	if err != nil {
		t.Fatal(err)
	}

	body, err := wire.SignEnroll(tok, a.key, wire.Enroll{
		Name:       name,
		SealingKey: a.sealingKey(),
		ReplyTo:    queue,
		At:         time.Now(),
	})
	if err != nil {
		t.Fatal(err)
	}

	if err := s.Publish(a.r.ctx, bus.ExchangeEnroll, bus.KeyEnroll, true, body); err != nil {
		if bus.IsNotFound(err) || errors.Is(err, bus.ErrReturned) { // the dispatcher has not declared the exchange yet
			s.Close()
			return a.enroll(tok, name)
		}

		t.Fatal(err)
	}

	m := a.nextMessage(answers)
	if kind, _ := wire.PeekKind(m.Body); kind == wire.KindRefusal {
		var ref wire.Refusal
		if err := a.open(m.Body, wire.KindRefusal, &ref); err != nil {
			t.Fatal(err)
		}

		return w, ref.Reason
	}

	if err := a.open(m.Body, wire.KindWelcome, &w); err != nil {
		t.Fatal(err)
	}

	return w, ""
}

func (a *FakeAgent) nextMessage(ds <-chan bus.Delivery) bus.Delivery {
	a.r.t.Helper()
	select {
	case m, ok := <-ds:
		if !ok {
			a.r.t.Fatal("the consumer ended")
		}

		if err := m.Ack(); err != nil {
			a.r.t.Fatal(err)
		}

		return m
	case <-time.After(within):
		a.r.t.Fatal("nothing came")
	}

	return bus.Delivery{}
}

// connect logs in as the agent and consumes its queue.
func (a *FakeAgent) connect() (*bus.Session, <-chan bus.Delivery) {
	a.r.t.Helper()
	s := a.dial(bus.AgentUser(a.id), a.key)
	ds, err := s.Consume(a.r.ctx, bus.AgentQueue(a.id), 10)
	if err != nil {
		a.r.t.Fatal(err)
	}

	return s, ds
}

// nextOrder waits for the next order and returns it as JSON, too. It skips other messages.
func (a *FakeAgent) nextOrder(ds <-chan bus.Delivery) (wire.Order, []byte) {
	a.r.t.Helper()
	for {
		m := a.nextMessage(ds)
		if kind, _ := wire.PeekKind(m.Body); kind != wire.KindOrder {
			continue
		}

		var o wire.Order
		if err := a.open(m.Body, wire.KindOrder, &o); err != nil {
			a.r.t.Fatal(err)
		}

		text, _ := json.Marshal(o)
		return o, text
	}
}

// waitForReceipt waits for the receipt of a sequence. It skips other messages.
func (a *FakeAgent) waitForReceipt(ds <-chan bus.Delivery, seq uint64) {
	a.r.t.Helper()
	for {
		m := a.nextMessage(ds)
		var rc wire.Receipt
		if a.open(m.Body, wire.KindReceipt, &rc) != nil {
			continue
		}

		for _, s := range rc.Sequences {
			if s == seq {
				return
			}
		}
	}
}

func (a *FakeAgent) send(s *bus.Session, kind wire.Kind, talk bus.Topic, body any) {
	a.r.t.Helper()
	if err := s.Publish(a.r.ctx, bus.ExchangeAgents, bus.RoutingKey(a.id, talk), true, a.sign(kind, body)); err != nil {
		a.r.t.Fatal(err)
	}
}

// queueChange queues a change with n steps for the agent's host.
func (r *rig) queueChange(a *FakeAgent, n int) string {
	r.t.Helper()
	var id string
	r.update(func(tx *state.Tx) error {
		agent, _ := state.Get[model.Agent](tx, a.id)
		d := plan.Draft{Description: "a change"}
		for i := range n {
			d.Tasks = append(d.Tasks, model.Task{
				OrderNum:    i,
				Description: "step",
				Type:        "files",
				Resource:    "/x",
				Verb:        "apply",
			})
		}

		c, err := delivery.QueueChange(tx, agent.HostID, d)
		if err == nil {
			id = c.ID
		}

		return err
	})

	return id
}

func (r *rig) getChange(id string) *model.Change {
	view := r.db.Local()
	found, ok := state.Get[model.Change](view, id)
	if !ok { // after a restore, until the agent has reported it
		return nil
	}

	return lookup.WithTasks(view, found)
}

// oneStep returns a result that reports one step only.
func oneStep(order string, sequence uint64, r wire.StepResult) wire.Result {
	outcomes := strings.Repeat(string(wire.OutcomePending), r.Step) + string(wire.OutcomeOf(r))
	return wire.Result{Order: order, Sequence: sequence, Outcomes: outcomes, Details: []wire.StepResult{r}, At: time.Now()}
}
