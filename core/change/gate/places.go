package gate

import (
	"fmt"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Places decides which of an environment's hosts may start a change now, according to its maintenance windows and its
// limit of concurrent hosts. Each host in progress takes one place.
type Places struct {
	r            state.Reader
	orgID, envID string
	gates        model.Gates
	opens        time.Time       // start of the next window; not in the future while a window is open
	limit        int             // number of places; set together with busy
	busy         map[string]bool // ids of the hosts in progress; nil until it is needed
}

// NewPlaces returns the places of an environment with the given gates.
func NewPlaces(r state.Reader, orgID, envID string, gates model.Gates) *Places {
	return &Places{r: r, orgID: orgID, envID: envID, gates: gates, opens: gates.Opens(r.Now())}
}

// TrackPlaces makes a transaction conflict with any other that takes a place in the same environment, so that two
// cannot both take the last one.
func TrackPlaces(tx *state.Tx, orgID, envID string, gates model.Gates) {
	if gates.MaxHosts != "" {
		state.Keys[model.MachineWork](tx, model.MachineWorkOf(orgID))
		state.Keys[model.RolloutHostRow](tx, model.RunningIn(envID))
	}
}

// closedReason explains why no maintenance window is open, or returns "" if one is.
func (p *Places) closedReason() string {
	switch {
	case p.opens.IsZero():
		return "the leader does not know the time zone of the windows"
	case p.opens.After(p.r.Now()):
		return "the next window opens at " + model.FormatTime(p.opens)
	}

	return ""
}

// IsClosedFor reports whether a host has to wait for a maintenance window.
func (p *Places) IsClosedFor(hostID string) bool {
	return p.gates.Paces() && inService(p.r, hostID) && p.closedReason() != ""
}

// WaitReason explains why a host may not start a change now, or returns "" if it may. If anyTime is set, maintenance
// windows are ignored.
func (p *Places) WaitReason(hostID string, anyTime bool) string {
	if !p.gates.Paces() || !inService(p.r, hostID) {
		return ""
	}

	if why := p.closedReason(); why != "" && !anyTime {
		return why
	}

	if p.gates.MaxHosts == "" {
		return ""
	}

	if p.busy == nil {
		p.count()
	}

	if !p.busy[hostID] && len(p.busy) >= p.limit {
		return fmt.Sprintf("the limit of hosts in progress (%s) is reached", p.gates.MaxHosts)
	}

	return ""
}

// Take is like WaitReason, but also reserves a place for a host that may start.
func (p *Places) Take(hostID string, anyTime bool) string {
	why := p.WaitReason(hostID, anyTime)
	if why == "" && p.busy != nil && inService(p.r, hostID) {
		p.busy[hostID] = true
	}

	return why
}

// count finds the hosts in progress: those whose turn is running, those on whose machine a driver works, and those
// that are still running an order from before a restore, whose turn the snapshot may lack.
func (p *Places) count() {
	var ids []string
	for _, row := range state.List[model.RolloutHostRow](p.r, model.RunningIn(p.envID)) {
		ids = append(ids, row.HostID)
	}

	for _, w := range state.List[model.MachineWork](p.r, model.MachineWorkOf(p.orgID)) {
		if h, ok := state.Get[model.HostRow](p.r, w.HostID); ok && h.EnvID() == p.envID && w.Blocks() {
			ids = append(ids, h.ID)
		}
	}

	// A transaction must not conflict with this range, which changes with every order in the organization.
	for _, order := range state.List[model.Order](state.Committed(p.r), model.OpenOrdersIn(p.orgID)) {
		if order.Epoch == p.r.Epoch() {
			continue
		}

		if h, ok := state.Get[model.HostRow](p.r, order.HostID); ok && h.EnvID() == p.envID {
			ids = append(ids, h.ID)
		}
	}

	p.busy = map[string]bool{}
	for _, id := range ids {
		if i, ok := state.Get[model.MachineRow](p.r, id); !ok || !i.Provisioning {
			p.busy[id] = true
		}
	}

	p.limit = model.Waves{Batch: p.gates.MaxHosts}.Size(len(state.Keys[model.HostRow](p.r, model.ObjectsOf(p.envID))))
}

// UntilWindow returns the time until the next window of an organization opens, or most if that is sooner.
func UntilWindow(r state.Reader, orgID string, most time.Duration) time.Duration {
	for _, g := range delivery.GatesOf(r, orgID) {
		if left := g.Opens(r.Now()).Sub(r.Now()); left > 0 {
			most = min(most, left)
		}
	}

	return most
}
