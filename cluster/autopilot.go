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
	KeepDead      bool          // do not remove dead members
	DeadAfter     time.Duration // a member without gossip and answers for this long is dead; 10 min
	LastContact   time.Duration // a member without contact to the leader for this long is unhealthy; 1 s
	Stabilization time.Duration // a member must be healthy for this long before it gets a vote; 3 s; not required under a new leader
	MinQuorum     int           // dead members are removed only while at least this many voters remain; 3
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
	// Of health checks; members have half of it to answer.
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

// AutopilotConfig returns the rules.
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

// NotifyState does nothing: Status asks the members itself.
func (h *health) NotifyState(*autopilot.State) {}

// KnownServers returns all servers of raft's configuration, since raft-autopilot removes others at once. A
// server counts as failed only after DeadAfter; until then it gets no vote because it does not answer.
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

// FetchServerStats asks the members. One that does not answer, or is another instance than its row says, counts
// as without contact.
func (h *health) FetchServerStats(
	ctx context.Context, servers map[raft.ServerID]*autopilot.Server,
) map[raft.ServerID]*autopilot.ServerStats {
	out := map[raft.ServerID]*autopilot.ServerStats{}
	for id := range servers {
		out[id] = &autopilot.ServerStats{LastContact: -1}
	}

	h.n.fetchInfos(ctx, h.n.Members(), func(m *Member, in info, err error) {
		if err == nil && out[m.serverID()] != nil {
			h.markSeen(m.serverID())
			out[m.serverID()] = &autopilot.ServerStats{
				LastContact: time.Duration(in.ContactMs) * time.Millisecond,
				LastTerm:    in.LastTerm,
				LastIndex:   in.LastIndex,
			}
		}
	})

	alive := h.n.AliveNodes()
	for id := range servers {
		if slices.Contains(alive, nameOf(id)) {
			h.markSeen(id)
		}
	}

	return out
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
