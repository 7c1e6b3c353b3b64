package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"path/filepath"
	"regexp"
	"strconv"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/pki"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
)

// Config configures a node. Zero values of the fields below Version mean the defaults.
type Config struct {
	Name             string // up to 63 lower-case letters, digits, - and . ; it cannot be changed
	DataDir          string // created with mode 0700 if it does not exist
	ClusterAddr      string // host:port to bind
	ClusterAdvertise string // host:port that other nodes dial; "": the bound address
	GossipAddr       string // host:port to bind; "" disables gossip: the leader then checks its members only by a timer
	GossipAdvertise  string
	APIAddr          string // published to other nodes and their clients
	Version          string
	Tables           []state.TableDef // in addition to the cluster's own
	Bootstrap        Bootstrap        // if DataDir belongs to a member, only its Expect, Secret and Join are used
	Duties           []NamedDuty      // run while this node leads
	Guard            *panics.Guard    // for transactions and duties; if it is nil, their panics stop the process
	// Secret encrypts the node's keys on disk, and PreviousSecret only decrypts them; see pki.Dir. Both may be nil.
	Secret, PreviousSecret *pki.Secret
	// HandleMemberQuery answers QueryMember. It may be nil.
	HandleMemberQuery func(ctx context.Context, query []byte) ([]byte, error)
	// HandleQuery handles QueryLeader on the leader. It must be safe to repeat: after an error without a code, the query
	// is retried on this node or the next leader. It may be nil.
	HandleQuery   func(ctx context.Context, question []byte) ([]byte, error)
	Log           *slog.Logger  // must not block; nil: no log
	Timing        Timing        //
	RaftStore     string        // storage.Bolt or storage.WAL; "": the store that DataDir has, or else storage.Bolt
	Autopilot     Autopilot     // when members get a vote and when dead ones are removed
	CertLife      time.Duration // lifetime of node certificates, which are renewed when a third of it is left; one year
	GossipKeyLife time.Duration // between rotations of the gossip key; 30 days
	Listener      net.Listener  // serves the cluster port instead of binding ClusterAddr
	Transport     transport.Options
	Schema        int             // the highest supported schema; 0: state.Schema; for tests
	Detail        func() string   // returns a string for Status; may be nil
	Warnings      func() []string // returns additional warnings for Status; may be nil
	// APICertExpires returns when the certificate of the API expires, for Status. It may be nil.
	APICertExpires func() time.Time
	Now            func() time.Time // the machine's clock; nil: time.Now
	Disk           Disk             // when the disk counts as nearly full
	Observer       Observer         // may be nil
	BeforeWrite    func()           // called before each write to the raft log and each probe of the disk; for tests
}

// Disk configures when a node's disk counts as nearly full.
type Disk struct {
	// Reserve is the number of free bytes below which the disk counts as nearly full. If it is 0, storage.NearlyFull
	// decides.
	Reserve int64
	// Space returns the free and total bytes of the disk that holds dir. The default is storage.DiskSpace.
	Space func(dir string) (free, total int64, err error)
}

// Bootstrap configures how a node with an empty directory becomes a member. The zero value creates a cluster of
// one node.
type Bootstrap struct {
	// Expect is the number of nodes that create a cluster together: those at the first Expect addresses of Join.
	// If one of the addresses has a cluster already, the node joins that.
	Expect int
	// Secret returns the join secret, at least 16 bytes that all founding nodes share. A member calls it for each join
	// request, so the secret can be replaced at run time. If Secret is nil, no node can join with a secret.
	Secret func() ([]byte, error)

	// Token is a join token of the cluster to join. Join lists cluster addresses of its members; if it is
	// empty, the addresses in the token are used. A member that knows no leader looks for the others there,
	// since all may have moved.
	Token string
	Join  []string
}

// DefaultMultiplier is the default of Timing.Multiplier. It is high enough that a cluster keeps its leader on machines
// whose CPUs are busy with other work.
const DefaultMultiplier = 6

// Timing holds timeouts and thresholds. Zero values select the defaults.
type Timing struct {
	// Multiplier scales the default Heartbeat, in units of 250 ms. The default is DefaultMultiplier.
	Multiplier int
	// Heartbeat is raft's heartbeat and election timeout. Low values cause needless elections on busy machines. The
	// default is 1.5 s.
	Heartbeat time.Duration
	// LeaderLease is how long a leader stays in office without contact to a majority. The default is Heartbeat, the most
	// that raft allows.
	LeaderLease time.Duration
	// CommitTimeout is how soon an idle leader tells its followers about a commit. The default is 2 ms.
	CommitTimeout time.Duration
	// Deadline limits an Update or View whose context has no deadline. The default is 30 s.
	Deadline time.Duration
	// Attempt is the timeout of one request to another node. The default is 1 s.
	Attempt time.Duration
	// Progress is how long a member may fail to serve a read before it counts as not working, and how long a leader may
	// fail to commit before it steps down. It must outlast an election. The default is twice Heartbeat plus 3 s.
	Progress time.Duration
	// Reconcile is the interval at which the leader checks the members. The default is 5 s.
	Reconcile time.Duration
	// SnapshotBytes is the growth of the log that triggers a snapshot. The default is 128 MiB.
	SnapshotBytes uint64
	// BufferBytes is how many bytes of rows the state buffers before it writes them to disk. The default is a quarter of
	// SnapshotBytes, up to 32 MiB.
	BufferBytes int
	// TrailingLogs is the maximum number of entries kept after a snapshot. The default is 10240.
	TrailingLogs uint64
	// QueueBytes limits the queued commits. Beyond it, callers get an error with RetryAfter. The default is 16 MiB.
	QueueBytes int
	// SlowWrite is the duration of a log write from which the disk counts as stuck. The default is 3 s.
	SlowWrite time.Duration
	// DiskCheck is the interval between disk checks. The default is 1 s.
	DiskCheck time.Duration
	// Collect is the minimum interval between garbage collections of contents. The default is 1 h.
	Collect time.Duration
	// ContentAge is the minimum age of unreferenced content before it is deleted. It allows content to be stored before
	// the row that refers to it. The default is 24 h.
	ContentAge time.Duration
	// Reclaim replaces Collect and ContentAge while a disk is low on space, and is then also the interval between
	// snapshots. The default is 40 s, which is longer than a commit can take.
	Reclaim time.Duration
	// SegmentBytes is the size of each preallocated file of storage.WAL. The default is 16 MiB.
	SegmentBytes int
}

var errName = errors.New(
	"a node's name is 1 to 63 lower-case letters, digits, dots and dashes, and begins and ends with a letter or digit")

func validName(name string) error {
	if len(name) > 63 || !regexp.MustCompile(`^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$`).MatchString(name) {
		return fmt.Errorf("node name %q: %w", name, errName)
	}

	return nil
}

// CheckAddress returns an error unless addr is a host and port that another node could dial. The message starts with
// the quoted address, so that callers can prefix it with a flag name.
func CheckAddress(addr string) error {
	const form = "specify HOST:PORT, like n1.example.org:8001, 10.0.0.1:8001 or [fd00::1]:8001"
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return fmt.Errorf("%q is not an address with a port: %s", addr, form)
	}

	if ip, err := netip.ParseAddr(host); host == "" || (err == nil && ip.IsUnspecified()) {
		return fmt.Errorf("%q has no usable host: %s", addr, form)
	}

	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("%q has no port from 1 to 65535: %s", addr, form)
	}

	return nil
}

// keyDir returns the directory of the node's keys.
func (c Config) keyDir() pki.Dir {
	dir := KeyDir(c.DataDir, c.Secret)
	dir.Previous = c.PreviousSecret
	return dir
}

// withDefaults validates c and returns a copy with defaults in place of zero values.
func (c Config) withDefaults() (Config, error) {
	if err := validName(c.Name); err != nil {
		return c, err
	}

	if c.DataDir == "" {
		return c, errors.New("no data directory is given")
	}

	if c.Bootstrap.Expect > 0 && c.Bootstrap.Token != "" {
		return c, errors.New(
			"a node either creates a cluster with others or joins one: specify an expected number or a join token, not both")
	}

	// An existing directory keeps the log store that it was created with.
	existing, err := storage.StoreIn(filepath.Join(c.DataDir, "raft"))
	if err != nil {
		return c, err
	}

	c.RaftStore = cmp.Or(c.RaftStore, existing, storage.Bolt)
	if c.RaftStore != storage.Bolt && c.RaftStore != storage.WAL {
		return c, fmt.Errorf("%q is not a store of the raft log: choose %s or %s", c.RaftStore, storage.Bolt, storage.WAL)
	}

	c.Log = cmp.Or(c.Log, slog.New(slog.DiscardHandler))

	c.Timing = c.Timing.withDefaults()
	c.Autopilot = c.Autopilot.withDefaults()
	setDefault(&c.Schema, int(state.Schema))
	setDefault(&c.GossipKeyLife, 30*24*time.Hour)
	setDefault(&c.CertLife, pki.DefaultLife)
	if c.Now == nil {
		c.Now = time.Now
	}

	if c.Disk.Space == nil {
		c.Disk.Space = storage.DiskSpace
	}

	c.Transport.Log = cmp.Or(c.Transport.Log, c.Log)

	return c, nil
}

func (t Timing) withDefaults() Timing {
	setDefault(&t.Multiplier, DefaultMultiplier)
	setDefault(&t.Heartbeat, time.Duration(t.Multiplier)*250*time.Millisecond)
	setDefault(&t.LeaderLease, t.Heartbeat)
	setDefault(&t.CommitTimeout, 2*time.Millisecond)
	setDefault(&t.Deadline, 30*time.Second)
	setDefault(&t.Attempt, time.Second)
	setDefault(&t.Progress, 2*t.Heartbeat+leaderGrace)
	setDefault(&t.Reconcile, 5*time.Second)
	setDefault(&t.SnapshotBytes, 128<<20)
	setDefault(&t.BufferBytes, int(min(t.SnapshotBytes/4, 32<<20)))
	setDefault(&t.TrailingLogs, 10240)
	setDefault(&t.SlowWrite, 3*time.Second)
	setDefault(&t.DiskCheck, time.Second)
	setDefault(&t.QueueBytes, 16<<20)
	setDefault(&t.SegmentBytes, 16<<20)
	setDefault(&t.Collect, time.Hour)
	setDefault(&t.ContentAge, 24*time.Hour)
	setDefault(&t.Reclaim, 40*time.Second)
	return t
}

func setDefault[T comparable](v *T, d T) {
	var zero T
	if *v == zero {
		*v = d
	}
}

// RaftConfig returns raft's configuration for the node with that id.
func (t Timing) RaftConfig(id raft.ServerID) *raft.Config {
	t = t.withDefaults()
	rc := raft.DefaultConfig()
	rc.LocalID = id
	rc.HeartbeatTimeout = t.Heartbeat
	rc.ElectionTimeout = t.Heartbeat
	rc.LeaderLeaseTimeout = t.LeaderLease
	rc.CommitTimeout = t.CommitTimeout
	rc.MaxAppendEntries = 256
	rc.BatchApplyCh = true                // up to MaxAppendEntries commits share a write to disk
	rc.SnapshotThreshold = math.MaxUint64 // Node.compact takes the snapshots
	rc.TrailingLogs = t.TrailingLogs
	rc.NoLegacyTelemetry = true
	return rc
}

// deadline adds the default deadline to ctx if it has none.
func (n *Node) deadline(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return context.WithCancel(ctx)
	}

	return context.WithTimeout(ctx, n.cfg.Timing.Deadline)
}
