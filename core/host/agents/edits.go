package agents

import (
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxEditNotes is how many tasks of a change may name copies of manual edits, so that the change fits in a commit.
const maxEditNotes = 20

// limitEditNotes replaces the notes beyond maxEditNotes with one that says where to find the others.
func limitEditNotes(c *model.Change) {
	count := 0
	for i := range c.Tasks {
		remarks := &c.Tasks[i].Remarks
		if remarks.EditNote == "" {
			continue
		}

		count++
		switch {
		case count == maxEditNotes+1:
			remarks.EditNote = "overwrote more edited files, which the agent's log names"
		case count > maxEditNotes:
			remarks.EditNote = ""
		}
	}
}

// recordEditNotes adds the copies of the manual edits that a finished change has overwritten to the host's timeline.
func recordEditNotes(tx *state.Tx, c *model.Change) error {
	for i := range c.Tasks {
		note := c.Tasks[i].Remarks.EditNote
		if note == "" {
			continue
		}

		if err := notify.Resource(tx, "", c.HostID, fmt.Sprintf("change %d %s", c.OrderNum, note)); err != nil {
			return err
		}
	}

	return nil
}

// overwrites reports whether a task sets or removes the resource of a waiver.
func overwrites(task *model.Task, w *model.WaiverRow) bool {
	// If another application has the waiver, it still declares the resource.
	isWrite := task.Verb == plan.VerbApply || (task.Verb == plan.VerbRelease && task.AppID == w.AppID)
	return isWrite && task.Type == w.Type && resourceID(task.Type, task.Resource) == w.Resource
}

// endOverwrittenWaivers ends the waivers of the resources that a finished change has modified. A rollback has brought
// the edits back, so their waivers stay.
func endOverwrittenWaivers(tx *state.Tx, c *model.Change) error {
	for _, w := range state.List[model.WaiverRow](tx, model.ObjectsOf(c.HostID)) {
		hasOverwritten := func(t model.Task) bool { return t.Changed && !t.Remarks.Restarted && overwrites(&t, w) }
		if c.Observed || !slices.ContainsFunc(c.Tasks, hasOverwritten) {
			continue
		}

		why := fmt.Sprintf("has ended, because change %d overwrote the resource", c.OrderNum)
		if _, err := DeleteWaiver(tx, w, why); err != nil {
			return err
		}
	}

	return nil
}

// AddOverwrittenWaivers adds to a plan the waived edits that some tasks would overwrite on a host.
func AddOverwrittenWaivers(r state.Reader, out *model.Plan, host *model.HostRow, tasks []model.Task) {
	for _, w := range state.List[model.WaiverRow](r, model.ObjectsOf(host.ID)) {
		drift := DriftOf(r, &w.HostResource)
		if drift == nil || isOnlyUnhealthy(drift) {
			continue
		}

		losesEdit := func(t model.Task) bool { return overwrites(&t, w) && !keepsEdit(&t, drift) }
		if !slices.ContainsFunc(tasks, losesEdit) || OverwritesWaived(out, drift) {
			continue
		}

		out.Overwrites = append(out.Overwrites, model.PlanOverwrite{
			Host:     lookup.HostPath(r, host),
			Resource: drift.Title(),
			Waiver:   w.Waiver,
			DriftKey: drift.Key(),
		})
	}
}

// OverwritesWaived reports whether a plan says that it overwrites some waived drift.
func OverwritesWaived(p *model.Plan, drift *model.DriftRow) bool {
	key := drift.Key()
	return slices.ContainsFunc(p.Overwrites, func(o model.PlanOverwrite) bool { return o.DriftKey == key })
}

// isOnlyUnhealthy reports whether drift is a failing health check, which is not an edit.
func isOnlyUnhealthy(drift *model.DriftRow) bool {
	expected, _ := resourcetype.ParseObject(drift.Expected) // it is empty if it was too large
	_, isUnhealthy := expected[resourcetype.Unhealthy]
	return isUnhealthy && len(expected) == 1
}

// keepsEdit reports whether a task writes what a drifted file already has, as it does once someone has committed their
// fix. For a file with secrets, the answer would confirm a guess.
func keepsEdit(task *model.Task, drift *model.DriftRow) bool {
	observed, _ := resourcetype.ParseObject(drift.Observed)
	return !task.Secret && len(Deviations(drift)) == 1 && observed["content"] == "sha256:"+task.Content
}
