package agents

import (
	"fmt"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// HostWaitReason returns a message for users that explains why a host cannot receive changes now. It returns "" if the
// agent is connected and accepts orders.
func HostWaitReason(r state.Reader, hostID string) string {
	a, ok := state.Find[model.Agent](r, model.AgentOfHost(hostID))
	if !ok {
		if i, ok := state.Get[model.MachineRow](r, hostID); ok && i.Agentless {
			return model.NoAgent
		}

		return "no agent has enrolled for this host yet"
	}

	if why := busWaitReason(r); why != "" { // without the message bus, nobody knows which agents are connected
		return why
	}

	if why := BlockedReason(r, hostID); why != "" {
		return why
	}

	p, ok := state.Get[model.Presence](r, a.ID)
	if ok && p.Up {
		return ""
	}

	text := "agent offline"
	if ok && !p.Since.IsZero() {
		text += " since " + formatTime(p.Since)
	}

	if i, ok := state.Get[model.MachineRow](r, hostID); ok &&
		(i.State == model.MachineStopped || i.State == model.MachinePaused) {
		return text + fmt.Sprintf(", as its machine is %s", i.State)
	}

	return text
}

// ChangeWaitReason returns a message for users that explains why change c has not finished, or "" if it has. first is
// the host's open change with the lowest number, or nil. If c is queued behind first, the message explains what first
// is waiting for.
func ChangeWaitReason(r state.Reader, first, c *model.Change) string {
	if c.Done {
		return ""
	}

	if first != nil && first.OrderNum < c.OrderNum {
		return fmt.Sprintf("behind change %d: %s", first.OrderNum, ChangeWaitReason(r, nil, first))
	}

	// A change can be withheld, for example by its rollout, only until its order is sent.
	o, sent := state.Get[model.Order](r, c.Order)
	if why := WithheldReason(r, c); why != "" && !sent {
		return WithAgentReason(r, c.HostID, why)
	}

	if sent {
		return orderWaitReason(r, c, o)
	}

	why := HostWaitReason(r, c.HostID)
	switch {
	case why == "":
		return "about to be sent to the agent"
	case c.Canceled:
		return canceledUnknownText + why
	}

	return why
}

// WithAgentReason extends the reason why a host's work is held back, if its agent is also offline or takes no orders.
func WithAgentReason(r state.Reader, hostID, reason string) string {
	if also := BlockedReason(r, hostID); also != "" {
		return reason + "; " + also
	}

	if agent, ok := state.Find[model.Agent](r, model.AgentOfHost(hostID)); ok && IsOffline(r, agent) {
		return reason + "; " + HostWaitReason(r, hostID)
	}

	return reason
}

const canceledUnknownText = "canceled, but the agent does not know yet; "

// orderWaitReason explains why change c has not finished although its order o (the message that tells the agent to run
// it) was sent. The message says whether the agent is reachable and has started, and warns if the agent may still undo
// the change because it is risky.
func orderWaitReason(r state.Reader, c *model.Change, o *model.Order) string {
	riskNote := ""
	if !c.Canceled {
		if timeout := lookup.RiskyTimeout(r, c); timeout > 0 {
			riskNote = fmt.Sprintf(
				"; it is risky: the agent undoes it unless the machine works within %d s after its last task", timeout)
		}
	}

	if why := HostWaitReason(r, c.HostID); why != "" {
		// The deadline is zero unless the agent is offline because the change reboots the machine.
		deadline, _ := rebootDeadline(r, o)
		switch {
		case !deadline.IsZero():
			why = "rebooting; " + why + "; it must be back by " + formatTime(deadline)
		case c.Canceled:
			why = canceledUnknownText + why
		case o.Answered:
			why += "; it had begun this change"
		}

		return why + riskNote
	}

	switch {
	case c.Canceled:
		return "canceled: the agent ends its current task first"
	case o.Answered:
		return "running on the host since " + formatTime(o.Issued) + riskNote
	}

	return "sent to the agent at " + formatTime(o.Issued) + ", no response yet" + riskNote
}
