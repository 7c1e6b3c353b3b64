package api

import (
	"fmt"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// rolloutPause returns the shortest time between two reads of the pending changes, as thousands of hosts may report at
// once.
func rolloutPause(pending int) time.Duration {
	return time.Duration(min(pending, 50)) * time.Millisecond
}

// awaitRollout waits up to c.wait until the changes that the write caused are processed, and sets a header with their
// progress. It ignores hosts that the caller may not read. Since the write is done, an error only leaves out the
// header.
func awaitRollout(c *call, id string, index uint64) {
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
		watched := c.srv.cfg.Store.Local().Watched(ws)
		if watched.Epoch() != epoch || c.caller.checkStillValid(watched) != nil {
			return
		}

		at, err := c.scope(watched)
		if err != nil {
			return
		}

		s := model.RolloutProgress{}
		if at.org != nil {
			v := c.rollouts(watched, at)
			if ro, err := v.Get(id); err == nil {
				s = v.Progress(ro)
			}
		}

		c.header.Set(spec.HeaderChanges, fmt.Sprintf("processed=%d, failed=%d, pending=%d", s.Processed, s.Failed, s.Pending))
		if s.Pending == 0 || s.State == model.RolloutStopped || ctx.Err() != nil {
			return
		}

		if ws.Wait(ctx) != nil {
			continue // read the final progress
		}

		select {
		case <-time.After(min(max(rolloutPause(s.Pending), 4*time.Since(start)), time.Second)):
		case <-ctx.Done():
		}
	}
}

// awaitReplayedRollout waits for the rollout of a write whose response is sent again, since the client did not get the
// first one.
func awaitReplayedRollout(c *call, id string, index uint64) {
	setRolloutHeader(c, id)
	if id != "" && c.wait > 0 && c.endpoint.after == nil {
		awaitRollout(c, id, index)
	}
}
