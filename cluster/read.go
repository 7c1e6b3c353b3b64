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
// error's code is Unavailable if no leader answers before the deadline.
func (n *Node) View(ctx context.Context) (*state.View, error) {
	ctx, cancel := n.deadline(ctx)
	defer cancel()

	now, err := n.catchUp(ctx, 0)
	if err != nil {
		return nil, err
	}

	return n.store.View().WithTime(now), nil
}

// Local returns the state that this node has applied, which may be stale. It does not wait.
func (n *Node) Local() *state.View { return n.store.View() }

// catchUp asks the leader for the read index and waits until this node has applied that entry, and index. It
// returns the leader's time.
func (n *Node) catchUp(ctx context.Context, index uint64) (time.Time, error) {
	for {
		own := n.store.Epoch()
		cur, err := n.reads.do(ctx)
		if err == nil && cur.epoch < own { // the leader would know this epoch if it were committed
			n.diskFailed(fmt.Errorf("the leader is in epoch %d, and this node in the later one %d: %w",
				cur.epoch, own, storage.ErrRestoreNotCommitted))
			return time.Time{}, n.timeoutError(storage.ErrRestoreNotCommitted, false)
		}

		if err == nil {
			if err := n.store.WaitIndex(ctx, max(cur.index, index)); err != nil {
				return time.Time{}, n.timeoutError(err, false)
			}

			if c := n.clock(); c.epoch == cur.epoch {
				c.set(cur.nanos)
				n.freshness.record(cur.requestedAt)
				return time.Unix(0, cur.nanos).UTC(), nil
			}

			err = errOtherEpoch // a restore is being applied
		}

		if e := n.backOff(ctx, err); e != nil {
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

// handleReadIndex returns the leader's read index. It is valid once a majority of the voters, each asked after
// the request arrived, is in no later term than the leader: then no other leader had been elected when the
// request arrived. The requesting node counts as one of them, the leader as another. The index is that of the
// last committed entry, not of the last applied one, since a follower may have applied and shown an entry
// before the leader does. The leader has opened its term, so this covers earlier terms.
func (n *Node) handleReadIndex(ctx context.Context, from raft.ServerID, fromTerm uint64) (readIndex, error) {
	lead := n.leading.Load()
	if lead == nil || n.raft.CurrentTerm() != lead.Term {
		return readIndex{}, errNotLeading
	}

	if fromTerm > lead.Term {
		return readIndex{}, fmt.Errorf("%w: the requesting node is in a later term", errNotLeading)
	}

	index, err := n.lastCommittedIndex()
	if err != nil {
		return readIndex{}, err
	}

	// In this order: the time must not be of an earlier epoch.
	cur := readIndex{index: index, epoch: n.store.Epoch(), nanos: n.now().UnixNano()}
	var others []raft.Server
	voters := 0
	sure := 0
	for _, s := range n.servers() {
		if s.Suffrage != raft.Voter {
			continue
		}

		voters++
		switch s.ID {
		case n.serverID(), from:
			sure++
		default:
			others = append(others, s)
		}
	}

	if need := voters/2 + 1 - sure; need > 0 {
		if err := n.confirmTerm(ctx, lead.Term, others, need); err != nil {
			return readIndex{}, err
		}
	}

	return cur, nil
}

// lastCommittedIndex returns the index of the last committed entry that reaches the state machine. Raft does not pass
// on other entries, so no state ever reaches their index.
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

// confirmTerm asks voters for their term until need of them are not in a later one.
func (n *Node) confirmTerm(ctx context.Context, term uint64, voters []raft.Server, need int) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	answers := make(chan error, len(voters))
	for _, s := range voters {
		go func() {
			b, err := n.rpc.call(ctx, string(s.Address), opTerm, []byte(s.ID))
			if err == nil {
				var t uint64
				if t, err = decodeTerm(b); err == nil && t > term {
					err = errNotLeading
				}
			}

			answers <- err
		}()
	}

	var errs []error
	for range voters {
		if err := <-answers; err != nil {
			errs = append(errs, err)
		} else if need--; need == 0 {
			return nil
		}
	}

	return fmt.Errorf("%w: no majority confirmed the term: %w", errNotDone, errors.Join(errs...))
}

// sharedRequest lets all waiting readers share the next request to the leader. A reader never shares a request
// that was sent before it arrived.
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

// freshness is when the local state was last known to contain all acknowledged writes.
type freshness struct {
	base       time.Time    // start of the node, with a monotonic reading
	at         atomic.Int64 // since base; 0: never
	refreshing atomic.Bool
}

// record stores that the state contains everything that was acknowledged before t.
func (p *freshness) record(t time.Time) {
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

// Age returns an upper bound of the age of the local state: it contains every write that any node acknowledged
// longer ago. It returns false while this is unknown. It neither waits nor depends on a wall clock. If the age
// exceeds one second, it refreshes the state in the background, so that later calls return less.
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
