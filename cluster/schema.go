package cluster

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// memberRowWait is how long Finalize waits for the rows of upgraded members.
const memberRowWait = 10 * time.Second

// Finalize ends an upgrade by raising the cluster's schema to the one that all members support. After that, older
// software can't be a member. It calls backUp first, unless the schema is already that high, and returns the schema.
// The error is Conflict if a member is unhealthy or older than another.
func (n *Node) Finalize(ctx context.Context, backUp func() error) (schema int, err error) {
	status, err := n.Status(ctx)
	if err != nil {
		return 0, err
	}

	// A member's row isn't enough, because a stopped node may be about to start with an older version.
	schema = n.cfg.Schema
	for _, m := range status.Members {
		schema = max(schema, m.Schema)
	}

	for _, m := range status.Members {
		if !m.Healthy {
			return 0, model.Errorf(model.Conflict, "the node %s is not healthy (%s): repair or remove it first",
				m.Name, m.Error)
		}

		if m.Schema < schema {
			return 0, model.Errorf(model.Conflict, "the node %s still runs version %s: upgrade it first", m.Name, m.Version)
		}
	}

	if status.Schema >= schema {
		return schema, nil
	}

	// A node that has just restarted reports its schema in the status before the leader has recorded it.
	waitCtx, cancel := context.WithTimeout(ctx, memberRowWait)
	defer cancel()

	isRecorded := func(v *state.View) bool { return n.commonSchema(v) >= uint32(schema) }
	if state.WaitUntil(waitCtx, n.Local, isRecorded) != nil {
		return 0, membersChangedError()
	}

	if err := backUp(); err != nil {
		return 0, err
	}

	return schema, n.Update(ctx, func(tx *state.Tx) error {
		if n.commonSchema(tx) < uint32(schema) {
			return membersChangedError()
		}

		return state.RaiseSchema(tx, uint32(schema))
	})
}

func membersChangedError() error {
	return model.Errorf(model.Conflict, "a node has just joined or restarted: see muster cluster status, and try again")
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
