package plan

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// uninstall plans to remove the current application from the host. If its installation has succeeded, its _uninstall
// handlers run first. Its resources are then released: the agent restores what it found before it managed them, or with
// Purge removes them even if they existed before. A resource that another application also declares is applied
// according to that application instead.
func (p *planner) uninstall(how model.Removal) Draft {
	p.isLeaving = true
	p.draft.Description = "Uninstall application " + p.app.Name
	if how.Purge {
		p.draft.Description = "Uninstall and purge application " + p.app.Name
	}

	wasInstalled := !isInstallationDue(p.r, p.host.ID, p.app.ID) || p.hasFailedToUninstall()
	if !how.SkipHandlers && wasInstalled {
		p.addUninstallHandlers(how.Started)
	}

	why := uninstalled
	if how.Purge {
		why = purged
	}

	// Also release what earlier, unfinished changes have left on the machine.
	resources := p.findBacklog(&p.app.Document, true).withLeftovers(p.app.Document.Resources())
	if how.Started {
		resources = p.withoutReleased(resources)
	}

	p.beginRemoval(resources, why).finish()
	if how.Started {
		p.dropReleasedCommands()
	}

	// The application's health checks test what is being removed, so they would fail.
	p.dropChecks()
	return p.draft
}

// fallBackTo makes a planner whose application cannot be expanded use the resources of an earlier manifest, which may
// be nil.
func (p *planner) fallBackTo(rec *recording) {
	if rec == nil {
		return
	}

	p.recording = rec
	p.unexpanded = rec.app
	p.app, _ = rec.expansion(p.r) // after an error, it declares nothing
}

// dropWithheldUpdates removes the tasks that cannot be rendered if a secret no longer reaches the host. That must not
// keep an application from being removed, and the machine still has their earlier result.
func (p *planner) dropWithheldUpdates() {
	if p.data == nil || len(p.data.withheld) == 0 {
		return
	}

	planned := p.draft
	p.draft = Draft{Description: planned.Description}
	p.draft.append(planned, func(task *model.Task) bool { return task.Verb != VerbApply || task.Fail == "" })
	p.files = nil
}

// sharedKey returns a key that is the same for all spellings of a resource, such as nginx and nginx.service.
func sharedKey(resourceType, id string) resourceKey {
	if resourceType == model.TypeServices {
		id = strings.TrimSuffix(id, ".service")
	}

	return resourceKey{resourceType, id}
}

// declaration is a resource of an application on a host.
type declaration struct {
	installation *model.InstallationRow
	model.Resource
}

// declarations returns the resources of a host's applications in the order in which they are applied, and a map from
// each resource to its index. The installation with the ID exceptInstallation is skipped. If several applications
// declare a resource, the first takes precedence, as in Reapply. For a service, it is the first that gives it a state.
func declarations(r revision.View, hostID, exceptInstallation string) (all []declaration, at map[resourceKey]int) {
	at = map[resourceKey]int{}
	for _, installation := range InstallationsByPosition(r, hostID) {
		if installation.ID == exceptInstallation {
			continue
		}

		a, _ := Expansion(r, installation) // see resourcesOfFailedApps
		if a == nil {
			continue
		}

		for _, res := range inOrder(&a.Document) {
			key := sharedKey(res.Ref().Type, res.Ref().Key)
			if i, ok := at[key]; !ok {
				at[key] = len(all)
				all = append(all, declaration{installation, res})
			} else if hasServiceState(installation, res) && !hasServiceState(all[i].installation, all[i].Resource) {
				all[i] = declaration{installation, res}
			}
		}
	}

	return all, at
}

// reason says why a resource is released.
type reason int

const (
	edited reason = iota // also used for leftovers
	uninstalled
	purged
)

// removal plans the release of resources that an application no longer declares. beginRemoval adds the first half of
// the tasks, and finish the second. An edit adds its own tasks in between.
type removal struct {
	p       *planner
	reasons map[model.ResourceRef]reason
	later   []model.ResourceRef // released by finish
	others  []declaration       // resources of the host's other applications
	shared  map[int]bool        // positions in others of the resources that those applications take over
	files   []int               // tasks that release files or hand them over
	written map[string][]int    // tasks that hand files over, by the installation that gets them
	risky   map[model.ResourceRef]*model.Risky
	// notifies has what each resource notified while it was declared.
	notifies map[model.ResourceRef][]string
	// handlersOnly has the services that restart only for the files that notify them.
	handlersOnly map[resourceKey]*model.Service
	reacted      bool // the draft has the actions that follow the releases, or gets them at its end
}

// beginRemoval plans the first half of releasing (removing or restoring) resources of the current application, which
// must be in the order of Application.Resources. It stops services, hands shared resources over to the other
// applications that declare them, and releases files, packages and the like in reverse order. Accounts and everything
// after them in releasedLast are left for removal.finish, because other resources may still use them.
func (p *planner) beginRemoval(resources []model.Resource, why reason) *removal {
	rm := &removal{
		p:       p,
		reasons: map[model.ResourceRef]reason{},
		shared:  map[int]bool{},
		written: map[string][]int{},
		risky:   map[model.ResourceRef]*model.Risky{},

		notifies:     map[model.ResourceRef][]string{},
		handlersOnly: map[resourceKey]*model.Service{},
	}

	if len(resources) == 0 {
		return rm
	}

	refs, restarts, afterServices := rm.classify(resources, why)

	// Resources that were applied after the services may need them running, so they go first.
	for len(refs) > 0 && afterServices[refs[0]] {
		p.add(rm.task(refs[0]))
		refs = refs[1:]
	}

	// Passing false hands over everything but services, which wait for finish.
	rm.stopServices(refs)
	rm.handOver(false)
	sortForRelease(refs)

	secondHalf := []string{model.TypeUsers, model.TypeGroups, model.TypeServices}

	// rm.react adds, at most once, the commands that the application's handlers run when these resources change. An edit
	// adds those itself at the end of the draft, so in that case mark them as done already.
	rm.reacted = why == edited
	for len(refs) > 0 && !slices.Contains(secondHalf, refs[0].Type) {
		// Run the handlers' commands while the packages that they may need are still installed.
		if refs[0].Type == model.TypePackages {
			rm.react()
		}

		num := p.add(rm.task(refs[0]))
		if restarts[refs[0]] {
			rm.files = append(rm.files, num)
		}

		refs = refs[1:]
	}

	rm.react()
	rm.later = refs
	return rm
}

// classify decides what happens to each resource that an application no longer declares. It returns the resources to
// release (remove or restore), in reverse order, and marks in m.shared the ones that another application takes over.
// Resources of an application whose templates cannot be expanded are left alone.
//
// restarts has the resources whose release restarts services, and afterServices has the resources that were applied
// after the services.
func (m *removal) classify(
	resources []model.Resource, why reason,
) (own []model.ResourceRef, restarts, afterServices map[model.ResourceRef]bool) {
	p := m.p
	var positions map[resourceKey]int
	m.others, positions = declarations(p.next, p.host.ID, p.installation.ID)
	restarts = map[model.ResourceRef]bool{}
	afterServices = map[model.ResourceRef]bool{}
	ofFailedApps := resourcesOfFailedApps(p.next, p.host.ID, p.installation.ID)
	for _, res := range slices.Backward(resources) {
		ref := res.Ref()
		if ofFailedApps[sharedKey(ref.Type, ref.Key)] {
			continue
		}

		if service, ok := res.(*model.Service); ok && !p.app.Document.FollowsFiles(service) {
			m.handlersOnly[sharedKey(ref.Type, ref.Key)] = service
		}

		restarts[ref] = p.reactions().Restarts(res)
		afterServices[ref] = placeOf(res) == model.AfterServices

		// After an edit, the application's handlers may reload a service in place of a restart. After an uninstallation they
		// are gone, so a service that stays on the machine has to be restarted by the default rule.
		if why != edited {
			restarts[ref] = RestartsServices(res)
		}

		// The reason (an edit, an uninstallation or a purge) decides how a resource is released. A leftover is a resource
		// that an earlier edit dropped but that is still on the machine. It gets no entry, which counts as an edit, so it is
		// not purged. If the application's templates fail (p.failed), it may well still be declared, so it is treated like
		// the rest.
		if _, isLeftover := res.(leftover); !isLeftover || p.failed != nil {
			m.reasons[ref] = why
		}

		i, shared := positions[sharedKey(ref.Type, ref.Key)]
		if !shared {
			own = append(own, ref)
			m.risky[ref] = p.riskyRelease(res)
			m.notifies[ref] = p.formerNotifications(res)
			continue
		}

		m.shared[i] = true
		p.draft.handovers = append(p.draft.handovers, handover{sharedKey(ref.Type, ref.Key), p.app.ID})

		// The other application spells it differently, such as nginx and nginx.service, so stop watching this spelling.
		if m.others[i].Ref().Key != ref.Key {
			p.forget(ref)
		}
	}

	return own, restarts, afterServices
}

// stopServices adds a task to stop each service among refs.
func (m *removal) stopServices(refs []model.ResourceRef) {
	for _, ref := range refs {
		if ref.Type != model.TypeServices {
			continue
		}

		t := m.task(ref)
		t.Action = actionStop
		t.Description = "Stop service " + ref.Key
		if !t.Purge {
			t.Description += " unless it ran before"
		}

		m.p.add(t)
	}
}

// sortForRelease moves the resource types of releasedLast to the end, and otherwise keeps the order.
func sortForRelease(refs []model.ResourceRef) {
	last := releasedLast()
	nested := []string{model.TypeDirectories, typeMounts}
	slices.SortStableFunc(refs, func(a, b model.ResourceRef) int {
		if slices.Contains(nested, a.Type) && slices.Contains(nested, b.Type) {
			// A path goes before its parent, and a mount before its directory.
			return cmp.Or(cmp.Compare(b.Key, a.Key), cmp.Compare(b.Type, a.Type))
		}

		return slices.Index(last, a.Type) - slices.Index(last, b.Type)
	})
}

// react adds, once, the commands that handlers run in response to the resources that an uninstallation has released so
// far. It is called before packages are released, because the commands may need them.
func (m *removal) react() {
	if m.reacted {
		return
	}

	m.reacted = true
	m.p.addReactionsOf(func(x Reaction) bool { return x.Type == resourcetype.Commands })
}

// releasedLast returns the resource types that are released after all others, in order. Accounts can only go when
// nothing refers to them. Directories may contain home directories and files of packages, and all of these may be on a
// mount.
func releasedLast() []string {
	return []string{model.TypeUsers, model.TypeDirectories, typeMounts, model.TypeGroups, model.TypeServices}
}

// finish releases the remaining resources. Services that keep running are restarted if files have changed.
func (m *removal) finish() {
	m.handOver(true)
	for _, ref := range m.later {
		t := m.task(ref)
		if ref.Type == model.TypeServices {
			t.Restart = m.restartCauses(ref)
		}

		m.p.add(t)
	}
}

// restartCauses returns the tasks for which a service that the application gives up is restarted.
func (m *removal) restartCauses(ref model.ResourceRef) (nums []int) {
	service := m.handlersOnly[sharedKey(ref.Type, ref.Key)]
	if service == nil {
		return slices.Clone(m.files)
	}

	for num := range m.p.draft.Tasks {
		task := &m.p.draft.Tasks[num]
		resource := model.ResourceRef{Type: task.Type, Key: task.Resource, Name: task.Origin.Name}

		// An edit has removed the service from the handlers too, so the earlier handlers count as well.
		notifications := slices.Concat(task.Notifies, m.p.former.Notified(resource))
		if notifiesService(notifications, service.Name) {
			nums = append(nums, num)
		}
	}

	return nums
}

// handOver applies shared resources according to the other applications that still declare them. It is called twice:
// with services false for everything but services, and later with services true. The second call also applies the
// unshared services of an application that took over files, so that they restart if those files changed.
func (m *removal) handOver(services bool) {
	p := m.p
	own := *p
	defer func() {
		// The application may be deleted, or come from a manifest, so setInstallation cannot return to it.
		own.draft = p.draft
		own.reacting = p.reacting
		own.files = nil
		*p = own
	}()

	p.r = p.next
	for i, d := range m.others {
		// An application that the same change installs applies all its resources itself.
		if isService := d.Ref().Type == model.TypeServices; isService != services || p.arriving[d.installation.ID] {
			continue
		}

		mayRestart := services && len(m.written[d.installation.ID]) > 0
		if m.shared[i] || mayRestart {
			m.applyOther(d, m.shared[i])
		}
	}
}

// applyOther switches the planner to another application and applies one of its resources, unless the draft already
// does. shared says whether that application takes the resource over from the one being removed.
func (m *removal) applyOther(other declaration, shared bool) {
	p := m.p
	p.draft.rendersOthers = true
	if p.installation != other.installation {
		p.setInstallation(other.installation)
	}

	// p.apply makes a service restart if one of the tasks in p.files changes something.
	service, isService := other.Resource.(*model.Service)
	p.files = nil
	if isService {
		p.files = m.written[other.installation.ID]
	}

	num := len(p.draft.Tasks)
	p.apply(other.Resource)

	// No task was added, because the draft already applies the resource.
	if num == len(p.draft.Tasks) {
		return
	}

	// A service that is taken over restarts for the files of the application that gives it up.
	if shared && isService && mayRun(ServiceOn(p.installation, service)) {
		task := &p.draft.Tasks[num]
		task.Restart = slices.Compact(slices.Sorted(slices.Values(append(m.restartCauses(other.Ref()), task.Restart...))))
	}

	if shared {
		p.draft.Tasks[num].Description = "Keep " + other.Ref().Label() + " as application " + p.app.Name + " declares it"
	}

	if RestartsServices(other.Resource) {
		m.files = append(m.files, num)
		m.written[other.installation.ID] = append(m.written[other.installation.ID], num)
	}
}

func (m *removal) task(ref model.ResourceRef) model.Task {
	title := "Remove or restore "
	if m.reasons[ref] == purged {
		title = "Purge "
	} else if ref.Type == resourcetype.Commands {
		title = "Remove "
	}

	t := m.p.task(ref, VerbRelease, title+ref.Label())
	t.Monitor = new(bool)
	t.Purge = m.reasons[ref] == purged
	t.Dropped = m.reasons[ref] == edited
	t.Risky = m.risky[ref]
	t.Notifies = m.notifies[ref]
	m.p.notify(&t, ref)
	m.p.omitBuilds(&t)
	return t
}

// forget plans to stop watching a resource that is now declared under another spelling.
func (p *planner) forget(ref model.ResourceRef) {
	t := p.task(ref, verbForget, "Stop watching "+ref.Label())
	t.Monitor = new(bool)
	p.add(t)
}

// beginEdit starts the removal of the resources in prev, and of the backlog's leftovers, that the application no longer
// declares.
func (p *planner) beginEdit(prev []model.Resource, o *backlog) *removal {
	return p.beginRemoval(p.dropped(o.withLeftovers(prev)), edited)
}

// finishEdit calls finish, and then reorders the draft with placeReleases. Handlers must be added afterwards.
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

// dropped returns the earlier resources that the application no longer declares. For a resource that is now spelled
// differently, it adds a task to stop watching the old spelling instead.
func (p *planner) dropped(prev []model.Resource) (out []model.Resource) {
	if len(prev) == 0 {
		return nil
	}

	spelling := map[resourceKey]string{}
	for _, r := range p.app.Document.Resources() {
		spelling[sharedKey(r.Ref().Type, r.Ref().Key)] = r.Ref().Key
	}

	for _, r := range prev {
		if cur, ok := spelling[sharedKey(r.Ref().Type, r.Ref().Key)]; !ok {
			out = append(out, r)
		} else if cur != r.Ref().Key {
			p.forget(r.Ref())
		}
	}

	return out
}
