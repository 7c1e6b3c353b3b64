package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// ErrRemoved means that this node was removed from its cluster. See Node.Err.
var ErrRemoved = errors.New("this node was removed from its cluster")

// Members returns this node's copy of the members' rows, sorted by name.
func (n *Node) Members() []Member {
	rows := state.List[Member](n.Local(), allMembers)
	out := make([]Member, len(rows))
	for i, m := range rows {
		out[i] = *m
	}

	return out
}

// servers returns a copy of the servers in raft's configuration, since raft continues to use its own slice.
func (n *Node) servers() []raft.Server {
	return slices.Clone(n.raft.GetConfiguration().Configuration().Servers)
}

// serverID returns the member's id in raft's configuration.
func (m *Member) serverID() raft.ServerID {
	return transport.Peer{Name: m.Name, Instance: m.Instance}.ServerID()
}

// serverID returns this node's id in raft's configuration.
func (n *Node) serverID() raft.ServerID {
	return transport.Peer{Name: n.cfg.Name, Instance: n.instance}.ServerID()
}

// nameOf returns the name of the node with an id in raft's configuration.
func nameOf(id raft.ServerID) string { return transport.PeerWithID(id).Name }

// memberOf returns a partial Member with the name, instance and address from an entry in raft's configuration.
func memberOf(s raft.Server) Member {
	p := transport.PeerWithID(s.ID)
	return Member{Name: p.Name, Instance: p.Instance, ClusterAddr: string(s.Address)}
}

// membersOf calls memberOf for each server.
func membersOf(servers []raft.Server) []Member {
	members := make([]Member, len(servers))
	for i, s := range servers {
		members[i] = memberOf(s)
	}

	return members
}

// leaderName returns the name of the leader that this node knows, or "".
func (n *Node) leaderName() string {
	_, id := n.raft.LeaderWithID()
	return nameOf(id)
}

// server returns the entry with a name in raft's configuration, or nil. There is at most one.
func (n *Node) server(name string) *raft.Server {
	for _, s := range n.servers() {
		if nameOf(s.ID) == name {
			return &s
		}
	}

	return nil
}

func (n *Node) isVoter(name string) bool {
	s := n.server(name)
	return s != nil && s.Suffrage == raft.Voter
}

// CheckVoter returns nil if the cluster can rely on this node while another node stops: it has a vote, and has caught
// up with a leader at least once since it started. It waits for the catch-up until ctx ends.
func (n *Node) CheckVoter(ctx context.Context) error {
	if s := n.server(n.cfg.Name); s == nil || s.ID != n.serverID() || s.Suffrage != raft.Voter {
		return model.Errorf(model.Unavailable, "this node has no vote yet")
	}

	if n.lineage.abstains() {
		return model.Errorf(model.Unavailable, "this node has not caught up with the other nodes since it started")
	}

	if n.freshness.at.Load() > 0 {
		return nil
	}

	if err := n.WaitReady(ctx); err != nil {
		return fmt.Errorf("this node has not caught up with a leader since it started: %w", err)
	}

	return nil
}

// otherVoters returns all voters except this node.
func (n *Node) otherVoters() []raft.Server {
	return slices.DeleteFunc(n.servers(), func(s raft.Server) bool {
		return s.Suffrage != raft.Voter || s.ID == n.serverID()
	})
}

// Remove removes a member, dead or alive, from raft's configuration and deletes its row. It can be called on any node.
// It returns Conflict for the last member, and, unless force is set, if the working voters would not be a majority
// afterwards.
func (n *Node) Remove(ctx context.Context, name string, force bool) error {
	ctx, cancel := n.deadline(ctx)
	defer cancel()

	op := byte(opRemove)
	if force {
		op = opForceRemove
	}

	_, err := n.callLeaderWithRetry(ctx, op, []byte(name))
	return err
}

// Leave removes this node from its cluster, like Remove. Shut it down afterwards; its data directory can no longer be
// used.
func (n *Node) Leave(ctx context.Context, force bool) error {
	n.leaving.Store(true)
	err := n.Remove(ctx, n.cfg.Name, force)
	if err != nil && model.CodeOf(err) != model.Unknown {
		n.leaving.Store(false)
	}

	return err
}

var errHandingOver = fmt.Errorf("%w: the leader transfers its leadership before it leaves", errNotDone)

// removeMember handles opRemove and opForceRemove on the leader. The member loses its vote before its row, because it
// stops as soon as its row is deleted, which could cost the cluster its majority. If the leader fails in between, the
// next leader adds the member back.
func (n *Node) removeMember(ctx context.Context, name string, force bool) error {
	n.votersMu.Lock()
	defer n.votersMu.Unlock()
	return n.removeLocked(ctx, name, force)
}

// nameTakenError means that a joining node has the name of a member.
type nameTakenError struct{ by raft.ServerID }

func (e *nameTakenError) Error() string { return "the name belongs to " + string(e.by) }

// removeReplacedMember handles opReplace on the leader. It removes the member with the given ID, because a node with a
// new data directory wants to join under its name. It returns Conflict if that member is running, Unavailable if no
// majority would remain, and nil if the member is already gone.
func (n *Node) removeReplacedMember(ctx context.Context, id raft.ServerID) error {
	n.votersMu.Lock()
	defer n.votersMu.Unlock()

	m, ok := state.Get[Member](n.Local(), nameOf(id))

	// The member is gone, or its name already belongs to another data directory.
	if !ok || m.serverID() != id {
		return nil
	}

	if report, err := n.fetchInfo(ctx, m.ClusterAddr); err == nil && report.isMember(m) {
		return model.Errorf(model.Conflict, "a member called %s is running: choose another name, or stop that one first",
			m.Name)
	}

	err := n.removeLocked(ctx, m.Name, false)

	// Other voters may come back, so tell the joining node to retry.
	if model.CodeOf(err) == model.Conflict {
		return model.Errorf(model.Unavailable, "the earlier member called %s cannot be replaced yet: %v", m.Name, err)
	}

	if err == nil {
		n.log.Warn("a node with a new data directory replaces the member of its name", "member", m.Name)
	}

	return err
}

// removeLocked removes the named member from raft's configuration and deletes its row. It runs on the leader, and the
// caller holds votersMu.
//
// It returns a Conflict error if the remaining voters couldn't form a majority, unless force is set. A leader doesn't
// remove itself: it transfers its leadership and returns errHandingOver, so that the request is repeated on the new
// leader.
func (n *Node) removeLocked(ctx context.Context, name string, force bool) error {
	lead := n.leading.Load()
	if lead == nil {
		return errNotLeading
	}

	// server is nil for a node that has a row but hasn't been added to raft yet.
	server := n.server(name)
	if err := n.checkRemovable(name, server); err != nil {
		return err
	}

	var majorityErr error
	if server != nil && server.Suffrage == raft.Voter {
		majorityErr = n.checkMajorityWithout(ctx, name)
	}

	if majorityErr != nil && !force {
		return majorityErr
	}

	if name == n.cfg.Name {
		if err := n.handOver(ctx, ""); err != nil {
			return err
		}

		return errHandingOver
	}

	// Normally the member leaves raft's configuration first. In a forced removal, nothing could be committed after that,
	// so the row goes first and reconcile changes the configuration later.
	if server != nil && majorityErr == nil {
		if err := n.waitForRaft(n.raft.RemoveServer(server.ID, 0, n.cfg.Timing.Deadline).Error); err != nil {
			return classifyRaftError(err)
		}
	}

	if err := lead.Update(ctx, func(tx *state.Tx) error { return n.deleteMember(tx, name) }); err != nil {
		// The member may already have left raft's configuration, so we can't report that nothing was done.
		return fmt.Errorf("%w: %w", errUnknown, err)
	}

	n.wakeReconcile()
	n.log.Info("a node was removed", "member", name)
	return nil
}

// checkRemovable returns an error if name is not a member, or is the only one. server is its entry in raft's
// configuration, or nil.
func (n *Node) checkRemovable(name string, server *raft.Server) error {
	_, hasRow := state.Get[Member](n.Local(), name)
	switch {
	case server == nil && !hasRow:
		return model.Errorf(model.NotFound, "%s is not a member of this cluster", name)
	case server != nil && len(n.servers()) == 1:
		return model.Errorf(model.Conflict, "%s is the only member of this cluster and cannot leave it", name)
	}

	return nil
}

// checkMajorityWithout returns Conflict unless, after the removal of the named voter, a majority of the remaining
// voters works.
func (n *Node) checkMajorityWithout(ctx context.Context, name string) error {
	able, problems := n.askVoters(ctx, func(voter string) bool { return voter != name })
	voters := len(able) + len(problems)
	live := 0
	for _, voter := range able {
		if voter.NotReadyReason == "" {
			live++
		} else {
			problems = append(problems, fmt.Sprintf("%s is not healthy (%s)", voter.Name, voter.NotReadyReason))
		}
	}

	if name != n.cfg.Name {
		// askVoters doesn't include this node.
		live++
		voters++
	}

	if live > voters/2 {
		return nil
	}

	return model.Errorf(model.Conflict, "without %s only %d of %d voters could vote, which is not a majority, "+
		"and the cluster would stop: %s; start or remove these first, or use --force",
		name, live, voters, strings.Join(problems, ", "))
}

// askVoters finds out which of the other voters could take over or keep a majority. It fetches the status reports of
// those whose names satisfy match. able holds the voters that responded and are caught up, with the best candidate for
// leader first. problems has one message for each of the others.
func (n *Node) askVoters(ctx context.Context, match func(name string) bool) (able []info, problems []string) {
	var voters []Member
	for _, s := range n.otherVoters() {
		if match(nameOf(s.ID)) {
			voters = append(voters, memberOf(s))
		}
	}

	last := n.raft.LastIndex()
	n.fetchInfos(ctx, voters, func(m *Member, report info, err error) {
		switch {
		case err != nil:
			problems = append(problems, m.Name+" does not answer")
		case report.Abstains:
			problems = append(problems, m.Name+" does not vote until its data is known to be current")
		case report.LastIndex+maxTrailing < last:
			problems = append(problems, fmt.Sprintf("%s is %d entries behind", m.Name, last-report.LastIndex))
		default:
			able = append(able, report)
		}
	})

	slices.Sort(problems)

	// Prefer a healthy disk, then a ready node, then the longest log. Disk and NotReadyReason describe problems, so they
	// are empty for a healthy node, which sorts first.
	slices.SortFunc(able, func(a, b info) int {
		return cmp.Or(cmp.Compare(a.Disk, b.Disk), cmp.Compare(a.NotReadyReason, b.NotReadyReason),
			cmp.Compare(b.LastIndex, a.LastIndex))
	})

	return able, problems
}

// formerMemberLives is the number of certificate lifetimes for which a removed member is remembered.
const formerMemberLives = 2

// deleteMember deletes a member's row and records that it was a member.
func (n *Node) deleteMember(tx *state.Tx, name string) error {
	for _, f := range state.List[formerMember](tx, allFormerMembers) {
		if tx.Now().After(f.Removed.Add(formerMemberLives * n.cfg.CertLife)) { // its certificates have expired
			state.Delete[formerMember](tx, f.Key())
		}
	}

	m, ok := state.Get[Member](tx, name)
	if !ok {
		return nil
	}

	state.Delete[Member](tx, name)
	return state.Put(tx, newFormerMember(m, tx.Now()))
}

// membership is the immutable set of members and former members according to this node's rows. It is cached,
// since each request of another node needs it.
type membership struct {
	members map[string]string        // instances by name
	former  map[string]*formerMember // by instance
}

func membershipOf(r state.Reader) *membership {
	s := &membership{members: map[string]string{}, former: map[string]*formerMember{}}
	for _, m := range state.List[Member](r, allMembers) {
		s.members[m.Name] = m.Instance
	}

	for _, f := range state.List[formerMember](r, allFormerMembers) {
		s.former[f.Instance] = f
	}

	return s
}

// updateMembership is called when the rows change. It closes the connections of removed nodes, and stops this
// node if it was removed.
func (n *Node) updateMembership(v *state.View) (time.Duration, error) {
	s := membershipOf(v)
	n.membership.Store(s)
	n.mux.Reauthorize()
	if f := s.former[n.instance]; f != nil {
		n.stopRemoved(f.Removed)
	}

	return 0, nil
}

// stopRemoved stops this node because it was removed, unless it is leaving.
func (n *Node) stopRemoved(when time.Time) {
	if n.leaving.Load() || n.Err() != nil {
		return
	}

	n.log.Error("this node was removed from its cluster, and stops", "removed", when, "data", n.cfg.DataDir)
	n.fail(fmt.Errorf("%w at %s: delete its directory %s before it joins again",
		ErrRemoved, when.Format(time.RFC3339), n.cfg.DataDir))
}

var errNoMember = fmt.Errorf("%w: the other node is not a member of this cluster, as far as this node knows",
	errNotDone)

// authorize returns an error if p doesn't belong to the cluster. A removed member is always refused. An unknown node is
// refused only while this node knows another leader, and so has current rows. After a long absence, this node must
// accept members that joined in the meantime, because one of them may be the leader.
func (n *Node) authorize(p transport.Peer) error {
	s := n.membership.Load()
	if f := s.former[p.Instance]; f != nil {
		return &removedError{f}
	}

	if instance, known := s.members[p.Name]; (known && p.Instance == instance) || len(s.members) == 0 {
		return nil
	}

	_, leader := n.raft.LeaderWithID()
	if leader == "" || leader == p.ServerID() || slices.ContainsFunc(n.servers(), func(s raft.Server) bool {
		return s.ID == p.ServerID()
	}) {
		return nil
	}

	return errNoMember
}

// authorizeInbound authorizes a node that connects to this one. On a forward connection each request is
// authorized instead, so that the response can contain the reason.
func (n *Node) authorizeInbound(k transport.Kind, p transport.Peer) error {
	if k == transport.Forward || !n.authorizing.Load() {
		return nil
	}

	return n.authorize(p)
}

// authorizeOutbound refuses an outgoing connection that has reached a former member, which can happen when an address
// is reused.
func (n *Node) authorizeOutbound(_ transport.Kind, p transport.Peer) error {
	if f := n.membership.Load().former[p.Instance]; f != nil {
		return fmt.Errorf("%w: %w", errNotDone, &removedError{f})
	}

	return nil
}

// removedError is returned to a former member.
type removedError struct{ former *formerMember }

// Error returns the text for the log of the node that answers.
func (e *removedError) Error() string {
	return e.former.Name + " was removed from this cluster at " + e.former.Removed.Format(time.RFC3339)
}

// Unwrap returns the error that the former member receives: a code and, as the text, the time of the removal.
func (e *removedError) Unwrap() error {
	return &model.Error{Code: model.Forbidden, Messages: []string{e.former.Removed.Format(time.RFC3339Nano)}}
}

// checkRemoved inspects an error from another node. It stops this node if the error says that it was removed from the
// cluster, and logs advice if it shows a missed CA rotation.
func (n *Node) checkRemoved(err error) {
	n.checkSuperseded(err)
	var here *removedError // returned by authorizeOutbound: the other node was removed
	var me *model.Error
	if errors.As(err, &here) || !errors.As(err, &me) || me.Code != model.Forbidden || len(me.Messages) != 1 {
		return
	}

	if when, err := time.Parse(time.RFC3339Nano, me.Messages[0]); err == nil {
		n.stopRemoved(when)
	}
}

// HubListener accepts connections from other nodes to this node's hub.
func (n *Node) HubListener() net.Listener { return n.mux.Listener(transport.Hub) }

// DialHub connects to the hub of the member with that name, which may be this node.
func (n *Node) DialHub(ctx context.Context, member string) (net.Conn, error) {
	return n.dialMember(ctx, member, transport.Hub)
}

// StreamListener accepts the streams of agents that other nodes forward to this one.
func (n *Node) StreamListener() net.Listener { return n.mux.Listener(transport.Stream) }

// DialStream connects to the StreamListener of the member with that name.
func (n *Node) DialStream(ctx context.Context, member string) (net.Conn, error) {
	return n.dialMember(ctx, member, transport.Stream)
}

// RecordingsListener accepts the requests of other nodes for the recordings of sessions.
func (n *Node) RecordingsListener() net.Listener { return n.mux.Listener(transport.Recordings) }

// DialRecordings connects to the RecordingsListener of the member with that name.
func (n *Node) DialRecordings(ctx context.Context, member string) (net.Conn, error) {
	return n.dialMember(ctx, member, transport.Recordings)
}

func (n *Node) dialMember(ctx context.Context, member string, k transport.Kind) (net.Conn, error) {
	m, ok := state.Get[Member](n.Local(), member)
	if !ok {
		return nil, model.Errorf(model.NotFound, "%s is not a member of this cluster", member)
	}

	return n.mux.Dial(ctx, m.ClusterAddr, k)
}
