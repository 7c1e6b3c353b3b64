package cluster_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/poll"
)

// They are deleted on all nodes; contents that a row refers to are kept.
func TestContentsWithoutRowAreDeleted(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Timing.Collect = 100 * time.Millisecond
		cfg.Timing.ContentAge = time.Second
	}), withNotes())

	waitKey(t, c)
	stage := func(text string) string {
		t.Helper()
		digest, err := statetest.PutContent(t.Context(), c.Node(0), "acme", []byte(strings.Repeat(text, 1000)))
		if err != nil {
			t.Fatal(err)
		}

		return digest
	}

	there := func(n *cluster.Node, digest string) bool {
		_, ok := state.Content(n.Local(), "acme", digest)
		return ok
	}

	named := stage("named")
	lost := stage("lost")
	err := c.Node(1).Update(t.Context(), func(tx *state.Tx) error {
		return state.Put(tx, &secretNote{ID: "x", Org: "acme", Text: "it has " + named})
	})
	if err != nil {
		t.Fatal(err)
	}

	poll.Until(t, "the content that no row names to go", func() bool {
		for _, n := range c.Nodes() {
			if there(n, lost) {
				return false
			}
		}

		return true
	})

	for _, n := range c.Nodes() {
		if !there(n, named) {
			t.Errorf("%s has lost content that a row refers to", n.Name())
		}
	}
}

func TestContentsAreDeletedEarlyWhenAFollowersDiskIsLow(t *testing.T) {
	t.Parallel()
	var free space
	c := clustertest.New(t, 3, free.option(func(timing *cluster.Timing) { timing.Reclaim = 100 * time.Millisecond }))
	waitKey(t, c)
	digest, err := statetest.PutContent(t.Context(), c.Leader(), "acme", []byte("no row refers to this"))
	must(t, err)

	low := c.FollowerIndex()
	free[low].Store(900 << 20)
	poll.Until(t, "the content to be deleted", func() bool { return !state.HasContent(c.Leader().Local(), "acme", digest) })

	deleted := c.Leader().Local().Index()
	poll.Until(t, "a snapshot without the content", func() bool {
		status, err := c.Leader().Status(t.Context())
		return err == nil && status.Members[low].SnapshotIndex > deleted
	})
}
