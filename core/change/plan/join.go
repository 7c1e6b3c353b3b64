package plan

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/slicesx"
)

// part is the draft for one application within a change.
type part struct {
	appID string
	Draft
}

// join appends the parts to the draft, and describes it.
func (d *Draft) join(parts []part) {
	// The agent stops at the first failure, so an application that cannot be expanded goes last.
	isFailure := func(p part) bool { return len(p.Tasks) > 0 && p.Tasks[0].Type == typeApplications }
	parts = slices.Concat(slices.DeleteFunc(slices.Clone(parts), isFailure),
		slices.DeleteFunc(parts, func(p part) bool { return !isFailure(p) }))

	var descriptions, firstDescriptions []string
	var uninstallationEnds []int
	postponed := map[string][]model.Task{} // by the ID of their application
	for i, p := range parts {
		// A handover notifies the commands of the application that takes the resource. They have to follow that
		// application's own part, which may be what stores them on the machine.
		d.append(p.Draft, func(task *model.Task) bool {
			isEarly := task.IfNotified && task.Type != model.TypeServices && indexOfPart(parts[i+1:], task.AppID) >= 0
			if isEarly {
				postponed[task.AppID] = append(postponed[task.AppID], *task)
			}

			return !isEarly
		})
		d.appendMissing(postponed[p.appID], p.Tasks)
		if len(p.Removals) > 0 && len(uninstallationEnds) == i { // no other kind of part has come yet
			uninstallationEnds = append(uninstallationEnds, len(d.Tasks))
		}

		if len(p.Tasks) == 0 {
			continue
		}

		d.Attempt = max(d.Attempt, p.Attempt)
		descriptions = append(descriptions, p.Description)
		firstDescriptions = append(firstDescriptions, cmp.Or(p.FirstDescription, p.Description))
	}

	d.postponePackages(uninstallationEnds)
	d.setPredecessors()
	d.Description = joinDescriptions(descriptions)
	if d.Attempt > 0 {
		d.FirstDescription = joinDescriptions(firstDescriptions)
	}
}

// postponePackages interleaves the uninstallations with which the draft starts, so that none of them removes a package
// before all have run their handlers and released their files. Applications share packages and their dependencies, so
// the first removal could otherwise take the program that the next application's cleanup needs.
//
// ends has the number of the task after each uninstallation. What follows an application's packages, such as its
// accounts and directories, moves with them.
func (d *Draft) postponePackages(ends []int) {
	if len(ends) < 2 || !slices.ContainsFunc(d.Tasks[:ends[len(ends)-2]], isPackageRelease) {
		return
	}

	const early, late = 0, 1
	position := slices.Repeat([]int{late}, len(d.Tasks))
	start := 0
	for _, end := range ends {
		for i := start; i < end && !startsLateReleases(d.Tasks[i]); i++ {
			position[i] = early
		}

		start = end
	}

	d.Tasks, d.Contents = reorder(d.Tasks, d.Contents, position)
}

// startsLateReleases reports whether a task releases a package, or something that has to follow the packages.
func startsLateReleases(task model.Task) bool {
	isFinalRelease := task.Verb == VerbRelease && task.Action != actionStop
	return isFinalRelease && (task.Type == model.TypePackages || slices.Contains(releasedLast(), task.Type))
}

// appendMissing adds each of some actions once, unless one of the present tasks handles its notification.
func (d *Draft) appendMissing(actions, present []model.Task) {
	if len(actions) == 0 {
		return
	}

	isPresent := doneKeys(slicesx.Filter(present, func(task model.Task) bool { return task.Handles != "" }))
	d.append(Draft{Tasks: actions}, func(task *model.Task) bool {
		isNew := !isPresent[doneKey(task)]
		isPresent[doneKey(task)] = true
		return isNew
	})
}

// handover is a resource that an application gives up while another one declares it.
type handover struct {
	key   resourceKey
	appID string
}

// setPredecessors tells the agent about the draft's handovers. They release nothing, so the agent would otherwise
// assume that both applications declare the resource.
func (d *Draft) setPredecessors() {
	appIDs := map[resourceKey][]string{}
	for _, h := range d.handovers {
		appIDs[h.key] = append(appIDs[h.key], h.appID)
	}

	for i := range d.Tasks {
		task := &d.Tasks[i]
		if ids := appIDs[sharedKey(task.Type, task.Resource)]; ids != nil && task.KeepsResource() {
			task.Predecessors = model.Union(ids)
		}
	}
}

// joinDescriptions lists the first few different descriptions, and counts the others.
func joinDescriptions(all []string) string {
	const maxDescribed = 3

	var distinct []string
	for _, description := range all {
		if !slices.Contains(distinct, description) {
			distinct = append(distinct, description)
		}
	}

	text := strings.Join(distinct[:min(len(distinct), maxDescribed)], "; ")
	if more := len(distinct) - maxDescribed; more > 0 {
		text += fmt.Sprintf("; and %d more", more)
	}

	return text
}

// append adds the tasks of another draft for which keep returns true.
func (d *Draft) append(other Draft, keep func(*model.Task) bool) {
	if d.Contents == nil {
		d.Contents = map[int][]byte{}
	}

	renumbered := map[int]int{}
	for i, task := range other.Tasks {
		if !keep(&task) {
			continue
		}

		task.OrderNum = len(d.Tasks)
		task.Restart = keepRenumbered(task.Restart, renumbered)
		renumbered[i] = task.OrderNum
		d.Tasks = append(d.Tasks, task)
		if content, ok := other.Contents[i]; ok {
			d.Contents[task.OrderNum] = content
		}
	}

	d.handovers = append(slices.Clip(d.handovers), other.handovers...)
	d.Secrets = model.AddOwners(d.Secrets, other.Secrets)
	d.Warnings = model.Union(d.Warnings, other.Warnings)
	d.Conflict = cmp.Or(d.Conflict, other.Conflict)
	d.Installs = model.Union(d.Installs, other.Installs)
	for _, removal := range other.Removals {
		if indexOfRemoval(d.Removals, removal.AppID) < 0 {
			d.Removals = append(d.Removals, removal)
		}
	}
}

// without returns the draft without the tasks that do the same as one of omitted.
func (d *Draft) without(omitted []model.Task) Draft {
	isOmitted := doneKeys(omitted)
	rest := *d
	rest.Tasks = nil
	rest.Contents = nil
	rest.append(*d, func(task *model.Task) bool { return !isOmitted[doneKey(task)] })
	return rest
}

// GuardsFirst returns the draft with its guards moved to the front, so that they can stop it before anything changes.
func (d *Draft) GuardsFirst() Draft {
	return d.withFirst(func(task *model.Task) bool { return task.Guard })
}

// withFirst returns the draft with some tasks moved in front of the others. Both groups keep their order.
func (d *Draft) withFirst(isFirst func(*model.Task) bool) Draft {
	isMixed := false
	for i := range d.Tasks {
		isMixed = isMixed || isFirst(&d.Tasks[i]) != isFirst(&d.Tasks[0])
	}

	sorted := *d
	if !isMixed {
		return sorted
	}

	sorted.Tasks = nil
	sorted.Contents = nil
	sorted.append(*d, isFirst)
	sorted.append(*d, func(task *model.Task) bool { return !isFirst(task) })
	return sorted
}

// Join returns one draft with the tasks of several, each of which is for one application.
func Join(drafts ...Draft) (joined Draft) {
	var parts []part
	for _, draft := range drafts {
		if len(draft.Tasks) > 0 {
			parts = append(parts, part{Draft: draft})
		}
	}

	joined.join(parts)
	return joined
}
