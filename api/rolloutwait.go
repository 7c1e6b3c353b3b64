package api

import (
	"fmt"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// rolloutPause returns the minimum time between two counts of a rollout's pending changes. cost is how long the last
// count took.
func rolloutPause(pending int, cost time.Duration) time.Duration {
	perHost := time.Duration(min(pending, 50)) * time.Millisecond
	return min(max(perHost, 4*cost), time.Second)
}

// awaitRollout waits up to c.wait until the hosts have processed the changes of rollouts, and reports the progress in
// a response header. index is the commit that created them. Hosts that the caller may not read are not counted.
// The commit has already succeeded, so an error only ends the wait.
func awaitRollout(c *call, ids []string, index uint64) {
	// Until this node has applied the commit, the rollout would not be found.
	view, err := c.srv.cfg.Store.Local().Await(c.req.Context(), index)
	if err != nil {
		return
	}

	ctx, cancel := c.waitContext(view, c.wait)
	defer cancel()

	epoch := view.Epoch()
	for {
		start := time.Now()
		ws := state.NewWatchSet()
		progress, ok := rolloutProgress(c, c.srv.cfg.Store.Local().Watched(ws), epoch, ids)
		if !ok {
			return
		}

		c.header.Set(spec.HeaderChanges,
			fmt.Sprintf("processed=%d, failed=%d, pending=%d", progress.Processed, progress.Failed, progress.Pending))
		if progress.State != model.RolloutRunning || ctx.Err() != nil {
			return
		}

		// Thousands of hosts may report at the same time, so don't count again after each of them.
		pause := rolloutPause(progress.Pending, time.Since(start))
		if ws.Wait(ctx) != nil {
			continue // the time is up, but report the latest progress
		}

		sleep.For(ctx, pause)
	}
}

// rolloutProgress adds up the hosts of some rollouts, as far as the caller may see them. The state is running if a
// rollout with pending hosts has not stopped. It returns false if the caller is no longer authorized, or if the cluster
// was restored and has left epoch.
func rolloutProgress(c *call, view *state.View, epoch uint64, ids []string) (progress model.RolloutProgress, ok bool) {
	if view.Epoch() != epoch || c.caller.checkStillValid(view) != nil {
		return progress, false
	}

	at, err := c.scope(view)
	if err != nil {
		return progress, false
	}

	for _, id := range ids {
		viewer := c.rolloutViewer(view, at)
		ro, err := viewer.Get(id)
		if err != nil {
			continue
		}

		one := viewer.Progress(ro)
		progress.Processed += one.Processed
		progress.Failed += one.Failed
		progress.Pending += one.Pending
		if one.Pending > 0 && one.State != model.RolloutStopped {
			progress.State = model.RolloutRunning
		}
	}

	return progress, true
}

// awaitReplayedRollout is awaitRollout for a response that is replayed for an idempotency key. The client never
// received the first response, so it still wants to wait.
func awaitReplayedRollout(c *call, ids []string, index uint64) {
	setRolloutHeader(c, ids)
	if len(ids) > 0 && c.wait > 0 && c.endpoint.after == nil {
		awaitRollout(c, ids, index)
	}
}
