package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
)

// awaitFounders waits until all nodes expected by Bootstrap.Expect have a vote, then records that in node.json and
// clears n.forming. Until then the cluster isn't ready, because the node that created it starts as the only voter, and
// a write acknowledged by that node alone would be lost with one disk.
func (n *Node) awaitFounders(ctx context.Context) {
	for len(n.otherVoters())+1 < n.cfg.Bootstrap.Expect {
		if !sleep.For(ctx, 50*time.Millisecond) {
			return
		}
	}

	if err := n.updateRecord(func(r *record) { r.Expect = 0 }); err != nil {
		n.log.Error("node.json could not be updated", "error", err)
	}

	n.forming.Store(false)
}

// checkFormed returns Unavailable while this node waits for the other founders.
func (n *Node) checkFormed() error {
	if !n.forming.Load() {
		return nil
	}

	return model.Errorf(model.Unavailable, "the cluster is new, and waits until all %d expected nodes have a vote",
		n.cfg.Bootstrap.Expect)
}

// waitFormed waits until checkFormed returns nil. It returns false if ctx has ended.
func (n *Node) waitFormed(ctx context.Context) bool {
	for n.forming.Load() && sleep.For(ctx, 10*time.Millisecond) {
	}

	return ctx.Err() == nil
}

// checkVoters adds a problem to s if it has fewer voters than the --bootstrap-expect of a member.
func (s *Status) checkVoters(infos map[string]info) {
	expect := 0
	for _, in := range infos {
		expect = max(expect, in.Expect)
	}

	if s.Voters < expect {
		s.addProblem(fmt.Sprintf(
			"only %d of %d expected nodes have a vote: start the missing ones (a removed node needs an empty data directory), "+
				"or lower --bootstrap-expect on all nodes", s.Voters, expect))
	}
}
