// Package clustertest runs a cluster inside a test's process, using real ports and disks. Tests can partition the
// network, kill nodes, slow down disks and move clocks.
package clustertest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/poll"
)

// Timeout is the timeout of each wait.
const Timeout = 60 * time.Second

// Cluster is a running cluster. Its methods fail the test on errors; call them from the test's goroutine.
type Cluster struct {
	t     testing.TB
	net   *network
	edits []func(i int, c *cluster.Config)
	mu    sync.Mutex
	nodes []*member

	together bool
	founders []string // their addresses, if together is true
}

type member struct {
	node        *cluster.Node // nil while killed
	cfg         cluster.Config
	addr        string
	stopJoining func() // ends a start in the background and waits for it; may be nil
	joining     atomic.Bool
	writeGate   atomic.Pointer[chan struct{}] // blocks writes to its disk until closed
	writeDelay  atomic.Int64                  // nanoseconds added to each write to its disk
	clockOffset atomic.Int64                  // nanoseconds added to its clock
	slowWrites  atomic.Int64                  // delayed writes
}

// Option configures a cluster.
type Option func(*Cluster)

// WithConfig lets a test edit each node's configuration before each start. Nodes count from 0.
func WithConfig(edit func(i int, c *cluster.Config)) Option {
	return func(c *Cluster) { c.edits = append(c.edits, edit) }
}

// LongAttempts lets nodes wait long for one another's responses, for tests in which a late response must not count as
// none.
func LongAttempts() Option {
	return WithConfig(func(_ int, c *cluster.Config) { c.Timing.Attempt = 20 * time.Second })
}

// WithStore sets the store of the raft logs; see cluster.Config. It makes the files of storage.WAL small, so
// that there are many.
func WithStore(store string) Option {
	return WithConfig(func(_ int, c *cluster.Config) {
		c.RaftStore = store
		c.Timing.SegmentBytes = 16 << 10
	})
}

// Together gives all nodes the same arguments at every start: the number and addresses of the first nodes, and a
// secret. A node with an empty directory then starts in the background, and Node returns nil until it is a member.
func Together() Option { return func(c *Cluster) { c.together = true } }

// New starts a cluster of n nodes, named node-0, node-1 and so on, and waits until all are voters. By default the nodes
// join one at a time with tokens; see Together for the alternative. They are stopped when the test ends.
func New(t testing.TB, n int, opts ...Option) *Cluster {
	t.Helper()
	c := &Cluster{t: t, net: &network{owner: map[string]int{}, cut: map[[2]int]bool{}, conns: map[*conn]struct{}{}}}
	t.TempDir() // makes the test delete the directories after the nodes have stopped
	for _, o := range opts {
		o(c)
	}

	t.Cleanup(c.close)
	if !c.together {
		for range n {
			c.Add()
		}

		return c
	}

	for range n {
		// Every node must know all addresses before the first one starts.
		c.founders = append(c.founders, c.freeAddr())
	}

	for range n {
		c.Start()
	}

	c.WaitVoters(n)
	return c
}

// Add starts another node and waits until it is a voter. It returns the node's index.
func (c *Cluster) Add() int {
	c.t.Helper()
	i := c.Start()
	c.WaitVoters(i + 1)
	return i
}

// Start adds a node and returns its index, like Add, but doesn't wait until the node is a voter. The first node creates
// the cluster and later nodes join it with a token, unless Together is set.
func (c *Cluster) Start() int {
	c.t.Helper()
	i := len(c.nodes)
	m := &member{cfg: cluster.Config{
		Name:    fmt.Sprintf("node-%d", i),
		DataDir: filepath.Join(c.t.TempDir(), "data"),
		Tables:  Tables(),
	}}

	// With Together, all nodes get the same addresses and secret. Later nodes join with that secret too.
	if c.together {
		m.cfg.Bootstrap = cluster.Bootstrap{
			Expect: len(c.founders),
			Join:   c.founders,
			Secret: func() ([]byte, error) { return []byte("the secret of this test"), nil },
		}

		if i < len(c.founders) {
			m.addr = c.founders[i]
		}
	} else if i > 0 {
		token, err := c.Leader().CreateJoinToken(c.t.Context(), time.Hour)
		if err != nil {
			c.t.Fatalf("creating a join token: %v", err)
		}

		m.cfg.Bootstrap.Token = token
	}

	c.mu.Lock()
	c.nodes = append(c.nodes, m)
	c.mu.Unlock()
	c.start(i)
	return i
}

// freeAddr returns an address that stays reserved, since restarts use it again.
func (c *Cluster) freeAddr() string {
	c.t.Helper()
	ports, err := freeport.Take("127.0.0.1", 1)
	if err != nil {
		c.t.Fatal(err)
	}

	return net.JoinHostPort("127.0.0.1", strconv.Itoa(ports[0]))
}

// start starts or restarts node i, on its previous address if it has one. It connects the node to the test's network,
// disk and clock controls, and applies the WithConfig edits last. With Together, a new node starts in the background,
// because Open blocks until the other founders are up.
func (c *Cluster) start(i int) {
	c.t.Helper()
	m := c.nodes[i]
	addr := m.addr
	if addr == "" {
		addr = c.freeAddr()
	}

	var ln net.Listener
	poll.Until(c.t, "the port "+addr, func() (free bool) { // another test's process may use it for a moment
		var err error
		ln, err = net.Listen("tcp", addr)
		return err == nil
	})

	m.addr = ln.Addr().String()

	// The test's network needs to know which node has this address, in order to cut the path to it.
	c.net.own(m.addr, i)
	cfg := m.cfg
	cfg.Listener = ln
	cfg.Transport.Dial = c.net.dialer(i)
	cfg.BeforeWrite = m.write
	cfg.Now = func() time.Time { return time.Now().Add(time.Duration(m.clockOffset.Load())) }

	// The election timeouts keep their defaults. With shorter ones, a busy machine causes elections that no test expects.
	cfg.Timing.Reconcile = 500 * time.Millisecond
	cfg.Autopilot.Stabilization = 100 * time.Millisecond
	cfg.Timing.BufferBytes, _ = strconv.Atoi(os.Getenv("MUSTER_TEST_BUFFER")) // 0 is the default
	if testing.Verbose() {
		cfg.Log = slog.New(slog.NewTextHandler(os.Stderr, nil)).With("test", c.t.Name(), "node", cfg.Name)
	}

	for _, edit := range c.edits {
		edit(i, &cfg)
	}

	// A node without node.json isn't a member yet.
	if _, err := os.Stat(filepath.Join(cfg.DataDir, "node.json")); err != nil && c.together {
		c.openInBackground(m, cfg)
		return
	}

	ctx, cancel := context.WithTimeout(context.Background(), Timeout)
	defer cancel()
	if err := c.open(ctx, m, cfg); err != nil {
		c.t.Fatalf("node %d: %v", i, err)
	}
}

func (c *Cluster) open(ctx context.Context, m *member, cfg cluster.Config) error {
	n, err := cluster.Open(ctx, cfg)
	c.mu.Lock()
	defer c.mu.Unlock()
	m.node = n
	return err
}

func (c *Cluster) openInBackground(m *member, cfg cluster.Config) {
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	m.joining.Store(true)
	m.stopJoining = func() {
		cancel()
		wg.Wait()
	}

	wg.Go(func() {
		defer m.joining.Store(false)
		if err := c.open(ctx, m, cfg); err != nil && ctx.Err() == nil {
			c.t.Errorf("%s: %v", cfg.Name, err)
		}
	})
}

// write blocks or delays a write to the node's disk if a test wants that.
func (m *member) write() {
	if h := m.writeGate.Load(); h != nil {
		<-*h
	}

	d := time.Duration(m.writeDelay.Load())
	if d == 0 {
		return
	}

	m.slowWrites.Add(1)
	<-time.After(d)
}

// HoldDisk blocks writes to a node's disk until release is called. release may be called more than once.
func (c *Cluster) HoldDisk(i int) (release func()) {
	h := make(chan struct{})
	m := c.nodes[i]
	m.writeGate.Store(&h)
	release = sync.OnceFunc(func() {
		m.writeGate.Store(nil)
		close(h)
	})

	c.t.Cleanup(release) // runs before the nodes are stopped
	return release
}

// SlowDisk delays each write to a node's disk by d; 0 removes the delay.
func (c *Cluster) SlowDisk(i int, d time.Duration) { c.nodes[i].writeDelay.Store(int64(d)) }

// SlowWrites returns the number of delayed writes.
func (c *Cluster) SlowWrites() (sum int64) {
	for _, m := range c.nodes {
		sum += m.slowWrites.Load()
	}

	return sum
}

func (c *Cluster) close() {
	for i, m := range c.nodes {
		if m.stopJoining != nil {
			m.stopJoining()
		}

		if n := c.Node(i); n != nil {
			if err := n.Abort(); err != nil && !errors.Is(err, net.ErrClosed) {
				c.t.Logf("stopping node %d: %v", i, err)
			}
		}
	}
}

// Node returns the i-th node, or nil while it is killed. It may be called from any goroutine.
func (c *Cluster) Node(i int) *cluster.Node {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nodes[i].node
}

// Nodes returns the running nodes, in order.
func (c *Cluster) Nodes() []*cluster.Node {
	c.mu.Lock()
	defer c.mu.Unlock()

	var out []*cluster.Node
	for _, m := range c.nodes {
		if m.node != nil {
			out = append(out, m.node)
		}
	}

	return out
}

// LeaderIndex waits for a leader with an open term and returns its index. If a partition leaves several leaders, it
// picks the one with the latest term.
func (c *Cluster) LeaderIndex() int {
	c.t.Helper()
	leader := -1
	poll.Until(c.t, "a leader", func() bool {
		leader = -1
		var term uint64
		for i := range c.nodes {
			if n := c.Node(i); n != nil && n.IsLeader() && n.Store().Term() > term {
				leader = i
				term = n.Store().Term()
			}
		}

		return leader >= 0
	})

	return leader
}

// Leader returns the leader; see LeaderIndex.
func (c *Cluster) Leader() *cluster.Node {
	c.t.Helper()
	return c.Node(c.LeaderIndex())
}

// FollowerIndex returns a running node that does not lead.
func (c *Cluster) FollowerIndex() int {
	c.t.Helper()
	l := c.LeaderIndex()
	for i := range c.nodes {
		if i != l && c.Node(i) != nil {
			return i
		}
	}

	c.t.Fatal("no follower runs")
	return -1
}

// WaitVoters waits until every started node is a member, reports n voters and n members, and knows the leader.
func (c *Cluster) WaitVoters(n int) {
	c.t.Helper()
	poll.Until(c.t, fmt.Sprintf("%d voters", n), func() bool {
		if slices.ContainsFunc(c.nodes, func(m *member) bool { return m.joining.Load() }) {
			return false
		}

		leader := c.Leader().Name()
		for _, node := range c.Nodes() {
			s, err := node.Status(c.t.Context())
			if err != nil {
				return false
			}

			if s.Leader != leader || s.Voters != n || len(s.Members) != n || s.Epoch == 0 {
				return false
			}
		}

		return true
	})
}

// Cut interrupts the network between two nodes in both directions.
func (c *Cluster) Cut(a, b int) {
	c.net.set(a, b)
	c.net.set(b, a)
}

// CutOneWay drops what a node sends to another over existing connections. New connections fail in both
// directions.
func (c *Cluster) CutOneWay(from, to int) { c.net.set(from, to) }

// Isolate interrupts the network between a node and all others.
func (c *Cluster) Isolate(i int) {
	for j := range c.nodes {
		if j != i {
			c.Cut(i, j)
		}
	}
}

// DroppedMessages returns how many sends, receives and dials have failed because of an interrupted network.
// Tests use it to check that a fault had an effect.
func (c *Cluster) DroppedMessages() int64 { return c.net.dropped.Load() }

// Heal repairs the whole network.
func (c *Cluster) Heal() { c.net.heal() }

// Kill stops a node without transferring its leadership.
func (c *Cluster) Kill(i int) {
	c.t.Helper()
	n := c.Node(i)
	c.mu.Lock()
	c.nodes[i].node = nil
	c.mu.Unlock()
	if err := n.Abort(); err != nil && !errors.Is(err, net.ErrClosed) {
		c.t.Errorf("killing node %d: %v", i, err)
	}
}

// Empty deletes the data directory of a killed node.
func (c *Cluster) Empty(i int) {
	c.t.Helper()
	if err := os.RemoveAll(c.DataDir(i)); err != nil {
		c.t.Fatal(err)
	}
}

// MoveClock changes the clock of a node's machine by d. The change outlasts restarts.
func (c *Cluster) MoveClock(i int, d time.Duration) { c.nodes[i].clockOffset.Add(int64(d)) }

// Restart starts a killed node with its old directory and address.
func (c *Cluster) Restart(i int) {
	c.t.Helper()
	c.start(i)
}

// RestartElsewhere starts a killed node with its old directory and a new address.
func (c *Cluster) RestartElsewhere(i int) {
	c.t.Helper()
	c.nodes[i].addr = ""
	c.start(i)
}

// DataDir returns a node's data directory.
func (c *Cluster) DataDir(i int) string { return c.nodes[i].cfg.DataDir }
