package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
)

var errLeaderChanged = errors.New("another node leads now")

// leaderGrace is how long a node without a leader stays ready, so that an election does not send its clients to
// other nodes.
const leaderGrace = 3 * time.Second

// knownLeader is the leader that this node knows.
type knownLeader struct {
	mu     sync.Mutex
	seen   time.Time // when a leader was last known
	addr   string
	leads  context.Context // canceled once another node leads
	cancel context.CancelFunc
}

// currentLeader returns the leader's address and a context that is canceled when another node becomes the leader. It
// fails if no leader is known or this node leads. Each call also updates n.leader and the election count, which is why
// watchLeader calls it regularly.
func (n *Node) currentLeader() (string, context.Context, error) {
	known := &n.leader
	known.mu.Lock()
	defer known.mu.Unlock()

	addr, id := n.raft.LeaderWithID()
	if addr != "" {
		known.seen = time.Now()
		n.elections.observe(n.raft.CurrentTerm(), known.seen)
	}

	// Abort the requests that are still waiting for the previous leader.
	if addr != "" && string(addr) != known.addr {
		if known.cancel != nil {
			known.cancel()
		}

		known.addr = string(addr)
		known.leads, known.cancel = context.WithCancel(context.Background())
	}

	if addr == "" || id == n.serverID() {
		return "", nil, fmt.Errorf("%w: no leader is known", errNotDone)
	}

	return known.addr, known.leads, nil
}

// watchLeader tracks the leader until ctx ends.
func (n *Node) watchLeader(ctx context.Context) {
	changes := make(chan raft.Observation, 1) // a buffer of one is enough, since only the latest leader matters
	watch := raft.NewObserver(changes, false, func(o *raft.Observation) bool {
		_, ok := o.Data.(raft.LeaderObservation)
		return ok
	})

	n.raft.RegisterObserver(watch)
	defer n.raft.DeregisterObserver(watch)

	ticks := time.Tick(100 * time.Millisecond)
	for {
		// Only the side effects matter: it cancels requests to an old leader, and counts elections.
		_, _, _ = n.currentLeader()
		select {
		case <-ctx.Done():
			return
		case <-changes:
		case <-ticks:
		}
	}
}

// hasLostLeader reports whether this node has known no leader for longer than an election takes.
func (n *Node) hasLostLeader() bool {
	n.leader.mu.Lock()
	defer n.leader.mu.Unlock()
	return !n.HasLeader() && time.Since(n.leader.seen) > leaderGrace
}

// awaitLeader waits up to leaderGrace for a leader, and reports whether this node knows one.
func (n *Node) awaitLeader(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, leaderGrace)
	defer cancel()
	for !n.HasLeader() && sleep.For(ctx, 10*time.Millisecond) {
	}

	return n.HasLeader()
}

// callLeader sends a request to the leader, which must be another node. It gives up as soon as the leader changes.
// Otherwise a request on a silently broken connection would hold up all writers of the same key until its deadline.
func (n *Node) callLeader(ctx context.Context, op byte, body []byte) ([]byte, error) {
	addr, leads, err := n.currentLeader()
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(leads, func() { cancel(errLeaderChanged) })()
	return n.rpc.call(ctx, addr, op, body)
}

// handleRequest serves a request from another node of the cluster. It authorizes peer and dispatches on op; the op
// constants describe the requests and responses. Requests that only the leader can handle fail with errNotLeading on
// other nodes, which tells the sender to retry with the current leader.
func (n *Node) handleRequest(ctx context.Context, peer transport.Peer, op byte, body []byte) ([]byte, error) {
	if err := n.authorize(peer); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Deadline)
	defer cancel()

	switch op {
	case opTerm:
		// The leader counts the response toward a quorum, so it must come from the voter that the leader meant.
		if raft.ServerID(body) != n.serverID() {
			return nil, fmt.Errorf("%w: %w", errNotDone, errOtherNode)
		}

		return encodeTerm(n.raft.CurrentTerm()), nil
	case opInfo:
		return json.Marshal(n.info())
	case opLinks:
		return []byte(strings.Join(n.unreachableVoters(ctx, strings.Fields(string(body))), " ")), nil
	case opSample:
		return nil, nil
	case opMeasure:
		return n.handleMeasurement(ctx, peer.ServerID())
	case opResign:
		n.handleResignation(ctx, peer.ServerID())
		return nil, nil
	case opCompare:
		return n.handleComparison(peer, body)
	case opMemberQuery:
		name, query, _ := strings.Cut(string(body), " ")
		return n.handleMemberQuery(ctx, name, []byte(query))
	case opKeys:
		return n.sendKeys(body)
	case opAuthority:
		return n.sendAuthority(string(body))
	case opPeers:
		// Nodes exchange addresses while there is no leader. The sender may have moved, so have its member row checked too.
		n.addPeers(body, peer.Name)
		n.wakeReconcile()
		return json.Marshal(n.peers.list())
	}

	// The remaining requests are for the leader only.
	if n.leading.Load() == nil {
		return nil, errNotLeading
	}

	switch op {
	case opCommit:
		return n.handleCommit(ctx, body)
	case opReadIndex:
		term, err := decodeTerm(body)
		if err != nil {
			return nil, err
		}

		index, err := n.handleReadIndex(ctx, peer.ServerID(), term)
		return index.encode(), err
	case opQuery:
		// Without a handler, this ends in the error for an unknown request below.
		if n.cfg.HandleQuery != nil {
			return n.answerQuery(ctx, n.cfg.HandleQuery, body)
		}
	case opTransfer:
		if err := n.checkSuccessorClock(ctx, string(body)); err != nil {
			return nil, err
		}

		return nil, n.handOver(ctx, string(body))
	case opReplace:
		return nil, n.removeReplacedMember(ctx, raft.ServerID(body))
	case opRemove, opForceRemove:
		return nil, n.removeMember(ctx, string(body), op == opForceRemove)
	}

	return nil, fmt.Errorf("%w: no such request: %q", errNotDone, string(rune(op)))
}

// QueryLeader calls Config.HandleQuery on the leader, which may be this node. It retries if the leader or the
// connection is lost, so the query must not change anything. Query and response must be smaller than 1 MiB. It
// returns the errors of HandleQuery that have a code, and Unavailable if there is no response before the
// deadline.
func (n *Node) QueryLeader(ctx context.Context, question []byte) ([]byte, error) {
	ctx, cancel := n.deadline(ctx)
	defer cancel()
	for {
		out, err := n.callLeaderWithRetry(ctx, opQuery, question)
		if model.CodeOf(err) != model.Unknown {
			return out, err
		}

		if e := n.backOff(ctx, err); e != nil {
			return nil, n.timeoutError(e, false)
		}
	}
}

// callLeaderWithRetry sends a request to the leader, or handles it locally if this node leads. It retries until ctx
// ends, but only while the request certainly wasn't carried out. Errors with a code are returned as they are. If the
// request may have been carried out, the error's code is Unknown.
func (n *Node) callLeaderWithRetry(ctx context.Context, op byte, body []byte) ([]byte, error) {
	for {
		out, err := n.callLeaderOnce(ctx, op, body)
		if err == nil {
			return out, nil
		}

		if refusal, ok := errors.AsType[*model.Error](err); ok {
			return nil, refusal
		}

		// The leader may have carried out the request, so repeating it isn't safe.
		if errors.Is(err, errUnknown) {
			return nil, n.timeoutError(err, true)
		}

		if e := n.backOff(ctx, err); e != nil {
			return nil, n.timeoutError(e, false)
		}
	}
}

func (n *Node) callLeaderOnce(ctx context.Context, op byte, body []byte) ([]byte, error) {
	if n.leading.Load() != nil {
		return n.handleRequest(ctx, transport.Peer{Name: n.cfg.Name, Instance: n.instance}, op, body)
	}

	addr, _, err := n.currentLeader()
	if err != nil {
		return nil, err
	}

	return n.rpc.call(ctx, addr, op, body)
}
