package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/freemarker"
)

// Resource types and verbs of tasks, as in dispatch/wire.
const (
	typeExecutables = "executables"
	typeMounts      = "mounts"
	TypeAgent       = "agent" // of the task that upgrades the agent

	VerbApply   = "apply"
	verbAct     = "act"
	verbForget  = "forget"
	VerbRelease = "release"

	actionStop = "stop"
)

// Draft is a change before it is queued: its tasks, and the rendered contents of files by task.
type Draft struct {
	Description string
	Tasks       []model.Task
	Contents    map[int][]byte // by orderNum; none for a verbatim file, whose content is stored already

	Installs  []string        // IDs of the applications that it installs
	Removals  []model.Removal // the applications that it uninstalls
	Kind      model.ChangeKind
	Secrets   []model.Owner     // owners of the secrets that the renderings read
	Warnings  []string          // about resources that other applications describe differently
	Conflict  string            // the first of the warnings that is about two applications that would undo each other
	templates map[string]string // what files and entries are rendered from, by doneKey; "": nothing was uploaded

	// For a retry, see the fields of model.Change with these names.
	Retries          []string
	Finishes         model.FailedWork
	Attempt          int
	FirstDescription string

	handovers     []handover
	rendersOthers bool // it depends on the values of another application, and not only on what that one declares
}

// noteTemplate records what a task is rendered from.
func (d *Draft) noteTemplate(t *model.Task, template string) {
	if d.templates == nil {
		d.templates = map[string]string{}
	}

	d.templates[doneKey(t)] = template
}

// Size estimates the size of the draft in a commit.
func (d *Draft) Size() int {
	n := 512
	for i := range d.Tasks {
		n += 256 + len(d.Tasks[i].Want) + len(d.Tasks[i].Args)
	}

	for _, c := range d.Contents {
		n += len(c) / 3 // compressed
	}

	return n
}

// planner builds one draft for one host. It works on one application at a time, the current application.
type planner struct {
	r            revision.View
	host         *model.HostRow
	installation *model.InstallationRow // the installation of the current application
	app          *model.ApplicationRow  // the current application, expanded for the host
	draft        Draft
	files        []int          // orderNums of the current application's tasks that restart its services
	done         map[string]int // orderNums of the draft's tasks, by doneKey
	data         *Renderer      // created on first use; see renderer

	unexpanded *model.ApplicationRow // app before its expansion
	recording  *recording            // if not nil, app is rendered from it instead of r
	failed     error                 // why app cannot be expanded, in which case it declares nothing
	// appliedUnknown is set if no expansion says which resources of app the machine has, so that the applied catalogs must
	// be consulted.
	appliedUnknown bool

	// next is the view that the host has after the draft. It differs from r while an application is uninstalled.
	next revision.View
	// arriving has the IDs of the installations that the same change installs.
	arriving map[string]bool
	// finishing is set if the draft must finish the current application, even if nothing about it was edited.
	finishing *unfinishedWork
	isLeaving bool // the current application is being uninstalled

	former   Reactions  // the reactions before an edit
	reacting []reacting // the applications that have resources in the draft
}

// newHostPlanner begins a draft that has no current application yet.
func newHostPlanner(r revision.View, host *model.HostRow) *planner {
	return &planner{r: r, next: r, host: host, done: map[string]int{}, draft: Draft{Contents: map[int][]byte{}}}
}

// newPlanner begins a draft for an application on a host. It returns nil if host or application was deleted.
func newPlanner(r revision.View, installation *model.InstallationRow) *planner {
	p := &planner{r: r, next: r, done: map[string]int{}, draft: Draft{Contents: map[int][]byte{}}}
	var ok bool
	if p.host, ok = state.Get[model.HostRow](r, installation.HostID); !ok {
		return nil
	}

	if !p.setInstallation(installation) {
		return nil
	}

	return p
}

// setInstallation makes another application of the same host the current one. It returns false if that application was
// deleted.
func (p *planner) setInstallation(installation *model.InstallationRow) bool {
	app, ok := state.Get[model.ApplicationRow](p.r, installation.AppID)
	if !ok {
		return false
	}

	if installation != p.installation {
		p.app, p.failed = Expansion(p.r, installation)
		p.appliedUnknown = p.failed != nil
	}

	p.installation = installation
	p.unexpanded = app
	p.recording = nil
	p.files = nil
	p.data = nil
	return true
}

// Install plans the installation of an application on a host: its resources, then its _install handlers.
func Install(r revision.View, installation *model.InstallationRow) Draft {
	p := newPlanner(r, installation)
	if p == nil {
		return Draft{}
	}

	p.draft.Description = "Install application " + p.app.Name
	p.draft.Installs = []string{p.app.ID}
	if p.failed != nil {
		return p.failure(p.draft.Description, p.failed)
	}

	removal := p.beginEdit(nil, p.findBacklog(&p.app.Document, false))
	p.files = slices.Clone(removal.files)
	p.applyAll()
	removal.finishEdit()
	p.handlers("_install")

	// An application that returns to the host may still have due triggers, which would keep the host out of sync.
	p.handle(p.dueTriggers()...)
	p.addWarnings()
	p.addReactions()
	return p.draft
}

// Apply plans to apply all resources of an application, without handlers.
func Apply(r revision.View, installation *model.InstallationRow) Draft {
	p := newPlanner(r, installation)
	if p == nil {
		return Draft{}
	}

	draft := p.applyExcept(nil)
	draft.Kind = model.ChangeAction
	return draft
}

// applyExcept returns a separate draft that applies all resources of the current application except the specified ones.
// It does not modify p.
func (p *planner) applyExcept(except map[model.ResourceRef]bool) Draft {
	// Continue with a copy that has an empty draft.
	p = &planner{
		r:            p.r,
		host:         p.host,
		installation: p.installation,
		app:          p.app,
		unexpanded:   p.unexpanded,
		recording:    p.recording,
		failed:       p.failed,
		done:         map[string]int{},
	}

	p.draft = Draft{Description: "Apply application " + p.app.Name, Contents: map[int][]byte{}}
	if p.failed != nil {
		return p.failure(p.draft.Description, p.failed)
	}

	for _, res := range inOrder(&p.app.Document) {
		if !except[res.Ref()] {
			p.apply(res)
		}
	}

	return p.draft
}

// Reapply plans to apply every resource of every application of a host, in order of installation. It also releases
// (removes or restores) resources that are no longer declared but whose removal never reached the machine. An
// application whose templates cannot be expanded becomes a failing task at the end. Handlers that are still due run
// too. The draft is empty if the host does not exist.
func Reapply(r revision.View, hostID string, strays StrayPolicy) Draft {
	host, ok := state.Get[model.HostRow](r, hostID)
	if !ok {
		return Draft{}
	}

	p := newHostPlanner(r, host)
	p.draft.Kind = model.ChangeReapply

	// Releasing the leftovers ends the failed removals, without their _uninstall handlers.
	p.draft.Removals = slices.DeleteFunc(DueRemovals(r, hostID), func(removal model.Removal) bool {
		return isRemovalQueued(r, hostID, removal.AppID)
	})
	restartTriggers := p.removeLeftovers(strays)
	services := map[string]*model.Service{}
	var failures []model.Task
	for _, installed := range InstallationsByPosition(r, hostID) {
		if p.setInstallation(installed) {
			if p.failed != nil {
				failures = append(failures, p.failureTask(p.failed))
			}

			// p.files lists the tasks that restart the application's services. Start with the ones that remove its old
			// files.
			p.files = restartTriggers[installed.AppID]
			p.applyAll()
			p.restartShared(services)
			if p.failed == nil {
				p.catchUp(nil, true)
			}
		}
	}

	// Move the removals behind the resources that replace them.
	p.draft.Tasks, p.draft.Contents = placeReleases(p.draft.Tasks, p.draft.Contents)
	p.addReactions()
	for _, t := range failures { // last, so that the other applications are applied
		p.add(t)
	}

	p.draft.Description = "Reapply the desired state"
	return p.draft
}

// restartShared repeats the task of each service that an earlier application also declares, so that the service also
// restarts for the current application's files. first has the first declaration of each service by name, preferring
// one with a state, and is updated.
func (p *planner) restartShared(first map[string]*model.Service) {
	for i := range p.app.Document.Services {
		own := ServiceOn(p.installation, &p.app.Document.Services[i])
		s, shared := first[own.Name]
		if !shared || (s.Runs() == nil && own.Runs() != nil) {
			first[own.Name] = own
		} else if len(p.files) > 0 && mayRun(s) && p.app.Document.FollowsFiles(&p.app.Document.Services[i]) {
			title, want := s.Apply()
			t := p.taskFor(s, VerbApply, title)
			t.Restart = slices.Clone(p.files)
			delete(p.done, doneKey(&t))
			p.want(t, want)
		}
	}
}

// sortByRoles moves the installations of the assigned applications to the front, in that order.
func sortByRoles(installations []*model.InstallationRow, assigned []string) {
	rank := func(installed *model.InstallationRow) int {
		if i := slices.Index(assigned, installed.AppID); i >= 0 {
			return i
		}

		return len(assigned)
	}

	slices.SortStableFunc(installations, func(a, b *model.InstallationRow) int { return rank(a) - rank(b) })
}

// InstallationsByPosition lists the applications in a host's view in the order in which they are applied: as its roles
// assign them, and then the others in order of installation. An application that another one names in followedBy comes
// after that one.
func InstallationsByPosition(r revision.View, hostID string) []*model.InstallationRow {
	hasFollowers := false

	// A new machine receives its own installations immediately, even if their application is not released yet.
	rows := state.List[model.InstallationRow](r, model.InstallationsOf(hostID))
	installations := slices.DeleteFunc(sortInstallations(rows),
		func(installed *model.InstallationRow) bool {
			app, exists := state.Get[model.ApplicationRow](r, installed.AppID)
			hasFollowers = hasFollowers || (exists && len(app.Document.FollowedBy) > 0)
			return !exists
		})
	if len(installations) > 1 {
		sortByRoles(installations, lookup.Membership(r, hostID).AppIDs)
	}

	if hasFollowers {
		moveFollowers(r, installations)
	}

	return installations
}

// resourceKey identifies a resource of a machine.
type resourceKey struct{ resourceType, resource string }

// task returns a new task for the current application.
func (p *planner) task(r model.ResourceRef, verb, description string) model.Task {
	return model.Task{
		Description: description,
		Type:        r.Type,
		Resource:    r.Key,
		Verb:        verb,
		Origin:      model.Origin{Application: p.app.Name, Type: r.Type, Name: r.Name},
		AppID:       p.app.ID,
	}
}

// add numbers a task and appends it.
func (p *planner) add(t model.Task) int {
	t.OrderNum = len(p.draft.Tasks)
	p.draft.Tasks = append(p.draft.Tasks, t)
	p.done[doneKey(&t)] = t.OrderNum
	return t.OrderNum
}

// doneKey identifies what a task does. A draft normally has one task for each key.
func doneKey(t *model.Task) string {
	return t.Type + "\x00" + t.Resource + "\x00" + t.Verb + "\x00" + t.Action
}

// doneKeys returns the set of the doneKey of each task.
func doneKeys(tasks []model.Task) map[string]bool {
	keys := map[string]bool{}
	for i := range tasks {
		keys[doneKey(&tasks[i])] = true
	}

	return keys
}

// want adds a task that brings a resource into the state want and then watches it, unless the draft already has that
// task.
func (p *planner) want(t model.Task, want map[string]any) {
	if _, ok := p.done[doneKey(&t)]; ok {
		return
	}

	t.Monitor = new(true)
	t.Want = model.ToJSON(want)
	p.add(t)
}

// applyAll adds all resources of the application.
func (p *planner) applyAll() {
	all := inOrder(&p.app.Document)
	p.draft.Tasks = slices.Grow(p.draft.Tasks, len(all))
	for _, r := range all {
		p.apply(r)
	}
}

// aptSettings is the directory of apt's keys, logins and preferences.
const aptSettings = "/etc/apt/"

// inOrder returns an application's resources in the order in which they are applied. This is the order of
// doc.Resources, except that the files which repositories need (their signing keys, and everything in /etc/apt/) move
// ahead of the repositories. Other files stay behind the packages, which may create their directories and owners.
func inOrder(doc *model.Application) []model.Resource {
	all := doc.Resources()
	if len(doc.Repositories) == 0 {
		return all
	}

	var keys []string
	for i := range doc.Repositories {
		if s, err := doc.Repositories[i].Source(); err == nil {
			keys = append(keys, s.KeyFiles()...)
		}
	}

	var early, rest []model.Resource
	for _, r := range all {
		// A file with an explicit Place keeps the position that its author chose.
		if f, ok := r.(*model.File); ok && f.Place == "" &&
			(strings.HasPrefix(f.Path, aptSettings) || slices.Contains(keys, f.Path)) {
			early = append(early, r)
		} else {
			rest = append(rest, r)
		}
	}

	first := slices.IndexFunc(rest, func(r model.Resource) bool { return r.Ref().Type == model.TypeRepositories })
	return slices.Insert(rest, first, early...)
}

// apply adds a task that applies a resource and makes the agent watch it, unless the draft already has that task.
// Templates are rendered for the host. An error is stored in the task, which then fails on the machine, so the rest of
// the plan is unaffected.
//
// If a change of the resource should restart the application's services, its task is added to p.files.
func (p *planner) apply(res model.Resource) {
	service, isService := res.(*model.Service)
	user, isUser := res.(*model.UserResource)
	hasLiteralPassword := isUser && user.Password != "" && model.BindingOf(res).Secret == ""

	res, secretOwners, err := p.fillIn(res)
	title, want := res.Apply()
	task := p.taskFor(res, VerbApply, title)
	p.supersedeStateless(res, &task)
	num, alreadyPlanned := p.done[doneKey(&task)]
	if !alreadyPlanned {
		num = len(p.draft.Tasks)
		if len(secretOwners) > 0 {
			task.Secret = true
			p.draft.Secrets = model.AddOwners(p.draft.Secrets, secretOwners)
			p.draft.noteTemplate(&task, model.BindingOf(res).Secret)
		}

		if hasLiteralPassword {
			p.draft.noteTemplate(&task, "literal "+p.app.Stamp)
		}

		switch res := res.(type) {
		case *model.File:
			err = p.content(res, &task, want)
			task.Placed = res.Place
		case *model.Directory:
			task.Placed = res.Place
		case *model.Entry:
			err = p.entry(res, &task, want)
		case *model.GroupResource:
			p.addJoiningMembers(res, want)
		case *model.UserResource:
			p.keepIgnoredGroups(res, want)
		}

		if err != nil {
			task.Fail = task.Label() + ": " + err.Error()
		}

		// A service restarts when a file of its application changed: its package may have started it before the file was
		// there.
		if isService && p.followsFiles(service) {
			task.Restart = slices.Clone(p.files)
		}

		p.want(task, want)
		p.keepWatchedState(res, &p.draft.Tasks[num])
	}

	if p.data != nil {
		costsOf(p.r, p.host.ID).note(p.app.ID, p.data.budget.Used())
	}

	// Record which handlers become due if the task changes the resource.
	p.notify(&p.draft.Tasks[num], res.Ref())
	if want["ensure"] == model.Absent {
		p.omitBuilds(&p.draft.Tasks[num])
	}

	if p.reactions().Restarts(res) && (!alreadyPlanned || !slices.Contains(p.files, num)) {
		p.files = append(p.files, num)
	}
}

// fillIn adds what depends on the host: passwords and locations that read secrets, service overrides and password
// hashes. It returns the resource even with an error, so that the caller can plan a task that fails.
func (p *planner) fillIn(res model.Resource) (model.Resource, []model.Owner, error) {
	res, secretOwners, err := p.withSecrets(res)
	if err != nil {
		return res, secretOwners, err
	}

	res, err = p.withholdPassword(res)
	if err != nil {
		return res, secretOwners, err
	}

	res, err = p.onHost(res)
	return res, secretOwners, err
}

// plan calls apply, and returns a copy of the resource's task.
func (p *planner) plan(r model.Resource) model.Task {
	p.apply(r)
	t := p.task(r.Ref(), VerbApply, "")
	return p.draft.Tasks[p.done[doneKey(&t)]]
}

// onHost returns a resource as needed on the host: a service with the host's override, a user with the hash of the
// password.
func (p *planner) onHost(r model.Resource) (model.Resource, error) {
	switch r := r.(type) {
	case *model.Service:
		return p.withSharedHealth(ServiceOn(p.installation, r)), nil
	case *model.UserResource:
		return p.userOnHost(*r)
	}

	return r, nil
}

// userOnHost does the work of onHost for a copy of a user.
func (p *planner) userOnHost(user model.UserResource) (_ *model.UserResource, err error) {
	if p.app.Document.Behavior.IgnoresEmptyGroups && strings.Join(user.Groups, "") == "" {
		user.Groups = nil
	}

	if user.Password == "" || user.Ensure == model.Absent || strings.ContainsAny(user.Password[:1], "$!*") {
		return &user, nil
	}

	// Hashing is slow on purpose. SHA-crypt also reads the password once for each of its bytes.
	blocks := 1 + len(user.Password)/64
	budget := p.renderer().budget
	if err := budget.Spend(freemarker.Cost{Steps: blocks * (stepsPerPassword + len(user.Password))}); err != nil {
		stopIfCanceled(budget)
		user.Password = ""
		return &user, fmt.Errorf("hash the password: %w", err)
	}

	user.Password, err = passwordHash(p.r, p.app.OrgID, user.Name, user.Password)
	return &user, err
}

// content renders a file for the host. It stores the digest in the task and the content in the draft, under the number
// that the task will get when it is added next. An empty result is put in want, the task's attributes, instead. It
// returns the template's error.
func (p *planner) content(file *model.File, task *model.Task, want map[string]any) error {
	// noteTemplate records what a file is rendered from, for comparing plans later. A file without such a note is taken to
	// be waiting for its content to be uploaded. A file that must be absent, or that keeps the content it has on the
	// machine, needs no upload, so it gets the placeholder "none".
	if file.Ensure == model.Absent || file.KeepContent {
		p.draft.noteTemplate(task, "none")
	}

	if file.Ensure == model.Absent {
		return nil
	}

	if digest := p.app.Files[file.Name].Content; digest != "" {
		start, end := file.Marks()
		p.draft.noteTemplate(task, digest+start+end)
	}

	// A verbatim file is not a template, so its stored content is final and does not even have to be read. An empty one,
	// whose digest is state.Digest(nil), is handled below like any empty result.
	if digest := p.app.Files[file.Name].Content; file.Verbatim() && digest != state.Digest(nil) {
		task.Content = digest
		return nil
	}

	content, sources, err := p.renderer().file(p.app, file)
	owners := resolve.SecretOwners(sources)
	task.Secret = len(owners) > 0
	p.draft.Secrets = model.AddOwners(p.draft.Secrets, owners)
	switch {
	case err != nil:
		return err
	case len(content) == 0:
		want["content"] = ""
	default:
		task.Content = state.Digest(content)
		task.Inputs = p.inputs(file)
		p.draft.Contents[len(p.draft.Tasks)] = content
	}

	return nil
}

// ServiceOn returns a service with the override of an installation, which replaces both enabled and running.
func ServiceOn(installation *model.InstallationRow, s *model.Service) *model.Service {
	on := *s
	for _, o := range installation.Services {
		if o.Name == s.Name && o.Enabled != nil {
			on.Enabled = o.Enabled
			on.Running = nil
			break
		}
	}

	return &on
}

// withSharedHealth completes a service with the health check that another application of the host has for it. The agent
// watches only one state for each service, so the check would otherwise depend on which application was applied last.
func (p *planner) withSharedHealth(s *model.Service) *model.Service {
	if s.Health != "" || s.Runs() == nil {
		return s
	}

	for _, other := range InstallationsByPosition(p.r, p.host.ID) {
		app, _ := state.Get[model.ApplicationRow](p.r, other.AppID) // InstallationsByPosition has found it
		hasCheck := slices.ContainsFunc(app.Document.Services, func(s model.Service) bool { return s.Health != "" })
		if other.AppID == p.app.ID || !hasCheck {
			continue
		}

		app, _ = ApplicationOn(p.r, other)
		if shared := app.Document.Service(s.Name); shared != nil && shared.Health != "" {
			s.Health = shared.Health
			s.StartTimeout = cmp.Or(s.StartTimeout, shared.StartTimeout)
		}
	}

	return s
}

// hasServiceState reports whether a resource is a service that an installation declares as running or stopped.
func hasServiceState(installation *model.InstallationRow, res model.Resource) bool {
	service, isService := res.(*model.Service)
	return isService && ServiceOn(installation, service).Runs() != nil
}

// supersedeStateless lets the task of a service with a state be added although the draft already has one that leaves
// the service as it is.
func (p *planner) supersedeStateless(res model.Resource, task *model.Task) {
	if !hasServiceState(p.installation, res) {
		return
	}

	if num, ok := p.done[doneKey(task)]; ok && string(p.draft.Tasks[num].Want) == "{}" {
		delete(p.done, doneKey(task))
	}
}

// keepWatchedState stops the task of a service without a state from replacing the state that another application
// declares. The agent watches only one state for each service.
func (p *planner) keepWatchedState(res model.Resource, task *model.Task) {
	if task.Type != model.TypeServices || hasServiceState(p.installation, res) {
		return
	}

	others, positions := declarations(p.r, p.host.ID, p.installation.ID)
	i, shared := positions[sharedKey(task.Type, task.Resource)]
	if shared && others[i].Ref().Key == task.Resource && hasServiceState(others[i].installation, others[i].Resource) {
		task.Monitor = nil
	}
}

// followsFiles reports whether a service of the current application restarts on this host when a file changes.
func (p *planner) followsFiles(s *model.Service) bool {
	return p.app.Document.FollowsFiles(s) && mayRun(ServiceOn(p.installation, s))
}

// addJoiningMembers tells the agent which members of a group may not exist yet, because the application creates them
// afterward with that group. Any other missing member is an error.
func (p *planner) addJoiningMembers(group *model.GroupResource, want map[string]any) {
	if want["members"] == nil {
		return
	}

	var joining []string
	for i := range p.app.Document.Users {
		if u := &p.app.Document.Users[i]; u.Ensure != model.Absent && slices.Contains(u.Groups, group.Name) {
			joining = append(joining, u.Name)
		}
	}

	if len(joining) > 0 {
		want["joining"] = joining
	}
}

// keepIgnoredGroups sends null for an empty list of groups that has to be ignored. If the list were missing, the agent
// would take back the groups that it has granted.
func (p *planner) keepIgnoredGroups(user *model.UserResource, want map[string]any) {
	if p.app.Document.Behavior.IgnoresEmptyGroups && user.Ensure != model.Absent && user.Groups == nil {
		want["groups"] = nil
	}
}

// mayRun returns false for a service that should be stopped.
func mayRun(s *model.Service) bool { return s.Runs() == nil || *s.Runs() }

// IsText reports whether content is UTF-8 text without NUL bytes. Only text is rendered as a template.
func IsText(content []byte) bool { return utf8.Valid(content) && !slices.Contains(content, 0) }
