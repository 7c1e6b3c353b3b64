package collection

import (
	"encoding/json"
	"strings"
)

// PluginDir is the directory of the plugin executables that provide resource types.
const PluginDir = "/etc/muster-agent/collections"

// InputFile returns the path of the local file that a resource depends on, or "". When that file changes, the resource
// must be applied again.
func InputFile(collection string, want json.RawMessage) string {
	var archive Archive
	var link Link
	switch plugin, isPlugin := strings.CutPrefix(collection, PluginPrefix); {
	case isPlugin:
		return PluginDir + "/" + plugin
	case collection == "archives" && json.Unmarshal(want, &archive) == nil && !archive.Remote():
		return archive.Source
	case collection == "links" && json.Unmarshal(want, &link) == nil && link.Hard() && link.Force:
		return link.Target
	}

	return ""
}
