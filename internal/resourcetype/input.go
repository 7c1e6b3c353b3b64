package resourcetype

import (
	"encoding/json"
	"strings"
)

// PluginDir is the directory of the plugin executables that provide resource types.
const PluginDir = "/etc/muster-agent/collections"

// InputFiles returns the paths of the local files that a resource depends on. When one of them changes, the resource
// must be applied again.
func InputFiles(resourceType string, want json.RawMessage) []string {
	var archive Archive
	var link Link
	var virtualenv Virtualenv
	switch plugin, isPlugin := strings.CutPrefix(resourceType, PluginPrefix); {
	case isPlugin:
		return []string{PluginDir + "/" + plugin}
	case resourceType == "archives" && json.Unmarshal(want, &archive) == nil && !archive.Remote():
		return []string{archive.Source}
	case resourceType == "links" && json.Unmarshal(want, &link) == nil && link.Hard() && link.Force:
		return []string{link.Target}
	case resourceType == Virtualenvs && json.Unmarshal(want, &virtualenv) == nil && virtualenv.Requirements != "":
		return []string{virtualenv.Requirements}
	case resourceType == Containers:
		return mountedPaths(want)
	}

	return nil
}

// mountedPaths returns the paths that a container mounts. If its attributes are not rendered yet, the result includes
// the templates that may yield such paths.
func mountedPaths(want json.RawMessage) (paths []string) {
	attributes, _ := ParseObject(want)
	for _, volume := range TextsOf(attributes["volumes"]) {
		if source, _, _ := strings.Cut(volume, ":"); strings.HasPrefix(source, "/") || IsTemplate(source) {
			paths = append(paths, source)
		}
	}

	return paths
}

// HoldsCode reports whether the resources of a type fill a directory with a program, which may have to be built.
func HoldsCode(resourceType string) bool {
	return resourceType == "git" || resourceType == "archives" || resourceType == Virtualenvs
}
