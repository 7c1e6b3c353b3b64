package cluster

import (
	"context"
	"io"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
)

// copyMark is the row that makes a cluster a copy. It is part of the restored state, so no node ever sees the
// original's data without it.
type copyMark struct {
	Of string `json:"of"` // ID of the original cluster
}

func (*copyMark) Table() string            { return "copymark" }
func (*copyMark) Key() string              { return siteKey }
func (*copyMark) Ranges() []string         { return nil }
func (*copyMark) Parent() (string, string) { return "", "" }

// RestoreAsCopy is like RestoreSealed, but the cluster doesn't take over the identity in the snapshot. It uses its own
// ID and creates a new bus CA, so the original's agents refuse it. IsCopy reports true until the next restore.
//
// It returns Conflict if the snapshot is from this cluster, unless the cluster is already a copy.
func (n *Node) RestoreAsCopy(ctx context.Context, r io.Reader, keys *seal.Keyring) error {
	return n.restore(ctx, r, restoreRequest{keys: keys, asCopy: true})
}

// IsCopy reports whether the state was restored with RestoreAsCopy. A copy must not act on the outside world.
func (n *Node) IsCopy() bool {
	_, ok := state.Get[copyMark](n.Local(), siteKey)
	return ok
}

// CopyOf returns the ID of the cluster that this cluster is a copy of, or "".
func (n *Node) CopyOf() string {
	if mark, ok := state.Get[copyMark](n.Local(), siteKey); ok {
		return mark.Of
	}

	return ""
}

// checkNotOriginal returns Conflict if restoring backup as a copy would turn the original itself into a copy, which
// would cut off all its agents.
func (n *Node) checkNotOriginal(backup *state.View) error {
	if n.IsCopy() || siteOf(backup).ID != n.ClusterID() {
		return nil
	}

	return model.Errorf(model.Conflict, "the backup is from this cluster, which can't become a copy of itself: "+
		"restore it into a new cluster on spare nodes; nothing was changed")
}

// identityRows returns the tables that the restore omits, and the rows that it adds. storeSecrets creates a new
// identity if the state has none.
func (q *restoreRequest) identityRows() (omit []string, add []state.Row) {
	mark := &copyMark{Of: siteOf(q.backup.View()).ID}
	switch {
	case q.resetTime: // a copy stays a copy
		return nil, nil
	case q.asCopy:
		return []string{mark.Table(), (*site)(nil).Table(), (*busAuthority)(nil).Table()}, []state.Row{mark}
	default:
		return []string{mark.Table()}, nil
	}
}
