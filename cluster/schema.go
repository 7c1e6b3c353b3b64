package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// raiseSchema is a duty that raises the cluster's schema to the highest one that all members support.
func (n *Node) raiseSchema(ctx context.Context, lead *Lead) error {
	return n.watch(ctx, func(v *state.View) (time.Duration, error) {
		if common := n.commonSchema(v); common > state.SchemaOf(v) {
			if err := lead.Update(ctx, func(tx *state.Tx) error {
				return state.RaiseSchema(tx, n.commonSchema(tx))
			}); err != nil {
				return 0, fmt.Errorf("raising the schema to %d: %w", common, err)
			}

			n.log.Info("the schema was raised, since all members support it", "schema", common)
		}

		return n.cfg.Timing.Reconcile, nil
	})
}

// commonSchema returns the highest schema that all members support. While raft's configuration has a node without a
// row, whose support is unknown, it returns the current schema.
func (n *Node) commonSchema(r state.Reader) uint32 {
	lowest := uint32(n.cfg.Schema)
	rows := map[string]bool{}
	for _, m := range state.List[Member](r, allMembers) {
		rows[m.Name] = true
		lowest = min(lowest, uint32(m.Schema))
	}

	for _, s := range n.servers() {
		if !rows[nameOf(s.ID)] {
			return state.SchemaOf(r)
		}
	}

	return lowest
}

// recordSchema writes the cluster's schema to node.json, so that older software refuses to start with this
// directory.
func (n *Node) recordSchema(v *state.View) (time.Duration, error) {
	err := n.updateRecord(func(r *record) {
		if raised := int(state.SchemaOf(v)); raised > r.Schema { // at the start the state may be older than node.json
			r.Schema = raised
			r.Version = state.SchemaVersion(v)
		}
	})
	if err != nil {
		n.log.Error("the schema could not be written to node.json", "error", err)
		return n.cfg.Timing.Reconcile, nil
	}

	return 0, nil
}

// checkDirectorySchema returns an error if text, the content of node.json, names a schema that this software doesn't
// support. It decodes only the two fields that never change format, so that a newer file isn't reported as damaged,
// with the advice to delete it.
func checkDirectorySchema(cfg Config, text []byte) error {
	var stable struct {
		Schema  int    `json:"schema"`
		Version string `json:"version"`
	}

	if json.Unmarshal(text, &stable) == nil && stable.Schema > cfg.Schema {
		return fmt.Errorf("the data directory %s has schema %d, and this software supports schemas up to %d: start %s",
			cfg.DataDir, stable.Schema, cfg.Schema, orLater(stable.Version))
	}

	return nil
}

// checkSchema returns an error if a joining node does not support the cluster's schema.
func checkSchema(r state.Reader, m *Member) error {
	if raised := state.SchemaOf(r); m.Schema < int(raised) {
		return model.Errorf(model.Conflict, "%s supports schemas up to %d, and the cluster has schema %d: update it to %s",
			m.Name, m.Schema, raised, orLater(state.SchemaVersion(r)))
	}

	return nil
}

func orLater(version string) string {
	if version == "" {
		return "the version that the other members run"
	}

	return "version " + version + " or later"
}
