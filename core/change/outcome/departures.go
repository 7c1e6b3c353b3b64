package outcome

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const departedNote = "not waiting for ephemeral hosts that are offline: "

// hasDeparted reports whether a host is ephemeral, and is going to be retired unless it returns.
func (j *judge) hasDeparted(hostID string) bool {
	departure := j.departures[hostID]
	return departure != nil && !departure.MayBeOutage
}

// isExcused reports whether one of the scope's own rollouts can succeed without a host that it is waiting for. The
// change must have worked elsewhere, and must not have reached this host, which it may have cut off.
func (j *judge) isExcused(p model.RolloutProgress, h model.RolloutHost) bool {
	ro, ok := state.Get[model.RolloutRow](j.State, model.RolloutKey(j.OrgID, p.ID))
	isDelivered := ok && !ro.Unreleased && p.State == model.RolloutRunning && p.Counts.Succeeded > 0

	// Canceled hosts are reported only when the rollout ends.
	return isDelivered && p.Counts.Canceled == 0 && h.State == model.RolloutPending && j.hasDeparted(h.UUID)
}

// judgeDepartures names the selected hosts that have departed, instead of judging them. If the scope asks for the state
// of hosts and not for a change, it also reports the hosts whose retirement needs a person.
func (j *judge) judgeDepartures(selected []*host) {
	isStatus := !j.isDeployment() && len(j.scope.Rollouts) == 0 && j.scope.DriftBefore.IsZero()
	for _, h := range selected {
		switch {
		case j.departures[h.Row.ID] == nil || !j.isJudged(h):
		case j.hasDeparted(h.Row.ID) && !j.explained[h.Row.ID]:
			j.explained[h.Row.ID] = true
			j.addHost(h, note(departedNote), "")
		case !j.hasDeparted(h.Row.ID) && isStatus:
			text := "most ephemeral hosts of " + h.Summary.Environment + " are offline, which may be an outage, " +
				"so Muster won't retire "
			j.addHost(h, blocked(text, hostCommand("host retire --skip-cleanup")), "")
		}
	}
}
