package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// ApplyResource plans to apply one resource of an application on a host.
func ApplyResource(r revision.View, installation *model.InstallationRow, res model.Resource) Draft {
	return planTasks(r, installation, "", func(p *planner) { p.reapply(res) })
}

// ApplyResources plans to apply the specified resources of a host again, followed by the handlers that react to them.
// Resources that no application of the host declares are ignored.
func ApplyResources(r revision.View, host *model.HostRow, resources []model.Origin) Draft {
	p := &planner{r: r, next: r, host: host, done: map[string]int{}, draft: Draft{Contents: map[int][]byte{}}}
	for _, installed := range InstallationsByPosition(r, host.ID) {
		// setInstallation makes the application the current one. It fails if the application was deleted.
		if !p.setInstallation(installed) {
			continue
		}

		for _, res := range inOrder(&p.app.Document) {
			if ref := res.Ref(); slices.Contains(resources, model.Origin{
				Application: p.app.Name,
				Type:        ref.Type,
				Name:        ref.Name,
			}) {
				p.reapply(res)
			}
		}
	}

	p.draft.Description = "Reapply " + strconv.Itoa(len(p.draft.Tasks)) + " resources"
	if len(p.draft.Tasks) == 1 {
		p.draft.Description = "Reapply " + p.draft.Tasks[0].Origin.ID()
	}

	p.addReactions()
	return p.draft
}

// RestartService plans to restart one service of an application on a host.
func RestartService(r revision.View, installation *model.InstallationRow, s *model.Service) Draft {
	return planTasks(r, installation, "", func(p *planner) { p.add(p.serviceAction(s, "restart")) })
}

// ReloadService plans to reload one service of an application on a host.
func ReloadService(r revision.View, installation *model.InstallationRow, s *model.Service) Draft {
	return planTasks(r, installation, "", func(p *planner) { p.add(p.serviceAction(s, "reload")) })
}

// RunService plans to start or stop a service without changing its desired state. The agent expects the new state until
// the service is applied again, so enforcement does not undo it.
func RunService(r revision.View, installation *model.InstallationRow, s *model.Service, running bool) Draft {
	wanted := ServiceOn(installation, s)
	wanted.Running = &running
	what, want := wanted.Apply()
	return planTasks(r, installation, "", func(p *planner) { p.want(p.taskFor(s, VerbApply, what), want) })
}

// InstallPackage plans to install or update one package of an application on a host. If version is empty, an
// installation accepts any version and an update takes the latest. The version applies only to this task: afterwards
// the agent watches the package as the application declares it.
func InstallPackage(
	r revision.View, installation *model.InstallationRow, pkg *model.Package, version string, update bool,
) Draft {
	description, want := pkg.Apply()

	// Encode the declared state now, before want is modified for this one task.
	declared := model.ToJSON(want)
	if update {
		description = "Update package " + pkg.Name
		if version == "" {
			want["ensure"] = "latest"
		}
	}

	if version != "" {
		want["version"] = version
		description += " to " + version
	}

	return planTasks(r, installation, "", func(p *planner) {
		task := p.taskFor(pkg, VerbApply, description)
		task.Watch = declared
		p.notify(&task, pkg.Ref())
		p.want(task, want)
	})
}

// RunHandler plans to run one handler of an application on a host.
func RunHandler(r revision.View, installation *model.InstallationRow, h *model.Handler) Draft {
	return planTasks(r, installation, "Run handler "+h.Name, func(p *planner) {
		due := triggersOf(h, p.dueTriggers())
		for _, do := range h.Do {
			p.action(h, do, func(task *model.Task) { task.Triggers = causesOf(do, due) })
		}

		if isOnlyInstallHandler(p.app, h) && isInstallationDue(r, installation.HostID, installation.AppID) {
			p.draft.Installs = []string{installation.AppID}
		}
	})
}

// planTasks returns a draft with the tasks that add creates. If description is empty, the draft is named after its
// first task.
func planTasks(r revision.View, installation *model.InstallationRow, description string, add func(p *planner)) Draft {
	p := newPlanner(r, installation)
	if p == nil {
		return Draft{}
	}

	add(p)
	if description == "" {
		description = p.draft.Tasks[0].Description
	}

	p.addReactions()
	p.draft.Description = description + " of application " + p.app.Name
	return p.draft
}

// Retry returns a draft that repeats the unsuccessful tasks of a change, except the interrupted one if skipInterrupted
// is set.
//
// The desired state may have changed in the meantime. So files are rendered again, a resource that is declared again is
// not released (removed or restored), and one that is no longer declared is not applied.
func Retry(r revision.View, host *model.HostRow, old *model.Change, skipInterrupted bool) Draft {
	draft := Draft{
		Contents:         map[int][]byte{},
		Retries:          old.ID,
		Attempt:          max(old.Attempt, 1) + 1,
		FirstDescription: cmp.Or(old.FirstDescription, old.Description),
	}

	draft.Description = draft.describeAttempt()

	for _, appID := range appliedRow(r, host.ID).Unfinished {
		if slices.Contains(old.Installs, appID) {
			draft.Installs = append(draft.Installs, appID)
		}
	}

	// Only another retirement may continue a teardown. An edit that finishes failed work must not uninstall anything.
	if old.Teardown {
		return draft
	}

	filter := newRetryFilter(r, host.ID, old, skipInterrupted)
	renumbered := map[int]int{} // new orderNum by old
	planners := map[string]*planner{}
	dueActions := map[string]*planner{}
	for i, task := range old.Tasks {
		// Such a task reports that the application's templates could not be expanded for the host.
		if task.Type == typeApplications {
			err := expansionError(r, host.ID, task.AppID)
			if err == nil { // the request that fixed the expansion has planned the application
				continue
			}

			task.Fail = err.Error()
			task.Inputs = exhaustedInputs(err)
		}

		// Whether this host runs a command with once is decided again when the retry is sent.
		if (task.Once && task.Verb == verbAct) || filter.skips(&task, HasFailedRun(old.Tasks, i)) {
			continue
		}

		retry := resetTask(task, len(draft.Tasks))
		renumbered[i] = retry.OrderNum
		retry.Triggers = retriedTriggers(r, old, &task)
		retarget(r, old, &retry, dueActions)
		content, secrets, hasContent := replan(r, host, &retry, planners)
		draft.Secrets = model.AddOwners(draft.Secrets, secrets)

		// Restart lists, by number, the earlier tasks whose changes restart this task's service.
		var filesChanged bool
		retry.Restart, filesChanged = renumberRestarts(task.Restart, renumbered, old)
		draft.Tasks = append(draft.Tasks, retry)
		if hasContent {
			draft.Contents[retry.OrderNum] = content
		}

		// Files that the first attempt wrote will not change again, so their service needs an explicit restart. For a
		// released service, the agent decides whether it keeps running. After an attempt, it also knows whether the restart
		// is still due, and a second one could interrupt a migration.
		restart := restartOf(retry, len(draft.Tasks))
		if filesChanged && task.Verb != VerbRelease && !task.Attempted() && !hasUnconditional(old.Tasks[i:], &restart) {
			draft.Tasks = append(draft.Tasks, restart)
		}
	}

	draft.addNewReactions(old, planners)
	return draft
}

// describeAttempt returns the description for the retry of a change, such as "Apply site shop (attempt 3)".
func (d *Draft) describeAttempt() string {
	if d.Attempt == 0 {
		return d.FirstDescription
	}

	return fmt.Sprintf("%s (attempt %d)", d.FirstDescription, d.Attempt)
}

// addNewReactions adds the actions that the resources in the retry of a change notify now, and didn't when that change
// was planned. planners is what replan has collected.
func (d *Draft) addNewReactions(old *model.Change, planners map[string]*planner) {
	isNew := notificationsOf(d.Tasks)
	for i := range old.Tasks {
		delete(isNew, old.Tasks[i].Handles)
	}

	for _, appID := range applicationsOf(d.Tasks) {
		if p := planners[appID]; p != nil {
			p.addReactions()
			d.append(p.draft, func(task *model.Task) bool { return isNew[task.Handles] })
		}
	}
}

// hasUnconditional reports whether one of the tasks does the same as action, without waiting for a notification.
func hasUnconditional(tasks []model.Task, action *model.Task) bool {
	return slices.ContainsFunc(tasks, func(task model.Task) bool {
		return !task.IfNotified && doneKey(&task) == doneKey(action)
	})
}

// retryFilter decides which tasks of a change a retry omits.
type retryFilter struct {
	declared        map[resourceKey]int         // resources that the host's applications declare now
	obsolete        map[resourceKey]*model.Task // see listObsolete
	edited          map[string]bool             // IDs of the applications that had those
	retained        map[resourceKey]bool        // resources of applications that cannot be expanded
	resolved        map[string]bool             // see resolvedScripts
	applied         map[resourceKey]*model.Task
	isSuperseded    func(*model.Task) bool
	skipInterrupted bool
}

func newRetryFilter(r revision.View, hostID string, old *model.Change, skipInterrupted bool) retryFilter {
	_, declared := declarations(r, hostID, "")
	obsolete := listObsolete(old, declared)
	edited := map[string]bool{}
	for _, task := range obsolete {
		edited[task.AppID] = true
	}

	return retryFilter{
		declared:        declared,
		obsolete:        obsolete,
		edited:          edited,
		retained:        resourcesOfFailedApps(r, hostID, ""),
		resolved:        resolvedScripts(r, old),
		applied:         appliedTo(r, hostID),
		isSuperseded:    supersededIn(r, old),
		skipInterrupted: skipInterrupted,
	}
}

// skips reports whether the retry omits a task. isUnfinished is set if it must be repeated even if it succeeded.
func (f retryFilter) skips(t *model.Task, isUnfinished bool) bool {
	// An obsolete resource may have been the successor of a dropped one. The later edit releases the dropped one.
	if f.obsolete[keyOfTask(t)] != nil || (f.edited[t.AppID] && t.Dropped) {
		return true
	}

	key := sharedKey(t.Type, t.Resource)
	_, declared := f.declared[key]
	if isUnfinished {
		return !declared
	}

	isDone := t.Status() == model.TaskOK || f.resolved[doneKey(t)] || f.isSuperseded(t)
	if isDone || (f.skipInterrupted && t.IsInterrupted()) {
		return true
	}

	// An uninstallation releases a command even if the command then fails, so the machine can't run it again.
	if t.IfNotified && t.Type == resourcetype.Commands {
		return !declared && f.applied[key] == nil
	}

	return t.Verb == VerbRelease && (declared || f.retained[key])
}

// supersededIn returns a function that reports whether a later change has applied the resource of a failed task, or has
// tried to for another application. Repeating the task could bring back an older state. A service is repeated anyway,
// because it has to follow its files.
func supersededIn(r state.Reader, old *model.Change) func(*model.Task) bool {
	failures := HostFailures(r, old.HostID)
	isUnresolved := FailedChangeIDs(r, old.HostID)[old.ID]
	return func(t *model.Task) bool {
		last := failures.Of(t)
		onlyApplies := t.Verb == VerbApply && t.ManagesResource() && !t.Once && len(t.Restart) == 0
		isTakenOver := !failures.Has(t) || (last.Change != old.ID && last.AppID != t.AppID)
		return isUnresolved && t.Status() == model.TaskError && onlyApplies && isTakenOver
	}
}

// renumberRestarts translates the Restart list of a task from the numbers in change old to the numbers in its retry.
// changed reports whether a listed task that is not retried has changed the machine.
func renumberRestarts(restart []int, renumbered map[int]int, old *model.Change) (nums []int, changed bool) {
	for _, from := range restart {
		if n, ok := renumbered[from]; ok {
			nums = append(nums, n)
		} else if from < len(old.Tasks) && old.Tasks[from].Changed {
			changed = true
		}
	}

	return nums, changed
}

// listObsolete returns the tasks of the resources that a change failed to apply and that are no longer declared.
func listObsolete(old *model.Change, declared map[resourceKey]int) map[resourceKey]*model.Task {
	obsolete := map[resourceKey]*model.Task{}
	for i := range old.Tasks {
		t := &old.Tasks[i]
		if _, ok := declared[sharedKey(t.Type, t.Resource)]; !ok && t.Verb == VerbApply &&
			t.ManagesResource() && t.Status() != model.TaskOK {
			obsolete[keyOfTask(t)] = t
		} else if t.Verb == VerbRelease { // an _uninstall handler writes it, and the change then releases it
			delete(obsolete, keyOfTask(t))
		}
	}

	return obsolete
}

// resetTask returns a task as if it had never run.
func resetTask(t model.Task, num int) model.Task {
	fresh := t.Planned()
	fresh.OrderNum = num
	fresh.Resolved = t.Resolved
	return fresh
}

// restartOf returns a task that restarts the service that t applies. If t does not say whether the service should run,
// a stopped service stays stopped.
func restartOf(t model.Task, num int) model.Task {
	action := "restart"
	if string(t.Want) == "{}" {
		action = ifRunning + action
	}

	return model.Task{
		OrderNum:    num,
		Description: "Restart service " + t.Origin.Name,
		Type:        t.Type,
		Resource:    t.Resource,
		Verb:        verbAct,
		Action:      action,
		Origin:      t.Origin,
		AppID:       t.AppID,
		Risky:       t.Risky,
	}
}

// retarget makes a task that executes a command or a file refer to the version that its application declares now. A
// command is identified by its attributes, so the task would otherwise name the version that has failed.
//
// In the retry of a failed change, the task also takes on the triggers for which other changes have left it due. Only
// the latest failure of an action counts, so nobody retries those changes. dueActions keeps a draft of each
// application's due actions, by its ID, so that they are planned only once.
func retarget(r revision.View, old *model.Change, task *model.Task, dueActions map[string]*planner) {
	if task.Verb != verbAct {
		return
	}

	p := dueActions[task.AppID]
	if p == nil {
		if p = plannerOf(r, task.AppID); p == nil {
			return
		}

		p.handle(slices.DeleteFunc(p.dueTriggers(), func(due model.DueTrigger) bool { return due.Undelivered })...)
		dueActions[task.AppID] = p
	}

	switch res := p.app.Document.Resource(task.Origin.Type, task.Origin.Name).(type) {
	case *model.Entry:
		task.Resource = p.runCommand(res).Resource
	case *model.File:
		current := p.execute(res)
		task.Resource = current.Resource
		task.Args = current.Args
	}

	if num, isDue := p.done[doneKey(task)]; isDue && old.Done {
		task.Triggers = model.Union(task.Triggers, p.draft.Tasks[num].Triggers)
	}
}

// plannerOf returns a planner for an application of a view's host, or nil if the host doesn't have it.
func plannerOf(view revision.View, appID string) *planner {
	if installed, ok := state.Find[model.InstallationRow](view, model.InstallationOf(view.HostID(), appID)); ok {
		return newPlanner(view, installed)
	}

	return nil
}

// replan updates a task that is being retried to what its application declares now. It returns the newly rendered
// content of a file, the owners of the secrets that were read, and whether there is any content. A task whose resource
// is no longer declared is left unchanged.
//
// planners has a scratch draft for each application, by its ID, so that its settings are resolved only once.
func replan(
	r revision.View, host *model.HostRow, task *model.Task, planners map[string]*planner,
) ([]byte, []model.Owner, bool) {
	if task.Verb != VerbApply || !task.KeepsResource() {
		return nil, nil, false
	}

	name := cmp.Or(lookup.ApplicationName(r, task.AppID), task.Origin.Application) // it may have been renamed
	installed, app, err := Installed(r, host.OrgID, host.ID, name)
	if err != nil {
		return nil, nil, false
	}

	res := app.Document.Resource(task.Origin.Type, task.Origin.Name)

	// Risky has the health check that decides whether the agent undoes the task. It may have been corrected by now.
	if res != nil {
		task.Risky = inheritRisky(RiskyOf(&app.Document, res), task.Risky)
	}

	switch res.(type) {
	case *model.File, *model.UserResource, *model.Repository, *model.Entry:
	case *model.Package:
		if task.Watch != nil { // an action has asked for a particular version
			return nil, nil, false
		}

	default: // a task for a service may be an action that deliberately differs from the desired state
		return nil, nil, false
	}

	// The name now stands for something else on the machine, such as a file at another path.
	if res.Ref().Key != task.Resource {
		return nil, nil, false
	}

	if planners[task.AppID] == nil {
		planners[task.AppID] = newPlanner(r, installed)
	}

	p := planners[task.AppID]
	fresh := p.plan(res)
	task.Notifies = model.Union(task.Notifies, fresh.Notifies)
	task.Want = fresh.Want
	task.Content = fresh.Content
	task.Inputs = fresh.Inputs
	task.Fail = fresh.Fail
	task.Secret = fresh.Secret
	task.Once = fresh.Once
	task.Guard = fresh.Guard
	content, ok := p.draft.Contents[fresh.OrderNum]
	return content, p.draft.Secrets, ok
}

// Refresh plans an unsent action, such as reapplying a file, again after the host's view has moved from was to is. It
// renders the resources again, and omits the ones that are no longer declared. A task that deliberately differs from
// the desired state, such as stopping a service, stays as it is.
func Refresh(was, is revision.View, change *model.Change) Draft {
	host, _ := state.Get[model.HostRow](is, is.HostID())
	draft := Retry(is, host, change, false)
	draft.Description = change.Description
	draft.Retries = change.Retries
	draft.Attempt = change.Attempt
	draft.FirstDescription = change.FirstDescription
	for i := range draft.Tasks {
		task := &draft.Tasks[i]
		if task.Verb != VerbApply || task.Content != "" {
			continue
		}

		want := DeclaredTask(is, task).Want
		if want != nil && string(DeclaredTask(was, task).Want) == string(task.Want) {
			task.Want = want
		}
	}

	return draft
}

// DeclaredTask returns the task that applies the resource of another task as a view declares it, or an empty task.
func DeclaredTask(view revision.View, task *model.Task) *model.Task {
	p := plannerOf(view, task.AppID)
	if p == nil {
		return &model.Task{}
	}

	res := p.app.Document.Resource(task.Origin.Type, task.Origin.Name)
	if res == nil {
		return &model.Task{}
	}

	return new(p.plan(res))
}
