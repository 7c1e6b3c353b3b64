package plan

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/collection"
)

// Uninstall plans to remove an application from a host: _uninstall handlers first, unless handlers is false. The agent
// then puts back what it found; with purge it also removes what was there before. What another application declares is
// applied as that one describes it.
func Uninstall(r state.Reader, ctx *model.ContextRow, handlers, purge bool) Draft {
	p := newPlanner(r, ctx)
	if p == nil {
		return Draft{}
	}

	p.draft.Description = "Uninstall application " + p.app.Name
	if purge {
		p.draft.Description = "Uninstall and purge application " + p.app.Name
	}

	if p.failed != nil {
		p.app = lastExpansion(r, ctx, p.app)
	}

	if handlers {
		p.handlers("_uninstall")
		clear(p.done) // another application may describe the same files
	}

	why := uninstalled
	if purge {
		why = purged
	}

	p.beginRemoval(p.listOwed(&p.app.Document, true).withLeftovers(p.app.Document.Resources()), why).finish()
	p.dropChecks()
	return p.draft
}

// sharedKey is the same for all spellings of a resource.
func sharedKey(collection, id string) resourceKey {
	if collection == model.TypeServices {
		id = strings.TrimSuffix(id, ".service")
	}

	return resourceKey{collection, id}
}

// declaration is a resource of an application on a host.
type declaration struct {
	ctx *model.ContextRow
	model.Resource
}

// declarations returns the resources of a host's applications but one, in the order in which they are applied, and
// their positions there. Of several applications with one resource the first counts, as in Rebuild.
func declarations(r state.Reader, hostID, exceptContext string) (all []declaration, at map[resourceKey]int) {
	at = map[resourceKey]int{}
	for _, ctx := range ContextsByPosition(r, hostID) {
		if ctx.ID == exceptContext {
			continue
		}

		a, _ := Expansion(r, ctx) // see keptByFailed
		if a == nil {
			continue
		}

		for _, res := range inOrder(&a.Document) {
			key := sharedKey(res.Ref().Type, res.Ref().Key)
			if _, ok := at[key]; !ok {
				at[key] = len(all)
				all = append(all, declaration{ctx, res})
			}
		}
	}

	return all, at
}

// reason says why a resource is released.
type reason int

const (
	edited reason = iota // also that of all leftovers
	uninstalled
	purged
)

// removal plans what happens to resources that an application no longer declares. It has two halves; the tasks of an
// edit go between them.
type removal struct {
	p       *planner
	reasons map[model.ResourceRef]reason
	later   []model.ResourceRef // released by finish
	others  []declaration       // of the other applications
	shared  map[int]bool        // positions in others of the resources that these take over
	files   []int               // tasks that release files or hand them over
	written map[string][]int    // tasks that hand files over, by the context that gets them
	risky   map[model.ResourceRef]*model.Risky
	reacted bool // the draft has the actions that follow the releases, or gets them at its end
}

// beginRemoval stops services, and releases what their restarts depend on. resources are in the order of
// Application.Resources.
func (p *planner) beginRemoval(resources []model.Resource, why reason) *removal {
	m := &removal{
		p:       p,
		reasons: map[model.ResourceRef]reason{},
		shared:  map[int]bool{},
		written: map[string][]int{},
		risky:   map[model.ResourceRef]*model.Risky{},
	}

	if len(resources) == 0 {
		return m
	}

	var at map[resourceKey]int
	m.others, at = declarations(p.r, p.host.ID, p.ctx.ID)
	var own []model.ResourceRef
	restarts := map[model.ResourceRef]bool{}
	early := map[model.ResourceRef]bool{} // entries that were applied after the services
	kept := keptByFailed(p.r, p.host.ID, p.ctx.ID)
	for _, r := range slices.Backward(resources) {
		ref := r.Ref()
		if kept[sharedKey(ref.Type, ref.Key)] {
			continue
		}

		restarts[ref] = p.reactions().Restarts(r)
		early[ref] = placeOf(r) == model.AfterServices
		if why != edited { // a service that stays is not reloaded
			restarts[ref] = RestartsServices(r)
		}

		if _, left := r.(leftover); !left || p.failed != nil {
			m.reasons[ref] = why
		}

		if i, ok := at[sharedKey(ref.Type, ref.Key)]; !ok {
			own = append(own, ref)
			m.risky[ref] = p.riskyRelease(r)
		} else if m.shared[i] = true; m.others[i].Ref().Key != ref.Key {
			p.forget(ref)
		}
	}

	for len(own) > 0 && early[own[0]] { // they may need the services
		p.add(m.task(own[0]))
		own = own[1:]
	}

	for _, ref := range own {
		if ref.Type == model.TypeServices {
			t := m.task(ref)
			t.Action = actionStop
			t.Description = "Stop service " + ref.Key
			if !t.Purge {
				t.Description += " unless it ran before"
			}

			p.add(t)
		}
	}

	m.handOver(false)
	last := releasedLast()
	nested := []string{model.TypeDirectories, collectionMounts}
	slices.SortStableFunc(own, func(a, b model.ResourceRef) int {
		if slices.Contains(nested, a.Type) && slices.Contains(nested, b.Type) {
			// Each before its parent, a mount before its directory.
			return cmp.Or(cmp.Compare(b.Key, a.Key), cmp.Compare(b.Type, a.Type))
		}

		return slices.Index(last, a.Type) - slices.Index(last, b.Type)
	})

	waits := []string{model.TypeUsers, model.TypeGroups, model.TypeServices}
	m.reacted = why == edited
	for len(own) > 0 && !slices.Contains(waits, own[0].Type) {
		if own[0].Type == model.TypePackages {
			m.react()
		}

		num := p.add(m.task(own[0]))
		if restarts[own[0]] {
			m.files = append(m.files, num)
		}

		own = own[1:]
	}

	m.react()
	m.later = own
	return m
}

// react adds the commands that follow the resources which an uninstallation has released so far, while they have their
// packages.
func (m *removal) react() {
	if m.reacted {
		return
	}

	m.reacted = true
	m.p.addReactionsOf(func(x Reaction) bool { return x.Collection == collection.Commands })
}

// releasedLast returns the collections that are released after all others, in their order. Accounts go when nothing
// refers to them any more. A directory may contain their homes and files of packages, and all these may be on a mount.
func releasedLast() []string {
	return []string{model.TypeUsers, model.TypeDirectories, collectionMounts, model.TypeGroups, model.TypeServices}
}

// finish releases the remaining resources. Services that keep running are restarted if files have changed.
func (m *removal) finish() {
	m.handOver(true)
	for _, ref := range m.later {
		t := m.task(ref)
		if ref.Type == model.TypeServices {
			t.Restart = slices.Clone(m.files)
		}

		m.p.add(t)
	}
}

// handOver applies shared resources as the remaining applications describe them: either the services, or all others.
func (m *removal) handOver(services bool) {
	p := m.p
	defer func(ctx *model.ContextRow, app *model.ApplicationRow) {
		p.setContext(ctx)
		p.app = app // it may be the last expansion
	}(p.ctx, p.app)
	for i, d := range m.others {
		written := m.written[d.ctx.ID]
		if (d.Ref().Type == model.TypeServices) != services || (!m.shared[i] && (!services || len(written) == 0)) {
			continue
		}

		if p.ctx != d.ctx {
			p.setContext(d.ctx)
		}

		p.files = nil
		if services && m.shared[i] {
			p.files = m.files
		} else if services {
			p.files = written
		}

		num := len(p.draft.Tasks)
		p.apply(d.Resource)
		if num == len(p.draft.Tasks) {
			continue
		}

		if m.shared[i] {
			p.draft.Tasks[num].Description = "Keep " + noun(d.Ref()) + " as application " + p.app.Name + " describes it"
		}

		if RestartsServices(d.Resource) {
			m.files = append(m.files, num)
			m.written[d.ctx.ID] = append(written, num)
		}
	}
}

func (m *removal) task(ref model.ResourceRef) model.Task {
	title := "Remove or restore "
	if m.reasons[ref] == purged {
		title = "Purge "
	}

	t := m.p.task(ref, VerbRelease, title+noun(ref))
	t.Monitor = new(bool)
	t.Purge = m.reasons[ref] == purged
	t.Dropped = m.reasons[ref] == edited
	t.Risky = m.risky[ref]
	m.p.notify(&t, ref)
	return t
}

// forget plans to stop watching a resource that is now declared under another spelling.
func (p *planner) forget(ref model.ResourceRef) {
	t := p.task(ref, verbForget, "Stop watching "+noun(ref))
	t.Monitor = new(bool)
	p.add(t)
}

// beginEdit begins the removal of earlier resources and leftovers, as far as the application no longer declares them.
func (p *planner) beginEdit(was []model.Resource, o *owed) *removal {
	return p.beginRemoval(p.dropped(o.withLeftovers(was)), edited)
}

// finishEdit is finish, and then moves the releases to their places. Handlers are added afterwards.
func (m *removal) finishEdit() {
	m.finish()
	if len(m.risky) == 0 { // nothing is released
		return
	}

	p := m.p
	p.draft.Tasks, p.draft.Contents = placeReleases(p.draft.Tasks, p.draft.Contents)
	p.files = nil
	for i := range p.draft.Tasks {
		p.done[doneKey(&p.draft.Tasks[i])] = i
	}
}

// dropped returns those of earlier resources that the application no longer declares.
func (p *planner) dropped(was []model.Resource) (out []model.Resource) {
	if len(was) == 0 {
		return nil
	}

	spelling := map[resourceKey]string{}
	for _, r := range p.app.Document.Resources() {
		spelling[sharedKey(r.Ref().Type, r.Ref().Key)] = r.Ref().Key
	}

	for _, r := range was {
		if is, ok := spelling[sharedKey(r.Ref().Type, r.Ref().Key)]; !ok {
			out = append(out, r)
		} else if is != r.Ref().Key {
			p.forget(r.Ref())
		}
	}

	return out
}

// noun names a resource with its kind: "file /etc/hosts".
func noun(ref model.ResourceRef) string { return collection.Noun(ref.Type) + " " + ref.Key }
