package agents

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// recordChangeInHistory adds a finished change to its host's history. old is the change's previous row. If that was
// finished too, the results are late, and only what they alter is recorded.
func recordChangeInHistory(tx *state.Tx, old, c *model.Change) error {
	rec := DescribeChange(tx.Untracked(), c)
	rec.Millis = millisSince(tx, cmp.Or(c.Started, c.Created))

	var oldResult model.RolloutState
	var oldPackages []model.PackageChange
	if old.Done {
		old = lookup.WithTasks(tx.Untracked(), old)
		oldResult = changeResult(old)
		oldPackages, _ = PatchResult(old.Tasks)
	}

	if rec.Result != oldResult {
		if err := notify.AddHistory(tx, rec); err != nil {
			return err
		}
	}

	// The packages and the reboot also appear in the host's inventory, so they are not secret.
	packages, reboot := PatchResult(c.Tasks)
	if slices.Equal(packages, oldPackages) {
		return nil
	}

	return notify.AddHistory(tx, model.HistoryRecord{
		HostID:   c.HostID,
		Kind:     model.HistoryUpgrades,
		Actor:    c.Actor,
		Change:   rec.Change,
		Rollouts: rec.Rollouts,
		Packages: packages,
		Reboot:   reboot,
	})
}

// DescribeChange returns the history record for a change, which must have its tasks. The record says only what a
// viewer without access to secrets may know.
func DescribeChange(r state.Reader, c *model.Change) model.HistoryRecord {
	rec := model.HistoryRecord{
		HostID:  c.HostID,
		Kind:    model.HistoryChange,
		Actor:   c.Actor,
		Message: c.ShownDescription(),
		Result:  changeResult(c),
		Change:  &c.OrderNum,
	}

	if c.Cause.Request != "" {
		rec.Requests = []string{c.Cause.Request}
	}

	for _, key := range c.Rollouts() {
		if rollout, ok := state.Get[model.RolloutRow](r, key); ok {
			notify.AddCause(&rec, rollout)
		}
	}

	if slices.ContainsFunc(c.Tasks, isPatchTask) {
		rec.Kind = model.HistoryPatch
		_, rec.Reboot = PatchResult(c.Tasks)
	}

	if rec.Result != model.RolloutFailed {
		return rec
	}

	tasks := VisibleTasks(c, func(_ model.Owner, secret bool) bool { return !secret })
	if i := model.FirstTask(tasks, model.TaskError); i >= 0 {
		rec.Step = fmt.Sprintf("%d of %d: %s", i+1, len(tasks), tasks[i].Title())
		rec.Error = tasks[i].Error
	}

	return rec
}

func changeResult(c *model.Change) model.RolloutState {
	switch {
	case !c.Done:
		return model.RolloutPending
	case c.Failed() && c.Canceled:
		return model.RolloutCanceled
	case c.Failed():
		return model.RolloutFailed
	}

	return model.RolloutSucceeded
}

// recordExecutionInHistory adds a finished execution to the history of the host on which it ran. The record omits the
// command's arguments, which may contain the secrets of other hosts. The audit log has them, masked.
func recordExecutionInHistory(tx *state.Tx, e *model.ExecutionRow) error {
	rollout, ok := state.Get[model.RolloutRow](tx.Untracked(), e.Rollout)
	if !ok || (e.Canceled && e.Token == "") || e.Kind == model.ExecuteHealth { // failed health checks appear as drift
		return nil
	}

	rec := DescribeExecution(rollout, e.Name)
	rec.HostID = e.RunsOn()
	rec.Result = ExecutionState(e)
	rec.Error = e.Failure
	rec.Millis = millisSince(tx, e.Started)
	return notify.AddHistory(tx, rec)
}

// DescribeExecution returns the history record for a rollout's execution with a name, without its host and result.
func DescribeExecution(rollout *model.RolloutRow, name string) model.HistoryRecord {
	rec := model.HistoryRecord{Kind: model.HistoryCommand, Actor: rollout.Actor, Message: rollout.Title}
	notify.AddCause(&rec, rollout)

	// The execution is only a part of the rollout, such as its health check.
	if !isCommand(rollout) || name != rollout.Action.Action {
		rec.Step = name
	}

	return rec
}

// recordTurnInHistory adds an action on a selection to a host's history, unless a change or an execution describes it.
func recordTurnInHistory(tx *state.Tx, row *model.RolloutHostRow) error {
	hasActed := row.State == model.RolloutSucceeded && !row.Started.IsZero()
	if len(row.Changes) > 0 || (!hasActed && row.State != model.RolloutFailed) {
		return nil
	}

	rollout, ok := state.Get[model.RolloutRow](tx.Untracked(), row.Rollout)
	if !ok || rollout.Action == nil || isCommand(rollout) {
		return nil
	}

	rec := model.HistoryRecord{
		HostID:  row.HostID,
		Kind:    model.HistoryEdit,
		Actor:   rollout.Actor,
		Message: rollout.Title,
		Result:  row.State,
		Millis:  millisSince(tx, row.Started),
	}

	if row.State == model.RolloutFailed {
		rec.Error = row.Reason
	}

	notify.AddCause(&rec, rollout)
	return notify.AddHistory(tx, rec)
}

// isCommand reports whether a rollout runs one command on each of its hosts.
func isCommand(rollout *model.RolloutRow) bool {
	return rollout.Action != nil && rollout.Action.Action == model.ExecuteCommand
}

// millisSince returns the milliseconds from start to the transaction's time, or 0 if start is zero.
func millisSince(tx *state.Tx, start time.Time) int64 {
	if start.IsZero() {
		return 0
	}

	return max(tx.Now().Sub(start).Milliseconds(), 0)
}
