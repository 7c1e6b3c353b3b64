package dispatch

import (
	"slices"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// connection is a recent bus connection of an agent, as seen in its heartbeats. It is used to detect copied agents.
//
// An agent has one connection at a time. If two of its connections are in use at the same time, two machines have the
// same identity, because somebody has copied the agent's state directory. Connections can also appear to overlap when
// old heartbeats arrive late from another hub. But delayed heartbeats arrive faster or slower than they were sent, so
// only the period in which both connections kept a steady pace counts as proof. The clocks of different machines are
// never compared.
type connection struct {
	opened time.Time     // by the agent's clock; only compared for equality
	first  time.Time     // arrival of the first heartbeat
	last   time.Time     // arrival of the last heartbeat
	age    time.Duration // of the connection, in the last heartbeat
	steady time.Time     // since when heartbeats have arrived as fast as they were sent
}

// maxConnections bounds the recent connections of one agent.
const maxConnections = 8

// addHeartbeat updates an agent's list of recent connections with a heartbeat that arrived at now, and returns the new
// list. Connections that overlap in time reveal that two machines run copies of the same agent; see isCopied.
//
// It drops connections that have gone silent, and the oldest one if the list is full. interval is the expected time
// between heartbeats.
func addHeartbeat(all []connection, hb wire.Presence, interval time.Duration, now time.Time) []connection {
	all = slices.DeleteFunc(all, func(c connection) bool { return now.Sub(c.last) > maxMissedHeartbeats*interval })

	// A connection is identified by the time at which the agent opened it.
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

	// Age is how long the connection had been open when the heartbeat was sent.
	if hb.Age <= c.age { // it was delivered twice
		return all
	}

	// If the time between two arrivals differs from the time between sending them, these heartbeats were delayed on the
	// way and don't prove that the connection is still in use. c.steady is the start of the period without such delays,
	// and only that period counts as an overlap, so start it again.
	if late := now.Sub(c.last) - (hb.Age - c.age); late.Abs() > interval/2 {
		c.steady = now
	}

	c.last = now
	c.age = hb.Age
	return all
}

// overlap returns the longest time for which any two of the connections were in use together. A connection counts as in
// use from since(c) until its last heartbeat.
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

// isCopied reports whether the connections certainly belong to two copies of an agent.
func isCopied(all []connection, heartbeat time.Duration) bool {
	return overlap(all, func(c connection) time.Time { return c.steady }) >= 2*heartbeat
}

// mayBeCopied reports whether the connections may belong to two copies of an agent. A simple reconnect does not make it
// true.
func mayBeCopied(all []connection, heartbeat time.Duration) bool {
	return overlap(all, func(c connection) time.Time { return c.first }) > heartbeat/2
}
