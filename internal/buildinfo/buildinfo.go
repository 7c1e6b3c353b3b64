// Package buildinfo determines the version of the running program.
package buildinfo

import (
	"cmp"
	"fmt"
	"runtime/debug"
	"strings"
)

// Version returns linked, which is the version that the linker set. If linked is empty, as it is after go install,
// Version returns the module's version without its "v", or "dev" if Go recorded none.
func Version(linked string) string {
	info, _ := debug.ReadBuildInfo()
	return cmp.Or(linked, moduleVersion(info))
}

func moduleVersion(info *debug.BuildInfo) string {
	if info == nil || !strings.HasPrefix(info.Main.Version, "v") {
		return "dev"
	}

	return strings.TrimPrefix(info.Main.Version, "v")
}

// Series returns the major and minor number of a version such as 0.2.1 or v0.2.1-3-gabc. It returns false for a build
// that doesn't descend from a release, such as dev, a commit's hash or 0.0.0-TIME-HASH.
func Series(version string) (major, minor int, ok bool) {
	_, err := fmt.Sscanf(strings.TrimPrefix(version, "v"), "%d.%d.", &major, &minor)
	return major, minor, err == nil && major+minor > 0
}
