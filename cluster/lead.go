package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/fsm"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/sleep"
)

// Duty is a background task that runs only on the leader. It starts once the leader has opened its term, and must
// return promptly when ctx ends, because the node can't lead again until it does. A duty that fails is restarted after
// a pause. A duty that returns nil doesn't run again in this term.
type Duty func(ctx context.Context, lead *Lead) error

// NamedDuty is a duty with its name for the log.
type NamedDuty struct {
	Name string
	Run  Duty
}

// Lead is the handle through which duties read and write during one term of leadership.
type Lead struct {
	Term  uint64
	Epoch uint64
	node  *Node
}

// Update is like Node.Update within this leadership. Once the leadership is over, it returns state.ErrFenced:
// either nothing was written, or the next leader sees the write in the state. The commit is never forwarded to
// another leader.
func (l *Lead) Update(ctx context.Context, fn func(tx *state.Tx) error) error {
	limited, cancel := l.node.deadline(ctx)
	defer cancel()

	return state.Run(limited, l.node.store, (*leadProposer)(l), state.TxOptions{Term: l.Term}, func(tx *state.Tx) error {
		// Templates stop when the duty ends, because the node can't lead again until then.
		tx.SetAdmission(func(string) (context.Context, error) { return ctx, nil })
		return fn(tx)
	})
}

// View returns a linearizable view, or state.ErrFenced once this leadership is over.
func (l *Lead) View(ctx context.Context) (*state.View, error) {
	ctx, cancel := l.node.deadline(ctx)
	defer cancel()

	now, err := (*leadProposer)(l).Current(ctx, 0)
	if err != nil {
		return nil, err
	}

	return l.node.store.View().WithTime(now), nil
}

// leadProposer implements state.Proposer for a leadership.
type leadProposer Lead

var _ state.Proposer = (*leadProposer)(nil)

func (p *leadProposer) isOver() bool { return p.node.leading.Load() != (*Lead)(p) }

// Now returns this node's time, which is the leader's.
func (p *leadProposer) Now() time.Time { return p.node.now() }

// Current waits until the leader's own state is current.
func (p *leadProposer) Current(ctx context.Context, index uint64) (time.Time, error) {
	for !p.isOver() {
		cur, err := p.node.reads.do(ctx)
		if p.isOver() {
			break
		}

		if err == nil {
			if err := p.node.store.WaitIndex(ctx, max(cur.index, index)); err != nil {
				return time.Time{}, p.node.timeoutError(err, false)
			}

			return time.Unix(0, cur.nanos).UTC(), nil
		}

		if e := p.node.backOff(ctx, err); e != nil {
			return time.Time{}, p.node.timeoutError(e, false)
		}
	}

	return time.Time{}, state.ErrFenced
}

// Propose appends the commit to the log in this term, or not at all.
func (p *leadProposer) Propose(ctx context.Context, c *state.Commit) (state.Result, error) {
	return p.node.proposeWithRetry(ctx, c, p.node.commits.submit, p.isOver)
}

// watchLeadership starts and stops leaderships as raft reports them, until ctx ends. It also runs restores and starts
// epochs, with the leadership stopped, so that no duty sees the state being replaced.
func (n *Node) watchLeadership(ctx context.Context) {
	stop := func() {}
	defer func() { stop() }()

	ticks := time.Tick(healthInterval)
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticks:
			// Raft reports a lost leadership from its main goroutine, which may hang in a write to the disk. The duties must
			// stop anyway, or they would keep taking the agents' messages away from the new leader.
			if n.IsLeader() && n.raft.State() != raft.Leader {
				stop()
				stop = func() {}
			}

		case leads := <-n.leaderCh: // may be late, so openTerm checks raft's state again
			stop()
			stop = func() {}
			if leads {
				stop = n.startLeading(ctx)
			}
		case q := <-n.restores:
			stop()
			q.done <- n.runRestore(q)
			stop = func() {}
			if n.raft.State() == raft.Leader { // if this is a new term, raft reports it as well
				stop = n.startLeading(ctx)
			}
		case request := <-n.epochRequests:
			if n.leading.Load() != request.lead {
				continue
			}

			stop()
			n.startEpoch(request.after)
			stop = n.startLeading(ctx) // ends by itself if this node no longer leads
		}
	}
}

// startLeading starts a leadership. stop ends it and waits for its duties.
func (n *Node) startLeading(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var wg sync.WaitGroup
	wg.Go(func() {
		lead := n.openTermWithRetry(ctx, n.openTerm)
		if lead == nil {
			return
		}

		n.log.Info("this node leads", "term", lead.Term, "epoch", lead.Epoch)
		n.runDuties(ctx, lead)
	})

	return func() {
		if n.leading.Swap(nil) != nil {
			n.log.Info("this node no longer leads")
		}

		cancel()
		n.dutiesEnding.Store(new(time.Now()))
		wg.Wait()
		n.dutiesEnding.Store(nil)
		n.leading.Store(nil) // in case it was opened meanwhile
	}
}

// hungDutyFactor is how long a duty may take to end, as a multiple of Timing.Progress.
const hungDutyFactor = 5

// checkDutiesEnded returns Unavailable if a duty of an earlier leadership hangs. The node could then win an election,
// but would never open its term.
func (n *Node) checkDutiesEnded() error {
	since := n.dutiesEnding.Load()
	if since == nil || time.Since(*since) < hungDutyFactor*n.cfg.Timing.Progress {
		return nil
	}

	return model.Errorf(model.Unavailable, "this node cannot lead again, because a task of its last leadership has not "+
		"ended after %s: restart the node", time.Since(*since).Round(time.Second))
}

// Retries of opening a term.
const (
	openPause = 20 * time.Millisecond // after the first failure; doubled each time
	openTries = 8                     // failures after which the leadership is transferred
)

// openTermWithRetry calls open until it succeeds, with exponential backoff, and returns the new leadership. It returns
// nil if this node loses raft's leadership or stops first.
//
// Opening a term commits its first entry, after which the leader may serve requests; see openTerm.
func (n *Node) openTermWithRetry(ctx context.Context, open func(context.Context) (*Lead, error)) *Lead {
	pause := openPause
	for try := 1; ; try++ {
		lead, err := open(ctx)
		switch {
		case err == nil:
			return lead
		case n.raft.State() != raft.Leader || ctx.Err() != nil || n.Err() != nil:
			n.log.Info("leadership was lost before its term was open", "error", err)
			return nil
		}

		n.log.Warn("the term could not be opened; retrying", "try", try, "error", err)

		// A leader that can't open its term serves nobody, so let another voter try.
		if try%openTries == 0 {
			n.tryHandOver(ctx, "its term cannot be opened")
		}

		select {
		case <-ctx.Done():
			return nil
		case <-n.raftStopped:
			return nil
		case <-time.After(pause):
		}

		pause = min(2*pause, time.Second)
	}
}

// openTerm turns raft's leadership into a Lead, after which this node serves reads and writes. It commits an entry that
// opens the term. Once that entry is applied, so is every write that an earlier leader acknowledged, and the state
// machine refuses commits from earlier leaders' duties. It returns an error if the term ends in the meantime.
func (n *Node) openTerm(ctx context.Context) (*Lead, error) {
	term := n.raft.CurrentTerm()
	if err := n.command(fsm.Entry{Kind: fsm.KindOpenTerm, Term: term, Node: n.cfg.Name}); err != nil {
		return nil, fmt.Errorf("opening term %d: %w", term, err)
	}

	// An epoch is numbered by its start time. The first leader of a new cluster starts the first one.
	if n.store.Epoch() == 0 {
		if err := n.command(fsm.Entry{Kind: fsm.KindEpoch, Epoch: uint64(n.cfg.Now().UnixMilli())}); err != nil {
			return nil, fmt.Errorf("starting the first epoch: %w", err)
		}
	}

	// Continue from the last leader's time, in case it was ahead of this node's.
	n.clock().set(n.leaderNow().UnixNano())
	lead := &Lead{Term: term, Epoch: n.store.Epoch(), node: n}
	if n.raft.State() != raft.Leader || n.raft.CurrentTerm() != term || ctx.Err() != nil {
		return nil, fmt.Errorf("term %d is over", term)
	}

	// This is what makes the node serve requests as the leader.
	n.leading.Store(lead)
	if ctx.Err() != nil { // the term may have ended since the last check
		n.leading.Store(nil)
		return nil, fmt.Errorf("term %d is over", term)
	}

	return lead, nil
}

// command appends an entry that is not a commit to the log and waits until it is applied.
func (n *Node) command(e fsm.Entry) error {
	e.Time = n.leaderNow()
	f := n.raft.Apply(e.Encode(nil), 0)
	if err := n.waitForRaft(f.Error); err != nil {
		return err
	}

	res, err := resultOf(f.Response())
	if err != nil {
		return err
	}

	if res.Outcome != state.Applied {
		return fmt.Errorf("the state machine refused: %v", res.Outcome)
	}

	return nil
}

// waitForRaft returns the result of wait, which is usually the Error method of a raft future. It returns
// raft.ErrRaftShutdown once raft has stopped, because raft leaves some futures unresolved then.
func (n *Node) waitForRaft(wait func() error) error {
	done := make(chan error, 1)
	go func() { done <- wait() }()
	select {
	case err := <-done:
		return err
	case <-n.raftStopped:
		return raft.ErrRaftShutdown
	}
}

// runDuties runs the cluster's own duties and the configured ones, until ctx ends. Duties that use encrypted rows wait
// until this node has the cluster keys, and the configured duties also wait until the cluster has formed.
func (n *Node) runDuties(ctx context.Context, lead *Lead) {
	var wg sync.WaitGroup
	start := func(duties ...NamedDuty) {
		for _, d := range duties {
			wg.Go(func() { n.runDuty(ctx, lead, d) })
		}
	}

	rotator := n.KeyRotator()
	start(NamedDuty{"members", n.reconcile}, NamedDuty{"autopilot", n.runAutopilot},
		NamedDuty{"cluster keys", rotator.rotateKeys}, NamedDuty{"sealing", rotator.sealRows},
		NamedDuty{"links", n.watchOwnLinks}, NamedDuty{"bandwidth", n.watchBandwidth},
		NamedDuty{"disk speed", n.watchDiskSpeed})
	if n.waitForKeys(ctx) {
		n.runDuty(ctx, lead, NamedDuty{"secrets", n.storeSecrets}) // the other duties need the cluster's identity
		start(NamedDuty{"gossip keys", rotator.rotateGossipKeys}, NamedDuty{"authorities", rotator.rotateAuthorities},
			NamedDuty{"contents", n.collectContents})
		if n.waitFormed(ctx) {
			start(n.cfg.Duties...)
		}
	}

	wg.Wait()
}

// runDuty runs d until it succeeds or ctx ends, and restarts it a second after each failure. The delay grows while
// it keeps panicking.
func (n *Node) runDuty(ctx context.Context, lead *Lead, d NamedDuty) {
	var delay time.Duration
	for ctx.Err() == nil {
		err := n.cfg.Guard.Try(func() error { return d.runOnce(ctx, lead) })
		if err == nil || ctx.Err() != nil {
			return
		}

		if errors.Is(err, state.ErrFenced) {
			n.log.Debug("a duty was fenced", "duty", d.Name)
		} else {
			n.log.Error("a duty failed; restarting it", "duty", d.Name, "error", err)
		}

		if panics.Is(err) {
			delay = panics.NextDelay(delay)
		} else {
			delay = time.Second
		}

		sleep.For(ctx, delay)
	}
}

// runOnce runs the duty once. It turns the panic caused by an unreadable row into an error, so that a damaged node can
// shut down cleanly.
func (d NamedDuty) runOnce(ctx context.Context, lead *Lead) (err error) {
	defer state.CatchUnreadable(&err)

	return d.Run(ctx, lead)
}

// TransferLeadership makes the voter with that name the leader, or any other voter if to is "". It works on any
// node.
func (n *Node) TransferLeadership(ctx context.Context, to string) error {
	ctx, cancel := n.deadline(ctx)
	defer cancel()
	_, err := n.callLeaderWithRetry(ctx, opTransfer, []byte(to))
	return err
}

// tryHandOver transfers the leadership to any other voter, if there is one. It logs a failure with the reason
// for the transfer.
func (n *Node) tryHandOver(ctx context.Context, reason string) {
	if len(n.otherVoters()) == 0 {
		return
	}

	if err := n.handOver(ctx, ""); err != nil {
		n.log.Warn("leadership could not be transferred, although "+reason, "error", err)
	}
}

// handOverElections is the number of election timeouts for which a leadership transfer is retried. Raft itself waits
// for only one, in which a busy machine may not even have stored its vote.
const handOverElections = 15

// handOver transfers this node's leadership to the voter named successor, or to the best candidate if successor is "".
// It returns a NotFound error if there is no such voter. It retries for handOverElections election timeouts and then
// returns a Conflict error. If this node has already lost its leadership and a specific successor was requested, it
// returns errNotLeading, so that the caller asks the new leader.
func (n *Node) handOver(ctx context.Context, successor string) error {
	if successor != "" && !n.isVoter(successor) {
		return model.Errorf(model.NotFound, "%s is not a voter of this cluster", successor)
	}

	if successor == n.cfg.Name {
		return nil
	}

	deadline := time.Now().Add(handOverElections * n.cfg.Timing.Heartbeat)
	for {
		err := n.handOverOnce(ctx, successor)
		alreadyLost := errors.Is(err, raft.ErrNotLeader)
		_, isFinal := errors.AsType[*model.Error](err)
		switch {
		case alreadyLost && successor == "":
			return nil // any successor will do
		case alreadyLost:
			return errNotLeading
		case err == nil || isFinal:
			return err
		case time.Now().After(deadline) || ctx.Err() != nil:
			return &model.Error{
				Code:     model.Conflict,
				Err:      err,
				Messages: []string{"leadership could not be transferred: " + err.Error()},
			}
		}

		// The failed attempt may still have started an election. Give it time to finish.
		select {
		case <-ctx.Done():
		case <-n.raftStopped:
		case <-time.After(n.cfg.Timing.Heartbeat):
		}
	}
}

// handOverOnce makes one attempt to transfer the leadership to the voter named successor, or to the best candidate if
// successor is "". It returns nil once this node has stepped down, and raft.ErrNotLeader if it wasn't the leader to
// begin with.
//
// It doesn't use raft's LeadershipTransfer, because after an abandoned transfer to a dead or slow node, the next
// transfer can hang and block all writes.
func (n *Node) handOverOnce(ctx context.Context, successor string) error {
	if n.raft.State() != raft.Leader {
		return raft.ErrNotLeader
	}

	candidates, problems := n.askVoters(ctx, func(voter string) bool { return successor == "" || voter == successor })
	if len(candidates) == 0 {
		return errors.New(cmp.Or(strings.Join(problems, ", "), "there is no other voter"))
	}

	ctx, cancel := context.WithTimeout(ctx, 4*n.cfg.Timing.Heartbeat)
	defer cancel()

	// The successor wins the election only if it has the whole log, so the log must stop growing.
	resume, err := n.commits.pause(ctx)
	if err != nil {
		return fmt.Errorf("waiting for the writes in progress: %w", err)
	}

	defer resume()

	requested, err := n.yieldTo(ctx, candidates[0])
	if err != nil {
		return err
	}

	// Wait for the election to end, because the caller may be about to stop this node. The successor may need its vote,
	// and the others could take the stop for a crash of their leader and start a second election.
	for requested && !n.HasLeader() && sleep.For(ctx, 5*time.Millisecond) {
	}

	return nil
}

// yieldTo waits until successor has the whole log, asks it to start an election, and waits until this node is no longer
// the leader. requested is false if this node lost its leadership before it sent the request.
func (n *Node) yieldTo(ctx context.Context, successor info) (requested bool, err error) {
	var response chan error // nil, and so never ready, until the request is sent
	for n.raft.State() == raft.Leader {
		switch {
		case response != nil: // the election is under way
		case successor.LastIndex >= n.raft.LastIndex():
			response = make(chan error, 1)
			go func() {
				response <- n.transport.StartElection(successor.serverID(), raft.ServerAddress(successor.ClusterAddr))
			}()
		default:
			// The successor is still behind, so poll its log position.
			if successor, err = n.fetchInfo(ctx, successor.ClusterAddr); err != nil {
				return false, err
			}
		}

		select {
		case err := <-response:
			if err != nil {
				return false, err
			}
		case <-ctx.Done():
			return false, fmt.Errorf("%s did not take over in time", successor.Name)
		case <-time.After(5 * time.Millisecond):
		}
	}

	return response != nil, nil
}
