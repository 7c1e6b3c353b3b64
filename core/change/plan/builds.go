package plan

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// An application's code is its checkouts, archives, virtualenvs and trees. A build prepares that code for the services.
// It is a command that the code notifies, a later command with a check, or a virtualenv.

// isCode reports whether a task applies or releases code.
func isCode(task *model.Task) bool {
	_, inTree := model.TreeOf(task.Origin.Name)
	return resourcetype.HoldsCode(task.Type) || (task.Type == model.TypeFiles && inTree)
}

// isBuild reports whether applying an entry with the attributes want may build the current application's code.
func (p *planner) isBuild(e *model.Entry, want map[string]any) bool {
	if e.Type != resourcetype.Commands {
		return e.Type == resourcetype.Virtualenvs
	}

	// A command with retry is expected to fail for a while, and its next attempt needs the new code.
	if !resourcetype.HasCheck(want) || want["retry"] != nil || e.Placed() == model.AfterServices {
		return false
	}

	holdsCode := func(other model.Entry) bool { return resourcetype.HoldsCode(other.Type) }
	return len(p.app.Document.Trees) > 0 || slices.ContainsFunc(p.app.Document.Entries, holdsCode)
}

// mayBeOutdated reports whether the draft so far changes something that an unchanged resource may be built from.
func (p *planner) mayBeOutdated(resourceType, name string) bool {
	isVirtualenv := resourceType == resourcetype.Virtualenvs
	if !isVirtualenv && resourceType != resourcetype.Commands {
		return false
	}

	if _, want := p.app.Document.Entry(resourceType + "/" + name).Apply(); !isVirtualenv && !resourcetype.HasCheck(want) {
		return false
	}

	for i := range p.draft.Tasks {
		// The path of the requirements may lead through a link, and the file may consist of lines or blocks.
		task := &p.draft.Tasks[i]
		if task.AppID == p.app.ID && (isCode(task) || (isVirtualenv && pathOf(task) != "")) {
			return true
		}
	}

	return false
}

// advanceBuilds marks the commands that the current application's code notifies, and moves them in front of its
// services and its other actions.
func (p *planner) advanceBuilds() {
	isBuild := map[string]bool{}
	for _, reaction := range p.reactions().All {
		isBuild[reaction.Handles] = reaction.Builds
	}

	builds := map[int]bool{}
	for num := range p.draft.Tasks {
		if task := &p.draft.Tasks[num]; isBuild[task.Handles] {
			task.Builds = true
			builds[num] = true
		}
	}

	if len(builds) == 0 {
		return
	}

	first := slices.IndexFunc(p.draft.Tasks, func(task model.Task) bool {
		appliesService := task.Type == model.TypeServices && task.Verb == VerbApply
		return task.AppID == p.app.ID && (appliesService || task.Verb == verbAct || isAfterServices(task))
	})

	// A service that makes room for its successor keeps running during the build.
	for first > 0 && p.draft.Tasks[first-1].Action == actionStop {
		first--
	}

	p.advance(first, builds)
}

// omitBuilds keeps a task that removes code from notifying the commands that need it. If a tree only loses a file, the
// rest must still be built.
func (p *planner) omitBuilds(removal *model.Task) {
	tree, _ := model.TreeOf(removal.Origin.Name)
	isFromTree := removal.Type == model.TypeDirectories || (removal.Type == model.TypeFiles && isCode(removal))
	removesCode := resourcetype.HoldsCode(removal.Type) || (isFromTree && p.app.Document.Tree(tree) == nil)
	if !removesCode && !p.isLeaving {
		return
	}

	removal.Notifies = slices.DeleteFunc(slices.Clone(removal.Notifies), func(key string) bool {
		return p.reactions().needsCode[key] || p.former.needsCode[key]
	})
}
