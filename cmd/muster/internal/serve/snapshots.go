package serve

import (
	"context"
	"errors"
	"io"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
)

// snapshotAPI implements api.Snapshots.
type snapshotAPI struct{ n *cluster.Node }

// Save streams a snapshot.
func (s snapshotAPI) Save(ctx context.Context, w io.Writer) error {
	_, err := s.n.SaveSnapshot(ctx, w)
	return err
}

// Restore replaces the cluster's state with the snapshot read from r. As a safeguard, the options must name this
// cluster's current ID, or Restore returns Conflict.
func (s snapshotAPI) Restore(ctx context.Context, options api.RestoreOptions, r io.Reader) error {
	if options.Cluster != s.n.ClusterID() {
		return model.Errorf(model.Conflict, "this is the cluster %s, not %s: nothing was changed",
			s.n.ClusterID(), options.Cluster)
	}

	var ring *seal.Keyring
	if len(options.Keys) > 0 {
		var err error
		if ring, err = seal.ParseKeyring(options.Keys); err != nil {
			return model.Errorf(model.Invalid, "the file of cluster keys: %v; nothing was changed", err)
		}
	}

	if options.AsCopy {
		return s.n.RestoreAsCopy(ctx, r, ring)
	}

	if err := s.n.RestoreSealed(ctx, r, ring); err != nil || ring == nil {
		return err
	}

	// Agents may be using keys or a CA from a rotation after the snapshot. Recover those from the key file, so that the
	// agents can reconnect.
	if err := errors.Join(agents.RememberSecrets(ctx, s.n, s.n.Local(), ring),
		s.n.RememberBusAuthorities(ctx, ring)); err != nil {
		return model.Errorf(model.Unknown,
			"the backup was restored, but agents with newer keys may not return: restore it again: %v", err)
	}

	return nil
}
