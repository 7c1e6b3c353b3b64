// Package agent keeps a machine in the desired state that the orchestrator sends. It receives signed orders from the
// message bus, journals them, runs their steps through resource types, and reports the results until they are
// confirmed. It then watches the resources, and reports or corrects drift.
//
// DESIGN.md explains how it works and what happens when the agent dies in the middle of an order.
package agent

import (
	"cmp"
	"context"
	"crypto/ed25519"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"math/rand/v2"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/agent/cause"
	"github.com/muster-hq/muster/agent/edits"
	"github.com/muster-hq/muster/agent/health"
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
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/sleep"
)

// Defaults of Options.
const (
	DefaultCheckInterval = 10 * time.Minute
	DefaultStepTimeout   = 30 * time.Minute
	DefaultHeartbeat     = 10 * time.Second
)

// Options configures an Agent.
type Options struct {
	Log      *slog.Logger
	State    string // the state directory; it must exist and belong to this process alone
	Identity Identity
	// Key is the agent's original signing key. Keys that have replaced it are in the state directory.
	Key           ed25519.PrivateKey
	Types         []resource.Type
	Version       string        // sent with every heartbeat
	Schema        uint32        // likewise
	CheckInterval time.Duration // between checks of a resource without events; 0: DefaultCheckInterval
	StepTimeout   time.Duration // 0: DefaultStepTimeout
	Heartbeat     time.Duration // interval; 0: DefaultHeartbeat
	Disk          journal.Disk  // nil: the real disk
	// NewWant is resourcetype.NewWant if Types has the built-in types. If it is nil, an unknown attribute fails only its
	// own step.
	NewWant func(resourceType string) any
	// Sensors replaces measured values of the machine's sensors (resource type hosts), for simulated machines.
	Sensors map[string]any
	// Refused is called when the bus refuses the agent, as it does after the agent was deleted. An error ends Connect. Nil
	// does nothing.
	Refused func(ctx context.Context) error
	// Untrusted is like Refused, for a bus whose certificate the agent does not trust.
	Untrusted func(ctx context.Context) error
	// Connected is called when the bus has confirmed the first heartbeat of a connection, and with false when that
	// connection ends. Nil does nothing.
	Connected func(up bool)
	// OrderEnded is called after each order. It must not block. Nil does nothing.
	OrderEnded func()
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
	// Supervisors lets commands outlive the agent. If it is nil, they run below this process.
	Supervisors *once.Supervisors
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
	schema       uint32
	newWant      func(resourceType string) any // may be nil
	started      time.Time
	interval     time.Duration
	stepTimeout  time.Duration
	heartbeat    time.Duration
	types        resource.Set
	journal      *journal.Journal
	store        *store
	ledger       *ownership.Ledger
	edits        *edits.Store
	contents     *contents
	risky        *risky.Machine
	health       *health.Monitor // nil if the machine has no service manager, or is simulated
	link         link
	clock        *clock
	locks        *limits.Slots // one for each resource, so that its type never gets two calls for it at once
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

	lastDrop     atomic.Pointer[time.Time] // when the latest message arrived, if it was unreadable
	hasReadOrder atomic.Bool               // in this process
	isEmptied    atomic.Bool               // the last order gave up the last watched resource
	refusals     atomic.Int64              // logins that the bus has refused in a row

	causes *cause.Finder // may be nil
	// lastActive is when the previous agent process last wrote the journal.
	lastActive time.Time

	loginMu   sync.Mutex
	lastLogin uint64

	stateDir   string
	proxy      string
	addresses  atomic.Pointer[wire.Addresses] // never nil
	streams    streams
	netDial    func(ctx context.Context, network, addr string) (net.Conn, error)
	connected  func(bool)
	orderEnded func()
	binary     *upgrade.Binary
	// local is set for the agent inside a Local, which fails on a full disk instead of keeping its user waiting.
	local bool
	// announceWait is LocalOptions.Waiting.
	announceWait func(units []string)
}

// Open returns an agent for an enrolled machine. From the directory o.State it loads the keys, the journal of orders,
// the expectations (the desired states that it watches for drift) and the records of how it first found each resource.
// It applies defaults for unset options.
//
// The agent does nothing until Run is called, and must be closed with Close.
func Open(o Options) (*Agent, error) {
	if o.Identity.Agent == "" || len(o.Identity.Keys.Signing) != ed25519.PublicKeySize ||
		len(o.Key) != ed25519.PrivateKeySize {
		return nil, errors.New("the agent's identity is incomplete: enroll it first")
	}

	a := &Agent{
		log:         cmp.Or(o.Log, slog.New(slog.DiscardHandler)),
		identity:    o.Identity,
		access:      o.Access,
		version:     o.Version,
		schema:      o.Schema,
		newWant:     o.NewWant,
		started:     time.Now(),
		interval:    o.CheckInterval,
		stepTimeout: o.StepTimeout,
		heartbeat:   o.Heartbeat,
		types:       resource.Set{},
		locks:       limits.NewSlots(math.MaxInt, 1, math.MaxInt),
		journalErr:  make(chan error, 1),
		wake:        make(chan struct{}, 1),
	}

	a.stateDir = o.State
	a.proxy = o.Proxy
	a.addresses.Store(new(readAddresses(o.State)))
	a.netDial = o.NetDial
	a.connected = o.Connected
	a.orderEnded = o.OrderEnded
	a.binary = o.Binary
	a.streams.handlers = o.Streams
	a.streams.answered = map[string]func() wire.Answer{}
	a.causes = o.Causes
	a.lastActive = lastActive(o.State) // read before the journal is opened and written again
	a.untrusted = o.Untrusted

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

	a.edits = edits.NewStore(state, a.log)
	a.risky = &risky.Machine{Log: a.log, State: state, Types: a.types, Guard: o.Guard}
	if a.store, err = openStore(filepath.Join(o.State, expectedFile), a.log); err != nil {
		return nil, err
	}

	if a.ledger, err = ownership.Open(filepath.Join(o.State, originalsDir), a.log); err != nil {
		return nil, err
	}

	if a.journal, err = journal.Open(o.State, journal.Options{Log: a.log, Disk: o.Disk}); err != nil {
		return nil, err
	}

	// Contents are not synced to disk, so they are verified after a reboot.
	boot := sys.BootID()
	if a.contents, err = openContents(filepath.Join(o.State, contentsDir), boot != a.journal.Seen().Boot); err != nil {
		return nil, errors.Join(err, a.journal.Close())
	}

	if o.boot == nil {
		o.boot = func() (string, time.Duration) { return boot, sys.SinceBoot() }
	}

	a.clock = newClock(a.journal.Seen(), o.boot)
	a.enforcer = openEnforcer(a)
	a.outbox = newOutbox(a)
	a.queries = newQueries(a)
	a.fixedSensors = o.Sensors
	a.refused = o.Refused
	if o.Inventory != nil {
		a.inventory = inventory.New(o.Inventory, a.log)
		a.inventory.SetDeclaredPackages(func() []string { return a.store.list(packagesType) })
	}

	a.setPatcher(o.Patcher)
	for _, c := range o.Types {
		a.types[c.Name()] = c
	}

	// These need the resource types.
	a.openHealth()
	a.watches = newWatches(a)
	a.executions = newExecutions(a, o.Supervisors)
	return a, nil
}

// Run is the agent's main loop. Until ctx ends, it runs orders, queries and commands, and watches resources for drift.
// It lets a running step finish before it returns.
//
// It returns nil after an orderly stop, and ErrUpgrade if a new binary is ready. If the journal can no longer be
// trusted, it returns that error, and the process must exit.
func (a *Agent) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var wg sync.WaitGroup
	checksMayStart := make(chan struct{})
	wg.Go(func() {
		if err := a.runOrders(ctx, sync.OnceFunc(func() { close(checksMayStart) })); err != nil {
			cancel(err)
		}
	})

	wg.Go(func() { a.edits.Run(ctx) })
	wg.Go(func() { a.queries.run(ctx) })
	wg.Go(func() { a.executions.Run(ctx) })
	if a.inventory != nil {
		wg.Go(func() { a.inventory.Run(ctx) })
	}

	// Stop everything when another goroutine finds that the journal is broken.
	wg.Go(func() {
		select {
		case <-ctx.Done():
		case err := <-a.journalErr:
			cancel(err)
		}
	})

	// The half-finished work of an interrupted order is not drift, so wait until its checks are suspended.
	<-checksMayStart
	wg.Go(func() { a.watchHealth(ctx) })
	a.watches.run(ctx) // blocks until ctx ends
	wg.Wait()
	a.enforcer.close()
	if err := context.Cause(ctx); errors.Is(err, journal.ErrBroken) || errors.Is(err, ErrUpgrade) {
		return err
	}

	return nil
}

// Close closes the journal. Run and every Report must have returned.
func (a *Agent) Close() error { return a.journal.Close() }

// Probe is a liveness check. It blocks while the locks for accepting orders, the journal or the expectations are held,
// as after a deadlock or on a hanging disk. It does not wait for the bus or for a running step.
func (a *Agent) Probe() {
	a.acceptMu.Lock()
	defer a.acceptMu.Unlock()
	a.journal.Fence()
	a.store.list("")
}

// NextLogin returns the counter for the next login to the bus, which must be higher than every earlier one. The counter
// is at least the machine's time in nanoseconds, so it still rises after the journal was lost. If the counter cannot be
// stored, as on a full disk, it is used anyway so that the agent can connect.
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

// deliver passes a message from the orchestrator to the handler for its kind. Messages that are unreadable or of an
// unexpected kind are logged and dropped. It returns nil if the message may be acknowledged, and an error if it could
// not be stored and must be delivered again.
func (a *Agent) deliver(envelope []byte) error {
	kind, err := wire.PeekKind(envelope)
	if err != nil {
		a.drop(kind, err)
		return nil
	}

	switch kind {
	case wire.KindOrder:
		return handle(a, envelope, kind, a.handleOrder)
	case wire.KindReceipt: // confirms results and alerts that the agent has sent
		return handle(a, envelope, kind, func(r wire.Receipt) error { return a.outbox.confirm(r.Sequences) })
	case wire.KindSyncRequest:
		return handle(a, envelope, kind, a.handleResync)
	case wire.KindContents: // step lists and files that the agent has requested
		return handle(a, envelope, kind, neverFails(a.storeContents))
	case wire.KindQuery:
		return handle(a, envelope, kind, neverFails(a.handleQuery))
	case wire.KindPolicy: // rules for correcting drift
		return handle(a, envelope, kind, neverFails(a.handlePolicy))
	case wire.KindCollect: // a request for inventory
		return handle(a, envelope, kind, neverFails(a.handleCollect))
	case wire.KindExecution: // a user's command, which starts only after its grant
		return handle(a, envelope, kind, neverFails(a.executions.Offer))
	case wire.KindGrant:
		return handle(a, envelope, kind, neverFails(a.executions.Grant))
	case wire.KindAddresses:
		return handle(a, envelope, kind, neverFails(a.handleAddresses))
	case wire.KindSealingKey:
		return handle(a, envelope, kind, neverFails(a.keys.follow))
	default:
		a.drop(kind, wire.ErrKind)
		return nil
	}
}

// handle decrypts and verifies a message, and passes its body to f. It logs and drops a message that is not from the
// agent's organization or that the machine's owner does not allow.
func handle[T any](a *Agent, envelope []byte, kind wire.Kind, f func(T) error) error {
	var body T
	if err := a.keys.open(envelope, kind, &body); err != nil {
		a.drop(kind, err)
		return nil
	}

	a.lastDrop.Store(nil)
	if err := a.permit(body); err != nil {
		a.log.Warn("dropped a message", "kind", kind, "error", err)
		return nil
	}

	return f(body)
}

// drop logs a message that the agent can't read. Heartbeats report that until it has read another.
func (a *Agent) drop(kind wire.Kind, err error) {
	a.log.Warn("dropped a message that cannot be read", "kind", kind, "error", err)
	a.lastDrop.Store(new(time.Now()))
}

func neverFails[T any](f func(T)) func(T) error {
	return func(body T) error {
		f(body)
		return nil
	}
}

// handleResync handles the request that an orchestrator sends after it was restored from a snapshot and started a new
// epoch (epochs count such restores). The snapshot may lack recent orders, so the agent responds with its sync state,
// which lists the orders that it has run. A request for another agent or an earlier epoch is dropped.
//
// Before responding, it raises the fence, the position below which orders are refused, to the new epoch on disk.
// Otherwise an old order that a broker still holds could run afterward and make the response wrong. An error means that
// the request must be delivered again.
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
	if err := a.problems.record(writeOrder, a.journal.Resync(r.Position(), a.clock.lastSeen())); err != nil {
		log.Error("could not journal the new epoch; the sync request will be delivered again", "error", err)
		return fmt.Errorf("begin epoch %d: %w", r.Epoch, err)
	}

	log.Info("sending the sync state")
	a.outbox.requestSyncState(r)

	// The restore may have lost alerts, so report existing drift again. Random delays spread the load of all agents.
	for name, w := range a.watches.all() {
		for _, id := range a.store.list(name) {
			w.scheduleCheck(id, rand.N(min(a.interval, realertWithin)+1))
		}
	}

	return nil
}

// handleOrder accepts an order whose signature the caller has verified. It journals the order and wakes the executor.
// If the order is already known, it records a cancellation that the new copy may carry, and sends any result again.
//
// Orders that are misaddressed, invalid, expired or not above the fence are logged and dropped. The fence is the
// highest epoch (number of cluster restores), Raft term and sequence accepted so far, and stops replays and orders from
// a deposed leader. An error means that the journal could not be written, and the message must be delivered again.
func (a *Agent) handleOrder(o wire.Order) error {
	a.acceptMu.Lock()
	defer a.acceptMu.Unlock()

	log := a.log.With("order", o.ID, "change", o.ChangeNum)
	if o.Agent != a.identity.Agent {
		log.Warn("dropped an order for another agent", "for", o.Agent)
		return nil
	}

	a.hasReadOrder.Store(true)

	// Expiry is judged by the time in signed messages, because the machine's clock may be wrong.
	a.clock.advance(o.Epoch, o.Issued)
	if a.journal.Known(o.ID) {
		if o.Cancel && !a.journal.Canceled(o.ID) {
			log.Info("the order was canceled; its remaining steps are skipped")
			if err := a.journal.Cancel(o.ID); err != nil {
				log.Error("could not journal a cancellation; it will be delivered again", "error", err)
				return fmt.Errorf("cancel order %s: %w", o.ID, err)
			}

			a.contents.wake() // the executor may be waiting for this order's downloads
		}

		log.Debug("the order was delivered again; resending its result")
		a.outbox.resendOrder(o.ID)
		return nil
	}

	if fence := a.journal.Fence(); !fence.Below(journal.Fence{Epoch: o.Epoch, Term: o.Term, Sequence: o.Sequence}) {
		log.Warn("dropped an order that is not above the fence", "epoch", o.Epoch, "term", o.Term, "sequence", o.Sequence)
		return nil
	}

	// Only a cluster that has forgotten orders uses a sequence number twice. It learns that from this agent's position,
	// which the order must not replace.
	if position := a.journal.Position(); position.Proof != "" && !position.Before(o.Position()) {
		log.Warn("dropped an order from a cluster that has forgotten earlier orders", "sequence", o.Sequence)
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

	// Small step lists and files travel with the order. They are stored separately and removed from the order, to keep the
	// journal small.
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
	sleep.Wake(a.wake)
	return nil
}

// storeContents stores contents that the agent has requested.
func (a *Agent) storeContents(c wire.Contents) {
	if c.Agent != a.identity.Agent {
		a.log.Warn("dropped contents for another agent", "for", c.Agent)
		return
	}

	// The response to pingOrchestrator also looks like a closed order.
	if c.Closed != "" && !a.link.answer(c.Order) {
		a.contents.close(c.Order, c.Closed)
	}

	if len(c.Contents) == 0 {
		return
	}

	if err := a.problems.record(writeContents, a.contents.put(c.Contents...)); err != nil {
		a.log.Error("a content could not be stored; it will be requested again", "order", c.Order, "error", err)
	}
}

// maxSteps is the maximum number of steps in an order.
const maxSteps = 100_000

// validateOrder returns an error unless an order has an id, an expiry, valid catalog digests, and between 1 and
// maxSteps steps. The rest of the agent relies on this.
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

// resourceType returns a resource type by name.
func (a *Agent) resourceType(name string) (resource.Type, error) {
	if c := a.types.Get(name); c != nil {
		return c, nil
	}

	names := slices.Sorted(maps.Keys(a.types))
	return nil, fmt.Errorf("%w %q; it has: %s", errUnknownType, name, strings.Join(names, ", "))
}
