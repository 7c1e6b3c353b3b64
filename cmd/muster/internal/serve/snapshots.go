package serve

import (
	"context"
	"errors"
	"io"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/seal"
)

// snapshotAPI implements api.Snapshots.
type snapshotAPI struct{ n *cluster.Node }

// Save streams a snapshot.
func (s snapshotAPI) Save(ctx context.Context, w io.Writer) error {
	_, err := s.n.SaveSnapshot(ctx, w)
	return err
}

// Restore replaces the state by a snapshot. It returns Conflict if id is that of another cluster.
func (s snapshotAPI) Restore(ctx context.Context, id string, keys []byte, r io.Reader) error {
	if id != s.n.ClusterID() {
		return model.Errorf(model.Conflict, "this is the cluster %s, not %s: nothing was changed", s.n.ClusterID(), id)
	}

	if len(keys) == 0 {
		return s.n.RestoreSnapshot(ctx, r)
	}

	ring, err := seal.ParseKeyring(keys)
	if err != nil {
		return model.Errorf(model.Invalid, "the file of cluster keys: %v; nothing was changed", err)
	}

	if err := s.n.RestoreSealed(ctx, r, ring); err != nil {
		return err
	}

	if err := errors.Join(agents.RememberSecrets(ctx, s.n, s.n.Local(), ring),
		s.n.RememberBusAuthorities(ctx, ring)); err != nil {
		return model.Errorf(model.Unknown,
			"the snapshot was restored, but agents with newer keys may not return: restore it again: %v", err)
	}

	return nil
}
