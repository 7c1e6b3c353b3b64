package plan

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
)

// isRemoval reports whether a task applies an absent file, directory or account.
func isRemoval(t *model.Task) bool { return string(t.Want) == `{"ensure":"absent"}` }

// phase returns the position of a resource's kind in a change.
func phase(r model.Resource) int {
	const directories, files, entries, parts = 0, 1, 2, 3 // of one place
	kind := cmp.Or(string(placeOf(r)), r.Ref().Type)
	part := entries
	switch kind {
	case model.TypeFiles:
		kind = string(model.BeforeServices)
		part = files
	case model.TypeDirectories:
		kind = string(model.BeforeServices)
		part = directories
	}

	return part + parts*slices.Index([]string{
		model.TypeGroups, model.TypeUsers, string(model.BeforePackages), model.TypeRepositories,
		model.TypePackages, string(model.BeforeFiles), string(model.BeforeServices),
		model.TypeServices, string(model.AfterServices),
	}, kind)
}
