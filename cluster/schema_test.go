package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

func TestNewClusterStartsWithTheNewestSchema(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1, clustertest.WithConfig(func(_ int, cfg *cluster.Config) { cfg.Schema = 7 }))
	poll.Until(t, "the schema", func() bool { return state.SchemaOf(c.Node(0).Local()) == 7 })
}

func TestNodesCanBeDowngradedUntilTheUpgradeIsFinalized(t *testing.T) {
	t.Parallel()
	var known [3]atomic.Int64
	for i := range known {
		known[i].Store(int64(state.Schema))
	}

	c := clustertest.New(t, 3, clustertest.WithConfig(func(i int, cfg *cluster.Config) {
		cfg.Schema = int(known[i].Load())
		cfg.Version = "1.0.0"
		if cfg.Schema > int(state.Schema) {
			cfg.Version = "2.0.0"
		}
	}))

	const next = int(state.Schema) + 1
	restartWith := func(i, schema int) {
		c.Kill(i)
		known[i].Store(int64(schema))
		c.Restart(i)
		poll.Until(t, "its row to say so", func() bool { return c.Leader().Members()[i].Schema == schema })
		must(t, c.Node(i).Update(t.Context(), put("x", i)))
	}

	// A node can be unhealthy for a moment after its restart.
	expectRefusal := func(i int, backupErr error, want string) {
		poll.Until(t, want, func() bool {
			_, err := c.Node(i).Finalize(t.Context(), func() error { return backupErr })
			if err == nil {
				t.Fatalf("the upgrade was finalized, want %q", want)
			}

			return strings.Contains(err.Error(), want)
		})
	}

	for i := range 3 {
		restartWith(i, next)
	}

	restartWith(2, next-1)
	expectRefusal(0, nil, "node-2 still runs version 1.0.0")
	expectRefusal(2, nil, "node-2 still runs version 1.0.0")

	restartWith(2, next)
	c.Kill(2)
	expectRefusal(0, nil, "node-2 is not healthy")
	c.Restart(2)
	expectRefusal(0, errors.New("the disk is full"), "the disk is full")
	if schema := state.SchemaOf(c.Leader().Local()); schema != state.Schema {
		t.Fatalf("the schema is already %d", schema)
	}

	poll.Until(t, "the upgrade to be finalized", func() bool {
		schema, err := c.Node(c.FollowerIndex()).Finalize(t.Context(), func() error { return nil })
		return err == nil && schema == next
	})

	for _, n := range c.Nodes() {
		poll.Until(t, "the raised schema on "+n.Name(), func() bool { return state.SchemaOf(n.Local()) == uint32(next) })
	}

	if err := c.Node(1).Update(t.Context(), put("x", 9)); err != nil {
		t.Fatal(err)
	}

	// An older node can neither return nor join.
	poll.Until(t, "the schema in node.json", func() bool {
		b, err := os.ReadFile(filepath.Join(c.DataDir(2), "node.json"))
		return err == nil && strings.Contains(string(b), fmt.Sprintf(`"schema":%d`, next))
	})

	c.Kill(2)
	_, err := open(t, cluster.Config{Name: "node-2", DataDir: c.DataDir(2), Schema: int(state.Schema), Version: "1.0.0"})
	if err == nil || !strings.Contains(err.Error(), "version 2.0.0 or later") ||
		!strings.Contains(err.Error(), "schema 2") {
		t.Errorf("an older node on a directory of the raised schema: %v", err)
	}

	token, err := c.Leader().CreateJoinToken(t.Context(), time.Hour)
	if err != nil {
		t.Fatal(err)
	}

	_, err = open(t, cluster.Config{
		Name:      "old",
		DataDir:   filepath.Join(t.TempDir(), "data"),
		Schema:    int(state.Schema),
		Version:   "1.0.0",
		Bootstrap: cluster.Bootstrap{Token: token},
	})
	if model.CodeOf(err) != model.Conflict || !strings.Contains(err.Error(), "version 2.0.0 or later") {
		t.Errorf("an older joiner: %v", err)
	}

	if m := c.Leader().Members(); len(m) != 3 {
		t.Errorf("members %+v", m)
	}

	c.Restart(2)
	c.WaitVoters(3)
}
