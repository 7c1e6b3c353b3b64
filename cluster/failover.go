package cluster

import (
	"cmp"
	"context"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/transport"
)

// peerDisconnected wakes watchLeaderProcess if the leader's last raft connection was closed. Raft closes a connection
// after it has stored the entries that came over it, so the log no longer grows while the voters compare theirs.
func (n *Node) peerDisconnected(k transport.Kind, p transport.Peer) {
	if k != transport.Raft || !n.authorizing.Load() {
		return
	}

	if _, leader := n.raft.LeaderWithID(); leader == p.ServerID() {
		select {
		case n.leaderClosed <- struct{}{}:
		default:
		}
	}
}

// watchLeaderProcess begins an election early if the leader's process has ended, until ctx ends. The timeouts are
// long, so that a leader on a busy machine stays; but a busy machine accepts connections, and refuses them only if
// no process listens.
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

		// A process that ends may close its connections before its port.
		for wait := 10 * time.Millisecond; wait < 200*time.Millisecond; wait *= 2 {
			if n.refusesConnections(ctx, id) {
				n.electEarly(ctx, nameOf(id))
				break
			}

			if !pause(ctx, wait) {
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

// electEarly begins an election without waiting for raft's timeout, once a majority of the voters has found that the
// process of the leader gone has ended. The one with the longest log begins it, since all of them vote for that one.
func (n *Node) electEarly(ctx context.Context, gone string) {
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Heartbeat) // raft notices it itself then
	defer cancel()

	n.goneLeader.Store(&gone)
	defer n.goneLeader.Store(nil)
	for term := n.raft.CurrentTerm(); ; {
		agreed := n.shouldStartElection(ctx, gone)
		if n.raft.CurrentTerm() != term { // another voter was faster; a second election would disturb it
			return
		}

		if agreed {
			n.log.Info("the leader's process has ended: beginning an election", "leader", gone)
			if err := n.transport.StartElection(n.serverID(), raft.ServerAddress(n.self.Cluster)); err != nil {
				n.log.Warn("the election could not begin early", "error", err)
			}

			return
		}

		if !pause(ctx, 10*time.Millisecond) {
			return
		}
	}
}

// shouldStartElection reports whether a majority agrees that gone has ended, and none of them has a longer log than
// this node.
func (n *Node) shouldStartElection(ctx context.Context, gone string) bool {
	voters := len(n.otherVoters()) + 1
	if !n.isVoter(n.cfg.Name) {
		return false
	}

	self := n.info()
	agree := 1
	best := true
	others, _ := n.askVoters(ctx, func(name string) bool { return name != gone })
	for _, o := range others {
		if o.Term > self.Term { // it has begun an election
			return false
		}

		if o.GoneLeader == gone {
			agree++
			best = best && cmp.Or(cmp.Compare(self.LastTerm, o.LastTerm), cmp.Compare(self.LastIndex, o.LastIndex),
				cmp.Compare(self.Name, o.Name)) > 0
		}
	}

	return best && agree > voters/2
}

// electImmediately makes a node that has just started, and is the only voter, lead without waiting for another leader.
// Raft checks its last contact as soon as the timeout becomes shorter, and there was none yet.
func (n *Node) electImmediately() {
	for _, d := range []time.Duration{n.cfg.Timing.Heartbeat + time.Millisecond, n.cfg.Timing.Heartbeat} {
		n.reload(func(rc *raft.ReloadableConfig) {
			rc.HeartbeatTimeout = d
			rc.ElectionTimeout = d
		})
	}
}

// reload changes raft's configuration.
func (n *Node) reload(edit func(rc *raft.ReloadableConfig)) {
	n.reloadMu.Lock()
	defer n.reloadMu.Unlock()

	rc := n.raft.ReloadableConfig()
	edit(&rc)
	if err := n.raft.ReloadConfig(rc); err != nil {
		n.log.Warn("raft's configuration could not be changed", "error", err)
	}
}

// pause waits for d. It returns false if ctx ended before.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
