package plan

import (
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Reaction is one action of a handler that runs when a resource changes on the machine.
type Reaction struct {
	// Handles names the notification that makes the action due. The name is the same in every change, so a later change
	// can run an action that an earlier one missed.
	Handles string
	// Type, Resource and Action say what the agent does after a correction, which never starts a service.
	Type, Resource, Action string
	Risky                  *model.Risky
	// Builds is true for a command that code notifies, and that runs before the services.
	Builds bool

	handler *model.Handler
	do      model.Action
	target  model.Resource
}

// Reactions is what the handlers of an expanded application do when its resources change on a machine.
type Reactions struct {
	All []Reaction // in order, each once

	doc      *model.Application
	notifies map[string][]string // by address; a handler may be left without actions
	// replacesRestart has the addresses whose handlers take the place of the automatic restart.
	replacesRestart map[string]bool
	// needsCode has the notifications of the commands that a checkout, archive, virtualenv or tree notifies.
	needsCode map[string]bool
}

// ReactionsOf returns the actions that an application's handlers run when its resources change on the machine, and
// which resources trigger each action. The application's templates must already be expanded.
func ReactionsOf(doc *model.Application) Reactions {
	out := Reactions{
		doc:             doc,
		notifies:        map[string][]string{},
		replacesRestart: map[string]bool{},
		needsCode:       map[string]bool{},
	}

	for i := range doc.Handlers {
		if handler := &doc.Handlers[i]; handler.FollowsResources() {
			out.addHandler(handler)
		}
	}

	out.All = compactReactions(out.All)
	for i := range out.All {
		reaction := &out.All[i]
		reaction.Builds = out.needsCode[reaction.Handles] && !isPlacedAfterServices(reaction.target)
	}

	return out
}

func (x *Reactions) addHandler(handler *model.Handler) {
	followsCode := slices.ContainsFunc(handler.On, model.IsCodeAddress)
	var notifications []string
	for _, do := range handler.Do {
		reaction, ok := reactionOf(x.doc, handler, do)
		if !ok {
			continue
		}

		notifications = append(notifications, reaction.Handles)
		x.All = append(x.All, reaction)
		if followsCode && reaction.Action == actionRun {
			x.needsCode[reaction.Handles] = true
		}
	}

	// A trigger is either the address of a resource or the key of a setting. Only resources matter here.
	onlyExecutes := handler.OnlyExecutes()
	for _, trigger := range slicesx.Filter(handler.On, model.IsAddress) {
		x.notifies[trigger] = append(x.notifies[trigger], notifications...)
		if !onlyExecutes || !model.IsCodeAddress(trigger) {
			x.replacesRestart[trigger] = true
		}
	}
}

// compactReactions removes repeated actions in place. An action keeps its last position, so that it still follows
// everything that precedes it in any handler. If some occurrences are risky, the first of those is the one kept.
func compactReactions(all []Reaction) []Reaction {
	last := map[string]int{}
	for i, reaction := range all {
		if earlier, ok := last[reaction.Handles]; ok && all[earlier].Risky != nil {
			all[i] = all[earlier]
		}

		last[reaction.Handles] = i
	}

	unique := all[:0]
	for i, reaction := range all {
		if last[reaction.Handles] == i {
			unique = append(unique, reaction)
		}
	}

	return unique
}

// reactionOf converts an action of a handler to a Reaction. It returns false if the target does not exist, such as a
// file of a tree that was not uploaded.
func reactionOf(doc *model.Application, h *model.Handler, do model.Action) (Reaction, bool) {
	x := Reaction{Handles: do.Action + " " + do.Resource + " of " + doc.Name, Action: "run", handler: h, do: do}
	var target model.Resource
	switch kind, name, _ := do.Target(); {
	case kind == "service" && doc.Service(name) != nil: // applications share a service
		target = doc.Service(name)
		x.Type = model.TypeServices
		x.Action = ifRunning + do.Action
		x.Handles = do.Action + " " + do.Resource
	case kind == "resource" && doc.Entry(name) != nil:
		target = doc.Entry(name)
		x.Type = resourcetype.Commands
	case kind == "file" && doc.File(name) != nil:
		target = doc.File(name)
		x.Type = typeExecutables
	default:
		return x, false
	}

	x.target = target
	x.Resource = target.Ref().Key
	x.Risky = inheritRisky(h.Risky, RiskyOf(doc, target))
	return x, true
}

// lookup returns the notifications of a resource, and whether a handler replaces its automatic restart.
func (x Reactions) lookup(ref model.ResourceRef) (keys []string, replacesRestart bool) {
	if len(x.notifies) == 0 {
		return nil, false
	}

	for _, address := range x.doc.Addresses(ref) {
		keys = append(keys, x.notifies[address]...)
		replacesRestart = replacesRestart || x.replacesRestart[address]
	}

	return model.Union(keys), replacesRestart
}

// Notified returns the notifications that become due when a resource changes.
func (x Reactions) Notified(ref model.ResourceRef) []string {
	keys, _ := x.lookup(ref)
	return keys
}

// Restarts reports whether a change of a resource automatically restarts the application's services. It does not if a
// handler names the resource, unless that handler only builds code, or the resource sets "restart" explicitly.
func (x Reactions) Restarts(r model.Resource) bool {
	if e, ok := r.(*model.Entry); len(x.notifies) == 0 || (ok && e.Restart != nil) {
		return RestartsServices(r)
	}

	_, isReplaced := x.lookup(r.Ref())
	return !isReplaced && RestartsServices(r)
}

// reacting is an application on the planner's host with its reactions.
type reacting struct {
	Reactions
	installation *model.InstallationRow
	app          *model.ApplicationRow
	// reapplied has the resources that a user asked for. Their drift may be an action that failed after a correction.
	reapplied map[resourceKey]bool
}

// reactions returns the reactions of the current application, and registers the application for addReactions.
func (p *planner) reactions() reacting {
	if p.app == nil || p.app.Document.Behavior.HandlersRestart { // a host may have no application
		return reacting{}
	}

	at := slices.IndexFunc(p.reacting, func(x reacting) bool { return x.installation.ID == p.installation.ID })
	if at < 0 {
		at = len(p.reacting)
		p.reacting = append(p.reacting, reacting{ReactionsOf(&p.app.Document), p.installation, p.app, map[resourceKey]bool{}})
	}

	return p.reacting[at]
}

// notify adds the notifications of a resource of the current application to its task.
func (p *planner) notify(t *model.Task, ref model.ResourceRef) {
	if keys := p.reactions().Notified(ref); len(keys) > 0 {
		t.Notifies = slices.Compact(slices.Sorted(slices.Values(append(keys, t.Notifies...))))
	}
}

// formerNotifications returns what a dropped resource used to notify, if the application still has those actions. The
// edit that dropped the resource also had to remove it from the handlers.
func (p *planner) formerNotifications(dropped model.Resource) (keys []string) {
	former := p.former.Notified(dropped.Ref())
	if left, ok := dropped.(leftover); ok {
		former = left.notifies
	}

	for _, reaction := range p.reactions().All {
		// The name of a notification can end with the application's, which may have changed since.
		action := reaction.do.Action + " " + reaction.do.Resource
		isSame := func(key string) bool { return key == action || strings.HasPrefix(key, action+" of ") }
		if slices.ContainsFunc(former, isSame) {
			keys = model.Union(keys, []string{reaction.Handles})
		}
	}

	return keys
}

// notifiesService reports whether some notifications restart or reload a service.
func notifiesService(notifications []string, name string) bool {
	return slices.ContainsFunc(notifications, func(key string) bool { return strings.HasSuffix(key, " service://"+name) })
}

// mayNeedStart reports whether a service must be applied although its declaration is unchanged. A restart or reload
// starts a service that is down. A handler's command takes their place, but may not do so.
func (p *planner) mayNeedStart(s *model.Service) bool {
	if runs := ServiceOn(p.installation, s).Runs(); runs == nil || !*runs {
		return false
	}

	return slices.ContainsFunc(p.draft.Tasks, func(task model.Task) bool {
		runsCommand := slices.ContainsFunc(task.Notifies, func(key string) bool { return strings.HasPrefix(key, "execute ") })
		return runsCommand && !notifiesService(task.Notifies, s.Name)
	})
}

// reapply is like apply, for a resource that a user has explicitly asked to apply again.
func (p *planner) reapply(r model.Resource) {
	p.apply(r)
	if x := p.reactions(); x.reapplied != nil {
		x.reapplied[resourceKey{r.Ref().Type, r.Ref().Key}] = true
	}
}

// addReactions adds the actions that the draft's tasks may make due, or that a failed change has left due, for all
// applications in the draft. The agent runs only the ones that really are due.
func (p *planner) addReactions() {
	p.reactions()
	installation := p.installation
	app := p.app
	for _, x := range p.reacting {
		p.installation = x.installation
		p.app = x.app
		p.addRestarts()
		p.addReactionsOf(func(Reaction) bool { return true })
		p.advanceBuilds()
		p.advanceActions()
	}

	p.installation = installation
	p.app = app
}

// addRestarts adds a conditional restart for each service of the current application after a user has reapplied some of
// its files. The agent restarts a service only if it is running and one of the files changed, as it does when it
// corrects drift. A service that is itself reapplied is skipped, because its own task restarts it.
func (p *planner) addRestarts() {
	own := p.reactions()
	if len(own.reapplied) == 0 {
		return
	}

	var files []int
	for _, r := range own.doc.Resources() {
		if ref := r.Ref(); own.reapplied[resourceKey{ref.Type, ref.Key}] && own.Restarts(r) {
			files = append(files, p.done[doneKey(&model.Task{Type: ref.Type, Resource: ref.Key, Verb: VerbApply})])
		}
	}

	for i := range own.doc.Services {
		service := ServiceOn(p.installation, &own.doc.Services[i])
		isReapplied := own.reapplied[resourceKey{model.TypeServices, service.Ref().Key}]
		if len(files) == 0 || isReapplied || !p.followsFiles(&own.doc.Services[i]) {
			continue
		}

		// The agent runs an IfNotified task only if a task that changed something lists its Handles in Notifies.
		task := p.serviceAction(service, "restart")
		task.Action = ifRunning + "restart"
		task.Handles = "restart service://" + service.Name
		task.IfNotified = true
		task.Description += ", if it runs and a file has changed"
		for _, n := range files {
			file := &p.draft.Tasks[n]
			file.Notifies = slices.Compact(slices.Sorted(slices.Values(append(file.Notifies, task.Handles))))
		}

		p.act(task)
	}
}

// addReactionsOf adds tasks for the current application's reactions, which are the actions that its handlers run when a
// resource changes. It adds the ones for which wanted returns true and that may be due: because a task in the draft
// notifies them, a failed change left them due, or their target is being reapplied. Only the machine knows whether a
// resource really changes, so the tasks are conditional. An empty draft gets them only if it finishes failed work.
func (p *planner) addReactionsOf(wanted func(Reaction) bool) {
	own := p.reactions()
	if len(own.All) == 0 || (len(p.draft.Tasks) == 0 && p.finishing == nil && !p.isLeaving) {
		return
	}

	due := p.overdueNotifications()
	maps.Copy(due, notificationsOf(p.draft.Tasks))
	triggers := p.notifyingAddresses()

	for _, reaction := range own.All {
		// An action that runs a file counts as reapplied if that file is.
		subject := resourceKey{reaction.Type, reaction.Resource}
		if reaction.Type == typeExecutables {
			subject.resourceType = model.TypeFiles
		}

		if wanted(reaction) && (due[reaction.Handles] || own.reapplied[subject]) {
			p.action(reaction.handler, reaction.do, func(t *model.Task) {
				t.Handles = reaction.Handles
				t.Triggers = triggers[reaction.Handles]
				t.IfNotified = true
				t.Description += ", if a resource that notifies it has changed"
			})
		}
	}
}

// notifyingAddresses returns, by notification, the sorted addresses under which the current application's handlers
// follow the resources in the draft. It includes the due triggers, because an action that runs handles those too.
func (p *planner) notifyingAddresses() map[string][]string {
	own := p.reactions()
	triggers := slicesx.Map(p.dueTriggers(), func(due model.DueTrigger) string { return due.Name })
	for i := range p.draft.Tasks {
		if task := &p.draft.Tasks[i]; task.AppID == p.app.ID && len(task.Notifies) > 0 {
			ref := model.ResourceRef{Type: task.Origin.Type, Name: task.Origin.Name}
			triggers = append(triggers, own.doc.Addresses(ref)...)
		}
	}

	addresses := map[string][]string{}
	for _, address := range triggers {
		for _, notification := range own.notifies[address] {
			if len(addresses[notification]) < maxTriggers {
				addresses[notification] = model.Union(addresses[notification], []string{address})
			}
		}
	}

	return addresses
}

// overdueNotifications returns the notifications whose actions have failed or were skipped. An application that leaves
// handles only what its uninstallation has notified.
func (p *planner) overdueNotifications() map[string]bool {
	due := map[string]bool{}
	if !state.Any[model.Change](p.r, model.FailedChangesOf(p.host.ID)) {
		return due
	}

	for _, f := range HostFailures(p.r, p.host.ID) {
		if f.isRemoval || f.isTeardown || !p.isLeaving {
			due[f.handles] = true
		}
	}

	return due
}
