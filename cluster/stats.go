package cluster

import (
	"maps"
	"time"

	"github.com/muster-hq/muster/fsm/state"
)

// Observer receives the durations of a node's writes. Its methods must return at once, and be safe for concurrent use.
type Observer interface {
	// Committed is called on the leader with the time from proposing a commit until it was applied there.
	Committed(elapsed time.Duration)
	// Synced is called with the time that it took to write a batch of entries to the log and to flush it.
	Synced(elapsed time.Duration)
}

// Stats holds the numbers that a node can report without contacting other nodes.
type Stats struct {
	LeaderChanges uint64               // seen since the node was opened
	StateBytes    int64                // on disk, with the rows that wait to be written
	Certificates  map[string]time.Time // when each kind expires
	Keys          map[string]time.Time // when each kind was created; a kind that is not known yet is missing
}

// Stats returns the node's current statistics. It works without a leader.
func (n *Node) Stats() Stats {
	id := n.id.Identity()
	view := n.Local()
	s := Stats{
		LeaderChanges: n.elections.total.Load(),
		StateBytes:    n.stateBytes(),
		Certificates:  map[string]time.Time{"node": id.Expires(), "ca": id.CA.NotAfter},
		Keys: map[string]time.Time{
			"cluster": state.ClusterKeysOf(view).Since,
			"node_ca": authorityOf(view).Since,
			"bus_ca":  siteOf(view).Since,
		},
	}

	if ring, err := getSealed[gossipRing](view, gossipRingKey); err == nil {
		s.Keys["gossip"] = ring.Since
	}

	maps.DeleteFunc(s.Keys, func(_ string, created time.Time) bool { return created.IsZero() })
	return s
}
