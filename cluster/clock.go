package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/fsm/model"
)

// clock tracks the cluster's time, which is defined by the leader.
//
// A follower estimates it as the last time received from the leader plus the monotonic time since then. The leader uses
// the wall clock of a majority of the voters, but never goes backward: if that clock is behind the cluster's time, the
// cluster's time runs 10% slow until the wall clock catches up. Each epoch has its own clock, because ResetTime moves
// the time back between epochs.
type clock struct {
	epoch  uint64
	wall   func() (t time.Time, agreed bool) // see Node.majorityClock
	sample atomic.Pointer[timeSample]        // nil: unknown
	last   atomic.Int64                      // the latest time returned while leading, in nanoseconds
}

// timeSample is another node's time at a moment of this process.
type timeSample struct {
	time time.Time
	at   time.Time // with a monotonic reading
}

// set stores the leader's current time.
func (c *clock) set(nanos int64) {
	c.sample.Store(&timeSample{time: time.Unix(0, nanos), at: time.Now()})
}

// isKnown reports whether the leader's time was ever set.
func (c *clock) isKnown() bool { return c.sample.Load() != nil }

// estimate returns the leader's time, or the zero time if it is unknown.
func (c *clock) estimate() time.Time {
	h := c.sample.Load()
	if h == nil {
		return time.Time{}
	}

	return h.time.Add(time.Since(h.at))
}

// now returns the cluster's time in UTC. The result is never earlier than applied, the time of the last applied entry.
// If leads is true, it is also never earlier than a previous result on the leader.
func (c *clock) now(leads bool, applied time.Time) time.Time {
	// Start from the last time that the leader reported. The leader itself follows the wall clock where it can.
	t := c.estimate()
	if leads {
		t = c.slewed(t)
	}

	if applied.After(t) {
		t = applied
	}

	if !leads {
		return t.UTC()
	}

	// Keep the leader's time monotonic across concurrent callers, even if the wall clock steps back.
	for nanos := t.UnixNano(); ; {
		last := c.last.Load()
		if nanos <= last {
			return time.Unix(0, last).UTC()
		}

		if c.last.CompareAndSwap(last, nanos) {
			return t.UTC()
		}
	}
}

// slewed returns the wall clock, unless that is behind guess, the estimated cluster time. In that case it
// holds guess back by a tenth of the time since the last sample, so that the wall clock catches up gradually. A clock
// that no majority agrees on doesn't slow the time down.
func (c *clock) slewed(guess time.Time) time.Time {
	wall, agreed := c.wall()
	if h := c.sample.Load(); h != nil && agreed && wall.Before(guess) {
		guess = guess.Add(-max(0, time.Since(h.at)) / slewDivisor)
	}

	if wall.After(guess) {
		return wall
	}

	return guess
}

// slewDivisor sets how much slower the cluster's time runs while the leader's clock is behind. With 10, a clock that is
// an hour behind catches up in ten hours.
const slewDivisor = 10

// clock returns the clock of the state's epoch.
func (n *Node) clock() *clock {
	for {
		c := n.clocks.Load()
		epoch := n.store.Epoch()
		if c != nil && c.epoch == epoch {
			return c
		}

		n.clocks.CompareAndSwap(c, &clock{epoch: epoch, wall: n.majorityClock})
	}
}

// now returns the cluster's time as this node knows it.
func (n *Node) now() time.Time { return n.clock().now(n.leading.Load() != nil, n.store.Now()) }

// leaderNow is like now, for a node that is raft's leader but may not have opened its term yet.
func (n *Node) leaderNow() time.Time { return n.clock().now(true, n.store.Now()) }

// clockTolerance is how much clocks, and the cluster's time, may differ without a warning.
const clockTolerance = time.Minute

// peerClocks holds the latest reading of each other member's wall clock, as a timeSample by raft.ServerID.
type peerClocks struct{ samples sync.Map }

// maxSampleAge is how long the clock of a member that no longer responds still counts. It outlasts an election, so that
// the clock of a dead leader can break a tie between the other two.
const maxSampleAge = time.Minute

func (p *peerClocks) record(id raft.ServerID, clock time.Time) {
	p.samples.Store(id, &timeSample{time: clock, at: time.Now()})
}

// read returns what a member's clock shows now, unless it was set after the last reading.
func (p *peerClocks) read(id raft.ServerID) (time.Time, bool) {
	value, ok := p.samples.Load(id)
	if !ok {
		return time.Time{}, false
	}

	sample := value.(*timeSample)
	age := time.Since(sample.at)
	return sample.time.Add(age), age <= maxSampleAge
}

// majorityClock returns the wall clock that the cluster's time follows; see chooseClock.
func (n *Node) majorityClock() (t time.Time, agreed bool) {
	voters := n.otherVoters()
	var others []time.Time
	for _, server := range voters {
		if clock, ok := n.peerClocks.read(server.ID); ok {
			others = append(others, clock)
		}
	}

	// Drop the monotonic reading, which would hide a step of the clock from comparisons.
	return chooseClock(n.cfg.Now().Round(0), others, (len(voters)+1)/2+1)
}

// chooseClock returns own if a quorum of the clocks, including own, is within clockTolerance of it. Otherwise it
// returns the latest time that a quorum of the clocks has reached, which a minority can't move ahead, or the zero time
// if too few clocks are known. agreed reports whether a quorum is within clockTolerance of the result.
func chooseClock(own time.Time, others []time.Time, quorum int) (t time.Time, agreed bool) {
	clocks := append(slices.Clip(others), own)
	if len(clocks) < quorum {
		return time.Time{}, false
	}

	isAgreed := func(t time.Time) bool {
		count := 0
		for _, clock := range clocks {
			if clock.Sub(t).Abs() <= clockTolerance {
				count++
			}
		}

		return count >= quorum
	}

	if isAgreed(own) {
		return own, true
	}

	slices.SortFunc(clocks, time.Time.Compare)
	reached := clocks[len(clocks)-quorum]
	return reached, isAgreed(reached)
}

// checkClock returns a Conflict error if a majority of the voters contradicts the clock of the named node.
func (n *Node) checkClock(name string, clock time.Time) error {
	majority, agreed := n.majorityClock()
	offset := clock.Sub(majority)
	if !agreed || offset.Abs() <= clockTolerance {
		return nil
	}

	return model.Errorf(model.Conflict,
		"%s cannot take over the leadership, because its clock is %s the other nodes' clocks: correct it first",
		name, describeOffset(offset))
}

// checkSuccessorClock is checkClock for a voter that an operator wants as the leader. Such a leader wouldn't move the
// cluster's time, but it would check certificates and sign requests to other services by its own clock.
func (n *Node) checkSuccessorClock(ctx context.Context, name string) error {
	server := n.server(name)
	if server == nil || name == n.cfg.Name {
		return nil
	}

	report, err := n.fetchInfo(ctx, string(server.Address))
	if err != nil {
		return nil //nolint:nilerr // the transfer reports that the voter doesn't respond
	}

	return n.checkClock(name, report.Clock)
}

// checkClocks adds a problem for each member whose clock is too far from the median of all members, and another if the
// cluster's time is ahead of that median. infos holds the reports of the members that responded.
func (s *Status) checkClocks(infos map[string]info) {
	var clocks []time.Time
	for _, in := range infos {
		clocks = append(clocks, in.Clock)
	}

	if len(clocks) == 0 {
		return
	}

	slices.SortFunc(clocks, time.Time.Compare)
	median := clocks[(len(clocks)-1)/2]
	for _, name := range slices.Sorted(maps.Keys(infos)) {
		if d := infos[name].Clock.Sub(median); d.Abs() > clockTolerance {
			s.addProblem(fmt.Sprintf("the clock of %s is %s the other nodes' clocks: correct it, and run NTP on all nodes",
				name, describeOffset(d)))
		}
	}

	// The cluster's time never goes back, so it stays ahead after a majority of wrong clocks has been corrected.
	if leader, ok := infos[s.Leader]; ok && leader.Time.Sub(median) > clockTolerance {
		s.TimeAhead = leader.Time.Sub(median)
		s.addProblem(fmt.Sprintf(
			"the cluster's time is %s the nodes' clocks, so windows and tokens end early and one-time codes are refused: "+
				"check the clocks, then run `muster cluster reset-time`", describeOffset(s.TimeAhead)))
	}
}

// describeOffset returns a string like "30 days ahead of" or "5m0s behind".
func describeOffset(d time.Duration) string {
	const day = 24 * time.Hour
	size := d.Abs().Round(time.Second).String()
	if d.Abs() >= 2*day {
		size = fmt.Sprintf("%d days", d.Abs().Round(day)/day)
	}

	if d < 0 {
		return size + " behind"
	}

	return size + " ahead of"
}

// ResetTime sets the cluster's time back to this node's clock, to recover after most clocks were far ahead. Time never
// goes back within an epoch, so ResetTime restores the current state into a new epoch. This node must be a voter, and
// becomes the leader.
//
// It returns a Conflict error if the cluster's time isn't ahead, or if a majority of the voters doesn't agree with this
// node's clock. See RestoreSealed for the other errors.
func (n *Node) ResetTime(ctx context.Context) error {
	stateSize := n.disk.Snapshots.NewestBytes()

	// The restore rewrites every row, so allow an extra second per MiB.
	ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Deadline+time.Duration(stateSize>>20)*time.Second)
	defer cancel()

	clusterTime, err := n.catchUp(ctx, 0)
	if err != nil {
		return err
	}

	// This node's clock could be the wrong one, so a majority must confirm it. The node counts as one vote.
	voters := membersOf(n.otherVoters())
	agree := 1

	n.fetchInfos(ctx, voters, func(m *Member, report info, err error) {
		if err != nil {
			return
		}

		// A reading from before the clocks were corrected would move the time ahead again.
		n.peerClocks.record(m.serverID(), report.Clock)
		if report.Clock.Sub(n.cfg.Now()).Abs() <= clockTolerance {
			agree++
		}
	})

	if agree <= (len(voters)+1)/2 {
		return model.Errorf(model.Conflict,
			"only %d of %d voters confirm the clock of %s: correct the clocks first, or ask another node; nothing was changed",
			agree, len(voters)+1, n.cfg.Name)
	}

	if clusterTime.Sub(n.cfg.Now()) <= clockTolerance {
		return model.Errorf(model.Conflict, "the cluster's time, %s, is not ahead of the nodes' clocks: "+
			"if it is wrong, correct the clocks first; nothing was changed", clusterTime.Format(time.RFC3339))
	}

	// The source of this restore is the state in use, so no space is freed before the new state is loaded.
	if err := n.checkRoomForRestore(ctx, stateSize, 0); err != nil {
		return err
	}

	return n.replaceState(ctx, restoreRequest{backup: n.store, resetTime: true})
}
