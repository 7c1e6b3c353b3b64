package orchestrate

import (
	"cmp"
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

// QueueChange numbers a draft, stores its contents and makes it a change of the host, which is UPDATING from then on.
// It returns nil for a draft without tasks, and for a host whose agent has not enrolled. Numbers begin at 0 and are
// never reused. Error: TooLarge if a content or the change does not fit a commit.
func QueueChange(tx *state.Tx, hostID string, d plan.Draft) (*model.Change, error) {
	if len(d.Tasks) == 0 {
		return nil, nil
	}

	// everything is installed once the agent enrolls
	if i, ok := state.Get[model.InstanceRow](tx, hostID); !ok || i.Provisioning {
		return nil, nil
	}

	if err := CatchUp(tx, hostID); err != nil {
		return nil, err
	}

	if from := runningRolePlan(tx).plan; from != nil {
		return queueFrom(tx, hostID, d, from)
	}

	c, err := queueNow(tx, hostID, d, &model.DeferredPlan{Actor: tx.Actor()}, "")

	// A response would tell the author of the template about the secrets.
	if model.CodeOf(err) == model.TooLarge && len(d.Secrets) > 0 {
		return queueNow(tx, hostID, failedDraft(d, err), &model.DeferredPlan{Actor: tx.Actor()}, "")
	}

	return c, err
}

// queueNow is QueueChange for a host that has its changes of all earlier writes. from says who caused the change, and
// deferred is the key of its deferred plan, or "".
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

// maxListedTasks is the number of tasks from which the older changes of a list are abridged: a host may have 1,000
// changes of 10,000 tasks.
const maxListedTasks = 50_000

// Changes lists changes of a host by number. Strings that may contain what see hides are left out.
// Error: NotFound (the host).
func Changes(r state.Reader, orgID, hostID string, f ChangeFilter, see plan.See) ([]model.ChangeView, error) {
	h, err := lookup.ByID[model.HostRow](r, orgID, hostID)
	if err != nil {
		return nil, err
	}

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
		tasks = tasks + len(v.Tasks)
	}

	slices.Reverse(out)
	return out, nil
}

// abridgedView is like changeView, with only the tasks from which clients derive the state of the change.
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

// changeView returns the document of a change. first is the open change of the host with the lowest number.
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
		Waiting:      agents.ChangeWaits(r, first, c),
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
	behind := "" // the reason of all pending tasks but the first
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
		if t.Task < len(v.Tasks) && see.Secrets(c.Secrets) { // times tell which files changed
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

// inFlight reports whether an agent may be working on the change.
func inFlight(c *model.Change) bool { return !c.Done && c.Order != "" }

// DeleteChange deletes a change that is processed or was not begun. Errors: NotFound, Conflict (the agent has it).
func DeleteChange(tx *state.Tx, orgID, hostID string, num int) error {
	_, c, err := changeNumbered(tx, orgID, hostID, num)
	if err != nil {
		return err
	}

	if inFlight(c) {
		return model.Errorf(model.Conflict,
			"change %d is on its way to the agent: cancel it, and delete it once it is processed", num)
	}

	if c.Done && !c.Failed() { // it may have resolved earlier failures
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

	return agents.CompareApplied(tx, hostID)
}

// deleteUnsent deletes a change that was not begun.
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

// DeleteChanges deletes the processed changes of a host; unless processedOnly, also those that were not begun. Error:
// NotFound (the host).
func DeleteChanges(tx *state.Tx, orgID, hostID string, processedOnly bool) error {
	if _, err := lookup.ByID[model.HostRow](tx, orgID, hostID); err != nil {
		return err
	}

	for _, c := range state.List[model.Change](tx, model.ChangesOf(hostID)) {
		if c.Done {
			deleteChangeRow(tx, c)
		} else if !processedOnly && !inFlight(c) {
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

// CancelChange ends a change before its next task. If the agent has the change already, it finishes the current task;
// the change stays open until the agent reports that, or until the order expires. Errors: NotFound, Conflict (it is
// processed).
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

// RetryChange queues the failed tasks of a processed change again; skipInterrupted leaves out the interrupted one, if
// it is known to have taken effect. Files are rendered again. A service is restarted if its files were written before
// the change failed. Errors: NotFound, Conflict (the change is not processed, or nothing failed; the host has no
// instance).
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
	if err == nil && c == nil {
		err = cmp.Or(instances.CheckHasAgent(tx, h), document.NoInstance(model.Conflict, h))
	}

	return c, err
}

// markResolved marks the failed tasks of the given changes that later changes resolved, so that the later ones can be
// deleted.
func markResolved(tx *state.Tx, hostID string, failed ...string) error {
	i, ok := state.Get[model.InstanceRow](tx, hostID)
	if !ok || len(failed) == 0 {
		return nil
	}

	left := plan.Failures(tx, i)
	for _, id := range failed {
		c, ok := agents.EditChange(tx, id)
		if !ok {
			continue
		}

		noted := false
		for k := range c.Tasks {
			t := &c.Tasks[k]
			what, part := plan.Subject(t)
			if _, counts := left[[2]string{what, part}]; t.Status == model.TaskError && !t.Resolved && !counts {
				t.Resolved = true
				noted = true
			}
		}

		if !noted {
			continue
		}

		if err := agents.PutChange(tx, c); err != nil {
			return err
		}
	}

	return nil
}
