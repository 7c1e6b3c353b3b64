package plan

import (
	"bytes"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// typeApplications is the resource type of the task that reports a failed expansion. The agent only returns its error.
const typeApplications = "applications"

// failureTask returns the task that reports why the current application cannot be planned.
func (p *planner) failureTask(err error) model.Task {
	t := p.task(model.ResourceRef{Type: typeApplications, Key: p.app.Name, Name: p.app.Name},
		VerbApply, "Render application "+p.app.Name)
	t.Fail = err.Error()
	t.Inputs = exhaustedInputs(err)
	return t
}

// failure returns a draft that only fails, so that nothing of the application is changed or released.
func (p *planner) failure(description string, err error) Draft {
	return Draft{Description: description, Tasks: []model.Task{p.failureTask(err)}}
}

// edit describes the transition of an application on a host from one state to another, whether its document, its
// settings or the host's facts changed.
type edit struct {
	before, after *planner
	description   string
	keys          []string // variables whose values may differ
	force         bool     // apply all that reads them
	all           bool     // apply everything
	byMachine     bool     // a machine's report caused it, so no user can learn about secrets from the plan
}

// draft plans the change that takes an application on a host from its old state to its new one. It renders both states,
// keeps the tasks that differ or that earlier changes left unfinished, and appends the handlers of the changed
// keys. If the application's templates cannot be expanded in the new state, the draft has a single failing task.
func (e edit) draft() Draft {
	p := e.after
	if p.failed != nil {
		if e.byMachine && e.before.failed != nil { // the failure has been reported
			return Draft{}
		}

		return p.failure(e.description, p.failed)
	}

	p.appliedUnknown = e.before.failed != nil

	// Remember the old handlers, which still apply to resources that the edit removes.
	p.former = ReactionsOf(&e.before.app.Document)

	// An edit that a machine's report caused does not catch up on unfinished work, unless it is unknown what the
	// machine has.
	unfinished := &backlog{}
	if !e.byMachine || p.appliedUnknown {
		unfinished = p.findBacklog(&e.before.app.Document, false)
	}

	// Parameters whose defaults read a changed key may change too.
	keys := withDependents(p.r, p.unexpanded, e.keys)
	var before Draft
	var skipped map[model.ResourceRef]bool

	// Leaving the old plan empty makes every task count as different. That is wanted if the edit asks to apply everything
	// (e.all), or if the old templates failed, so that the machine may have anything.
	if !p.appliedUnknown && !e.all {
		skipped = e.unchangedFiles(keys, unfinished)
		before = e.before.applyExcept(skipped)
	}

	after := p.applyExcept(skipped)

	// Some tasks, such as those that read both a secret and a changed key, must be kept even if they render the same.
	forced := e.forcedResources(&before, &after, keys)
	after.Description = e.description
	p.difference(&e.before.app.Document, unfinished, forced, before, after)
	handled := slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		return !hasHandler(p.app, key) || !e.changes(key)
	})

	// If the templates have failed ever since the application was installed, this change is its real installation.
	if e.before.failed != nil && !p.reachedMachine() {
		handled = []string{"_install"}
		p.draft.Installs = []string{p.app.ID}
	}

	e.addHandlers(handled, unfinished)
	p.addReactions()
	return p.draft
}

// addHandlers adds the handlers for some keys. An edit by a user also runs the handlers that are still due.
func (e edit) addHandlers(keys []string, unfinished *backlog) {
	if e.byMachine {
		e.after.handlers(keys...)
	} else {
		e.after.catchUp(keys, e.all || e.after.leavesNothingUnsent(unfinished))
	}
}

// changes reports whether the value of a key differs after the edit. The key is either one of e.keys or a default that
// is computed from them. If a user made the edit, a default that reads a secret always counts as changed.
func (e edit) changes(key string) bool {
	if slices.Contains(e.keys, key) || e.before.failed != nil {
		return true
	}

	old := e.before.renderer()
	cur := e.after.renderer()
	return !bytes.Equal(old.defaults[key], cur.defaults[key]) ||
		(!e.byMachine && len(resolve.SecretOwners(cur.derived[key])) > 0)
}

// unchangedFiles returns the files whose declaration and template are unchanged, that read none of the keys, and that
// are not in the backlog. They need not be rendered, so uploading one file does not render thousands.
func (e edit) unchangedFiles(keys []string, o *backlog) map[model.ResourceRef]bool {
	previous := e.before.app
	cur := e.after.app
	if previous.Document.Behavior != cur.Document.Behavior {
		return nil
	}

	old := map[string]*model.File{}
	same := map[model.ResourceRef]bool{}
	for _, f := range previous.Document.AllFiles() {
		old[f.Name] = f
	}

	for _, f := range cur.Document.AllFiles() {
		same[f.Ref()] = previous.Files[f.Name] == cur.Files[f.Name] && !o.mayInclude(f.Ref()) &&
			(len(keys) == 0 || !slices.ContainsFunc(keys, e.after.uses(f).Reads)) && reflect.DeepEqual(old[f.Name], f)
	}

	return same
}

// forcedResources returns the resources that are applied again even if an edit leaves their rendering the same. before
// is the old plan, and cur the new one.
//
// A resource qualifies if it reads one of the changed keys, or if the "each" list over which it is repeated has
// changed. In addition, the edit must be forced, or the resource must read a secret. In the latter case, a user could
// otherwise test a guess, by writing a template that compares the secret with a setting and watching whether a task
// appears. No user is watching an edit that a machine's report caused (byMachine).
func (e edit) forcedResources(before, cur *Draft, keys []string) map[resourceKey]bool {
	if e.byMachine || (!e.force && len(before.Secrets)+len(cur.Secrets) == 0) {
		return nil
	}

	secret := map[resourceKey]bool{}
	each := map[model.ResourceRef]string{}
	for _, t := range slices.Concat(before.Tasks, cur.Tasks) {
		secret[keyOfTask(&t)] = secret[keyOfTask(&t)] || t.Secret
	}

	for _, res := range e.before.app.Document.Resources() {
		each[res.Ref()] = model.BindingOf(res).Each
	}

	forced := map[resourceKey]bool{}
	for _, res := range e.after.app.Document.Resources() {
		if key := (resourceKey{res.Ref().Type, res.Ref().Key}); e.force || secret[key] {
			forced[key] = each[res.Ref()] != model.BindingOf(res).Each ||
				(len(keys) > 0 && slices.ContainsFunc(keys, e.after.uses(res).Reads))
		}
	}

	return forced
}

// reachedMachine reports whether a resource of the current application was applied, or is about to be.
func (p *planner) reachedMachine() bool {
	for _, t := range appliedTo(p.r, p.host.ID) {
		if p.owns(t) {
			return true
		}
	}

	return slices.ContainsFunc(state.List[model.Change](p.r, model.OpenChangesOf(p.host.ID)), func(c *model.Change) bool {
		return len(p.ownTasks(lookup.WithTasks(p.r, c))) > 0
	})
}

// FirstRelease names a resource that the draft releases, a package if there is one, or returns "".
func (d *Draft) FirstRelease() (name string) {
	for _, t := range d.Tasks {
		if t.Verb == VerbRelease && (name == "" || t.Type == model.TypePackages) {
			name = model.ResourceRef{Type: t.Type, Key: t.Resource}.Label()
		}
	}

	return name
}

// resourcesOfFailedApps returns the resources that must stay on a machine because they belong to applications that
// cannot be expanded at the moment. Such an application declares nothing, so its resources are reconstructed from what
// was applied, what is queued, and its last successful expansion. The installation with the ID exceptInstallation is
// ignored.
func resourcesOfFailedApps(r revision.View, hostID, exceptInstallation string) map[resourceKey]bool {
	failed := failedApplications(r, hostID, exceptInstallation)
	if len(failed) == 0 {
		return nil
	}

	kept := map[resourceKey]bool{}
	for _, t := range appliedAndOpenTasks(r, hostID) {
		if failed[t.AppID] && t.ManagesResource() {
			kept[sharedKey(t.Type, t.Resource)] = t.KeepsResource()
		}
	}

	// The tasks miss a shared resource that another application has applied.
	for _, installation := range InstallationsByPosition(r, hostID) {
		if app, ok := ApplicationOn(r, installation); ok && failed[installation.AppID] {
			for _, res := range app.Document.Resources() {
				kept[sharedKey(res.Ref().Type, res.Ref().Key)] = true
			}
		}
	}

	return kept
}

// failedApplications returns the IDs of a host's applications that cannot be expanded, ignoring one installation.
func failedApplications(r revision.View, hostID, exceptInstallation string) map[string]bool {
	failed := map[string]bool{}
	for _, installation := range InstallationsByPosition(r, hostID) {
		if installation.ID == exceptInstallation {
			continue
		}

		if _, err := Expansion(r, installation); err != nil {
			failed[installation.AppID] = true
		}
	}

	return failed
}

// appliedAndOpenTasks returns the tasks that were applied to a host's machine, followed by the queued ones in order.
func appliedAndOpenTasks(r state.Reader, hostID string) (tasks []model.Task) {
	if a, ok := state.Get[model.AppliedRow](r, hostID); ok {
		tasks = lookup.WithTasks(r, &model.Change{OrgID: a.OrgID, Catalogs: a.Catalogs}).Tasks
	}

	open := state.List[model.Change](r, model.OpenChangesOf(hostID))
	byNumber := func(a, b *model.Change) int { return a.OrderNum - b.OrderNum }
	for _, c := range slices.SortedFunc(slices.Values(open), byNumber) {
		tasks = slices.Concat(tasks, lookup.WithTasks(r, c).Tasks)
	}

	return tasks
}

// expansionError returns why an application of a host cannot be expanded; nil if it can, or is not installed.
func expansionError(r revision.View, hostID, appID string) (err error) {
	if installation, ok := state.Find[model.InstallationRow](r, model.InstallationOf(hostID, appID)); ok {
		_, err = Expansion(r, installation)
	}

	return err
}
