package workflow

import (
	"time"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// dateTolerance is how far in the past a single run may be, so that a client can ask for the current time.
const dateTolerance = time.Minute

// Caller is whoever edits a workflow.
type Caller struct {
	Actor  model.Actor
	World  rollout.World
	IsSite bool // the edit is a part of applying a site
}

// mayTakeOver reports whether the caller may take over a schedule whose owner has left, such as the previous CI key. A
// site declares the whole schedule, so whoever applies it could also delete the schedule and create it again.
func (c Caller) mayTakeOver(r state.Reader, orgID string) bool {
	return c.IsSite || c.World.Grants.Get(r, c.Actor, orgID).At("", "").Has(model.PermAdmin)
}

// setSchedule copies the schedule of a document to w, which is the next version of old. It reports whether that counts
// as an edit of the schedule, which requires PutScheduled.
func setSchedule(r state.Reader, old, w *model.WorkflowRow, doc model.Workflow, by Caller) (isEdit bool, err error) {
	doc.Normalize()
	schedule := &w.Schedule
	switch {
	case w.Kind == model.WithAction:
	case !doc.HasSchedule() && schedule.Cron+schedule.At != "":
		w.Schedule = model.Schedule{}
		return false, nil
	case w.HasSchedule():
	case !doc.HasSchedule() && (doc.Paused || doc.Deadline != ""):
		return false, model.Errorf(model.Invalid,
			"paused and deadline apply to a schedule: set schedule or at, or remove them")
	case !doc.HasSchedule():
		return false, nil
	case w.Kind == model.WithSteps && doc.Hosts == "" && len(doc.Hostgroups) == 0:
		return false, model.Errorf(model.Invalid,
			`a scheduled workflow needs hosts: specify a selector, or "*" for all hosts`)
	}

	// A schedule is disabled after its single run, so a new time must enable it again.
	if schedule.IsPaused() != doc.Paused || schedule.Cron != doc.Schedule || schedule.At != doc.At {
		schedule.Disabled = doc.Paused
	}

	schedule.Cron = doc.Schedule
	schedule.At = doc.At
	schedule.Deadline = doc.Deadline
	takesOver := access.ScheduleReason(r, w) != "" && by.mayTakeOver(r, w.OrgID)
	if takesOver && by.IsSite {
		// Nothing that the old owner has written may pass to whoever applies the site.
		schedule.Comodit = nil
	}

	isChanged := old.ScheduleTerms() != w.ScheduleTerms() || old.Schedule.Disabled != schedule.Disabled
	return !old.HasSchedule() || isChanged || takesOver, nil
}

// PutScheduled is like Put for a workflow whose schedule is new or edited. It decides who owns the schedule and when it
// runs next. It can also return an Invalid or Forbidden error.
func PutScheduled(tx *state.Tx, w *model.WorkflowRow, by Caller) (err error) {
	old, exists := state.Get[model.WorkflowRow](tx, w.ID)
	if !exists {
		old = &model.WorkflowRow{}
	}

	schedule := &w.Schedule
	if schedule.At != old.Schedule.At {
		schedule.LastRun = time.Time{} // it runs again at the new time
	}

	schedule.Version++
	schedule.Next = schedule.NextRun(tx.Now())
	if schedule.Cron == "" && !schedule.Next.Equal(old.Schedule.Next) && schedule.IsDue(tx.Now().Add(-dateTolerance)) {
		return model.Errorf(model.Invalid,
			"the time %s is in the past, and there is no recurring schedule: specify a future time, or run it by hand",
			schedule.At)
	}

	if schedule.OwnedBy, err = chooseOwner(tx, old, w, by); err != nil {
		return err
	}

	if err := Put(tx, w); err != nil {
		return err
	}

	// A schedule that can no longer run can still be paused.
	if old.HasSchedule() && hasSameAction(old, w) {
		return nil
	}

	return by.World.CheckMayRun(tx.Untracked(), Target(tx, w), schedule.OwnedBy)
}

// chooseOwner decides whose permissions a schedule has after an edit. The caller becomes its owner only by creating it
// or changing its action, so that nobody lends their permissions to another user's schedule just by resuming it.
//
// The API decides who may pause a schedule. Other edits return Forbidden unless the caller has all of the owner's
// permissions. If the owner may no longer edit schedules, they require a caller who may take the schedule over.
func chooseOwner(r state.Reader, old, w *model.WorkflowRow, by Caller) (model.Actor, error) {
	owner := old.Schedule.OwnedBy
	if !old.HasSchedule() || owner == by.Actor {
		return by.Actor, nil
	}

	ownerGrants := by.World.Grants.Get(r, owner, w.OrgID)
	isOrphaned := !ownerGrants.At("", "").Has(model.PermOperate)
	coversOwner := by.World.Grants.Get(r, by.Actor, w.OrgID).Covers(ownerGrants, model.PermAdmin) // no run needs admin
	switch {
	case w.Schedule.Disabled && old.ScheduleTerms() == w.ScheduleTerms():
	case isOrphaned && !by.mayTakeOver(r, w.OrgID):
		return owner, model.Errorf(model.Forbidden,
			"the schedule of %q belongs to %s, who may no longer edit schedules: "+
				"ask an administrator to take it over, or pause or delete it", old.Name, owner.Name)
	case !isOrphaned && !coversOwner:
		return owner, model.Errorf(model.Forbidden,
			"the schedule of %q runs as %s, who has permissions that %s lacks: ask its owner to edit it, "+
				"or create a workflow of your own", old.Name, owner.Name, by.Actor.Name)
	case isOrphaned || !hasSameAction(old, w):
		return by.Actor, nil
	}

	return owner, nil
}

func hasSameAction(a, b *model.WorkflowRow) bool {
	return a.Action == b.Action && a.TargetID == b.TargetID
}
