package appformat

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
)

// Fields returns the fields that ComodIT's format has, for the items of each of an application's lists. The
// format is frozen, so a new attribute needs no entry.
func Fields() map[string][]string {
	const handling = " drift driftAttempts driftWait risky"
	return map[string][]string{
		"files":        strings.Fields("uuid version name path owner group mode template delimiter" + handling),
		"directories":  strings.Fields("name path owner group mode" + handling),
		"packages":     strings.Fields("name names ensure version hold" + handling),
		"services":     strings.Fields("name enabled" + handling),
		"groups":       strings.Fields("name gid" + handling),
		"repositories": strings.Fields("name location components managers" + handling),
		"users": strings.Fields(
			"name password loginGroup groups uid gid home fullName shell system createHome" + handling),
	}
}

// checkFields returns an Invalid error with a message for each part of an application that uses a feature that
// ComodIT's format lacks. Ignoring a condition, for example, would put a resource on the wrong hosts.
func checkFields(doc *model.Application) error {
	invalid := &model.Error{Code: model.Invalid}
	for _, path := range slices.Concat(foreignFields(doc), foreignValues(doc)) {
		invalid.Paths = append(invalid.Paths, path)
		invalid.Messages = append(invalid.Messages,
			path+`: ComodIT's format doesn't support this: write the application in YAML, and omit format`)
	}

	if invalid.Paths == nil {
		return nil
	}

	return invalid
}

// foreignFields returns, for each resource, tree and handler, the path of its first field that is not allowed.
func foreignFields(doc *model.Application) (paths []string) {
	allowed := Fields()
	for path, fields := range doc.PartFields() {
		list, _, _ := strings.Cut(path, "[")
		i := slices.IndexFunc(fields, func(field string) bool {
			isUnlisted := allowed[list] != nil && !slices.Contains(allowed[list], field)
			return isUnlisted || field == "when" || field == "each"
		})
		if i >= 0 {
			paths = append(paths, path+"."+fields[i])
		}
	}

	return paths
}

// foreignValues returns the paths of the unsupported features that foreignFields doesn't see.
func foreignValues(doc *model.Application) (paths []string) {
	for i := range doc.Packages {
		if doc.Packages[i].Latest() {
			paths = append(paths, model.ItemPath("packages", i)+".ensure")
		}
	}

	for i := range doc.Handlers {
		if doc.Handlers[i].FollowsResources() {
			paths = append(paths, model.ItemPath("handlers", i)+".on")
		}
	}

	for i := range doc.Parameters {
		if doc.Parameters[i].Generate != 0 {
			paths = append(paths, model.ItemPath("parameters", i)+".generate")
		}
	}

	if len(doc.FollowedBy) > 0 {
		paths = append(paths, "followedBy")
	}

	if len(doc.Warnings) > 0 {
		paths = append(paths, "warnings")
	}

	return paths
}
