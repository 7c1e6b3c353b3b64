package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm"
	"github.com/muster-hq/muster/fsm/state"
)

// Fault reports whether an attempt to commit fails, by its number from 0.
type Fault func(try int) bool

// UpdateWithFaults is like Update. If before returns true, an attempt is not made; if after does, its response is
// lost.
func (n *Node) UpdateWithFaults(ctx context.Context, before, after Fault, fn func(*state.Tx) error) error {
	ctx, cancel := n.deadline(ctx)
	defer cancel()

	try := -1
	once := func(ctx context.Context, data []byte) (state.Result, error) {
		try++
		if before != nil && before(try) {
			return state.Result{}, fmt.Errorf("%w: a fault", errUnknown)
		}

		res, err := n.proposeOnce(ctx, data)
		if after != nil && after(try) {
			return state.Result{}, fmt.Errorf("%w: a fault", errUnknown)
		}

		return res, err
	}

	return state.Run(ctx, n.store, &faulty{(*proposer)(n), once}, state.TxOptions{}, fn)
}

type faulty struct {
	*proposer
	once func(context.Context, []byte) (state.Result, error)
}

// Propose implements state.Proposer.
func (f *faulty) Propose(ctx context.Context, c *state.Commit) (state.Result, error) {
	return (*Node)(f.proposer).proposeWithRetry(ctx, c, f.once, nil)
}

// OpenTries is how often a leader tries to open its term before it transfers its leadership.
const OpenTries = openTries

// OpenTermWithRetry opens the leader's term as at the start of a leadership. An attempt fails if refuse returns
// an error. It returns false if the leadership ended first.
func OpenTermWithRetry(ctx context.Context, n *Node, refuse func(try int) error) bool {
	try := 0
	return n.openTermWithRetry(ctx, func(ctx context.Context) (*Lead, error) {
		try++
		if err := refuse(try); err != nil {
			return nil, err
		}

		return n.openTerm(ctx)
	}) != nil
}

// NewEpoch starts a new epoch on the leader, which makes all earlier reads too old.
func (n *Node) NewEpoch() error { return n.command(fsm.Entry{Kind: fsm.KindEpoch}) }

// LogGrowth returns by how many bytes a node's log has grown since its last snapshot.
func LogGrowth(n *Node) int64 {
	bytes, _ := n.disk.Growth()
	return bytes
}

// FirstLogIndex returns the index of the first entry in the node's log.
func (n *Node) FirstLogIndex() (uint64, error) { return n.disk.FirstIndex() }

// ConfirmTerm asks the other voters until need of them are not in a later term.
func (n *Node) ConfirmTerm(ctx context.Context, term uint64, need int) error {
	return n.confirmTerm(ctx, term, n.otherVoters(), need)
}

// HandleReadIndex answers a read index request from a node in fromTerm, as the leader of term.
func (n *Node) HandleReadIndex(ctx context.Context, term uint64, from string, fromTerm uint64) error {
	if lead := n.leading.Load(); lead == nil || lead.Term != term {
		n.leading.Store(&Lead{Term: term, node: n})
		defer n.leading.Store(lead)
	}

	var id raft.ServerID
	if s := n.server(from); s != nil {
		id = s.ID
	}

	_, err := n.handleReadIndex(ctx, id, fromTerm)
	return err
}

// AppendToken appends the row of a join token directly to the leader's log, even while a restore holds back
// writes.
func AppendToken(n *Node, id string) error {
	c, err := n.store.Attempt(state.TxOptions{}, func(tx *state.Tx) error {
		return state.Put(tx, &joinToken{JoinToken: JoinToken{
			ID:      id,
			Created: n.store.Now(),
			Expires: n.store.Now().Add(time.Hour),
		}})
	})
	if err != nil {
		return err
	}

	e := fsm.Entry{Kind: fsm.KindCommit, Time: n.store.Now(), Commit: c.Encode(nil)}
	return n.raft.Apply(e.Encode(nil), 0).Error()
}

// NodeOf returns the node of a leadership.
func NodeOf(l *Lead) *Node { return l.node }

// Resume makes an earlier leadership the current one of its node until undo is called, as if a duty had checked
// it just before it ended.
func Resume(l *Lead) (undo func()) {
	now := l.node.leading.Swap(l)
	return func() { l.node.leading.Store(now) }
}

// Forward sends any bytes to the leader as a commit.
func (n *Node) Forward(ctx context.Context, commit []byte) error {
	_, err := n.callLeader(ctx, opCommit, commit)
	return err
}

// CatchUpWithEpochs runs catchUp on a copy of n, for which the leader reports these epochs in turn. It returns
// the number of requests.
func CatchUpWithEpochs(ctx context.Context, n *Node, epochs ...uint64) (asked int, err error) {
	like := &Node{
		cfg:       n.cfg,
		log:       n.log,
		store:     n.store,
		freshness: freshness{base: time.Now()},
		done:      make(chan struct{}),
	}

	like.reads = &sharedRequest{send: func(context.Context) (readIndex, error) {
		epoch := epochs[min(asked, len(epochs)-1)]
		asked++
		return readIndex{index: n.store.AppliedIndex(), nanos: time.Now().UnixNano(), epoch: epoch}, nil
	}}

	_, err = like.catchUp(ctx, 0)
	return asked, err
}

// PauseApply prevents a node from applying entries until release is called.
func PauseApply(n *Node) (release func()) { return n.store.Batch().Abort }

// Request encodes a request without a body.
func Request(op byte) []byte { return frame{id: 7, timeout: time.Minute, op: op}.encode(nil) }

// ReadOK reads a response and reports whether it is not an error.
func ReadOK(r io.Reader) bool {
	f, err := readFrame(r)
	return err == nil && f.op == opOK
}

// RenewCertificate renews the node's certificate if that is due.
func (n *Node) RenewCertificate(ctx context.Context) error { return n.renewCertificate(ctx) }

// SinceLastRead returns how long ago the node last completed a linearizable read.
func SinceLastRead(n *Node) time.Duration {
	elapsed, _ := n.freshness.sinceLastRead()
	return elapsed
}

// StoredMark returns the index that n's disk has recorded for a node, which may be n itself.
func StoredMark(n, of *Node) uint64 {
	text, _ := n.disk.ReadMarks()
	stored, _ := decodeMarks(text)
	if n == of {
		return stored.Own.Index
	}

	return stored.Peers[of.serverID()].Index
}

// MajorityClock returns the wall clock that the cluster's time would follow if n led.
func MajorityClock(n *Node) time.Time {
	clock, _ := n.majorityClock()
	return clock
}

// Forget deletes the log, snapshots and certificates of a stopped node, so that it can join a cluster. Other
// files in the directory are kept. It fails while a server uses the directory.
func Forget(dir string) error {
	lock, err := storage.Lock(dir)
	if err != nil {
		return err
	}

	return errors.Join(forget(dir), lock.Close())
}

// GossipAddr returns the gossip address that other nodes use, "" without gossip.
func (n *Node) GossipAddr() string { return n.self.Gossip }

// SetReplayTime sets how long a node has spent applying entries since its last snapshot.
func SetReplayTime(n *Node, d time.Duration) { n.machine.replayTime.Store(int64(d)) }
