package agents

import (
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxUnsuspicious is how many of an environment's ephemeral hosts can always be offline without suggesting an outage.
const maxUnsuspicious = 3

// Departure is an ephemeral host that is offline, and that nothing protects from being retired.
type Departure struct {
	Agent *model.Agent
	Host  *model.HostRow
	Since time.Time // when it went offline

	// MayBeOutage means that most of the environment's ephemeral hosts are offline, so none of them may be retired.
	MayBeOutage bool
}

// Departures returns the departures among a range of ephemeral agents, by host ID.
func Departures(r state.Reader, agentRange string) map[string]*Departure {
	all := map[string]*Departure{}
	total := map[string]int{} // by environment ID
	offline := map[string]int{}
	for _, agent := range state.List[model.Agent](r, agentRange) {
		host, ok := state.Get[model.HostRow](r, agent.HostID)
		if !ok {
			continue
		}

		total[host.EnvID()]++
		if IsOffline(r, agent) {
			offline[host.EnvID()]++
		}

		if departure := DepartureOf(r, agent); departure != nil {
			all[host.ID] = departure
		}
	}

	// Hosts count as soon as they are offline. An outage reaches them seconds apart, so they would never be due together.
	for _, departure := range all {
		envID := departure.Host.EnvID()
		departure.MayBeOutage = offline[envID] > max(total[envID]/2, maxUnsuspicious)
	}

	return all
}

// DepartureOf returns the departure of an ephemeral agent's host, without MayBeOutage, or nil if there is none.
func DepartureOf(r state.Reader, agent *model.Agent) *Departure {
	presence, ok := state.Get[model.Presence](r, agent.ID)
	if !ok || presence.Up || presence.Pause.Local != "" {
		return nil
	}

	host, err := lookup.ByID[model.HostRow](r, agent.OrgID, agent.HostID)
	if err != nil || isKept(r, host) {
		return nil
	}

	return &Departure{Agent: agent, Host: host, Since: presence.Since}
}

// isKept reports whether someone relies on an ephemeral host, or expects it to return.
func isKept(r state.Reader, host *model.HostRow) bool {
	switch machine, ok := state.Get[model.MachineRow](r, host.ID); {
	case !ok, machine.PlatformID != "", machine.Lock.CheckUnlocked("the machine") != nil:
		return true
	case host.Pause != nil, isRebooting(r, host.ID), lookup.Suspended(r, host.OrgID):
		return true
	}

	// A host list adapts to the loss of a host, but a link would break the hosts that read it. An environment that waits
	// for a promotion may have a link that the latest state lacks.
	isTarget := func(version state.Reader) bool { return isLinkTarget(version, host) }
	return lookup.SiteOf(r, host.OrgID, host.ID) != "" || slices.ContainsFunc(revision.Versions(r, host.OrgID), isTarget)
}

func isLinkTarget(r state.Reader, host *model.HostRow) bool {
	links := state.List[model.SettingRow](r, model.LinksOf(host.OrgID))
	return slices.ContainsFunc(links, func(setting *model.SettingRow) bool {
		target, err := model.ParseLink(setting.Link)
		return err == nil && target.Host == host.Name && target.Environment == lookup.EnvironmentName(r, host.EnvID())
	})
}
