package outcome

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// OfAwaitedApply returns the state of the apply that a postponed destruction is waiting for.
func OfAwaitedApply(r state.Reader, index *fleet.Index, work *model.MachineWork) (model.OutcomeState, error) {
	caller := Caller{
		Viewer: rollout.Viewer{State: r, OrgID: work.OrgID, See: resolve.SeeAll},
		Fleet:  index,
		Access: fleet.FullAccess(),
	}
	caller.Grants = access.Uniform(model.AllPermissions)

	result, err := Get(caller, model.OutcomeScope{
		Site:        work.Apply.Site,
		Only:        work.Apply.Only,
		Rollouts:    work.Apply.Rollouts,
		Machines:    work.Apply.Machines,
		DriftBefore: work.Apply.DriftBefore,
	})
	if err != nil || result.State != model.OutcomeSucceeded {
		return result.State, err
	}

	host, ok := state.Get[model.HostRow](r, work.HostID)
	if !ok || revision.TrackOf(r, host.EnvID()) == model.MainTrack {
		return result.State, nil
	}

	// An apply doesn't answer for the applications in an environment with promoteFrom, but the hosts that take over
	// there must work too.
	result, err = Get(caller, model.OutcomeScope{
		Environment: lookup.EnvironmentName(r, host.EnvID()),
		DriftBefore: model.IgnoreDrift(),
	})

	return result.State, err
}

// judgePower records that the site's machine for a host is known not to run. Machines don't wait for promotion, so
// this applies in every environment.
func (j *judge) judgePower(h *host) {
	if j.scope.Site == "" || j.envID != "" || h.Row.Observed || !j.owns(h, h.Row.ID) {
		return
	}

	machine, ok := state.Get[model.MachineRow](j.State, h.Row.ID)
	if !ok || machine.Provisioning || machine.Gone || lookup.SiteOf(j.State, j.OrgID, machine.ID) != j.scope.Site {
		return
	}

	switch machine.State {
	case model.MachineStopped, model.MachineError:
		j.addHost(h, blocked("the machine is off for ", hostCommand("machine start")), cmp.Or(machine.Error, machine.Reason))
	case model.MachinePaused:
		j.addHost(h, blocked("the machine is paused for ", hostCommand("machine resume")), machine.Reason)
	}
}

// judgeDisk reports whether an apply can't provision a host without the permission to erase its disk, and records why.
func (j *judge) judgeDisk(h *host) bool {
	const outdated = "it was built from other settings, and its agent has not enrolled"
	next := hostCommand("apply --destroy")
	switch work, ok := machines.WorkOn(j.State, h.Row.ID); {
	case !ok || j.scope.Site == "":
		return false
	case machines.IsOutdated(j.State, h.Row.ID):
		j.addHost(h, blocked("the machine has to be rebuilt for ", next), outdated)
	case work.ErasesServer && work.Failed && !slices.Contains(j.scope.Machines, h.name()):
		j.addHost(h, blocked("another installation would erase the server of ", next), work.Error)
	default:
		return false
	}

	return true
}
