package agents

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// StepOutcome is the result of one step in a verified result of an order.
type StepOutcome struct {
	Step        int // orderNum of the task
	OK          bool
	Interrupted bool
	Skipped     bool
	Undone      bool
	Error       string
	Changed     bool
	Output      string
	Started     int64 // Unix milliseconds; 0: unknown
	Ended       int64

	DownloadFailed bool
	Remarks        model.Remarks
}

// RecordResult records the step results that an agent reported for an order. The change and the order are done when
// every task has a result, and notifications are then sent. Repeated results are ignored, and so are results for an
// unknown order or another agent's order.
func RecordResult(tx *state.Tx, agentID, orderID string, outs []StepOutcome) error {
	o, ok := state.Edit[model.Order](tx, orderID)
	if !ok || o.AgentID != agentID {
		return nil
	}

	// Every path below ends in finishOrder, which notes that the agent has received the order, and also closes the order
	// if its last argument is true.
	c, ok := EditChange(tx, o.ChangeID)
	if !ok { // the change was deleted
		return finishOrder(tx, o, true)
	}

	updated := recordSteps(tx, c, outs)
	c.Done = !slices.ContainsFunc(c.Tasks, func(t model.Task) bool { return t.Status() == model.TaskPending })
	if !updated {
		return finishOrder(tx, o, c.Done)
	}

	if err := recordSwitch(tx, c); err != nil {
		return err
	}

	if err := PutChange(tx, c); err != nil {
		return err
	}

	if c.Done {
		if err := recordEnd(tx, c); err != nil {
			return err
		}
	}

	return finishOrder(tx, o, c.Done)
}

// recordEnd records the consequences of a change that has all its results.
func recordEnd(tx *state.Tx, c *model.Change) error {
	if err := recordEditNotes(tx, c); err != nil {
		return err
	}

	if err := endOverwrittenWaivers(tx, c); err != nil {
		return err
	}

	return notify.ChangeEnded(tx, c)
}

// recordSteps copies step results into the tasks of c, with secrets masked, and reports whether any result was new. It
// also deletes the drift records of resources that the agent has stopped watching. The caller stores c.
func recordSteps(tx *state.Tx, c *model.Change, outs []StepOutcome) (updated bool) {
	var unwatched []*model.Task
	for _, out := range maskOutcomes(tx, c.HostID, outs) {
		if out.Step < 0 || out.Step >= len(c.Tasks) {
			continue
		}

		t := &c.Tasks[out.Step]
		if !recordTask(c, t, out) {
			continue
		}

		updated = true
		if out.Started > 0 && out.Started <= out.Ended && len(c.Times) < maxTimes {
			c.Times = append(slices.Clip(c.Times), model.TaskTime{Task: out.Step, Started: out.Started, Ended: out.Ended})
		}

		if t.Status() == model.TaskOK && t.ReleasesResource() {
			unwatched = append(unwatched, t)
		}
	}

	limitEditNotes(c)
	deleteUnwatched(tx, c.HostID, unwatched)
	return updated
}

// maxTimes is the number of a change's tasks for which times are stored.
const maxTimes = 64

// awaitsResult reports whether the agent's result of a task would be recorded.
func awaitsResult(t *model.Task) bool {
	return t.Outcome == model.OutcomePending || t.HasExpired()
}

// ResultRecorded reports whether RecordResult has recorded the final result of an order, so that a repetition needs no
// commit.
func ResultRecorded(r state.Reader, agentID, orderID string) bool {
	o, ok := state.Get[model.Order](r, orderID)
	if !ok || o.AgentID != agentID || !o.Answered || !o.Done {
		return false
	}

	c, ok := state.Get[model.Change](r, o.ChangeID)
	return !ok || !c.HasExpiredTasks()
}

// recordTask copies an agent's result into task t of change c, and reports whether the result was new. A task keeps its
// first result, with one exception: if it failed because its order expired, a late result replaces that error. A
// failure without a message gets a standard one that says why the task did not succeed.
func recordTask(c *model.Change, t *model.Task, out StepOutcome) bool {
	if !awaitsResult(t) {
		return false
	}

	t.Changed = out.Changed
	t.Output = out.Output
	t.Remarks = out.Remarks
	t.Remarks.EditNote = CleanCause(out.Remarks.EditNote)
	t.Error = model.ResourceRef{Type: t.Origin.Type, Key: t.Resource, Name: t.Origin.Name}.WithLabel(out.Error)

	// Reported means that the text comes from the machine, so it may contain secrets.
	t.Reported = !out.Skipped && out.Output+out.Error != ""
	if out.OK {
		t.Outcome = model.OutcomeOK
		t.Error = ""
		return true
	}

	t.Outcome = failedOutcome(c, t, out)
	t.Error = cmp.Or(t.Error, t.Outcome.DefaultError())
	if out.DownloadFailed && t.Verb == plan.VerbApply {
		c.FailedDownload = new(out.Step)
	}

	return true
}

// failedOutcome returns the outcome of task t of change c, which has not succeeded on the machine.
func failedOutcome(c *model.Change, t *model.Task, out StepOutcome) model.TaskOutcome {
	switch {
	case out.Undone:
		return model.OutcomeUndone
	case out.Interrupted:
		return model.OutcomeInterrupted
	// Blame the cancellation only if no earlier failure explains why the task was skipped.
	case out.Skipped && c.Canceled && !endsInFailure(c.Tasks[:t.OrderNum]):
		return model.OutcomeCanceled
	case out.Skipped:
		return model.OutcomeSkipped
	}

	return model.OutcomeError
}

// endsInFailure reports whether the last of the tasks failed or was skipped, and not because of a cancellation.
func endsInFailure(tasks []model.Task) bool {
	last := len(tasks) - 1
	return last >= 0 && tasks[last].Status() == model.TaskError && tasks[last].Outcome != model.OutcomeCanceled
}

// deleteUnwatched deletes the drift records and waivers of resources that the agent no longer watches, because no
// report would ever clear them. It lists the host's records instead of looking up each resource, because thousands of
// tracked reads would not fit in the commit.
func deleteUnwatched(tx *state.Tx, hostID string, tasks []*model.Task) {
	if len(tasks) == 0 {
		return
	}

	ids := map[string]bool{}
	origins := map[model.Origin]bool{}
	for _, t := range tasks {
		ids[resourceID(t.Type, t.Resource)] = true
		origins[t.Origin] = true
	}

	DeleteWaivers(tx, hostID, func(res *model.HostResource) bool { return ids[res.Resource] })
	for _, c := range state.List[model.DriftRow](tx, model.DriftOf(hostID)) {
		if ids[c.Resource] || (c.Resource == "" && origins[model.Origin{
			Application: c.Application,
			Type:        c.Type,
			Name:        c.Name,
		}]) {
			state.Delete[model.DriftRow](tx, c.Key())
		}
	}
}

func finishOrder(tx *state.Tx, o *model.Order, final bool) error {
	if o.Answered && (o.Done || !final) {
		return nil
	}

	o.Answered = true
	o.Done = o.Done || final
	return state.Put(tx, o)
}

// Observation is the content of a verified alert.
type Observation struct {
	Origin     model.Origin
	Type       string
	Resource   string
	Sequence   uint64 // number of the alert
	Compliant  bool
	Expected   json.RawMessage
	Observed   json.RawMessage
	Cause      string // the likely cause of the drift, or ""
	At         time.Time
	Correction model.Correction
	EditNote   string // names the copies of the manual edits that a correction has overwritten
}

// mark returns the row that records an alert.
func (o Observation) mark(agentID string) *model.AlertMark {
	return &model.AlertMark{
		AgentID:  agentID,
		Resource: resourceID(o.Type, o.Resource),
		Sequence: o.Sequence,
		At:       o.At,
	}
}

// resourceID returns a short string that identifies a resource on a machine.
func resourceID(resourceType, resource string) string {
	return state.Digest([]byte(resourceType + "\x00" + resource))[:32]
}

// AlertRecorded reports whether an alert, or a newer one for its resource, was recorded.
func AlertRecorded(r state.Reader, agentID string, o Observation) bool {
	// An agent that lost its journal starts again with lower numbers, but at a later time.
	last, ok := state.Get[model.AlertMark](r, o.mark(agentID).Key())
	return ok && o.Sequence <= last.Sequence && !o.At.After(last.At)
}

// RecordAlert records an agent's report that a resource has drifted or is compliant again, by storing or deleting a
// drift record. It ignores alerts from unknown agents, and alerts that are not newer than the last one for the
// resource.
//
// Agents are not trusted, so names are validated, states are shortened, and secrets are masked. It returns an Invalid
// error for a name that no resource can have.
func RecordAlert(tx *state.Tx, agentID string, o Observation, limits DriftLimits) error {
	a, ok := state.Get[model.Agent](tx, agentID)
	if !ok {
		return nil
	}

	for _, name := range []string{o.Type, o.Resource} {
		if len(name) > maxAlertName || strings.ContainsRune(name, 0) {
			return model.Errorf(model.Invalid, "invalid resource name in an alert: %.80q", name)
		}
	}

	for _, name := range []string{o.Origin.Application, o.Origin.Type, model.DeclaredName(o.Origin.Name)} {
		if err := model.CheckName("resource", name); name != "" && err != nil { // it appears in logs and notices
			return model.Errorf(model.Invalid, "invalid resource name in an alert: %.80q", name)
		}
	}

	if AlertRecorded(tx, agentID, o) {
		return nil
	}

	// The mark remembers this alert's sequence number, so that an older alert that arrives later is ignored.
	mark := o.mark(agentID)

	// Limit the number of marks, so that one commit can delete them all when the agent is revoked.
	deleteOldMarks(tx, mark, limits.Errors)
	if err := state.Put(tx, mark); err != nil {
		return err
	}

	// Drift beyond the host's limit is kept in a set without details. Remove the resource from that set; putDrift
	// adds it again if necessary.
	if err := setUnlisted(tx, a.HostID, mark.Resource, false); err != nil {
		return err
	}

	if o.EditNote != "" {
		if err := notify.Resource(tx, "", a.HostID, "a correction "+CleanCause(o.EditNote)); err != nil {
			return err
		}
	}

	if o.Compliant {
		return clearDrift(tx, a.HostID, o, mark)
	}

	o.Expected = shortenState(o.Expected)
	o.Observed = shortenState(maskOutput(tx, a.HostID, o.Observed))

	// The agent masks only the resource's own secrets, but free text may contain others.
	if model.HasFreeText(o.Origin.Type) {
		o.Observed = plan.MaskState(tx.Untracked(), a.HostID, o.Observed)
	}

	o.Cause = CleanCause(o.Cause)
	return putDrift(tx, a.HostID, o, mark, limits)
}
