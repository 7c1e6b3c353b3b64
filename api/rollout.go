package api

import (
	"fmt"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// rolloutPause returns the shortest time between two reads of the pending changes, as thousands of hosts may report at once.
func rolloutPause(pending int) time.Duration {
	return time.Duration(min(pending, 50)) * time.Millisecond
}

// awaitRollout waits up to c.wait until the changes that the write caused are processed, and sets a header with their progress. It ignores
// hosts that the caller may not read. Since the write is done, an error only leaves out the header.
func (c *call) awaitRollout(index uint64) {
	view, err := c.srv.cfg.Store.Local().Await(c.req.Context(), index)
	if err != nil {
		return
	}
	ctx, cancel := c.waitContext(view, c.wait)
	defer cancel()
	epoch := view.Epoch()
	for {
		began, ws := time.Now(), state.NewWatchSet()
		watched := c.srv.cfg.Store.Local().Watched(ws)
		if watched.Epoch() != epoch || c.caller.checkStillValid(watched) != nil {
			return
		}
		at, err := c.scope(watched)
		if err != nil {
			return
		}
		s := model.PlanProgress{}
		if at.org != nil {
			s = orchestrate.RolloutProgress(watched, at.org.ID, c.rollout, at.mayRead, c.sees(watched, at))
		}
		c.header.Set(spec.HeaderChanges, fmt.Sprintf("processed=%d, failed=%d, pending=%d", s.Processed, s.Failed, s.Pending))
		if s.Pending == 0 || ctx.Err() != nil {
			return
		}
		if ws.Wait(ctx) != nil {
			continue // read the final progress
		}
		select {
		case <-time.After(min(max(rolloutPause(s.Pending), 4*time.Since(began)), time.Second)):
		case <-ctx.Done():
		}
	}
}

// setPlanHeader identifies the changes that a write caused, so that a client can follow them.
func (c *call) setPlanHeader(token string) {
	if token != "" && c.params["org"] != "" {
		c.header.Set(spec.HeaderPlan, token)
	}
}

// awaitReplayedRollout waits for the rollout of a write whose answer is sent again, since the client did not get the first one.
func (c *call) awaitReplayedRollout(token string, index uint64) {
	c.setPlanHeader(token)
	if token == "" || c.wait <= 0 || c.endpoint.after != nil {
		return
	}
	at, err := c.scope(c.srv.cfg.Store.Local())
	if err != nil || at.org == nil {
		return
	}
	if c.rollout, err = orchestrate.ParseRollout(at.org.ID, token); err == nil {
		c.awaitRollout(index)
	}
}
