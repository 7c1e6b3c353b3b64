package cluster

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/state"
)

// View returns a linearizable view: it contains every write that any node acknowledged before the call. The
// error's code is Unavailable if no leader results before the deadline.
func (n *Node) View(ctx context.Context) (*state.View, error) {
	ctx, cancel := n.deadline(ctx)
	defer cancel()

	var now time.Time
	err := n.unlessStalled(ctx, func(ctx context.Context, p state.Proposer) (err error) {
		now, err = p.Current(ctx, 0)
		return err
	})
	if err != nil {
		return nil, err
	}

	return n.store.View().WithTime(now), nil
}

// Local returns the state that this node has applied, which may be stale. It does not wait.
func (n *Node) Local() *state.View { return n.store.View() }

// catchUp makes a following local read linearizable. It asks the leader for the read index, and waits until this node
// has applied both that index and the given one. It retries until ctx ends, and returns the cluster's time according to
// the leader.
//
// catchUp stops the node if the local state is in a later epoch than the leader's.
func (n *Node) catchUp(ctx context.Context, index uint64) (time.Time, error) {
	for {
		// Read our epoch before asking. If it were committed, the leader would then know it, so a lower epoch in the response
		// means that we hold a restore that was never committed.
		ownEpoch := n.store.Epoch()
		leader, err := n.reads.do(ctx)
		if err != nil {
			if e := n.backOff(ctx, err); e != nil {
				return time.Time{}, n.timeoutError(e, false)
			}

			continue
		}

		if leader.epoch < ownEpoch {
			// This stops the node. The argument false to timeoutError, here and below, means that nothing was written, so the
			// caller gets Unavailable instead of Unknown.
			n.diskFailed(fmt.Errorf("the leader is in epoch %d, and this node in the later one %d: %w",
				leader.epoch, ownEpoch, storage.ErrRestoreNotCommitted))
			return time.Time{}, n.timeoutError(storage.ErrRestoreNotCommitted, false)
		}

		if err := n.store.WaitIndex(ctx, max(leader.index, index)); err != nil {
			return time.Time{}, n.timeoutError(err, false)
		}

		// Each epoch has its own clock, so adopt the leader's time only if the epochs match.
		if c := n.clock(); c.epoch == leader.epoch {
			c.set(leader.nanos)
			n.freshness.record(leader.requestedAt)
			return time.Unix(0, leader.nanos).UTC(), nil
		}

		// A restore is being applied.
		if e := n.backOff(ctx, errOtherEpoch); e != nil {
			return time.Time{}, n.timeoutError(e, false)
		}
	}
}

var errOtherEpoch = fmt.Errorf("%w: this node's state is of another epoch than the leader's", errNotDone)

// requestReadIndex asks the leader, which may be this node, for the read index.
func (n *Node) requestReadIndex(ctx context.Context) (readIndex, error) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Attempt)
	defer cancel()

	if n.leading.Load() != nil {
		return n.handleReadIndex(ctx, n.serverID(), 0)
	}

	term := n.raft.CurrentTerm() // read before the request: it shows that this node has not voted in a later term
	b, err := n.callLeader(ctx, opReadIndex, encodeTerm(term))
	if err != nil {
		return readIndex{}, err
	}

	return decodeReadIndex(b)
}

// handleReadIndex runs on the leader and returns the index that a node must apply before it can serve a linearizable
// read. from is the requesting node, and fromTerm is its term.
//
// A deposed leader may not know that it was deposed. So the index is valid only once a majority of the voters, each
// checked after the read began, is in no later term than the leader, which proves that no other leader had been elected
// by then. The leader and the requesting node count without being asked, so in a cluster of three a follower's read
// costs one round trip.
func (n *Node) handleReadIndex(ctx context.Context, from raft.ServerID, fromTerm uint64) (readIndex, error) {
	lead := n.leading.Load()
	if lead == nil || n.raft.CurrentTerm() != lead.Term {
		return readIndex{}, errNotLeading
	}

	if fromTerm > lead.Term {
		return readIndex{}, fmt.Errorf("%w: the requesting node is in a later term", errNotLeading)
	}

	// Use the last committed entry, not the last applied one: a follower may apply and expose an entry before the leader
	// does. Because the term is open, this also covers the entries of earlier terms.
	index, err := n.lastCommittedIndex()
	if err != nil {
		return readIndex{}, err
	}

	// Read the epoch before the time, so that the time can't belong to an earlier epoch.
	result := readIndex{index: index, epoch: n.store.Epoch(), nanos: n.now().UnixNano()}
	var others []raft.Server
	voters := 0
	confirmed := 0
	for _, s := range n.servers() {
		if s.Suffrage != raft.Voter {
			continue
		}

		voters++
		switch s.ID {
		case n.serverID(), from:
			confirmed++
		default:
			others = append(others, s)
		}
	}

	if need := voters/2 + 1 - confirmed; need > 0 {
		if err := n.confirmTerm(ctx, lead.Term, others, need); err != nil {
			return readIndex{}, err
		}
	}

	return result, nil
}

// lastCommittedIndex returns the index of the last committed entry that the state machine will see. It skips the
// entries that raft handles internally, because a reader would wait forever for the state to reach their index.
func (n *Node) lastCommittedIndex() (uint64, error) {
	applied := n.store.AppliedIndex()
	for i := n.raft.CommitIndex(); i > applied; i-- {
		var l raft.Log
		if err := n.disk.Cached.GetLog(i, &l); errors.Is(err, raft.ErrLogNotFound) { // replaced by a snapshot
			return n.store.AppliedIndex(), nil
		} else if err != nil {
			return 0, fmt.Errorf("%w: reading the log: %w", errNotDone, err)
		}

		if l.Type == raft.LogCommand || l.Type == raft.LogConfiguration {
			return i, nil
		}
	}

	return applied, nil
}

// confirmTerm asks voters for their terms concurrently, and returns nil as soon as need of them report a term no later
// than term. If too few do, the error wraps errNotDone.
//
// The leader uses it before a linearizable read, to prove that no other leader has been elected.
func (n *Node) confirmTerm(ctx context.Context, term uint64, voters []raft.Server, need int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	results := make(chan error, len(voters))
	for _, s := range voters {
		go func() { results <- n.checkVoterTerm(ctx, s, term) }()
	}

	var errs []error
	for range voters {
		if err := <-results; err != nil {
			errs = append(errs, err)
		} else if need--; need == 0 {
			return nil
		}
	}

	return fmt.Errorf("%w: no majority confirmed the term: %w", errNotDone, errors.Join(errs...))
}

// checkVoterTerm returns errNotLeading if a voter has seen a later term.
func (n *Node) checkVoterTerm(ctx context.Context, s raft.Server, term uint64) error {
	// The request names the voter, so that another node at its address refuses to respond.
	b, err := n.rpc.call(ctx, string(s.Address), opTerm, []byte(s.ID))
	if err != nil {
		return err
	}

	voterTerm, err := decodeTerm(b)
	if err != nil {
		return err
	}

	if voterTerm > term {
		return errNotLeading
	}

	return nil
}

// sharedRequest batches read index requests: at most one is in flight, and all readers that arrive in the meantime
// share the next one. A reader never shares a request that was sent before it arrived, because that response could miss
// an acknowledged write.
type sharedRequest struct {
	send func(context.Context) (readIndex, error)

	mu   sync.Mutex
	next *sharedResult // not sent yet
	busy bool
}

type sharedResult struct {
	done chan struct{}
	cur  readIndex
	err  error
}

// do returns the response to the next request that is sent, or an error if ctx ends first.
func (s *sharedRequest) do(ctx context.Context) (readIndex, error) {
	s.mu.Lock()
	if s.next == nil {
		s.next = &sharedResult{done: make(chan struct{})}
	}

	r := s.next
	if !s.busy {
		s.busy = true
		go s.run()
	}

	s.mu.Unlock()
	select {
	case <-r.done:
		return r.cur, r.err
	case <-ctx.Done():
		return readIndex{}, fmt.Errorf("%w: %w", errNotDone, ctx.Err())
	}
}

func (s *sharedRequest) run() {
	for {
		s.mu.Lock()
		r := s.next
		s.next = nil
		s.busy = r != nil
		s.mu.Unlock()
		if r == nil {
			return
		}

		asked := time.Now()
		r.cur, r.err = s.send(context.Background()) // it sets its own timeout
		r.cur.requestedAt = asked
		close(r.done)
	}
}

// freshness records when the local state was last known to contain all acknowledged writes.
type freshness struct {
	base       time.Time    // start of the node, with a monotonic reading
	at         atomic.Int64 // since base; 0: never
	lastRead   atomic.Int64 // when the last linearizable read finished, since base; 0: never
	refreshing atomic.Bool
}

// sinceLastRead returns how long ago the last linearizable read finished, and false if none has.
func (p *freshness) sinceLastRead() (time.Duration, bool) {
	at := p.lastRead.Load()
	return time.Since(p.base) - time.Duration(at), at > 0
}

// record stores that a read has finished, so that the state contains everything that was acknowledged before t.
func (p *freshness) record(t time.Time) {
	p.lastRead.Store(int64(time.Since(p.base)))

	d := int64(t.Sub(p.base))
	for {
		old := p.at.Load()
		if d <= old || p.at.CompareAndSwap(old, d) {
			return
		}
	}
}

// refreshAge is the age beyond which Age asks the leader in the background.
const refreshAge = time.Second

// Age returns an upper bound on the staleness of the local state: the state contains every write that was acknowledged
// longer ago than that. The second result is false if no bound is known yet. Age doesn't block or depend on a wall
// clock. If the age exceeds one second, it starts a refresh in the background.
func (n *Node) Age() (time.Duration, bool) {
	at := n.freshness.at.Load()
	age := time.Since(n.freshness.base) - time.Duration(at)
	ok := at > 0
	if (!ok || age > refreshAge) && n.freshness.refreshing.CompareAndSwap(false, true) {
		go func() {
			defer n.freshness.refreshing.Store(false)

			ctx, cancel := context.WithTimeout(context.Background(), n.cfg.Timing.Attempt)
			defer cancel()
			if _, err := n.catchUp(ctx, 0); err != nil {
				n.log.Debug("the age of the local state is not known", "error", err)
			}
		}()
	}

	return age, ok
}
