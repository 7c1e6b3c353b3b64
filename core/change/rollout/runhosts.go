package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// GetRun returns a run of a workflow. It returns a NotFound error if there is none, or if the caller may see none
// of its hosts.
func (v Viewer) GetRun(workflowID, id string) (*model.RolloutRow, error) {
	ro, err := v.Get(id)
	if err != nil || ro.ID != id || ro.Workflow == nil || ro.Workflow.ID != workflowID {
		return nil, ErrNoRun()
	}

	return ro, nil
}

// ErrNoRun returns the NotFound error for a run that does not exist, or that the caller may not see.
func ErrNoRun() error {
	return model.Errorf(model.NotFound, "there is no such run: use an ID from muster workflow history")
}

// hostQueues describes the visible hosts of a run in the order of their turns. If withOperations is true, each host
// also lists the progress of each operation.
func (v Viewer) hostQueues(visible status, withOperations bool) (queues []model.HostQueue) {
	org := lookup.OrganizationName(v.State, visible.OrgID)

	// The environments' gates (maintenance windows and limits on concurrent hosts) can explain why a host is waiting.
	gates := newPacer(v.State, visible.RolloutRow)
	for _, row := range slices.SortedFunc(slices.Values(visible.rows), inTurnOrder) {
		// Such a host was not selected. It is in the rollout only because its settings link to a selected host.
		if row.Turn == nil {
			continue
		}

		hostDoc := v.host(visible, row)
		awaitsTurn := hostDoc.State == model.RolloutPending && visible.Halt == ""
		if awaitsTurn {
			hostDoc.Reason = cmp.Or(gates.waitReason(row), hostDoc.Reason)
		}

		queue := model.HostQueue{
			GroupedHost: model.GroupedHost{
				Position:      row.Turn.Position,
				Organization:  org,
				Environment:   hostDoc.Environment,
				Host:          hostDoc.Host,
				CanonicalName: hostDoc.Environment + "/" + hostDoc.Host,
			},
			Progress: progress(hostDoc.State, row.Started, row.Ended),
		}

		queue.Reason = hostDoc.Reason
		queue.AwaitsWindow = awaitsTurn && (gates.awaitsWindow(row) || gates.otherHostWaitReason() != "")
		queue.Error = hostDoc.Error
		if hostDoc.State == model.RolloutCanceled {
			queue.Error = "canceled"
		} else if hostDoc.Error != "" && hostDoc.Step != "" {
			queue.Error = "step " + hostDoc.Step + ": " + hostDoc.Error
		}

		if withOperations {
			queue.Operations = v.operations(visible, row, hostDoc)
		}

		queues = append(queues, queue)
	}

	return queues
}

func progress(now model.RolloutState, started, ended time.Time) model.Progress {
	return model.Progress{
		State:    now,
		Status:   now.Status(),
		Started:  model.FormatTime(started),
		Finished: model.FormatTime(ended),
	}
}

// operations returns the progress of every operation of a workflow on one host, including the operations that
// have not started. hostDoc is the host's document, which supplies the reason why a running operation is waiting.
func (v Viewer) operations(
	s status, row *model.RolloutHostRow, hostDoc model.RolloutHost,
) (docs []model.OperationProgress) {
	for i, op := range s.Workflow.Operations {
		result := model.OperationResult{State: model.RolloutPending}
		if i < len(row.Turn.Begun) {
			result = row.Turn.Begun[i]
		} else if row.State == model.RolloutSkipped || row.State == model.RolloutCanceled {
			result.State = row.State
		}

		doc := model.OperationProgress{
			Position: i,
			Title:    op.Title,
			Progress: progress(result.State, result.Started, result.Ended),
		}

		switch result.State {
		case model.RolloutRunning:
			doc.Reason = hostDoc.Reason
		case model.RolloutFailed:
			// Look for the failed task only in this operation's changes. The step that findStep describes is not
			// needed.
			failed := *row
			failed.Changes = result.Changes
			_, task := v.findStep(&model.RolloutHost{}, &failed, model.TaskError)
			doc.Error = cmp.Or(result.Reason, task.Error, "its change failed, and was deleted since")
		default:
			doc.Reason = result.Reason
		}

		docs = append(docs, doc)
	}

	return docs
}

// addTurn completes the document of a host in a workflow run. It lists the changes of all operations so far, and
// names the current operation or says why the next one has not started.
func (v Viewer) addTurn(doc *model.RolloutHost, s status, row *model.RolloutHostRow) {
	// row.Changes has only the current operation's changes, so collect all of them in a copy.
	whole := *row
	whole.Changes = []int{}
	for _, op := range row.Turn.Begun {
		whole.Changes = append(whole.Changes, op.Changes...)
	}

	// An operation that is an action but not a command may install updates or reboot. Add its results.
	if slices.ContainsFunc(s.Workflow.Operations, func(op model.RunOperation) bool {
		return op.Action != "" && !op.Executes()
	}) {
		addPatching(v.State, doc, &whole)
	}

	doc.Changes = whole.Changes
	doc.Step = ""
	last := row.Turn.Last()
	begun := len(row.Turn.Begun)
	switch execution, isAwaited := agents.ExecutionOf(v.State, row, row.Awaits); {
	case isBetweenOperations(row) && s.Halt == model.RolloutPaused:
		doc.Reason = "the rollout is paused"
	case isBetweenOperations(row):
		doc.Reason = cmp.Or(operationWaitReason(v.State, s.RolloutRow, row), "its next step is about to begin")
	case row.State == model.RolloutPending && s.Halt == "":
		doc.Reason = cmp.Or(runWaitReason(s.RolloutRow), doc.Reason)
	case last != nil && (last.State == model.RolloutRunning || last.State == model.RolloutFailed):
		doc.Step = fmt.Sprintf("%d of %d: %s", begun, begun+row.Turn.Left, s.Workflow.Operations[begun-1].Title)

		// An operation can run its command on another host, such as a load balancer, which execution.On names. The reason
		// then describes that host, so drop it if the caller may not read the host.
		if isAwaited && execution.On != "" && !v.mayAt(v.mayRead, execution.On) {
			doc.Reason = ""
		}
	}
}

// mayAt reports whether a host exists and the permission check may passes for it.
func (v Viewer) mayAt(may func(envID, hostID string) bool, hostID string) bool {
	h, ok := state.Get[model.HostRow](v.State, hostID)
	return ok && may(h.EnvID(), h.ID)
}

// mayContinue reports whether the caller may let the commands of a workflow go on.
func (v Viewer) mayContinue(s status) bool {
	if executesOnItsHosts(s.RolloutRow) && len(v.permitted(s, v.mayExecute)) < len(s.rows) {
		return false
	}

	return !slices.ContainsFunc(s.Workflow.OtherHosts(), func(id string) bool { return !v.mayAt(v.mayExecute, id) })
}
