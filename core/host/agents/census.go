package agents

import (
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Census describes the agents of all organizations.
type Census struct {
	Online, Offline int
	// OldestDue is the change that has been due for the longest time, or nil. A change is due if nothing holds it back,
	// and its agent is connected but has not begun it.
	OldestDue *model.Change
	DueSince  time.Time
}

// TakeCensus counts the online and offline agents, and finds the change that has been due the longest. It reads every
// agent in the cluster.
func TakeCensus(r state.Reader) (c Census) {
	for _, a := range state.List[model.Agent](r, model.AllAgents) {
		p, ok := state.Get[model.Presence](r, a.ID)
		if !ok || !p.Up {
			c.Offline++
			continue
		}

		c.Online++
		first := FirstOpen(r, a.HostID)
		if first == nil {
			continue
		}

		if since, due := dueSince(r, first, p); due && (c.OldestDue == nil || since.Before(c.DueSince)) {
			c.OldestDue = first
			c.DueSince = since
		}
	}

	return c
}

// dueSince reports whether the first open change of a connected agent is due, and since when.
func dueSince(r state.Reader, c *model.Change, p *model.Presence) (time.Time, bool) {
	if WithheldReason(r, c) != "" || HostWaitReason(r, c.HostID) != "" {
		return time.Time{}, false
	}

	times := []time.Time{c.Created, p.Since}
	if o, sent := state.Get[model.Order](r, c.Order); sent && o.Answered {
		return time.Time{}, false
	} else if sent {
		times = append(times, o.Issued)
	}

	if previous, ok := state.Find[model.Change](r, model.ChangeNumbered(c.HostID, c.OrderNum-1)); ok {
		times = append(times, previous.Ended)
	}

	return slices.MaxFunc(times, time.Time.Compare), true
}
