package plan

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/slicesx"
)

func keyOfTask(t *model.Task) resourceKey { return resourceKey{t.Type, t.Resource} }

// appliedTo returns, for each resource on a host's machine, the last task that applied it.
func appliedTo(r state.Reader, hostID string) map[resourceKey]*model.Task {
	a, ok := state.Get[model.AppliedRow](r, hostID)
	if !ok {
		return nil
	}

	return lastTasks(r, a)
}

// LastApplied returns a function that finds the last task that a host's agent has received for the resource of a task,
// or nil. The records are read on its first call.
func LastApplied(r state.Reader, hostID string) func(*model.Task) *model.Task {
	applied := sync.OnceValue(func() map[resourceKey]*model.Task { return appliedTo(r, hostID) })
	return func(t *model.Task) *model.Task { return applied()[keyOfTask(t)] }
}

// lastTasks replays the catalogs in a, and returns the last task that applied each resource that was not released
// afterwards.
func lastTasks(r state.Reader, a *model.AppliedRow) map[resourceKey]*model.Task {
	tasks := lookup.WithTasks(r, &model.Change{OrgID: a.OrgID, Catalogs: a.Catalogs}).Tasks
	out := make(map[resourceKey]*model.Task, len(tasks))
	for i := range tasks {
		switch t := &tasks[i]; {
		case !t.ManagesResource() || t.Action != "":
		case t.KeepsResource():
			out[keyOfTask(t)] = t
		default:
			delete(out, keyOfTask(t))
		}
	}

	return out
}

// AppliedTasks returns the last task that applied each resource in a, grouped by application and in the order in which
// they ran. Their Restart lists are cleared, because the numbers no longer mean anything.
func AppliedTasks(r state.Reader, a *model.AppliedRow) []model.Task {
	var out []model.Task
	for _, t := range inOrderOfRun(lastTasks(r, a)) {
		t.Restart = nil
		out = append(out, *t)
	}

	return out
}

func inOrderOfRun(tasks map[resourceKey]*model.Task) []*model.Task {
	return slices.SortedFunc(maps.Values(tasks), func(a, b *model.Task) int {
		return cmp.Or(cmp.Compare(a.Origin.Application, b.Origin.Application), a.OrderNum-b.OrderNum)
	})
}

// Unapplied is a resource whose desired state has not been applied to the machine.
type Unapplied struct {
	Origin model.Origin
	Title  string        // "/etc/motd", "service nginx"
	Why    string        // without values
	Secret []model.Owner // if it reads secrets, the owners of all that its application reads
	// Conflict is true if two applications describe it differently, so that no change can apply both. Why is then a whole
	// sentence.
	Conflict bool
	// Unsent is true if nothing has failed: the difference was just never sent to the machine.
	Unsent bool
	// IsStray is true for a Stray that no application declares.
	IsStray bool
}

// Sentence returns the text for users: "/etc/motd: not applied: content changed".
func (u Unapplied) Sentence() string {
	if u.Conflict {
		return u.Why
	}

	return u.Title + ": not applied: " + u.Why
}

// NotApplied compares the desired state of a host with the record of what was applied to its machine, and returns the
// differences. It renders every file of the host, so it is expensive.
//
// Problems of whole applications, including conflicts between them, come first. They are followed by new and changed
// resources, and then by resources that still have to be removed. A resource that several applications declare is
// considered applied if it matches any of them.
func NotApplied(latest state.Reader, applied *model.AppliedRow) []Unapplied {
	r := revision.ViewOf(latest, applied.HostID)
	cmpState := comparison{
		applied:  lastTasks(r, applied),
		declared: map[resourceKey]bool{},
		matches:  map[resourceKey]bool{},
	}

	var out, unfinished []Unapplied
	for _, installed := range InstallationsByPosition(r, applied.HostID) {
		p := newPlanner(r, installed)
		if p == nil {
			continue
		}

		// An application that ignores the machine's newest facts, to avoid removing a resource, is not up to date.
		if why := heldFactsReason(r, installed); why != "" {
			held := unappliedApplication(p.app.Name, why)
			held.Unsent = true
			out = append(out, held)
		}

		// The application's templates cannot be expanded for this host.
		if p.failed != nil {
			out = append(out, unappliedApplication(p.app.Name, p.failed.Error()))

			// The application declares nothing for now, but its resources must not be reported as removed.
			for key, t := range cmpState.applied {
				cmpState.declared[key] = cmpState.declared[key] || p.owns(t)
			}

			continue
		}

		unfinished = append(unfinished, unfinishedHandlers(applied, p.app)...)

		// Plan the whole application, and compare its tasks with the ones that were applied.
		draft := p.applyExcept(nil)
		out = addConflicts(out, r, installed, draft)
		cmpState.addDraft(&draft)
	}

	// Missing resources say more about an unfinished change than its handlers do.
	if out = append(out, cmpState.differences()...); len(out) > 0 {
		return out
	}

	return unfinished
}

// unfinishedHandlers describes the handlers of an application that are due.
func unfinishedHandlers(applied *model.AppliedRow, app *model.ApplicationRow) (out []Unapplied) {
	if slices.Contains(applied.Unfinished, app.ID) && hasHandler(app, "_install") {
		out = append(out, unappliedApplication(app.Name, "its _install handlers have not succeeded"))
	}

	for _, due := range applied.Due {
		if due.AppID == app.ID && due.Name != "_install" && due.Name != onUninstall {
			out = append(out, unappliedApplication(app.Name, "its handlers for "+due.Name+" have not succeeded"))
		}
	}

	return out
}

func unappliedApplication(name, why string) Unapplied {
	return Unapplied{
		Origin: model.Origin{Application: name, Type: typeApplications, Name: name},
		Title:  "application " + name,
		Why:    why,
	}
}

// comparison collects the differences between the applications of a host and what was applied to its machine.
type comparison struct {
	applied    map[resourceKey]*model.Task // the last task that applied each resource
	declared   map[resourceKey]bool        // resources that some application declares
	matches    map[resourceKey]bool        // resources that were applied as some application declares them
	mismatches []mismatch                  // resources that differ from their first declaration
}

type mismatch struct {
	key resourceKey
	Unapplied
}

// addDraft compares the draft that applies one whole application.
func (c *comparison) addDraft(d *Draft) {
	for i := range d.Tasks {
		t := &d.Tasks[i]
		key := keyOfTask(t)
		why := notAppliedReason(c.applied[key], t)
		if why == "" || (c.applied[key] == nil && d.awaitsUpload(t)) {
			c.matches[key] = true
		} else if !c.declared[key] {
			u := Unapplied{
				Origin: t.Origin,
				Title:  ResourceTitle(t.Type, t.Resource),
				Why:    why,
				Unsent: t.Fail == "" && (c.applied[key] == nil || c.applied[key].Fail == ""),
			}
			if t.Secret {
				u.Secret = d.Secrets
			}

			c.mismatches = append(c.mismatches, mismatch{key, u})
		}

		c.declared[key] = true
	}
}

// differences returns the resources that match no declaration, followed by the applied resources that are no longer
// declared. Call it once, after all drafts were added.
func (c *comparison) differences() (out []Unapplied) {
	for _, m := range c.mismatches {
		if !c.matches[m.key] {
			out = append(out, m.Unapplied)
		}
	}

	maps.DeleteFunc(c.applied, func(key resourceKey, _ *model.Task) bool { return c.declared[key] })
	for _, t := range inOrderOfRun(c.applied) {
		why := "it was removed from the desired state"
		if isStray(t) {
			why = "it is newer than the restored backup: declare it again, or muster host reapply removes it"
		}

		out = append(out, Unapplied{
			Origin:  t.Origin,
			Title:   ResourceTitle(t.Type, t.Resource),
			Why:     why,
			Unsent:  true,
			IsStray: isStray(t),
		})
	}

	return out
}

// addConflicts appends the conflicts between an installation's draft and the host's other applications to all, skipping
// any that all already has.
func addConflicts(all []Unapplied, r revision.View, installation *model.InstallationRow, d Draft) []Unapplied {
	p := newPlanner(r, installation)
	if p == nil {
		return all
	}

	p.draft = d
	for _, conflict := range p.conflicts() {
		text := conflict.Warning
		if !slices.ContainsFunc(all, func(u Unapplied) bool { return u.Why == text }) {
			all = append(all, Unapplied{Origin: model.Origin{Application: p.app.Name}, Why: text, Conflict: true})
		}
	}

	return all
}

// awaitsUpload reports whether a task applies a file whose content was never uploaded. Hosts receive such a file with
// its first upload.
func (d *Draft) awaitsUpload(t *model.Task) bool {
	return t.Type == model.TypeFiles && t.Content == "" && t.Fail == "" && d.templates[doneKey(t)] == ""
}

// notAppliedReason returns a short explanation of how a newly planned task differs from the task that was last applied
// to the same resource, which is nil if there was none. It returns "" if both have the same effect. The explanation
// names attributes but never their values, which may be secret.
func notAppliedReason(prev, cur *model.Task) string {
	switch {
	case cur.Fail != "":
		return "it cannot be rendered"
	case prev == nil:
		return "it is new"
	case prev.Fail != "":
		return prev.Fail
	}

	changed := map[string]bool{}
	if !sameContent(prev, cur) {
		changed["content"] = true
	}

	// After a one-time action such as a package update, Watch has the state that the agent expects from then on.
	want := prev.Want
	if len(prev.Watch) > 0 {
		want = prev.Watch
	}

	if !bytes.Equal(want, cur.Want) {
		var from, to map[string]json.RawMessage
		if json.Unmarshal(want, &from) != nil || json.Unmarshal(cur.Want, &to) != nil {
			return "it changed"
		}

		for _, key := range slices.AppendSeq(slices.Collect(maps.Keys(from)), maps.Keys(to)) {
			if !bytes.Equal(from[key], to[key]) {
				changed[key] = true
			}
		}
	}

	// This member only tells the agent what to mask. It is not an attribute of the resource.
	delete(changed, resourcetype.SecretsMember)
	if len(changed) == 0 {
		return ""
	}

	return strings.Join(slices.Sorted(maps.Keys(changed)), ", ") + " changed"
}

// sameContent reports whether two tasks write the same content, ignoring differences that are due to the time of
// rendering.
func sameContent(a, b *model.Task) bool {
	return a.Content == b.Content || (a.Inputs != "" && a.Inputs == b.Inputs)
}

// removeLeftovers plans to release (remove or restore) the leftovers of a host: resources that were applied to its
// machine but are no longer declared. It returns, by application ID, the numbers of the new tasks that should restart
// the application's services. It changes the planner's current application.
func (p *planner) removeLeftovers(strays StrayPolicy) map[string][]int {
	applied, ok := state.Get[model.AppliedRow](p.r, p.host.ID)
	_, behind := state.Get[model.NotAppliedRow](p.r, p.host.ID)
	if !ok || (!behind && !applied.Compare) { // the machine is known to be up to date
		return nil
	}

	byApp := map[string][]model.Resource{}
	ids := map[string]string{}
	for _, task := range inOrderOfRun(p.findLeftovers(applied)) {
		if isStray(task) && strays == KeepStrays {
			continue
		}

		byApp[task.Origin.Application] = append(byApp[task.Origin.Application], leftoverOf(task))
		ids[task.Origin.Application] = cmp.Or(task.AppID, ids[task.Origin.Application])
	}

	files := map[string][]int{}
	for _, name := range slices.Sorted(maps.Keys(byApp)) {
		// The application may have been deleted, so plan with an empty stand-in.
		p.installation = &model.InstallationRow{}
		p.app = &model.ApplicationRow{}
		p.failed = nil
		p.app.Name = name
		p.app.ID = ids[name]

		// Release only the leftovers, in the same way as when an edit drops them from the application.
		removal := p.beginRemoval((&backlog{leftovers: byApp[name]}).withLeftovers(nil), edited)
		removal.finish()
		files[ids[name]] = removal.files
	}

	return files
}

// findLeftovers returns the resources that are still on a host's machine although no application declares them any
// more, each with the last task that applied it. a is the record of what was applied to the machine. Resources that a
// queued change is going to release (remove or restore) are omitted. It changes the planner's current application.
func (p *planner) findLeftovers(a *model.AppliedRow) map[resourceKey]*model.Task {
	left := lastTasks(p.r, a)
	for _, c := range state.List[model.Change](p.r, model.OpenChangesOf(p.host.ID)) {
		for _, t := range lookup.WithTasks(p.r, c).Tasks {
			if t.ReleasesResource() { // the removal is already queued
				delete(left, keyOfTask(&t))
			}
		}
	}

	for _, installation := range InstallationsByPosition(p.r, p.host.ID) {
		if !p.setInstallation(installation) {
			continue
		}

		for _, res := range p.app.Document.Resources() {
			delete(left, resourceKey{res.Ref().Type, res.Ref().Key})
		}

		// An application whose templates fail for this host appears to declare nothing. Its resources must stay.
		if p.failed != nil {
			maps.DeleteFunc(left, func(_ resourceKey, t *model.Task) bool { return p.owns(t) })
		}
	}

	return left
}

// SecretsNotApplied is the summary that replaces the names of resources if some depend on secrets. Knowing which of
// them differ or fail would tell a template's author something about the secrets.
const SecretsNotApplied = "not applied: files that read secrets, and possibly more"

// maxNamed is how many resources a summary names.
const maxNamed = 3

// Summarize condenses the result of NotApplied to one line that is safe to show to anyone who may read the host. It
// names the first few resources, or none at all if any of them depends on a secret. If the list starts with a conflict
// between applications, so does the summary. Strays are named separately, because a reapply would remove them.
func Summarize(all []Unapplied) string {
	if len(all) > 0 && all[0].Conflict {
		text := all[0].Why
		rest := slices.DeleteFunc(slices.Clone(all), func(u Unapplied) bool { return u.Conflict })
		if len(rest) > 0 {
			text += "; " + Summarize(rest)
		}

		return text
	}

	if strays := slicesx.Filter(all, func(u Unapplied) bool { return u.IsStray }); len(strays) > 0 {
		text := "newer than the restored backup: " + firstTitles(strays) +
			" (declare them again, or muster host reapply removes them)"
		if rest := slicesx.Filter(all, func(u Unapplied) bool { return !u.IsStray }); len(rest) > 0 {
			text += "; " + Summarize(rest)
		}

		return text
	}

	// Knowing which resources differ would tell a template's author something about the secrets.
	if slices.ContainsFunc(all, func(u Unapplied) bool { return len(u.Secret) > 0 }) {
		return SecretsNotApplied
	}

	if len(all) == 1 {
		return model.PlainText(all[0].Sentence())
	}

	return "not applied: " + firstTitles(all)
}

func firstTitles(all []Unapplied) string {
	titles := slicesx.Map(all, func(u Unapplied) string { return u.Title })
	return model.PlainText(model.FirstNames(slices.Compact(titles), maxNamed))
}
