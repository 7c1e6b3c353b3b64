package agent

import (
	"context"
	"crypto/ed25519"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/agenttest"
	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/poll"
)

// FakeType is a collection of values in memory: want {"value": v} sets the value of an id to v. It
// outlives the agents that use it, as a machine does.
type FakeType struct {
	name string

	mu         sync.Mutex
	values     map[string]string
	running    map[string]bool
	applies    []string // "id=value", in order
	acts       []string // "verb id"
	active     map[string]int
	overlapped bool // two concurrent calls for one id
	checks     int
	done       func(id string, a resource.Action, started int64) (bool, error)
	hook       func(call, id string) error // runs inside each call
	changed    func(id string)
	watching   []string
	watchErr   error
	coupled    bool

	concurrency int // of the last call to Apply
}

func newFake(name string) *FakeType {
	return &FakeType{name: name, values: map[string]string{}, running: map[string]bool{}, active: map[string]int{}}
}

func (c *FakeType) Name() string { return c.name }

func (c *FakeType) Coupled() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.coupled
}

// enter records a call and detects concurrent calls for one id.
func (c *FakeType) enter(call, id string) (leave func(), err error) {
	c.mu.Lock()
	c.active[id]++
	c.overlapped = c.overlapped || c.active[id] > 1
	hook := c.hook
	c.mu.Unlock()
	leave = func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.active[id]--
	}

	if hook != nil {
		if err := hook(call, id); err != nil {
			leave()
			return nil, err
		}
	}

	return leave, nil
}

func (c *FakeType) Read(_ context.Context, id string) (resource.State, error) {
	leave, err := c.enter("read", id)
	if err != nil {
		return nil, err
	}

	defer leave()

	c.mu.Lock()
	defer c.mu.Unlock()
	return resource.State{"value": c.values[id], "running": c.running[id]}, nil
}

func (c *FakeType) diff(id string, want json.RawMessage) (d resource.Diff, value string, err error) {
	var w struct {
		Value *string `json:"value"`
	}
	if err := json.Unmarshal(want, &w); err != nil {
		return d, "", err
	}

	c.mu.Lock()
	defer c.mu.Unlock()

	if w.Value == nil {
		return d, c.values[id], nil
	}

	if c.values[id] != *w.Value {
		d.Add("value", *w.Value, c.values[id])
		if strings.HasPrefix(c.values[id], "transitional") {
			d.Settle = time.Minute
		}
	}

	return d, *w.Value, nil
}

func (c *FakeType) Check(_ context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	leave, err := c.enter("check", id)
	if err != nil {
		return resource.Diff{}, err
	}

	defer leave()

	c.mu.Lock()
	c.checks++
	c.mu.Unlock()
	d, _, err := c.diff(id, want)
	return d, err
}

func (c *FakeType) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	leave, err := c.enter("apply", id)
	if err != nil {
		return resource.Diff{}, err
	}

	defer leave()

	d, value, err := c.diff(id, want)
	if err != nil {
		return d, err
	}

	c.set(id, value)
	c.mu.Lock()
	c.applies = append(c.applies, id+"="+value)
	c.concurrency = resource.ConcurrencyOf(ctx)
	c.mu.Unlock()
	return d, nil
}

func (c *FakeType) Act(_ context.Context, id string, a resource.Action) (resource.Output, error) {
	leave, err := c.enter("act", id)
	if err != nil {
		return resource.Output{ExitCode: 1}, err
	}

	defer leave()

	c.mu.Lock()
	c.acts = append(c.acts, a.Verb+" "+id)
	c.mu.Unlock()
	if err := c.after("acted", id); err != nil {
		return resource.Output{ExitCode: 3, Stderr: "no"}, err
	}

	return resource.Output{Stdout: "did " + id}, nil
}

func (c *FakeType) after(call, id string) error {
	c.mu.Lock()
	hook := c.hook
	c.mu.Unlock()
	if hook == nil {
		return nil
	}

	return hook(call, id)
}

func (c *FakeType) Done(_ context.Context, id string, a resource.Action, started int64) (bool, error) {
	if c.done == nil {
		return false, resource.ErrOutcomeUnknown
	}

	return c.done(id, a, started)
}

func (c *FakeType) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	c.mu.Lock()
	if err := c.watchErr; err != nil {
		c.mu.Unlock()
		return err
	}

	c.changed = changed
	c.watching = ids
	c.mu.Unlock()
	<-ctx.Done()
	return ctx.Err()
}

// set changes a value, as a person would, and fires the event.
func (c *FakeType) set(id, value string) {
	c.mu.Lock()
	c.values[id] = value
	changed := c.changed
	watched := slices.Contains(c.watching, id)
	c.mu.Unlock()
	if changed != nil && watched {
		changed(id)
	}
}

func (c *FakeType) actCount(what string) int {
	c.mu.Lock()
	defer c.mu.Unlock()

	n := 0
	for _, a := range c.acts {
		if a == what {
			n++
		}
	}

	return n
}

// FakePublisher records what the agent publishes.
type FakePublisher struct {
	t    *testing.T
	keys wire.Orchestrator
	mu   sync.Mutex
	all  []message
	fail error
}

// message is one published message.
type message struct {
	at        time.Time
	result    *wire.Result
	fetch     *wire.Fetch
	alert     *wire.Alert
	presence  *wire.Presence
	syncState *wire.SyncState
	sealed    *wire.SealedAnswer
	claim     *wire.Claim
}

func (l *FakePublisher) Publish(ctx context.Context, kind wire.Kind, envelope []byte) error {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.fail != nil {
		return l.fail
	}

	m := message{at: time.Now()}
	var err error
	switch kind {
	case wire.KindResult:
		err = l.keys.Open(envelope, kind, &m.result)
	case wire.KindFetch:
		err = l.keys.Open(envelope, kind, &m.fetch)
	case wire.KindAlert:
		err = l.keys.Open(envelope, kind, &m.alert)
	case wire.KindPresence:
		err = wire.Open(envelope, kind, l.keys.AgentKey, &m.presence)
	case wire.KindSyncState:
		if err = l.keys.Open(envelope, kind, &m.syncState); err == nil {
			err = m.syncState.Validate()
		}
	case wire.KindAnswer:
		err = l.keys.Open(envelope, kind, &m.sealed)
	case wire.KindClaim:
		err = l.keys.Open(envelope, kind, &m.claim)
	case wire.KindExecutionResult:
		err = l.keys.Open(envelope, kind, &wire.ExecutionResult{})
	default:
		err = fmt.Errorf("kind %s", kind)
	}

	if err != nil {
		l.t.Errorf("the agent published an invalid message: %v", err)
	}

	l.all = append(l.all, m)
	return nil
}

// results returns the published results of finished orders, with repeats.
func (l *FakePublisher) results() []wire.Result {
	l.mu.Lock()
	defer l.mu.Unlock()

	var out []wire.Result
	for _, m := range l.all {
		if m.result != nil && m.result.Sequence > 0 {
			out = append(out, *m.result)
		}
	}

	return out
}

// lastFetch returns the last request for contents, or nil.
func (l *FakePublisher) lastFetch() (f *wire.Fetch) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, m := range l.all {
		if m.fetch != nil {
			f = m.fetch
		}
	}

	return f
}

// syncStates returns the published sync states.
func (l *FakePublisher) syncStates() []wire.SyncState {
	l.mu.Lock()
	defer l.mu.Unlock()

	var out []wire.SyncState
	for _, m := range l.all {
		if m.syncState != nil {
			out = append(out, *m.syncState)
		}
	}

	return out
}

// answers returns the published answers to a query.
func (l *FakePublisher) answers(ask string) []wire.SealedAnswer {
	l.mu.Lock()
	defer l.mu.Unlock()

	var out []wire.SealedAnswer
	for _, m := range l.all {
		if m.sealed != nil && m.sealed.Query == ask {
			out = append(out, *m.sealed)
		}
	}

	return out
}

// alerts returns the published alerts without repeats.
func (l *FakePublisher) alerts() []message {
	l.mu.Lock()
	defer l.mu.Unlock()

	var out []message
	seen := map[uint64]bool{}
	for _, m := range l.all {
		if m.alert != nil && !seen[m.alert.Sequence] {
			seen[m.alert.Sequence] = true
			out = append(out, m)
		}
	}

	return out
}

// testAgent is an organization, a machine, and the agents that run on it one after the other.
type testAgent struct {
	t         *testing.T
	dir       string
	org       ed25519.PrivateKey
	key       ed25519.PrivateKey
	id        Identity
	files     *FakeType
	services  *FakeType
	others    []resource.Type
	newWant   func(string) any
	disk      journal.Disk
	access    Access
	patcher   Patcher
	log       *slog.Logger
	agent     *Agent
	publisher *FakePublisher
	interval  time.Duration
	cancel    func()     // begins to stop the agent
	stop      func()     // also waits until it has stopped
	ended     chan error // what Run returned
	boot      func() (string, time.Duration)
}

func newTestAgent(t *testing.T) *testAgent {
	t.Helper()
	s := &testAgent{t: t, dir: t.TempDir(), files: newFake("files"), services: newFake("services")}
	s.org = fakeKey(1)
	s.key = fakeKey(2)
	s.id = Identity{
		Agent:        wire.AgentID(s.key.Public().(ed25519.PublicKey)),
		Organization: "o",
		Environment:  "e",
		Host:         "h",
		Keys:         agenttest.OrganizationKeys(s.org),
	}

	if err := (sealingKeys{Current: s.key.Seed(), Created: time.Now()}).write(s.dir); err != nil {
		t.Fatal(err)
	}

	return s
}

func fakeKey(n byte) ed25519.PrivateKey {
	seed := make([]byte, ed25519.SeedSize)
	seed[0] = n
	return ed25519.NewKeyFromSeed(seed)
}

// start starts an agent. stop stops it as SIGTERM does.
func (s *testAgent) start() {
	s.t.Helper()
	if err := s.tryStart(); err != nil {
		s.t.Fatal(err)
	}
}

func (s *testAgent) tryStart() error {
	a, err := Open(Options{
		State:         s.dir,
		Identity:      s.id,
		Key:           s.key,
		Types:         append([]resource.Type{s.files, s.services}, s.others...),
		NewWant:       s.newWant,
		Version:       "test",
		Log:           s.log,
		Disk:          s.disk,
		CheckInterval: s.interval,
		boot:          s.boot,
		Access:        s.access,
		Patcher:       s.patcher,
	})
	if err != nil {
		return err
	}

	s.agent = a
	s.publisher = &FakePublisher{t: s.t, keys: s.keysOf(s.org)}
	ctx, cancel := context.WithCancel(context.Background())
	s.cancel = cancel
	var wg sync.WaitGroup
	ended := make(chan error, 1)
	s.ended = ended
	wg.Go(func() { ended <- a.Run(ctx) })
	wg.Go(func() { _ = a.Report(ctx, s.publisher) })
	var once sync.Once
	s.stop = func() {
		once.Do(func() {
			cancel()
			wg.Wait()
			_ = a.Close()
		})
	}

	s.t.Cleanup(s.stop)
	return nil
}

// order returns a valid order with the sequence n. Its steps are one catalog, which travels with it.
func (s *testAgent) order(n int, steps ...wire.Step) wire.Order {
	s.t.Helper()
	data, err := json.Marshal(steps)
	if err != nil {
		s.t.Fatal(err)
	}

	now := time.Now()
	c := wire.WholeContent(data)
	return wire.Order{
		ID:        fmt.Sprintf("order-%d", n),
		Agent:     s.id.Agent,
		Epoch:     1,
		Term:      1,
		Sequence:  uint64(n),
		Issued:    now,
		Expires:   now.Add(time.Hour),
		ChangeNum: n,
		Catalogs:  []wire.Catalog{{Digest: c.Digest, Steps: len(steps)}},
		Contents:  []wire.Content{c},
	}
}

// keysOf returns the keys with which the holder of a signing key talks to the agent.
func (s *testAgent) keysOf(key ed25519.PrivateKey) wire.Orchestrator {
	return agenttest.KeysFor(key, s.key.Public().(ed25519.PublicKey), agenttest.SealingKey(s.key).PublicKey().Bytes())
}

// sign returns a message that is signed with key and encrypted for the agent.
func (s *testAgent) sign(kind wire.Kind, key ed25519.PrivateKey, body any) []byte {
	s.t.Helper()
	data, err := s.keysOf(key).Seal(kind, body)
	if err != nil {
		s.t.Fatal(err)
	}

	return data
}

func (s *testAgent) send(o wire.Order) {
	s.t.Helper()
	if err := s.agent.Deliver(s.sign(wire.KindOrder, s.org, o)); err != nil {
		s.t.Fatalf("deliver: %v", err)
	}
}

func (s *testAgent) receipt(sequences ...uint64) {
	s.t.Helper()
	r := wire.Receipt{Agent: s.id.Agent, Sequences: sequences}
	if err := s.agent.Deliver(s.sign(wire.KindReceipt, s.org, r)); err != nil {
		s.t.Fatalf("deliver: %v", err)
	}
}

// outcome waits for the result of an order and returns the outcomes of its steps.
func (s *testAgent) outcome(id string) map[int]wire.StepResult {
	s.t.Helper()
	out := map[int]wire.StepResult{}
	poll.Until(s.t, "the result of "+id, func() bool {
		// A result waits for the receipts of the alerts before it.
		for _, m := range s.publisher.alerts() {
			if r := s.agent.journal.Result(id); r != nil && m.alert.Sequence < r.Sequence {
				s.receipt(m.alert.Sequence)
			}
		}

		for _, r := range s.publisher.results() {
			if r.Order != id {
				continue
			}

			for _, step := range r.StepResults() {
				out[step.Step] = step
			}
		}

		return len(out) > 0
	})

	return out
}

// sequence returns the number of an order's result.
func (s *testAgent) sequence(id string) uint64 {
	s.outcome(id)
	for _, r := range s.publisher.results() {
		if r.Order == id {
			return r.Sequence
		}
	}

	return 0
}

func apply(resourceType, id, value string) wire.Step {
	want, err := json.Marshal(map[string]string{"value": value})
	if err != nil {
		panic(err)
	}

	return wire.Step{Type: resourceType, Resource: id, Verb: wire.VerbApply, Want: want}
}

func act(resourceType, id, action string) wire.Step {
	return wire.Step{Type: resourceType, Resource: id, Verb: wire.VerbAct, Action: action}
}

func watched(s wire.Step) wire.Step {
	yes := true
	s.Monitor = &yes
	s.Origin = wire.Origin{Application: "app", Type: s.Type, Name: s.Resource}
	return s
}

var errFake = errors.New("fake failure")
