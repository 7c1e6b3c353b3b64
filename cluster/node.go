// Package cluster runs one member of Muster's Raft cluster.
//
// A Node accepts transactions and linearizable reads whether or not it is the leader, runs background tasks called
// duties while it leads, and manages membership, certificates and keys. The package deals in rows and terms, and leaves
// their meaning to its callers. DESIGN.md explains the algorithms.
package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/gossip"
	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// Node is a running member of a cluster. All methods are safe for concurrent use.
type Node struct {
	cfg      Config
	log      *slog.Logger
	id       *pki.Holder
	secret   *joinSecret
	instance string // see Member.Instance
	process  string // random; tells this node from another one that runs on a copy of its directory
	self     peerAddr
	record   savedRecord // content of node.json

	lock      *storage.DirLock // of the data directory
	files     *storage.OpenFiles
	disk      *storage.Storage // nil until it is open
	store     *state.Store
	transfers transfers
	raft      *raft.Raft
	machine   *machine
	mux       *transport.Mux
	transport *transport.RaftTransport
	rpc       *rpc
	gossip    *gossip.Gossip // nil if disabled

	commits    *commitQueue
	reads      *sharedRequest
	freshness  freshness             // how old the local state may be
	clocks     atomic.Pointer[clock] // the clock of the current epoch; see Node.clock
	peerClocks peerClocks
	lineage    lineage
	peers      peerBook
	seeds      []string // configured addresses at which to look for other members

	leader        knownLeader
	elections     electionLog
	resigned      resignation
	leaderClosed  chan struct{}          // the leader's last connection was closed
	goneLeader    atomic.Pointer[string] // the leader's name while this node believes that it has exited or resigned
	reloadMu      sync.Mutex             // held while raft's configuration is changed
	leading       atomic.Pointer[Lead]
	dutiesEnding  atomic.Pointer[time.Time] // since when the duties of an ended leadership are being waited for
	leaderCh      chan bool                 // from raft: leadership won or lost
	restores      chan *restoreRequest      // handled by watchLeadership, between two leaderships
	epochRequests chan epochRequest         // likewise
	votersMu      sync.Mutex                // held while the set of voters is changed
	reconcileNow  chan struct{}             // makes the leader reconcile the members at once

	serving   atomic.Pointer[servingPeriod]
	restoring atomic.Bool // a restore runs on this node
	stopping  atomic.Bool // set by AnnounceStop
	diskLags  atomic.Bool // see checkDiskLag

	membership  atomic.Pointer[membership]
	authorizing atomic.Bool              // set once raft runs, so that other nodes can be authorized
	forming     atomic.Bool              // this node has created the cluster, and waits for the other founders
	leaving     atomic.Bool              // set by Leave: the removal of this node is then no error
	gossipKeys  atomic.Pointer[[]string] // ids of the keys in use
	keys        *keyStore                // the cluster's keys
	authorities authorityStore

	done        chan struct{} // closed when the node stops
	raftStopped chan struct{} // closed when raft has stopped
	once        sync.Once     // closes done
	releaseOnce sync.Once     // releases everything
	err         atomic.Pointer[error]
	stop        context.CancelFunc
	wg          sync.WaitGroup
}

// Open starts a node. It locks the data directory, opens the cluster port, and starts raft. If the directory doesn't
// belong to a member yet, Open first joins or creates a cluster, as cfg.Bootstrap specifies. ctx limits only the
// startup.
//
// Open returns before there is a leader; see WaitReady. If it fails on a new directory, it deletes the identity that it
// created, so that the next attempt starts from scratch.
func Open(ctx context.Context, cfg Config) (*Node, error) {
	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}

	n := &Node{
		cfg:           cfg,
		log:           cfg.Log,
		process:       rand.Text(),
		epochRequests: make(chan epochRequest, 1),
		freshness:     freshness{base: time.Now()},
		leaderCh:      make(chan bool, 1024),
		reconcileNow:  make(chan struct{}, 1),
		restores:      make(chan *restoreRequest),
		done:          make(chan struct{}),
		raftStopped:   make(chan struct{}),
		leaderClosed:  make(chan struct{}, 1),
	}

	n.serving.Store(newServingPeriod())
	if n.lock, err = storage.Lock(cfg.DataDir); err != nil {
		return nil, err
	}

	if err := n.open(ctx); err != nil {
		// Nobody else can be reading the state yet, so there are no readers to stop.
		return nil, errors.Join(err, n.release(func() {}))
	}

	return n, nil
}

// open does the work of Open after the data directory is locked. It starts the node's parts in dependency order: the
// listener, the identity on disk, the connection multiplexer, gossip, raft, request handling, and the background
// goroutines. If it fails, the caller must call release to stop the parts that were started.
func (n *Node) open(ctx context.Context) (err error) {
	converted, err := n.cfg.keyDir().Convert()
	if err != nil {
		return err
	}

	if converted > 0 {
		n.log.Info("converted the node's key files", "files", converted, "encrypted", n.cfg.Secret != nil)
	}

	ln := n.cfg.Listener
	if ln == nil {
		if ln, err = net.Listen("tcp", n.cfg.ClusterAddr); err != nil {
			return fmt.Errorf(
				"the cluster port %s cannot be opened (is another server running? choose another with --cluster): %w",
				n.cfg.ClusterAddr, err)
		}
	}

	n.self = peerAddr{Name: n.cfg.Name, Cluster: advertised(ln.Addr(), n.cfg.ClusterAdvertise)}

	// A node that is still looking for its cluster already responds to other nodes on this listener.
	n.cfg.Listener = ln
	n.secret = &joinSecret{read: n.cfg.Bootstrap.Secret}
	ident, err := loadOrCreateIdentity(ctx, n.cfg, n.self)
	if err != nil {
		_ = ln.Close()
		return err
	}

	defer func() {
		// Delete an identity that this start created, so that the next start may join another cluster.
		if err != nil && ident.fresh {
			err = errors.Join(err, forget(n.cfg.DataDir))
		}
	}()

	n.record.record = ident.record
	n.id = pki.NewHolder(ident.id, n.cfg.Now)
	n.instance = ident.Instance
	n.keys = ident.keys
	n.authorities.all = ident.cas
	n.authorities.step = ident.AuthorityStep
	n.id.Trust(ident.cas)

	// Connections can arrive before the member rows are loaded, so start with an empty set.
	n.membership.Store(&membership{})

	// The node that creates a cluster for several nodes (--bootstrap-expect) isn't ready until all of them have a vote.
	n.forming.Store(ident.Mode == modeAlone && ident.Expect > 1)
	n.cfg.Transport.AuthorizeInbound = n.authorizeInbound
	n.cfg.Transport.AuthorizeOutbound = n.authorizeOutbound
	n.cfg.Transport.Disconnected = n.peerDisconnected
	n.cfg.Transport.Announced = n.peers.announced
	n.mux = transport.New(ln, n.id, n.cfg.Transport)
	n.peers.add(ident.Peers...)
	n.seeds = slices.Concat(n.cfg.Bootstrap.Join, ident.Seeds)

	// Other nodes use the start time to tell this node's newest address from older ones.
	n.self.Since = n.cfg.Now().UnixNano()
	if err := n.startGossip(ident); err != nil {
		return err
	}

	n.peers.add(n.self)
	if err := n.startRaft(ctx); err != nil {
		return err
	}

	if n.files, err = n.disk.OpenFiles(n.lock, recordPath(n.cfg.DataDir), n.cfg.keyDir().Path); err != nil {
		return err
	}

	n.loadMarks()
	n.reads = &sharedRequest{send: n.requestReadIndex}
	n.commits = newCommitQueue(n.raft, n.now, n.cfg.Timing.QueueBytes)
	n.commits.observer = n.cfg.Observer
	n.rpc = newRPC(n.mux, n.handleRequest, n.cfg.Timing, n.log)

	// Authorization reads raft's configuration and the member rows, so it can begin only now.
	n.membership.Store(membershipOf(n.Local()))
	n.authorizing.Store(true)
	n.rpc.start()

	// Background work outlives ctx. It ends when the node stops.
	bg, cancel := context.WithCancel(context.Background())
	n.stop = cancel
	n.startBackground(bg)
	return n.startCluster(bg, ident)
}

// startBackground starts the goroutines that run on every node, leader or not, until bg is canceled.
func (n *Node) startBackground(bg context.Context) {
	for _, run := range []func(context.Context){
		n.watchLeader, n.watchLeaderProcess, n.watchLeadership, n.admitNodes, n.updateOwnRow, n.compact,
	} {
		n.spawn(func() { run(bg) })
	}

	// These functions run again whenever the rows that they have read change.
	for _, follow := range []func(*state.View) (time.Duration, error){
		n.updateMembership,
		n.recordSchema,
		n.applyGossipKeys,
	} {
		n.spawn(func() { _ = n.watch(bg, follow) })
	}

	// These do too, and also need a context because they call other nodes. None of the functions returns an error, so
	// watch ends only with bg.
	for _, fetch := range []func(context.Context, *state.View) (time.Duration, error){
		n.fetchMissingKeys,
		n.followAuthorities,
	} {
		n.spawn(func() { _ = n.watch(bg, func(v *state.View) (time.Duration, error) { return fetch(bg, v) }) })
	}

	n.spawn(func() { n.compareRegularly(bg) })
	n.repeat(bg, n.comparisonInterval(), n.marksSaver())
	n.repeat(bg, n.comparisonInterval(), n.regainLostEntries)

	n.repeat(bg, n.cfg.Timing.DiskCheck, n.diskChecker())
	n.repeat(bg, n.cfg.Timing.Reconcile, n.certificateRenewer())
	n.repeat(bg, n.cfg.Timing.DiskCheck, n.directoryChecker())
	n.repeat(bg, healthInterval, n.readChecker())
	n.repeat(bg, healthInterval, n.commitChecker())
	n.repeat(bg, healthInterval, n.checkDiskLag)

	if n.forming.Load() {
		n.spawn(func() { n.awaitFounders(bg) })
	}

	if n.gossip != nil {
		n.repeat(bg, n.cfg.Timing.Reconcile, n.joinGossip)
	}
}

func (n *Node) spawn(f func()) { n.wg.Go(f) }

// repeat starts a goroutine that calls f immediately and then once per interval, until ctx ends.
func (n *Node) repeat(ctx context.Context, interval time.Duration, f func(context.Context)) {
	n.spawn(func() {
		for range sleep.Every(ctx, interval) {
			f(ctx)
		}
	})
}

// watch calls f with the local state, and calls it again whenever a row that it has read changes. If f returns a
// positive duration, the next call happens after that time at the latest. watch returns when ctx ends or f fails.
func (n *Node) watch(ctx context.Context, f func(*state.View) (time.Duration, error)) error {
	for ctx.Err() == nil {
		changes := state.NewWatchSet()
		pause, err := f(n.Local().Watched(changes))
		if err != nil {
			return err
		}

		if pause > 0 {
			changes.WaitAtMost(ctx, pause)
		} else {
			_ = changes.Wait(ctx)
		}
	}

	return ctx.Err()
}

// waitFor blocks until done returns true for the local state. If ctx ends first, it returns an Unavailable error with
// the message late.
func (n *Node) waitFor(ctx context.Context, late string, done func(*state.View) bool) error {
	if state.WaitUntil(ctx, n.Local, done) != nil {
		return model.Errorf(model.Unavailable, "%s", late)
	}

	return nil
}

// startGossip opens the gossip port, unless gossip is disabled, and records the advertised address in n.self. Its
// errors name the flag that the operator should check.
//
// Gossip only detects which nodes are alive. A change prompts the leader to check its members.
func (n *Node) startGossip(boot *identity) error {
	if n.cfg.GossipAddr == "" {
		return nil
	}

	bind := n.cfg.GossipAddr
	adv := n.cfg.GossipAdvertise

	// By default, advertise the same host as for the cluster port. That isn't possible if the system picks the port.
	host, _, _ := net.SplitHostPort(n.self.Cluster)
	if _, port, err := net.SplitHostPort(bind); err == nil && adv == "" && port != "0" {
		adv = net.JoinHostPort(host, port)
	}

	g, err := gossip.Start(gossip.Config{
		Name:      n.cfg.Name,
		Bind:      bind,
		Advertise: adv,
		Key:       boot.gossipKey,
		Changed:   n.wakeReconcile,
		Log:       n.log,
		Meta: gossip.Meta{
			Cluster:     boot.id.ClusterID,
			ClusterAddr: n.self.Cluster,
			APIAddr:     n.cfg.APIAddr,
			Version:     n.cfg.Version,
		},
	})

	if dns := (*net.DNSError)(nil); errors.As(err, &dns) {
		return fmt.Errorf("%w (the name given with --advertise must resolve on this node and on the others)", err)
	}

	if err != nil {
		return fmt.Errorf("%w (is another server running? choose another with --gossip)", err)
	}

	n.gossip = g
	n.self.Gossip = g.Addr()
	return nil
}

// openStorage opens a node's raft log and snapshots. failed is called after a disk error that must stop the node. Call
// openStorage inside storage.Guard, because damaged files can cause a panic.
func openStorage(cfg Config, log hclog.Logger, failed func(error)) (*storage.Storage, error) {
	var synced func(time.Duration)
	if cfg.Observer != nil {
		synced = cfg.Observer.Synced
	}

	return storage.Open(storage.Options{
		Dir:          filepath.Join(cfg.DataDir, "raft"),
		Store:        cfg.RaftStore,
		SegmentBytes: cfg.Timing.SegmentBytes,
		SlowWrite:    cfg.Timing.SlowWrite,
		Reserve:      cfg.Disk.Reserve,
		BeforeWrite:  cfg.BeforeWrite,
		Synced:       synced,
		Failed:       failed,
		Logger:       log,
	})
}

// startRaft creates the state machine, opens the log and the snapshots, and starts raft, which loads the newest
// snapshot before it returns. Canceling ctx interrupts the loading. If the node last stopped because of damaged rows,
// the snapshot is verified in full first; see verifyFile.
func (n *Node) startRaft(ctx context.Context) error {
	if err := os.RemoveAll(filepath.Join(n.cfg.DataDir, restoreDir)); err != nil {
		return fmt.Errorf("deleting the files of an interrupted restore: %w", err)
	}

	options := state.Options{
		Version:     n.cfg.Version,
		MaxSchema:   uint32(n.cfg.Schema),
		Keys:        n.keys.ring,
		Dir:         filepath.Join(n.cfg.DataDir, storeDir),
		BufferBytes: n.cfg.Timing.BufferBytes,
	}

	inner, store, err := newMachine(n.cfg.Tables, options, n.log, n.stateFailed)
	if err != nil {
		return err
	}

	store.SetGuard(n.cfg.Guard)
	n.store = store
	machine := &machine{FSM: inner, interrupted: ctx.Err}
	n.machine = machine
	verifyMarker := filepath.Join(n.cfg.DataDir, verifyFile)
	if _, err := os.Stat(verifyMarker); err == nil {
		n.log.Warn("verifying all rows, since this node has stopped because of them")
		machine.verify = true
	}

	hlog := raftLogger(n.log)

	// Guard turns a panic into an error. The log stores and raft panic on damaged files.
	err = storage.Guard(n.cfg.DataDir, func() error {
		n.disk, err = openStorage(n.cfg, hlog, n.diskFailed)
		return err
	})
	if err != nil {
		return err
	}

	raftConfig := n.cfg.Timing.RaftConfig(n.serverID())
	raftConfig.Logger = hlog
	raftConfig.NotifyCh = n.leaderCh
	n.transport = transport.NewRaft(n.mux, transport.RaftOptions{
		Advertise:        n.self.Cluster,
		Done:             n.done,
		Log:              hlog,
		Locate:           n.locate,
		Stalled:          func() bool { return n.isStalled() || n.lineage.isDoubted() || n.isResigning() },
		Abstains:         func() bool { return n.lineage.abstains() || n.isResigning() },
		Admit:            n.admitRaftPeer,
		WaitForEntry:     n.disk.WaitBeyond,
		StreamCheckpoint: n.streamCheckpoint,
	})

	err = storage.Guard(n.cfg.DataDir, func() error {
		if n.raft, err = raft.NewRaft(raftConfig, machine, n.disk.Cached, n.disk, n.disk.Snapshots, n.transport); err != nil {
			return fmt.Errorf("the log or the snapshots in %s cannot be read (%s): %w",
				n.cfg.DataDir, storage.RepairAdvice, errors.Join(err, machine.loadErr))
		}

		return nil
	})
	if err != nil {
		_ = n.transport.Close()

		// Raft's error suggests damage. Prefer the disk error that stopped the node, or the cancellation.
		if stopErr := n.Err(); stopErr != nil {
			err = stopErr
		} else if ctx.Err() != nil { // nothing is damaged
			err = context.Cause(ctx)
		}

		return fmt.Errorf("starting raft: %w", err)
	}

	if machine.verify && machine.loadErr == nil {
		_ = os.Remove(verifyMarker) // otherwise the next start verifies again
	}

	// From here on, storage errors stop the node instead of failing the start.
	n.disk.Started()
	machine.running.Store(true)

	// Raft needs its transport to be created, so the transport can only be given access to raft now.
	n.transport.SetIsLeader(func(term uint64) bool {
		return n.raft.State() == raft.Leader && n.raft.CurrentTerm() == term
	})
	return nil
}

// fail stops a node after a fatal error. See Done.
func (n *Node) fail(err error) {
	n.err.CompareAndSwap(nil, &err)
	n.once.Do(func() { close(n.done) })
}

// diskFailed stops a node whose disk has failed, or whose state belongs to a restore that was not committed.
func (n *Node) diskFailed(err error) {
	if errors.Is(err, storage.ErrRestoreNotCommitted) {
		n.log.Error("this node stops", "error", err)
		n.fail(err)
		return
	}

	n.log.Error("this node's disk failed, and it stops", "data", n.cfg.DataDir, "error", err)
	n.fail(fmt.Errorf("the disk of %s failed: %w", n.cfg.DataDir, err))
}

// Done returns a channel that is closed when the node stops, either by Shutdown or Abort or after a fatal
// error. Err then returns the error, and the process must exit with a failure.
func (n *Node) Done() <-chan struct{} { return n.done }

// Err returns the error that stopped the node. It is nil while the node runs and after a Shutdown.
func (n *Node) Err() error {
	if p := n.err.Load(); p != nil {
		return *p
	}

	return nil
}

// HandOver transfers the leadership to another voter if this node leads and there is one.
func (n *Node) HandOver(ctx context.Context) error {
	if !n.IsLeader() || len(n.otherVoters()) == 0 {
		return nil
	}

	return n.handOver(ctx, "")
}

// Shutdown transfers the leadership and takes a snapshot, as far as that succeeds within ctx. It then stops the node
// and its duties, and closes its files.
func (n *Node) Shutdown(ctx context.Context) error { return n.ShutdownWith(ctx, func() {}) }

// ShutdownWith is like Shutdown, but calls stopReaders before it closes the files. Views cannot read rows on disk
// afterwards.
func (n *Node) ShutdownWith(ctx context.Context, stopReaders func()) error {
	if err := n.HandOver(ctx); err != nil {
		n.log.Warn("leadership was not handed over before stopping", "error", err)
	}

	n.snapshotBeforeStop(ctx)
	if n.gossip != nil {
		_ = n.gossip.Close(500 * time.Millisecond)
	}

	n.once.Do(func() { close(n.done) })
	return n.release(stopReaders)
}

// Abort stops the node without transferring its leadership, as a crash would.
func (n *Node) Abort() error {
	n.once.Do(func() { close(n.done) })
	return n.release(func() {})
}

// release stops the node's parts and closes its files, the first time that it is called. Every call runs stopReaders
// once.
func (n *Node) release(stopReaders func()) (err error) {
	stopReaders = sync.OnceFunc(stopReaders)
	n.releaseOnce.Do(func() { err = n.stopAll(stopReaders) })
	stopReaders() // if the node was released before
	return err
}

// stopAll stops everything that open has started, which may be only some of the parts. stopReaders must stop the
// caller's own use of the state. It is called after the node's goroutines have ended and before the files are closed.
// It continues after errors and returns all of them.
func (n *Node) stopAll(stopReaders func()) error {
	var errs []error
	if n.stop != nil {
		n.stop()
	}

	if n.mux != nil {
		errs = append(errs, n.mux.Close())
	}

	if n.raft != nil {
		errs = append(errs, n.raft.Shutdown().Error())
		close(n.raftStopped)
	}

	// Raft leaves some futures unresolved when it stops. Closing the commit queue releases their callers.
	if n.rpc != nil {
		n.rpc.close()
		n.commits.close()
	}

	n.wg.Wait()
	if n.gossip != nil {
		// A timeout of 0 skips telling the other nodes that this one leaves. A graceful shutdown has done that already.
		_ = n.gossip.Close(0)
	}

	stopReaders()
	if n.files != nil {
		errs = append(errs, n.files.Close())
	}

	if n.disk != nil {
		errs = append(errs, n.disk.Close())
	}

	if n.store != nil {
		// Ignore a full disk: the store's files are rebuilt from the snapshot and the log at the next start.
		if err := n.store.Close(); err != nil && !storage.IsFull(err) {
			errs = append(errs, err)
		}
	}

	return errors.Join(append(errs, n.lock.Close())...)
}

func (n *Node) Name() string { return n.cfg.Name }

// ClusterAddr returns the cluster address that other nodes dial.
func (n *Node) ClusterAddr() string { return n.self.Cluster }

// Fingerprint returns the SHA-256 of the certificate of the nodes' authority in hex, which join tokens pin.
func (n *Node) Fingerprint() string { return n.id.Identity().Fingerprint() }

// Store returns the node's state, for watches and for reads that may be stale.
func (n *Node) Store() *state.Store { return n.store }

// IsLeader reports whether this node leads and its term is open. The other nodes may already have replaced it; see
// ConfirmLeadership.
func (n *Node) IsLeader() bool { return n.leading.Load() != nil }

// HasLeader reports whether this node knows a leader.
func (n *Node) HasLeader() bool {
	_, id := n.raft.LeaderWithID()
	return id != ""
}

// Ready is the definition of a working member. It returns nil if this node works, and otherwise an Unavailable error
// that says why not. A node works if its disk keeps up, it knows a leader or did until a moment ago, it has all
// cluster keys, the cluster has finished forming, it may vote and lead, and it has recently served a linearizable read.
// Ready never blocks.
func (n *Node) Ready() error {
	if err := n.Err(); err != nil {
		return model.Errorf(model.Unavailable, "this node has stopped: %v", err)
	}

	// This comes before the check for a leader, because it explains why there is none.
	if err := n.lineage.checkIntact(); err != nil {
		return err
	}

	if reason := n.disk.Disk.Blocked(); reason != "" {
		return model.Errorf(model.Unavailable, "%s", reason)
	}

	if n.diskLags.Load() {
		return model.Errorf(model.Unavailable, slowerDisk)
	}

	if n.hasLostLeader() {
		// The other nodes have replaced their CA without this one, which explains the missing leader.
		if n.authorities.superseded.Load() {
			return model.Errorf(model.Unavailable, supersededAdvice)
		}

		return model.Errorf(model.Unavailable, "the cluster has no leader that this node knows of")
	}

	if err := n.keys.checkComplete(); err != nil {
		return err
	}

	if err := n.checkFormed(); err != nil {
		return err
	}

	if err := n.lineage.checkCompared(); err != nil {
		return err
	}

	if err := n.checkDutiesEnded(); err != nil {
		return err
	}

	return n.checkProgress()
}

// WaitReady waits until a linearizable read succeeds on this node.
func (n *Node) WaitReady(ctx context.Context) error {
	_, err := n.catchUp(ctx, 0)
	return err
}

// Snapshot takes a snapshot now. It fails if there is nothing new since the last one.
func (n *Node) Snapshot() error {
	if err := n.raft.Snapshot().Error(); err != nil {
		return fmt.Errorf("taking a snapshot: %w", err)
	}

	return nil
}

// raftLogger returns a logger for raft and its libraries that writes to log.
func raftLogger(log *slog.Logger) hclog.Logger {
	return hclog.New(&hclog.LoggerOptions{Name: "raft", Level: hclog.Info, DisableTime: true, Output: lineWriter{log}})
}

type lineWriter struct{ log *slog.Logger }

// Write logs one line from raft, one level lower than raft has tagged it.
func (w lineWriter) Write(p []byte) (int, error) {
	tag, text, _ := strings.Cut(strings.TrimSpace(string(p)), "]")
	level := slog.LevelDebug // raft logs what matters to operators, such as elections, as warnings
	switch strings.TrimLeft(tag, "[") {
	case "ERROR":
		level = slog.LevelWarn
	case "WARN":
		level = slog.LevelInfo
	}

	w.log.Log(context.Background(), level, "raft", "text", strings.TrimSpace(text))
	return len(p), nil
}
