// Package agenttest is a small orchestrator for tests of the agent: a real hub with TLS, one organization,
// tokens, orders and receipts. It records everything that agents send.
package agenttest

import (
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"encoding/hex"
	"fmt"
	"maps"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
)

// Orchestrator is one organization and its hub.
type Orchestrator struct {
	URL   string           // of the hub, amqps://
	Token wire.EnrollToken // good for any number of enrollments

	t        testing.TB
	key      ed25519.PrivateKey
	trusted  string // address of the hub's listener for nodes
	startHub func() // starts a hub

	mu       sync.Mutex
	hub      *hub.Hub
	refuse   string // reason for refusing enrollments; "" accepts them
	mute     bool   // send no receipts
	agents   map[string]wire.Orchestrator
	names    map[string]string
	results  map[string]map[int]wire.StepResult // by order
	contents map[string][]byte                  // by digest
	alerts   []wire.Alert
	presence []wire.Presence
	session  *bus.Session
}

// Start runs a fake orchestrator with its own message broker (the hub) until the test ends. The functions in adjust
// change the hub's configuration, for example to lose messages.
func Start(t testing.TB, adjust ...func(*hub.Config)) *Orchestrator {
	t.Helper()
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		t.Fatal(err)
	}

	seed := make([]byte, ed25519.SeedSize)
	if _, err := rand.Read(seed); err != nil {
		t.Fatal(err)
	}

	chain, ca := certificates(t)
	sum := sha256.Sum256(ca)
	o := &Orchestrator{
		t:        t,
		key:      key,
		agents:   map[string]wire.Orchestrator{},
		names:    map[string]string{},
		results:  map[string]map[int]wire.StepResult{},
		contents: map[string][]byte{},
		Token: wire.EnrollToken{
			ID:           hex.EncodeToString(seed[:8]),
			Seed:         seed,
			CA:           hex.EncodeToString(sum[:]),
			Key:          key.Public().(ed25519.PublicKey),
			OrgID:        wire.KeyID(key.Public().(ed25519.PublicKey)),
			Organization: "Acme",
			Environment:  "Test",
		},
	}

	cfg := hub.Config{Auth: bus.NewPolicy(o, bus.PolicyOptions{})}
	for _, f := range adjust {
		f(&cfg)
	}

	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	ports, err := freeport.Take("127.0.0.1", 2) // RestartHub binds them again
	if err != nil {
		t.Fatal(err)
	}

	// Agents connect to the outer address with TLS, and the orchestrator to the inner, trusted one.
	outer := net.JoinHostPort("127.0.0.1", strconv.Itoa(ports[0]))
	inner := net.JoinHostPort("127.0.0.1", strconv.Itoa(ports[1]))
	o.startHub = func() {
		h := hub.New(cfg)
		o.mu.Lock()
		o.hub = h
		o.mu.Unlock()
		out := listen(t, outer)
		in := listen(t, inner)
		outer = out.Addr().String()
		inner = in.Addr().String()
		wg.Go(func() { _ = h.Serve(ctx, out, &tls.Config{Certificates: []tls.Certificate{chain}}) })
		wg.Go(func() { _ = h.ServeTrusted(ctx, in) })
	}

	o.startHub()
	o.URL = "amqps://" + outer
	o.trusted = inner
	conn, err := bus.New(bus.Config{
		URLs:       []string{"amqp://orchestrator:x@" + o.trusted},
		MinBackoff: 10 * time.Millisecond,
		MaxBackoff: 100 * time.Millisecond,
	})
	if err != nil {
		t.Fatal(err)
	}

	ready := make(chan struct{}, 1)
	wg.Go(func() {
		_ = conn.Run(ctx, func(ctx context.Context, s *bus.Session) error { return o.serveConnection(ctx, s, ready) })
	})
	t.Cleanup(func() {
		cancel()
		_ = o.current().Close()
		wg.Wait()
	})

	select {
	case <-ready:
	case <-time.After(60 * time.Second):
		t.Fatal("the test orchestrator did not start")
	}

	return o
}

func (o *Orchestrator) current() *hub.Hub {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.hub
}

// RestartHub kills the hub, which loses its queues, and starts an empty one at the same addresses. It returns
// once the orchestrator has reconnected.
func (o *Orchestrator) RestartHub() {
	o.t.Helper()
	o.mu.Lock()
	old := o.session
	o.mu.Unlock()
	o.current().Kill()
	o.startHub()
	poll.Until(o.t, "the orchestrator to reconnect", func() bool {
		o.mu.Lock()
		defer o.mu.Unlock()
		return o.session != old
	})
}

// listen waits for its port: a process that was just started may still have a copy of the last listener.
func listen(t testing.TB, addr string) (ln net.Listener) {
	t.Helper()
	poll.Until(t, "the port "+addr, func() bool {
		var err error
		ln, err = net.Listen("tcp", addr)
		return err == nil
	})

	return ln
}

// AgentKey implements bus.Keys.
func (o *Orchestrator) AgentKey(_ context.Context, id string) (ed25519.PublicKey, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if k, ok := o.agents[id]; ok {
		return k.AgentKey, nil
	}

	return nil, bus.ErrNoKey
}

// TokenKey implements bus.Keys.
func (o *Orchestrator) TokenKey(_ context.Context, id string) (ed25519.PublicKey, error) {
	if id != o.Token.ID {
		return nil, bus.ErrNoKey
	}

	return o.Token.PrivateKey().Public().(ed25519.PublicKey), nil
}

// RefuseEnrollments makes later enrollments fail for this reason; "" accepts them again.
func (o *Orchestrator) RefuseEnrollments(reason string) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.refuse = reason
}

// MuteReceipts stops or resumes the receipts.
func (o *Orchestrator) MuteReceipts(mute bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.mute = mute
}

// Disconnect closes the connections of an agent, as a load balancer may, and returns their number.
func (o *Orchestrator) Disconnect(agent string) int {
	return o.current().Disconnect(bus.AgentUser(agent))
}

// TokenFile writes the token to a temporary file and returns its path.
func (o *Orchestrator) TokenFile() string {
	o.t.Helper()
	path := filepath.Join(o.t.TempDir(), "token")
	if err := os.WriteFile(path, []byte(o.Token.String()+"\n"), 0o600); err != nil {
		o.t.Fatal(err)
	}

	return path
}

// serveConnection declares the queues on one connection to the hub, and handles the agents' messages until ctx ends. It
// signals ready once it is consuming.
func (o *Orchestrator) serveConnection(ctx context.Context, s *bus.Session, ready chan struct{}) error {
	if err := bus.Declare(ctx, s); err != nil {
		return err
	}

	o.mu.Lock()
	known := slices.Collect(maps.Keys(o.agents))
	o.mu.Unlock()
	for _, id := range known { // a restarted hub has lost their queues
		if err := bus.DeclareAgentQueue(ctx, s, id); err != nil {
			return err
		}
	}

	queues := map[string]func(context.Context, *bus.Session, bus.Delivery) error{
		bus.QueueEnrollments: o.onEnroll,
		bus.QueueReplies:     o.onMessage,
		bus.QueuePresence:    o.onMessage,
	}

	var wg sync.WaitGroup
	defer wg.Wait()

	for queue, handle := range queues {
		from, err := s.Consume(ctx, queue, 64)
		if err != nil {
			return err
		}

		wg.Go(func() {
			for d := range from {
				if err := handle(ctx, s, d); err != nil && ctx.Err() == nil {
					o.t.Errorf("test orchestrator: %v", err)
				}

				_ = d.Ack() // the connection may have ended
			}
		})
	}

	o.mu.Lock()
	o.session = s
	o.mu.Unlock()
	select {
	case ready <- struct{}{}:
	default: // a reconnection
	}

	<-ctx.Done()
	return ctx.Err()
}

// onEnroll responds to an enrollment request with a welcome or, after RefuseEnrollments, with a refusal. An unknown
// agent that asks whether it was deleted is told that it was.
func (o *Orchestrator) onEnroll(ctx context.Context, s *bus.Session, d bus.Delivery) error {
	e, err := wire.OpenEnroll(d.Body, o.Token.PrivateKey().Public().(ed25519.PublicKey))
	if err != nil {
		return fmt.Errorf("enrollment: %w", err)
	}

	keys := KeysFor(o.key, e.Key, e.SealingKey)
	o.mu.Lock()
	refuse := o.refuse

	// With Again, an agent only asks whether it was deleted. "Yes" is sent as a refusal with Deleted set.
	mayEnroll := e.Again && refuse == "" && o.agents[e.Agent].Key == nil
	if mayEnroll {
		refuse = "this agent was deleted"
	}

	if refuse == "" {
		o.agents[e.Agent] = keys
		o.names[e.Agent] = e.Name
	}

	o.mu.Unlock()
	var answer []byte
	if refuse != "" {
		answer, err = keys.Seal(wire.KindRefusal, wire.Refusal{Agent: e.Agent, Reason: refuse, Deleted: mayEnroll})
	} else {
		if err := bus.DeclareAgentQueue(ctx, s, e.Agent); err != nil {
			return err
		}

		answer, err = keys.Seal(wire.KindWelcome, wire.Welcome{
			Agent:        e.Agent,
			Organization: o.Token.Organization,
			Environment:  o.Token.Environment,
			Host:         e.Name,
			Epoch:        1,
		})
	}

	if err != nil {
		return err
	}

	_ = s.Publish(ctx, "", e.ReplyTo, true, answer) // an agent that disconnected repeats its request
	return nil
}

// onMessage records a message from an agent, and sends a receipt for a final result or an alert. An error fails the
// test.
func (o *Orchestrator) onMessage(ctx context.Context, _ *bus.Session, d bus.Delivery) error {
	id, topic, ok := bus.ParseRoutingKey(d.Key)
	o.mu.Lock()
	keys := o.agents[id]
	o.mu.Unlock()
	if !ok || keys.Key == nil {
		return fmt.Errorf("a message by the key %q", d.Key)
	}

	var sequence uint64
	switch topic {
	case bus.TopicReply:
		return o.onReply(ctx, id, keys, d.Body)
	case bus.TopicFact: // documents have no receipts
		return nil
	case bus.TopicAlert:
		var alert wire.Alert
		if err := keys.Open(d.Body, wire.KindAlert, &alert); err != nil {
			return err
		}

		o.mu.Lock()
		o.alerts = append(o.alerts, alert)
		o.mu.Unlock()
		sequence = alert.Sequence
	case bus.TopicPresence:
		var presence wire.Presence
		if err := wire.Open(d.Body, wire.KindPresence, keys.AgentKey, &presence); err != nil {
			return err
		}

		o.mu.Lock()
		o.presence = append(o.presence, presence)
		o.mu.Unlock()
		return nil
	}

	return o.sendReceipt(ctx, id, sequence)
}

// onReply handles an agent's request for contents, or the progress or result of an order.
func (o *Orchestrator) onReply(ctx context.Context, agent string, keys wire.Orchestrator, body []byte) error {
	if kind, err := wire.PeekKind(body); err != nil || kind == wire.KindFetch {
		var fetch wire.Fetch
		if err := keys.Open(body, wire.KindFetch, &fetch); err != nil {
			return err
		}

		return o.publish(ctx, agent, wire.KindContents, o.answerFetch(fetch))
	}

	var result wire.Result
	if err := keys.Open(body, wire.KindResult, &result); err != nil {
		return err
	}

	o.addResult(result)
	if result.Sequence == 0 { // progress has no receipts
		return nil
	}

	return o.sendReceipt(ctx, agent, result.Sequence)
}

// sendReceipt confirms an agent's message, unless receipts are muted.
func (o *Orchestrator) sendReceipt(ctx context.Context, agent string, sequence uint64) error {
	o.mu.Lock()
	mute := o.mute
	o.mu.Unlock()
	if mute {
		return nil
	}

	return o.publish(ctx, agent, wire.KindReceipt, wire.Receipt{Agent: agent, Sequences: []uint64{sequence}})
}

func (o *Orchestrator) addResult(r wire.Result) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.results[r.Order] == nil {
		o.results[r.Order] = map[int]wire.StepResult{}
	}

	for _, s := range r.StepResults() {
		if old, ok := o.results[r.Order][s.Step]; ok && old.Status != s.Status {
			o.t.Errorf("step %d of %s was reported as %s and then as %s", s.Step, r.Order, old.Status, s.Status)
		}

		o.results[r.Order][s.Step] = s
	}
}

func (o *Orchestrator) publish(ctx context.Context, agent string, kind wire.Kind, body any) error {
	o.mu.Lock()
	s := o.session
	keys := o.agents[agent]
	o.mu.Unlock()
	data, err := keys.Seal(kind, body)
	if err != nil {
		return err
	}

	return s.Publish(ctx, bus.ExchangeOrders, agent, false, data)
}
