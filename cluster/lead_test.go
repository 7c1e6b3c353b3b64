package cluster_test

import (
	"errors"
	"testing"
	"time"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/internal/poll"
)

// The node's clock is behind.
func TestFirstEpochUsesNodeClock(t *testing.T) {
	t.Parallel()
	const behind = 1000 * time.Hour
	before := time.Now().Add(-behind)
	c := clustertest.New(t, 1, clustertest.WithConfig(func(_ int, cfg *cluster.Config) {
		cfg.Now = func() time.Time { return time.Now().Add(-behind) }
	}))
	start := time.UnixMilli(int64(c.Node(0).Store().Epoch()))
	if start.Before(before.Truncate(time.Millisecond)) || start.After(time.Now().Add(-behind)) {
		t.Errorf("the epoch began at %s by a clock that says %s", start, before)
	}
}

func TestLeaderHandsOverWhenTermCannotBeOpened(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	old := c.LeaderIndex()
	tries := 0
	opened := cluster.OpenTermWithRetry(t.Context(), c.Node(old), func(try int) error {
		tries = try
		return errors.New("refused by the test")
	})

	if opened || tries < cluster.OpenTries {
		t.Errorf("after %d tries: opened %t", tries, opened)
	}

	poll.Until(t, "another leader", func() bool {
		i := c.LeaderIndex()
		return i >= 0 && i != old
	})

	if err := c.Node(old).Update(t.Context(), put("x", 1)); err != nil {
		t.Error(err)
	}
}

func TestSingleNodeKeepsTryingToOpenTerm(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1)
	term := c.Leader().Store().Term()
	tries := 0
	opened := cluster.OpenTermWithRetry(t.Context(), c.Leader(), func(try int) error {
		tries = try
		if try <= cluster.OpenTries {
			return errors.New("refused by the test")
		}

		return nil
	})

	if !opened || tries != cluster.OpenTries+1 || c.Leader().Store().Term() != term {
		t.Errorf("opened %t after %d tries, in term %d, was %d", opened, tries, c.Leader().Store().Term(), term)
	}
}
