package plan

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// Scope determines what a request changes on hosts, by comparing the states before and after it. Small requests,
// deferred plans and dry runs all use it.
type Scope struct {
	Write         *model.DeferredPlan
	before, after state.Reader
	places        []place // the written settings, and those that link to them
}

// place is a setting key of an owner.
type place struct {
	owner model.Owner
	key   string
}

// NewScope compares two states. To determine only which hosts a write may affect, both may be the current state.
func NewScope(before, after state.Reader, write *model.DeferredPlan) *Scope {
	s := &Scope{Write: write, before: before, after: after}
	if write.Kind == model.DeferredSettings {
		s.places = placesOf(write.Owner, write.Keys, before, after)
	}

	for _, written := range write.Settings {
		s.places = append(s.places, placesOf(written.Owner, written.Keys, before, after)...)
	}

	return s
}

// DeferredScope returns the Scope of a deferred plan. The earlier state is reconstructed by applying the plan's undo to
// base. after is either base or the transaction that created the plan.
func DeferredScope(base *state.View, after state.Reader, p *model.DeferredPlan) (*Scope, error) {
	if p.Kind == model.DeferredRole { // it has no undo
		return NewScope(base, after, p), nil
	}

	undo := p.Undo
	if p.Content != "" {
		undo, _ = state.Content(after, p.OrgID, p.Content)
	}

	before, err := state.ViewWithUndo(base, undo)
	if err != nil {
		return nil, err
	}

	return NewScope(before, after, p), nil
}

// placesOf returns the specified settings of an owner, followed by every setting that may link to one of them, directly
// or indirectly, in any of the states. Links are matched by their target key alone, so the result can include links
// that lead to another owner.
func placesOf(owner model.Owner, keys []string, states ...state.Reader) []place {
	var out []place
	for _, k := range keys {
		out = append(out, place{owner, k})
	}

	links := map[string][]place{} // by target key
	for _, r := range states {
		for _, link := range state.List[model.SettingRow](r, model.LinksOf(owner.OrgID)) {
			if t, err := model.ParseLink(link.Link); err == nil {
				links[t.Key] = append(links[t.Key], place{link.Owner, link.Name})
			}
		}
	}

	if len(links) == 0 {
		return out
	}

	// out grows during the loop, so that links to links are found too.
	seen := map[place]bool{}
	for i := 0; i < len(out); i++ {
		seen[out[i]] = true
		for _, next := range links[out[i].key] {
			if !seen[next] {
				seen[next] = true
				out = append(out, next)
			}
		}
	}

	return out
}

// OwnerIDs returns the ids of the owners of the written settings, of those that link to them, and of the hosts that a
// role lists.
func (s *Scope) OwnerIDs() map[string]bool {
	ids := map[string]bool{}
	for _, p := range s.places {
		ids[p.owner.ID] = true
	}

	for _, id := range s.Write.HostIDs {
		ids[id] = true
	}

	return ids
}

// eachAffectedApp calls f for each owner of a place, with each application that may use one of its keys.
func (s *Scope) eachAffectedApp(f func(o model.Owner, app *model.ApplicationRow)) {
	if len(s.places) == 0 {
		return
	}

	keys := map[model.Owner][]string{}
	var owners []model.Owner
	for _, p := range s.places {
		if keys[p.owner] == nil {
			owners = append(owners, p.owner)
		}

		keys[p.owner] = append(keys[p.owner], p.key)
	}

	apps := state.List[model.ApplicationRow](s.after, model.ObjectsOf(s.Write.OrgID))
	for _, o := range owners {
		for _, app := range apps {
			if slices.ContainsFunc(keys[o], func(key string) bool { return s.mayUse(app, key) }) {
				f(o, app)
			}
		}
	}
}

// mayUse reports whether a key may matter to an application: to its templates, or to handlers that the write runs.
func (s *Scope) mayUse(app *model.ApplicationRow, key string) bool {
	return slices.Contains(s.Write.Readers, app.ID) || (!s.Write.Unsent && hasHandler(app, key))
}

// Size returns an upper bound for the number of contexts that the write affects, without reading hosts.
func (s *Scope) Size() (n int) {
	for _, id := range s.Write.Edited() {
		n += len(state.Keys[model.ContextRow](s.after, model.ContextsOfApplication(id)))
	}

	s.eachAffectedApp(func(o model.Owner, app *model.ApplicationRow) {
		hosts, bounded := hostsBelow(s.after, o)
		old, _ := hostsBelow(s.before, o)
		below := max(len(hosts), len(old))
		if !bounded || below > 1 {
			has := len(state.Keys[model.ContextRow](s.after, model.ContextsOfApplication(app.ID)))
			if !bounded || has < below {
				below = has
			}
		}

		n += below
	})

	return n
}

// hostsBelow returns the IDs of the hosts that an owner's settings may affect. It returns false for an organization,
// whose settings affect all hosts. For a context it returns the context's own ID, which is only good for counting.
func hostsBelow(r state.Reader, o model.Owner) ([]string, bool) {
	switch o.Level {
	case model.LevelOrganization:
		return nil, false
	case model.LevelEnvironment:
		return state.Keys[model.HostRow](r, model.ObjectsOf(o.ID)), true
	case model.LevelHostgroup:
		if g, ok := state.Get[model.HostgroupRow](r, o.ID); ok {
			return g.Hosts, true
		}

		return nil, true
	case model.LevelRole:
		return state.Keys[model.MembershipRow](r, model.MembersOf(o.ID)), true
	}

	return []string{o.ID}, true
}

// Contexts returns the contexts that the write may affect, by host and order of installation.
func (s *Scope) Contexts() []*model.ContextRow {
	var out []*model.ContextRow
	for _, id := range s.Write.Edited() {
		out = append(out, state.List[model.ContextRow](s.after, model.ContextsOfApplication(id))...)
	}

	s.eachAffectedApp(func(o model.Owner, app *model.ApplicationRow) {
		for _, ctx := range s.contextsFor(o, app.ID) {
			if s.within(o, ctx) {
				out = append(out, ctx)
			}
		}
	})

	return slices.CompactFunc(sortContexts(out), func(a, b *model.ContextRow) bool { return a.ID == b.ID })
}

// sortContexts returns the contexts sorted by host and order of installation.
func sortContexts(cs []*model.ContextRow) []*model.ContextRow {
	return slices.SortedFunc(slices.Values(cs), func(a, b *model.ContextRow) int {
		return cmp.Or(cmp.Compare(a.HostID, b.HostID), cmp.Compare(a.Position, b.Position), cmp.Compare(a.ID, b.ID))
	})
}

// contextsFor returns candidates for the installations of an application that inherit settings from o. The caller must
// still filter them with Scope.within. It goes through either the owner's hosts or the application's installations,
// whichever are fewer, so that changing a small environment does not read a large organization.
func (s *Scope) contextsFor(o model.Owner, appID string) (out []*model.ContextRow) {
	hosts := []string{o.ID}
	switch o.Level {
	case model.LevelHost:
	case model.LevelContext:
		if installed, ok := state.Get[model.ContextRow](s.after, o.ID); ok && installed.AppID == appID {
			out = append(out, installed)
		}

		return out
	case model.LevelOrganization, model.LevelEnvironment, model.LevelHostgroup, model.LevelRole:
		// bounded is false for an organization, whose hosts are not listed. A host may have joined or left the owner,
		// so take both states.
		cur, bounded := hostsBelow(s.after, o)
		old, _ := hostsBelow(s.before, o)
		hosts = slices.Compact(slices.Sorted(slices.Values(slices.Concat(old, cur))))
		if all := model.ContextsOfApplication(appID); !bounded ||
			len(hosts) >= len(state.Keys[model.ContextRow](s.after, all)) {
			return state.List[model.ContextRow](s.after, all)
		}
	default:
		return nil
	}

	for _, id := range hosts {
		if installed, ok := state.Find[model.ContextRow](s.after, model.ContextOf(id, appID)); ok {
			out = append(out, installed)
		}
	}

	return out
}

// within reports whether a context is within an owner, before or after the write.
func (s *Scope) within(o model.Owner, ctx *model.ContextRow) bool {
	in := func(r state.Reader) bool {
		switch o.Level {
		case model.LevelOrganization:
			return ctx.OrgID == o.ID
		case model.LevelEnvironment:
			h, ok := state.Get[model.HostRow](r, ctx.HostID)
			return ok && h.EnvID() == o.ID
		case model.LevelHost:
			return ctx.HostID == o.ID
		case model.LevelHostgroup:
			g, ok := state.Get[model.HostgroupRow](r, o.ID)
			return ok && slices.Contains(g.Hosts, ctx.HostID)
		case model.LevelRole:
			return slices.Contains(lookup.Membership(r, ctx.HostID).Roles, o.ID)
		}

		return ctx.ID == o.ID
	}

	return in(s.after) || in(s.before)
}

// manyKeys is the number of changed settings up to which they are read one by one. That keeps the transaction from
// conflicting with requests that change other settings.
const manyKeys = 8

// keys returns the sorted keys that the request may change for an application on a host, and that the application may
// use. If onlyChanged is true, it returns only the keys whose effective value really changes, or that the request
// forces. A value that is overridden closer to the host does not change.
func (s *Scope) keys(installed *model.ContextRow, onlyChanged bool) []string {
	app, ok := state.Get[model.ApplicationRow](s.after, installed.AppID)
	if !ok {
		return nil
	}

	// For many keys, read all of each owner's settings up front. For a few, single reads cause fewer transaction
	// conflicts.
	var old, cur Chain
	owner := lookup.OwnerOf(installed)
	if onlyChanged && len(s.places) > manyKeys {
		old = listedChain(s.before, owner)
		cur = listedChain(s.after, owner)
	} else if onlyChanged {
		old = ChainOf(s.before, owner)
		cur = ChainOf(s.after, owner)
	}

	var keys []string
	for _, written := range s.places {
		if slices.Contains(keys, written.key) || !s.mayUse(app, written.key) || !s.within(written.owner, installed) {
			continue
		}

		forced := s.Write.Force && written.owner == s.Write.Owner && slices.Contains(s.Write.Keys, written.key)
		if !onlyChanged || forced || valueAt(s.before, old, written.key) != valueAt(s.after, cur, written.key) {
			keys = append(keys, written.key)
		}
	}

	slices.Sort(keys)
	return keys
}

// valueAt returns the effective value as JSON, or "".
func valueAt(r state.Reader, c Chain, key string) string {
	e, _ := resolveKey(r, c, key, nil)
	if e.Listed && string(e.Value) == "[]" { // must differ from a [] that a user set, which may release resources
		return "[ ]"
	}

	return string(e.Value)
}

// Affects reports whether the request may cause changes on a host, without planning them. It is false for a host
// without a machine. If differ is true, a setting only counts if its effective value changes.
func (s *Scope) Affects(hostID string, differ bool) bool {
	return !s.Write.Unsent && s.Concerns(hostID, differ)
}

// Concerns is like Affects, but can also be true for a request that saves values without sending them.
func (s *Scope) Concerns(hostID string, differ bool) bool {
	if i, ok := state.Get[model.InstanceRow](s.after, hostID); !ok || i.Provisioning {
		return false
	}

	if _, listed := slices.BinarySearch(s.Write.HostIDs, hostID); listed || s.Write.ManyHosts {
		return true
	}

	return slices.ContainsFunc(state.List[model.ContextRow](s.after, model.ContextsOf(hostID)),
		func(ctx *model.ContextRow) bool {
			return slices.Contains(s.Write.Edited(), ctx.AppID) || len(s.keys(ctx, differ)) > 0
		})
}

// Draft plans the effect of the request on one application of a host. The draft has no tasks if nothing changes, or if
// the request only saves values without sending them.
//
// The new state is read from r, which may include later requests. Installations and machines that are newer than the
// request are skipped, because they received the current state when they were created.
func (s *Scope) Draft(r state.Reader, installed *model.ContextRow) Draft {
	_, wasInstalled := state.Get[model.ContextRow](s.before, installed.ID)
	if _, hadMachine := state.Get[model.InstanceRow](s.before, installed.HostID); !wasInstalled || !hadMachine {
		return Draft{}
	}

	// Nothing is sent. Compare asks the caller to check whether the machine is now behind. If the values break the
	// application's templates, its last working expansion has to be stored.
	if s.Write.Unsent {
		draft := Draft{Compare: len(s.keys(installed, false)) > 0}
		if draft.Compare && expansionError(r, installed.HostID, installed.AppID) != nil {
			draft.Carryover = keptExpansion(newPlanner(s.before, installed), newPlanner(r, installed))
		}

		return draft
	}

	// The application itself is unchanged, so only settings can matter.
	if !slices.Contains(s.Write.Edited(), installed.AppID) {
		return s.settingsDraft(r, installed)
	}

	old := newPlanner(s.before, installed)
	cur := newPlanner(r, installed)
	if old == nil || cur == nil {
		return Draft{}
	}

	keys := slices.Compact(slices.Sorted(slices.Values(append(changedDefaults(old, cur), s.keys(installed, true)...))))
	draft := edit{
		before:      old,
		after:       cur,
		description: "Apply application " + cur.app.Name,
		keys:        keys,
		all:         s.Write.Force,
	}.draft()

	// An application with templated fields (format 2) keeps using a machine's earlier facts, such as its OS version, if
	// the new ones would remove a resource. The edit may have removed that obstacle, so ask the caller to compare again.
	draft.Compare = old.app.Document.Format == model.Format2 && cur.holdsFacts()
	return draft
}

// difference adds to the planner's draft what is needed to get from the full plan before to the full plan after, and
// returns the draft. oldDoc is the application's previous document, and work is what its earlier changes left
// unfinished.
//
// The draft gets the tasks that differ or are unfinished, the services that must restart because of them, and the
// release (removal or restoration) of resources that are no longer declared.
func (p *planner) difference(oldDoc *model.Application, work *backlog, before, after Draft) Draft {
	previous := map[string]*model.Task{}
	for i := range before.Tasks {
		previous[doneKey(&before.Tasks[i])] = &before.Tasks[i]
	}

	out := &p.draft
	out.Description = after.Description
	out.Secrets = after.Secrets
	removal := p.beginEdit(oldDoc.Resources(), work)
	renumbered := map[int]int{} // number in out, by number in after
	for i, task := range after.Tasks {
		key := doneKey(&task)
		unfinished := work.includes(&task)
		same := isSameTask(previous[key], &task, before.templates[key], after.templates[key])

		// A service restarts only for tasks that made it into the draft, and for released files.
		task.Restart = keepRenumbered(task.Restart, renumbered)
		if task.Collection == model.TypeServices && mayRun(ServiceOn(p.ctx, p.app.Document.Service(task.Origin.Name))) {
			task.Restart = append(task.Restart, removal.files...)
		}

		// An unchanged resource is still applied if the draft rewrites a file that it reads.
		if same && !unfinished && len(task.Restart) == 0 && !p.writesInput(&task) {
			continue
		}

		renumbered[i] = p.add(task)
		if content, ok := after.Contents[i]; ok {
			out.Contents[renumbered[i]] = content
		}
	}

	removal.finishEdit()
	if len(out.Tasks) > 0 {
		out.templates = after.templates
		out.Keys = editedResources(out.Tasks, previous)
		out.Warnings = p.conflicts()
	}

	return p.draft
}

// isSameTask reports whether an edit leaves a task unchanged. old is nil for a new resource. The templates identify
// what each task was rendered from, and are empty if nothing was uploaded.
func isSameTask(old, t *model.Task, oldTemplate, template string) bool {
	if old == nil || !bytes.Equal(old.Want, t.Want) || !sameContent(old, t) || old.Fail != t.Fail {
		return false
	}

	// With secrets, any edit of the template is a change. Whether it renders the same would tell its author something
	// about them.
	if t.Secret || old.Secret {
		return oldTemplate == template
	}

	return (oldTemplate == "") == (template == "")
}

// keepRenumbered returns the new numbers of the tasks in nums that have one. It does not modify nums.
func keepRenumbered(nums []int, renumbered map[int]int) []int {
	nums = slices.DeleteFunc(slices.Clone(nums), func(num int) bool {
		_, ok := renumbered[num]
		return !ok
	})

	for i, num := range nums {
		nums[i] = renumbered[num]
	}

	return nums
}
