package cluster

import (
	"context"
	"errors"
)

// diskChecker returns a function that checks the disk and transfers the leadership if there is a problem, since
// all nodes wait for the leader's disk.
func (n *Node) diskChecker() func(context.Context) {
	w, logged := n.disk.Disk, ""
	return func(ctx context.Context) {
		if free, total, err := n.cfg.Disk.Space(n.cfg.DataDir); err != nil {
			n.log.Debug("the free space of the data directory is not known", "error", err)
		} else if full, changed := w.Check(free, total); full != "" && changed {
			n.log.Error("make room: "+full, "data", n.cfg.DataDir)
		} else if changed {
			n.log.Info("the disk has enough space again", "data", n.cfg.DataDir)
		}
		problem := w.Problem()
		if problem == "" {
			logged = ""
			return
		}
		if !n.IsLeader() || len(n.otherVoters()) == 0 || w.Stuck() > 0 { // while the disk is stuck, raft cannot transfer the leadership; see stalled
			return
		}
		if err := n.handOverToBetterDisk(ctx, problem); err != nil && logged != err.Error() {
			logged = err.Error()
			n.log.Warn("leadership could not be transferred, although "+problem, "error", err)
		}
	}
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

// stalled reports whether a write to the log has been stuck for too long. Raft's main goroutine then waits for
// the disk and cannot step down, while other goroutines continue to send heartbeats. The transport suppresses
// these, so that the other nodes elect a new leader.
func (n *Node) stalled() bool { return n.disk.Disk.Stuck() > 0 }
