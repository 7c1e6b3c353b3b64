package rollout

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// selectedHost returns the row of the host at a position in the selection of an action.
func selectedHost(ro *model.RolloutRow, h *model.HostRow, position int) *model.RolloutHostRow {
	row := delivery.NewRolloutHost(ro, h)
	if ro.Workflow != nil {
		row.Turn = &model.Turn{Position: position, Left: len(ro.Workflow.Operations)}
	}

	return row
}

// inTurnOrder compares hosts by their position in a workflow, or else by name.
func inTurnOrder(a, b *model.RolloutHostRow) int {
	if a.Turn != nil && b.Turn != nil {
		return cmp.Compare(a.Turn.Position, b.Turn.Position)
	}

	return cmp.Compare(a.Name, b.Name)
}

// isBetweenOperations reports whether a host has its turn in a workflow, and its next operation has not begun.
func isBetweenOperations(row *model.RolloutHostRow) bool {
	if row.Turn == nil || row.State != model.RolloutRunning || row.Turn.Left == 0 {
		return false
	}

	return row.Turn.Last() == nil || row.Turn.Last().State != model.RolloutRunning
}

// hadNothingToDo reports whether a host was skipped only because it needed none of a workflow's built-in actions,
// for example because it has no updates. Unlike a host that lacks the workflow's application, it is as it should
// be.
func hadNothingToDo(ro *model.RolloutRow, row *model.RolloutHostRow) bool {
	if row.Turn == nil || row.Turn.Left > 0 {
		return false
	}

	hasRun := func(result model.OperationResult) bool { return result.State != model.RolloutSkipped }
	return hasBuiltInAction(ro) && !slices.ContainsFunc(row.Turn.Begun, hasRun)
}

func hasBuiltInAction(ro *model.RolloutRow) bool {
	return slices.ContainsFunc(ro.Workflow.Operations, func(op model.RunOperation) bool { return op.Action != "" })
}

// isAtPowerOperation reports whether the operation that a host is working on, or would start with, changes its power.
// Such an operation needs no agent.
func isAtPowerOperation(ro *model.RolloutRow, row *model.RolloutHostRow) bool {
	if row.Turn == nil {
		return false
	}

	return ro.Workflow.Operations[max(len(row.Turn.Begun)-1, 0)].Action == model.OperationPower
}

// nextOperation decides the next step of a workflow run. It returns false if there is nothing specific to
// workflows to do, so that the general rules for rollouts apply.
func (w World) nextOperation(r state.Reader, s status) (step, bool) {
	ro := *s.RolloutRow
	due := s.where(isBetweenOperations)
	switch {
	case ro.Outcome != "":
		return step{rollout: &ro, rows: due, each: cancelTurn}, len(due) > 0
	case ro.Halt == model.RolloutPaused:
		return step{}, false
	case ro.Workflow.StagedRun != "":
		return step{}, true
	case ro.Workflow.After != "":
		return afterTrigger(r, ro), true
	}

	due = slices.DeleteFunc(due, func(row *model.RolloutHostRow) bool { return operationWaitReason(r, &ro, row) != "" })
	return step{rollout: &ro, rows: due, each: w.operate}, len(due) > 0
}

func cancelTurn(tx *state.Tx, _ *model.RolloutRow, row *model.RolloutHostRow) error {
	done := len(row.Turn.Begun)
	return agents.EndRolloutHost(tx, row, model.RolloutCanceled,
		fmt.Sprintf("it has done %d of %d steps", done, done+row.Turn.Left))
}

// afterTrigger decides the next step of a run that waits for the rollout of the setting that triggered it. The run may
// start when that rollout has succeeded or was deleted. It stops if the rollout failed, waits for the replacement if it
// was replaced, and is canceled if it ended in another way.
func afterTrigger(r state.Reader, ro model.RolloutRow) step {
	// Modify a copy, because the stored row is shared. Clearing After ends the wait.
	run := *ro.Workflow
	id := run.After
	ro.Workflow = &run
	run.After = ""
	write, ok := state.Get[model.RolloutRow](r, model.RolloutKey(ro.OrgID, id))
	if !ok {
		return step{rollout: &ro}
	}

	// The dependent roles may need this very run before they work again.
	write = new(*write)
	write.Dependents = nil
	switch writeState := load(r, write).state(); {
	case writeState.Open():
		return step{}
	case writeState == model.RolloutReplaced:
		run.After = write.ReplacedBy
	case writeState == model.RolloutFailed:
		ro.Stop(model.StopFailure, "rollout "+id+
			" of the setting that triggers it has failed: repair that and resume this one, or cancel it")
	case writeState != model.RolloutSucceeded:
		ro.Halt = model.RolloutCanceled
		ro.Outcome = model.RolloutCanceled
	}

	return step{rollout: &ro}
}

// runWaitReason returns why no host of a workflow has begun yet, or "".
func runWaitReason(ro *model.RolloutRow) string {
	switch run := ro.Workflow; {
	case run == nil:
	case run.StagedRun != "":
		return "it waits for the earlier stages of its workflow"
	case run.After != "":
		return "it waits for rollout " + run.After + " of the setting that triggers it"
	}

	return ""
}

// operationWaitReason returns why the next operation of a host cannot begin, or "". Only a command has to wait here,
// because a change for a paused host waits in its queue.
func operationWaitReason(r state.Reader, ro *model.RolloutRow, row *model.RolloutHostRow) string {
	op := ro.Workflow.Operations[len(row.Turn.Begun)]
	if h, ok := state.Get[model.HostRow](r, cmp.Or(op.HostID, row.HostID)); ok && op.Executes() && h.Pause != nil {
		return "the host of its next step is paused until " + model.FormatTime(h.Pause.Until)
	}

	return ""
}

// beginTurn starts the operations of a workflow on a host, or on a retry continues at the operation that failed.
// It stores row. A host without an agent is skipped, and a host that has moved to another environment is canceled.
func (w World) beginTurn(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	turn := row.Turn
	if row.State == model.RolloutPending {
		if _, err := enrolledHost(tx, ro.OrgID, row.HostID); err != nil {
			return skipHost(tx, row, err)
		}

		if hasMoved(tx, row) {
			return agents.EndRolloutHost(tx, row, model.RolloutCanceled,
				"it has moved to another environment since it was selected")
		}

		row.Started = tx.Now()
		if ro.Clearance.Approved { // the approval covers these commands, and operate fails if they change
			turn.Commands = commandsDigest(tx.Untracked(), ro.Workflow, row.HostID)
		}
	}

	// On a retry, put the failed operation back among the remaining ones.
	if last := turn.Last(); last != nil && last.State == model.RolloutFailed {
		turn.Begun = turn.Begun[:len(turn.Begun)-1]
		turn.Left++
		row.Changes = nil
	}

	markRunning(row, ro)
	row.Check = ""

	// A host that has completed all operations can still fail afterwards, if one of its services breaks. Its retry then
	// has no operation left to run. It must not succeed while that service is still broken.
	if broken := newDriftReason(tx, row); turn.Left == 0 && broken != "" {
		return agents.EndRolloutHost(tx, row, model.RolloutFailed, broken)
	}

	// If a later operation is bound to fail, fail now, before an earlier one takes the host out of service.
	for i, op := range ro.Workflow.Operations[len(turn.Begun):] {
		if _, _, err := w.prepare(tx.Untracked(), ro, op, row.HostID); err != nil {
			return agents.EndRolloutHost(tx, row, model.RolloutFailed,
				fmt.Sprintf("step %d cannot run: %s", len(turn.Begun)+i+1, err))
		}
	}

	return w.operate(tx, ro, row)
}

// operate starts a host's next operation in a workflow run, either as a change or as an execution, and stores
// row. Operations that have nothing to do on the host are recorded as skipped. If none is left, the host's turn ends:
// as skipped if all operations were, and otherwise as succeeded. An operation that cannot start fails the host.
func (w World) operate(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	for turn := row.Turn; turn.Left > 0; {
		// The host that would run the command is paused. A later step tries again.
		if operationWaitReason(tx, ro, row) != "" {
			return state.Put(tx, row)
		}

		// Commands can contain the host's name, environment and labels. If the run was approved, they must still be the
		// commands that the approver saw.
		if turn.Commands != "" && turn.Commands != commandsDigest(tx.Untracked(), ro.Workflow, row.HostID) {
			return agents.EndRolloutHost(tx, row, model.RolloutFailed,
				"its name, environment or labels make other commands than were approved: restore them and continue, "+
					"or start a new run")
		}

		op := ro.Workflow.Operations[len(turn.Begun)]
		turn.Begun = append(turn.Begun, model.OperationResult{State: model.RolloutRunning, Started: tx.Now()})
		turn.Left--
		err := w.beginOperation(tx, ro, row, op)
		switch last := turn.Last(); {
		case isSkip(err):
			last.State = model.RolloutSkipped
			last.Ended = tx.Now()
			last.Reason = err.Error()
		case err != nil:
			return agents.EndRolloutHost(tx, row, model.RolloutFailed, err.Error())
		case op.Executes():
			return state.Put(tx, row)
		case op.Action == model.OperationPower:
			last.Driver = true
			row.Changes = nil
			return state.Put(tx, row)
		default:
			for _, c := range delivery.OwnChanges(tx) {
				last.Changes = append(last.Changes, c.OrderNum)
			}

			// Only the new operation's changes decide the host's state, and enlistCaused lists them.
			row.Changes = nil
			return enlistCaused(tx, ro, row)
		}
	}

	if !slices.ContainsFunc(row.Turn.Begun, func(op model.OperationResult) bool {
		return op.State != model.RolloutSkipped
	}) {
		return agents.EndRolloutHost(tx, row, model.RolloutSkipped, row.Turn.Begun[0].Reason)
	}

	return agents.EndRolloutHost(tx, row, model.RolloutSucceeded, "")
}

// beginOperation runs an operation for a host, and starts its execution if it has one.
func (w World) beginOperation(
	tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow, op model.RunOperation,
) error {
	action, err := w.runOperation(tx, ro, op, row.HostID)
	if err != nil || !op.Executes() {
		return err
	}

	return startOperation(tx, row, op, action)
}

// startOperation offers the command of the operation that a host has begun last to the agent that is to run it.
func startOperation(tx *state.Tx, row *model.RolloutHostRow, op model.RunOperation, a model.HostAction) error {
	if err := storeScript(tx, row.OrgID, &a); err != nil {
		return err
	}

	if op.Action == model.OperationCheck {
		a.Limit = cmp.Or(a.Limit, checkLimit.String())
	}

	e := commandExecution(&a)
	e.Name = fmt.Sprint(op.Action, " ", len(row.Turn.Begun))
	e.On = op.HostID
	e.Payload = model.ToJSON(model.CommandPayload{Argv: a.Argv, As: a.As, Repeat: op.Action == model.OperationCheck})
	return agents.StartExecution(tx, row, e)
}

// enrolledHost returns a managed host that has a machine with an agent. The error is a skip.
func enrolledHost(r state.Reader, orgID, hostID string) (*model.HostRow, error) {
	h, err := lookup.ByID[model.HostRow](r, orgID, hostID)
	switch {
	case err != nil:
		return nil, skip("the host was deleted")
	case instances.IsAgentless(r, h):
		return nil, skip(model.NoAgent)
	case !delivery.HasMachine(r, hostID):
		return nil, errNoMachine
	case h.Observed:
		return nil, errObserved
	}

	return h, nil
}

// prepare checks that an operation can run in a host's turn. It returns the equivalent action, with the host's values
// substituted into a command, and the host that runs it, which is another one if the operation names one.
//
// The author's permissions are checked again, because they may have changed after the run started. The error never has
// the type skip, because an operation that cannot run must fail the host.
func (w World) prepare(
	r state.Reader, ro *model.RolloutRow, op model.RunOperation, hostID string,
) (action model.HostAction, runsOn *model.HostRow, err error) {
	host, err := enrolledHost(r, ro.OrgID, hostID)
	if err != nil {
		return action, nil, model.Errorf(model.Conflict, "%s", err.Error())
	}

	// op.HostID is set only if the operation runs on another host, such as a load balancer.
	if runsOn, err = enrolledHost(r, ro.OrgID, cmp.Or(op.HostID, hostID)); err != nil {
		return action, nil, model.Errorf(model.Invalid, "host %s: %s", op.Host, err.Error())
	}

	author := ro.Workflow.Author
	switch {
	case !w.May(r, author, host, model.PermOperate):
		return action, nil, model.Errorf(model.Forbidden, "%s may no longer change the host", author.Name)
	case op.Executes() && !w.mayExecute(r, author, runsOn):
		return action, nil, model.Errorf(model.Forbidden, "%s may no longer run commands on %s",
			author.Name, cmp.Or(op.Host, "the host"))
	}

	action = actionOfOperation(r, op.OperationRow)
	if op.AppID != "" && action.Application == "" {
		return action, nil, model.Errorf(model.Conflict, "its application was deleted")
	}

	action.Argv, err = interpolate(r, action.Argv, host)
	return action, runsOn, err
}

// May reports whether an actor currently has a permission on a host.
func (w World) May(r state.Reader, actor model.Actor, h *model.HostRow, permission model.Permission) bool {
	return w.Grants.Get(r, actor, h.OrgID).OnHost(h).Has(permission)
}

// interpolate substitutes a host's name, environment and labels into the arguments of a command. Labels that are
// derived from facts are not available. It returns an Invalid error if the host lacks a value.
func interpolate(r state.Reader, argv []string, h *model.HostRow) ([]string, error) {
	return model.Interpolate(argv, func(name string) (string, bool) {
		switch name {
		case "name":
			return h.Name, true
		case "environment":
			return lookup.EnvironmentName(r, h.EnvID()), true
		}

		// The command must not see a label that the host has yet to receive.
		inView, exists := state.Get[model.HostRow](revision.ViewOf(r, h.ID), h.ID)
		if !exists {
			return "", false
		}

		value, ok := inView.Labels[strings.TrimPrefix(name, "labels.")]
		return value, ok
	})
}

// actionOfOperation returns the action that has the effect of an operation.
func actionOfOperation(r state.Reader, op model.OperationRow) model.HostAction {
	switch {
	case op.Executes():
		return model.HostAction{Action: ActionCommand, HostCommand: op.HostCommand}
	case op.Action != "":
		return model.HostAction{
			Action:   op.Action,
			Security: op.Security,
			Reboot:   op.Reboot,
			Restart:  op.Restart,
			Except:   op.Except,
			For:      op.For,
			Verb:     op.Verb,
		}
	case op.ServiceAction != nil:
		verb := strings.ToLower(op.ServiceAction.Action)
		return model.HostAction{
			Action:      "service",
			Application: lookup.ApplicationName(r, op.AppID),
			Name:        op.ServiceAction.Name,
			Verb:        verb,
		}
	}

	return model.HostAction{Action: "handler", Application: lookup.ApplicationName(r, op.AppID), Handler: *op.Handler}
}

// runOperation runs one operation of a workflow on a host, and returns the equivalent action. For a command it
// only runs the checks, and the caller starts the command.
func (w World) runOperation(
	tx *state.Tx, ro *model.RolloutRow, op model.RunOperation, hostID string,
) (model.HostAction, error) {
	a, on, err := w.prepare(tx.Untracked(), ro, op, hostID)
	if err != nil {
		return a, err
	}

	if op.Executes() {
		return a, (&target{tx: tx, host: on}).mayRunCommand()
	}

	// Run the operation as if it were the rollout's only action.
	single := *ro
	single.Action = &a
	single.Workflow = nil
	single.Author = ro.Workflow.Author
	if tx.IsDryRun() {
		_, err = w.runAction(tx, &single, hostID)
	} else {
		_, err = w.runCheckedAction(tx, &single, hostID)
	}

	return a, err
}

// tryOperations simulates all operations of a workflow on one host, and returns what each would do. tx must be a
// dry run. It stops at the first operation that fails, which is the last in the result, and returns its error. The
// error has the type skip if the host has no agent or every operation would be skipped.
func (w World) tryOperations(
	tx *state.Tx, ro *model.RolloutRow, hostID string,
) (tried []model.OperationProgress, err error) {
	if !tx.IsDryRun() {
		return nil, errors.New("the operations of a workflow cannot be carried out at once")
	}

	if _, err := enrolledHost(tx, ro.OrgID, hostID); err != nil {
		return nil, err
	}

	var skipped []error
	isPowering := false
	for i, op := range ro.Workflow.Operations {
		// A dry run has no driver, so the machine never reaches the state that a second power operation starts from.
		var action model.HostAction
		var err error
		if op.Action != model.OperationPower || !isPowering {
			action, err = w.runOperation(tx, ro, op, hostID)
		}

		isPowering = isPowering || (op.Action == model.OperationPower && err == nil)
		doc := model.OperationProgress{
			Position: i,
			Title:    op.Title,
			Progress: progress(model.RolloutPending, time.Time{}, time.Time{}),
		}

		switch {
		case isSkip(err):
			doc.Progress = progress(model.RolloutSkipped, time.Time{}, time.Time{})
			skipped = append(skipped, err)
			doc.Reason = err.Error()
		case err != nil:
			doc.Progress = progress(model.RolloutFailed, time.Time{}, time.Time{})
			doc.Error = err.Error()
			return append(tried, doc), model.Errorf(model.CodeOf(err), "step %d: %s", i+1, err.Error())
		case op.Executes():
			doc.Script = action.Script

			// The command line shows a script by its digest, as in a real run.
			if action.Script != "" {
				action.Script = state.Digest([]byte(action.Script))
			}

			doc.Command = action.Line()
		}

		tried = append(tried, doc)
	}

	switch {
	case len(skipped) < len(tried):
		return tried, nil
	case hasBuiltInAction(ro): // as in hadNothingToDo
		return tried, needless(skipped[0].Error())
	}

	return tried, skip(skipped[0].Error())
}
