package rollout

import (
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/allow"
)

// checkLimit is how long a check is repeated, and how long it waits for an agent before that.
const checkLimit = 5 * time.Minute

// checkExecution is the name of the execution of a check.
const checkExecution = "check"

// nextCheck returns a step for the hosts whose health check is due, or whose soak (the waiting time before the second
// check) is over or must be cut short. If there are none, the step only has the time at which the next soak ends, if
// any.
func (w World) nextCheck(r state.Reader, s status) (next step) {
	for _, row := range s.rows {
		switch {
		case row.State != model.RolloutRunning || (row.Check != model.CheckDue && row.Check != model.CheckSoaking) ||
			hasOpenChanges(r, row):
			// The host has no check to start or soak to end, or still has work to do.
		case row.Check == model.CheckDue || s.Outcome != "" || !r.Now().Before(row.SoakEnds) ||
			isAgentLost(r, row) || newDriftReason(r, row) != "":
			next.rows = append(next.rows, row)
		case next.at.IsZero() || row.SoakEnds.Before(next.at):
			next.at = row.SoakEnds
		}
	}

	if len(next.rows) == 0 {
		return next
	}

	return step{rollout: new(*s.RolloutRow), rows: next.rows, each: w.check}
}

// hasOpenChanges reports whether a host has unfinished changes in its rollout. Linked settings can add some after the
// host's own work. When they end, its check is due again.
func hasOpenChanges(r state.Reader, row *model.RolloutHostRow) bool {
	return slices.ContainsFunc(agents.ChangesOf(r, row), func(c *model.Change) bool { return !c.Done })
}

func isAgentLost(r state.Reader, row *model.RolloutHostRow) bool {
	a, enrolled := state.Find[model.Agent](r, model.AgentOfHost(row.HostID))
	return !enrolled || agents.IsOffline(r, a)
}

// check starts the health check of a host that has finished its work in a rollout, or its soak (the wait before the
// second check), and stores row. The check is a command that the host's agent runs. It runs no command, and decides
// immediately, if the rollout was canceled, the host has no machine, the agent went offline during the soak, a service
// is broken, or the rollout only has a soak.
func (w World) check(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	host, exists := state.Get[model.HostRow](tx, row.HostID)
	switch {
	case !exists && retires(ro):
		row.Check = model.CheckSkipped
		return agents.EndRolloutHost(tx, row, model.RolloutSucceeded, "it was retired, so nothing was checked")
	case ro.Outcome != "" || !exists:
		// A rollout has an Outcome once it is canceled, reverted or replaced.
		row.Check = ""
		return agents.EndRolloutHost(tx, row, model.RolloutCanceled, "it has done its work, but was not checked to the end")
	case row.Check == model.CheckDue && !delivery.HasMachine(tx, host.ID):
		row.Check = model.CheckSkipped
		return agents.EndRolloutHost(tx, row, model.RolloutSucceeded,
			"it has no machine with an agent, so nothing was checked")
	case row.Check == model.CheckSoaking && isAgentLost(tx, row):
		return failCheck(tx, row, "its agent went offline during the soak")
	case ro.Waves.Check == "" || newDriftReason(tx, row) != "":
		// The empty string says that no command failed. endCheck itself fails a host with a broken service.
		return endCheck(tx, ro, row, "")
	}

	if err := w.MayCheck(tx, ro.Author, host); err != nil {
		return failCheck(tx, row, "the check cannot run: "+err.Error())
	}

	row.Check = model.CheckRunning
	err := agents.StartExecution(tx, row, model.ExecutionSpec{
		Name:    checkExecution,
		Kind:    model.ExecuteCommand,
		Limit:   checkLimit,
		Expires: checkLimit,
		Payload: model.ToJSON(model.CommandPayload{Argv: []string{"sh", "-c", ro.Waves.Check}, Repeat: true}),
	})

	if err != nil {
		return err
	}

	return state.Put(tx, row)
}

// MayCheck returns a Forbidden error unless the author of a health check may run commands on a host, and its machine
// allows commands. It must be called for each host when the check runs, because links, deferred plans and corrections
// can add hosts that were unknown when the check was requested.
func (w World) MayCheck(r state.Reader, author model.Actor, h *model.HostRow) error {
	if !w.mayExecute(r, author, h) {
		return model.Errorf(model.Forbidden, "%s may not run commands on the host", author.Name)
	}

	if err := inventory.Allowed(r, h.ID).Check(allow.Commands); err != nil {
		return model.Errorf(model.Forbidden, "%s", err)
	}

	return nil
}

// afterCheck continues the turn of a host whose check execution has ended. The result is discarded if the host has
// received more work in the meantime.
func afterCheck(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	done, ok := agents.ExecutionOf(tx, row, row.Awaits)
	row.Awaits = ""
	if !ok || row.Check != model.CheckRunning {
		return state.Put(tx, row)
	}

	return endCheck(tx, ro, row, done.Failure)
}

// endCheck handles the result of a health check. failure is "" if the check passed. It starts the soak (the wait before
// a second check) after a first successful check if the rollout has one, and otherwise ends the host's turn. If the
// host has new changes, the check is repeated after them.
func endCheck(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow, failure string) error {
	soak := ro.EffectiveWaves(row.EnvID).SoakTime()
	soaked := !row.SoakEnds.IsZero()
	switch broken := newDriftReason(tx, row); {
	case hasOpenChanges(tx, row):
		row.Check = model.CheckDue
		return state.Put(tx, row)
	case broken != "":
		row.Check = "" // so that a retry repeats the work, not just the check
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, broken)
	case failure != "" && soaked:
		return failCheck(tx, row, "the check failed after the soak: "+failure)
	case failure != "":
		return failCheck(tx, row, "the check failed: "+failure)
	case !soaked && soak > 0:
		row.Check = model.CheckSoaking
		row.SoakEnds = tx.Now().Add(soak)
		return state.Put(tx, row)
	}

	row.Check = model.CheckPassed
	return agents.EndRolloutHost(tx, row, model.RolloutSucceeded, "")
}

// failCheck fails a host that has done its work. A retry repeats only the check and the soak.
func failCheck(tx *state.Tx, row *model.RolloutHostRow, reason string) error {
	row.Check = model.CheckFailed
	return agents.EndRolloutHost(tx, row, model.RolloutFailed, reason)
}

// IsSoaking reports whether one of a rollout's hosts is in its soak.
func (v Viewer) IsSoaking(ro *model.RolloutRow) bool {
	return (ro.Waves.Soak != "" || len(ro.Soaks) > 0) && v.load(ro).isSoaking()
}

func (s status) isSoaking() bool {
	return slices.ContainsFunc(s.rows, func(row *model.RolloutHostRow) bool {
		return row.State == model.RolloutRunning && row.Check == model.CheckSoaking
	})
}

// checkWaitReason returns what a running host waits for after its work, or "".
func checkWaitReason(row *model.RolloutHostRow) string {
	switch row.Check {
	case model.CheckDue, model.CheckRunning:
		return "its check has not passed yet"
	case model.CheckSoaking:
		return "it soaks until " + model.FormatTime(row.SoakEnds)
	}

	return ""
}
