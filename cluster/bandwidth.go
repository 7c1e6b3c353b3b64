package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/internal/sleep"
)

// A leader on a slow link keeps committing, but too slowly for its clients. Late commits don't show the cause, because
// busy disks and processors delay them too, and another leader would then be no better. So they only prompt a
// measurement, in which the nodes time a sample that touches neither the disk nor the log.
const (
	sampleBytes = 256 << 10
	// fasterFactor is how many times faster the links or disks of the other voters must be.
	fasterFactor = 4
	// slowMeasurements is how many measurements in a row must agree, so that a pause of a process is not enough.
	slowMeasurements = 2
	// maxMeasurementDelay limits the backoff between measurements, which themselves load the links.
	maxMeasurementDelay = 30 * time.Second
	// resignationMemory is how long a node that has resigned doesn't offer to take over.
	resignationMemory = 10 * time.Minute
)

var (
	errSampleLate = errors.New("the sample did not reach a majority in time")
	errUnfit      = fmt.Errorf("%w: this node should not lead", errNotDone)
)

// resignation records when this node last gave up its leadership because of its link.
type resignation struct{ at atomic.Pointer[time.Time] }

func (r *resignation) isWithin(period time.Duration) bool {
	at := r.at.Load()
	return at != nil && time.Since(*at) < period
}

// isResigning reports whether this node must leave the leadership to the others. It has the longest log, so it would
// otherwise be likely to win the election.
func (n *Node) isResigning() bool { return n.resigned.isWithin(n.cfg.Timing.Progress) }

// watchBandwidth is the duty that resigns if this node's link delays commits, and the other voters have faster links.
func (n *Node) watchBandwidth(ctx context.Context, _ *Lead) error {
	delay := healthInterval
	for {
		appended := n.raft.LastIndex()
		if !sleep.For(ctx, healthInterval) {
			return ctx.Err()
		}

		if n.raft.CommitIndex() >= appended {
			delay = healthInterval
			continue
		}

		if n.hasSlowestLink(ctx) {
			n.resign(ctx)
			return nil
		}

		sleep.For(ctx, delay)
		delay = min(2*delay, maxMeasurementDelay)
	}
}

// hasSlowestLink reports whether this node can't deliver a sample in time, while a majority without it is much faster.
func (n *Node) hasSlowestLink(ctx context.Context) bool {
	start := time.Now()
	committedBefore := n.commits.committedBytes.Load()
	var slowest time.Duration
	for range slowMeasurements {
		// The others go first, so that this node's link gets no extra load unless there is a better one.
		elapsed, ok := n.timeOtherVoters(ctx)
		if !ok {
			return false
		}

		slowest = max(slowest, elapsed)
		if _, err := n.timeSample(ctx, n.otherVoters(), n.cfg.Timing.Attempt); err == nil {
			return false
		}
	}

	// The sample has competed with the commits, while the other links were idle. If this link has carried nearly as much
	// as the others can, the load would saturate them too.
	replicated := (n.commits.committedBytes.Load() - committedBefore) * int64(len(n.otherVoters()))
	ownRate := float64(replicated) / time.Since(start).Seconds()
	otherRate := sampleBytes / slowest.Seconds()
	return otherRate > fasterFactor*ownRate && ctx.Err() == nil
}

// timeOtherVoters has the other voters send samples to each other. It returns the longest time among the first
// majority that succeeds, or false if too few do.
func (n *Node) timeOtherVoters(ctx context.Context) (slowest time.Duration, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, comparisonTimeout)
	defer cancel()

	return collectTimes(n.otherVoters(), n.quorum(), func(voter raft.Server) (time.Duration, error) {
		response, err := n.rpc.call(ctx, string(voter.Address), opMeasure, nil)
		if err != nil {
			return 0, err
		}

		return time.ParseDuration(string(response))
	})
}

// handleMeasurement handles opMeasure. It fails unless this node could replace the leader, and has a fast link.
func (n *Node) handleMeasurement(ctx context.Context, leader raft.ServerID) ([]byte, error) {
	if n.resigned.isWithin(resignationMemory) || n.lineage.abstains() || n.disk.Disk.Problem() != "" {
		return nil, errUnfit
	}

	others := slices.DeleteFunc(n.otherVoters(), func(s raft.Server) bool { return s.ID == leader })
	elapsed, err := n.timeSample(ctx, others, n.cfg.Timing.Attempt/fasterFactor)
	return []byte(elapsed.String()), err
}

// timeSample sends a sample to the voters, and returns how long it took to reach a majority that includes this node.
// It fails if that takes longer than limit.
func (n *Node) timeSample(ctx context.Context, voters []raft.Server, limit time.Duration) (time.Duration, error) {
	send := func(voter raft.Server, size int, timeout time.Duration) error {
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()

		_, err := n.rpc.call(ctx, string(voter.Address), opSample, make([]byte, size))
		return err
	}

	elapsed, ok := collectTimes(voters, n.quorum()-1, func(voter raft.Server) (time.Duration, error) {
		// An empty sample opens the connection, so that the handshake isn't timed.
		if err := send(voter, 0, n.cfg.Timing.Attempt); err != nil {
			return 0, err
		}

		start := time.Now()
		err := send(voter, sampleBytes, limit)
		return time.Since(start), err
	})
	if !ok {
		return 0, errSampleLate
	}

	return elapsed, nil
}

// collectTimes calls measure for all voters concurrently. It returns the longest result as soon as need calls have
// succeeded, or false as soon as that is impossible.
func collectTimes(
	voters []raft.Server, need int, measure func(raft.Server) (time.Duration, error),
) (longest time.Duration, ok bool) {
	type result struct {
		elapsed time.Duration
		err     error
	}

	if len(voters) < need {
		return 0, false
	}

	results := make(chan result, len(voters))
	for _, voter := range voters {
		go func() {
			elapsed, err := measure(voter)
			results <- result{elapsed, err}
		}()
	}

	for pending := len(voters); need > 0 && need <= pending; pending-- {
		if r := <-results; r.err == nil {
			longest = max(longest, r.elapsed)
			need--
		}
	}

	return longest, need == 0
}

// resign silences this leader, and tells the other voters to elect one of themselves. handOver would first wait until
// the backlog has crossed the slow link. If the requests are lost, the voters notice the missing heartbeats.
func (n *Node) resign(ctx context.Context) {
	n.log.Warn("giving up leadership: this node's network link delays writes, and the other voters have faster links")
	n.resigned.at.Store(new(time.Now()))

	ctx, cancel := context.WithTimeout(ctx, comparisonTimeout)
	defer cancel()

	var wg sync.WaitGroup
	for _, voter := range n.otherVoters() {
		wg.Go(func() { _, _ = n.rpc.call(ctx, string(voter.Address), opResign, nil) })
	}

	wg.Wait()
}

// handleResignation handles opResign. The voters choose the successor themselves, because entries that are still on
// their way would make the leader's knowledge of their logs outdated.
func (n *Node) handleResignation(ctx context.Context, from raft.ServerID) {
	if _, leader := n.raft.LeaderWithID(); leader == from {
		n.electEarly(ctx, nameOf(from))
	}
}
