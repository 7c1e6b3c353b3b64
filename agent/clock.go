package agent

import (
	"sync"
	"time"

	"github.com/muster-hq/muster/agent/journal"
)

// clock is the organization's time as far as this agent knows it: the highest time in a correctly signed message of the
// latest epoch, plus the time that has passed since. The machine's wall clock may be wrong by years, so the passed time
// is counted by the time since boot, which includes suspend and continues when the agent restarts. After a reboot it
// starts from the last known time.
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

// advance moves the clock forward to t, a time of an epoch. The first time of a later epoch may also set it back, since
// the cluster's time was possibly reset. Times of earlier epochs are ignored.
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
