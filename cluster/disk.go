package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/cluster/gossip"
	"github.com/muster-hq/muster/cluster/storage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// diskChecker returns a periodic task that measures free space and updates whether the state refuses new data. If this
// node leads and its disk is nearly full, the task also transfers the leadership. A slow disk is left to
// watchDiskSpeed, because a single slow write also happens on a machine that is merely busy.
func (n *Node) diskChecker() func(context.Context) {
	monitor := n.disk.Disk
	lastLogged := ""
	return func(ctx context.Context) {
		n.checkSpace()
		n.limitGrowth()
		problem := monitor.Blocked()
		if problem == "" {
			lastLogged = ""
			return
		}

		// A leader whose disk is stuck can't transfer its leadership. isStalled covers that case.
		if !n.IsLeader() || len(n.otherVoters()) == 0 || monitor.Stuck() > 0 {
			return
		}

		if err := n.handOverToBetterDisk(ctx, problem); err != nil && lastLogged != err.Error() {
			lastLogged = err.Error()
			n.log.Warn("leadership could not be transferred, although "+problem, "error", err)
		}
	}
}

// stateBytes estimates the size of the state. It takes the larger of two partial measures: the newest snapshot lacks
// later writes, and the store's size lacks the rows that live only in memory.
func (n *Node) stateBytes() int64 {
	return max(n.disk.Snapshots.NewestBytes(), n.store.DiskBytes()+n.store.BufferedBytes())
}

// checkSpace measures the free space, and logs when it becomes too small or is large enough again.
func (n *Node) checkSpace() {
	free, total, err := n.cfg.Disk.Space(n.cfg.DataDir)
	if err != nil {
		n.log.Debug("the free space of the data directory is not known", "error", err)
		return
	}

	if full, changed := n.disk.Disk.Check(free, total); full != "" && changed {
		n.log.Error("make room: "+full, "data", n.cfg.DataDir)
	} else if changed {
		n.log.Info("the disk has enough space again", "data", n.cfg.DataDir)
	}

	if changed := n.disk.Disk.SetSpace(n.stateBytes(), free, total); changed && n.disk.Disk.Low() {
		n.log.Error(n.lowDiskWarning(), "data", n.cfg.DataDir)
	} else if changed {
		n.log.Info("the disk has room for new data again", "data", n.cfg.DataDir)
	}
}

func (n *Node) lowDiskWarning() string {
	free, total, _ := n.cfg.Disk.Space(n.cfg.DataDir) // checkSpace reports an error
	refused := "large writes"
	if n.disk.Disk.NoReserve() {
		refused = "new data"
	}

	return fmt.Sprintf(
		"the cluster refuses %s, because this node's disk has %d MiB free and needs %d MiB: make room, or enlarge it",
		refused, free>>20, storage.Needed(n.stateBytes(), total)>>20)
}

// limitGrowth tells the state how much organizations may add to it.
func (n *Node) limitGrowth() {
	switch low, noReserve := n.clusterSpace(); {
	case noReserve:
		n.store.LimitGrowth(0)
	case low:
		_, total, _ := n.cfg.Disk.Space(n.cfg.DataDir) // checkSpace reports an error
		n.store.LimitGrowth(storage.ReserveShare(total))
	default:
		n.store.AllowGrowth()
	}
}

// clusterSpace reports whether any member is low on space, and whether any has no room even for small writes. Every
// member stores everything, so the worst disk decides. Members that gossip considers dead don't count.
func (n *Node) clusterSpace() (low, noReserve bool) {
	low = n.disk.Disk.Low()
	noReserve = n.disk.Disk.NoReserve()
	for _, m := range n.Members() {
		if !m.LowOnDisk || m.Name == n.cfg.Name {
			continue
		}

		isMember := func(g gossip.Member) bool { return g.Name == m.Name }
		if n.gossip == nil || slices.ContainsFunc(n.gossip.Members(), isMember) {
			low = true
			noReserve = noReserve || m.NoReserve
		}
	}

	return low, noReserve
}

// reclaimPeriod is how long a node keeps freeing space quickly after a disk was low. A deletion ends the shortage as
// soon as the state shrinks, which is before the snapshots have released its files.
const reclaimPeriod = 10 * time.Minute

// IsReclaiming reports whether this node's disk is low on space, or was a few minutes ago. Whatever keeps deleted data
// on the disk should then release it.
func (n *Node) IsReclaiming() bool { return n.disk.Disk.LowWithin(reclaimPeriod) }

// Capacity returns the size of the largest state that this node's disk can hold, or false if that is not known.
func (n *Node) Capacity() (bytes int64, ok bool) {
	_, total, err := n.cfg.Disk.Space(n.cfg.DataDir)
	return storage.Capacity(total), err == nil
}

var errNoBetterDisk = errors.New("no other voter with a working disk answers")

func (n *Node) handOverToBetterDisk(ctx context.Context, problem string) error {
	ctx, cancel := context.WithTimeout(ctx, 5*n.cfg.Timing.Attempt)
	defer cancel()

	able, _ := n.askVoters(ctx, func(string) bool { return true })
	if len(able) == 0 || able[0].Disk != "" {
		return errNoBetterDisk
	}

	n.log.Warn("transferring leadership: "+problem, "to", able[0].Name, "data", n.cfg.DataDir)
	return n.handOver(ctx, able[0].Name)
}

const (
	// sluggishWrite is the duration of log writes from which the leader compares its disk with the followers' disks.
	sluggishWrite = 100 * time.Millisecond
	// sluggishPeriod is how long the leader's disk must stay much slower, so that a burst of other I/O is not enough.
	sluggishPeriod = 3 * time.Second

	slowerDisk = "this node's disk is much slower than the other voters' disks"
)

// checkDiskLag takes this node out of service while its disk is saturated and a majority has much faster disks. A
// request waits for several writes on the node that serves it, so it can time out although none of them is stuck.
func (n *Node) checkDiskLag(ctx context.Context) {
	_, mean := n.disk.Disk.RecentWrites()
	lags := n.disk.Disk.Saturated() && n.voterWithFasterDisk(ctx, mean) != ""
	if lagged := n.diskLags.Swap(lags); lagged || !lags {
		return
	}

	n.log.Warn("not ready: "+slowerDisk, "data", n.cfg.DataDir)

	// An orderly transfer would wait for several more writes.
	if n.IsLeader() {
		n.stepDown(ctx, slowerDisk)
	}
}

// watchDiskSpeed is the duty that transfers the leadership if this node's disk stays much slower than the disks of a
// majority. Every commit waits for the leader's disk, so writes far below Timing.SlowWrite can overload the cluster.
func (n *Node) watchDiskSpeed(ctx context.Context, _ *Lead) error {
	lastIndex := n.raft.LastIndex()
	var slowSince time.Time
	for sleep.For(ctx, healthInterval) {
		// Without a new write, the durations would only repeat an earlier finding.
		index := n.raft.LastIndex()
		if index == lastIndex {
			continue
		}

		lastIndex = index
		shortest, _ := n.disk.Disk.RecentWrites()
		successor := n.voterWithFasterDisk(ctx, shortest)
		switch {
		case successor == "":
			slowSince = time.Time{}
		case slowSince.IsZero():
			slowSince = time.Now()
		case time.Since(slowSince) >= sluggishPeriod:
			slowSince = time.Time{}
			n.log.Warn("transferring leadership: "+slowerDisk, "to", successor)
			if err := n.handOver(ctx, successor); err != nil && ctx.Err() == nil {
				n.log.Warn("leadership could not be transferred, although this node's disk is slow", "error", err)
			}
		}
	}

	return ctx.Err()
}

// voterWithFasterDisk returns the name of the best successor if own, the duration of this node's writes, is sluggish,
// and a majority without it writes much faster. Otherwise it returns "". All nodes store the same entries, so their
// durations are comparable.
func (n *Node) voterWithFasterDisk(ctx context.Context, own time.Duration) string {
	if own < sluggishWrite {
		return ""
	}

	able, _ := n.askVoters(ctx, func(string) bool { return true })
	faster := slices.DeleteFunc(able, func(voter info) bool {
		return voter.Disk != "" || voter.WriteTime == 0 || fasterFactor*voter.WriteTime > own
	})
	if len(faster) < n.quorum() {
		return ""
	}

	return faster[0].Name
}

// isStalled reports whether a write to the log has been stuck for too long. Raft's main goroutine is then blocked and
// can't step down, while other goroutines keep sending heartbeats. The transport suppresses the heartbeats of a stalled
// node, so that the others elect a new leader.
func (n *Node) isStalled() bool { return n.disk.Disk.Stuck() > 0 }

// unlessStalled runs a client's request, and ends it early if it has waited for Timing.SlowWrite on a follower whose
// disk is stuck. Such a follower applies nothing, and a load balancer doesn't take back the requests that it has
// already sent, so they would wait until their deadline although other nodes could serve them.
//
// A request isn't ended while its commit is on its way, because the leader's response doesn't depend on this disk.
func (n *Node) unlessStalled(ctx context.Context, request func(context.Context, state.Proposer) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	p := &watchedProposer{Proposer: (*proposer)(n)}
	watcher := time.AfterFunc(n.cfg.Timing.SlowWrite, func() {
		for !n.isStalled() || n.raft.State() == raft.Leader || p.isProposing.Load() {
			if !sleep.For(ctx, healthInterval) {
				return
			}
		}

		cancel(errDiskStuck)
	})
	defer watcher.Stop()

	err := request(ctx, p)
	if model.CodeOf(err) != model.Unavailable || !errors.Is(context.Cause(ctx), errDiskStuck) {
		return err
	}

	return &model.Error{
		Code:       model.Unavailable,
		Err:        err,
		RetryAfter: retryAfter,
		Messages:   []string{errDiskStuck.Error() + "; nothing was done; try again on another node"},
	}
}

var errDiskStuck = errors.New("this node's disk is stuck")

// watchedProposer records whether a commit is on its way.
type watchedProposer struct {
	state.Proposer
	isProposing atomic.Bool
}

// Propose implements state.Proposer.
func (p *watchedProposer) Propose(ctx context.Context, c *state.Commit) (state.Result, error) {
	p.isProposing.Store(true)
	defer p.isProposing.Store(false)
	return p.Proposer.Propose(ctx, c)
}
