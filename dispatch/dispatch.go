// Package dispatch sends orders to agents and records their replies.
//
// It runs only on the leader, and keeps everything durable in the cluster's state. A new leader therefore publishes the
// open orders again and continues with the replies that are still queued. See DESIGN.md.
package dispatch

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/sleep"
)

// Store is the part of the cluster that the dispatcher needs. Update fails with state.ErrFenced once a later
// term has begun.
type Store interface {
	Update(ctx context.Context, fn func(tx *state.Tx) error) error
	Local() *state.View
}

// Hub is a broker to connect to: the embedded hub of a node, or the site's RabbitMQ.
type Hub struct {
	Name string
	// Title is the broker's human-readable name, for warnings.
	Title string
	// Remedy tells an administrator what to do if the broker is unreachable or does not respond.
	Remedy string
	Config bus.Config
}

// Config configures a Dispatcher. A zero duration means the default.
type Config struct {
	// Term is the leader's Raft term. Orders carry it, so that agents can reject an older leader's orders.
	Term  uint64
	Store Store
	Hubs  func() []Hub // returns the current brokers; called every HubsInterval
	Log   *slog.Logger
	// Addresses returns the URLs at which agents reach the bus. It is called every HubsInterval, and may be nil.
	Addresses func() []string
	// Version is this node's version, for problems with agents.
	Version string
	// Limits bounds what agents may send. The zero value means limits.Default.
	Limits limits.Limits
	// AgentPackages is the directory of the binaries for upgrades of agents.
	AgentPackages string
	// Documents specifies which versions of inventory documents are kept. The zero value means inventory.DefaultRetention.
	Documents inventory.Retention
	// BusCA returns the CA that agents pin. It may be nil.
	BusCA func(state.Reader) model.BusCA
	// Authenticate returns a message authentication code for a string, with a key that only the cluster has.
	Authenticate func(r state.Reader, text string) ([]byte, error)
	// RequestEpoch asks the cluster to start an epoch later than after, which ends this dispatcher. It must not block.
	RequestEpoch func(after uint64)

	HubsInterval time.Duration // default 1 s
	// ProbeInterval is the time between tests of a broker, and also how long a failure must last before it is reported.
	// The default is 5 seconds.
	ProbeInterval time.Duration
	Heartbeat     time.Duration // interval of the agents' heartbeats; default 10 s
	OrderTTL      time.Duration // how long an agent may start an order; default 24 h
	MinBackoff    time.Duration // first delay before an order is published again; it doubles each time; default 2 s
	MaxBackoff    time.Duration // limit of that delay; default 30 s
}

func (c Config) withDefaults() Config {
	c.HubsInterval = cmp.Or(c.HubsInterval, time.Second)
	c.ProbeInterval = cmp.Or(c.ProbeInterval, 5*time.Second)
	c.Heartbeat = cmp.Or(c.Heartbeat, 10*time.Second)
	c.OrderTTL = cmp.Or(c.OrderTTL, 24*time.Hour)
	c.MinBackoff = cmp.Or(c.MinBackoff, 2*time.Second)
	c.MaxBackoff = cmp.Or(c.MaxBackoff, 30*time.Second)
	if c.Limits == (limits.Limits{}) {
		c.Limits = limits.Default()
	}

	if c.Documents == (inventory.Retention{}) {
		c.Documents = inventory.DefaultRetention()
	}

	return c
}

// Dispatcher exchanges messages with agents for one term of leadership. Create it with New, and call Run once.
type Dispatcher struct {
	cfg      Config
	log      *slog.Logger
	presence *presence
	policies *policies
	brokers  brokerHealth
	work     *workQueues // handles the messages of each agent in order
	results  *groupCommitter

	enrolling *limits.Slots // one for each token

	messages, bytes, heartbeats *limits.Rates // of agents and enrolling users
	// These limit how often a sender's excess and invalid messages are logged.
	excessReports, invalidReports *limits.Rates

	addresses   atomic.Pointer[wire.Addresses] // the latest result of Config.Addresses, or nil
	messageKeys sync.Map                       // *wire.MessageKeys by agent id
	lastDrops   sync.Map                       // by agent id, the time.Time of its latest message if that was unreadable

	mu     sync.Mutex
	links  map[string]*link // by hub name
	wake   chan struct{}    // wakes the outbox
	resend map[string]bool  // agents whose order is to be published again at once

	queries  *pendingQueries
	binaries *Binaries
	answers  *answerQueues
	waiting  *waitingList
	reports  *reportQueues
	live     *liveOutput
}

// New returns a dispatcher for one term.
func New(cfg Config) *Dispatcher {
	cfg = cfg.withDefaults()
	return &Dispatcher{
		cfg:        cfg,
		log:        cfg.Log,
		presence:   newPresence(cfg.Heartbeat, time.Now()),
		policies:   newPolicies(cfg.Heartbeat),
		brokers:    brokerHealth{known: map[string]brokerFault{}},
		results:    newGroupCommitter(cfg.Store),
		enrolling:  limits.NewSlots(math.MaxInt, 1, math.MaxInt),
		work:       newWorkQueues(workers, cfg.Limits.FetchedMessages),
		messages:   limits.NewRates(cfg.Limits.MessagesPerSecond, int(burst*cfg.Limits.MessagesPerSecond)),
		bytes:      limits.NewRates(float64(cfg.Limits.BytesPerSecond), burst*cfg.Limits.BytesPerSecond),
		heartbeats: limits.NewRates(cfg.Limits.HeartbeatsPerSecond, int(burst*cfg.Limits.HeartbeatsPerSecond)),
		// These two rates allow one log message per sender every ten minutes and every minute, respectively.
		excessReports:  limits.NewRates(1./600, 1),
		invalidReports: limits.NewRates(1./60, 1),
		links:          map[string]*link{},
		wake:           make(chan struct{}, 1),
		resend:         map[string]bool{},
		queries:        newPendingQueries(cfg.Limits.Queries),
		answers:        newAnswerQueues(),
		waiting:        newWaitingList(),
		reports:        newReportQueues(),
		live:           newLiveOutput(),
		binaries:       NewBinaries(cfg.AgentPackages),
	}
}

const (
	// workers is the number of messages that are handled concurrently.
	workers = 64
	// burst is how many seconds of unused rate limit an agent can save up.
	burst = 10
)

// Run starts all of the dispatcher's background loops and waits until ctx ends. If one loop fails, Run stops the others
// and returns that error. An unreachable broker is not a failure: connections are retried.
func (d *Dispatcher) Run(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	// Callers that still wait for an agent's response get ErrStopped, and ask the next leader.
	defer d.queries.stop()

	var wg sync.WaitGroup
	start := func(name string, fn func(ctx context.Context) error) {
		wg.Go(func() {
			var err error
			d.guard().Supervise(ctx, func() { err = fn(ctx) })
			if err != nil && ctx.Err() == nil {
				d.log.Error("dispatch failed", "part", name, "error", err)
				cancel(err)
			}
		})
	}

	start("work", d.work.run)
	start("hubs", d.runLinks)
	start("outbox", d.runOutbox)
	start("presence", d.runPresence)
	start("policies", d.runPolicies)
	start("runs", d.runInventory)
	start("answers", d.runAnswers)
	start("offers", d.runOffers)
	start("reports", d.runReports)
	start("reboots", d.runReboots)
	start("cleanup", d.runCleanup)
	start("brokers", d.runBrokerHealth)
	start("queue cleanup", d.runQueueCleanup)
	wg.Wait()
	if err := context.Cause(ctx); err != nil && !errors.Is(err, context.Canceled) {
		return err
	}

	return nil
}

func (d *Dispatcher) guard() *panics.Guard { return d.cfg.Store.Local().Guard() }

// runLinks keeps the leader connected to every message broker, by running one runLink goroutine for each broker that
// Config.Hubs returns. It polls the list every HubsInterval, so it follows nodes that join or leave the cluster. When
// ctx ends, it stops all links and waits for them.
func (d *Dispatcher) runLinks(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()

	stops := map[string]context.CancelFunc{}
	defer func() {
		for _, stop := range stops {
			stop()
		}
	}()

	for range sleep.Every(ctx, d.cfg.HubsInterval) {
		if d.cfg.Addresses != nil {
			d.addresses.Store(&wire.Addresses{URLs: d.cfg.Addresses()})
		}

		wanted := map[string]bool{}
		for _, h := range d.cfg.Hubs() {
			wanted[h.Name] = true

			// runLink reconnects by itself, so each broker needs only one.
			if stops[h.Name] != nil {
				continue
			}

			linkCtx, stop := context.WithCancel(ctx)
			stops[h.Name] = stop
			wg.Go(func() { d.runLink(linkCtx, h) })
		}

		for name, stop := range stops {
			if !wanted[name] {
				stop()
				delete(stops, name)
			}
		}
	}

	return nil
}

// runQueueCleanup watches the list of agents. When an agent disappears, it forgets the agent's presence and deletes its
// queue on every hub (message broker), which also ends the agent's consumer. It only notices deletions during this
// term: after any other deletion, an empty queue remains until the hub restarts.
func (d *Dispatcher) runQueueCleanup(ctx context.Context) error {
	var previous map[string]bool
	for {
		// ws records what is read through it, so that Wait returns when the list of agents changes.
		ws := state.NewWatchSet()
		start := time.Now()
		current := map[string]bool{}
		for _, id := range state.Keys[model.Agent](d.cfg.Store.Local().Watched(ws), model.AllAgents) {
			current[id] = true
		}

		// A message that was in flight may have added the keys of a deleted agent again, so look at all of them.
		for id := range d.messageKeys.Range {
			if !current[id.(string)] {
				d.messageKeys.Delete(id)
			}
		}

		elapsed := time.Since(start)
		for id := range previous {
			if !current[id] {
				d.presence.forget(id)
				d.lastDrops.Delete(id)
				d.forEachHub(ctx, "delete queue of agent", func(ctx context.Context, s *bus.Session) error {
					return bus.DeleteAgentQueue(ctx, s, id)
				})
			}
		}

		previous = current
		if ws.Wait(ctx) != nil {
			return nil //nolint:nilerr // the dispatcher is stopping
		}

		// Every enrollment wakes this loop, so pause in proportion to the cost of listing all agents.
		throttle(ctx, min(10*pauseFactor*elapsed, maxPause))
	}
}

// wakeOutbox makes the outbox check for work immediately. If agentID is not empty, the outbox also publishes that
// agent's open order again without waiting for its retry time.
func (d *Dispatcher) wakeOutbox(agentID string) {
	d.mu.Lock()
	if agentID != "" {
		d.resend[agentID] = true
	}

	d.mu.Unlock()
	sleep.Wake(d.wake)
}

func (d *Dispatcher) takeResend() map[string]bool {
	d.mu.Lock()
	defer d.mu.Unlock()

	due := d.resend
	d.resend = map[string]bool{}
	return due
}

func (d *Dispatcher) allLinks() []*link {
	d.mu.Lock()
	defer d.mu.Unlock()

	return slices.Collect(maps.Values(d.links))
}

// addLink makes a link available for publishing until remove is called.
func (d *Dispatcher) addLink(l *link) (remove func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.links[l.name] = l
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		if d.links[l.name] == l { // it may have been replaced
			delete(d.links, l.name)
		}
	}
}

// errNoHub is returned if no broker accepted a message. The message is sent again later.
var errNoHub = errors.New("no broker accepted the message")

// sendToAgent publishes a message for an agent on the hub (a node's message broker) where the agent was last seen. If
// that hub is unknown or fails, it publishes on the other hubs concurrently. If spread is true, it uses all hubs from
// the start. Callers set it for retries, in case the agent has moved. Agents ignore duplicates. It returns errNoHub if
// no broker accepted the message.
func (d *Dispatcher) sendToAgent(ctx context.Context, agentID string, body []byte, spread bool) error {
	links := d.allLinks()
	lastHub := d.presence.hubOf(agentID)
	if i := slices.IndexFunc(links, func(l *link) bool { return l.name == lastHub }); i >= 0 && !spread {
		if links[i].publish(ctx, agentID, body) == nil {
			return nil
		}

		links = slices.Delete(links, i, i+1)
	}

	// Each hub has its own queue for the agent, and the agent only reads from the hub that it is connected to.
	var accepted atomic.Bool
	var wg sync.WaitGroup
	for _, l := range links {
		wg.Go(func() {
			if l.publish(ctx, agentID, body) == nil {
				accepted.Store(true)
			}
		})
	}

	wg.Wait()
	if !accepted.Load() {
		return errNoHub
	}

	return nil
}

// isTransient reports whether a failed update may succeed later or on another leader. If so, the message that caused
// the update must not be acknowledged.
func isTransient(err error) bool {
	switch model.CodeOf(err) {
	case model.Unavailable, model.Unknown, model.Internal:
		return true
	}

	return false
}
