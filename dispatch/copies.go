package dispatch

import (
	"slices"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// connection is a recent connection of an agent, as its heartbeats show it. An agent has one connection at a time. So
// if two connections of an agent are used at the same time, there are two agents with the same identity: somebody has
// copied the state directory. Heartbeats from before a restart, which arrive late from another hub, arrive faster or
// slower than they were sent.
type connection struct {
	opened time.Time     // by the agent's clock; only compared for equality
	first  time.Time     // arrival of the first heartbeat
	last   time.Time     // arrival of the last heartbeat
	age    time.Duration // of the connection, in the last heartbeat
	steady time.Time     // since when heartbeats have arrived as fast as they were sent
}

// maxConnections bounds the recent connections of one agent.
const maxConnections = 8

// addHeartbeat adds a heartbeat to the connections of its agent, and removes silent ones.
func addHeartbeat(all []connection, hb wire.Presence, heartbeat time.Duration, now time.Time) []connection {
	all = slices.DeleteFunc(all, func(c connection) bool { return now.Sub(c.last) > maxMissedHeartbeats*heartbeat })
	if hb.Connected.IsZero() {
		return all
	}

	i := slices.IndexFunc(all, func(c connection) bool { return c.opened.Equal(hb.Connected) })
	if i < 0 {
		if len(all) == maxConnections {
			all = slices.Delete(all, 0, 1)
		}

		return append(all, connection{opened: hb.Connected, first: now, last: now, age: hb.Age, steady: now})
	}

	c := &all[i]
	if hb.Age <= c.age { // it was delivered twice
		return all
	}

	if late := now.Sub(c.last) - (hb.Age - c.age); late.Abs() > heartbeat/2 {
		c.steady = now
	}

	c.last = now
	c.age = hb.Age
	return all
}

// overlap returns the longest time for which two of the connections were both in use. since returns when the use of one
// began.
func overlap(all []connection, since func(c connection) time.Time) time.Duration {
	var longest time.Duration
	for i, a := range all {
		for _, b := range all[i+1:] {
			begin := since(a)
			end := a.last
			if since(b).After(begin) {
				begin = since(b)
			}

			if b.last.Before(end) {
				end = b.last
			}

			longest = max(longest, end.Sub(begin))
		}
	}

	return longest
}

// isCopied reports whether the connections are certainly those of two agents.
func isCopied(all []connection, heartbeat time.Duration) bool {
	return overlap(all, func(c connection) time.Time { return c.steady }) >= 2*heartbeat
}

// mayBeCopied reports whether the connections may be those of two agents. It is false if an agent only connects again.
func mayBeCopied(all []connection, heartbeat time.Duration) bool {
	return overlap(all, func(c connection) time.Time { return c.first }) > heartbeat/2
}
