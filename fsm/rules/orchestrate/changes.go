package orchestrate

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// QueueChange stores a draft as the host's next change, which makes the host UPDATING. It returns nil if the draft has
// no tasks or the host's agent has not enrolled. Change numbers start at 0 and are never reused. Error: TooLarge (a
// rendered file or the change does not fit a commit).
func QueueChange(tx *state.Tx, hostID string, d plan.Draft) (*model.Change, error) {
	if len(d.Tasks) == 0 {
		return nil, nil
	}

	// A host without an agent needs no changes: its whole desired state is installed when the agent enrolls.
	if i, ok := state.Get[model.InstanceRow](tx, hostID); !ok || i.Provisioning {
		return nil, nil
	}

	if err := CatchUp(tx, hostID); err != nil {
		return nil, err
	}

	// Changes that are queued while a deferred plan runs belong to that plan and its rollout.
	if from := runningPlanOf(tx).plan; from != nil {
		return queueFrom(tx, hostID, d, from)
	}

	c, err := queueNow(tx, hostID, d, &model.DeferredPlan{Actor: tx.Actor()}, "")

	// The size of a rendered file can depend on a secret. Returning the error would reveal that to the template's author,
	// so queue a change that fails with the error instead.
	if model.CodeOf(err) == model.TooLarge && len(d.Secrets) > 0 {
		return queueNow(tx, hostID, failedDraft(d, err), &model.DeferredPlan{Actor: tx.Actor()}, "")
	}

	return c, err
}

// queueNow stores a draft as the host's next change, without first catching up on deferred plans. It returns nil if the
// draft has no tasks or the host no longer exists. The change takes its actor and cause from the plan from. deferred is
// the key of the stored plan that the change belongs to, or "".
func queueNow(
	tx *state.Tx, hostID string, d plan.Draft, from *model.DeferredPlan, deferred string,
) (*model.Change, error) {
	if len(d.Tasks) == 0 {
		return nil, nil
	}

	counter, ok := state.Edit[model.ChangeCounter](tx, hostID)
	if !ok {
		counter = &model.ChangeCounter{HostID: hostID}
	}

	h, ok := state.Get[model.HostRow](tx, hostID)
	if !ok {
		return nil, nil
	}

	if err := storeContents(tx, h.OrgID, d); err != nil {
		return nil, err
	}

	if len(d.Secrets) > 0 {
		if err := agents.RecordSecrets(tx, h); err != nil {
			return nil, err
		}
	}

	// The owners of secrets accumulate, so each change also lists the owners that the host's earlier changes used.
	counter.Secrets = model.AddOwners(counter.Secrets, d.Secrets)
	c := &model.Change{
		ID:          model.NewID(),
		OrgID:       h.OrgID,
		HostID:      hostID,
		OrderNum:    counter.Next,
		Description: d.Description,
		Created:     tx.Now(),
		Actor:       from.Actor,
		Cause:       from.Cause,
		Tasks:       d.Tasks,
		Epoch:       tx.Epoch(),
		Rollout:     deferred,
		Retries:     d.Retries,
		Secrets:     counter.Secrets,
		Warnings:    d.Warnings,
		Keys:        d.Keys,
	}

	counter.Next++
	if err := state.Put(tx, counter); err != nil {
		return nil, err
	}

	return c, agents.CreateChange(tx, c)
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
	Processed bool // also those that are done
	From      int  // lowest number
	Last      int  // only this many of the newest; 0: all
}

// maxListedTasks is how many tasks a list of changes shows before it abridges the older changes. Without a limit, a
// list could hold 1,000 changes of 10,000 tasks each.
const maxListedTasks = 50_000

// Changes lists the changes of a host that match a filter, oldest first. It omits text that may contain secrets which
// see hides. Once the list holds maxListedTasks tasks, older changes are abridged. Error: NotFound (the host).
func Changes(r state.Reader, orgID, hostID string, f ChangeFilter, see plan.See) ([]model.ChangeView, error) {
	h, err := lookup.ByID[model.HostRow](r, orgID, hostID)
	if err != nil {
		return nil, err
	}

	// Walk from the newest change, so that the limits cut off the oldest.
	changes := agents.NewestChanges(r, hostID, f.From)
	if !f.Processed {
		open := agents.ByNumber(state.List[model.Change](r, model.OpenChangesOf(hostID)))
		slices.Reverse(open)
		changes = slices.Values(open)
	}

	out := []model.ChangeView{}
	first := agents.FirstOpen(r, hostID)
	tasks := 0
	for c := range changes {
		if c.OrderNum < f.From || (f.Last > 0 && len(out) == f.Last) {
			break
		}

		view := changeView
		if tasks >= maxListedTasks {
			view = abridgedView
		}

		v := view(r, h, first, c, see)
		out = append(out, v)
		tasks += len(v.Tasks)
	}

	slices.Reverse(out)
	return out, nil
}

// abridgedView is like changeView, but includes only the first failed and the first pending task. Clients need these
// two to derive the state of the change.
func abridgedView(r state.Reader, h *model.HostRow, first, c *model.Change, see plan.See) model.ChangeView {
	row := *c
	if c.Done && !c.Failed() { // its catalogs need not be read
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

// changeView returns the API document of a change on host h, without the task details that see hides. first is the
// host's oldest open change, and is used to explain what c is waiting for.
func changeView(r state.Reader, h *model.HostRow, first, c *model.Change, see plan.See) model.ChangeView {
	v := model.ChangeView{
		UUID:         c.ID,
		OrderNum:     c.OrderNum,
		Key:          c.ID,
		Description:  c.Description,
		Organization: lookup.OrganizationName(r, h.OrgID),
		Host:         h.Name,
		Created:      model.FormatTime(c.Created),
		Actor:        c.Actor,
		Done:         c.Done,
		Canceled:     c.Canceled,
		From:         c.Cause,
		Waiting:      agents.ChangeWaitReason(r, first, c),
		Started:      model.FormatTime(c.Started),
		Ended:        model.FormatTime(c.Ended),
		Warnings:     c.Warnings,
	}

	if ro, ok := state.Get[model.RolloutRow](r, c.Rollout); ok {
		v.Rollout = ro.ID
	}

	if e, ok := state.Get[model.EnvironmentRow](r, h.EnvID()); ok {
		v.Environment = e.Name
	}

	tasks := agents.VisibleTasks(lookup.WithTasks(r, c), see)
	v.Tasks = make([]model.TaskView, len(tasks))

	// The first pending task waits for whatever the change waits for. All later ones wait behind that task.
	behind := ""
	for i := range tasks {
		t := &tasks[i]
		v.Tasks[i] = model.TaskView{
			OrderNum:    t.OrderNum,
			Description: t.Description,
			Status:      t.Status,
			Error:       t.Error,
			Interrupted: t.Interrupted,
			Changed:     t.Changed,
			Output:      t.Output,
		}

		if title := t.Title(); title != t.Description {
			v.Tasks[i].Title = title
		}

		if t.Status != model.TaskPending {
			continue
		}

		v.Tasks[i].Waiting = behind
		if behind == "" {
			v.Tasks[i].Waiting = v.Waiting
			behind = fmt.Sprintf("behind task %d", t.OrderNum)
		}
	}

	for _, t := range c.Times {
		if t.Task < len(v.Tasks) && see.Secrets(c.Secrets) { // timings reveal which files changed
			v.Tasks[t.Task].Started = model.FormatTime(time.UnixMilli(t.Started))
			v.Tasks[t.Task].Ended = model.FormatTime(time.UnixMilli(t.Ended))
		}
	}

	return v
}

// changeNumbered returns a change of a host. Error: NotFound.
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

// GetChange returns a change of a host, like Changes. Error: NotFound.
func GetChange(r state.Reader, orgID, hostID string, num int, see plan.See) (model.ChangeView, error) {
	h, c, err := changeNumbered(r, orgID, hostID, num)
	if err != nil {
		return model.ChangeView{}, err
	}

	return changeView(r, h, agents.FirstOpen(r, hostID), c, see), nil
}

// isInFlight reports whether an agent may be working on the change.
func isInFlight(c *model.Change) bool { return !c.Done && c.Order != "" }

// DeleteChange deletes a change that is processed or has not been sent yet. Errors: NotFound, Conflict (the agent may
// be working on it).
func DeleteChange(tx *state.Tx, orgID, hostID string, num int) error {
	_, c, err := changeNumbered(tx, orgID, hostID, num)
	if err != nil {
		return err
	}

	if isInFlight(c) {
		return model.Errorf(model.Conflict,
			"change %d is on its way to the agent: cancel it, and delete it once it is processed", num)
	}

	// A successful change may have fixed earlier failures, which would count again once it is gone.
	if c.Done && !c.Failed() {
		if err := markResolved(tx, hostID, state.Keys[model.Change](tx, model.FailedChangesOf(hostID))...); err != nil {
			return err
		}
	}

	if c.Done {
		deleteChangeRow(tx, c)
		return nil
	}

	if err := deleteUnsent(tx, c); err != nil {
		return err
	}

	// Without this change, the machine may be behind its desired state.
	return agents.CompareApplied(tx, hostID)
}

// deleteUnsent deletes a change that has not been sent to the agent.
func deleteUnsent(tx *state.Tx, c *model.Change) error {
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
// not been sent yet. Error: NotFound (the host).
func DeleteChanges(tx *state.Tx, orgID, hostID string, processedOnly bool) error {
	if _, err := lookup.ByID[model.HostRow](tx, orgID, hostID); err != nil {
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
// Canceling twice has no additional effect. Errors: NotFound, Conflict (the change is already processed).
func CancelChange(tx *state.Tx, orgID, hostID string, num int) (*model.Change, error) {
	_, found, err := changeNumbered(tx, orgID, hostID, num)
	if err != nil {
		return nil, err
	}

	if found.Done {
		return nil, model.Errorf(model.Conflict, "change %d is processed already: there is nothing to cancel", num)
	}

	c, _ := agents.EditChange(tx, found.ID)
	if c.Canceled {
		return c, nil
	}

	c.Canceled = true
	if o, ok := state.Edit[model.Order](tx, c.Order); ok && !o.Done {
		o.Cancel = true
		if err := state.Put(tx, o); err != nil {
			return nil, err
		}

		return c, state.Put(tx, c)
	}

	agents.EndPending(c, agents.CanceledPrefix+"it had not started", false)
	if err := notify.ChangeEnded(tx, c); err != nil {
		return nil, err
	}

	return c, agents.PutChange(tx, c)
}

// RetryChange queues the failed tasks of a processed change as a new change, with freshly rendered files. A service is
// restarted if its files were written before the failure. Set skipInterrupted if the interrupted task is known to have
// taken effect. Errors: NotFound, Conflict (the change is still open, nothing failed, or the host has no agent).
func RetryChange(tx *state.Tx, orgID, hostID string, num int, skipInterrupted bool) (*model.Change, error) {
	h, old, err := changeNumbered(tx, orgID, hostID, num)
	if err != nil {
		return nil, err
	}

	if !old.Done {
		return nil, model.Errorf(model.Conflict, "change %d is not processed yet: wait for it to end", num)
	}

	d := plan.Retry(tx, h, lookup.WithTasks(tx, old), skipInterrupted)
	if len(d.Tasks) == 0 {
		return nil, model.Errorf(model.Conflict, "change %d has nothing to retry: all its tasks are done", num)
	}

	d.Keys = old.Keys
	c, err := QueueChange(tx, hostID, d)
	if err != nil || c != nil {
		return c, err
	}

	// The draft has tasks, so QueueChange declined it because the host has no agent.
	if err := instances.CheckHasAgent(tx, h); err != nil {
		return nil, err
	}

	return nil, document.NoInstance(model.Conflict, h)
}

// markResolved sets Resolved on the tasks of the given failed changes that a later change has fixed. After that, the
// later change can be deleted without making the failure count again.
func markResolved(tx *state.Tx, hostID string, failed ...string) error {
	i, ok := state.Get[model.InstanceRow](tx, hostID)
	if !ok || len(failed) == 0 {
		return nil
	}

	unresolved := plan.Failures(tx, i)
	for _, id := range failed {
		c, ok := agents.EditChange(tx, id)
		if !ok {
			continue
		}

		modified := false
		for k := range c.Tasks {
			t := &c.Tasks[k]
			what, part := plan.Subject(t)
			if _, open := unresolved[[2]string{what, part}]; t.Status == model.TaskError && !t.Resolved && !open {
				t.Resolved = true
				modified = true
			}
		}

		if !modified {
			continue
		}

		if err := agents.PutChange(tx, c); err != nil {
			return err
		}
	}

	return nil
}
