package cluster

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	autopilot "github.com/hashicorp/raft-autopilot"
)

// Autopilot configures when members get a vote and when dead ones are removed. Zero values mean the defaults.
type Autopilot struct {
	// KeepDead disables the removal of dead members.
	KeepDead bool
	// DeadAfter is how long a member must be absent from gossip and unresponsive before it counts as dead. The default is
	// 10 min.
	DeadAfter time.Duration
	// LastContact is how long a member may be out of contact with the leader before it counts as unhealthy. The default is
	// 1 s.
	LastContact time.Duration
	// Stabilization is how long a member must be healthy before it gets a vote. A new leader doesn't wait for this. The
	// default is 3 s.
	Stabilization time.Duration
	// MinQuorum is the number of voters that must remain after a dead member is removed. The default is 3.
	MinQuorum int
}

func (a Autopilot) withDefaults() Autopilot {
	setDefault(&a.DeadAfter, 10*time.Minute)
	setDefault(&a.LastContact, time.Second)
	setDefault(&a.Stabilization, 3*time.Second)
	setDefault(&a.MinQuorum, 3)
	return a
}

const maxTrailing = 1024 // entries that a healthy member may be behind

// runAutopilot is a duty that runs raft-autopilot.
func (n *Node) runAutopilot(ctx context.Context, _ *Lead) error {
	// The interval between health checks. Members have half of it to respond.
	interval := min(max(n.cfg.Autopilot.Stabilization, 250*time.Millisecond), time.Second)
	a := autopilot.New(raftVoters{n.raft, n}, &health{n: n, ctx: ctx, seen: map[raft.ServerID]time.Time{}},
		autopilot.WithLogger(raftLogger(n.log)),
		autopilot.WithUpdateInterval(interval), autopilot.WithReconcileInterval(interval/2))
	a.Start(ctx)
	<-ctx.Done()
	select {
	case <-a.Stop():
	case <-n.raftStopped:
	}

	return ctx.Err()
}

// health reports the members' health to raft-autopilot.
type health struct {
	n   *Node
	ctx context.Context // of the leadership

	mu   sync.Mutex
	seen map[raft.ServerID]time.Time // when a member was last seen; initially the start of this leadership
}

var _ autopilot.ApplicationIntegration = (*health)(nil)

// AutopilotConfig translates Config.Autopilot for raft-autopilot.
func (h *health) AutopilotConfig() *autopilot.Config {
	c := h.n.cfg.Autopilot
	return &autopilot.Config{
		CleanupDeadServers:      !c.KeepDead,
		LastContactThreshold:    c.LastContact,
		MaxTrailingLogs:         maxTrailing,
		MinQuorum:               uint(max(0, c.MinQuorum)),
		ServerStabilizationTime: c.Stabilization,
	}
}

// NotifyState does nothing, because Status asks the members directly.
func (h *health) NotifyState(*autopilot.State) {}

// KnownServers tells raft-autopilot which servers exist and which have failed. It lists every server in raft's
// configuration, because raft-autopilot immediately removes any that are missing. A server counts as failed only after
// it has been unseen for DeadAfter.
func (h *health) KnownServers() map[raft.ServerID]*autopilot.Server {
	out := map[raft.ServerID]*autopilot.Server{}
	now := time.Now()
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, s := range h.n.servers() {
		srv := &autopilot.Server{
			ID:         s.ID,
			Name:       nameOf(s.ID),
			Address:    s.Address,
			NodeStatus: autopilot.NodeAlive,
			IsLeader:   s.ID == h.n.serverID(),
		}

		if s.Suffrage == raft.Voter { // nonvoters do not count for the quorum
			srv.NodeType = autopilot.NodeVoter
		}

		// Each leader counts from the moment that it first lists a server, and never declares itself dead.
		if _, ok := h.seen[s.ID]; !ok || srv.IsLeader {
			h.seen[s.ID] = now
		}

		if now.Sub(h.seen[s.ID]) > h.n.cfg.Autopilot.DeadAfter {
			srv.NodeStatus = autopilot.NodeFailed
		}

		out[s.ID] = srv
	}

	return out
}

// FetchServerStats asks the members for their log positions and their last contact with the leader. A server that
// doesn't respond, or responds as a different instance than its row names, gets a LastContact of -1, which makes it
// unhealthy. It also records which servers were seen, for KnownServers.
func (h *health) FetchServerStats(
	ctx context.Context, servers map[raft.ServerID]*autopilot.Server,
) map[raft.ServerID]*autopilot.ServerStats {
	stats := map[raft.ServerID]*autopilot.ServerStats{}
	for id := range servers {
		stats[id] = &autopilot.ServerStats{LastContact: -1}
	}

	h.n.fetchInfos(ctx, h.n.Members(), func(m *Member, report info, err error) {
		if err == nil && stats[m.serverID()] != nil {
			h.markSeen(m.serverID())
			stats[m.serverID()] = &autopilot.ServerStats{
				LastContact: time.Duration(report.ContactMs) * time.Millisecond,
				LastTerm:    report.LastTerm,
				LastIndex:   report.LastIndex,
			}
		}
	})

	// A node that gossip still sees isn't dead, even if the leader can't reach its cluster port.
	alive := h.n.AliveNodes()
	for id := range servers {
		if slices.Contains(alive, nameOf(id)) {
			h.markSeen(id)
		}
	}

	return stats
}

func (h *health) markSeen(id raft.ServerID) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.seen[id] = time.Now()
}

// RemoveFailedServer removes a dead member. Raft-autopilot calls it again until the member has left raft's
// configuration.
func (h *health) RemoveFailedServer(s *autopilot.Server) {
	ctx, cancel := context.WithTimeout(h.ctx, h.n.cfg.Timing.Deadline)
	defer cancel()

	h.n.log.Warn("removing a dead member", "member", s.Name, "unseen", h.n.cfg.Autopilot.DeadAfter)
	h.n.votersMu.Lock()
	defer h.n.votersMu.Unlock()
	if now := h.n.server(s.Name); now == nil || now.ID != s.ID { // it was replaced meanwhile
		return
	}

	if err := h.n.removeLocked(ctx, s.Name, false); err != nil && ctx.Err() == nil {
		h.n.log.Warn("a dead member could not be removed yet", "member", s.Name, "error", err)
	}
}

// raftVoters adapts raft for raft-autopilot: changes of voters are serialized, and waiting ends when raft
// stops.
type raftVoters struct {
	*raft.Raft
	n *Node
}

// AddVoter gives a member a vote, unless it was removed since raft-autopilot decided that. The returned future is
// already resolved.
func (v raftVoters) AddVoter(
	id raft.ServerID, addr raft.ServerAddress, prev uint64, timeout time.Duration,
) raft.IndexFuture {
	v.n.votersMu.Lock()
	defer v.n.votersMu.Unlock()

	if s := v.n.server(nameOf(id)); s == nil || s.ID != id || s.Suffrage == raft.Voter {
		return completedFuture{}
	}

	f := v.Raft.AddVoter(id, addr, prev, timeout)
	err := v.n.waitForRaft(f.Error)
	if err == nil {
		v.n.log.Info("a node got its vote", "member", nameOf(id))
	}

	return completedFuture{f, err}
}

// completedFuture is a resolved future.
type completedFuture struct {
	raft.IndexFuture
	err error
}

// Error returns the outcome.
func (a completedFuture) Error() error { return a.err }
