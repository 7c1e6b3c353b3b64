package agent

import (
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/journal"
)

// clock estimates the cluster's time: the latest time in a correctly signed message of the newest epoch, plus the time
// elapsed after it arrived.
//
// The machine's wall clock may be wrong by years, so elapsed time is measured with the boot clock, which includes
// suspend and keeps running when the agent restarts. After a reboot, the clock resumes from the last known time.
type clock struct {
	boot func() (id string, since time.Duration)
	mu   sync.Mutex
	seen journal.Seen
}

func newClock(last journal.Seen, boot func() (string, time.Duration)) *clock {
	c := &clock{boot: boot, seen: last}
	if id, since := boot(); id != last.Boot {
		c.seen.Boot = id
		c.seen.Since = since
	}

	return c
}

// advance moves the clock forward to t, a time that the cluster signed in the given epoch. The first time of a later
// epoch may also set the clock back, because a restore may have reset the cluster's time. Times of earlier epochs are
// ignored.
func (c *clock) advance(epoch uint64, t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if epoch > c.seen.Epoch || (epoch == c.seen.Epoch && t.After(c.read())) {
		id, since := c.boot()
		c.seen = journal.Seen{Epoch: epoch, Time: t, Boot: id, Since: since}
	}
}

func (c *clock) now() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.read()
}

func (c *clock) read() time.Time {
	_, since := c.boot()
	return c.seen.Time.Add(max(0, since-c.seen.Since))
}

// lastSeen returns the clock's state for the journal.
func (c *clock) lastSeen() journal.Seen {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.seen
}
