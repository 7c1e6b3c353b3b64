package gate

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Places decides which of an environment's hosts may start a change now, according to its maintenance windows and its
// limit of concurrent hosts. Each host in progress takes one place.
//
// For example, an environment with 20 hosts and a limit of 10% has two places. If web1 is having its turn in a rollout
// while a driver is restarting the machine of web2, both are taken, and web3 has to wait.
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
		p.load()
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

// load reads how many places there are, and which hosts have taken one.
func (p *Places) load() {
	p.limit = p.countPlaces()
	p.busy = p.findBusyHosts()
}

// countPlaces returns how many hosts may be in progress. Like a batch size, the limit is a number or a percentage.
func (p *Places) countPlaces() int {
	hosts := state.Keys[model.HostRow](p.r, model.ObjectsOf(p.envID))
	return model.Waves{Batch: p.gates.MaxHosts}.Size(len(hosts))
}

// findBusyHosts returns the set of the IDs of the hosts that take a place.
func (p *Places) findBusyHosts() map[string]bool {
	busy := map[string]bool{}
	for _, id := range slices.Concat(p.hostsInTurn(), p.hostsWithDriverWork(), p.hostsBusyBeforeRestore()) {
		// The limit keeps enough hosts in service, and a machine that is still being provisioned isn't one of them.
		if machine, ok := state.Get[model.MachineRow](p.r, id); !ok || !machine.Provisioning {
			busy[id] = true
		}
	}

	return busy
}

// hostsInTurn returns the hosts that are having their turn in any rollout.
func (p *Places) hostsInTurn() (ids []string) {
	for _, turn := range state.List[model.RolloutHostRow](p.r, model.RunningIn(p.envID)) {
		ids = append(ids, turn.HostID)
	}

	return ids
}

// hostsWithDriverWork returns the hosts whose machine a platform's driver is working on, for example to power it off.
func (p *Places) hostsWithDriverWork() (ids []string) {
	for _, work := range state.List[model.MachineWork](p.r, model.MachineWorkOf(p.orgID)) {
		if p.isInEnvironment(work.HostID) && work.Blocks() {
			ids = append(ids, work.HostID)
		}
	}

	return ids
}

// hostsBusyBeforeRestore returns the hosts that are still running an order from before the cluster was restored from
// a backup. The backup may be older than their turn, in which case hostsInTurn misses them.
func (p *Places) hostsBusyBeforeRestore() (ids []string) {
	// Read outside the transaction, which would otherwise conflict with every new order in the organization.
	for _, order := range state.List[model.Order](state.Committed(p.r), model.OpenOrdersIn(p.orgID)) {
		isFromBeforeRestore := order.Epoch != p.r.Epoch() // each restore starts a new epoch
		if isFromBeforeRestore && p.isInEnvironment(order.HostID) {
			ids = append(ids, order.HostID)
		}
	}

	return ids
}

func (p *Places) isInEnvironment(hostID string) bool {
	host, ok := state.Get[model.HostRow](p.r, hostID)
	return ok && host.EnvID() == p.envID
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
