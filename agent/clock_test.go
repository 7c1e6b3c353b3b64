package agent

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/agent/sys"
)

func TestClockAdvancesAcrossRestart(t *testing.T) {
	t.Parallel()
	boot := "one"
	since := time.Hour
	fake := func() (string, time.Duration) { return boot, since }
	c := newClock(journal.Seen{}, fake)
	if !c.now().Equal(time.Time{}) {
		t.Errorf("a new agent knows no time: %v", c.now())
	}

	at := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	c.advance(1, at)
	since += time.Minute
	c.advance(1, at.Add(30*time.Second)) // an earlier time does not set it back
	if got := c.now().Sub(at); got != time.Minute {
		t.Errorf("after a minute: %v", got)
	}

	since += time.Hour // the agent is stopped
	c = newClock(c.lastSeen(), fake)
	if got := c.now().Sub(at); got != time.Hour+time.Minute {
		t.Errorf("after a restart: %v", got)
	}

	boot = "two"
	since = time.Second
	c = newClock(c.lastSeen(), fake)
	if got := c.now().Sub(at); got != 0 {
		t.Errorf("after a boot nothing is known to have passed: %v", got)
	}

	since += time.Minute
	if got := c.now().Sub(at); got != time.Minute {
		t.Errorf("a minute after the boot: %v", got)
	}
}

func TestClockGoesBackOnlyWithANewEpoch(t *testing.T) {
	t.Parallel()
	c := newClock(journal.Seen{}, func() (string, time.Duration) { return "one", 0 })
	right := time.Date(2026, 1, 1, 12, 0, 0, 0, time.UTC)
	ahead := right.AddDate(0, 1, 0)
	c.advance(1, ahead)
	c.advance(2, right)
	c.advance(1, ahead) // a message that has waited in a queue
	c.advance(2, right.Add(-time.Hour))
	if got := newClock(c.lastSeen(), c.boot).now(); !got.Equal(right) {
		t.Errorf("it is %s, want %s", got, right)
	}
}

func TestBootTime(t *testing.T) {
	t.Parallel()
	id := sys.BootID()
	a := sys.SinceBoot()
	_ = sys.BootID()
	b := sys.SinceBoot()
	if id == "" || a <= 0 || b < a {
		t.Errorf("%q %v %v", id, a, b)
	}
}
