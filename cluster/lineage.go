package cluster

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/model"
)

// marks is what a node remembers about its own log and the logs of the other members. It is stored outside the log,
// because it must be available before there is a leader.
type marks struct {
	Own   storage.Mark                   `json:"own"`             // the last entry that this node has applied
	Peers map[raft.ServerID]storage.Mark `json:"peers,omitempty"` // the highest Own that each member has reported
	// Lost holds entries that this node once had and no longer has, by the member that remembers them.
	Lost map[raft.ServerID]storage.Mark `json:"lost,omitempty"`
	// Forks holds the members that have committed other entries than this node. Only a recovery ends a fork, because a
	// member that stops responding says nothing about which history the operator wants to keep.
	Forks map[raft.ServerID]bool `json:"forks,omitempty"`
}

func decodeMarks(text []byte) (marks, error) {
	var m marks
	if err := json.Unmarshal(text, &m); err != nil {
		return marks{}, fmt.Errorf("decoding the marks: %w", err)
	}

	return m, nil
}

// lineage tracks whether this node's data directory is the current one, and not an older copy. Raft relies on a voter
// never forgetting an entry, so a node that may have forgotten one must stay out of elections. DESIGN.md explains the
// algorithm. All methods are safe for concurrent use, and none of them blocks.
type lineage struct {
	mu       sync.Mutex
	marks    marks
	compared bool // enough voters have been asked since this node started
}

// load starts from the stored marks.
func (l *lineage) load(stored marks) {
	l.mu.Lock()
	defer l.mu.Unlock()

	l.marks = marks{
		Own:   stored.Own,
		Peers: map[raft.ServerID]storage.Mark{},
		Lost:  map[raft.ServerID]storage.Mark{},
		Forks: map[raft.ServerID]bool{},
	}

	maps.Copy(l.marks.Forks, stored.Forks)
	maps.Copy(l.marks.Peers, stored.Peers)
	maps.Copy(l.marks.Lost, stored.Lost)
}

// current returns a copy of the marks.
func (l *lineage) current() marks {
	l.mu.Lock()
	defer l.mu.Unlock()

	return marks{
		Own:   l.marks.Own,
		Peers: maps.Clone(l.marks.Peers),
		Lost:  maps.Clone(l.marks.Lost),
		Forks: maps.Clone(l.marks.Forks),
	}
}

// setOwn records the last entry that this node has applied.
func (l *lineage) setOwn(mark storage.Mark) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.marks.Own = mark
}

// recordPeer records the last entry that a member has applied. It keeps a higher one, which that member has lost.
func (l *lineage) recordPeer(id raft.ServerID, mark storage.Mark) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if mark.Index > l.marks.Peers[id].Index {
		l.marks.Peers[id] = mark
	}
}

// recordLost records that this node no longer has an entry that witness remembers, and reports whether that is news.
func (l *lineage) recordLost(witness raft.ServerID, mark storage.Mark) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	_, known := l.marks.Lost[witness]
	l.marks.Lost[witness] = mark
	return !known
}

// forgetLost forgets the lost entries that this node has again, and reports whether it now has all of them.
func (l *lineage) forgetLost(has func(storage.Mark) bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	maps.DeleteFunc(l.marks.Lost, func(_ raft.ServerID, mark storage.Mark) bool { return has(mark) })
	return len(l.marks.Lost) == 0
}

// setForked records whether a member has another history, and reports whether that has changed.
func (l *lineage) setForked(id raft.ServerID, forked bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()

	changed := l.marks.Forks[id] != forked
	if forked {
		l.marks.Forks[id] = true
		delete(l.marks.Lost, id) // an entry of the other history can never arrive
	} else {
		delete(l.marks.Forks, id)
	}

	return changed
}

// keepPeers forgets the nodes that are no longer among servers.
func (l *lineage) keepPeers(servers []raft.Server) {
	l.mu.Lock()
	defer l.mu.Unlock()

	isGone := func(id raft.ServerID) bool {
		return !slices.ContainsFunc(servers, func(s raft.Server) bool { return s.ID == id })
	}

	maps.DeleteFunc(l.marks.Peers, func(id raft.ServerID, _ storage.Mark) bool { return isGone(id) })
	maps.DeleteFunc(l.marks.Forks, func(id raft.ServerID, _ bool) bool { return isGone(id) })
}

func (l *lineage) setCompared() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.compared = true
}

func (l *lineage) isCompared() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.compared
}

// isDoubted reports whether this node has lost entries, or disagrees with another member about committed ones.
func (l *lineage) isDoubted() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.marks.Forks) > 0 || len(l.marks.Lost) > 0
}

// abstains reports whether this node must stay out of elections.
func (l *lineage) abstains() bool { return !l.isCompared() || l.isDoubted() }

// checkIntact returns an Unavailable error with advice for the operator if isDoubted is true.
func (l *lineage) checkIntact() error {
	l.mu.Lock()
	defer l.mu.Unlock()

	if len(l.marks.Forks) > 0 {
		var names []string
		for id := range l.marks.Forks {
			names = append(names, nameOf(id))
		}

		slices.Sort(names)
		return model.Errorf(model.Unavailable,
			"this node has acknowledged other writes than %s, because nodes were started on older copies of their "+
				"data directories: the cluster cannot tell which data is current, so stop all nodes, and run "+
				"`muster cluster recover` on one with the data to keep (see the runbook for MusterNoLeader)",
			strings.Join(names, " and "))
	}

	if len(l.marks.Lost) == 0 {
		return nil
	}

	var index uint64
	for _, mark := range l.marks.Lost {
		index = max(index, mark.Index)
	}

	return model.Errorf(model.Unavailable,
		"this node was started on an older copy of its data directory, and has lost writes up to index %d: "+
			"it does not vote until a leader has caught it up; start all other nodes, and if they elect no leader, "+
			"run `muster cluster recover` on the node with the highest index", index)
}

// checkCompared returns an Unavailable error until this node has compared its log with the other voters' marks.
func (l *lineage) checkCompared() error {
	if l.isCompared() {
		return nil
	}

	return model.Errorf(model.Unavailable,
		"this node does not vote yet: it is asking the other nodes whether its data directory is current")
}
