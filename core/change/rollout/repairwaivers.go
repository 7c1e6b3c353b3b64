package rollout

import (
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// waivedDrift is drift that no repair restores, but that other work of the same request may overwrite.
type waivedDrift struct {
	host  *model.HostRow
	drift *model.DriftRow
}

// AddToPlan adds the repairs to the plan of the request's edits, along with what both leave alone. tx is the dry run.
func (p *Repairs) AddToPlan(tx *state.Tx, out *model.Plan) {
	var previous *model.HostRow
	for _, w := range p.waived {
		if w.host != previous && p.mayRead(w.host.EnvID(), w.host.ID) {
			tasks := slices.Concat(p.retriedTasks(w.host), p.movingTasks(tx, w.host))
			agents.AddOverwrittenWaivers(p.State, out, w.host, tasks)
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

// movingTasks returns the tasks with which the repairs move a host to other values, by withdrawing canceled revisions
// and by continuing stopped rollouts. It leaves tx as it is.
func (p *Repairs) movingTasks(tx *state.Tx, host *model.HostRow) (tasks []model.Task) {
	// A turn that can't be planned overwrites nothing, and its rollout will report the error.
	_ = tx.RunAndDiscard(func() error {
		if work := p.work[host.ID]; work.withdraws() {
			if err := delivery.Withdraw(tx, host, work.Canceled, work.failedWork()); err != nil {
				return err
			}

			tasks = tasksOnHost(tx, host.ID, delivery.OwnChanges(tx))
		}

		for _, s := range p.retried {
			row, ok := state.Get[model.RolloutHostRow](tx, model.RolloutHostKey(s.Key(), host.ID))
			if !ok || (row.State != model.RolloutPending && row.State != model.RolloutFailed) {
				continue
			}

			if err := s.moveTarget(tx, host.ID); err != nil {
				return err
			}

			tasks = append(tasks, tasksOnHost(tx, host.ID, changesOfTurn(tx, row))...)
		}

		return nil
	})

	return tasks
}

func tasksOnHost(r state.Reader, hostID string, changes []*model.Change) (tasks []model.Task) {
	for _, change := range changes {
		if change.HostID == hostID {
			tasks = append(tasks, lookup.WithTasks(r, change).Tasks...)
		}
	}

	return tasks
}
