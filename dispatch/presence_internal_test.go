package dispatch

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

const heartbeat = 10 * time.Second

// takeTransition returns the queued transition of an agent: "up", "down" or "".
func takeTransition(p *presence, id string) string {
	ts, _ := p.takeTransitions()
	for _, t := range ts {
		if t.AgentID == id && t.Up {
			return "up"
		} else if t.AgentID == id {
			return "down"
		}
	}

	return ""
}

func TestNewLeaderWaitsBeforeMarkingAgentsDown(t *testing.T) {
	t.Parallel()
	now := time.Now()
	p := newPresence(heartbeat, now)
	p.markSilentDown([]string{"a"}, now.Add(maxMissedHeartbeats*heartbeat-time.Second))
	if got := takeTransition(p, "a"); got != "" {
		t.Errorf("a new leader marked an agent as %s", got)
	}

	p.markSilentDown([]string{"a"}, now.Add(maxMissedHeartbeats*heartbeat+time.Second))
	if got := takeTransition(p, "a"); got != "down" {
		t.Errorf("an agent that was never seen: %q, want down", got)
	}
}

func TestEnrolledAgentHasTimeToLogIn(t *testing.T) {
	t.Parallel()
	now := time.Now()
	p := newPresence(heartbeat, now.Add(-time.Hour))
	p.enrolled("a", now)
	p.markSilentDown([]string{"a"}, now.Add(heartbeat))
	if got := takeTransition(p, "a"); got != "" {
		t.Errorf("an agent that has just enrolled is %s", got)
	}

	p.markSilentDown([]string{"a"}, now.Add(maxMissedHeartbeats*heartbeat+time.Second))
	if got := takeTransition(p, "a"); got != "down" {
		t.Errorf("an agent that enrolled and never connected: %q, want down", got)
	}
}

func TestLateStopMessageIsIgnored(t *testing.T) {
	t.Parallel()
	now := time.Now()
	p := newPresence(heartbeat, now)
	first := now.Add(-time.Hour)
	second := now.Add(-time.Second)
	p.markSeen("a", "h1", wire.Presence{Version: "v1", Started: first}, now)
	if !p.markSeen("a", "h2", wire.Presence{Version: "v1", Started: second}, now) {
		t.Error("a restart does not count as a connect")
	}

	p.takeTransitions()
	p.markStopped("a", wire.Presence{Started: first}, func() {}) // delayed on h1
	if got := takeTransition(p, "a"); got != "" || p.hubOf("a") != "h2" {
		t.Errorf("after a late stop message the agent is %q on %q", got, p.hubOf("a"))
	}

	p.markStopped("a", wire.Presence{Started: second}, func() {})
	if got := takeTransition(p, "a"); got != "down" || p.isOnline("a") {
		t.Errorf("after the stop message of the running process: %q, want down", got)
	}
}

func TestMessagesOvertakenByStopMessageLeaveAgentDown(t *testing.T) {
	t.Parallel()
	now := time.Now()
	p := newPresence(heartbeat, now)
	hb := wire.Presence{Version: "v1", Started: now, Connected: now}
	p.markSeen("a", "h1", hb, now)
	p.markStopped("a", hb, func() {})
	p.markSeen("a", "h1", wire.Presence{}, now) // a reply
	p.markSeen("a", "h1", hb, now)
	if got := takeTransition(p, "a"); got != "down" || p.isOnline("a") {
		t.Errorf("after late messages the agent is %q, want down", got)
	}

	hb.Connected = now.Add(time.Second)
	if !p.markSeen("a", "h1", hb, now) || !p.isOnline("a") {
		t.Error("a heartbeat over a new connection does not count as a connect")
	}
}

func TestUnrecordedTransitionsAreRetried(t *testing.T) {
	t.Parallel()
	now := time.Now()
	p := newPresence(heartbeat, now)
	p.markSeen("a", "h1", wire.Presence{Started: now}, now)
	p.markSeen("b", "h1", wire.Presence{Started: now}, now)
	ts, byes := p.takeTransitions()
	p.markStopped("a", wire.Presence{Started: now}, func() {})
	p.returnTransitions(ts, byes)
	got := map[string]bool{}
	ts, byes = p.takeTransitions()
	for _, n := range ts {
		got[n.AgentID] = n.Up
	}

	if len(got) != 2 || got["a"] || !got["b"] || len(byes) != 1 {
		t.Errorf("transitions %v, want a down and b up", got)
	}
}

func TestRepliesCountAsHeartbeats(t *testing.T) {
	t.Parallel()
	now := time.Now()
	p := newPresence(heartbeat, now.Add(-time.Hour))
	started := now.Add(-time.Minute)
	p.markSeen("a", "h1", wire.Presence{Version: "v", Started: started}, now)
	if p.markSeen("a", "h1", wire.Presence{}, now.Add(2*heartbeat)) {
		t.Error("a reply of a known process counts as a connect")
	}

	p.takeTransitions()
	p.markSilentDown([]string{"a"}, now.Add(4*heartbeat))
	if got := takeTransition(p, "a"); got != "" {
		t.Errorf("an agent that replies is %s", got)
	}

	if !p.markSeen("a", "h1", wire.Presence{Version: "v", Started: started}, now.Add(9*heartbeat)) {
		t.Error("the first heartbeat after a long silence does not count as a connect")
	}

	p.forget("a")
	if ts, _ := p.takeTransitions(); p.isOnline("a") || len(ts) != 0 {
		t.Error("a deleted agent is still known")
	}
}

func TestRemovingLinkKeepsItsSuccessor(t *testing.T) {
	t.Parallel()
	d := New(Config{})
	first := &link{name: "h"}
	second := &link{name: "h"}
	removeFirst := d.addLink(first)
	removeSecond := d.addLink(second)
	removeFirst()
	if ls := d.allLinks(); len(ls) != 1 || ls[0] != second {
		t.Error("removing the old link removed its successor")
	}

	removeSecond()
	if len(d.allLinks()) != 0 {
		t.Error("a removed link is still there")
	}
}

func TestLateLeaderGivesSilentAgentsMoreTime(t *testing.T) {
	t.Parallel()
	now := time.Now()
	p := newPresence(heartbeat, now)
	up := []string{"current", "behind", "unreachable", "unseen"}
	for _, hub := range up[:3] {
		p.markSeen(hub, hub, wire.Presence{}, now)
	}

	p.takeTransitions()
	p.setCaughtUp("behind", now)
	for _, c := range []struct{ after, down int }{{maxMissedHeartbeats + 1, 1}, {lateFactor*maxMissedHeartbeats + 1, 4}} {
		at := now.Add(time.Duration(c.after) * heartbeat)
		p.setCaughtUp("current", at)
		p.markSilentDown(up, at)
		if ts, _ := p.takeTransitions(); len(ts) != c.down || p.isOnline("current") {
			t.Errorf("after %d intervals these are down: %+v", c.after, ts)
		}
	}
}

// No row changes when a suspicion ends, so nothing else would wake the outbox.
func TestAgentIsDueForOrdersAsSoonAsItIsNoLongerSuspectedOfBeingCopied(t *testing.T) {
	t.Parallel()
	start := time.Now()
	p := newPresence(heartbeat, start)
	arrive := func(hub string, opened, sent, arrived time.Duration) bool {
		hb := wire.Presence{Version: "1", Started: start, Connected: start.Add(opened), Age: sent - opened}
		return p.markSeen("a", hub, hb, start.Add(arrived))
	}

	// The agent leaves a hub that is cut off, and that hub delivers its last heartbeat late.
	const moved = 15 * time.Second
	arrive("old", 0, 0, 0)
	arrive("new", moved, moved, moved)
	arrive("old", 0, 10*time.Second, 24*time.Second)
	arrive("new", moved, 25*time.Second, 25*time.Second)
	if !p.mayBeCopied("a") {
		t.Fatal("the late heartbeat has raised no suspicion")
	}

	for now := 35 * time.Second; p.mayBeCopied("a"); now += 10 * time.Second {
		if isDue := arrive("new", moved, now, now); isDue == p.mayBeCopied("a") {
			t.Fatalf("after %s: due %t, suspected %t", now, isDue, p.mayBeCopied("a"))
		}
	}
}
