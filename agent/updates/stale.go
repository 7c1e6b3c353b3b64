package updates

import (
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/collection/version"
)

// deletedCode matches an executable mapping of a deleted file. Programs that generate code map files outside these
// directories.
var deletedCode = regexp.MustCompile(`(?m)^\S+ ..x. \S+ \S+ \d+ +/(usr|lib\w*|s?bin|opt|srv)/.* \(deleted\)$`)

// staleServices returns the sorted units of systemd whose processes run deleted programs or libraries. root is the root
// directory.
func staleServices(root fs.FS) (units []string) {
	processes, _ := fs.Glob(root, "proc/[0-9]*") // the pattern is valid
	own, _ := fs.ReadLink(root, "proc/self/ns/pid")
	for _, dir := range processes {
		unit := unitOf(root, dir)

		// Processes in another PID namespace belong to containers, and are skipped.
		if namespace, _ := fs.ReadLink(root, dir+"/ns/pid"); unit == "" || namespace != own || slices.Contains(units, unit) {
			continue
		}

		if deletedCode.MatchString(readText(root, dir+"/maps")) {
			units = append(units, unit)
		}
	}

	slices.Sort(units)
	return units
}

var serviceGroup = regexp.MustCompile(`(?m):/system\.slice/(?:[^/\n]+\.slice/)*([\w:.@\\-]+\.service)(/|$)`)

// unitOf returns the system service of a process, or "".
func unitOf(root fs.FS, dir string) string {
	if m := serviceGroup.FindStringSubmatch(readText(root, dir+"/cgroup")); m != nil {
		return m[1]
	}

	return ""
}

// readText returns the content of a file, or "": a process may end at any time.
func readText(root fs.FS, name string) string {
	data, _ := fs.ReadFile(root, name)
	return string(data)
}

func exists(root fs.FS, name string) bool {
	_, err := fs.Stat(root, name)
	return err == nil
}

func isBus(unit string) bool { return unit == "dbus.service" || unit == "dbus-broker.service" }

// markedReasons returns the files with which packages ask for a reboot.
func markedReasons(root fs.FS) (reasons []string) {
	for _, name := range []string{"run/reboot-required", "run/reboot-needed"} {
		if exists(root, name) {
			reasons = append(reasons, "/"+name+" exists")
		}
	}

	return reasons
}

// kernelNumber matches the release of a kernel without its flavor.
var kernelNumber = regexp.MustCompile(`^\d+([.-]\d+)*`)

// rebootReasons returns why a machine with some stale services needs a reboot.
func rebootReasons(root fs.FS, stale []string) []string {
	reasons := markedReasons(root)
	running := strings.TrimSpace(readText(root, "proc/sys/kernel/osrelease"))
	images, _ := fs.Glob(root, "boot/vmlinu[xz]-*") // the pattern is valid
	newest := running
	for _, image := range images {
		if _, release, _ := strings.Cut(image, "-"); version.Debian(kernelNumber.FindString(release),
			kernelNumber.FindString(newest)) > 0 {
			newest = release
		}
	}

	// A container has the kernel of its host.
	if newest != running && !exists(root, "run/systemd/container") && !exists(root, ".dockerenv") {
		reasons = append(reasons, fmt.Sprintf("kernel %q is installed, but %q runs", newest, running))
	}

	if slices.ContainsFunc(stale, isBus) {
		reasons = append(reasons, "D-Bus runs deleted code, and cannot be restarted")
	}

	return reasons
}

// RebootReasons returns why the machine needs a reboot now.
func (m *Machine) RebootReasons() []string {
	return rebootReasons(os.DirFS("/"), staleServices(os.DirFS("/")))
}
