package cluster_test

import (
	"testing"

	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// The leader, the requesting node or the voters are in a later term. Another node may then have led and
// acknowledged writes.
func TestFormerLeaderDoesNotAnswerReads(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	if err := c.Leader().Update(t.Context(), put("x", 1)); err != nil {
		t.Fatal(err)
	}

	l := c.Leader()
	f := c.Node(c.FollowerIndex())
	term := l.Store().Term()
	poll.Until(t, "answers", func() bool { return l.ConfirmTerm(t.Context(), term, 2) == nil })
	if err := l.HandleReadIndex(t.Context(), term, f.Name(), term); err != nil {
		t.Errorf("a follower of this term: %v", err)
	}

	if err := l.HandleReadIndex(t.Context(), term, "", 0); err != nil {
		t.Errorf("a requesting node without a vote: %v", err)
	}

	for what, err := range map[string]error{
		"the voters are in a later term":         l.ConfirmTerm(t.Context(), term-1, 1),
		"the requesting node is in a later term": l.HandleReadIndex(t.Context(), term, f.Name(), term+1),
		"the leader itself is in a later":        l.HandleReadIndex(t.Context(), term-1, f.Name(), term-1),
		"all three, and no voter asks":           l.HandleReadIndex(t.Context(), term-1, "", term),
	} {
		if err == nil {
			t.Errorf("%s: it is answered", what)
		}
	}

	if c.Leader().Store().Term() != term {
		t.Errorf("the term is %d and was %d: an election disturbed the test", c.Leader().Store().Term(), term)
	}
}

// An invalid commit in the log would stop every node.
func TestInvalidForwardedCommitIsRefused(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 3)
	f := c.Node(c.FollowerIndex())
	commit, err := f.Store().Attempt(state.TxOptions{}, put("x", 1))
	if err != nil {
		t.Fatal(err)
	}

	good := commit.Encode(nil)
	for name, data := range map[string][]byte{
		"nothing":         {},
		"garbage":         []byte("garbage"),
		"cut off":         good[:len(good)-3],
		"of another form": append([]byte{200}, good[1:]...),
	} {
		if err := f.Forward(t.Context(), data); model.CodeOf(err) != model.Invalid {
			t.Errorf("%s: %v", name, err)
		}
	}

	for _, n := range c.Nodes() {
		if err := n.Update(t.Context(), increment("y")); err != nil {
			t.Errorf("%s afterwards: %v", n.Name(), err)
		}
	}

	waitForSameState(t, c)
}

// A node retries a read while it is in an earlier epoch than the leader, since a restore is on its way. If it
// is in a later epoch, its state was never committed.
func TestReadWaitsForLeaderEpoch(t *testing.T) {
	t.Parallel()
	c := clustertest.New(t, 1)
	n := c.Leader()
	own := n.Store().Epoch()
	if asked, err := cluster.CatchUpWithEpochs(t.Context(), n, own+1, own+1, own); asked != 3 || err != nil {
		t.Errorf("a leader in a later epoch was asked %d times: %v", asked, err)
	}

	if _, err := cluster.CatchUpWithEpochs(t.Context(), n, own-1); model.CodeOf(err) != model.Unavailable {
		t.Errorf("a leader in an earlier epoch: %v", err)
	}
}
