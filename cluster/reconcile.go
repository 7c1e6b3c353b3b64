package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/fsm/state"
)

// reconcile is a duty that keeps the members' rows and raft's configuration consistent: every voter has a row,
// and every row has an entry in the configuration. It runs after each change of the gossip, when woken, and by
// a timer, which is short while something is unfinished.
func (n *Node) reconcile(ctx context.Context, lead *Lead) error {
	for {
		pause := n.cfg.Timing.Reconcile
		finished, err := n.reconcileOnce(ctx, lead)
		if errors.Is(err, state.ErrFenced) {
			return err
		}

		if err != nil {
			n.log.Warn("reconciling the members", "error", err)
		}

		if !finished || err != nil {
			pause = min(pause, 200*time.Millisecond)
		}

		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-n.reconcileNow:
		case <-time.After(pause):
		}
	}
}

// wakeReconcile makes the leader check the members now. It has no effect on other nodes.
func (n *Node) wakeReconcile() {
	select {
	case n.reconcileNow <- struct{}{}:
	default:
	}
}

// reconcileOnce makes one pass over raft's configuration and the member rows, and adds to each what only the other has.
// finished is false if a node couldn't be reached, in which case the caller should try again soon.
func (n *Node) reconcileOnce(ctx context.Context, lead *Lead) (finished bool, err error) {
	n.votersMu.Lock()
	defer n.votersMu.Unlock()

	members := n.Members()
	hasRow := map[raft.ServerID]bool{}
	for _, m := range members {
		hasRow[m.serverID()] = true
	}

	finished = true
	for _, server := range n.servers() {
		if hasRow[server.ID] {
			continue
		}

		ok, err := n.addRow(ctx, lead, server)
		if err != nil {
			return false, err
		}

		finished = finished && ok
	}

	for _, m := range members {
		ok, err := n.reconcileMember(ctx, lead, m)
		if err != nil {
			return false, err
		}

		finished = finished && ok
	}

	return finished, nil
}

// reconcileMember makes sure that a member's row and raft's configuration both have its current address. finished is
// false if the member couldn't be reached.
func (n *Node) reconcileMember(ctx context.Context, lead *Lead, m Member) (finished bool, err error) {
	if m, err = n.updateAddress(ctx, lead, m); err != nil {
		return false, err
	}

	server := n.server(m.Name)
	if server != nil && server.ID != m.serverID() {
		return true, nil // an earlier member with this name must leave the configuration first
	}

	if server != nil && string(server.Address) == m.ClusterAddr {
		return true, nil // up to date; promoting it to a voter is the autopilot's job
	}

	finished, err = n.addServer(ctx, m, server)
	if err != nil {
		return false, fmt.Errorf("%s: %w", m.Name, err)
	}

	return finished, nil
}

// addRow writes the row of a node in raft's configuration, or finishes its removal.
func (n *Node) addRow(ctx context.Context, lead *Lead, s raft.Server) (finished bool, err error) {
	m := memberOf(s)
	if _, removed := state.Get[formerMember](n.Local(), m.Instance); removed {
		if err := n.waitForRaft(n.raft.RemoveServer(s.ID, 0, n.cfg.Timing.Deadline).Error); err != nil {
			return false, fmt.Errorf("removing %s: %w", m.Name, err)
		}

		return true, nil
	}

	in, err := n.fetchInfo(ctx, string(s.Address))
	if err != nil || !in.isMember(&m) {
		return false, nil //nolint:nilerr // tried again
	}

	return true, lead.Update(ctx, func(tx *state.Tx) error { return state.Put(tx, in.member(tx.Now())) })
}

// updateAddress updates the row of a member that has announced another address by gossip or opPeers. The member
// cannot do that itself, since no leader reaches it at its old address.
func (n *Node) updateAddress(ctx context.Context, lead *Lead, m Member) (Member, error) {
	addrs := []string{n.peers.get(m.Name).Cluster}
	if n.gossip != nil {
		for _, g := range n.gossip.Members() {
			if g.Name == m.Name {
				addrs = append(addrs, g.ClusterAddr)
			}
		}
	}

	for _, addr := range addrs {
		if addr == "" || addr == m.ClusterAddr || m.Name == n.cfg.Name {
			continue
		}

		in, err := n.fetchInfo(ctx, addr)
		if err != nil || !in.isMember(&m) {
			continue // an old address, or one that another node uses now
		}

		next := in.member(m.Joined)
		return *next, lead.Update(ctx, func(tx *state.Tx) error { return updateMember(tx, next) })
	}

	return m, nil
}

// updateMember writes a member's row if it still belongs to that member. The member may have been removed and
// its name reused.
func updateMember(tx *state.Tx, m *Member) error {
	if old, ok := state.Get[Member](tx, m.Name); !ok || old.Instance != m.Instance {
		return nil
	}

	return state.Put(tx, m)
}

// addServer adds a member to raft's configuration without a vote, or changes its address there.
func (n *Node) addServer(ctx context.Context, m Member, s *raft.Server) (finished bool, err error) {
	in, err := n.fetchInfo(ctx, m.ClusterAddr)
	if err != nil || !in.isMember(&m) {
		return false, nil //nolint:nilerr // not reachable yet, or another node has this address
	}

	id := m.serverID()
	addr := raft.ServerAddress(m.ClusterAddr)
	if s != nil && s.Suffrage == raft.Voter {
		n.log.Info("a node has moved", "member", m.Name, "addr", m.ClusterAddr)
		return true, n.waitForRaft(n.raft.AddVoter(id, addr, 0, n.cfg.Timing.Deadline).Error)
	}

	if s == nil {
		n.log.Info("a node joins", "member", m.Name, "addr", m.ClusterAddr)
	}

	return true, n.waitForRaft(n.raft.AddNonvoter(id, addr, 0, n.cfg.Timing.Deadline).Error)
}

// storeSecrets is a duty that writes the first gossip key and the identity of a new cluster to the state.
func (n *Node) storeSecrets(ctx context.Context, lead *Lead) error {
	gossipKey, err := n.gossipKey()
	if err != nil {
		return err
	}

	return lead.Update(ctx, func(tx *state.Tx) error {
		if _, ok := state.Get[gossipRing](tx, gossipRingKey); !ok {
			if err := state.Put(tx, &gossipRing{Keys: [][]byte{gossipKey}, Since: tx.Now()}); err != nil {
				return err
			}
		}

		if authorityOf(tx).Active == "" {
			if err := state.Put(tx, &authorityRow{Active: n.Fingerprint(), Since: tx.Now()}); err != nil {
				return err
			}
		}

		return createSite(tx, n.id.Identity().ClusterID)
	})
}

// updateOwnRow keeps this node's row up to date with its addresses and version, until ctx ends.
func (n *Node) updateOwnRow(ctx context.Context) {
	for {
		pause := n.cfg.Timing.Reconcile
		m, ok := state.Get[Member](n.Local(), n.cfg.Name)
		switch {
		case !n.HasLeader():
			n.announceAddress(ctx) // the response may be that this node was removed
			pause = min(pause, n.cfg.Timing.Attempt)
		case ok:
			if now := n.info().member(m.Joined); *now != *m {
				err := n.Update(ctx, func(tx *state.Tx) error { return updateMember(tx, now) })
				if err != nil && ctx.Err() == nil {
					n.log.Info("this node's row could not be updated yet", "error", err)
				}
			}
		}

		select {
		case <-ctx.Done():
			return
		case <-time.After(pause):
		case <-n.store.Updated():
			select { // check soon after the state changes, but not at every change
			case <-ctx.Done():
				return
			case <-time.After(100 * time.Millisecond):
			}
		}
	}
}

// announceAddress sends this node's address to all known members, and to the addresses that it was given to join or
// to begin with: all members may have moved.
func (n *Node) announceAddress(ctx context.Context) {
	addrs := map[string]bool{}
	for _, addr := range n.seeds {
		addrs[addr] = true
	}

	for _, p := range n.peers.list() {
		addrs[p.Cluster] = true
	}

	for _, s := range n.servers() {
		addrs[string(s.Address)] = true
	}

	delete(addrs, n.self.Cluster)
	for addr := range addrs {
		n.exchangePeers(ctx, addr)
	}
}

// locate returns where a server of raft's configuration may be now: until there is a leader, the configuration has
// the old addresses of members that have moved.
func (n *Node) locate(id raft.ServerID) []string {
	if !n.authorizing.Load() { // raft is still starting
		return nil
	}

	for _, s := range n.servers() {
		if s.ID != id {
			continue
		}

		if now := n.peers.get(nameOf(id)).Cluster; now != "" && now != string(s.Address) {
			return []string{now, string(s.Address)}
		}

		return []string{string(s.Address)}
	}

	return nil
}

// joinGossip contacts all members that this node's gossip does not know yet.
func (n *Node) joinGossip(context.Context) {
	seen := map[string]bool{"": true, n.self.Gossip: true}
	for _, m := range n.gossip.Members() {
		seen[m.GossipAddr] = true
	}

	addrs := make([]string, 0, 8)
	for _, m := range n.Members() {
		addrs = append(addrs, m.GossipAddr)
	}

	for _, p := range n.peers.list() {
		addrs = append(addrs, p.Gossip)
	}

	var missing []string
	for _, addr := range addrs {
		if !seen[addr] {
			seen[addr] = true
			missing = append(missing, addr)
		}
	}

	if len(missing) == 0 {
		return
	}

	if err := n.gossip.Join(missing); err != nil {
		n.log.Debug("gossip", "error", err)
	}
}
