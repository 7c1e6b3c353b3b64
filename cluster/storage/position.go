package storage

import (
	"cmp"
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// ErrRestoreNotCommitted means that this node's state comes from a restore that the cluster never committed.
//
// Raft assumes that a snapshot from a leader contains only committed entries. A restore breaks this rule: its
// snapshot has an index beyond the end of the log. If the leader dies before a majority has it, only some nodes
// do. The others elect a new leader, whose log continues below that index. Raft would store its entries next to
// the restored state and skip those up to the snapshot's index.
//
// Every later leader has all committed entries. So a leader that sends an entry with a later term than the
// snapshot's, for an index that the snapshot covers, does not have that snapshot.
var ErrRestoreNotCommitted = errors.New(
	"this node holds a restored state that the cluster never committed: " + RepairAdvice)

// position is the last log entry that a snapshot covers.
type position struct {
	index, term uint64
	written     time.Time
	bytes       int64
	stream      bool // the snapshot is a stream, not a checkpoint
}

// compare orders snapshots from the oldest to the newest.
func (p *position) compare(q *position) int {
	return cmp.Or(cmp.Compare(p.term, q.term), cmp.Compare(p.index, q.index), p.written.Compare(q.written))
}

// contradicts reports whether entries of a leader show that its log does not contain the snapshot at p.
func (p *position) contradicts(entries []*raft.Log) bool {
	if p == nil {
		return false
	}

	for _, e := range entries {
		if e.Index > p.index {
			return false
		}

		if e.Term > p.term || (e.Index == p.index && e.Term != p.term) {
			return true
		}
	}

	return false
}
