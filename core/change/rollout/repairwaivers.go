package rollout

import (
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
)

// waivedDrift is drift that no repair restores, but that other work of the same request may overwrite.
type waivedDrift struct {
	host  *model.HostRow
	drift *model.DriftRow
}

// AddToPlan adds the repairs to the plan of the request's edits, along with what both leave alone.
func (p *Repairs) AddToPlan(out *model.Plan) {
	var previous *model.HostRow
	for _, w := range p.waived {
		if w.host != previous && p.mayRead(w.host.EnvID(), w.host.ID) {
			agents.AddOverwrittenWaivers(p.State, out, w.host, p.retriedTasks(w.host))
		}

		previous = w.host
		if !agents.OverwritesWaived(out, w.drift) {
			p.leave(w.host, w.drift.Message+" ("+agents.WaiverReason(p.State, w.drift)+")")
		}
	}

	out.Repairs = p.Planned
	out.LeftAlone = append(out.LeftAlone, p.LeftAlone...)
}

// retriedTasks returns the tasks with which the repairs finish a host's failed work. Preview doesn't queue them.
func (p *Repairs) retriedTasks(host *model.HostRow) []model.Task {
	work := p.work[host.ID].failedWork()
	for _, change := range plan.FailedChanges(p.State, host.ID) {
		if p.retrying[change.ID] {
			work.Changes = append(slices.Clip(work.Changes), change.ID)
		}
	}

	if work.IsZero() {
		return nil
	}

	return plan.Finish(revision.ViewOf(p.State, host.ID), host, work).Tasks
}
