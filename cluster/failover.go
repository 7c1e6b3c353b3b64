package cluster

import (
	"cmp"
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/internal/sleep"
)

// peerDisconnected wakes watchLeaderProcess when the leader's last raft connection closes. Raft closes a connection
// only after storing the entries received on it, so the log has stopped growing by the time the voters compare their
// logs.
func (n *Node) peerDisconnected(k transport.Kind, p transport.Peer) {
	if k != transport.Raft || !n.authorizing.Load() {
		return
	}

	if _, leader := n.raft.LeaderWithID(); leader == p.ServerID() {
		sleep.Wake(n.leaderClosed)
	}
}

// watchLeaderProcess speeds up failover when the leader's process exits. It runs until ctx ends.
//
// Raft's timeouts are long, so that a leader on a busy machine isn't deposed. But an exit can be told apart from a
// pause: the kernel accepts connections for a busy process, and refuses them only when nothing listens. So when the
// leader's connections close, this node probes the leader's port, and calls electEarly if it is refused.
func (n *Node) watchLeaderProcess(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-n.leaderClosed:
		}

		_, id := n.raft.LeaderWithID()
		if id == "" || id == n.serverID() {
			continue
		}

		// An exiting process may close its connections before its listener, so probe a few times.
		for wait := 10 * time.Millisecond; wait < 200*time.Millisecond; wait *= 2 {
			if n.refusesConnections(ctx, id) {
				n.electEarly(ctx, nameOf(id))
				break
			}

			if !sleep.For(ctx, wait) {
				return
			}
		}
	}
}

// refusesConnections reports whether a member refuses connections at all its addresses.
func (n *Node) refusesConnections(ctx context.Context, id raft.ServerID) bool {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Attempt)
	defer cancel()

	addrs := n.locate(id)
	for _, a := range addrs {
		if !n.mux.Refused(ctx, a) {
			return false
		}
	}

	return len(addrs) > 0
}

// electEarly starts an election without waiting for raft's timeout. gone is the name of the leader whose process has
// exited, or that has resigned.
//
// Every voter that notices the exit calls electEarly, which publishes gone in the node's report and polls the other
// voters. Once a majority agrees, only the voter with the most up-to-date log starts the election, because all of them
// will vote for it. If that takes longer than an election timeout, raft's normal election takes over.
func (n *Node) electEarly(ctx context.Context, gone string) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Heartbeat) // raft notices it itself then
	defer cancel()

	n.goneLeader.Store(&gone)

	// The other voters see goneLeader when they poll this node, and count it as agreement until we return.
	defer n.goneLeader.Store(nil)
	for term := n.raft.CurrentTerm(); ; {
		agreed := n.shouldStartElection(ctx, gone)
		if n.raft.CurrentTerm() != term { // another voter was faster; a second election would disturb it
			return
		}

		if agreed {
			n.log.Info("the leader has exited or resigned: beginning an election", "leader", gone)
			if err := n.transport.StartElection(n.serverID(), raft.ServerAddress(n.self.Cluster)); err != nil {
				n.log.Warn("the election could not begin early", "error", err)
			}

			return
		}

		if !sleep.For(ctx, 10*time.Millisecond) {
			return
		}
	}
}

// shouldStartElection reports whether this node is the one to start an early election: a majority of the voters agrees
// that the leader named gone has exited, and this node has the most up-to-date log among them.
func (n *Node) shouldStartElection(ctx context.Context, gone string) bool {
	voters := len(n.otherVoters()) + 1
	if !n.isVoter(n.cfg.Name) {
		return false
	}

	self := n.info()
	agree := 1
	hasBestLog := true

	// Voters that don't respond simply don't count as agreeing.
	others, _ := n.askVoters(ctx, func(name string) bool { return name != gone })
	for _, other := range others {
		if other.Term > self.Term { // it has begun an election
			return false
		}

		if other.GoneLeader == gone {
			agree++

			// Compare logs as raft does. The name breaks ties, so that only one voter starts.
			hasBestLog = hasBestLog &&
				cmp.Or(cmp.Compare(self.LastTerm, other.LastTerm), cmp.Compare(self.LastIndex, other.LastIndex),
					cmp.Compare(self.Name, other.Name)) > 0
		}
	}

	return hasBestLog && agree > voters/2
}

// electImmediately makes a newly started sole voter elect itself without waiting for the election timeout. Raft checks
// its last contact with a leader whenever the timeout is shortened, so this raises the timeout and lowers it again.
func (n *Node) electImmediately() {
	for _, d := range []time.Duration{n.cfg.Timing.Heartbeat + time.Millisecond, n.cfg.Timing.Heartbeat} {
		n.reload(func(rc *raft.ReloadableConfig) {
			rc.HeartbeatTimeout = d
			rc.ElectionTimeout = d
		})
	}
}

// reload applies edit to raft's reloadable settings. A failure is only logged.
func (n *Node) reload(edit func(rc *raft.ReloadableConfig)) {
	n.reloadMu.Lock()
	defer n.reloadMu.Unlock()

	rc := n.raft.ReloadableConfig()
	edit(&rc)
	if err := n.raft.ReloadConfig(rc); err != nil {
		n.log.Warn("raft's configuration could not be changed", "error", err)
	}
}
