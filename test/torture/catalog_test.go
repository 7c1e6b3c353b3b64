//go:build load

package torture

import (
	"fmt"
	"slices"
	"time"
)

// fault is a way to disturb the cluster.
type fault struct {
	name string
	kind string // for the counts
	// at is the node that the fault affects. The zero value is for faults that affect several nodes, or choose one.
	at role
	// stopsWrites is true if the cluster doesn't promise steady writes, usually because there is no working majority.
	stopsWrites bool
	do          action
}

// action starts a fault. The returned function ends it and returns its effect, such as the number of dropped packets.
type action func(l *lab, c *clients, n roles) (end func() int)

type role int

const (
	theLeader role = iota + 1
	aFollower
)

// roles has the indexes of the nodes at the start of a fault.
type roles struct {
	leader, follower, other int

	target int // the node that fault.at names, or -1
}

// peers returns the pairs of the target and each other node.
func (n roles) peers() [][2]int {
	return [][2]int{{n.target, (n.target + 1) % 3}, {n.target, (n.target + 2) % 3}}
}

func ofKind(kind string, list []fault) []fault {
	for i := range list {
		list[i].kind = kind
	}

	return list
}

// atEither returns the fault for the leader and for a follower. name has a %s for the node.
func atEither(name string, do action) []fault {
	return []fault{
		{name: fmt.Sprintf(name, "the leader"), at: theLeader, do: do},
		{name: fmt.Sprintf(name, "a follower"), at: aFollower, do: do},
	}
}

func faults() []fault {
	return slices.Concat(processFaults(), partitions(), slowLinks(), diskFaults(), rollbacks(), wrongClocks(), storeFaults())
}

func processFaults() []fault {
	crashes := append(
		atEither("kill -9 of %s", func(l *lab, _ *clients, n roles) func() int { return l.kill(n.target) }),
		fault{name: "kill -9 of the majority", stopsWrites: true, do: func(l *lab, _ *clients, n roles) func() int {
			return l.kill(n.leader, n.follower)
		}})

	pauses := []fault{
		{name: "SIGSTOP of the leader", at: theLeader, do: func(l *lab, _ *clients, n roles) func() int {
			return l.pause(n.leader)
		}},
		{name: "SIGSTOP of the majority", stopsWrites: true, do: func(l *lab, _ *clients, n roles) func() int {
			return l.pause(n.follower, n.leader)
		}},
	}

	logs := atEither("the log of %s is blocked", func(l *lab, _ *clients, n roles) func() int {
		return l.blockLog(n.target, n.follower)
	})

	return slices.Concat(ofKind("crash", crashes), ofKind("pause", pauses), ofKind("blocked log", logs))
}

// partitions returns the faults that lose packets between nodes. Except for an unplugged node, agents and the load
// balancer still reach every node.
func partitions() []fault {
	whole := []fault{
		{name: "the leader is unplugged", at: theLeader, do: func(l *lab, _ *clients, n roles) func() int {
			return l.unplug(n.leader)
		}},
		{
			name: "the leader is cut off repeatedly",
			at:   theLeader,
			// The node works about half of the time, so the load balancer keeps using it, and some writes time out.
			stopsWrites: true,
			do:          func(l *lab, _ *clients, n roles) func() int { return l.dropRepeatedly(bothWays(n.peers()...)...) },
		},
		{name: "leader and follower cannot connect", at: aFollower, do: func(l *lab, _ *clients, n roles) func() int {
			return l.dropPackets(bothWays([2]int{n.leader, n.follower})...)
		}},
		{name: "the followers cannot connect", at: aFollower, do: func(l *lab, _ *clients, n roles) func() int {
			return l.dropPackets(bothWays([2]int{n.follower, n.other})...)
		}},
	}

	oneSided := slices.Concat(
		atEither("%s is cut off from its peers", func(l *lab, _ *clients, n roles) func() int {
			return l.dropPackets(bothWays(n.peers()...)...)
		}),
		atEither("messages from %s are lost", func(l *lab, _ *clients, n roles) func() int {
			return l.dropPackets(n.peers()...)
		}),
		atEither("messages to %s are lost", func(l *lab, _ *clients, n roles) func() int {
			return l.dropPackets([2]int{(n.target + 1) % 3, n.target}, [2]int{(n.target + 2) % 3, n.target})
		}))

	return append(ofKind("partition", whole), ofKind("one-sided partition", oneSided)...)
}

func slowLinks() []fault {
	return ofKind("slow link", []fault{
		{name: "all nodes lose 20% of the packets", stopsWrites: true, do: func(l *lab, _ *clients, _ roles) func() int {
			return l.dropShare(20, 0, 1, 2)
		}},
		{name: "the leader's network is slow", at: theLeader, do: func(l *lab, _ *clients, n roles) func() int {
			return l.limitRate(n.leader)
		}},
		{name: "a follower catches up on a slow link", at: aFollower, do: func(l *lab, c *clients, n roles) func() int {
			return l.catchUpSlowly(c, n.follower)
		}},
	})
}

func diskFaults() []fault {
	slow := atEither("the disk of %s is slow", func(l *lab, _ *clients, n roles) func() int {
		return l.slowDisk(8, n.target)
	})

	frozen := atEither("the disk of %s is frozen", func(l *lab, _ *clients, n roles) func() int {
		return l.freezeDisk(n.target)
	})

	full := atEither("the disk of %s is full", func(l *lab, c *clients, n roles) func() int {
		return l.fillDisk(c, n.target)
	})
	for i := range full {
		full[i].stopsWrites = true
	}

	return slices.Concat(ofKind("slow disk", slow), ofKind("frozen disk", frozen), ofKind("full disk", full))
}

func rollbacks() []fault {
	restarts := atEither("%s restarts on an old copy", func(l *lab, c *clients, n roles) func() int {
		return l.restartOnOldCopy(c, n.target)
	})

	return ofKind("rolled-back directory", append(restarts, fault{
		name:        "an old copy completes a majority",
		at:          aFollower,
		stopsWrites: true,
		do:          func(l *lab, c *clients, n roles) func() int { return l.outvoteWithOldCopy(c, n.follower) },
	}))
}

func wrongClocks() []fault {
	const day = 24 * time.Hour
	ahead := atEither("the clock of %s is ahead", func(l *lab, _ *clients, n roles) func() int {
		return l.shiftClock(n.target, day)
	})

	return ofKind("wrong clock", append(ahead,
		fault{name: "the clock of the leader is behind", at: theLeader, do: func(l *lab, _ *clients, n roles) func() int {
			return l.shiftClock(n.leader, -day)
		}},
		fault{name: "an election with a clock that is ahead", at: theLeader, do: func(l *lab, _ *clients, n roles) func() int {
			correct := l.shiftClock(n.follower, day)
			start := l.kill(n.leader)
			return func() int {
				start()
				return correct()
			}
		}}))
}
