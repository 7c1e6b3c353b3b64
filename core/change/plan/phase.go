package plan

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
)

// isRemoval reports whether a task applies an absent file, directory or account.
func isRemoval(t *model.Task) bool { return string(t.Want) == `{"ensure":"absent"}` }

// phase returns the position of a task's kind in a change.
func phase(t *model.Task, early bool) int {
	const first, beforeRepositories, last = "first", "before repositories", "last"
	const directories, files, removed, entries, parts = 0, 1, 2, 3, 4 // of one place
	kind := cmp.Or(string(t.Place), t.Type)
	part := entries
	switch {
	case t.Verb == verbAct, t.Verb == VerbRelease && t.Action == "" && slices.Contains(releasedLast(), kind):
		kind = last
	case t.Verb != VerbApply:
		kind = first
	case early && t.Placed == "":
		kind = beforeRepositories
	case kind == model.TypeFiles:
		kind = string(cmp.Or(t.Placed, model.BeforeServices))
		part = files
	case kind == model.TypeDirectories:
		kind = string(cmp.Or(t.Placed, model.BeforeServices))
		part = directories
		if isRemoval(t) {
			part = removed
		}
	case kind == model.TypeGroups && isRemoval(t):
		kind = "absent groups"
	}

	return part + parts*slices.Index([]string{
		first, model.TypeGroups, model.TypeUsers, "absent groups", string(model.BeforePackages),
		beforeRepositories, model.TypeRepositories,
		model.TypePackages, string(model.BeforeFiles), string(model.BeforeServices),
		model.TypeServices, string(model.AfterServices), last,
	}, kind)
}
