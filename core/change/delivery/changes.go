package delivery

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// QueueChange queues an action, such as a restart, as the host's next change, which makes the host UPDATING. draft
// plans it from the host's view. QueueChange returns nil if the draft has no tasks or the host's agent has not
// enrolled. Change numbers start at 0 and are never reused. It returns a TooLarge error if a rendered file or the
// change does not fit a commit.
func QueueChange(tx *state.Tx, hostID string, draft plan.Draft) (*model.Change, error) {
	return QueueAs(tx, hostID, draft, &model.Change{})
}

// QueueAs is like QueueChange, but completes a change that the caller has begun.
func QueueAs(tx *state.Tx, hostID string, draft plan.Draft, change *model.Change) (*model.Change, error) {
	if len(draft.Tasks) == 0 || !HasMachine(tx, hostID) {
		return nil, nil
	}

	// Large earlier writes are planned in the background. Queue their changes first, so that this one cannot overtake
	// them.
	if err := CatchUp(tx, hostID); err != nil {
		return nil, err
	}

	host, ok := state.Get[model.HostRow](tx, hostID)
	if !ok {
		return nil, nil
	}

	change.Actor = tx.Actor()
	err := storeDraft(tx, host, change, draft)

	// The size of a rendered file can depend on a secret. Returning the error would reveal that to the template's author,
	// so queue a change that fails with the error instead.
	if model.CodeOf(err) == model.TooLarge && len(draft.Secrets) > 0 {
		err = storeDraft(tx, host, change, failedDraft(draft, err))
	}

	if err != nil {
		return nil, err
	}

	tx.Note(plannedChange{id: change.ID, isOwn: true})
	return change, nil
}

// CurrentView catches a host up on all writes, and returns its view. Plan actions from it.
func CurrentView(tx *state.Tx, hostID string) (revision.View, error) {
	err := CatchUp(tx, hostID)
	return revision.ViewOf(tx, hostID), err
}

// storeDraft stores a change with the tasks of a draft. A change without an ID becomes the host's next one.
func storeDraft(tx *state.Tx, host *model.HostRow, change *model.Change, draft plan.Draft) error {
	draft = draft.GuardsFirst()
	if err := storeContents(tx, host.OrgID, draft); err != nil {
		return err
	}

	ChargeTaskBudgets(tx, draft)

	// Remember the host's secret values, so that they stay masked in its output after they change.
	if len(draft.Secrets) > 0 {
		if err := agents.RecordSecrets(tx, host); err != nil {
			return err
		}
	}

	for i := range draft.Tasks {
		if err := agents.RecordExhaustion(tx, host.ID, &draft.Tasks[i]); err != nil {
			return err
		}
	}

	if err := agents.BeginInstallations(tx, host.ID, draft.Installs); err != nil {
		return err
	}

	counter := agents.EditCounter(tx, host.OrgID, host.ID)
	if change.ID == "" {
		change.ID = model.NewID()
		change.OrgID = host.OrgID
		change.HostID = host.ID
		change.OrderNum = counter.Next
		change.Created = tx.Now()
		change.Epoch = tx.Epoch()
		counter.Next++
	}

	// The owners of secrets accumulate, so each change also lists the owners that the host's earlier changes used.
	counter.Secrets = model.AddOwners(counter.Secrets, draft.Secrets)
	change.Secrets = counter.Secrets
	change.Description = draft.Description
	change.Tasks = draft.Tasks
	change.Kind = draft.Kind
	change.Retries = draft.Retries
	change.Finishes = draft.Finishes
	change.Attempt = draft.Attempt
	change.FirstDescription = draft.FirstDescription
	change.Installs = draft.Installs
	change.Removals = draft.Removals
	change.Warnings = draft.Warnings
	change.Conflict = draft.Conflict
	wait{reason: initialWait(tx.Untracked(), host, change)}.markOn(change)
	change.Once = agents.OnceCommands(tx, host, draft.Tasks)
	if err := state.Put(tx, counter); err != nil {
		return err
	}

	return agents.CreateChange(tx, change)
}

// storeContents stores the rendered files of a draft.
func storeContents(tx *state.Tx, orgID string, d plan.Draft) (err error) {
	for i := range d.Tasks {
		if content, ok := d.Contents[i]; ok {
			if d.Tasks[i].Content, err = state.PutContent(tx, orgID, content); err != nil {
				return err
			}
		}
	}

	return nil
}

// ChangeFilter selects changes of a host. The zero value selects the open ones.
type ChangeFilter struct {
	Processed bool // also include changes that are done
	From      int  // lowest number
	Last      int  // if not 0, only this many of the newest
}

// maxListedTasks is how many tasks a list of changes shows before it abridges the older changes. Without a limit, a
// list could hold 1,000 changes of 10,000 tasks each.
const maxListedTasks = 50_000

// Changes lists the changes of a host that match a filter, oldest first. It omits text that may contain secrets that
// the permission check see hides. Once the list holds maxListedTasks tasks, older changes are abridged. It returns a
// NotFound error if the host does not exist.
func Changes(r state.Reader, orgID, hostID string, filter ChangeFilter, see resolve.See) ([]model.ChangeView, error) {
	host, err := lookup.ByID[model.HostRow](r, orgID, hostID)
	if err != nil {
		return nil, err
	}

	// Walk from the newest change, so that the limits cut off the oldest.
	changes := agents.NewestChanges(r, hostID, filter.From)
	if !filter.Processed {
		open := agents.ByNumber(state.List[model.Change](r, model.OpenChangesOf(hostID)))
		slices.Reverse(open)
		changes = slices.Values(open)
	}

	out := []model.ChangeView{}
	oldestOpen := agents.FirstOpen(r, hostID)
	tasks := 0
	for change := range changes {
		if change.OrderNum < filter.From || (filter.Last > 0 && len(out) == filter.Last) {
			break
		}

		describe := changeView
		if tasks >= maxListedTasks {
			describe = abridgedView
		}

		doc := describe(r, host, oldestOpen, change, see)
		out = append(out, doc)
		tasks += len(doc.Tasks)
	}

	slices.Reverse(out)
	if filter.Last == 0 {
		out = append(out, awaitedTurn(r, host)...)
	}

	return out, nil
}

// abridgedView is like changeView, but includes only the first failed and the first pending task. Clients need these
// two to derive the state of the change.
func abridgedView(r state.Reader, h *model.HostRow, first, c *model.Change, see resolve.See) model.ChangeView {
	row := *c
	if c.Done && !c.Failed() { // no task will be shown, so avoid loading them
		row.Catalogs = nil
		row.Outcomes = ""
		row.Results = nil
	}

	v := changeView(r, h, first, &row, see)
	all := v.Tasks
	v.Tasks = []model.TaskView{}
	v.Abridged = true
	for _, status := range []model.TaskStatus{model.TaskError, model.TaskPending} {
		if i := slices.IndexFunc(all, func(t model.TaskView) bool { return t.Status == status }); i >= 0 {
			v.Tasks = append(v.Tasks, all[i])
		}
	}

	return v
}

// changeView returns the API document of a change. It omits the task details that the permission check see hides.
// oldestOpen is the host's oldest unfinished change, and is used to explain what this change is waiting for.
func changeView(
	r state.Reader, host *model.HostRow, oldestOpen, change *model.Change, see resolve.See,
) model.ChangeView {
	doc := model.ChangeView{
		UUID:         change.ID,
		OrderNum:     change.OrderNum,
		Key:          change.ID,
		Description:  change.ShownDescription(),
		Organization: lookup.OrganizationName(r, host.OrgID),
		Host:         host.Name,
		Created:      model.FormatTime(change.Created),
		Actor:        change.Actor,
		Done:         change.Done,
		Canceled:     change.Canceled,
		From:         change.Cause,
		Waiting:      agents.ChangeWaitReason(r, oldestOpen, change),
		Started:      model.FormatTime(change.Started),
		Ended:        model.FormatTime(change.Ended),
		Warnings:     change.Warnings,
		RetryAt:      plan.RetryTime(r, change),
	}

	// change.Rollout can also be empty or the key of a deferred plan, in which case no rollout is shown.
	if ro, ok := state.Get[model.RolloutRow](r, change.Rollout); ok {
		doc.Rollout = ro.ID
	}

	doc.Environment = lookup.EnvironmentName(r, host.EnvID())
	tasks := agents.VisibleTasks(lookup.WithTasks(r, change), see)
	doc.Tasks = make([]model.TaskView, len(tasks))

	// The first pending task waits for whatever the change waits for. All later ones wait behind that task.
	behind := ""
	for i := range tasks {
		t := &tasks[i]
		doc.Tasks[i] = model.TaskView{
			OrderNum:    t.OrderNum,
			Description: t.Description,
			Application: t.Origin.Application,
			Status:      t.Status(),
			Error:       t.Error,
			Interrupted: t.IsInterrupted(),
			Changed:     t.Changed,
			Output:      outputOf(t),
			UndoReport:  t.Remarks.UndoReport,
		}

		if t.Status() == model.TaskError {
			doc.Tasks[i].Outcome = t.Outcome
		}

		if t.Status() != model.TaskPending {
			continue
		}

		doc.Tasks[i].Waiting = behind
		if behind == "" {
			doc.Tasks[i].Waiting = doc.Waiting
			behind = fmt.Sprintf("behind task %d", t.OrderNum)
		}
	}

	for _, t := range change.Times {
		if t.Task < len(doc.Tasks) && see.Secrets(change.Secrets) { // timings reveal which files changed
			doc.Tasks[t.Task].Started = model.FormatTime(time.UnixMilli(t.Started))
			doc.Tasks[t.Task].Ended = model.FormatTime(time.UnixMilli(t.Ended))
		}
	}

	return doc
}

// changeNumbered returns a change of a host. It can fail with a NotFound error.
func changeNumbered(r state.Reader, orgID, hostID string, num int) (*model.HostRow, *model.Change, error) {
	h, err := lookup.ByID[model.HostRow](r, orgID, hostID)
	if err != nil {
		return nil, nil, err
	}

	c, ok := state.Find[model.Change](r, model.ChangeNumbered(hostID, num))
	if !ok {
		return nil, nil, model.Errorf(model.NotFound, "host %q has no change %d", h.Name, num)
	}

	return h, c, nil
}

// GetChange returns a change of a host, like Changes. It can fail with a NotFound error.
func GetChange(r state.Reader, orgID, hostID string, num int, see resolve.See) (model.ChangeView, error) {
	h, c, err := changeNumbered(r, orgID, hostID, num)
	if err != nil {
		return model.ChangeView{}, err
	}

	return changeView(r, h, agents.FirstOpen(r, hostID), c, see), nil
}

// isInFlight reports whether an agent may be working on the change.
func isInFlight(c *model.Change) bool { return !c.Done && c.Order != "" }

// DeleteChange deletes a change that is processed or has not been sent yet. It can fail with a NotFound error, or a
// Conflict error if the agent may be working on it or a rollout depends on its failure.
func DeleteChange(tx *state.Tx, orgID, hostID string, num int) error {
	_, change, err := changeNumbered(tx, orgID, hostID, num)
	if err != nil {
		return err
	}

	if isInFlight(change) {
		return model.Errorf(model.Conflict,
			"change %d is on its way to the agent: cancel it, and delete it once it is processed", num)
	}

	if change.Failed() {
		if err := checkMayDismiss(tx, orgID, hostID); err != nil {
			return err
		}
	}

	// A successful change may have fixed earlier failures, which would count again once it is gone.
	if change.Done && !change.Failed() {
		if err := markResolved(tx, hostID, state.Keys[model.Change](tx, model.FailedChangesOf(hostID))...); err != nil {
			return err
		}
	}

	if change.Done {
		deleteChangeRow(tx, change)
		return nil
	}

	if err := deleteUnsent(tx, change); err != nil {
		return err
	}

	// Without this change, the machine may be behind its desired state.
	return agents.CompareApplied(tx, hostID)
}

// deleteUnsent deletes a change that has not been sent to the agent.
func deleteUnsent(tx *state.Tx, c *model.Change) error {
	if err := agents.KeepHandlersDue(tx, c); err != nil {
		return err
	}

	return agents.DeleteUnsent(tx, c, model.RolloutCanceled, "its change was deleted")
}

// deleteChangeRow deletes a processed change and its order.
func deleteChangeRow(tx *state.Tx, c *model.Change) {
	if c.Order != "" {
		state.Delete[model.Order](tx, c.Order)
	}

	state.Delete[model.Change](tx, c.ID)
}

// DeleteChanges deletes a host's processed changes. Unless processedOnly is set, it also deletes the changes that have
// not been sent yet. It returns a NotFound error if the host does not exist, and a Conflict error if a rollout depends
// on its failures.
func DeleteChanges(tx *state.Tx, orgID, hostID string, processedOnly bool) error {
	if _, err := lookup.ByID[model.HostRow](tx, orgID, hostID); err != nil {
		return err
	}

	if err := checkMayDismiss(tx, orgID, hostID); err != nil {
		return err
	}

	for _, c := range state.List[model.Change](tx, model.ChangesOf(hostID)) {
		if c.Done {
			deleteChangeRow(tx, c)
		} else if !processedOnly && !isInFlight(c) {
			if err := deleteUnsent(tx, c); err != nil {
				return err
			}
		}
	}

	if processedOnly {
		return nil
	}

	return agents.CompareApplied(tx, hostID)
}

// CancelChange stops a change before its next task. A change that has not been sent ends immediately. Otherwise the
// agent finishes its current task, and the change stays open until the agent reports that or the order expires.
// Canceling twice has no additional effect. For a failed change, it cancels the automatic retry. It can fail with a
// NotFound error, or a Conflict error if the change is already processed and has no such retry.
func CancelChange(tx *state.Tx, orgID, hostID string, num int) (*model.Change, error) {
	_, stored, err := changeNumbered(tx, orgID, hostID, num)
	if err != nil {
		return nil, err
	}

	if !stored.RetryAt.IsZero() {
		return stored, SetRetryTime(tx, stored, time.Time{})
	}

	if stored.Done {
		return nil, model.Errorf(model.Conflict, "change %d is processed already: there is nothing to cancel", num)
	}

	change, _ := agents.EditChange(tx, stored.ID)
	if change.Canceled {
		return change, nil
	}

	change.Canceled = true
	change.Freeze()

	// Once a change has an order, only the agent can stop it.
	if order, ok := state.Edit[model.Order](tx, change.Order); ok && !order.Done {
		order.Cancel = true
		if err := state.Put(tx, order); err != nil {
			return nil, err
		}

		return change, state.Put(tx, change)
	}

	agents.EndPending(change, model.OutcomeCanceled, model.CanceledText)
	if err := notify.ChangeEnded(tx, change); err != nil {
		return nil, err
	}

	return change, agents.PutChange(tx, change)
}

// SetRetryTime moves the automatic retry of a failed change to another time. The zero time cancels it.
func SetRetryTime(tx *state.Tx, change *model.Change, at time.Time) error {
	row, _ := state.Edit[model.Change](tx, change.ID) // the caller has read it
	row.RetryAt = at
	return state.Put(tx, row)
}

// QueueAutoRetry queues the automatic retry of a change for which plan.AwaitsRetry is true, on a host that has caught
// up on all writes. It returns nil if the desired state no longer matches the change.
func QueueAutoRetry(tx *state.Tx, host *model.HostRow, old *model.Change) (*model.Change, error) {
	draft, ok := plan.AutoRetry(revision.ViewOf(tx, host.ID), host, lookup.WithTasks(tx, old))
	if !ok || removesAwaited(tx, old) {
		return nil, nil
	}

	return QueueAs(tx, host.ID, draft, &model.Change{AutoRetry: old.AutoRetry + 1, Cause: old.Cause})
}

// markResolved sets Resolved on the tasks of the given failed changes that a later change has fixed. After that, the
// later change can be deleted without making the failure count again.
func markResolved(tx *state.Tx, hostID string, failed ...string) error {
	machine, ok := state.Get[model.MachineRow](tx, hostID)
	if !ok || len(failed) == 0 {
		return nil
	}

	// A failed task that is not among the unresolved failures has been fixed in the meantime.
	unresolved := plan.Failures(tx, machine)
	for _, id := range failed {
		change, ok := agents.EditChange(tx, id)
		if !ok {
			continue
		}

		modified := false
		for k := range change.Tasks {
			task := &change.Tasks[k]
			if task.Status() == model.TaskError && !task.Resolved && !unresolved.Has(task) {
				task.Resolved = true
				modified = true
			}
		}

		if !modified {
			continue
		}

		if err := agents.PutChange(tx, change); err != nil {
			return err
		}
	}

	return nil
}

// awaitedTurn returns a placeholder for the change that a host will get in its turn in an open rollout, or nothing.
// ComodIT's client waits until a host has no pending changes, and would otherwise report success too early.
func awaitedTurn(r state.Reader, host *model.HostRow) []model.ChangeView {
	ro := document.AwaitedRollout(r, host.ID)
	if ro == nil {
		return nil
	}

	waiting := agents.WithAgentReason(r, host.ID, document.TurnWaitReason(r, ro, host.ID))
	doc := model.ChangeView{
		UUID:         ro.ID,
		Key:          ro.ID,
		Description:  "Wait for rollout " + ro.ID,
		Organization: lookup.OrganizationName(r, host.OrgID),
		Host:         host.Name,
		Created:      model.FormatTime(ro.Created),
		Rollout:      ro.ID,
		Actor:        ro.Actor,
		Waiting:      waiting,
	}

	doc.Tasks = []model.TaskView{{Description: doc.Description, Status: model.TaskPending, Waiting: waiting}}
	if counter, ok := state.Get[model.ChangeCounter](r, host.ID); ok {
		doc.OrderNum = counter.Next
	}

	doc.Environment = lookup.EnvironmentName(r, host.EnvID())
	return []model.ChangeView{doc}
}

// outputOf returns the output of a task, followed by the copies of the manual edits that it has overwritten.
func outputOf(t *model.Task) string {
	if t.Output == "" || t.Remarks.EditNote == "" {
		return t.Output + t.Remarks.EditNote
	}

	return t.Output + "\n" + t.Remarks.EditNote
}
