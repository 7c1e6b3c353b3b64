package plan

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Scope is the part of the desired state in which two views may differ. It finds the hosts to plan without rendering
// anything, and then updates their targets. Only Hosts, Size and Concerns are safe for concurrent use.
type Scope struct {
	Delta *model.Delta

	orgID  string
	states []state.Reader   // every version of the state that a host has or had; the first is the latest
	places []revision.Place // the written settings, and the ones that link to them
}

// NewScope returns the scope of a delta. r is the state after it, and earlier has the rows as they were before.
func NewScope(r state.Reader, orgID string, delta *model.Delta, earlier ...*state.RowSet) *Scope {
	s := &Scope{Delta: delta, orgID: orgID, states: revision.Versions(r, orgID)}
	s.places = revision.Places(orgID, slices.Concat(delta.Settings, delta.ForcedKeys), s.states...)
	if len(earlier) > 0 {
		s.states = append(s.states, state.Overlay(s.states[0], nil, earlier...))
	}

	return s
}

// DeferredScope returns the scope of a deferred plan.
func DeferredScope(r state.Reader, p *model.DeferredPlan) *Scope {
	s := NewScope(r, p.OrgID, &p.Delta, state.MustRowSet(r, p.OrgID, p.Rows))
	for _, digest := range p.Ahead {
		s.states = append(s.states, state.Overlay(s.states[0], nil, state.MustRowSet(r, p.OrgID, digest)))
	}

	return s
}

// OwnerIDs returns the IDs of the owners of the written settings and of the settings that link to them, and the IDs of
// the hosts whose roles or installations may differ.
func (s *Scope) OwnerIDs() map[string]bool {
	ids := map[string]bool{}
	for _, p := range s.places {
		ids[p.Owner.ID] = true
	}

	for _, id := range s.Delta.HostIDs {
		ids[id] = true
	}

	return ids
}

// eachAffectedApp calls f for each owner of a place, with the ID of each application that may use one of its keys.
func (s *Scope) eachAffectedApp(f func(o model.Owner, appID string)) {
	if len(s.places) == 0 {
		return
	}

	keys := map[model.Owner][]string{}
	for _, p := range s.places {
		keys[p.Owner] = append(keys[p.Owner], p.Key)
	}

	var apps []*model.ApplicationRow
	for _, r := range s.states {
		apps = append(apps, state.List[model.ApplicationRow](r, model.ObjectsOf(s.orgID))...)
	}

	for owner, written := range keys {
		done := map[string]bool{}
		for _, app := range apps {
			if !done[app.ID] && slices.ContainsFunc(written, func(key string) bool { return s.mayUse(app, key) }) {
				done[app.ID] = true
				f(owner, app.ID)
			}
		}
	}
}

// mayUse reports whether a key may matter to an application: to its templates, or to its handlers. It relies on
// Delta.Readers, and so parses nothing.
func (s *Scope) mayUse(app *model.ApplicationRow, key string) bool {
	return slices.Contains(s.Delta.Readers, app.ID) || hasHandler(app, key)
}

// editedApps returns the IDs of the applications that differ, or that are to be applied again.
func (s *Scope) editedApps() []string { return slices.Concat(s.Delta.AppIDs, s.Delta.ForcedApps) }

// Size returns an upper bound for the number of installations that may change in the latest state, without reading
// hosts. It does not count hosts that join or leave roles.
func (s *Scope) Size() (n int) {
	latest := s.states[0]
	for _, id := range s.editedApps() {
		n += len(state.Keys[model.InstallationRow](latest, model.InstallationsOfApplication(id)))
	}

	s.eachAffectedApp(func(o model.Owner, appID string) {
		hosts, bounded := s.hostsBelow(o)
		below := len(hosts)
		if !bounded || below > 1 {
			has := len(state.Keys[model.InstallationRow](latest, model.InstallationsOfApplication(appID)))
			if !bounded || has < below {
				below = has
			}
		}

		n += below
	})

	return n
}

// hostsBelow is like the function hostsBelow, for all versions of the state.
func (s *Scope) hostsBelow(o model.Owner) (hosts []string, bounded bool) {
	for _, r := range s.states {
		var below []string
		below, bounded = hostsBelow(r, o)

		// The versions rarely differ, and sorting two copies of a large environment would dominate a request.
		if !slices.Equal(below, hosts) {
			hosts = model.Union(hosts, below)
		}
	}

	return hosts, bounded
}

// hostsBelow returns the IDs of the hosts that an owner's settings may affect. It returns false for an organization,
// whose settings affect all hosts. For an installation it returns the installation's own ID, which is only good for
// counting.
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

// Hosts returns the sorted IDs of the hosts that may be affected, except for hosts that only join or leave roles. It
// includes hosts without a machine.
func (s *Scope) Hosts() []string {
	hosts := slices.Clone(s.Delta.HostIDs)
	for _, r := range s.states {
		for _, id := range s.editedApps() {
			for _, installed := range state.List[model.InstallationRow](r, model.InstallationsOfApplication(id)) {
				hosts = append(hosts, installed.HostID)
			}
		}
	}

	s.eachAffectedApp(func(o model.Owner, appID string) {
		for _, r := range s.states {
			for _, installed := range s.installationsFor(r, o, appID) {
				if isWithin(o, installed, s.states...) {
					hosts = append(hosts, installed.HostID)
				}
			}
		}
	})

	return model.Union(hosts)
}

// sortInstallations returns the installations sorted by host and order of installation.
func sortInstallations(cs []*model.InstallationRow) []*model.InstallationRow {
	return slices.SortedFunc(slices.Values(cs), func(a, b *model.InstallationRow) int {
		return cmp.Or(cmp.Compare(a.HostID, b.HostID), cmp.Compare(a.Position, b.Position), cmp.Compare(a.ID, b.ID))
	})
}

// installationsFor returns candidates for the installations of an application that inherit settings from o. The caller
// must still filter them with isWithin. It goes through either the owner's hosts or the application's installations,
// whichever are fewer, so that changing a small environment does not read a large organization.
func (s *Scope) installationsFor(r state.Reader, o model.Owner, appID string) (out []*model.InstallationRow) {
	hosts := []string{o.ID}
	switch o.Level {
	case model.LevelHost:
	case model.LevelContext:
		if installed, ok := state.Get[model.InstallationRow](r, o.ID); ok && installed.AppID == appID {
			out = append(out, installed)
		}

		return out
	case model.LevelOrganization, model.LevelEnvironment, model.LevelHostgroup, model.LevelRole:
		// bounded is false for an organization, whose hosts are not listed.
		var bounded bool
		hosts, bounded = s.hostsBelow(o)
		all := model.InstallationsOfApplication(appID)
		if !bounded || len(hosts) >= len(state.Keys[model.InstallationRow](r, all)) {
			return state.List[model.InstallationRow](r, all)
		}
	default:
		return nil
	}

	for _, id := range hosts {
		if installed, ok := state.Find[model.InstallationRow](r, model.InstallationOf(id, appID)); ok {
			out = append(out, installed)
		}
	}

	return out
}

// isWithin reports whether an installation inherits the settings of an owner in any of the states.
func isWithin(o model.Owner, installation *model.InstallationRow, states ...state.Reader) bool {
	return slices.ContainsFunc(states, func(r state.Reader) bool {
		switch o.Level {
		case model.LevelOrganization:
			return installation.OrgID == o.ID
		case model.LevelEnvironment:
			h, ok := state.Get[model.HostRow](r, installation.HostID)
			return ok && h.EnvID() == o.ID
		case model.LevelHost:
			return installation.HostID == o.ID
		case model.LevelHostgroup:
			g, ok := state.Get[model.HostgroupRow](r, o.ID)
			return ok && slices.Contains(g.Hosts, installation.HostID)
		case model.LevelRole:
			return slices.Contains(lookup.Membership(r, installation.HostID).Roles, o.ID)
		}

		return installation.ID == o.ID
	})
}

// Concerns reports whether the scope may matter to a host, without comparing values or parsing templates. It is false
// for a host without a machine.
func (s *Scope) Concerns(hostID string) bool {
	if i, ok := state.Get[model.MachineRow](s.states[0], hostID); !ok || i.Provisioning {
		return false
	}

	if _, listed := slices.BinarySearch(s.Delta.HostIDs, hostID); listed || s.Delta.AllHosts {
		return true
	}

	return slices.ContainsFunc(s.states, func(r state.Reader) bool {
		return slices.ContainsFunc(state.List[model.InstallationRow](r, model.InstallationsOf(hostID)),
			func(installed *model.InstallationRow) bool { return s.concernsInstallation(r, installed) })
	})
}

func (s *Scope) concernsInstallation(r state.Reader, installed *model.InstallationRow) bool {
	if slices.Contains(s.editedApps(), installed.AppID) {
		return true
	}

	app, ok := state.Get[model.ApplicationRow](r, installed.AppID)
	return ok && slices.ContainsFunc(s.places, func(written revision.Place) bool {
		return s.mayUse(app, written.Key) && isWithin(written.Owner, installed, s.states...)
	})
}

// difference adds to the planner's draft what is needed to get from the full plan before to the full plan after.
// oldDoc is the application's previous document, and work is what its earlier changes left unfinished.
//
// The draft gets the tasks that differ, are forced or are unfinished, the services that must restart because of them,
// and the release (removal or restoration) of resources that are no longer declared.
func (p *planner) difference(
	oldDoc *model.Application, work *backlog, forced map[resourceKey]bool, before, after Draft,
) {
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
		isForced := task.Verb == VerbApply && forced[keyOfTask(&task)]
		same := !isForced && isSameTask(previous[key], &task, before.templates[key], after.templates[key])

		// A service restarts only for tasks that made it into the draft, and for released files.
		task.Restart = keepRenumbered(task.Restart, renumbered)
		if task.Type == model.TypeServices {
			service := p.app.Document.Service(task.Origin.Name)
			if p.followsFiles(service) {
				task.Restart = append(task.Restart, removal.files...)
			}

			unfinished = unfinished || p.mayNeedStart(service)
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
		p.addWarnings()
	}
}

// isSameTask reports whether an edit leaves a task unchanged. old is nil for a new resource. The templates identify
// what each task was rendered from, and are empty if nothing was uploaded.
func isSameTask(old, t *model.Task, oldTemplate, template string) bool {
	if old == nil || !bytes.Equal(old.Want, t.Want) || !sameContent(old, t) || old.Fail != t.Fail {
		return false
	}

	if old.Once != t.Once {
		return false
	}

	// With secrets, any edit of the template is a change. Whether it renders the same would tell its author something
	// about them. A user's literal password is a secret too. An edit of a template that still fails must report that,
	// because a secret may have been unshared since the template was last applied.
	if t.Secret || old.Secret || t.Fail != "" || t.Type == model.TypeUsers {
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
