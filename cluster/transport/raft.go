package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// ServerID returns the node's id in raft's configuration. The instance is part of it, so that a new data directory is
// another server to raft, whatever its name and address.
func (p Peer) ServerID() raft.ServerID { return raft.ServerID(p.Name + "/" + p.Instance) }

// PeerWithID returns the node that has an id in raft's configuration.
func PeerWithID(id raft.ServerID) Peer {
	name, instance, _ := strings.Cut(string(id), "/")
	return Peer{Name: name, Instance: instance}
}

// RaftOptions configure a RaftTransport.
type RaftOptions struct {
	Advertise string          // the address that other nodes dial, host:port
	Done      <-chan struct{} // closed when the node stops
	Log       hclog.Logger

	// Locate returns the addresses at which a server of raft's configuration may be now.
	Locate func(id raft.ServerID) []string
	// Stalled reports whether this node must not act as a leader, for example because its log is stuck.
	Stalled func() bool
	// Abstains reports whether this node must neither vote nor ask for votes. It may be nil.
	Abstains func() bool
	// Admit is called for each new connection to a server, before raft uses it. An error closes it. It may be nil.
	Admit func(ctx context.Context, id raft.ServerID, addr string) error
	// WaitForEntry waits until the log has an entry after index, and reports whether that happened within the
	// timeout.
	WaitForEntry func(index uint64, timeout time.Duration) bool
	// StreamCheckpoint returns the state in the directory of a checkpoint as a stream, and its size.
	StreamCheckpoint func(dir string) (io.ReadCloser, int64, error)
}

// RaftTransport is raft's transport over the shared port. It works around four problems of
// raft.NetworkTransport:
//
// Raft doubles its pause after each failed append, up to ten seconds, even while heartbeats to that peer
// succeed. So a failed append returns only after a heartbeat has succeeded or this node no longer leads. A node
// that was away then gets entries as soon as it is back.
//
// Pipelined replication can deadlock, and an idle leader sends messages all the time: see pipeline.
//
// A batch of entries can have any size, but its deadline is fixed: see appendInParts and senderConn.
type RaftTransport struct {
	*raft.NetworkTransport // embedded, since raft turns pre-vote off if it does not see the method
	opt                    RaftOptions
	requests               chan raft.RPC // see filterRequests

	mu            sync.Mutex
	leadsTerm     func(term uint64) bool          // nil until SetIsLeader
	heartbeats    map[raft.ServerID]uint64        // answered heartbeats
	lastHeartbeat map[raft.ServerID]time.Time     // the last of them
	loading       map[raft.ServerID]time.Duration // how long a peer may take to load the snapshot that it is sent
	lastReceiving map[raft.ServerID]time.Time     // when a peer last reported progress with a long request
}

const (
	rpcTimeout = 5 * time.Second // for any sign of progress from a peer
	// A live peer may take loadFactor times rpcTimeout for each loadUnit bytes of a snapshot that it loads.
	loadFactor = 12
	loadUnit   = 4 << 20

	// maxAppendBytes limits the entries in one request, unless a single entry is larger.
	maxAppendBytes = 1 << 20
	// maxPipelinedBytes is the same limit in a pipeline. It is more than a follower that keeps up ever lacks.
	maxPipelinedBytes = 4 << 20
)

// retryCheck is how often a failed append checks whether its peer is back.
const retryCheck = 20 * time.Millisecond

var (
	errStalled = errors.New("this node's log is stuck or outdated, so it must not act as a leader")
	errBacklog = errors.New("the follower is too far behind for a pipeline")
)

// pooledConnections is how many idle connections raft keeps to each peer.
const pooledConnections = 3

// NewRaft returns a transport for raft over m.
func NewRaft(m *Mux, o RaftOptions) *RaftTransport {
	stream := &streamLayer{
		Listener:  m.Listener(Raft),
		mux:       m,
		advertise: address(o.Advertise),
		locate:    o.Locate,
		admit:     o.Admit,
	}

	inner := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream:                stream,
		MaxPool:               pooledConnections,
		Timeout:               rpcTimeout,
		Logger:                o.Log,
		ServerAddressProvider: byID{},
	})

	t := newRaft(inner, o)
	stream.allowedSilence = t.allowedSilence
	stream.receiving = t.recordReceiving
	go t.filterRequests(m.ctx)
	return t
}

// byID makes raft dial and pool connections by the id of their server. With addresses, the replication to a removed
// server could reach its successor at the same address, and a second snapshot would delete entries that the successor
// has committed.
type byID struct{}

func (byID) ServerAddr(id raft.ServerID) (raft.ServerAddress, error) {
	return raft.ServerAddress(id), nil
}

// EncodePeer returns the real address. The embedded transport would return the server's ID, because of byID.
func (*RaftTransport) EncodePeer(_ raft.ServerID, addr raft.ServerAddress) []byte {
	return []byte(addr)
}

func newRaft(inner *raft.NetworkTransport, o RaftOptions) *RaftTransport {
	return &RaftTransport{
		NetworkTransport: inner,
		opt:              o,
		heartbeats:       map[raft.ServerID]uint64{},
		lastHeartbeat:    map[raft.ServerID]time.Time{},
		loading:          map[raft.ServerID]time.Duration{},
		lastReceiving:    map[raft.ServerID]time.Time{},
		requests:         make(chan raft.RPC),
	}
}

// SetIsLeader sets a function that reports whether this node leads in a term. It is set later, since raft needs
// its transport first.
func (t *RaftTransport) SetIsLeader(leads func(term uint64) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.leadsTerm = leads
}

func (t *RaftTransport) isLeader(term uint64) bool {
	t.mu.Lock()
	leads := t.leadsTerm
	t.mu.Unlock()
	return leads == nil || leads(term)
}

// AppendEntries sends entries or a heartbeat to a peer. It fails without sending while this node's log is stuck, so
// that the others elect a new leader. After a failed append it waits until the peer is back, which keeps raft from
// backing off for up to ten seconds.
func (t *RaftTransport) AppendEntries(
	id raft.ServerID,
	target raft.ServerAddress,
	args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	heartbeatsBefore := t.heartbeatsOf(id)
	err := errStalled
	if !t.opt.Stalled() {
		err = t.appendInParts(id, target, args, resp)
	}

	// Raft's heartbeats are requests in which all of these fields are zero.
	isHeartbeat := args.PrevLogEntry == 0 && args.PrevLogTerm == 0 && args.LeaderCommitIndex == 0 && len(args.Entries) == 0
	switch {
	case isHeartbeat && err == nil:
		t.countHeartbeat(id)
	case !isHeartbeat && err != nil:
		t.waitForPeer(id, args.Term, heartbeatsBefore, nil)
	}

	return err
}

// appendInParts sends entries in requests of at most maxAppendBytes, so that the peer stores them as they arrive and a
// broken connection loses only one part. If it stops after some parts, it shortens args.Entries to what the peer has
// stored and reports success, because raft continues after the last entry in args.
func (t *RaftTransport) appendInParts(
	id raft.ServerID,
	target raft.ServerAddress,
	args *raft.AppendEntriesRequest,
	resp *raft.AppendEntriesResponse,
) error {
	if countWithin(args.Entries, maxAppendBytes) == len(args.Entries) {
		return t.NetworkTransport.AppendEntries(id, target, args, resp)
	}

	part := *args
	stored := 0
	for stored < len(args.Entries) {
		rest := args.Entries[stored:]
		part.Entries = rest[:countWithin(rest, maxAppendBytes)]
		last := part.Entries[len(part.Entries)-1]

		// The peer would otherwise commit entries of an earlier leader that a later part is going to replace.
		part.LeaderCommitIndex = min(args.LeaderCommitIndex, last.Index)

		var response raft.AppendEntriesResponse
		err := t.NetworkTransport.AppendEntries(id, target, &part, &response)
		failed := err != nil || !response.Success
		if failed && stored > 0 {
			break // raft's next request runs into the same failure
		}

		*resp = response
		if failed {
			return err
		}

		stored += len(part.Entries)
		part.PrevLogEntry = last.Index
		part.PrevLogTerm = last.Term
		if t.opt.Stalled() || !t.isLeader(args.Term) {
			break
		}
	}

	args.Entries = args.Entries[:stored]
	return nil
}

// countWithin returns how many of the first entries fit into limit bytes. The first one always fits.
func countWithin(entries []*raft.Log, limit int) int {
	size := 0
	for i, entry := range entries {
		size += len(entry.Data)
		if i > 0 && size > limit {
			return i
		}
	}

	return len(entries)
}

// InstallSnapshot sends a snapshot to a peer, and waits until the peer has loaded it. A snapshot that is stored as a
// checkpoint is converted to a stream first.
func (t *RaftTransport) InstallSnapshot(
	id raft.ServerID,
	target raft.ServerAddress,
	args *raft.InstallSnapshotRequest,
	resp *raft.InstallSnapshotResponse,
	data io.Reader,
) error {
	if c, ok := data.(interface{ CheckpointDir() string }); ok {
		heartbeatsBefore := t.heartbeatsOf(id)

		// Raft also sends snapshots to dead peers. Measuring the stream reads every row, so first make sure that the peer
		// responds to heartbeats.
		t.waitForPeer(id, args.Term, heartbeatsBefore, time.After(rpcTimeout))
		if t.heartbeatsOf(id) == heartbeatsBefore {
			return fmt.Errorf("%s does not answer", id)
		}

		stream, size, err := t.opt.StreamCheckpoint(c.CheckpointDir())
		if err != nil {
			return err
		}

		defer stream.Close() //nolint:errcheck // read only
		args.Size = size
		data = stream
	}

	// The peer responds only after loading every row; see allowedSilence.
	t.setLoading(id, loadFactor*rpcTimeout*time.Duration(1+args.Size/loadUnit))
	defer t.setLoading(id, 0)
	return t.NetworkTransport.InstallSnapshot(id, target, args, resp, data)
}

func (t *RaftTransport) setLoading(id raft.ServerID, limit time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.loading[id] = limit
}

// allowedSilence returns how long a peer may be silent because it is loading a snapshot, or 0 if it isn't loading one
// or has stopped responding to heartbeats. If rpcTimeout applied, raft would send the snapshot again, and a peer with a
// slow disk would never catch up.
func (t *RaftTransport) allowedSilence(id raft.ServerID) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()

	if time.Since(t.lastHeartbeat[id]) >= rpcTimeout {
		return 0
	}

	return t.loading[id]
}

// IsReceiving reports whether a peer is making progress with a request that takes seconds to arrive.
func (t *RaftTransport) IsReceiving(id raft.ServerID) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return time.Since(t.lastReceiving[id]) < 2*progressInterval
}

func (t *RaftTransport) recordReceiving(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastReceiving[id] = time.Now()
}

// StartElection asks a peer to start an election immediately, even though it has a leader.
func (t *RaftTransport) StartElection(id raft.ServerID, target raft.ServerAddress) error {
	head := raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, Addr: []byte(t.opt.Advertise)}
	return t.TimeoutNow(id, target, &raft.TimeoutNowRequest{RPCHeader: head}, &raft.TimeoutNowResponse{})
}

func (t *RaftTransport) countHeartbeat(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.heartbeats[id]++
	t.lastHeartbeat[id] = time.Now()
}

func (t *RaftTransport) heartbeatsOf(id raft.ServerID) uint64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.heartbeats[id]
}

// waitForPeer blocks until the peer's heartbeat count differs from before, this node stops leading in term, the node
// stops, or late fires. late may be nil.
func (t *RaftTransport) waitForPeer(id raft.ServerID, term, before uint64, late <-chan time.Time) {
	ticks := time.Tick(retryCheck)
	for t.isLeader(term) && t.heartbeatsOf(id) == before {
		select {
		case <-t.opt.Done:
			return
		case <-late:
			return
		case <-ticks:
		}
	}
}

// pipeline wraps raft's pipelined replication to fix two problems.
//
// The first is a deadlock. Raft reads responses in a goroutine that exits at the first unsuccessful one. If the sender
// is waiting for room in the pipeline at that moment, it waits forever, and raft can't shut down. So pipeline keeps
// draining the responses into a buffer until the sender notices and closes it.
//
// The second is idle traffic. Raft sends a message after every CommitTimeout, which is short so that followers learn of
// commits quickly. pipeline skips messages that carry nothing new, and once everything is committed, it blocks the
// sender until the log grows.
type pipeline struct {
	raft.AppendPipeline
	opt  RaftOptions
	out  chan raft.AppendFuture
	done chan struct{}
	once sync.Once

	// For the sender, which is one goroutine:
	last struct{ entry, commit uint64 } // what the follower knows after the last message
	sent time.Time
	resp raft.AppendFuture // the response to that message
}

const (
	pipelineBuffer = 128 // buffered responses; without a reader, each further message is delayed
	// idleInterval is the minimum time between messages that carry nothing new. It equals raft's default CommitTimeout.
	// Heartbeats are sent separately.
	idleInterval = 50 * time.Millisecond
)

// AppendEntriesPipeline opens a pipeline to a peer.
func (t *RaftTransport) AppendEntriesPipeline(
	id raft.ServerID, target raft.ServerAddress,
) (raft.AppendPipeline, error) {
	inner, err := t.NetworkTransport.AppendEntriesPipeline(id, target)
	if err != nil {
		return nil, err
	}

	p := &pipeline{
		AppendPipeline: inner,
		opt:            t.opt,
		out:            make(chan raft.AppendFuture, pipelineBuffer),
		done:           make(chan struct{}),
	}

	go p.drain()
	return p, nil
}

func (p *pipeline) drain() {
	for {
		select {
		case f := <-p.AppendPipeline.Consumer():
			select {
			case p.out <- f:
			case <-p.done:
				return
			}
		case <-p.done:
			return
		}
	}
}

// AppendEntries sends entries or the commit index. A message without news is skipped and counts as sent; the
// call may then take up to idleInterval.
func (p *pipeline) AppendEntries(
	args *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	next := struct{ entry, commit uint64 }{args.PrevLogEntry + uint64(len(args.Entries)), args.LeaderCommitIndex}
	if rest := idleInterval - time.Since(p.sent); p.resp != nil && next == p.last && rest > 0 {
		// If entries are still uncommitted, return right away so that their commit is sent promptly. Otherwise wait for a new
		// entry, and send the idle message only if none comes.
		if next.commit < next.entry || p.opt.WaitForEntry(next.entry, rest) {
			return p.resp, nil
		}
	}

	if p.opt.Stalled() {
		return nil, errStalled
	}

	// An error makes raft leave the pipeline, and send the backlog through appendInParts.
	if countWithin(args.Entries, maxPipelinedBytes) < len(args.Entries) {
		return nil, errBacklog
	}

	f, err := p.AppendPipeline.AppendEntries(args, resp)
	p.last = next
	p.sent = time.Now()
	p.resp = f
	return f, err
}

// Consumer returns the responses, in order.
func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.out }

func (p *pipeline) Close() error {
	p.once.Do(func() { close(p.done) })
	return p.AppendPipeline.Close()
}

// streamLayer opens and accepts raft's connections.
type streamLayer struct {
	net.Listener
	mux            *Mux
	advertise      address
	locate         func(id raft.ServerID) []string
	admit          func(ctx context.Context, id raft.ServerID, addr string) error // may be nil
	allowedSilence func(id raft.ServerID) time.Duration
	receiving      func(id raft.ServerID)
}

// Accept waits for the next raft connection from another node.
func (s *streamLayer) Accept() (net.Conn, error) {
	c, err := s.Listener.Accept()
	if err != nil {
		return nil, err
	}

	return &receiverConn{Conn: c}, nil
}

// Addr returns the advertised address, which raft sends to other nodes.
func (s *streamLayer) Addr() net.Addr { return s.advertise }

// Dial opens a raft connection to a server. Because of byID, server is the server's ID, and Dial tries each address at
// which the server may be. It refuses any other node, even one with the same name, because raft would count that node's
// votes and acknowledgments as the server's.
func (s *streamLayer) Dial(server raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id := raft.ServerID(server)
	addrs := s.locate(id)
	var c net.Conn
	err := fmt.Errorf("%s is not a member", id)
	for i := 0; i < len(addrs) && err != nil; i++ {
		c, err = s.dialNode(addrs[i], id, timeout/time.Duration(len(addrs)))
	}

	if err != nil {
		return nil, err
	}

	// Raft waits for running transfers before it stops, so close the connection together with the mux.
	unhook := context.AfterFunc(s.mux.ctx, func() { _ = closePlain(c) })
	hangUp := func() error {
		unhook()
		return closePlain(c)
	}

	allowedSilence := func() time.Duration { return s.allowedSilence(id) }
	return newSenderConn(c, hangUp, allowedSilence, func() { s.receiving(id) }), nil
}

func (s *streamLayer) dialNode(addr string, id raft.ServerID, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	c, err := s.mux.Dial(ctx, addr, Raft)
	if err != nil {
		return nil, err
	}

	if p := peerOf(c.(*tls.Conn)); p.ServerID() != id {
		_ = closePlain(c)
		return nil, fmt.Errorf("%s is the address of %s, not of %s", addr, p.ServerID(), id)
	}

	if s.admit != nil {
		if err := s.admit(s.mux.ctx, id, addr); err != nil {
			_ = closePlain(c)
			return nil, fmt.Errorf("connecting to %s: %w", id, err)
		}
	}

	return c, nil
}

type address string

func (a address) Network() string { return "tcp" }
func (a address) String() string  { return string(a) }
