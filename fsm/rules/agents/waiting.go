package agents

import (
	"fmt"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// HostWaits returns why a host can get no changes at present, in words for its users, or "" if its agent is connected
// and takes orders.
func HostWaits(r state.Reader, hostID string) string {
	a, ok := state.Find[model.Agent](r, model.AgentOfHost(hostID))
	if !ok {
		if i, ok := state.Get[model.InstanceRow](r, hostID); ok && i.Agentless {
			return model.NoAgent
		}

		return "no agent has enrolled for this host yet"
	}

	if why := busWaits(r); why != "" { // it hides whether agents are connected
		return why
	}

	if why := WaitsFor(r, hostID); why != "" {
		return why
	}

	p, ok := state.Get[model.Presence](r, a.ID)
	if ok && p.Up {
		return ""
	}

	text := "agent offline"
	if ok && !p.Since.IsZero() {
		text += " since " + showTime(p.Since)
	}

	if i, ok := state.Get[model.InstanceRow](r, hostID); ok &&
		(i.State == model.InstanceStopped || i.State == model.InstancePaused) {
		return text + fmt.Sprintf(", as its machine is %s", i.State)
	}

	return text
}

// ChangeWaits returns why an open change is not done yet; "" if it is done. first is the open change of its host with
// the lowest number.
func ChangeWaits(r state.Reader, first, c *model.Change) string {
	if c.Done {
		return ""
	}

	if first != nil && first.OrderNum < c.OrderNum {
		return fmt.Sprintf("behind change %d: %s", first.OrderNum, ChangeWaits(r, nil, first))
	}

	o, sent := state.Get[model.Order](r, c.Order)
	if why := Withheld(r, c); why != "" && !sent {
		if also := WaitsFor(r, c.HostID); also != "" {
			return why + "; " + also
		}

		return why
	}

	began := sent && o.Answered
	trial := ""
	if sent && !c.Canceled {
		if timeout := lookup.RiskyTimeout(r, c); timeout > 0 {
			trial = fmt.Sprintf("; it is risky: the agent undoes it unless the machine works within %d s after its last task",
				timeout)
		}
	}

	if why := HostWaits(r, c.HostID); why != "" {
		var deadline time.Time
		if sent {
			deadline, _ = rebootDeadline(r, o)
		}

		switch {
		case !deadline.IsZero():
			why = "rebooting; " + why + "; it must be back by " + showTime(deadline)
		case c.Canceled:
			why = "canceled, but the agent does not know yet; " + why
		case began:
			why += "; it had begun this change"
		}

		return why + trial
	}

	switch {
	case !sent:
		return "about to be sent to the agent"
	case c.Canceled:
		return "canceled: the agent ends its current task first"
	case began:
		return "agent at work since " + showTime(o.Issued) + trial
	}

	return "sent to the agent at " + showTime(o.Issued) + ", no response yet" + trial
}
