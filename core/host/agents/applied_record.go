package agents

import (
	"reflect"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// spareCatalogs is how many catalogs an AppliedRow may have, in addition to two for each application, before they are
// merged.
const spareCatalogs = 8

// editApplied calls edit with a copy of the host's AppliedRow, which records what was applied to its machine, and
// stores the copy if it changed. It does nothing for a host without a machine.
func editApplied(tx *state.Tx, hostID string, edit func(a *model.AppliedRow) error) error {
	old, ok := state.Get[model.AppliedRow](tx, hostID)
	if !ok {
		i, ok := state.Get[model.MachineRow](tx, hostID)
		if !ok || i.Provisioning {
			return nil
		}

		old = &model.AppliedRow{OrgID: i.OrgID, HostID: hostID}
	}

	a := *old
	a.Catalogs = slices.Clone(a.Catalogs)
	if err := edit(&a); err != nil || reflect.DeepEqual(&a, old) {
		return err
	}

	return state.Put(tx, &a)
}

// DeleteApplied deletes the records of what was applied to a host's machine.
func DeleteApplied(tx *state.Tx, hostID string) {
	state.Delete[model.AppliedRow](tx, hostID)
	state.Delete[model.NotAppliedRow](tx, hostID)
	for _, key := range state.Keys[model.UnlistedDrift](tx, model.UnlistedDriftOf(hostID)) {
		state.Delete[model.UnlistedDrift](tx, key)
	}
}

// recordApplied adds what a finished change did to the host's AppliedRow, which records the tasks that have reached the
// machine. late means that the results arrived after the change had expired.
//
// Comparing the machine with its desired state renders every file of the host, so it is only requested if there is a
// reason to expect a difference, such as a failure.
func recordApplied(tx *state.Tx, c *model.Change, late bool) error {
	return editApplied(tx, c.HostID, func(applied *model.AppliedRow) error {
		// A catalog is a stored list of one application's tasks. c.Tasks is the concatenation of the change's catalogs, and
		// catalog.Tasks is a count.
		tasks := c.Tasks
		for _, catalog := range c.Catalogs {
			if err := addCatalog(tx, applied, catalog, tasks[:catalog.Tasks]); err != nil {
				return err
			}

			tasks = tasks[catalog.Tasks:]
		}

		// Each change appends catalogs. Once there are more than two for each application on the host, plus some spare ones,
		// keep only the last task of each resource.
		if n := len(applied.Catalogs) - spareCatalogs; n > 0 &&
			n > 2*len(state.Keys[model.InstallationRow](tx.Untracked(), model.InstallationsOf(c.HostID))) {
			var err error
			if applied.Catalogs, err = putCatalogs(tx, applied.OrgID, plan.AppliedTasks(tx, applied)); err != nil {
				return err
			}
		}

		applied.Unfinished = slices.DeleteFunc(slices.Clone(applied.Unfinished), func(appID string) bool {
			return finishesInstallation(c, appID) && !isBeingInstalled(tx, c.HostID, appID)
		})

		recordUnfinished(applied, c, late)
		if err := endRepairedDrift(tx, applied, c); err != nil {
			return err
		}

		// A NotAppliedRow means that the last comparison found a difference, which this change may have fixed. So may a
		// change that retries a failed one, whose id is in c.Retries.
		_, behind := state.Get[model.NotAppliedRow](tx, c.HostID)
		applied.Compare = applied.Compare || behind || late || c.Failed() || len(c.Retries) > 0 || len(c.Warnings) > 0

		// The comparison runs now if it was requested and the host has no other open change. Otherwise the request stays in
		// the row.
		applied.Compare = applied.Compare || c.Teardown || len(applied.Due)+len(applied.Removals) > 0
		if err := compareIfIdle(tx, applied); err != nil {
			return err
		}

		recordTeardown(tx, applied, c)
		return nil
	})
}

// recordUnfinished updates the installations, removals and handlers that a host owes, after a change has ended or was
// deleted before it was sent.
func recordUnfinished(applied *model.AppliedRow, c *model.Change, late bool) {
	applied.Due = plan.DueAfter(applied.Due, c)
	applied.Removals = plan.RemovalsAfter(applied.Removals, c, late)
	for _, appID := range c.Installs {
		if !late && !finishesInstallation(c, appID) {
			applied.Unfinished = model.Union(applied.Unfinished, []string{appID})
		}
	}
}

// RecordDecision records that a person retries a failed change, which must have its tasks. Its interrupted actions
// become due again, unless tookEffect says that they have run.
func RecordDecision(tx *state.Tx, c *model.Change, tookEffect bool) error {
	if err := resolveOnce(tx, c, tookEffect); err != nil || plan.DecisionReason(tx, c) == "" {
		return err
	}

	row, _ := state.Edit[model.Change](tx, c.ID) // the caller has read it
	row.Decided = true
	if err := state.Put(tx, row); err != nil || tookEffect {
		return err
	}

	return editApplied(tx, c.HostID, func(applied *model.AppliedRow) error {
		plan.ReopenInterrupted(tx, applied, c)
		return nil
	})
}

// BeginInstallations records that a change is going to install applications on a host. See model.AppliedRow.Unfinished.
func BeginInstallations(tx *state.Tx, hostID string, appIDs []string) error {
	if len(appIDs) == 0 {
		return nil
	}

	return editApplied(tx, hostID, func(applied *model.AppliedRow) error {
		// An application that has not left may not need this installation after all, so its result decides.
		isNew := func(appID string) bool { return !plan.IsRemovalUnfinished(tx.Untracked(), applied, appID) }
		applied.Unfinished = model.Union(applied.Unfinished, slicesx.Filter(appIDs, isNew))
		return nil
	})
}

// RenewRemovals records that a host's target has just lost some applications. If an earlier removal of one is still
// unfinished, the application was assigned in between, so the new options replace that removal's, such as its purge.
func RenewRemovals(tx *state.Tx, hostID string, appIDs []string, options model.ChangeOptions) error {
	renew := func(removals []model.Removal) []model.Removal {
		removals = slices.Clone(removals)
		for i, removal := range removals {
			if slices.Contains(appIDs, removal.AppID) {
				removals[i].Purge = options[removal.AppID].Purge
				removals[i].SkipHandlers = options[removal.AppID].SkipHandlers
			}
		}

		return removals
	}

	// A removal that was sent keeps its tasks, but may yet fail.
	first := FirstOpen(tx.Untracked(), hostID)
	if first != nil && first.Order != "" && slices.ContainsFunc(appIDs, first.Removes) {
		sent, _ := state.Edit[model.Change](tx, first.ID) // it was just read
		sent.Removals = renew(sent.Removals)
		if err := state.Put(tx, sent); err != nil {
			return err
		}
	}

	return editApplied(tx, hostID, func(applied *model.AppliedRow) error {
		applied.Removals = renew(applied.Removals)
		return nil
	})
}

// KeepHandlersDue records that the handlers and removals of an unsent change stay due, although a user deletes it.
func KeepHandlersDue(tx *state.Tx, c *model.Change) error {
	return editApplied(tx, c.HostID, func(applied *model.AppliedRow) error {
		recordUnfinished(applied, lookup.WithTasks(tx, c), false)
		return nil
	})
}

// isBeingInstalled reports whether an open change of a host installs an application.
func isBeingInstalled(r state.Reader, hostID, appID string) bool {
	return slices.ContainsFunc(state.List[model.Change](r, model.OpenChangesOf(hostID)),
		func(c *model.Change) bool { return slices.Contains(c.Installs, appID) })
}

// finishesInstallation reports whether a change that has ended leaves no installation of an application due. That is
// also the case if its last action was interrupted, because only a user can decide whether it must run again.
func finishesInstallation(c *model.Change, appID string) bool {
	if !slices.Contains(c.Installs, appID) {
		return false
	}

	return !slices.ContainsFunc(c.Tasks, func(task model.Task) bool {
		isUncertain := task.IsInterrupted() && !task.ManagesResource() && !task.Once
		return task.AppID == appID && task.Status() != model.TaskOK && !isUncertain
	})
}

// maxTeardowns is how many teardowns an AppliedRow remembers.
const maxTeardowns = 20

// recordTeardown adds a finished change to applied.Teardowns if it is one. It clears the list once another change has
// succeeded and the machine has its desired state again, which lets the host return to its host lists.
func recordTeardown(r state.Reader, applied *model.AppliedRow, c *model.Change) {
	if c.Teardown {
		recent := applied.Teardowns[max(0, len(applied.Teardowns)-maxTeardowns+1):]
		applied.Teardowns = append(slices.Clone(recent), c.OrderNum)
		return
	}

	if len(applied.Teardowns) == 0 || c.Failed() || applied.Compare {
		return
	}

	if _, isBehind := state.Get[model.NotAppliedRow](r, c.HostID); !isBehind {
		applied.Teardowns = nil
	}
}

// addCatalog records in applied which tasks of a catalog (a stored list of one application's tasks) reached the
// machine. A catalog that succeeded completely is referenced as it is. Otherwise a new catalog is stored with the tasks
// that succeeded, and with the tasks that failed while applying a resource, marked as failed. Actions such as restarts
// are not recorded.
func addCatalog(tx *state.Tx, applied *model.AppliedRow, catalog model.Catalog, tasks []model.Task) error {
	hasResources := false
	succeeded := true

	for i := range tasks {
		t := &tasks[i]
		hasResources = hasResources || t.ManagesResource()
		succeeded = succeeded && t.Status() == model.TaskOK
	}

	// Later catalogs take precedence, so move a catalog that is already listed to the end.
	if hasResources && succeeded {
		applied.Catalogs = append(slices.DeleteFunc(applied.Catalogs, func(c model.Catalog) bool { return c == catalog }),
			catalog)
		return nil
	}

	var reached []model.Task
	for i, t := range tasks {
		// Restart refers to other tasks by position, which would be wrong in the shorter list.
		t.Restart = nil
		switch {
		case !t.ManagesResource():
		case plan.HasFailedRun(tasks, i): // the failure must outlive the change, which can be deleted
			t.Fail = "its run has not succeeded"
			reached = append(reached, t)
		case t.Status() == model.TaskOK:
			reached = append(reached, t)
		case t.Attempted() && t.KeepsResource(): // the resource may be in neither its old nor its desired state
			t.Fail = "its last change failed"
			reached = append(reached, t)
		}
	}

	partial, err := putCatalogs(tx, applied.OrgID, reached)
	applied.Catalogs = append(applied.Catalogs, partial...)
	return err
}

// CompareApplied compares a host's desired state with what was applied to its machine, and stores the differences. If
// the host has open changes, the comparison happens when the last one ends.
//
// Call it after a request that may change the desired state without queueing the difference. It does nothing in a dry
// run, whose response must not depend on secrets.
func CompareApplied(tx *state.Tx, hostID string) error {
	if tx.IsDryRun() {
		return nil
	}

	// The request may have removed the reason to hold back new facts, so have them planned again.
	facts, ok := state.Edit[model.FactsRow](tx, hostID)
	if ok && !facts.Pending && (len(facts.Held) > 0 || facts.Quarantine != nil) {
		facts.Pending = true
		if err := state.Put(tx, facts); err != nil {
			return err
		}
	}

	return editApplied(tx, hostID, func(a *model.AppliedRow) error {
		a.Compare = true
		return compareIfIdle(tx, a)
	})
}

// compareIfIdle compares the tasks that have reached a host's machine with the host's desired state, if applied.Compare
// requests it. It stores a summary of the differences as the host's NotAppliedRow, or deletes that row if nothing
// differs. It does nothing in a dry run, or while the host has open changes, because they would make the result stale.
// The caller stores applied.
func compareIfIdle(tx *state.Tx, applied *model.AppliedRow) error {
	if !applied.Compare || tx.IsDryRun() || state.Any[model.Change](tx, model.OpenChangesOf(applied.HostID)) {
		return nil
	}

	applied.Compare = false
	applied.Removals = plan.RemovalsStillDue(revision.ViewOf(tx, applied.HostID), applied)
	triggers := applied.Due
	applied.Due = plan.StillDue(tx, applied)
	differences := plan.NotApplied(tx, applied)
	applied.Due = plan.WithUndecided(tx, applied, triggers)
	if len(differences) == 0 {
		applied.Unfinished = slicesx.Filter(applied.Unfinished, func(appID string) bool {
			return plan.IsRemovalUnfinished(tx, applied, appID)
		})
		applied.Exhausted = nil
		state.Delete[model.NotAppliedRow](tx, applied.HostID)
		return nil
	}

	row := model.NotAppliedRow{OrgID: applied.OrgID, HostID: applied.HostID, Message: plan.Summarize(differences)}
	for _, difference := range differences {
		name := []string{difference.Origin.Application}
		if difference.Unsent {
			row.Unsent = model.Union(row.Unsent, name)
		} else {
			row.Broken = model.Union(row.Broken, name)
		}
	}

	if old, ok := state.Get[model.NotAppliedRow](tx, applied.HostID); ok && reflect.DeepEqual(*old, row) {
		return nil
	}

	return state.Put(tx, &row)
}

// markAppliedUnknown marks every applied resource of a host as possibly different from its desired state. It is used
// after a restore, when the machine has run changes whose tasks are unknown.
func markAppliedUnknown(tx *state.Tx, hostID string) error {
	return editApplied(tx, hostID, func(a *model.AppliedRow) (err error) {
		tasks := plan.AppliedTasks(tx, a)
		for i := range tasks {
			tasks[i].Fail = "the machine got changes that the restored backup lacks"
		}

		// Those changes may have finished a removal, so an application that returns must be installed again.
		a.Removals = slices.Clone(a.Removals)
		for i := range a.Removals {
			a.Removals[i].Started = true
		}

		a.Compare = true
		a.Catalogs, err = putCatalogs(tx, a.OrgID, tasks)
		return err
	})
}

// recordStrays adds the resources that a host's agent manages to the host's AppliedRow, if a restore has lost them.
func recordStrays(tx *state.Tx, hostID string, managed []plan.Stray) error {
	return editApplied(tx, hostID, func(a *model.AppliedRow) error {
		isObserved := isObservedHost(tx, hostID)
		onMachine := *a
		if isObserved {
			onMachine.Catalogs = a.BeforeObserving
		}

		catalogs, err := putCatalogs(tx, a.OrgID, plan.StrayTasks(tx, &onMachine, managed))
		if err != nil || len(catalogs) == 0 {
			return err
		}

		// Only these catalogs outlast the observation.
		if isObserved {
			a.BeforeObserving = slices.Concat(a.BeforeObserving, catalogs)
		}

		a.Catalogs = append(a.Catalogs, catalogs...)
		a.Compare = true
		return compareIfIdle(tx, a)
	})
}

// RecordSecrets remembers the secret values that a host is about to receive, so that they are still masked in its
// output after they change.
func RecordSecrets(tx *state.Tx, h *model.HostRow) error {
	return editApplied(tx, h.ID, func(a *model.AppliedRow) (err error) {
		a.Secrets, err = state.PutContent(tx, h.OrgID, plan.SecretHistory(tx.Untracked(), h))
		return err
	})
}

// RecordExhaustion stores the failure of a task that reports an exhausted template budget, so that the expansion is not
// repeated until its inputs change. It does nothing for other tasks.
func RecordExhaustion(tx *state.Tx, hostID string, task *model.Task) error {
	exhaustion, ok := plan.ExhaustionOf(task)
	if !ok {
		return nil
	}

	return editApplied(tx, hostID, func(a *model.AppliedRow) error {
		all := map[string]model.Exhaustion{}
		for appID, old := range a.Exhausted {
			if state.Any[model.InstallationRow](tx, model.InstallationOf(hostID, appID)) {
				all[appID] = old
			}
		}

		exhaustion.Error = Truncate(exhaustion.Error, MaxError)
		all[task.AppID] = exhaustion
		a.Exhausted = all
		return nil
	})
}
