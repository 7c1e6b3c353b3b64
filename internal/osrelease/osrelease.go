// Package osrelease reads the identity of an operating system, as os-release(5) describes it.
package osrelease

import (
	"os"
	"strings"
)

// Release has the variables of an os-release file, such as ID and VERSION_ID.
type Release map[string]string

// Read returns the release of the system below the directory root, which is "" for this machine.
// The result is empty if that system has no readable file.
func Read(root string) Release {
	data, err := os.ReadFile(root + "/etc/os-release")
	if err != nil {
		data, _ = os.ReadFile(root + "/usr/lib/os-release")
	}

	return Parse(string(data))
}

// Parse returns the variables of an os-release file, without their quotes. It ignores other lines and does not undo
// escapes.
func Parse(content string) Release {
	r := Release{}
	for line := range strings.Lines(content) {
		if key, value, ok := strings.Cut(strings.TrimSpace(line), "="); ok && !strings.HasPrefix(key, "#") {
			r[key] = strings.Trim(value, `"'`)
		}
	}

	return r
}

// IDs returns the system's id, followed by the ids of the systems that it derives from, closest first.
func (r Release) IDs() []string { return strings.Fields(r["ID"] + " " + r["ID_LIKE"]) }
