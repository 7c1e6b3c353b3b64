// Package agent keeps a machine as the orchestrator described it. It takes signed orders from the bus, journals
// them, runs their steps through collections, reports the outcomes until they are confirmed, and raises alerts
// when a watched resource drifts. DESIGN.md describes what holds when the agent dies in the middle.
package agent

import (
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/cause"
	"github.com/muster-hq/muster/agent/inventory"
	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/once"
	"github.com/muster-hq/muster/agent/ownership"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/agent/stream"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/agent/upgrade"
	"github.com/muster-hq/muster/dispatch/wire"
)

// Defaults of Options.
const (
	DefaultCheckInterval = 10 * time.Minute
	DefaultStepTimeout   = 30 * time.Minute
	DefaultHeartbeat     = 10 * time.Second
)

// Options configures an Agent.
type Options struct {
	Log           *slog.Logger
	State         string // the state directory; it must exist and belong to this process alone
	Identity      Identity
	Key           ed25519.PrivateKey // the agent's first; the state directory has its successors
	Collections   []resource.Collection
	Version       string        // sent with every heartbeat
	CheckInterval time.Duration // between checks of a resource without events; 0: DefaultCheckInterval
	StepTimeout   time.Duration // 0: DefaultStepTimeout
	Heartbeat     time.Duration // interval; 0: DefaultHeartbeat
	Disk          journal.Disk  // nil: the real disk
	// Sensors replaces measured values of the machine's sensors (collection hosts), for simulated machines.
	Sensors map[string]any
	// Refused is called when the bus refuses the agent, as it does after the agent was deleted. An error ends Connect. Nil
	// does nothing.
	Refused func(ctx context.Context) error
	// Untrusted is like Refused, for a bus whose certificate the agent does not trust.
	Untrusted func(ctx context.Context) error
	// Connected is called when the bus has confirmed the first heartbeat of a connection, and with false when that
	// connection ends. Nil does nothing.
	Connected func(up bool)
	// Causes finds the likely causes of drift. If it is nil, alerts have none.
	Causes *cause.Finder
	// Proxy is the proxy for the bus, as in bus.Config.
	Proxy string
	// NetDial opens connections to the bus, as in bus.Config.
	NetDial func(ctx context.Context, network, addr string) (net.Conn, error)
	// Streams has the handler of each purpose. Streams for other purposes are refused.
	Streams map[wire.Purpose]stream.Handler
	// Binary is what an upgrade replaces. If it is nil, upgrades fail.
	Binary *upgrade.Binary
	// Guard undoes a risky change if the agent cannot. It may be nil.
	Guard *risky.Guard
	// Access limits what the server may do.
	Access Access
	// Inventory answers inventory commands. If it is nil, the agent ignores them.
	Inventory inventory.Machine
	// Patcher is nil unless the agent manages the whole machine. Without it, patches and reboots fail.
	Patcher Patcher

	boot func() (string, time.Duration) // replaces the clock of the kernel, which ignores the virtual time of tests
}

// Agent manages one machine. Open creates it, Run works on orders, Deliver accepts messages from the bus, and
// Report publishes to it. Run, Deliver and Report may be called concurrently.
type Agent struct {
	log          *slog.Logger
	identity     Identity
	access       Access
	keys         *keyring
	version      string
	started      time.Time
	interval     time.Duration
	stepTimeout  time.Duration
	heartbeat    time.Duration
	collections  resource.Set
	journal      *journal.Journal
	store        *store
	ledger       *ownership.Ledger
	contents     *contents
	risky        *risky.Machine
	link         link
	clock        *clock
	locks        *locks
	outbox       *outbox
	enforcer     *enforcer
	problems     problems
	queries      *queries
	executions   *once.Runner
	inventory    *inventory.Inventory // may be nil
	patcher      Patcher              // may be nil
	fixedSensors map[string]any       // replace measured values
	refused      func(ctx context.Context) error
	untrusted    func(ctx context.Context) error
	watches      *watches
	wake         chan struct{} // an order was accepted, or drift may have to be corrected

	journalErr chan error // a broken journal, which ends Run
	acceptMu   sync.Mutex // makes the fence check and the journal write of an order atomic

	causes     *cause.Finder // may be nil
	lastActive time.Time     // of the previous run

	loginMu   sync.Mutex
	lastLogin uint64

	stateDir  string
	proxy     string
	streams   streams
	netDial   func(ctx context.Context, network, addr string) (net.Conn, error)
	connected func(bool)
	binary    *upgrade.Binary
	local     bool // it belongs to a Local, whose user does not wait for a full disk
}

// Open reads the state directory and returns an agent that does nothing until Run.
func Open(o Options) (*Agent, error) {
	if o.Identity.Agent == "" || len(o.Identity.Keys.Signing) != ed25519.PublicKeySize ||
		len(o.Key) != ed25519.PrivateKeySize {
		return nil, errors.New("the agent's identity is incomplete: enroll it first")
	}

	a := &Agent{
		log:         o.Log,
		identity:    o.Identity,
		access:      o.Access,
		version:     o.Version,
		started:     time.Now(),
		interval:    o.CheckInterval,
		stepTimeout: o.StepTimeout,
		heartbeat:   o.Heartbeat,
		collections: resource.Set{},
		locks:       newLocks(),
		journalErr:  make(chan error, 1),
		wake:        make(chan struct{}, 1),
	}

	a.stateDir = o.State
	a.proxy = o.Proxy
	a.netDial = o.NetDial
	a.connected = o.Connected
	a.binary = o.Binary
	a.streams.handlers = o.Streams
	a.streams.answered = map[string]func() wire.Answer{}
	a.causes = o.Causes
	a.lastActive = lastActive(o.State)
	a.untrusted = o.Untrusted
	if a.log == nil {
		a.log = slog.New(slog.DiscardHandler)
	}

	if a.interval <= 0 {
		a.interval = DefaultCheckInterval
	}

	if a.stepTimeout <= 0 {
		a.stepTimeout = DefaultStepTimeout
	}

	if a.heartbeat <= 0 {
		a.heartbeat = DefaultHeartbeat
	}

	state, err := filepath.Abs(o.State)
	if err != nil {
		return nil, err
	}

	if a.keys, err = openKeyring(a.log, o.State, o.Identity, o.Key); err != nil {
		return nil, err
	}

	a.risky = &risky.Machine{Log: a.log, State: state, Collections: a.collections, Guard: o.Guard}
	if a.store, err = openStore(filepath.Join(o.State, expectedFile), a.log); err != nil {
		return nil, err
	}

	if a.ledger, err = ownership.Open(filepath.Join(o.State, originalsDir), a.log); err != nil {
		return nil, err
	}

	if a.journal, err = journal.Open(o.State, journal.Options{Log: a.log, Disk: o.Disk}); err != nil {
		return nil, err
	}

	boot := sys.BootID()
	if a.contents, err = openContents(filepath.Join(o.State, contentsDir), boot != a.journal.Seen().Boot); err != nil {
		return nil, errors.Join(err, a.journal.Close())
	}

	if o.boot == nil {
		o.boot = func() (string, time.Duration) { return boot, sys.SinceBoot() }
	}

	a.clock = newClock(a.journal.Seen(), o.boot)
	a.enforcer = openEnforcer(a)
	a.outbox, a.queries, a.fixedSensors, a.refused = newOutbox(a), newQueries(a), o.Sensors, o.Refused
	if o.Inventory != nil {
		a.inventory = inventory.New(o.Inventory, a.log)
	}

	a.setPatcher(o.Patcher)
	for _, c := range o.Collections {
		a.collections[c.Name()] = c
	}

	a.watches, a.executions = newWatches(a), newExecutions(a)
	return a, nil
}

// Run works on journaled and new orders and watches resources until ctx ends. It finishes the running step
// first. It returns ErrUpgrade, or an error if the journal can no longer be trusted; the process must then exit.
func (a *Agent) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var wg sync.WaitGroup
	holding := make(chan struct{})
	wg.Go(func() {
		if err := a.runOrders(ctx, sync.OnceFunc(func() { close(holding) })); err != nil {
			cancel(err)
		}
	})

	wg.Go(func() { a.queries.run(ctx) })
	wg.Go(func() { a.executions.Run(ctx) })
	if a.inventory != nil {
		wg.Go(func() { a.inventory.Run(ctx) })
	}

	wg.Go(func() {
		select {
		case <-ctx.Done():
		case err := <-a.journalErr:
			cancel(err)
		}
	})

	<-holding // an order that was cut off is not drift
	a.watches.run(ctx)
	wg.Wait()
	a.enforcer.close()
	if err := context.Cause(ctx); errors.Is(err, journal.ErrBroken) || errors.Is(err, ErrUpgrade) {
		return err
	}

	return nil
}

// Close closes the journal. Run and every Report must have returned.
func (a *Agent) Close() error { return a.journal.Close() }

// Counts returns how many orders are unfinished and how many messages are unconfirmed.
func (a *Agent) Counts() journal.Counts { return a.journal.Counts() }

// Probe blocks while the agent cannot accept an order or use its journal or its expected resources, as after a
// deadlock or on a hanging disk. It waits neither for the bus nor for a running step.
func (a *Agent) Probe() {
	a.acceptMu.Lock()
	defer a.acceptMu.Unlock()
	a.journal.Fence()
	a.store.list("")
}

// NextLogin returns a number above that of every earlier login. It is at least the machine's time, so that it
// also rises after the journal was lost. When the disk is full, the machine's time alone is used, so that the
// agent can still connect.
func (a *Agent) NextLogin() (uint64, error) {
	a.loginMu.Lock()
	defer a.loginMu.Unlock()

	floor := max(a.lastLogin+1, lastProbe(a.stateDir)+1, uint64(max(0, time.Now().UnixNano())))
	n, err := a.journal.NextLogin(floor)
	if errors.Is(err, journal.ErrBroken) || errors.Is(err, journal.ErrClosed) {
		return 0, a.stopIfBroken(err)
	}

	if err != nil {
		a.log.Warn("the login counter could not be kept; going by the clock", "error", err)
		n = floor
	}

	a.lastLogin = n
	return n, nil
}

// Deliver handles one message from the agent's queue. It returns nil if the message may be acknowledged: it was
// accepted, or dropped for a reason that is in the log. An error means that it could not be stored, for example
// because the disk is full; it must be delivered again later.
func (a *Agent) Deliver(envelope []byte) error {
	return a.stopIfBroken(a.deliver(envelope))
}

// stopIfBroken ends Run if err is a broken journal. It returns err.
func (a *Agent) stopIfBroken(err error) error {
	if errors.Is(err, journal.ErrBroken) {
		select {
		case a.journalErr <- err:
		default:
		}
	}

	return err
}

func (a *Agent) deliver(envelope []byte) error {
	kind, err := wire.PeekKind(envelope)
	if err != nil {
		a.log.Warn("dropped a message that cannot be read", "error", err)
		return nil
	}

	switch kind {
	case wire.KindOrder:
		return handle(a, envelope, kind, a.handleOrder)
	case wire.KindReceipt:
		return handle(a, envelope, kind, func(r wire.Receipt) error { return a.outbox.confirm(r.Sequences) })
	case wire.KindSyncRequest:
		return handle(a, envelope, kind, a.handleResync)
	case wire.KindContents:
		return handle(a, envelope, kind, neverFails(a.storeContents))
	case wire.KindQuery:
		return handle(a, envelope, kind, neverFails(a.handleQuery))
	case wire.KindPolicy:
		return handle(a, envelope, kind, neverFails(a.handlePolicy))
	case wire.KindCollect:
		return handle(a, envelope, kind, neverFails(a.handleCollect))
	case wire.KindExecution:
		return handle(a, envelope, kind, neverFails(a.executions.Offer))
	case wire.KindGrant:
		return handle(a, envelope, kind, neverFails(a.executions.Grant))
	case wire.KindSealingKey:
		return handle(a, envelope, kind, neverFails(a.keys.follow))
	default:
		a.log.Warn("dropped a message of a kind that is not for agents", "kind", kind)
		return nil
	}
}

// handle passes the body of a message to f if the organization has sealed it for this agent, and the machine allows it.
func handle[T any](a *Agent, envelope []byte, kind wire.Kind, f func(T) error) error {
	var body T
	err := a.keys.open(envelope, kind, &body)
	if err == nil {
		err = a.access.check(body)
	}

	if err != nil {
		a.log.Warn("dropped a message", "kind", kind, "error", err)
		return nil
	}

	return f(body)
}

func neverFails[T any](f func(T)) func(T) error {
	return func(body T) error {
		f(body)
		return nil
	}
}

// handleResync raises the fence to the new epoch, then answers with the sync state. Orders of earlier epochs
// are refused from then on; otherwise the response could be wrong by the time it is read.
func (a *Agent) handleResync(r wire.SyncRequest) error {
	log := a.log.With("epoch", r.Epoch, "above", r.Above)
	if r.Agent != a.identity.Agent {
		log.Warn("dropped a sync request for another agent", "for", r.Agent)
		return nil
	}

	a.acceptMu.Lock()
	defer a.acceptMu.Unlock()

	if fence := a.journal.Fence(); r.Epoch < fence.Epoch {
		log.Warn("dropped a sync request of an earlier epoch", "fence", fence.Epoch)
		return nil
	}

	a.clock.advance(r.Epoch, r.Issued)
	if err := a.problems.record(writeOrder, a.journal.Resync(r.Epoch, a.clock.lastSeen())); err != nil {
		log.Error("could not journal the new epoch; the sync request will be delivered again", "error", err)
		return fmt.Errorf("begin epoch %d: %w", r.Epoch, err)
	}

	log.Info("sending the sync state")
	a.outbox.requestSyncState(r)
	for name, w := range a.watches.all() { // report existing drift again
		for _, id := range a.store.list(name) {
			w.scheduleCheck(id, rand.N(min(a.interval, realertWithin)+1))
		}
	}

	return nil
}

// handleOrder journals a correctly signed order if it is to be run.
func (a *Agent) handleOrder(o wire.Order) error {
	a.acceptMu.Lock()
	defer a.acceptMu.Unlock()

	log := a.log.With("order", o.ID, "change", o.ChangeNum)
	if o.Agent != a.identity.Agent {
		log.Warn("dropped an order for another agent", "for", o.Agent)
		return nil
	}

	a.clock.advance(o.Epoch, o.Issued)
	if a.journal.Known(o.ID) {
		if o.Cancel && !a.journal.Canceled(o.ID) {
			log.Info("the order was canceled; its remaining steps are skipped")
			if err := a.journal.Cancel(o.ID); err != nil {
				log.Error("could not journal a cancellation; it will be delivered again", "error", err)
				return fmt.Errorf("cancel order %s: %w", o.ID, err)
			}

			a.contents.wake()
		}

		log.Debug("the order was delivered again; resending its result")
		a.outbox.resendOrder(o.ID)
		return nil
	}

	if fence := a.journal.Fence(); !fence.Below(journal.Fence{Epoch: o.Epoch, Term: o.Term, Sequence: o.Sequence}) {
		log.Warn("dropped an order that is not above the fence", "epoch", o.Epoch, "term", o.Term, "sequence", o.Sequence)
		return nil
	}

	if err := validateOrder(o); err != nil {
		log.Error("dropped an invalid order", "error", err)
		return nil
	}

	if now := a.clock.now(); !now.Before(o.Expires) {
		log.Warn("dropped an order that has expired", "expired", o.Expires, "now", now)
		return nil
	}

	for _, c := range o.Contents {
		if err := a.contents.put(c); err != nil {
			log.Warn("a content could not be stored; it will be requested again", "error", err)
		}
	}

	o.Contents = nil
	if err := a.problems.record(writeOrder, a.journal.Accept(o, a.clock.lastSeen())); err != nil {
		log.Error("could not journal an order; it is not run and will be delivered again", "error", err)
		return fmt.Errorf("accept order %s: %w", o.ID, err)
	}

	log.Info("accepted an order", "steps", o.Steps())
	wakeUp(a.wake)
	return nil
}

// storeContents stores contents that the agent has requested.
func (a *Agent) storeContents(c wire.Contents) {
	if c.Agent != a.identity.Agent {
		a.log.Warn("dropped contents for another agent", "for", c.Agent)
		return
	}

	if c.Closed != "" && !a.link.answer(c.Order) {
		a.contents.close(c.Order, c.Closed)
	}

	for _, part := range c.Contents {
		if err := a.problems.record(writeContents, a.contents.put(part)); err != nil {
			a.log.Error("a content could not be stored; it will be requested again", "order", c.Order, "error", err)
			return
		}
	}
}

// maxSteps is the maximum number of steps in an order.
const maxSteps = 100_000

// validateOrder checks what the rest of the agent relies on.
func validateOrder(o wire.Order) error {
	if o.ID == "" || o.Expires.IsZero() {
		return errors.New("it lacks its id or its expiry")
	}

	total := 0
	for _, c := range o.Catalogs {
		if err := wire.CheckDigest(c.Digest); err != nil {
			return err
		}

		if c.Steps < 0 || c.Steps > maxSteps-total {
			return fmt.Errorf("it has more than %d steps", maxSteps)
		}

		total += c.Steps
	}

	if total == 0 {
		return errors.New("it has no steps")
	}

	return nil
}

// collection returns a collection by name.
func (a *Agent) collection(name string) (resource.Collection, error) {
	if c := a.collections.Get(name); c != nil {
		return c, nil
	}

	names := make([]string, 0, len(a.collections))
	for n := range a.collections {
		names = append(names, n)
	}

	slices.Sort(names)
	return nil, fmt.Errorf("%w %q; it has: %s", errUnknownCollection, name, strings.Join(names, ", "))
}

// wakeUp signals ch, which has a buffer of one, without blocking.
func wakeUp(ch chan struct{}) {
	select {
	case ch <- struct{}{}:
	default:
	}
}
