package plan

import (
	"cmp"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// This file decides when a change removes the resources that an edit has dropped. A task that creates or updates a
// resource is an apply. A task that removes a resource, or restores its original state, is a release. That has nothing
// to do with the release of a revision.
//
// Releases normally run after all applies, so that a failed change leaves the old resources in place. But an old
// resource can block an apply. Suppose that an edit replaces the file /etc/shop with a directory, and the service cart
// with shop, and also drops the package wget:
//
//	Release                  Blocks                        Because
//	remove file /etc/shop    create directory /etc/shop    both need the same path
//	stop service cart        start service shop            both may need the same port
//	remove package wget      nothing
//
// The first two releases move in front of the applies that they block, and wget is removed at the end. A release that
// has moved names an apply as its successor. If shop doesn't start, the agent therefore starts cart again.

// taskRange has the numbers of the first and last task of a set. The zero value is empty.
type taskRange struct {
	first, last int
	found       bool
}

// with returns the smallest range that covers both ranges.
func (s taskRange) with(other taskRange) taskRange {
	if !s.found || !other.found {
		return cmp.Or(s, other)
	}

	return taskRange{min(s.first, other.first), max(s.last, other.last), true}
}

// until extends a range that is not empty to the end of other.
func (s taskRange) until(other taskRange) taskRange {
	if s.found {
		s.last = max(s.last, other.last)
	}

	return s
}

// taskRanges maps a key, such as a path, to the range of the tasks that have it.
type taskRanges map[string]taskRange

func (s taskRanges) add(key string, num int) { s[key] = s[key].with(taskRange{num, num, true}) }

// applyIndex indexes the tasks of a change that apply resources by what those resources occupy on the machine.
type applyIndex struct {
	all           taskRange
	types         taskRanges
	shares        taskRanges // by the file that they share with others
	paths         taskRanges
	occupied      taskRanges // by their path, if nothing else can be below it
	below         taskRanges // by each directory above their path
	inFilesOf     taskRanges // by the resource type among whose files their path is
	absentUsers   taskRanges // by name
	anyAbsentUser taskRange
}

// pathOf returns the path of a resource, or "".
func pathOf(t *model.Task) string {
	// A permission rule only adjusts what is there, so it is in nobody's way.
	if !path.IsAbs(t.Resource) || t.Type == resourcetype.PermissionsName {
		return ""
	}

	if slices.Contains([]string{"lines", "blocks", "ini", "archives"}, t.Type) {
		name, _, _ := strings.Cut(t.Resource, "#")
		return name
	}

	return t.Resource
}

// shareOf returns a key that is the same for resources that may write the same lines of a shared file, or exclude each
// other. It returns "" for other resources.
func shareOf(t *model.Task) string {
	switch t.Type {
	case "lines", "blocks", "ini":
		return pathOf(t)
	case "sshkeys":
		user, _, _ := strings.Cut(t.Resource, "#")
		return "~" + user
	case "cron": // its file has only its name
		_, name, _ := strings.Cut(t.Resource, "#")
		return "cron#" + name
	case "hosts", "sudoers", model.TypeRepositories:
		return t.Type
	}

	return ""
}

// filesOfTypes returns, by resource type, substrings of the paths that the type writes without naming them in its
// IDs.
func filesOfTypes() map[string][]string {
	return map[string][]string{
		"certificates": {"/ca-certificates/", "/anchors/"},
		"cron":         {"/etc/cron.d/"},
		"hostname":     {"/etc/hostname"},
		"hosts":        {"/etc/hosts"},
		typeMounts:     {"/etc/fstab"},
		"sshkeys":      {"/.ssh/authorized_keys"},
		"sudoers":      {"/etc/sudoers"},
		"sysctl":       {"/etc/sysctl."},
		"timers":       {"/etc/systemd/system/"},
		"timezone":     {"/etc/localtime", "/etc/timezone"},
		model.TypeRepositories: {
			"/etc/apt/sources.list", "/repos.d/", "/etc/yum.repos.d/", "/etc/apk/repositories", "/etc/pacman.conf",
		},
	}
}

// writersOf returns the resource types that may write a path.
func writersOf(name string, files map[string][]string) (types []string) {
	for resourceType, parts := range files {
		if slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(name, part) }) {
			types = append(types, resourceType)
		}
	}

	return types
}

// indexApplies indexes the tasks that apply resources by their type and by the paths and shared files that they occupy,
// so that blockedOnDisk can find the tasks that a resource being removed is in the way of. files has, by resource
// type, the paths that the type writes implicitly.
func indexApplies(tasks []model.Task, files map[string][]string) applyIndex {
	index := applyIndex{
		types:       taskRanges{},
		shares:      taskRanges{},
		paths:       taskRanges{},
		occupied:    taskRanges{},
		below:       taskRanges{},
		inFilesOf:   taskRanges{},
		absentUsers: taskRanges{},
	}

	for i := range tasks {
		task := &tasks[i]
		if task.Verb != VerbApply {
			continue
		}

		index.all = index.all.with(taskRange{i, i, true})
		index.types.add(task.Type, i)
		if share := shareOf(task); share != "" {
			index.shares.add(share, i)
		}

		if task.Type == model.TypeUsers && isRemoval(task) {
			index.absentUsers.add(task.Resource, i)
			index.anyAbsentUser = index.anyAbsentUser.with(taskRange{i, i, true})
		}

		name := pathOf(task)
		if name == "" {
			continue
		}

		// A resource that edits only part of a file, such as one line, does not claim the whole path.
		if shareOf(task) == "" {
			index.paths.add(name, i)
		}

		if task.Type != model.TypeDirectories || isRemoval(task) {
			index.occupied.add(name, i)
		}

		for dir := path.Dir(name); len(dir) > 1; dir = path.Dir(dir) {
			index.below.add(dir, i)
		}

		for _, writer := range writersOf(name, files) {
			index.inFilesOf.add(writer, i)
		}
	}

	return index
}

// blockedOnDisk returns the range of applies that are blocked by the resource that a release removes or restores,
// because they use the same path, a path above or below it, or the same shared file. The release must run before the
// first task of the range. The last task is its successor, which must succeed for the release to be final. The range is
// empty if nothing is blocked.
//
// If an apply takes over the path, the first such apply is the successor. If they only share a file, any later apply
// could be, so the range extends to the last one. files has, by resource type, the paths that the type writes
// implicitly.
func (a applyIndex) blockedOnDisk(release *model.Task, files map[string][]string) taskRange {
	// The agent finds a user's keys only while the account exists.
	if user, _, _ := strings.Cut(release.Resource, "#"); release.Type == "sshkeys" && a.absentUsers[user].found {
		return a.absentUsers[user]
	}

	sharing := a.shares[shareOf(release)].with(a.inFilesOf[release.Type])

	// A later failure of anything else must not give revoked access back.
	if release.Type == "sshkeys" || release.Type == "sudoers" {
		return sharing
	}

	name := pathOf(release)
	if name == "" {
		return sharing.until(a.all)
	}

	for _, writer := range writersOf(name, files) {
		sharing = sharing.with(a.types[writer])
	}

	// taking collects the applies that need the path itself.
	taking := a.paths[name]
	if shareOf(release) == "" {
		taking = taking.with(a.shares[name])
	}

	// Nothing can be created below a path while something other than a directory is there.
	if release.Type != model.TypeDirectories {
		taking = taking.with(a.below[name])
	}

	for dir := path.Dir(name); len(dir) > 1; dir = path.Dir(dir) {
		taking = taking.with(a.occupied[dir])
	}

	// Reduce the range to the first apply that needs the path, and then extend it to the first that shares a file.
	if taking.found {
		taking.last = taking.first
		return taking.with(taskRange{sharing.first, sharing.first, sharing.found})
	}

	return sharing.until(a.all)
}

// placeReleases reorders the tasks of an edit so that a dropped resource stays on the machine until its replacement
// works. Releases, which remove or restore a resource, normally move behind the applies and before the actions. A
// release that is in the way of an apply goes just before it instead, and names a successor task. If that task does not
// succeed, the agent restores the resource.
//
// It returns the renumbered tasks and contents. contents may be nil.
func placeReleases(tasks []model.Task, contents map[int][]byte) ([]model.Task, map[int][]byte) {
	if !slices.ContainsFunc(tasks, func(task model.Task) bool { return task.Verb == VerbRelease }) {
		return tasks, contents
	}

	firstAction := slices.IndexFunc(tasks, func(task model.Task) bool { return task.Verb == verbAct })
	if firstAction < 0 {
		firstAction = len(tasks)
	}

	// Task i has the sort position 3i+2. That leaves 3i for releases that must run just before it, and 3i+1 for the
	// removals that wait for those releases.
	blocked := listBlockedApplies(tasks)
	waiting := waitingRemovals(tasks[:firstAction])
	position := make([]int, len(tasks))
	for i := range tasks {
		task := &tasks[i]
		position[i] = 3*i + 2
		task.Successor = ""
		if applies := blocked[i]; applies.found {
			position[i] = 3 * applies.first
			task.Successor = tasks[applies.last].Type + "/" + tasks[applies.last].Resource
		} else if task.Verb == VerbRelease && i < firstAction {
			position[i] = 3 * firstAction
		} else if i < firstAction && waiting[task.Type] && isRemoval(task) {
			position[i] = 3*firstAction + 1
		}
	}

	return reorder(tasks, contents, position)
}

// reorder sorts tasks by their positions, and otherwise keeps their order. It returns the renumbered tasks and
// contents.
func reorder(tasks []model.Task, contents map[int][]byte, position []int) ([]model.Task, map[int][]byte) {
	order := make([]int, len(tasks))
	for i := range order {
		order[i] = i
	}

	slices.SortStableFunc(order, func(a, b int) int { return position[a] - position[b] })
	out := make([]model.Task, len(tasks))
	newNumber := make([]int, len(tasks))
	moved := map[int][]byte{}
	for num, i := range order {
		newNumber[i] = num
	}

	for num, i := range order {
		task := tasks[i]
		task.OrderNum = num
		task.Restart = nil
		for _, from := range tasks[i].Restart {
			// A service can restart only for tasks that still run before it.
			if newNumber[from] < num {
				task.Restart = append(task.Restart, newNumber[from])
			}
		}

		slices.Sort(task.Restart)
		out[num] = task
		if content, ok := contents[i]; ok {
			moved[num] = content
		}
	}

	return out, moved
}

// waitingRemovals returns the set of resource types whose absent resources may be removable only after the releases
// among tasks. A package may have files in any directory, and a user may have any group as its login group.
func waitingRemovals(tasks []model.Task) map[string]bool {
	waiting := map[string]bool{}
	for i := range tasks {
		switch task := &tasks[i]; {
		case task.Verb != VerbRelease:
		case task.Type == model.TypePackages:
			waiting[model.TypeDirectories] = true
		case task.Type == model.TypeUsers:
			waiting[model.TypeGroups] = true
		}
	}

	return waiting
}

// listBlockedApplies returns, by task number, the range of applies that each release blocks. The release must run
// before the first of them, and the last is its successor. The range is empty for a release that can wait until the
// end, and for all other tasks.
func listBlockedApplies(tasks []model.Task) []taskRange {
	files := filesOfTypes()
	applies := indexApplies(tasks, files)
	restarts := restartedBy(tasks)
	builds := buildsByApplication(tasks)
	blockedByService := applies.blockedByService(slices.ContainsFunc(tasks, isPackageRelease))
	lastStop := lastServiceStop(tasks)

	blocked := make([]taskRange, len(tasks))
	for i := range tasks {
		release := &tasks[i]
		if release.Verb != VerbRelease {
			continue
		}

		blockedOnDisk := applies.blockedOnDisk(release, files)
		replacements := applies.types[release.Type] // any resource of the same type may replace this one
		precedesEarlyStop := i < lastStop && blockedByService.found
		switch {
		case release.Action == actionStop || release.Type == resourcetype.Containers:
			blocked[i] = blockedByService
		case precedesEarlyStop && model.IsEntryType(release.Type):
			// Removing a resource such as a plugin's database may need the service, so it must stay ahead of the stop.
			blocked[i] = blockedByService.with(blockedOnDisk).until(replacements)
		case blockedOnDisk.found:
			blocked[i] = blockedOnDisk
		case replacements.found && resourcetype.HoldsCode(release.Type):
			// A service may run from the old directory until it restarts, so this release waits until the end.
		case release.Type == model.TypeFiles && isCode(release):
			// A build must not see a file that its tree has lost.
			blocked[i] = restarts[i].with(builds[release.AppID]).until(replacements)
		default:
			// If a service restarts because a file is dropped, the file must be gone by then.
			blocked[i] = restarts[i].until(replacements)
		}
	}

	return blocked
}

// blockedByService returns the range of applies that may fail while a dropped service or container is still running.
func (a applyIndex) blockedByService(removesPackages bool) taskRange {
	// Another service or container may need its port.
	blocked := a.types[model.TypeServices].with(a.types[resourcetype.Containers])

	// A package that replaces another one may start such a service during its installation.
	if removesPackages {
		blocked = blocked.with(a.types[model.TypePackages])
	}

	// A user cannot be removed while a service runs as that user.
	return blocked.with(a.anyAbsentUser)
}

func isPackageRelease(task model.Task) bool {
	return task.Verb == VerbRelease && task.Type == model.TypePackages
}

// lastServiceStop returns the number of the last task that stops a dropped service, or -1.
func lastServiceStop(tasks []model.Task) int {
	for i, task := range slices.Backward(tasks) {
		if task.Verb == VerbRelease && task.Action == actionStop {
			return i
		}
	}

	return -1
}

// buildsByApplication returns the ranges of the applies that build code, by the ID of their application.
func buildsByApplication(tasks []model.Task) taskRanges {
	builds := taskRanges{}
	for i := range tasks {
		if tasks[i].Builds && tasks[i].Verb == VerbApply {
			builds.add(tasks[i].AppID, i)
		}
	}

	return builds
}

// restartedBy returns, for each task, the range of applies that restart a service if that task changes something.
func restartedBy(tasks []model.Task) []taskRange {
	restarts := make([]taskRange, len(tasks))
	for i, t := range tasks {
		if t.Verb != VerbApply {
			continue
		}

		for _, from := range t.Restart {
			restarts[from] = restarts[from].with(taskRange{i, i, true})
		}
	}

	return restarts
}
