// Package buildinfo determines the version of the running program.
package buildinfo

import (
	"cmp"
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
