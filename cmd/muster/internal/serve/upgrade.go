package serve

import (
	"context"
	"errors"
	"path/filepath"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/fsm/model"
)

// Finalize implements api.Cluster.
func (c clusterAPI) Finalize(ctx context.Context) (result spec.FinalizedUpgrade, err error) {
	type backup struct {
		node, path string
		err        error
	}

	save := func(m cluster.Member) backup {
		path, err := c.n.QueryMember(ctx, m, model.ToJSON(memberQuery{Backup: true}))
		return backup{m.Name, string(path), err}
	}

	result.Schema, err = c.n.Finalize(ctx, func() error {
		for _, saved := range askAll(c.n, save) {
			if saved.err != nil {
				return model.Errorf(model.Conflict, "the upgrade was not finalized, because the node %s can't save a backup: %v",
					saved.node, saved.err)
			}

			result.Backups = append(result.Backups, saved.node+":"+saved.path)
		}

		return nil
	})

	return result, err
}

// saveUpgradeBackup saves a checkpoint, and returns its path. It has a directory of its own, so that the schedule
// doesn't delete the last backup that the previous version can read. That is beside the state, so that hard links work.
func (m *server) saveUpgradeBackup(ctx context.Context) ([]byte, error) {
	scheduled := m.backups.Load()
	if scheduled == nil {
		return nil, errors.New("it is still starting")
	}

	dir := filepath.Join(m.cfg.Data, "upgrade-backups")
	target := backups{dir: dir, name: scheduled.name, node: scheduled.node, log: scheduled.log}
	written, err := target.write(ctx, false)
	if err != nil {
		return nil, err
	}

	return []byte(written.File), nil
}
