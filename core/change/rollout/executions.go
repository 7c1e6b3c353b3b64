package rollout

import (
	"slices"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/allow"
)

// ActionCommand is the name of the action that runs a command, and of its execution.
const ActionCommand = "command"

func commandActions() []Action {
	def := operate(ActionCommand, "Run a command or a script once",
		typed(model.ArgumentJSON,
			optional("argv", `the program and its arguments, like ["df", "-h"], or the arguments of the script`)),
		optional("script", "a program that begins with #!"), optional("as", "the account that runs it"),
		optional("limit", "how long it may run; 30m by default"),
		optional("expires", "how long offline hosts may join; 10m by default"))
	def.Permission = model.PermShell
	return []Action{{
		ActionDefinition: def,
		Routes:           []Route{{Name: "hosts.run", Edit: true}},
		title:            "Run {program}",
		run:              (*target).mayRunCommand,
		skip:             (*target).skipIfPaused,
		execution:        commandExecution,
		machine:          true,
	}}
}

func (t *target) skipIfPaused() error {
	if t.host.Pause != nil {
		return skip(t.host.Pause.String())
	}

	return nil
}

// mayRunCommand predicts, in a dry run, whether the agent would refuse to run commands. Outside a dry run it returns
// nil and lets the agent decide, because the stored facts may be stale.
func (t *target) mayRunCommand() error {
	if !t.tx.IsDryRun() {
		return nil
	}

	if err := inventory.Allowed(t.tx, t.host.ID).Check(allow.Commands); err != nil {
		return model.Errorf(model.Conflict, "%s", err)
	}

	return nil
}

func commandExecution(a *model.HostAction) model.ExecutionSpec {
	limit, expires, _ := a.Times() // it was validated
	return model.ExecutionSpec{
		Name:       ActionCommand,
		Kind:       model.ExecuteCommand,
		Payload:    model.ToJSON(model.CommandPayload{Argv: a.Argv, As: a.As}),
		Content:    a.Script,
		Limit:      limit,
		Expires:    expires,
		BeginsTurn: true,
		EndsTurn:   true,
	}
}

// storeScript replaces the script of an action by the digest of its content.
func storeScript(tx *state.Tx, orgID string, a *model.HostAction) (err error) {
	if a.Script != "" {
		a.Script, err = state.PutContent(tx, orgID, []byte(a.Script))
	}

	return err
}

// executes reports whether the turn of each host is an execution instead of changes.
func (a Action) executes() bool { return a.execution != nil }

// execute starts a host's turn in a rollout whose action is an execution. It offers the execution to the host's agent.
// If that is not possible, it ends the turn as canceled, skipped or failed. The author's permission is checked again,
// because it may have been revoked after the request. In every case row is stored.
func (w World) execute(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	// A retry replaces the result of the earlier attempt.
	deleteExecution(tx, ro, row)
	if hasMoved(tx, row) {
		return agents.EndRolloutHost(tx, row, model.RolloutCanceled,
			"it has moved to another environment since it was selected")
	}

	// For an execution, runAction only checks whether the host has to be skipped. There is no undo.
	_, err := w.runAction(tx, ro, row.HostID)
	if isSkip(err) {
		return skipHost(tx, row, err)
	}

	if host, ok := state.Get[model.HostRow](tx, row.HostID); ok && err == nil &&
		!w.mayExecute(tx.Untracked(), ro.Author, host) {
		err = model.Errorf(model.Forbidden, "not run: %s may no longer run commands on the host", ro.Author.Name)
	}

	markRunning(row, ro)
	row.Started = tx.Now()
	if err != nil {
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, err.Error())
	}

	if err := agents.StartExecution(tx, row, actionOf(ro).execution(ro.Action)); err != nil {
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, err.Error())
	}

	return state.Put(tx, row)
}

func (w World) mayExecute(r state.Reader, author model.Actor, h *model.HostRow) bool {
	return w.May(r, author, h, model.PermShell)
}

// deleteExecution deletes the result of the action's earlier attempt on a host.
func deleteExecution(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) {
	state.Delete[model.ExecutionRow](tx, model.ExecutionKey(row.Rollout, row.HostID, ro.Action.Action))
}

// isExecutionDone reports whether a running host awaits an execution that has ended.
func isExecutionDone(r state.Reader, row *model.RolloutHostRow) bool {
	e, ok := agents.ExecutionOf(r, row, row.Awaits)
	return ok && e.Done && row.State == model.RolloutRunning
}

// unclaimed returns the execution that starts a host's turn, and reports whether it is still waiting for the agent to
// claim it.
func unclaimed(r state.Reader, row *model.RolloutHostRow) (*model.ExecutionRow, bool) {
	e, ok := agents.ExecutionOf(r, row, row.Awaits)
	return e, ok && e.BeginsTurn && e.Token == "" && !e.Done
}

// restoredExecutions reports whether the rollout runs executions and is still open from before a restore. Its pending
// hosts must then be ended by nextAfterRestore.
func (s status) restoredExecutions(r state.Reader) bool {
	return s.action.executes() && s.Epoch < r.Epoch() && s.state().Open()
}

// nextAfterRestore returns a step that fails the hosts that were pending in the snapshot, because they may have run the
// execution afterwards. A user can retry them. Once none is left, the step moves the rollout to the current epoch.
func (s status) nextAfterRestore(r state.Reader) step {
	ro := *s.RolloutRow
	rows := s.in(model.RolloutPending)
	if len(rows) == 0 {
		ro.Epoch = r.Epoch()
		ro.Halt = ""
		ro.Reason = ""
	}

	return step{
		rollout: &ro,
		rows:    rows,
		each:    giveUp(func(*model.RolloutHostRow) string { return agents.RestoredFailure }),
	}
}

// giveUp returns a function that fails a host without running anything.
func giveUp(why func(*model.RolloutHostRow) string) func(*state.Tx, *model.RolloutRow, *model.RolloutHostRow) error {
	return func(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
		deleteExecution(tx, ro, row)
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, why(row))
	}
}

// nextExecutions decides the next step of a rollout whose action is an execution. It starts the hosts that are ready,
// in waves (groups that run together) if the rollout has them.
//
// A command should not run long after it was requested. So once only unreachable hosts remain, the rollout gets a
// deadline, and the hosts that are still pending at that time fail.
func (w World) nextExecutions(r state.Reader, s status) step {
	ro := *s.RolloutRow
	pending := s.in(model.RolloutPending)
	if ro.Halt == model.RolloutStopped { // only retries may run until a user resumes it
		pending = s.where(s.retries)
	}

	if len(pending) == 0 && s.isRecovering() {
		return w.nextWave(r, s)
	}

	if len(pending) == 0 {
		return step{}
	}

	// joinTime is how long unreachable hosts have to come back, and ro.Expires is the resulting deadline. If the
	// organization was suspended and has been resumed since the countdown began, LimitStart moves its start to that
	// moment.
	joinTime := s.action.execution(ro.Action).Expires
	if !ro.Expires.IsZero() {
		ro.Expires = lookup.LimitStart(r, ro.OrgID, ro.Expires.Add(-joinTime)).Add(joinTime)
	}

	if !ro.Expires.IsZero() && !r.Now().Before(ro.Expires) {
		return step{
			rollout: &ro,
			rows:    pending,
			each: giveUp(func(row *model.RolloutHostRow) string {
				if why := s.waitReason(r, row); why != "" {
					return "not run: " + why
				}

				return "not run: it joined too late"
			}),
		}
	}

	ready := slices.DeleteFunc(pending, func(row *model.RolloutHostRow) bool { return s.waitReason(r, row) != "" })
	var next step
	if ro.InWaves() {
		next = w.nextWave(r, s)
	} else if rows := s.admitted(r, ready); len(rows) > 0 {
		next = step{rollout: &ro, rows: rows, each: w.startHost}
	}

	switch {
	case next.rollout != nil || !next.at.IsZero():
		// There is something to commit, or a time to wait for.
		return next
	case ro.Expires.IsZero() && len(ready) == 0 && !(ro.InWaves() && s.has(model.RolloutRunning)):
		// Only unreachable hosts remain, so start the countdown.
		ro.Expires = r.Now().Add(joinTime)
		return step{rollout: &ro}
	}

	return step{at: ro.Expires}
}

// Kill cancels a rollout like Control, and also kills its running commands. Unlike Control, it accepts a rollout that
// is already being canceled. It returns a Conflict error if the rollout cannot be canceled.
func Kill(tx *state.Tx, old *model.RolloutRow) (*model.RolloutRow, error) {
	ro := *old
	if s := load(tx.Before(), old); s.Halt != model.RolloutCanceled || !s.state().Open() {
		canceled, err := Control(tx, old, VerbCancel, "")
		if err != nil {
			return nil, err
		}

		ro = *canceled
	}

	ro.Killed = tx.Now()
	return &ro, state.Put(tx, &ro)
}
