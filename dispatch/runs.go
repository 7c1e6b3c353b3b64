package dispatch

import (
	"context"
	"errors"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	// collectTTL is how long an inventory request stays valid. It is short, so that a queued request expires soon after
	// its run is canceled.
	collectTTL = 2 * time.Minute
	// runsPerAgent is how many runs an agent is asked for at a time. Its queue is short and must have room for orders.
	runsPerAgent = 8
	// requestsPerRound is how many requests an organization sends before the next one is served.
	requestsPerRound = 2000
)

// runSender sends the requests of inventory runs. Each online host is asked until its response is recorded. The retry
// state is not stored, so a new leader asks all of them again.
type runSender struct {
	d        *Dispatcher
	runs     []inventory.Run // keeps their lists of hosts decoded
	attempts map[runAgent]attempt
}

type runAgent struct{ run, agent string }

// runRequest is a request that is due.
type runRequest struct {
	run   *model.RunRow
	agent *model.Agent
	again bool
}

// runInventory sends the requests of inventory runs until ctx ends. It wakes up when a run starts, and periodically
// while any run is open, to retry the hosts that have not responded.
func (d *Dispatcher) runInventory(ctx context.Context) error {
	s := runSender{d: d}
	for ctx.Err() == nil {
		view := d.cfg.Store.Local()
		ws := state.NewWatchSet()
		pause := time.Hour
		if state.Any[model.RunRow](view.Watched(ws), model.OpenRuns) {
			pause = d.cfg.MinBackoff / 2
		}

		start := time.Now()
		due, more := s.findDue(view)
		pause = max(pause, pauseFactor*time.Since(start))
		s.send(ctx, view, due)
		if !more {
			ws.WaitAtMost(ctx, pause)
		}
	}

	return nil
}

// findDue returns the inventory requests to send now, oldest run first, and advances their retry times. A run asks many
// hosts to report the result of one inventory command, and each host is asked until its response is recorded. Each
// agent is asked for at most runsPerAgent runs at a time, and each organization gets at most requestsPerRound requests
// per call. more is true if that limit held requests back.
//
// The retry state of offline agents is dropped, so they are asked as soon as they return.
func (s *runSender) findDue(view *state.View) (due []runRequest, more bool) {
	rows := state.List[model.RunRow](view, model.OpenRuns)
	slices.SortFunc(rows, inventory.NewestFirst)
	var runs []inventory.Run
	attempts := map[runAgent]attempt{}
	runsOfAgent := map[string]int{}
	requestsOfOrg := map[string]int{}
	now := time.Now()
	for _, row := range slices.Backward(rows) {
		if lookup.Suspended(view, row.OrgID) {
			continue
		}

		run, err := inventory.LoadRun(view, row)
		if err != nil { // the organization is being deleted
			continue
		}

		runs = append(runs, run)
		for _, hostID := range run.Waiting() {
			agent := s.agentToAsk(view, row, hostID)
			if agent == nil || runsOfAgent[agent.ID] == runsPerAgent {
				continue
			}

			runsOfAgent[agent.ID]++
			retry := s.attempts[runAgent{row.ID, agent.ID}]
			switch {
			case now.Before(retry.next):
				// The previous request may still be answered.
			case requestsOfOrg[row.OrgID] == requestsPerRound:
				more = true
			default:
				requestsOfOrg[row.OrgID]++
				due = append(due, runRequest{run: row, agent: agent, again: retry.wait > 0})
				retry.wait = min(2*max(retry.wait, s.d.cfg.MinBackoff), s.d.cfg.MaxBackoff)
				retry.next = now.Add(retry.wait)
			}

			attempts[runAgent{row.ID, agent.ID}] = retry
		}
	}

	// Nothing reads s.runs. Holding the runs keeps their decoded host lists cached until the next call.
	s.runs = runs
	s.attempts = attempts
	return due, more
}

// agentToAsk returns the agent of a host if it can be sent the request of an inventory run now, and nil otherwise. The
// run keeps waiting for an agent that is offline. If the host has no agent, or two machines run copies of its agent,
// agentToAsk also queues a refusal as the host's response, so that the run does not wait for it.
func (s *runSender) agentToAsk(view *state.View, run *model.RunRow, hostID string) *model.Agent {
	reason := "the host no longer has an agent"
	if a, ok := state.Find[model.Agent](view, model.AgentOfHost(hostID)); ok {
		p, ok := state.Get[model.Presence](view, a.ID)
		if !ok || !p.Up {
			return nil
		}

		if !p.Copied {
			return a
		}

		reason = agents.Problem(view, hostID)
	}

	s.d.answers.add(run.OrgID, inventory.Answer{
		HostID:  hostID,
		RunID:   run.ID,
		Command: run.Command,
		Refused: true,
		Error:   reason,
	})

	return nil
}

// send publishes inventory requests, up to maxPublishing at a time, and waits until all have been attempted. It logs
// only one of the failures, because findDue returns unanswered requests again later.
func (s *runSender) send(ctx context.Context, view *state.View, due []runRequest) {
	var group errgroup.Group
	requests := make(chan runRequest)
	for range min(maxPublishing, len(due)) {
		group.Go(func() (failed error) {
			// Keep going after a failure. The other requests are for other agents.
			for r := range requests {
				if err := view.Guard().Try(func() error { return s.sendRequest(ctx, view, r) }); err != nil {
					failed = err
				}
			}

			return failed
		})
	}

	for _, r := range due {
		requests <- r
	}

	close(requests)
	if err := group.Wait(); err != nil {
		s.d.log.Debug("inventory requests not published yet", "error", err)
	}
}

func (s *runSender) sendRequest(ctx context.Context, view *state.View, r runRequest) error {
	body, err := s.d.encodeCollect(view, r.agent, r.run.ID, r.run.Command)
	if err != nil {
		return err
	}

	return s.d.sendToAgent(ctx, r.agent.ID, body, r.again)
}

// encodeCollect returns the encrypted request for a command.
func (d *Dispatcher) encodeCollect(view *state.View, a *model.Agent, runID, command string) ([]byte, error) {
	// Issued must be a committed time, because the agent adopts it and never sets its time back.
	now := view.WithTime(time.Now()).Now()
	c := wire.Collect{Run: runID, Command: command, Epoch: view.Epoch(), Issued: view.Now(), Expires: now.Add(collectTTL)}
	if doc, ok := inventory.Get(view, a.HostID, command); ok {
		c.Known = doc.Latest.Digest
	}

	return d.seal(view, a, wire.KindCollect, c)
}

// runCleanup does periodic housekeeping until ctx ends. Every minute it deletes old inventory runs and the encryption
// keys that agents no longer use. Every ten minutes it marks outdated package indexes, and every hour it deletes old
// versions of inventory documents. Failures are logged, and the work is done in a later round.
func (d *Dispatcher) runCleanup(ctx context.Context) error {
	var lastCleaned state.Position
	for minute := 0; ; minute++ {
		if !sleep.For(ctx, time.Minute) {
			return nil
		}

		if err := d.cleanUp(ctx, minute, &lastCleaned); err != nil && ctx.Err() == nil {
			d.log.Warn("old runs, documents or keys were not deleted; trying again later", "error", err)
		}
	}
}

// cleanUp does the work that is due in this minute of runCleanup, and advances lastCleaned.
func (d *Dispatcher) cleanUp(ctx context.Context, minute int, lastCleaned *state.Position) error {
	view := d.cfg.Store.Local().WithTime(time.Now())
	err := errors.Join(inventory.CleanRuns(ctx, d.cfg.Store, view, *lastCleaned),
		agents.DeleteOldSealingKeys(ctx, d.cfg.Store, view))
	if err != nil {
		return err
	}

	// The next call skips the organizations whose runs have not changed after this point.
	*lastCleaned = view.Position()
	if minute%10 == 0 {
		if err := inventory.MarkOldUpdates(ctx, d.cfg.Store, view); err != nil {
			return err
		}
	}

	if minute%60 == 0 {
		return inventory.CleanVersions(ctx, d.cfg.Store, view, d.cfg.Documents)
	}

	return nil
}
