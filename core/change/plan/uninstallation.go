package plan

import (
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// The baseline loses an application as soon as its uninstallation is sent. If that fails, AppliedRow.Removals keeps the
// manifest, from which the uninstallation is planned again, until it has succeeded or the application has returned.

const onUninstall = "_uninstall"

// newRemoval describes the uninstallation of an application that only From has.
func (t *Transition) newRemoval(appID string) model.Removal {
	in, _ := t.From.find(appID)
	return model.Removal{
		AppID:        appID,
		Manifest:     in.Manifest,
		Shape:        in.Shape,
		Fallback:     in.Fallback,
		Purge:        t.Options[appID].Purge,
		SkipHandlers: t.Options[appID].SkipHandlers,
	}
}

func indexOfRemoval(removals []model.Removal, appID string) int {
	return slices.IndexFunc(removals, func(removal model.Removal) bool { return removal.AppID == appID })
}

// uninstall plans to remove an application as it was sent, even if it has been edited or deleted since.
func (t *Transition) uninstall(removal model.Removal) Draft {
	p := t.recordedPlanner(t.load(removal.AppID, removal.Manifest), removal.Shape == "")
	if removal.Fallback != "" {
		p.fallBackTo(t.load(removal.AppID, removal.Fallback))
	}

	p.arriving = t.arriving()
	draft := p.uninstall(removal)
	draft.Removals = []model.Removal{removal}
	return draft
}

// finishRemoval plans what is left to do for an application that neither target has.
func (t *Transition) finishRemoval(appID string) (draft Draft) {
	if isBeingRemoved(t.View, t.Host.ID, appID) {
		return draft
	}

	removals := DueRemovals(t.View, t.Host.ID)
	if i := indexOfRemoval(removals, appID); i >= 0 {
		return t.uninstall(removals[i])
	}

	// No manifest is kept for resources that only a reapply has tried to release.
	p := newHostPlanner(t.View, t.Host)
	p.removeLeftovers(KeepStrays)
	draft.append(p.draft, func(task *model.Task) bool { return task.AppID == appID })
	return draft
}

// isBeingRemoved reports whether a change is responsible for uninstalling an application.
func isBeingRemoved(r state.Reader, hostID, appID string) bool {
	return slices.ContainsFunc(responsibleChanges(r, hostID), func(c *model.Change) bool { return c.Removes(appID) })
}

// isRemovalQueued reports whether an open change uninstalls an application.
func isRemovalQueued(r state.Reader, hostID, appID string) bool {
	removes := func(change *model.Change) bool { return change.Removes(appID) }
	return slices.ContainsFunc(state.List[model.Change](r, model.OpenChangesOf(hostID)), removes)
}

// IsRemovalUnfinished reports whether the uninstallation of an application is under way or has failed.
func IsRemovalUnfinished(r state.Reader, applied *model.AppliedRow, appID string) bool {
	return indexOfRemoval(applied.Removals, appID) >= 0 || isRemovalQueued(r, applied.HostID, appID)
}

// DueRemovals returns the failed removals of a host whose applications have not returned.
func DueRemovals(r state.Reader, hostID string) []model.Removal {
	return RemovalsStillDue(r, appliedRow(r, hostID))
}

// RemovalsStillDue is like DueRemovals, for a record that is being edited.
func RemovalsStillDue(r state.Reader, applied *model.AppliedRow) []model.Removal {
	return slicesx.Filter(applied.Removals, func(removal model.Removal) bool {
		target, _ := TargetOf(r, applied.HostID)
		_, hasReturned := target.find(removal.AppID)
		return !hasReturned
	})
}

// LeavingApplications returns the IDs of the deleted applications that a host of an organization has yet to uninstall,
// by the names under which they were sent. It reads the records of every host.
func LeavingApplications(r state.Reader, orgID string) map[string]string {
	ids := map[string]string{}
	isSeen := map[string]bool{}
	for _, hostID := range state.Keys[model.HostRow](r, model.HostsOfOrganization(orgID)) {
		removals := slices.Clone(appliedRow(r, hostID).Removals)
		for _, change := range state.List[model.Change](r, model.OpenChangesOf(hostID)) {
			removals = append(removals, change.Removals...)
		}

		for _, removal := range removals {
			if _, exists := state.Get[model.ApplicationRow](r, removal.AppID); exists || isSeen[removal.AppID] {
				continue
			}

			isSeen[removal.AppID] = true
			host, _ := state.Get[model.HostRow](r, hostID) // it was just listed
			sent := loadRecording(revision.ViewOf(r, hostID), host, removal.AppID, removal.Manifest)
			ids[sent.app.Name] = removal.AppID
		}
	}

	return ids
}

// withReturning returns the transition with a baseline that has the applications that return before their removal has
// started. They are edited instead of installed, so that _install doesn't run on a live installation.
func (t *Transition) withReturning() *Transition {
	next := *t
	applied := appliedRow(t.View, t.Host.ID)
	for _, removal := range applied.Removals {
		appID := removal.AppID
		_, isWanted := t.To.find(appID)
		_, wasSent := t.From.find(appID)
		if !isWanted || wasSent || !isIntact(t.View, applied, removal) {
			continue
		}

		in := TargetEntry{AppID: appID, Manifest: removal.Manifest, Shape: removal.Shape, Fallback: removal.Fallback}
		next.From = append(slices.Clip(next.From), in)

		// Meanwhile, another application may have rewritten or released a resource that they share.
		next.Options = next.Options.With(appID, model.InstallationOptions{Force: true})
	}

	return &next
}

// isIntact reports whether an application is still completely installed despite a removal, and is going to stay so.
func isIntact(r state.Reader, applied *model.AppliedRow, removal model.Removal) bool {
	return !removal.Started && !slices.Contains(applied.Unfinished, removal.AppID) &&
		!isRemovalQueued(r, applied.HostID, removal.AppID)
}

// OverlooksFailedRemoval reports whether a change installs an application that the machine still has, or whose
// predecessor must go first. That happens if it was planned behind a removal that has then failed.
func OverlooksFailedRemoval(r state.Reader, change *model.Change) bool {
	if len(change.Installs) == 0 {
		return false
	}

	applied := appliedRow(r, change.HostID)
	return slices.ContainsFunc(applied.Removals, func(removal model.Removal) bool {
		if slices.Contains(change.Installs, removal.AppID) {
			return isIntact(r, applied, removal)
		}

		whole := part{Draft: Draft{Installs: change.Installs, Tasks: lookup.WithTasks(r, change).Tasks}}
		predecessors := predecessorsOf(r, change.HostID, []part{whole})
		return !change.Removes(removal.AppID) && slices.Contains(predecessors, removal.AppID)
	})
}

// predecessorsOf returns the IDs of the applications that still owe _uninstall, and whose resources an installation
// among parts takes over. They must go first, or _uninstall would later destroy the data of the successor.
func predecessorsOf(r state.Reader, hostID string, parts []part) (appIDs []string) {
	lastApplied := LastApplied(r, hostID)
	for _, due := range appliedRow(r, hostID).Due {
		takesOver := func(task model.Task) bool { return lastApplied(&task) != nil && lastApplied(&task).AppID == due.AppID }
		isSuccessor := func(p part) bool { return len(p.Installs) > 0 && slices.ContainsFunc(p.Tasks, takesOver) }
		if due.Name == onUninstall && slices.ContainsFunc(parts, isSuccessor) {
			appIDs = append(appIDs, due.AppID)
		}
	}

	return appIDs
}

// withSuccessorsFirst moves the failing handlers of the applications that are being replaced to the end of a draft.
// Removing a file notifies them again, while the file that breaks them stays until the successor has corrected it.
func (t *Transition) withSuccessorsFirst(draft Draft) Draft {
	if len(draft.Removals) == 0 || len(draft.Installs) == 0 {
		return draft
	}

	lastApplied := LastApplied(revision.Untracked(t.View), t.Host.ID)
	isReplaced := map[string]bool{}
	for _, task := range draft.Tasks {
		if last := lastApplied(&task); last != nil && slices.Contains(draft.Installs, task.AppID) {
			isReplaced[last.AppID] = indexOfRemoval(draft.Removals, last.AppID) >= 0
		}
	}

	failures := HostFailures(t.View, t.Host.ID)
	return draft.withFirst(func(task *model.Task) bool {
		return !task.IfNotified || !isReplaced[task.AppID] || !failures.Has(task)
	})
}

// RemovalsAfter returns a host's failed removals after a change has ended, or was deleted before it was sent. Results
// that are late add none, because a later change may have finished it. It doesn't modify removals.
func RemovalsAfter(removals []model.Removal, change *model.Change, isLate bool) []model.Removal {
	removals = slices.Clone(removals)
	for _, removal := range change.Removals {
		if i := indexOfRemoval(removals, removal.AppID); i >= 0 {
			removal.Started = removal.Started || (isLate && removals[i].Started)
			removals = slices.Delete(removals, i, i+1)
		} else if isLate {
			continue
		}

		removal.Started = removal.Started || slices.ContainsFunc(change.Tasks, func(task model.Task) bool {
			return task.AppID == removal.AppID && mayHaveRemoved(&task)
		})
		if !hasRemoved(change, removal.AppID) {
			removals = append(removals, removal)
		}
	}

	return removals
}

// hasRemoved reports whether a change has finished uninstalling an application.
func hasRemoved(change *model.Change, appID string) bool {
	isLeft := func(task model.Task) bool { return task.AppID == appID && task.Status() != model.TaskOK }
	return change.Removes(appID) && !HasUnknownWork(change) && !slices.ContainsFunc(change.Tasks, isLeft)
}

// mayHaveRemoved reports whether a task of an uninstallation may have taken something away from the machine.
func mayHaveRemoved(task *model.Task) bool {
	switch task.Outcome {
	case model.OutcomeOK, model.OutcomeError, model.OutcomeInterrupted, model.OutcomeAbandoned:
		return task.Verb != VerbApply && task.Fail == ""
	case model.OutcomeUndone: // a rollback can't undo a script
		return isUninstallAction(task)
	default:
		return false
	}
}

func isUninstallAction(task *model.Task) bool { return slices.Contains(task.Triggers, onUninstall) }

// hasCleanedUp reports whether a task is a script of _uninstall that has succeeded, even if it was then rolled back.
// That doesn't bring back what it has deleted, so a second run might replace an archive with an empty one.
func hasCleanedUp(task *model.Task) bool {
	return isUninstallAction(task) && task.Action == actionRun && (task.Status() == model.TaskOK || task.Remarks.Ran)
}

// hasFailedToUninstall reports whether the machine still has what an earlier installation of the current application
// created, because _uninstall has failed. The handler is then needed even if the next installation fails.
func (p *planner) hasFailedToUninstall() bool {
	return slices.ContainsFunc(appliedRow(p.r, p.host.ID).Due, func(due model.DueTrigger) bool {
		return due.AppID == p.app.ID && due.Name == onUninstall && len(due.Done) == 0
	})
}

// addUninstallHandlers adds the actions of the current application's _uninstall handlers that have yet to succeed. The
// draft must have no tasks. isStarted says whether an earlier attempt has had an effect.
func (p *planner) addUninstallHandlers(isStarted bool) {
	trigger := model.DueTrigger{Name: onUninstall}
	if isStarted {
		trigger, _ = slicesx.Find(appliedRow(p.r, p.host.ID).Due, func(due model.DueTrigger) bool {
			return due.AppID == p.app.ID && due.Name == onUninstall
		})
	}

	actions := p.actionsFor(trigger)
	if isStarted && len(actions) == 0 {
		return
	}

	p.applyMissingScripts(actions)
	p.handle(trigger)
	p.dropWithheldUpdates()
	clear(p.done) // lets another application apply files that the handlers have already written
}

// applyMissingScripts applies the commands and files that some actions run if the machine lacks them, as it does after
// the change that brought them was rolled back.
func (p *planner) applyMissingScripts(actions []model.Task) {
	// An installation that is under way may yet fail, and its _uninstall handlers must then find nothing to run.
	if slices.Contains(appliedRow(p.r, p.host.ID).Unfinished, p.app.ID) && !p.hasFailedToUninstall() {
		return
	}

	lastApplied := LastApplied(revision.Untracked(p.r), p.host.ID)
	for _, action := range actions {
		script := p.app.Document.Resource(action.Origin.Type, action.Origin.Name)
		if script == nil || action.Action != actionRun {
			continue
		}

		if last := lastApplied(new(p.task(script.Ref(), VerbApply, ""))); last == nil || last.Fail != "" {
			num := p.plan(script).OrderNum
			p.draft.Tasks[num].Once = false // only the handler runs it
		}
	}
}

// withoutReleased returns resources of the current application without the ones that an earlier attempt to uninstall
// it has released or handed over, unless the draft applies them again.
func (p *planner) withoutReleased(resources []model.Resource) []model.Resource {
	applied := appliedTo(p.r, p.host.ID)
	failures := HostFailures(p.r, p.host.ID)
	planned := doneKeys(p.draft.Tasks)
	return slicesx.Filter(resources, func(res model.Resource) bool {
		task := p.task(res.Ref(), VerbApply, "")
		last := applied[keyOfTask(&task)]
		return (last != nil && p.owns(last)) || failures.Has(&task) || planned[doneKey(&task)]
	})
}

// dropReleasedCommands removes the notified commands that the machine can't run, because an earlier attempt has
// released them.
func (p *planner) dropReleasedCommands() {
	lastApplied := LastApplied(p.r, p.host.ID)
	planned := p.draft
	p.draft = Draft{Description: planned.Description}
	p.draft.append(planned, func(task *model.Task) bool { return !task.IfNotified || lastApplied(task) != nil })
}

// UninstallAdvice explains the ways out if a host is failing an _uninstall handler, or returns "".
func UninstallAdvice(r state.Reader, hostID string) string {
	for _, change := range UnresolvedChanges(r, hostID) {
		if failed := FailedTask(change); change.Removes(failed.AppID) && isUninstallAction(failed) {
			return "_uninstall runs in the version that the host was last sent: to correct it, assign the application " +
				"again, which runs _install, and then remove it, or skip _uninstall with muster host reapply"
		}
	}

	return ""
}
