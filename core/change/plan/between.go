package plan

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Transition is the plan that takes a host from one view to another.
type Transition struct {
	Draft                           // the tasks for all its applications, which run as one change
	Carryovers map[string]Carryover // by installation ID; the caller must store them, even if there are no tasks
	Removed    []*model.ContextRow  // the installations that the host loses
}

// transition compares two views of one host within a scope.
type transition struct {
	*Scope
	was, is revision.View

	previous map[string]*model.ContextRow // the installations in was, by ID
	current  []*model.ContextRow          // the installations in is, in order
	arriving map[string]bool              // IDs of the installations that only is has
}

func (s *Scope) compare(was, is revision.View) *transition {
	t := &transition{Scope: s, was: was, is: is, previous: map[string]*model.ContextRow{}, arriving: map[string]bool{}}
	for _, installed := range ContextsByPosition(was, was.HostID()) {
		t.previous[installed.ID] = installed
	}

	t.current = ContextsByPosition(is, is.HostID())
	for _, installed := range t.current {
		if t.previous[installed.ID] == nil {
			t.arriving[installed.ID] = true
		}
	}

	return t
}

// removed returns the installations that only the earlier view has, in order.
func (t *transition) removed() []*model.ContextRow {
	if len(t.previous)+len(t.arriving) == len(t.current) {
		return nil
	}

	return slices.DeleteFunc(ContextsByPosition(t.was, t.was.HostID()), func(old *model.ContextRow) bool {
		return slices.ContainsFunc(t.current, func(installed *model.ContextRow) bool { return installed.ID == old.ID })
	})
}

// Affects reports whether a host may need tasks to get from one view to another. It renders nothing, so the plan may
// still turn out to be empty.
func (s *Scope) Affects(was, is revision.View) bool {
	t := s.compare(was, is)
	return len(t.arriving) > 0 || len(t.previous) != len(t.current) ||
		slices.ContainsFunc(t.current, func(installed *model.ContextRow) bool {
			return (t.isEdited(installed) && !s.Delta.Unsent) || t.isSwitched(installed) ||
				len(t.changedKeys(installed)) > 0
		})
}

// Between plans the one change that takes a host from the view was to the view is. Applications are uninstalled first,
// and resources that both views declare stay untouched.
//
// The change also finishes an earlier change that failed in an application that it touches. If retry is set, it
// finishes every failed change, even if the views are the same.
func (s *Scope) Between(was, is revision.View, retry bool) Transition {
	t := s.compare(was, is)
	out := Transition{Carryovers: map[string]Carryover{}, Removed: t.removed()}
	var parts []part
	for _, old := range slices.Backward(out.Removed) {
		parts = append(parts, part{old.AppID, t.uninstall(old)})
	}

	for _, installed := range t.current {
		draft := t.draft(installed)
		out.Compare = out.Compare || draft.Compare
		if draft.Carryover != (Carryover{}) {
			out.Carryovers[installed.ID] = draft.Carryover
		}

		parts = append(parts, part{installed.AppID, draft})
	}

	parts = slices.DeleteFunc(parts, func(p part) bool { return len(p.Tasks) == 0 })
	if !s.Delta.Unsent && !s.Delta.ByMachine {
		parts = t.withFailedWork(parts, out.Removed, retry)
	}

	out.join(parts)
	return out
}

// part is the draft for one application within a change.
type part struct {
	appID string
	Draft
}

// join appends the parts to the draft, and describes it.
func (d *Draft) join(parts []part) {
	const maxDescribed = 3

	// The agent stops at the first failure, so an application that cannot be expanded goes last.
	isFailure := func(p part) bool { return p.Tasks[0].Type == typeApplications }
	parts = slices.Concat(slices.DeleteFunc(slices.Clone(parts), isFailure),
		slices.DeleteFunc(parts, func(p part) bool { return !isFailure(p) }))

	var descriptions []string
	for _, p := range parts {
		d.append(p.Draft, func(*model.Task) bool { return true })
		if !slices.Contains(descriptions, p.Description) {
			descriptions = append(descriptions, p.Description)
		}
	}

	d.Description = strings.Join(descriptions[:min(len(descriptions), maxDescribed)], "; ")
	if more := len(descriptions) - maxDescribed; more > 0 {
		d.Description += fmt.Sprintf("; and %d more", more)
	}
}

// Join returns one draft with the tasks of several, each of which is for one application.
func Join(drafts ...Draft) (joined Draft) {
	var parts []part
	for _, draft := range drafts {
		if len(draft.Tasks) > 0 {
			parts = append(parts, part{Draft: draft})
		}
	}

	joined.join(parts)
	return joined
}

// append adds the tasks of another draft for which keep returns true.
func (d *Draft) append(other Draft, keep func(*model.Task) bool) {
	if d.Contents == nil {
		d.Contents = map[int][]byte{}
	}

	renumbered := map[int]int{}
	for i, task := range other.Tasks {
		if !keep(&task) {
			continue
		}

		task.OrderNum = len(d.Tasks)
		task.Restart = keepRenumbered(task.Restart, renumbered)
		renumbered[i] = task.OrderNum
		d.Tasks = append(d.Tasks, task)
		if content, ok := other.Contents[i]; ok {
			d.Contents[task.OrderNum] = content
		}
	}

	d.Secrets = model.AddOwners(d.Secrets, other.Secrets)
	d.Warnings = model.Union(d.Warnings, other.Warnings)
	d.Installs = model.Union(d.Installs, other.Installs)
	if other.Retries != "" {
		d.Retries = other.Retries
	}
}

// GuardsFirst returns the draft with its guards moved to the front, so that they can stop it before anything changes.
func (d *Draft) GuardsFirst() Draft {
	sorted := *d
	if !slices.ContainsFunc(d.Tasks, func(task model.Task) bool { return task.Guard }) {
		return sorted
	}

	sorted.Tasks = nil
	sorted.Contents = nil
	sorted.append(*d, func(task *model.Task) bool { return task.Guard })
	sorted.append(*d, func(task *model.Task) bool { return !task.Guard })
	return sorted
}

// planner returns a planner for an installation in one of the two views.
func (t *transition) planner(view revision.View, installed *model.ContextRow) *planner {
	p := newPlanner(view, installed)
	p.next = t.is
	p.arriving = t.arriving
	return p
}

func (t *transition) uninstall(old *model.ContextRow) Draft {
	p := t.planner(t.was, old)
	runHandlers := !slices.Contains(t.Delta.SkipHandlers, old.ID) && !p.hasFailedInstallation()
	return p.uninstall(runHandlers, slices.Contains(t.Delta.Purged, old.ID))
}

func (t *transition) isForced(installed *model.ContextRow) bool {
	return slices.Contains(t.Delta.ForcedApps, installed.AppID)
}

// isEdited reports whether the views may have different versions of an application that both have.
func (t *transition) isEdited(installed *model.ContextRow) bool {
	return t.isForced(installed) || slices.Contains(t.Delta.AppIDs, installed.AppID)
}

// isSwitched reports whether the views have different service overrides for an installation that both have.
func (t *transition) isSwitched(installed *model.ContextRow) bool {
	old := t.previous[installed.ID].Services
	return len(old)+len(installed.Services) > 0 && !reflect.DeepEqual(old, installed.Services)
}

// draft plans one installation of the later view. The draft has no tasks if nothing changes.
func (t *transition) draft(installed *model.ContextRow) Draft {
	switch {
	case t.arriving[installed.ID]:
		return Install(t.is, installed)
	case t.Delta.Unsent:
		return t.unsentDraft(installed)
	case !t.isEdited(installed) && !t.isSwitched(installed) && !t.changesFollower(installed):
		return t.settingsDraft(installed, t.changedKeys(installed))
	}

	old := t.planner(t.was, t.previous[installed.ID])
	cur := t.planner(t.is, installed)
	keys := model.Union(changedDefaults(old, cur), t.changedKeys(installed))

	// In format 1, a new default acts like a setting: only its handlers restart services.
	if !t.isForced(installed) && !t.isSwitched(installed) && differsOnlyInDefaults(old.app, cur.app) {
		return t.settingsDraft(installed, keys)
	}

	description := "Apply application " + cur.app.Name
	if !t.isEdited(installed) && t.isSwitched(installed) {
		description = "Switch services of application " + cur.app.Name
	}

	draft := edit{
		before:      old,
		after:       cur,
		description: description,
		keys:        keys,
		force:       len(t.Delta.ForcedKeys) > 0,
		all:         t.isForced(installed),
	}.draft()

	// An application keeps using a machine's earlier facts if the new ones would remove a resource. The edit may have
	// removed that obstacle, so ask the caller to compare again.
	draft.Compare = old.app.Document.Format == model.Format2 && cur.holdsFacts()
	return draft
}

// differsOnlyInDefaults reports whether two versions of a format 1 application differ in nothing but their parameters.
func differsOnlyInDefaults(old, cur *model.ApplicationRow) bool {
	if cur.Document.Format == model.Format2 || hasSameParameters(old, cur) {
		return false
	}

	// Comparing the passwords would confirm a guess.
	if old.Stamp != cur.Stamp && cur.Document.HasLiteralPassword() {
		return false
	}

	doc := cur.Document
	doc.Parameters = old.Document.Parameters
	return maps.Equal(old.Files, cur.Files) && maps.Equal(old.Manifests, cur.Manifests) &&
		reflect.DeepEqual(old.Document, doc)
}

// hasSameParameters reports whether two versions of an application have the same parameters. Secret defaults are not
// compared if the stamps differ.
func hasSameParameters(old, cur *model.ApplicationRow) bool {
	return old.Stamp == cur.Stamp && reflect.DeepEqual(old.Document.Parameters, cur.Document.Parameters)
}

// unsentDraft is the draft for values that are saved without being sent. It asks the caller to check whether the
// machine is now behind. If the values break the application's templates, its last working expansion has to be stored.
func (t *transition) unsentDraft(installed *model.ContextRow) Draft {
	draft := Draft{Compare: len(t.writtenKeys(installed)) > 0}
	if draft.Compare && expansionError(t.is, installed.HostID, installed.AppID) != nil {
		draft.Carryover = keptExpansion(t.planner(t.was, t.previous[installed.ID]), t.planner(t.is, installed))
	}

	return draft
}

// writtenKeys returns the sorted keys of the scope that an installation inherits and may use.
func (t *transition) writtenKeys(installed *model.ContextRow) (keys []string) {
	app, _ := state.Get[model.ApplicationRow](t.is, installed.AppID)
	for _, written := range t.places {
		if slices.Contains(keys, written.Key) || !isWithin(written.Owner, installed, t.is, t.was) {
			continue
		}

		if t.reads(t.is, app) || t.runsHandler(app, written.Key) {
			keys = append(keys, written.Key)
		}
	}

	slices.Sort(keys)
	return keys
}

// manyKeys is the number of changed settings up to which they are read one by one. That keeps the transaction from
// conflicting with requests that change other settings.
const manyKeys = 8

// changedKeys returns the written keys whose effective value differs, or that a request has forced. A value that is
// overridden closer to the host does not change.
func (t *transition) changedKeys(installed *model.ContextRow) []string {
	keys := t.writtenKeys(installed)
	if len(keys) == 0 {
		return nil
	}

	chainOf := ChainOf
	if len(t.places) > manyKeys {
		chainOf = listedChain
	}

	old := chainOf(t.was, lookup.OwnerOf(installed))
	cur := chainOf(t.is, lookup.OwnerOf(installed))
	return slices.DeleteFunc(keys, func(key string) bool {
		if key == FactsVariable {
			return FactsDigest(t.was, installed.HostID, installed.ID) == FactsDigest(t.is, installed.HostID, installed.ID)
		}

		return !t.isForcedKey(installed, key) && valueAt(t.was, old, key) == valueAt(t.is, cur, key)
	})
}

func (t *transition) isForcedKey(installed *model.ContextRow, key string) bool {
	return slices.ContainsFunc(t.Delta.ForcedKeys, func(forced model.OwnerKeys) bool {
		isKey := func(written string) bool { return forced.Owner.BaseKey(written) == key }
		return slices.ContainsFunc(forced.Keys, isKey) && isWithin(forced.Owner, installed, t.is)
	})
}

// withFailedWork adds to parts what failed changes have left undone. A failed change is finished if retry is set, or if
// parts touch the application in which it failed and the outcome of its actions is known.
func (t *transition) withFailedWork(parts []part, removed []*model.ContextRow, retry bool) []part {
	if len(parts) == 0 && !retry {
		return nil
	}

	host, _ := state.Get[model.HostRow](t.is, t.is.HostID())
	planned := slices.Clone(parts)
	for _, change := range UnresolvedChanges(t.is, host.ID) {
		failed := slices.IndexFunc(change.Tasks, func(task model.Task) bool { return task.Status == model.TaskError })

		// Only a user can decide whether an interrupted action must run again, so an edit must not resolve its failure.
		isUncertain := slices.ContainsFunc(change.Tasks, func(task model.Task) bool {
			return task.Interrupted && task.Verb == verbAct && !task.Resolved
		})
		if !retry && (isUncertain || indexOfPart(parts, change.Tasks[failed].AppID) < 0) {
			continue
		}

		rest := Retry(t.is, host, change, true)
		for _, appID := range applicationsOf(rest.Tasks) {
			// An uninstallation cleans up after failed tasks by itself.
			if !slices.ContainsFunc(removed, func(old *model.ContextRow) bool { return old.AppID == appID }) {
				parts = t.addRetry(parts, appID, rest, indexOfPart(planned, appID) >= 0)
			}
		}

		if len(parts) > 0 {
			parts[0].Retries = change.ID
		}
	}

	return parts
}

// addRetry adds the tasks of one application from the retry of a failed change. If the application is planned anyway,
// its part applies the failed resources, and only gains the handlers that failed.
func (t *transition) addRetry(parts []part, appID string, rest Draft, isPlanned bool) []part {
	rest.Retries = ""
	i := indexOfPart(parts, appID)
	if i < 0 {
		i = len(parts)
		parts = append(parts, part{appID: appID})
	}

	// A part that is not planned has the tasks of an older failed change. They go last, because the newer change may
	// install what they need.
	var older Draft
	if !isPlanned {
		older = parts[i].Draft
		parts[i].Draft = Draft{Description: rest.Description}
	}

	planned := len(parts[i].Tasks)
	done := doneKeys(parts[i].Tasks)
	parts[i].append(rest, func(task *model.Task) bool {
		if task.AppID != appID || done[doneKey(task)] {
			return false
		}

		if task.Verb != verbAct {
			return !isPlanned || task.Once
		}

		return (!isPlanned || !task.IfNotified) && t.hasAction(task)
	})

	parts[i].advanceRetried(planned, rest)
	done = doneKeys(parts[i].Tasks)
	parts[i].append(older, func(task *model.Task) bool { return !done[doneKey(task)] })
	return slices.DeleteFunc(parts, func(p part) bool { return len(p.Tasks) == 0 })
}

// doneKeys returns the set of the doneKey of each task.
func doneKeys(tasks []model.Task) map[string]bool {
	keys := map[string]bool{}
	for i := range tasks {
		keys[doneKey(&tasks[i])] = true
	}

	return keys
}

// hasAction reports whether the action of a failed task still makes sense in the later view.
func (t *transition) hasAction(task *model.Task) bool {
	installed, ok := state.Find[model.ContextRow](t.is, model.ContextOf(t.is.HostID(), task.AppID))
	if !ok {
		return true // it belongs to an uninstallation that has yet to succeed
	}

	app, ok := ApplicationOn(t.is, installed)
	if !ok {
		return true
	}

	if task.Type == model.TypeServices {
		service := app.Document.Service(task.Origin.Name)
		return service != nil && mayRun(ServiceOn(installed, service))
	}

	return slices.ContainsFunc(app.Document.Handlers, func(handler model.Handler) bool {
		return slices.ContainsFunc(handler.Do, func(do model.Action) bool {
			kind, name, _ := do.Target()
			if kind == "resource" {
				name = strings.TrimPrefix(name, task.Origin.Type+"/")
			}

			return do.Action == "execute" && name == task.Origin.Name
		})
	})
}

func indexOfPart(parts []part, appID string) int {
	return slices.IndexFunc(parts, func(p part) bool { return p.appID == appID })
}

// applicationsOf returns the IDs of the applications that have tasks, in order.
func applicationsOf(tasks []model.Task) (ids []string) {
	for i := range tasks {
		if id := tasks[i].AppID; id != "" && !slices.Contains(ids, id) {
			ids = append(ids, id)
		}
	}

	return ids
}

// UnresolvedChanges returns, with their tasks and the oldest first, the changes of a host whose failure still counts.
// Changes that a user has canceled are omitted.
func UnresolvedChanges(r state.Reader, hostID string) (changes []*model.Change) {
	failed := state.List[model.Change](r, model.FailedChangesOf(hostID))
	if len(failed) == 0 {
		return nil
	}

	machine, ok := state.Get[model.MachineRow](r, hostID)
	if !ok {
		return nil
	}

	unresolved := map[string]bool{}
	for _, f := range Failures(r, machine) {
		unresolved[f.Change] = true
	}

	for _, change := range failed {
		if unresolved[change.ID] && !change.Canceled {
			changes = append(changes, lookup.WithTasks(r, change))
		}
	}

	slices.SortFunc(changes, func(a, b *model.Change) int { return a.OrderNum - b.OrderNum })
	return changes
}

// hasFailedInstallation reports whether the installation of the current application has failed, and was not completed
// since.
func (p *planner) hasFailedInstallation() bool {
	return slices.ContainsFunc(UnresolvedChanges(p.r, p.host.ID), func(change *model.Change) bool {
		return slices.Contains(change.Installs, p.app.ID) && slices.ContainsFunc(change.Tasks, func(task model.Task) bool {
			return task.AppID == p.app.ID && task.Status == model.TaskError
		})
	})
}

// Refresh plans an unsent action, such as reapplying a file, again after the host's view has moved from was to is. It
// renders the resources again, and omits the ones that are no longer declared. A task that deliberately differs from
// the desired state, such as stopping a service, stays as it is.
func Refresh(was, is revision.View, change *model.Change) Draft {
	host, _ := state.Get[model.HostRow](is, is.HostID())
	draft := Retry(is, host, change, false)
	draft.Description = change.Description
	draft.Retries = change.Retries
	for i := range draft.Tasks {
		task := &draft.Tasks[i]
		if task.Verb != VerbApply || task.Content != "" {
			continue
		}

		if want := DeclaredWant(is, task); want != nil && string(DeclaredWant(was, task)) == string(task.Want) {
			task.Want = want
		}
	}

	return draft
}

// DeclaredWant returns the attributes that a view declares for the resource of a task, or nil.
func DeclaredWant(view revision.View, task *model.Task) []byte {
	installed, ok := state.Find[model.ContextRow](view, model.ContextOf(view.HostID(), task.AppID))
	if !ok {
		return nil
	}

	p := newPlanner(view, installed)
	if p == nil {
		return nil
	}

	res := p.app.Document.Resource(task.Origin.Type, task.Origin.Name)
	if res == nil {
		return nil
	}

	return p.plan(res).Want
}
