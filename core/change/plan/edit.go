package plan

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"slices"
	"strings"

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
		VerbApply, "Expand application "+p.app.Name)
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

// draft plans the change that takes an application on a host from its old state to its new one. It plans both states in
// full, keeps the tasks that differ or that earlier changes left unfinished, and appends the handlers of the changed
// keys. If the application's templates cannot be expanded in the new state, the draft has a single failing task.
func (e edit) draft() Draft {
	p := e.after
	if p.failed != nil {
		// The caller stores Carryover, which remembers the resources that the templates last produced.
		d := p.failure(e.description, p.failed)
		d.Carryover = keptExpansion(e.before, p)
		return d
	}

	p.appliedUnknown = e.before.failed != nil

	// Remember the old handlers, which still apply to packages that the edit removes.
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
	e.markForced(&before, &after, keys)
	after.Description = e.description
	p.difference(&e.before.app.Document, unfinished, before, after)
	handled := slices.DeleteFunc(slices.Clone(keys), func(key string) bool {
		return !hasHandler(p.app, key) || !e.changes(key)
	})

	// If the templates have failed ever since the application was installed, this change is its real installation.
	if e.before.failed != nil && !p.reachedMachine() {
		handled = []string{"_install"}
		p.draft.Installs = []string{p.app.ID}
	}

	p.handlers(handled...)
	p.addReactions()
	return p.draft
}

// changes reports whether the value of a key differs after the edit. The key is either one of e.keys or a default that
// is computed from them. If a user made the edit, a default that reads a secret always counts as changed.
func (e edit) changes(key string) bool {
	if slices.Contains(e.keys, key) || e.before.failed != nil {
		return true
	}

	old := e.before.renderer()
	cur := e.after.renderer()
	return !bytes.Equal(old.defaults[key], cur.defaults[key]) || (!e.byMachine && len(SecretOwners(cur.derived[key])) > 0)
}

// unchangedFiles returns the files whose declaration and template are unchanged, that read none of the keys, and that
// are not in the backlog. They need not be rendered, so uploading one file does not render thousands.
func (e edit) unchangedFiles(keys []string, o *backlog) map[model.ResourceRef]bool {
	previous := e.before.app
	cur := e.after.app
	if previous.Document.Format != cur.Document.Format {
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

// markForced makes sure that certain resources are applied again even if an edit leaves their rendering the same. It
// alters their tasks in the old plan (the parameter named before), so that they differ from the new plan, cur.
//
// A resource qualifies if it reads one of the changed keys, or if the "each" list over which it is repeated has
// changed. In addition, the edit must be forced, or the resource must read a secret. In the latter case, a user could
// otherwise test a guess, by writing a template that compares the secret with a setting and watching whether a task
// appears. No user is watching an edit that a machine's report caused (byMachine).
func (e edit) markForced(before, cur *Draft, keys []string) {
	if e.byMachine || (!e.force && len(before.Secrets)+len(cur.Secrets) == 0) {
		return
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

// changedDefaults returns the keys whose effective value differs between two planners, among the parameters and the
// settings that may refer to them. It returns nil if the edit did not touch the parameters.
func changedDefaults(prev, cur *planner) (keys []string) {
	old := prev.app.Document.Parameters
	current := cur.app.Document.Parameters
	if hasSameParameters(prev.app, cur.app) {
		return nil
	}

	from := listedChain(prev.r, lookup.OwnerOf(prev.ctx))
	to := listedChain(cur.r, lookup.OwnerOf(cur.ctx))
	var candidates []string
	for _, p := range slices.Concat(old, current) {
		candidates = append(candidates, p.Key)
	}

	for _, setting := range slices.Concat(from.resolve(prev.r), to.resolve(cur.r)) {
		if setting.composed != nil && setting.problem() == nil {
			candidates = append(candidates, setting.Key)
		}
	}

	for _, key := range model.Union(candidates) {
		if valueAt(prev.r, from, key) != valueAt(cur.r, to, key) {
			keys = append(keys, key)
		}
	}

	return keys
}

// templateDraft is like settingsDraft for a format 2 application, whose settings may also add and release resources.
func (s *Scope) templateDraft(prev, cur *planner, keys []string) Draft {
	description := "Update resources of application " + cur.app.Name + ": " + strings.Join(keys, ", ") + " changed"
	var d Draft
	if s.Delta.ByMachine {
		d = propertiesDraft(prev, cur, keys)
	} else {
		d = edit{before: prev, after: cur, description: description, keys: keys, force: len(s.Delta.ForcedKeys) > 0}.draft()
	}

	d.Compare = d.Compare || cur.holdsFacts()
	return d
}

// holdsFacts reports whether the current application keeps earlier facts. An edit may have removed the reason.
func (p *planner) holdsFacts() bool { return heldFactsReason(p.r, p.ctx) != "" }

// heldFactsReason returns why a context keeps earlier facts, or "".
func heldFactsReason(r state.Reader, ctx *model.ContextRow) string {
	if row, ok := state.Get[model.FactsRow](r, ctx.HostID); ok {
		return row.Held[ctx.ID].Why
	}

	return ""
}

// FactsDraft plans the effect of changed facts on a format 2 application, including any machine properties whose
// earlier values it was holding. changed has the names of the facts.
//
// A machine must not be able to uninstall anything by what it reports. So if the new values would release a resource or
// make the expansion fail, FactsDraft returns an empty draft and the reason to keep the old values.
func FactsDraft(before, after revision.View, ctx *model.ContextRow, changed []string) (d Draft, held string) {
	old := newPlanner(before, ctx)
	cur := newPlanner(after, ctx)
	if old == nil || cur == nil || cur.app.Document.Format != model.Format2 {
		return Draft{}, ""
	}

	keys := unheldKeys(old, cur)
	if len(changed) == 0 {
		return machineDraft(old, cur, "properties", keys, keys)
	}

	return machineDraft(old, cur, "facts", slices.Concat(changed, keys), append(keys, FactsVariable))
}

// machineDraft implements FactsDraft and propertiesDraft. what is "facts" or "properties", changed has their names for
// messages, and keys has the template variables that they affect.
func machineDraft(prev, cur *planner, what string, changed, keys []string) (d Draft, held string) {
	if len(keys) == 0 || (prev.failed != nil && cur.failed != nil) {
		return Draft{}, ""
	}

	names := strings.Join(changed[:min(len(changed), maxNamed)], ", ")
	if len(changed) > maxNamed {
		names += " and more"
	}

	if cur.failed != nil {
		return Draft{}, fmt.Sprintf("it keeps the earlier %s (%s), since the new ones fail: %v", what, names, cur.failed)
	}

	description := fmt.Sprintf("Update resources of application %s: %s changed (%s)", cur.app.Name, what, names)
	d = edit{before: prev, after: cur, description: description, keys: keys, byMachine: true}.draft()
	if released := cmp.Or(d.FirstRelease(), firstDropped(prev, cur)); released != "" {
		return Draft{}, fmt.Sprintf("it keeps the earlier %s (%s), since the new ones would remove %s: "+
			"keep it with a setting, or accept that with muster host service configure --force", what, names, released)
	}

	return d, ""
}

// firstDropped names a resource that an application no longer declares, or returns "". Unlike FirstRelease, it also
// finds a resource that another application shares, which is not released now but would be along with that application.
func firstDropped(prev, cur *planner) string {
	// An application that could not be expanded declares nothing, but the machine still has its resources.
	old := prev.app
	if prev.failed != nil {
		old = lastExpansion(prev.r, prev.ctx, old)
	}

	declared := declaredKeys(&cur.app.Document)
	for _, res := range old.Document.Resources() {
		if ref := res.Ref(); !declared[resourceKey{ref.Type, ref.Key}] {
			return ref.Label()
		}
	}

	return ""
}

// Reapply plans to apply all resources of an application in the state after, and to release the ones that it only
// declared in the state before.
func Reapply(before, after revision.View, ctx *model.ContextRow) Draft {
	old := newPlanner(before, ctx)
	cur := newPlanner(after, ctx)
	if old == nil || cur == nil {
		return Draft{}
	}

	return edit{
		before:      old,
		after:       cur,
		description: "Apply application " + cur.app.Name,
		keys:        append(unheldKeys(old, cur), FactsVariable),
		all:         true,
	}.draft()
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
// was applied, what is queued, and its last successful expansion. The context with the ID exceptContext is ignored.
func resourcesOfFailedApps(r revision.View, hostID, exceptContext string) map[resourceKey]bool {
	failed := failedApplications(r, hostID, exceptContext)
	if len(failed) == 0 {
		return nil
	}

	kept := map[resourceKey]bool{}
	for _, t := range appliedAndOpenTasks(r, hostID) {
		if failed[t.AppID] && t.Monitor != nil {
			kept[sharedKey(t.Type, t.Resource)] = *t.Monitor // false for a release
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
func failedApplications(r revision.View, hostID, exceptContext string) map[string]bool {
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
func expansionError(r revision.View, hostID, appID string) (err error) {
	if ctx, ok := state.Find[model.ContextRow](r, model.ContextOf(hostID, appID)); ok {
		_, err = Expansion(r, ctx)
	}

	return err
}
