package dispatch

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of what is reported about executions.
const (
	reportsPerCommit = 120
	waitingOutput    = 32 << 20 // bytes of an organization that are not committed yet
	maxToken         = 64
)

// report is a claim, an outcome or a missed deadline of an execution.
type report struct {
	agentID, id string
	claim       *wire.Claim
	outcome     *agents.ExecutionOutcome
}

func (r report) key() reportKey { return reportKey{r.id, r.claim != nil, r.outcome != nil} }

type reportKey struct {
	id             string
	claim, outcome bool
}

func (r report) size() int {
	if r.outcome == nil {
		return 0
	}

	return len(r.outcome.Output)
}

// reportQueues holds reports until they are committed, many at once. Organizations take turns.
type reportQueues struct {
	wake chan struct{}

	mu      sync.Mutex
	reports map[string][]report // by organization
	bytes   map[string]int      // by organization
	queued  map[reportKey]bool
}

func newReportQueues() *reportQueues {
	return &reportQueues{
		wake:    make(chan struct{}, 1),
		reports: map[string][]report{},
		bytes:   map[string]int{},
		queued:  map[reportKey]bool{},
	}
}

// add queues a report, unless it is a duplicate or too much waits. Every report is repeated until it is recorded.
func (q *reportQueues) add(orgID string, r report) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.queued[r.key()] || q.bytes[orgID]+r.size() > waitingOutput {
		return
	}

	q.queued[r.key()] = true
	q.reports[orgID] = append(q.reports[orgID], r)
	q.bytes[orgID] = q.bytes[orgID] + r.size()
	select {
	case q.wake <- struct{}{}:
	default:
	}
}

// take removes and returns the next reports of each organization.
func (q *reportQueues) take() map[string][]report {
	q.mu.Lock()
	defer q.mu.Unlock()

	taken := map[string][]report{}
	for orgID, all := range q.reports {
		n := 0
		size := 0
		for ; n < min(len(all), reportsPerCommit) && size < bytesPerCommit; n++ {
			size += all[n].size()
			delete(q.queued, all[n].key())
		}

		taken[orgID] = all[:n]
		q.reports[orgID] = slices.Clone(all[n:])
		q.bytes[orgID] = q.bytes[orgID] - size
		if n == len(all) {
			delete(q.reports, orgID)
			delete(q.bytes, orgID)
		}
	}

	return taken
}

// runReports commits the queued reports.
func (d *Dispatcher) runReports(ctx context.Context) error {
	for ctx.Err() == nil {
		taken := d.reports.take()
		for orgID, reports := range taken {
			d.recordReports(ctx, orgID, reports)
		}

		if len(taken) == 0 {
			select {
			case <-ctx.Done():
			case <-d.reports.wake:
			}
		}
	}

	return nil
}

// recordReports commits reports, and then answers the claims among them. If the commit is refused, it commits each
// half.
func (d *Dispatcher) recordReports(ctx context.Context, orgID string, reports []report) {
	view := d.cfg.Store.Local()
	room := orchestrate.Room(view, orgID)
	granted := make([]*model.ExecutionRow, len(reports))
	err := d.cfg.Store.Update(ctx, func(tx *state.Tx) (err error) {
		var outcomes []agents.ExecutionOutcome
		for _, r := range reports {
			if r.outcome != nil {
				outcomes = append(outcomes, *r.outcome)
			}
		}

		err = agents.RecordOutcomes(tx, outcomes, room)
		for i, r := range reports {
			switch {
			case err != nil || r.outcome != nil:
			case r.claim != nil:
				granted[i], err = agents.ClaimExecution(tx, r.agentID, r.id, r.claim.Token)
			default:
				err = agents.EndOverdue(tx, r.agentID, r.id)
			}
		}

		return err
	})

	switch {
	case err == nil:
		for i, r := range reports {
			if r.claim != nil {
				d.answerClaim(ctx, sender{orgID, r.agentID}, *r.claim, granted[i])
			}
		}
	case affectsAllHosts(ctx, err):
		d.log.Debug("reports about executions not recorded yet", "error", err)
	case len(reports) == 1:
		d.log.Log(ctx, d.levelFor(reports[0].agentID), "a report about an execution cannot be recorded",
			"agent", reports[0].agentID, "error", err)
	default:
		d.recordReports(ctx, orgID, reports[:len(reports)/2])
		d.recordReports(ctx, orgID, reports[len(reports)/2:])
	}
}

// answerClaim sends the grant for an execution, or a denial if that is nil.
func (d *Dispatcher) answerClaim(ctx context.Context, to sender, c wire.Claim, e *model.ExecutionRow) {
	d.sendLater(ctx, to, wire.KindGrant, false, func(r state.Reader) (any, bool) {
		g := wire.Grant{Claim: c, Denied: e == nil}
		found := true
		if e != nil && e.Content != "" {
			g.Content, found = state.Content(r, e.OrgID, e.Content)
		}

		return g, found
	})
}

// sendLater sends a message to an agent in the background, unless body returns false. The message may be lost.
func (d *Dispatcher) sendLater(
	ctx context.Context, to sender, kind wire.Kind, spread bool, body func(state.Reader) (any, bool),
) {
	d.work.add(ctx, to, to.id, 0, func(done func()) {
		defer done()

		view := d.cfg.Store.Local()
		message, ok := body(view)
		if !ok {
			return
		}

		data, err := sealFor(view, to.id, kind, message)
		if err == nil {
			err = d.sendToAgent(ctx, to.id, data, spread)
		}

		if err != nil {
			d.log.Debug("a message was not published yet", "kind", kind, "agent", to.id, "error", err)
		}
	})
}

// runOffers offers the open executions to their agents until they are done, and reports those that are overdue.
func (d *Dispatcher) runOffers(ctx context.Context) error {
	attempts := map[string]attempt{} // by id
	for ctx.Err() == nil {
		ws := state.NewWatchSet()
		start := time.Now()
		var next time.Time
		attempts, next = d.offerDue(ctx, d.cfg.Store.Local().Watched(ws), attempts)
		elapsed := time.Since(start)
		wait, cancel := context.WithDeadline(ctx, next)
		_ = ws.Wait(wait) // the deadline is the next round
		cancel()
		sleep(ctx, min(pauseFactor*elapsed, maxPause/10))
	}

	return nil
}

// offerDue sends the offers that are due. It returns the new attempts, and when to call it again. It forgets the
// attempts of agents that are offline, so that they get their offers as soon as they return.
func (d *Dispatcher) offerDue(
	ctx context.Context, view *state.View, before map[string]attempt,
) (map[string]attempt, time.Time) {
	clock := time.Now()
	attempts := map[string]attempt{}
	rollouts := map[string]bool{}
	now := view.WithTime(clock).Now()
	next := clock.Add(time.Hour)
	open := state.List[model.ExecutionRow](view, model.OpenExecutions)
	slices.SortStableFunc(open, func(a, b *model.ExecutionRow) int { return a.Created.Compare(b.Created) })
	for _, e := range open {
		rollouts[e.Rollout] = true
		next = clock.Add(d.cfg.MinBackoff / 2)
		if agents.Overdue(view, e, now) != "" {
			d.reports.add(e.OrgID, report{agentID: e.AgentID, id: e.ID})
			continue
		}

		if p, known := state.Get[model.Presence](view, e.AgentID); (known && !p.Up) || agents.Halted(view, e) {
			continue
		}

		at := before[e.ID]
		kill := agents.Killed(view, e)
		if !clock.Before(at.next) || kill != at.cancel {
			d.sendLater(ctx, sender{e.OrgID, e.AgentID}, wire.KindExecution, at.wait > 0, func(r state.Reader) (any, bool) {
				payload, ok := state.Content(r, e.OrgID, e.PayloadDigest)
				return wire.Execution{ID: e.ID, Kind: e.Kind, Payload: payload, Limit: e.Limit, Kill: kill}, ok
			})

			at.wait = min(2*max(at.wait, d.cfg.MinBackoff), d.cfg.Heartbeat)
			at.cancel = kill
			at.next = clock.Add(at.wait)
		}

		attempts[e.ID] = at
	}

	d.live.keep(rollouts)
	return attempts, next
}

// onExecution handles a message about an execution. It is acknowledged before the commit: the offer is repeated until
// the outcome is in the state, and the agent then repeats its message.
func (d *Dispatcher) onExecution(ctx context.Context, l *link, kind wire.Kind, data []byte) error {
	var (
		claim   wire.Claim
		lines   wire.Lines
		outcome wire.ExecutionResult
	)
	a, err := d.openAgentMessage(data, kind, map[wire.Kind]any{
		wire.KindClaim:           &claim,
		wire.KindLines:           &lines,
		wire.KindExecutionResult: &outcome,
	}[kind])
	if err != nil {
		return err
	}

	if d.presence.markSeen(a.ID, l.name, wire.Presence{}, time.Now()) {
		d.wakeOutbox(a.ID)
	}

	// Only one is set.
	view := d.cfg.Store.Local()
	id := claim.ID + lines.ID + outcome.ID
	e, open := state.Find[model.ExecutionRow](view, model.OpenExecution(a.ID, id))
	switch {
	case kind == wire.KindClaim && (claim.Token == "" || len(claim.Token) > maxToken || len(id) > maxToken):
		return fmt.Errorf("claim of agent %s: invalid id or token", a.ID)
	case kind == wire.KindClaim && !open:
		d.answerClaim(ctx, sender{a.OrgID, a.ID}, claim, nil)
	case kind == wire.KindClaim:
		d.reports.add(a.OrgID, report{agentID: a.ID, id: id, claim: &claim})
	case !open:
	case kind == wire.KindLines:
		d.live.add(e, agents.CleanOutput(view, a.HostID, lines.Text))
	default:
		d.reports.add(a.OrgID, report{
			agentID: a.ID,
			id:      id,
			outcome: &agents.ExecutionOutcome{
				AgentID:    a.ID,
				ID:         id,
				Killed:     outcome.Killed,
				ExitStatus: outcome.ExitStatus,
				Failure:    agents.CleanFailure(view, a.HostID, outcome.Failure),
				Output:     agents.CleanOutput(view, a.HostID, outcome.Output),
			},
		})
	}

	return nil
}
