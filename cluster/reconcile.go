package cluster

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// reconcile is the leader's background task that keeps the member rows and raft's configuration consistent: every
// server has a row, and every row has a server. It makes a pass whenever wakeReconcile is called and once per
// Timing.Reconcile, or more often while work is unfinished. It logs errors and retries, until the leadership ends.
func (n *Node) reconcile(ctx context.Context, lead *Lead) error {
	for {
		pause := n.cfg.Timing.Reconcile
		finished, err := n.reconcileOnce(ctx, lead)

		// A later leader has taken over.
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
	sleep.Wake(n.reconcileNow)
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

	// A server can lack a row because it created the cluster, or because its forced removal isn't complete.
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
		// A row can lack a server because the node has just joined, or have a newer address than its server.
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
		return true, nil // up to date; promoting it to a voter is left to the autopilot
	}

	finished, err = n.addServer(ctx, m, server)
	if err != nil {
		return false, fmt.Errorf("%s: %w", m.Name, err)
	}

	return finished, nil
}

// addRow handles a server in raft's configuration that has no member row. If the server is a former member, addRow
// completes its removal. Otherwise it writes a row from the server's own report. finished is false if the server
// couldn't be reached.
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

// updateAddress checks whether a member has announced a new address through gossip or opPeers. If the member responds
// there, it updates the row. It returns the member as it is now. The member can't update its own row, because no leader
// reaches it at its old address.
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

		report, err := n.fetchInfo(ctx, addr)
		if err != nil || !report.isMember(&m) {
			continue // an old address, or one that another node uses now
		}

		moved := report.member(m.Joined)
		return *moved, lead.Update(ctx, func(tx *state.Tx) error { return updateMember(tx, moved) })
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

// addServer adds a member to raft's configuration as a nonvoter, or updates its address there. s is its current entry,
// or nil. finished is false if the member didn't respond at its address.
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

// storeSecrets is the duty that initializes a new cluster's state with the first gossip key, the fingerprint of the
// nodes' CA, the newest schema, and the cluster's ID and bus CA. It leaves existing rows alone.
func (n *Node) storeSecrets(ctx context.Context, lead *Lead) error {
	gossipKey, err := n.gossipKey()
	if err != nil {
		return err
	}

	return lead.Update(ctx, func(tx *state.Tx) error {
		_, hasGossipKey := state.Get[gossipRing](tx, gossipRingKey)
		_, hasID := state.Get[site](tx, siteKey)

		// Only a new cluster lacks both. A restore or a recovery must not end an upgrade.
		if !hasGossipKey && !hasID {
			if err := state.RaiseSchema(tx, uint32(n.cfg.Schema)); err != nil {
				return err
			}
		}

		if !hasGossipKey {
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

// updateOwnRow keeps this node's member row in sync with its addresses, version, schema and disk status, until ctx
// ends. While there is no leader, it announces the node's address to the other nodes instead, in case that address is
// what keeps them from electing one.
func (n *Node) updateOwnRow(ctx context.Context) {
	for {
		pause := n.cfg.Timing.Reconcile
		stored, ok := state.Get[Member](n.Local(), n.cfg.Name)
		switch {
		case !n.HasLeader():
			n.announceAddress(ctx) // the response may be that this node was removed
			pause = min(pause, n.cfg.Timing.Attempt)
		case ok:
			wanted := n.ownMember()
			wanted.Joined = stored.Joined
			if wanted != *stored {
				err := n.Update(ctx, func(tx *state.Tx) error { return updateMember(tx, &wanted) })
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
			// Check soon after the state changes, but not on every commit.
			if !sleep.For(ctx, 100*time.Millisecond) {
				return
			}
		}
	}
}

// announceAddress exchanges address lists with every node that this node knows of. That includes the configured seed
// addresses, because all members may have moved.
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

// locate returns the addresses at which a server may be reachable, with the most recently announced one first. Until
// there is a leader, raft's configuration has the old addresses of members that have moved.
func (n *Node) locate(id raft.ServerID) []string {
	if !n.authorizing.Load() { // raft is still starting
		return nil
	}

	for _, s := range n.servers() {
		if s.ID != id {
			continue
		}

		if announced := n.peers.get(nameOf(id)).Cluster; announced != "" && announced != string(s.Address) {
			return []string{announced, string(s.Address)}
		}

		return []string{string(s.Address)}
	}

	return nil
}

// joinGossip contacts the members and known peers that this node's gossip doesn't currently list as alive. It runs
// periodically, so a failure is only logged.
func (n *Node) joinGossip(context.Context) {
	// Nodes without gossip have an empty address.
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
