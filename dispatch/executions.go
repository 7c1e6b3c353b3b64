package dispatch

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// Limits of what is reported about executions.
const (
	reportsPerCommit = 120
	maxWaitingOutput = 32 << 20 // bytes of an organization that are not committed yet
	maxToken         = 64
)

// report is an update to an execution that is waiting to be committed. The report is a claim (the agent asks to start),
// an outcome, or, if both are nil, a missed deadline.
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

// reportQueues holds reports until they are committed in batches. Each round takes one batch from every organization.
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

// add queues a report. It drops duplicates, and reports beyond the organization's limit of waiting output. That is
// safe, because every report is repeated until it is recorded.
func (q *reportQueues) add(orgID string, r report) {
	q.mu.Lock()
	defer q.mu.Unlock()

	if q.queued[r.key()] || q.bytes[orgID]+r.size() > maxWaitingOutput {
		return
	}

	q.queued[r.key()] = true
	q.reports[orgID] = append(q.reports[orgID], r)
	q.bytes[orgID] += r.size()
	sleep.Wake(q.wake)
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
		q.bytes[orgID] -= size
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
			d.guard().Run(func() { d.recordReports(ctx, orgID, reports) })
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

// recordReports commits a batch of reports about executions, which are commands that must run at most once. A report is
// an outcome, a missed deadline, or a claim, with which an agent asks to start. recordReports then tells the agents
// whether their claims were granted. A grant must be committed before it is sent, or the next leader could grant the
// same execution again.
//
// If the commit is refused, the batch is split in half recursively, so that one bad report does not block the others.
// Reports that are not recorded are dropped here and arrive again later.
func (d *Dispatcher) recordReports(ctx context.Context, orgID string, reports []report) {
	// room is what is left of the organization's storage quota.
	room := orchestrate.RemainingBytes(d.cfg.Store.Local(), orgID)
	var outcomes []agents.ExecutionOutcome
	for _, r := range reports {
		if r.outcome != nil {
			outcomes = append(outcomes, *r.outcome)
		}
	}

	var granted []*model.ExecutionRow
	err := d.cfg.Store.Update(ctx, func(tx *state.Tx) (err error) {
		// The transaction may run several times, so each run gets its own copy.
		if err := agents.RecordOutcomes(tx, slices.Clone(outcomes), room); err != nil {
			return err
		}

		granted, err = recordClaimsAndDeadlines(tx, reports)
		return err
	})

	switch {
	case err == nil:
		for i, r := range reports {
			if r.claim != nil {
				d.answerClaim(ctx, sender{orgID, r.agentID}, *r.claim, granted[i])
			}
		}

	// There is no leader, or the outcome is unknown, so splitting would not help.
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

// recordClaimsAndDeadlines writes the reports that are not outcomes. granted[i] is the execution that reports[i] has
// claimed successfully, or nil.
func recordClaimsAndDeadlines(tx *state.Tx, reports []report) (granted []*model.ExecutionRow, err error) {
	granted = make([]*model.ExecutionRow, len(reports))
	for i, r := range reports {
		switch {
		case r.outcome != nil:
			continue
		case r.claim != nil:
			granted[i], err = agents.ClaimExecution(tx, r.agentID, r.id, r.claim.Token)
		default:
			err = agents.EndOverdue(tx, r.agentID, r.id)
		}

		if err != nil {
			return nil, err
		}
	}

	return granted, nil
}

// answerClaim sends an agent the grant to start execution e, including its script. If e is nil, it sends a denial.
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

		if err := d.sealAndSend(ctx, view, to.id, kind, message, spread); err != nil {
			d.log.Debug("a message was not published yet", "kind", kind, "agent", to.id, "error", err)
		}
	})
}

func (d *Dispatcher) sealAndSend(
	ctx context.Context, r state.Reader, agentID string, kind wire.Kind, message any, spread bool,
) error {
	data, err := d.sealFor(r, agentID, kind, message)
	if err != nil {
		return err
	}

	return d.sendToAgent(ctx, agentID, data, spread)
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
		ws.WaitAtMost(ctx, time.Until(next))
		throttle(ctx, min(pauseFactor*elapsed, maxPause/10))
	}

	return nil
}

// offerDue offers each open execution to its agent if the retry time has come, oldest first. The offer is repeated
// until the outcome is recorded. offerDue also queues the end of executions that are overdue, and discards the live
// output of rollouts with no open execution.
//
// previous is the retry state from the last call, by execution id. offerDue returns the new retry state and the time of
// the next call. Offline agents are left out of that state, so they get their offers as soon as they return.
func (d *Dispatcher) offerDue(
	ctx context.Context, view *state.View, previous map[string]attempt,
) (map[string]attempt, time.Time) {
	now := time.Now()
	clusterNow := view.WithTime(now).Now()
	next := now.Add(time.Hour)
	attempts := map[string]attempt{}
	rollouts := map[string]bool{}

	open := state.List[model.ExecutionRow](view, model.OpenExecutions)
	slices.SortStableFunc(open, func(a, b *model.ExecutionRow) int { return a.Created.Compare(b.Created) })
	for _, exec := range open {
		rollouts[exec.Rollout] = true

		// While any execution is open, check often. Deadlines pass without a change of the state.
		next = now.Add(d.cfg.MinBackoff / 2)

		// A report with neither a claim nor an outcome records a missed deadline.
		if agents.OverdueReason(view, exec, clusterNow) != "" {
			d.reports.add(exec.OrgID, report{agentID: exec.AgentID, id: exec.ID})
			continue
		}

		// An execution is halted if its organization is suspended, or its rollout is paused or canceled.
		if isOffline(view, exec.AgentID) || agents.IsHalted(view, exec) {
			continue
		}

		// A request to kill the execution travels in the offer, and does not wait for the retry time.
		retry := previous[exec.ID]
		kill := agents.IsKilled(view, exec)
		if !now.Before(retry.next) || kill != retry.cancel {
			// A repeated offer goes to all brokers, in case the agent has moved.
			view.Guard().Visit("offer execution", exec.ID, func() { d.sendOffer(ctx, exec, kill, retry.wait > 0) })
			retry.wait = min(2*max(retry.wait, d.cfg.MinBackoff), d.cfg.Heartbeat)
			retry.cancel = kill
			retry.next = now.Add(retry.wait)
		}

		attempts[exec.ID] = retry
	}

	d.live.keep(rollouts)
	return attempts, next
}

// isOffline reports whether the state shows an agent as down.
func isOffline(r state.Reader, agentID string) bool {
	p, known := state.Get[model.Presence](r, agentID)
	return known && !p.Up
}

// sendOffer sends the offer of an execution in the background. See sendToAgent for spread.
func (d *Dispatcher) sendOffer(ctx context.Context, exec *model.ExecutionRow, kill, spread bool) {
	d.sendLater(ctx, sender{exec.OrgID, exec.AgentID}, wire.KindExecution, spread, func(r state.Reader) (any, bool) {
		payload, ok := state.Content(r, exec.OrgID, exec.PayloadDigest)
		return wire.Execution{ID: exec.ID, Kind: exec.Kind, Payload: payload, Limit: exec.Limit, Kill: kill}, ok
	})
}

// onClaim handles an agent's request to start an execution. A claim for an execution that is not open is denied
// immediately. Other claims are queued, and recordReports responds after the commit.
//
// The message is acknowledged before that commit. If the claim is lost, the offer is repeated and the agent claims
// again.
func (d *Dispatcher) onClaim(ctx context.Context, l *link, data []byte) error {
	var claim wire.Claim
	agent, err := d.openAgentMessage(data, wire.KindClaim, &claim)
	if err != nil {
		return err
	}

	d.noteActivity(l, agent.ID)
	if claim.Token == "" || len(claim.Token) > maxToken || len(claim.ID) > maxToken {
		return fmt.Errorf("claim of agent %s: invalid id or token", agent.ID)
	}

	if _, open := state.Find[model.ExecutionRow](d.cfg.Store.Local(), model.OpenExecution(agent.ID, claim.ID)); !open {
		d.answerClaim(ctx, sender{agent.OrgID, agent.ID}, claim, nil)
		return nil
	}

	d.reports.add(agent.OrgID, report{agentID: agent.ID, id: claim.ID, claim: &claim})
	return nil
}

// onOutput adds lines from a running execution to the live output, which is only kept in memory.
func (d *Dispatcher) onOutput(l *link, data []byte) error {
	var lines wire.Lines
	agent, err := d.openAgentMessage(data, wire.KindLines, &lines)
	if err != nil {
		return err
	}

	d.noteActivity(l, agent.ID)
	view := d.cfg.Store.Local()
	if exec, open := state.Find[model.ExecutionRow](view, model.OpenExecution(agent.ID, lines.ID)); open {
		d.live.add(exec, agents.CleanOutput(view, agent.HostID, lines.Text))
	}

	return nil
}

// onExecutionResult queues the outcome of an execution for the next batch commit, unless the execution has already
// ended. The message is acknowledged before that commit. That is safe, because the offer is repeated until the outcome
// is in the state, and the agent responds by sending the outcome again.
func (d *Dispatcher) onExecutionResult(l *link, data []byte) error {
	var result wire.ExecutionResult
	agent, err := d.openAgentMessage(data, wire.KindExecutionResult, &result)
	if err != nil {
		return err
	}

	d.noteActivity(l, agent.ID)
	view := d.cfg.Store.Local()
	if _, open := state.Find[model.ExecutionRow](view, model.OpenExecution(agent.ID, result.ID)); !open {
		return nil
	}

	// Mask known secrets before any text is stored. The dry run caches what the host's applications share.
	output, isTruncated := agents.CleanResult(state.DryRun(view, "").Untracked(), agent.HostID, result.Output)
	d.reports.add(agent.OrgID, report{
		agentID: agent.ID,
		id:      result.ID,
		outcome: &agents.ExecutionOutcome{
			AgentID:    agent.ID,
			ID:         result.ID,
			Killed:     result.Killed,
			ExitStatus: result.ExitStatus,
			Failure:    agents.CleanFailure(view, agent.HostID, result.Failure),
			Output:     output,
			Truncated:  isTruncated || result.Printed > wire.MaxOutput,
			Printed:    result.Printed,
		},
	})

	return nil
}
