package plan

import (
	"bytes"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// Readers returns the IDs of the installed applications whose templates may, in any version, read a changed setting or
// a link to one. The result is the value for Delta.Readers.
func (s *Scope) Readers() (readers []string) {
	owners := map[model.Owner]bool{}
	for _, p := range s.places {
		owners[p.Owner] = true
	}

	for _, r := range s.states {
		var apps []string
		for owner := range owners {
			apps = append(apps, installedBelow(r, owner)...)
		}

		for _, id := range model.Union(apps) {
			if app, ok := state.Get[model.ApplicationRow](r, id); ok && s.reads(r, app) {
				readers = append(readers, id)
			}
		}
	}

	return model.Union(readers)
}

// reads reports whether the templates of one version of an application may read a key of the scope.
func (s *Scope) reads(r state.Reader, app *model.ApplicationRow) bool {
	used := usageOf(r, app)
	return slices.ContainsFunc(s.places, func(written revision.Place) bool { return used.variables.Reads(written.Key) })
}

// readsAny reports whether the templates of an application may read any of the keys.
func readsAny(r state.Reader, app *model.ApplicationRow, keys []string) bool {
	return slices.ContainsFunc(keys, usageOf(r, app).variables.Reads)
}

// installedBelow returns the ids of the applications that may get the settings of an owner.
func installedBelow(r state.Reader, o model.Owner) (apps []string) {
	switch o.Level {
	case model.LevelContext:
		if installation, ok := state.Get[model.InstallationRow](r, o.ID); ok {
			apps = append(apps, installation.AppID)
		}
	case model.LevelHost:
		for _, installation := range state.List[model.InstallationRow](r, model.InstallationsOf(o.ID)) {
			apps = append(apps, installation.AppID)
		}
	case model.LevelOrganization, model.LevelEnvironment, model.LevelHostgroup, model.LevelRole:
		for _, id := range state.Keys[model.ApplicationRow](r, model.ObjectsOf(o.OrgID)) {
			if state.Any[model.InstallationRow](r, model.InstallationsOfApplication(id)) {
				apps = append(apps, id)
			}
		}
	}

	return apps
}

// analysis has the variables that the files of one application, platform or distribution may read.
type analysis struct {
	uses map[parsedKey]freemarker.Uses
	cost freemarker.Cost // of parsing the files
}

// usesOf returns the variables that a file may read.
func usesOf(r state.Reader, k model.TemplatedRow, f *model.File) freemarker.Uses {
	type analysisKey struct{ id string }
	known := state.Cached(r, analysisKey{k.Base().ID}, func() *analysis {
		return &analysis{uses: map[parsedKey]freemarker.Uses{}}
	})

	key := parsedKeyOf(k, f)
	if uses, ok := known.uses[key]; ok {
		return uses
	}

	if isBeyondBudget(known.cost) { // assume the worst instead of parsing the rest
		return freemarker.Uses{Any: true}
	}

	file := fileUsage(r, k, f)
	known.uses[key] = file.variables
	known.cost = known.cost.Plus(file.cost)
	return file.variables
}

func hasHandler(app *model.ApplicationRow, key string) bool {
	return slices.ContainsFunc(app.Document.Handlers, func(h model.Handler) bool { return h.Triggers(key) })
}

// settingsDraft is like draft, for changed settings of an application with Behavior.HandlersRestart: first the
// resources that now render differently, then the handlers of the changed keys. The draft has no tasks if the settings
// change nothing there.
func (e edit) settingsDraft() Draft {
	p := e.after
	handled := slices.DeleteFunc(slices.Clone(e.keys), func(key string) bool { return !hasHandler(p.app, key) })
	var candidates []model.Resource
	unfinished := p.findBacklog(&p.app.Document, false)

	// If no template reads the keys, the resources need a look only if earlier changes left work unfinished.
	if readsAny(p.r, p.app, e.keys) || !unfinished.empty() {
		candidates = inOrder(&p.app.Document)
	}

	// Remove what earlier changes should have removed. p.files lists the tasks that restart the application's services.
	removal := p.beginEdit(nil, unfinished)
	p.files = slices.Clone(removal.files)
	causes := slices.Clone(handled) // the keys that cause a task
	for _, res := range candidates {
		causes = append(causes, e.applyIfAffected(res, unfinished)...)
	}

	if len(causes) == 0 && p.finishing == nil { // unfinished work waits for an edit that changes something here
		return Draft{}
	}

	removal.finishEdit()
	e.addHandlers(handled, unfinished)
	what := "Update files of"
	if len(handled) > 0 {
		what = "Run handlers of"
	} else if slices.ContainsFunc(p.draft.Tasks, func(t model.Task) bool { return t.Place != "" }) {
		what = "Reconfigure"
	}

	slices.Sort(causes)
	p.draft.Description = "Apply application " + p.app.Name
	if len(causes) > 0 {
		p.draft.Description = what + " application " + p.app.Name + ": " +
			strings.Join(slices.Compact(causes), ", ") + " changed"
	}

	p.addWarnings()

	return p.draft
}

// applyIfAffected adds the task for a resource to the draft if it is unfinished, if the draft writes its input file, or
// if the changed keys make it render differently than before the edit. It returns the keys that the change should
// name as the cause.
func (e edit) applyIfAffected(res model.Resource, unfinished *backlog) []string {
	p := e.after
	keys := e.keys
	if p.applyIfInBacklog(res, unfinished) {
		return keysReadBy(p.uses(res), keys)
	}

	if p.writesInputOf(res) {
		p.apply(res)
		return nil
	}

	uses := p.uses(res)
	if !slices.ContainsFunc(keys, uses.Reads) {
		return nil
	}

	// p.plan adds the task, which is dropped again if it is the same as before and the write is not forced. A resource
	// that reads secrets is always applied, because whether it renders the same would tell the user something about them.
	if t := p.plan(res); !e.force && !t.Secret && e.before.plansSame(res, &t) {
		p.dropLastTask()
		return nil
	}

	return keysReadBy(uses, keys)
}

// keysReadBy returns the subset of keys that a template may read.
func keysReadBy(uses freemarker.Uses, keys []string) []string {
	return slices.DeleteFunc(slices.Clone(keys), func(key string) bool { return !uses.Reads(key) })
}

// applyIfInBacklog adds the task of a resource that an earlier change left undone, and reports whether it did.
func (p *planner) applyIfInBacklog(res model.Resource, o *backlog) bool {
	if !o.mayInclude(res.Ref()) {
		return false
	}

	if t := p.plan(res); o.includes(&t) {
		return true
	}

	p.dropLastTask()
	return false
}

// uses returns the variables that a resource of the application may read.
func (p *planner) uses(res model.Resource) freemarker.Uses {
	uses := p.ownUses(res)
	b := model.BindingOf(res)
	if b.Each == "" && b.Secret == "" {
		return uses
	}

	bound := state.Cached(p.r, model.Binding{Each: b.Each, Secret: b.Secret}, func() freemarker.Uses {
		c := compile(p.r, p.unexpanded)
		return addUses(c.usesIn(p.r, []byte(b.Each)), c.usesIn(p.r, model.ToJSON(b.Secret)))
	})

	return addUses(addUses(freemarker.Uses{}, uses), bound)
}

// ownUses returns the variables that a file's content or an entry's attributes may read.
func (p *planner) ownUses(res model.Resource) freemarker.Uses {
	if f, ok := res.(*model.File); ok && !f.Verbatim() {
		return usesOf(p.r, p.app, f)
	}

	if e, ok := res.(*model.Entry); ok {
		return entryUses(p.r, p.app.OrgID, *e)
	}

	return freemarker.Uses{}
}

// plansSame reports whether p plans a resource exactly like the task t. It is always false if the resource reads
// secrets.
func (p *planner) plansSame(res model.Resource, t *model.Task) bool {
	own := p.plan(res)
	return !own.Secret && own.Fail == t.Fail && sameContent(&own, t) && bytes.Equal(own.Want, t.Want)
}

// dropLastTask removes the task that was just added.
func (p *planner) dropLastTask() {
	last := len(p.draft.Tasks) - 1
	delete(p.done, doneKey(&p.draft.Tasks[last]))
	delete(p.draft.Contents, last)
	p.draft.Tasks = p.draft.Tasks[:last]
	p.files = slices.DeleteFunc(p.files, func(num int) bool { return num == last })
}

// inputs returns the value of model.Task.Inputs for a file that was just rendered: a digest of its template and the
// values that it may read, or "" if it does not read the clock. A file with a line like "generated at ${.now}" renders
// differently every time, so it is compared by its inputs instead of its content.
func (p *planner) inputs(declared *model.File) string {
	if !p.data.timed {
		return ""
	}

	file := p.data.parsedFile(p.app, declared)
	if !file.timed {
		return ""
	}

	start, end := declared.Marks()
	parts := []string{string(file.content), start, end}
	uses := file.uses
	if uses.Reads(HostVariable) {
		parts = append(parts, string(model.ToJSON(hostSeenBy(p.r, p.data.chain, p.host))))
	}

	if p.data.compiled != nil { // list items and computed defaults may depend on any setting
		uses.Any = true
		parts = append(parts, declared.Name, model.BindingOf(declared).Each, FactsDigest(p.r, p.host.ID, p.installation.ID))
	}

	for _, e := range p.data.chain.All(p.r) {
		if uses.Reads(e.Key) {
			e, _ = p.data.chain.Blindfolded(p.r, e)
			parts = append(parts, e.Key, string(e.Value))
		}
	}

	encoded := model.ToJSON(parts)
	_ = p.data.budget.Spend(freemarker.Cost{Steps: len(parts) + len(encoded)/bytesPerStep}) // the next file checks it
	return state.Digest(encoded)
}

// MayRead reports whether the templates of an installation's application may read a key.
func MayRead(r state.Reader, installed *model.InstallationRow, key string) bool {
	app, ok := state.Get[model.ApplicationRow](r, installed.AppID)
	return ok && readsAny(r, app, []string{key})
}
