package cluster

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/cluster/transport"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
)

// comparisonRequest is the body of opCompare.
type comparisonRequest struct {
	To  raft.ServerID `json:"to"` // any other node refuses the request
	Own storage.Mark  `json:"own"`
}

// comparison is the response to opCompare. "Your" refers to the node that sent the request.
type comparison struct {
	Own      storage.Mark `json:"own"`
	Yours    storage.Mark `json:"yours"`              // the highest mark that the requester has ever reported
	YourAddr string       `json:"yourAddr,omitempty"` // in raft's configuration
	Forked   bool         `json:"forked,omitempty"`   // the request's mark contradicts the responder's log
	Process  string       `json:"process"`            // see Node.process
	Clock    time.Time    `json:"clock"`              // of its machine
}

func decodeComparisonRequest(text []byte) (comparisonRequest, error) {
	return decodeMessage[comparisonRequest]("request for a comparison", text)
}

func decodeComparison(text []byte) (comparison, error) {
	return decodeMessage[comparison]("comparison", text)
}

const (
	// maxComparisonInterval bounds how old the marks can be, and so which rollbacks go unnoticed.
	maxComparisonInterval = 500 * time.Millisecond
	// startComparisonInterval applies until a starting node may vote.
	startComparisonInterval = 100 * time.Millisecond
	// comparisonTimeout is as long as raft's timeout, because raft connects to a member only after a comparison.
	comparisonTimeout = 5 * time.Second
)

var errForked = errors.New("the node has committed other entries than this one")

func (n *Node) comparisonInterval() time.Duration {
	return min(n.cfg.Timing.Heartbeat/3, maxComparisonInterval)
}

// loadMarks reads the stored marks. Raft must be running.
func (n *Node) loadMarks() {
	var stored marks
	text, err := n.disk.ReadMarks()
	if text != nil {
		stored, err = decodeMarks(text)
	}

	// The marks are only evidence against old copies, and the other members have their own.
	if err != nil {
		n.log.Warn("this node has forgotten how far the members' logs reached", "error", err)
	}

	n.lineage.load(stored)

	// The files of a running node are not copied at one instant, so the marks can be newer than the log.
	if !n.logReaches(stored.Own) {
		n.lineage.setOwn(storage.Mark{})
		if len(n.otherVoters()) > 0 {
			n.recordLost(n.serverID(), stored.Own)
		}
	}

	if len(n.otherVoters()) == 0 {
		n.lineage.setCompared()
	}
}

// marksSaver returns a periodic task that stores the marks if they have changed.
func (n *Node) marksSaver() func(context.Context) {
	var saved []byte
	failing := false
	return func(context.Context) {
		n.ownMark()
		text, err := n.saveMarks(saved)
		if err == nil {
			saved = text
		} else if !failing {
			n.log.Warn("this node cannot record how far the members' logs reach", "error", err)
		}

		failing = err != nil
	}
}

// saveMarks returns the encoded marks, and writes them to disk unless they equal the saved ones.
func (n *Node) saveMarks(saved []byte) ([]byte, error) {
	text, err := json.Marshal(n.lineage.current())
	if err != nil || bytes.Equal(text, saved) {
		return text, err
	}

	return text, n.disk.WriteMarks(text)
}

// ownMark advances this node's own mark to the last applied entry, if the log has that entry, and returns the mark.
func (n *Node) ownMark() storage.Mark {
	own := n.lineage.current().Own

	// After a start, the state is behind the stored mark until a leader says what is committed.
	applied := n.store.AppliedIndex()
	if applied <= own.Index {
		return own
	}

	mark, ok := n.disk.MarkAt(applied)
	if !ok {
		return own
	}

	n.lineage.setOwn(mark)
	return mark
}

// logReaches reports whether this node's log is long and recent enough to contain a committed entry.
func (n *Node) logReaches(mark storage.Mark) bool {
	return n.raft.LastIndex() >= mark.Index && lastEntryTerm(n.raft.Stats()) >= mark.Term
}

// contradicts reports whether another node's mark can't belong to the history that leads to this node's own mark. If
// the other mark is further along, only the other node can compare the entries.
func (n *Node) contradicts(own, other storage.Mark) bool {
	if other.Index > own.Index {
		return other.Term < own.Term // terms never decrease along a log
	}

	if other.Term > own.Term {
		return true
	}

	mark, ok := n.disk.MarkAt(other.Index)
	return ok && mark != other
}

// handleComparison handles opCompare. It changes nothing: each node draws its conclusions from its own requests.
func (n *Node) handleComparison(peer transport.Peer, body []byte) ([]byte, error) {
	request, err := decodeComparisonRequest(body)
	if err != nil {
		return nil, err
	}

	if request.To != n.serverID() {
		return nil, fmt.Errorf("%w: %w", errNotDone, errOtherNode)
	}

	own := n.ownMark()
	return json.Marshal(comparison{
		Own:      own,
		Yours:    n.lineage.current().Peers[peer.ServerID()],
		YourAddr: n.configuredAddr(peer.ServerID()),
		Forked:   n.contradicts(own, request.Own),
		Process:  n.process,
		Clock:    n.cfg.Now(),
	})
}

// configuredAddr returns a server's address in raft's configuration, or "".
func (n *Node) configuredAddr(id raft.ServerID) string {
	if server := n.server(nameOf(id)); server != nil && server.ID == id {
		return string(server.Address)
	}

	return ""
}

func (n *Node) requestComparison(ctx context.Context, id raft.ServerID, addr string) (comparison, error) {
	ctx, cancel := context.WithTimeout(ctx, comparisonTimeout)
	defer cancel()

	response, err := n.rpc.call(ctx, addr, opCompare, model.ToJSON(comparisonRequest{To: id, Own: n.ownMark()}))
	if err != nil {
		return comparison{}, err
	}

	return decodeComparison(response)
}

// compareWith compares marks and clocks with the member at addr, and records the outcome. It returns errForked if the
// two nodes have different histories.
func (n *Node) compareWith(ctx context.Context, id raft.ServerID, addr string) (comparison, error) {
	response, err := n.requestComparison(ctx, id, addr)
	if err != nil {
		return comparison{}, err
	}

	n.peerClocks.record(id, response.Clock)
	forked := response.Forked || n.contradicts(n.ownMark(), response.Own)
	if changed := n.lineage.setForked(id, forked); changed && forked {
		n.log.Error("this node stops serving", "error", n.lineage.checkIntact())
	}

	if forked {
		return response, errForked
	}

	n.lineage.recordPeer(id, response.Own)
	if !n.logReaches(response.Yours) {
		n.recordLost(id, response.Yours)
	}

	return response, nil
}

func (n *Node) recordLost(witness raft.ServerID, mark storage.Mark) {
	if n.lineage.recordLost(witness, mark) {
		n.log.Error("this node's data is outdated", "witness", nameOf(witness), "error", n.lineage.checkIntact())
	}
}

// admitRaftPeer implements transport.RaftOptions.Admit. Raft would overwrite one of two different histories, or mix
// them where they have used the same terms, so it must not reach a member before the comparison.
func (n *Node) admitRaftPeer(ctx context.Context, id raft.ServerID, addr string) error {
	_, err := n.compareWith(ctx, id, addr)
	return err
}

// compareRegularly compares this node with every other member until ctx ends. A member that is slow to respond doesn't
// delay the comparisons with the others.
func (n *Node) compareRegularly(ctx context.Context) {
	var pending, responded sync.Map // by raft.ServerID
	n.spawn(func() { n.awaitComparisons(ctx, &responded) })
	for {
		servers := n.servers()
		n.lineage.keepPeers(servers)
		for _, server := range servers {
			if server.ID == n.serverID() {
				continue
			}

			if _, busy := pending.LoadOrStore(server.ID, true); busy {
				continue
			}

			n.spawn(func() {
				defer pending.Delete(server.ID)

				if n.compareWithMember(ctx, server.ID) {
					responded.Store(server.ID, true)
				}
			})
		}

		interval := n.comparisonInterval()
		if !n.lineage.isCompared() {
			interval = min(interval, startComparisonInterval)
		}

		if !sleep.For(ctx, interval) {
			return
		}
	}
}

// awaitComparisons lets a starting node vote once enough voters are in responded.
//
// A majority must be enough, or two nodes couldn't restart while the third is dead. But that majority may consist of
// old copies, so the other voters get a moment to contradict it.
func (n *Node) awaitComparisons(ctx context.Context, responded *sync.Map) {
	grace := min(n.cfg.Timing.Attempt, n.cfg.Timing.Heartbeat)
	lastMinority := time.Now()
	for {
		count, voters := n.countVotersIn(responded)
		if count <= voters/2 {
			lastMinority = time.Now()
		} else if count == voters || time.Since(lastMinority) >= grace {
			n.lineage.setCompared()
			return
		}

		if !sleep.For(ctx, 10*time.Millisecond) {
			return
		}
	}
}

// countVotersIn returns how many voters are in a set of server IDs, and how many voters there are. Both numbers include
// this node.
func (n *Node) countVotersIn(set *sync.Map) (count, voters int) {
	others := n.otherVoters()
	for _, server := range others {
		if _, ok := set.Load(server.ID); ok {
			count++
		}
	}

	return count + 1, len(others) + 1
}

// compareWithMember compares this node with a member at any of its addresses, and reports whether it responded.
func (n *Node) compareWithMember(ctx context.Context, id raft.ServerID) bool {
	for _, addr := range n.locate(id) {
		response, err := n.compareWith(ctx, id, addr)
		if err != nil && !errors.Is(err, errForked) {
			continue
		}

		if n.lineage.isCompared() {
			return true
		}

		return !n.stopIfDuplicate(ctx, response.YourAddr) && !n.stopIfDuplicate(ctx, n.configuredAddr(n.serverID()))
	}

	return false
}

// stopIfDuplicate stops this node if another process with the same identity runs at addr, where the cluster expects
// this member, and reports whether it did. Both processes could otherwise vote in the same election.
func (n *Node) stopIfDuplicate(ctx context.Context, addr string) bool {
	if addr == "" || addr == n.self.Cluster {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Attempt)
	defer cancel()

	// Usually the member has just moved, and nothing responds at its old address.
	response, err := n.requestComparison(ctx, n.serverID(), addr)
	if err != nil || response.Process == n.process {
		return false
	}

	err = fmt.Errorf("the data directory %s is a copy: the node %s is already running at %s; "+
		"empty the directory, and let this node join under its own name", n.cfg.DataDir, n.cfg.Name, addr)
	n.log.Error("this node stops", "error", err)
	n.fail(err)
	return true
}

// regainLostEntries is a periodic task that lets a node with lost entries vote again once a leader has caught it up.
// Reaching the marks isn't enough, because the node may have acknowledged more entries than the others know of.
func (n *Node) regainLostEntries(ctx context.Context) {
	if len(n.lineage.current().Lost) == 0 {
		return
	}

	ctx, cancel := n.deadline(ctx)
	defer cancel()

	if _, err := n.catchUp(ctx, 0); err != nil {
		return
	}

	if n.lineage.forgetLost(n.logReaches) {
		n.log.Info("this node has caught up with the leader, and votes again")
	}
}
