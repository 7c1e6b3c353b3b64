//go:build load

package torture

import (
	"context"
	"sync"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/internal/poll"
)

// writableWithin is how long a cluster may take to accept a write after one more node was stopped. It is generous,
// because a slow disk or link may be left, and the question is only whether the majority works.
const writableWithin = 30 * time.Second

// claimant asks every node for the status, and returns the name of one that says that a node may be lost, or "".
func (r *torture) claimant() string {
	ctx, cancel := context.WithTimeout(r.t.Context(), 3*time.Second)
	defer cancel()

	statuses := make([]*spec.ClusterStatus, len(r.site.Nodes))
	var wg sync.WaitGroup
	for i, n := range r.site.Nodes {
		at := r.client(n.API())
		wg.Go(func() {
			var status spec.ClusterStatus
			if at.Call(ctx, client.Op{Name: "cluster.show"}, &status) == nil {
				statuses[i] = &status
			}
		})
	}

	wg.Wait()
	name := ""
	for _, status := range statuses {
		if status == nil {
			continue
		}

		r.counts.statuses++
		if status.Tolerance > 0 {
			name = status.Node
		}
	}

	return name
}

// checkClaim tests the claim that a node may be lost: it kills one, waits for a write, and starts the node again. It
// spares the target of the fault, because losing that node would prove nothing. who describes the claimant.
func (r *torture) checkClaim(c *clients, who string, target int) {
	var candidates []int
	for i, n := range r.site.Nodes {
		if i != target && n.Running() {
			candidates = append(candidates, i)
		}
	}

	stopped := candidates[r.random.IntN(len(candidates))]
	start := r.kill(stopped)
	since := time.Now()
	r.counts.nodesStopped++
	err := poll.Wait(r.t.Context(), "a write", writableWithin, func(context.Context) (bool, error) {
		return c.hasWritten(since), nil
	})
	if err != nil {
		r.counts.falseStatuses++
		r.t.Errorf("%s said that a node may be lost, but no write succeeded without %s", who, r.node(stopped).Name)
	}

	start()
}
