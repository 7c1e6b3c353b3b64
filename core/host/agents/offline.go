package agents

import (
	"context"
	"time"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// offlineAfter is how long an agent must have been disconnected before people are notified.
const offlineAfter = 5 * time.Minute

// ReportOffline notifies people, once, of each host whose agent has been disconnected for five minutes. It postpones
// that while a reboot that Muster has ordered is within its time limit.
func ReportOffline(ctx context.Context, store state.Updater, view *state.View) error {
	for _, presence := range state.List[model.Presence](view, model.SilentAgents) {
		err := view.Guard().Isolate("report offline agent", presence.AgentID, func() error {
			if _, isDue := overdueAgent(view, presence); !isDue {
				return nil
			}

			// A notice is queued for each of the organization's channels, so one host may already fill a commit.
			return store.Update(ctx, func(tx *state.Tx) error { return reportOffline(tx, presence.AgentID) })
		})
		if err != nil {
			return err
		}
	}

	return nil
}

func reportOffline(tx *state.Tx, agentID string) error {
	presence, ok := state.Edit[model.Presence](tx, agentID)
	if !ok {
		return nil
	}

	agent, isDue := overdueAgent(tx, presence)
	if !isDue {
		return nil
	}

	presence.ReportedOffline = true
	if err := state.Put(tx, presence); err != nil {
		return err
	}

	text := "the host is offline: its agent has been silent since " + formatTime(presence.Since)
	return notify.Host(tx, model.AgentLogOf, model.NoticeOffline, agent.HostID, text)
}

// overdueAgent returns the agent of a presence if it should now be reported as offline.
func overdueAgent(r state.Reader, presence *model.Presence) (*model.Agent, bool) {
	if presence.Up || presence.ReportedOffline || r.Now().Sub(presence.Since) < offlineAfter {
		return nil, false
	}

	agent, ok := state.Get[model.Agent](r, presence.AgentID)
	return agent, ok && !isRebooting(r, agent.HostID)
}

// isRebooting reports whether Muster is rebooting a disconnected host, through its agent or its platform, and still
// expects it back.
func isRebooting(r state.Reader, hostID string) bool {
	for _, order := range state.List[model.Order](r, model.OpenOrderOf(hostID)) {
		if deadline, _ := rebootDeadline(r, order); r.Now().Before(deadline) {
			return true
		}
	}

	machine, ok := state.Get[model.MachineRow](r, hostID)
	if !ok {
		return false
	}

	work, ok := state.Get[model.MachineWork](r, machine.ID)
	return ok && work.Do == model.ActionReboot && !work.Failed && work.Error == ""
}
