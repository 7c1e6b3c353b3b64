package plan

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// collectionApplications is the collection of the task that reports a failed expansion. The agent only returns its
// error.
const collectionApplications = "applications"

// failureTask returns the task that reports why the current application cannot be planned.
func (p *planner) failureTask(err error) model.Task {
	t := p.task(model.ResourceRef{Type: collectionApplications, Key: p.app.Name, Name: p.app.Name},
		VerbApply, "Expand application "+p.app.Name)
	t.Fail = err.Error()
	return t
}

// failure returns a draft that only fails, so that nothing of the application is changed or released.
func (p *planner) failure(description string, err error) Draft {
	return Draft{Description: description, Tasks: []model.Task{p.failureTask(err)}}
}

// edit is the cause of a difference between two states of an application on a host.
type edit struct {
	was, is     *planner
	description string
	keys        []string // variables whose values may differ
	force       bool     // apply all that reads them
	all         bool     // apply everything
	byMachine   bool     // a machine's report caused it, so no user can learn about secrets from the plan
}

// draft plans the change that takes an application on a host from its old state to its new one. It plans both states in
// full, keeps the tasks that differ or that earlier changes left unfinished, and appends the handlers of the changed
// keys. If the new state cannot be expanded, the draft has a single failing task.
func (e edit) draft() Draft {
	p := e.is
	if p.failed != nil {
		d := p.failure(e.description, p.failed)
		d.Kept = keptExpansion(e.was, p)
		return d
	}

	p.lost = e.was.failed != nil
	p.former = ReactionsOf(&e.was.app.Document)
	o := &owed{}
	if !e.byMachine || p.lost {
		o = p.listOwed(&e.was.app.Document, false)
	}

	keys := withDependents(p.r, p.described, e.keys)
	var before Draft
	var same map[model.ResourceRef]bool
	if !p.lost && !e.all { // after a failed expansion the machine may have anything
		same = e.unchangedFiles(keys, o)
		before = e.was.applyExcept(same)
	}

	is := p.applyExcept(same)
	e.markForced(&before, &is, keys)
	is.Description = e.description
	p.difference(&e.was.app.Document, o, before, is)
	handled := slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		return !hasHandler(p.app, key) || !e.changes(key)
	})
	if e.was.failed != nil && !p.reachedMachine() { // this change is in effect the installation
		handled = []string{"_install"}
	}

	p.handlers(handled...)
	p.addReactions()
	return p.draft
}

// changes reports whether the value of a key that may differ does. One that is computed from a secret counts as
// changed.
func (e edit) changes(key string) bool {
	if slices.Contains(e.keys, key) || e.was.failed != nil {
		return true
	}

	old := e.was.renderer()
	is := e.is.renderer()
	return !bytes.Equal(old.defaults[key], is.defaults[key]) || (!e.byMachine && len(SecretOwners(is.derived[key])) > 0)
}

// unchangedFiles returns the files that have the same description and template as before, and read none of the keys.
// They are not rendered, so that the upload of one file does not render thousands.
func (e edit) unchangedFiles(keys []string, o *owed) map[model.ResourceRef]bool {
	previous := e.was.app
	is := e.is.app
	if previous.Document.Format != is.Document.Format {
		return nil
	}

	old := map[string]*model.File{}
	same := map[model.ResourceRef]bool{}
	for _, f := range previous.Document.AllFiles() {
		old[f.Name] = f
	}

	for _, f := range is.Document.AllFiles() {
		same[f.Ref()] = previous.Files[f.Name] == is.Files[f.Name] && !o.mayInclude(f.Ref()) &&
			(len(keys) == 0 || !slices.ContainsFunc(keys, e.is.uses(f).Reads)) && reflect.DeepEqual(old[f.Name], f)
	}

	return same
}

// markForced marks tasks in the old plan, before, so that difference keeps their counterparts even if they render the
// same. This applies to resources that read one of the changed keys or whose "each" list changed, if the edit is forced
// or the resource reads a secret. Whether such a resource renders differently would tell the user something about the
// secret.
func (e edit) markForced(before, is *Draft, keys []string) {
	if e.byMachine || (!e.force && len(before.Secrets)+len(is.Secrets) == 0) {
		return
	}

	secret := map[resourceKey]bool{}
	each := map[model.ResourceRef]string{}
	for _, t := range slices.Concat(before.Tasks, is.Tasks) {
		secret[keyOfTask(&t)] = secret[keyOfTask(&t)] || t.Secret
	}

	for _, res := range e.was.app.Document.Resources() {
		each[res.Ref()] = model.BindingOf(res).Each
	}

	forced := map[resourceKey]bool{}
	for _, res := range e.is.app.Document.Resources() {
		if key := (resourceKey{res.Ref().Type, res.Ref().Key}); e.force || secret[key] {
			forced[key] = each[res.Ref()] != model.BindingOf(res).Each ||
				(len(keys) > 0 && slices.ContainsFunc(keys, e.is.uses(res).Reads))
		}
	}

	for i := range before.Tasks {
		if t := &before.Tasks[i]; t.Verb == VerbApply && forced[keyOfTask(t)] {
			t.Fail = "forced" // never shown: it only makes the two tasks unequal
		}
	}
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

// changedDefaults returns the keys of parameters whose effective values differ between two planners.
func changedDefaults(was, is *planner) (keys []string) {
	old := was.app.Document.Parameters
	current := is.app.Document.Parameters
	if reflect.DeepEqual(old, current) {
		return nil
	}

	from := listedChain(was.r, lookup.OwnerOf(was.ctx))
	to := listedChain(is.r, lookup.OwnerOf(is.ctx))
	for _, p := range slices.Concat(old, current) {
		if !slices.Contains(keys, p.Key) && valueAt(was.r, from, p.Key) != valueAt(is.r, to, p.Key) {
			keys = append(keys, p.Key)
		}
	}

	return keys
}

// templateDraft is settingsDraft for an application of format 2, whose settings may also add and release resources.
func (s *Scope) templateDraft(was, is *planner, keys []string) Draft {
	description := "Update resources of application " + is.app.Name + ": " + strings.Join(keys, ", ") + " changed"
	var d Draft
	if s.Write.ByMachine {
		d = propertiesDraft(was, is, keys)
	} else {
		d = edit{was: was, is: is, description: description, keys: keys, force: s.Write.Force}.draft()
	}

	// The state before a deferred plan includes later writes, so the machine may have yet another state.
	d.Compare = d.Compare || (s.Write.Sequence > 0 && len(d.Tasks) == 0) || is.holdsFacts()
	return d
}

// holdsFacts reports whether the current application keeps earlier facts. An edit may have removed the reason.
func (p *planner) holdsFacts() bool { return heldFacts(p.r, p.ctx) != "" }

// heldFacts returns why a context keeps earlier facts, or "".
func heldFacts(r state.Reader, ctx *model.ContextRow) string {
	if row, ok := state.Get[model.FactsRow](r, ctx.HostID); ok {
		return row.Held[ctx.ID].Why
	}

	return ""
}

// FactsDraft plans what changed facts mean for a context, together with the properties whose earlier values it has
// kept. If they would release a resource, or make the expansion fail, it returns the reason instead: a machine must not
// uninstall anything by what it reports.
func FactsDraft(before, after state.Reader, ctx *model.ContextRow, changed []string) (d Draft, held string) {
	old := newPlanner(before, ctx)
	is := newPlanner(after, ctx)
	if old == nil || is == nil || is.app.Document.Format != model.Format2 {
		return Draft{}, ""
	}

	keys := releasedKeys(old, is)
	if len(changed) == 0 {
		return machineDraft(old, is, "properties", keys, keys)
	}

	return machineDraft(old, is, "facts", slices.Concat(changed, keys), append(keys, FactsVariable))
}

// machineDraft is FactsDraft for the facts or properties with some names, which change some variables.
func machineDraft(was, is *planner, what string, changed, keys []string) (d Draft, held string) {
	if len(keys) == 0 || (was.failed != nil && is.failed != nil) {
		return Draft{}, ""
	}

	names := strings.Join(changed[:min(len(changed), maxNamed)], ", ")
	if len(changed) > maxNamed {
		names += " and more"
	}

	if is.failed != nil {
		return Draft{}, fmt.Sprintf("it keeps the earlier %s (%s), since the new ones fail: %v", what, names, is.failed)
	}

	description := fmt.Sprintf("Update resources of application %s: %s changed (%s)", is.app.Name, what, names)
	d = edit{was: was, is: is, description: description, keys: keys, byMachine: true}.draft()
	if released := cmp.Or(d.FirstRelease(), firstDropped(was, is)); released != "" {
		return Draft{}, fmt.Sprintf("it keeps the earlier %s (%s), since the new ones would remove %s: "+
			"keep it with a setting, or accept that with muster host application configure --force", what, names, released)
	}

	return d, ""
}

// firstDropped names a resource that an application no longer declares, or returns "". No task releases one that
// another application shares, but it would go with that.
func firstDropped(was, is *planner) string {
	declared := declaredKeys(&is.app.Document)
	for _, res := range was.app.Document.Resources() {
		if ref := res.Ref(); !declared[resourceKey{ref.Type, ref.Key}] {
			return noun(ref)
		}
	}

	return ""
}

// Reapply plans to apply all resources of an application, and to release those that it had only before.
func Reapply(before, after state.Reader, ctx *model.ContextRow) Draft {
	old := newPlanner(before, ctx)
	is := newPlanner(after, ctx)
	if old == nil || is == nil {
		return Draft{}
	}

	return edit{
		was:         old,
		is:          is,
		description: "Apply application " + is.app.Name,
		keys:        append(releasedKeys(old, is), FactsVariable),
		all:         true,
	}.draft()
}

// FirstRelease names a resource that the draft releases, a package if there is one, or returns "".
func (d *Draft) FirstRelease() (name string) {
	for _, t := range d.Tasks {
		if t.Verb == VerbRelease && (name == "" || t.Collection == model.TypePackages) {
			name = noun(model.ResourceRef{Type: t.Collection, Key: t.Resource})
		}
	}

	return name
}

// keptByFailed returns the resources that must stay on a machine because they belong to applications that cannot be
// expanded at the moment. Such an application declares nothing, so its resources are reconstructed from what was
// applied, what is queued, and its last successful expansion. The context with the ID exceptContext is ignored.
func keptByFailed(r state.Reader, hostID, exceptContext string) map[resourceKey]bool {
	failed := failedApplications(r, hostID, exceptContext)
	if len(failed) == 0 {
		return nil
	}

	kept := map[resourceKey]bool{}
	for _, t := range appliedAndOpenTasks(r, hostID) {
		if failed[t.AppID] && t.Monitor != nil {
			kept[sharedKey(t.Collection, t.Resource)] = *t.Monitor // false for a release
		}
	}

	// The tasks miss a shared resource that another application has applied.
	for _, ctx := range ContextsByPosition(r, hostID) {
		if app, ok := ApplicationOn(r, ctx); ok && failed[ctx.AppID] {
			for _, res := range app.Document.Resources() {
				kept[sharedKey(res.Ref().Type, res.Ref().Key)] = true
			}
		}
	}

	return kept
}

// failedApplications returns the IDs of a host's applications that cannot be expanded, ignoring one context.
func failedApplications(r state.Reader, hostID, exceptContext string) map[string]bool {
	failed := map[string]bool{}
	for _, ctx := range ContextsByPosition(r, hostID) {
		if ctx.ID == exceptContext {
			continue
		}

		if _, err := Expansion(r, ctx); err != nil {
			failed[ctx.AppID] = true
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
func expansionError(r state.Reader, hostID, appID string) (err error) {
	if ctx, ok := state.Find[model.ContextRow](r, model.ContextOf(hostID, appID)); ok {
		_, err = Expansion(r, ctx)
	}

	return err
}
