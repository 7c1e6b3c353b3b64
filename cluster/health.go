package cluster

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/model"
)

// healthInterval is how often a node tests that it works.
const healthInterval = 500 * time.Millisecond

// checkProgress returns Unavailable unless this node has recently completed a linearizable read. Such a read proves
// that a majority confirms the leader, and that this node has stored and applied everything that the leader committed.
func (n *Node) checkProgress() error {
	elapsed, ok := n.freshness.sinceLastRead()
	switch {
	case !ok:
		return model.Errorf(model.Unavailable, "this node has not caught up with a leader since it started")
	case elapsed > n.cfg.Timing.Progress:
		return model.Errorf(model.Unavailable, "this node has not caught up with a leader for %s: check its disk, "+
			"and the network between the nodes", elapsed.Round(time.Second))
	}

	return nil
}

// servingPeriod is a time during which a node keeps its clients.
type servingPeriod struct {
	ctx context.Context
	end context.CancelFunc
}

func newServingPeriod() *servingPeriod {
	ctx, end := context.WithCancel(context.Background())
	return &servingPeriod{ctx: ctx, end: end}
}

// Serving returns a context that ends when this node's clients should move to another node, because this node can't
// serve reads and another node may. Once the node serves reads again, Serving returns a new context.
func (n *Node) Serving() context.Context { return n.serving.Load().ctx }

// TurnsClientsAway reports whether the context of Serving has ended.
func (n *Node) TurnsClientsAway() bool { return n.Serving().Err() != nil }

// AnnounceStop makes the other members stop counting on this node, which is about to shut down.
func (n *Node) AnnounceStop() { n.stopping.Store(true) }

// readChecker returns a periodic task that makes a linearizable read, so that checkProgress doesn't depend on clients.
// The task also starts and ends the serving periods.
func (n *Node) readChecker() func(context.Context) {
	failures := 0
	return func(ctx context.Context) {
		limited, cancel := context.WithTimeout(ctx, n.cfg.Timing.Progress)
		_, err := n.catchUp(limited, 0)
		cancel()
		if err == nil {
			failures = 0
			if n.TurnsClientsAway() {
				n.log.Info("this node has caught up, and accepts clients again")
				n.serving.Store(newServingPeriod())
			}

			return
		}

		// Moving every agent is expensive, so wait for a second failure. By then an election is long over.
		failures++
		if failures < 2 || n.TurnsClientsAway() || !n.canOthersServe(ctx) {
			return
		}

		if reason := n.checkProgress(); reason != nil && ctx.Err() == nil {
			n.log.Warn("this node cannot serve its clients, and sends them to other nodes", "reason", reason)
			n.serving.Load().end()
		}
	}
}

// canOthersServe reports whether another voter serves reads, or may do so without this node's knowledge. It is false if
// the whole cluster is known to have no leader, in which case clients would gain nothing from moving.
func (n *Node) canOthersServe(ctx context.Context) bool {
	silent := 0
	serves := false
	n.fetchInfos(ctx, membersOf(n.otherVoters()), func(_ *Member, report info, err error) {
		if err != nil {
			silent++
		}

		serves = serves || report.ServesReads
	})

	// A node that is cut off can't tell whether the others are dead, so it has to assume that they work.
	return serves || silent >= n.quorum()
}

// quorum returns how many voters are a majority.
func (n *Node) quorum() int {
	voters := 0
	for _, s := range n.servers() {
		if s.Suffrage == raft.Voter {
			voters++
		}
	}

	return voters/2 + 1
}

// directoryChecker returns a periodic task that stops the node if its files are gone, and otherwise tests that its disk
// accepts writes. Without the test, a frozen disk would look healthy for as long as the cluster is idle.
func (n *Node) directoryChecker() func(context.Context) {
	return func(context.Context) {
		if n.Err() != nil {
			return
		}

		if err := n.files.Check(); err != nil {
			n.log.Error("this node has lost its data directory, and stops", "data", n.cfg.DataDir, "error", err)
			n.fail(err)
			return
		}

		// A full disk has its own checks, and stops the node only when the log can't be written.
		if err := n.disk.Probe(n.lock, n.cfg.Timing.DiskCheck); err != nil && !storage.IsFull(err) {
			n.diskFailed(err)
		}
	}
}

// ConfirmLeadership reports whether this node leads, its disk accepts writes, and a majority confirms it now. Unlike
// IsLeader, it is never true on a leader that was replaced before the call.
func (n *Node) ConfirmLeadership() bool {
	lead := n.leading.Load()
	if lead == nil || n.isStalled() {
		return false
	}

	ctx, cancel := context.WithTimeout(context.Background(), 2*n.cfg.Timing.Attempt)
	defer cancel()

	// Current fails once this leadership is over, so another leader's response doesn't count.
	_, err := (*leadProposer)(lead).Current(ctx, 0)
	return err == nil
}

// commitChecker returns a periodic task that replaces this node as the leader if it has work to commit, but has applied
// nothing for Timing.Progress. Raft doesn't notice that, because heartbeats have their own goroutines and connections.
func (n *Node) commitChecker() func(context.Context) {
	var applied uint64
	lastProgress := time.Now()
	return func(ctx context.Context) {
		// A leader whose term isn't open has yet to commit the entry that opens it. A restore may take minutes.
		hasWork := n.commits.proposed.Load() > 0 || !n.IsLeader()
		isWaiting := hasWork && n.raft.State() == raft.Leader && !n.restoring.Load()
		if index := n.store.AppliedIndex(); index != applied || !isWaiting || n.isDelivering() {
			applied = index
			lastProgress = time.Now()
			return
		}

		elapsed := time.Since(lastProgress)
		if elapsed > n.cfg.Timing.Progress && n.stepDown(ctx, fmt.Sprintf("it has committed nothing for %s",
			elapsed.Round(time.Second))) {
			lastProgress = time.Now()
		}
	}
}

// isDelivering reports whether commits are waiting for entries that are slowly arriving at a majority. An election
// would only discard them. watchBandwidth decides whether another node would be faster.
func (n *Node) isDelivering() bool {
	receivers := 1
	for _, s := range n.otherVoters() {
		if n.transport.IsReceiving(s.ID) {
			receivers++
		}
	}

	return receivers >= n.quorum() && n.raft.CommitIndex() < n.raft.LastIndex()
}

// stepDown asks the best other voter to start an election, and reports whether it did. Unlike handOver, it needs
// nothing from raft's goroutines or from this node's log, which may be stuck.
//
// It does nothing unless the other voters with working disks are a majority. Otherwise this node would be elected
// again, and the election would only interrupt the follower that it is waiting for.
func (n *Node) stepDown(ctx context.Context, reason string) bool {
	able, _ := n.askVoters(ctx, func(string) bool { return true })
	able = slices.DeleteFunc(able, func(voter info) bool { return voter.Disk != "" })
	if len(able) < n.quorum() || n.raft.State() != raft.Leader {
		return false
	}

	// Only the voter with the most up-to-date log gets all the votes.
	successor := slices.MaxFunc(able, func(a, b info) int {
		return cmp.Or(cmp.Compare(a.LastTerm, b.LastTerm), cmp.Compare(a.LastIndex, b.LastIndex))
	})

	n.log.Warn("giving up leadership: "+reason, "to", successor.Name)
	if err := n.transport.StartElection(successor.serverID(), raft.ServerAddress(successor.ClusterAddr)); err != nil {
		n.log.Warn("the election could not be started", "to", successor.Name, "error", err)
		return false
	}

	return true
}
