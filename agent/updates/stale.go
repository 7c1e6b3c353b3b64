package updates

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype/version"
)

// deletedCode matches an executable mapping of a deleted file, and captures its path. Programs that generate code map
// files outside these directories.
var deletedCode = pattern.Lazy(`(?m)^\S+ ..x. \S+ \S+ \d+ +(/(?:usr|lib\w*|s?bin|opt|srv)/.*) \(deleted\)$`)

// staleServices returns the sorted units of systemd whose processes run replaced programs, libraries or scripts. root
// is the root directory.
func staleServices(root fs.FS) (units []string) {
	for _, f := range staleFiles(root, time.Now().Add(-sys.SinceBoot())) {
		// Elsewhere, a changed file on the command line may be the service's own database or log.
		if !f.isScript || f.isInSystemDirectory() {
			units = append(units, f.unit)
		}
	}

	slices.Sort(units)
	return slices.Compact(units)
}

// process is a process of a system service.
type process struct {
	dir  string // below the root directory
	unit string
}

// serviceProcesses returns the processes of the system services. root is the root directory.
func serviceProcesses(root fs.FS) (processes []process) {
	dirs, _ := fs.Glob(root, "proc/[0-9]*") // the pattern is valid
	own, _ := fs.ReadLink(root, "proc/self/ns/pid")
	for _, dir := range dirs {
		unit := unitOf(root, dir)

		// Processes in another PID namespace belong to containers, and are skipped.
		if namespace, _ := fs.ReadLink(root, dir+"/ns/pid"); unit != "" && namespace == own {
			processes = append(processes, process{dir, unit})
		}
	}

	return processes
}

// serviceGroup captures the outermost slice and the service of a process. A service can choose any slice.
var serviceGroup = pattern.Lazy(`(?m):/([^/\n]+)\.slice/(?:[^/\n]+\.slice/)*([\w:.@\\-]+\.service)(/|$)`)

// unitOf returns the system service of a process, or "".
func unitOf(root fs.FS, dir string) string {
	if m := serviceGroup().FindStringSubmatch(readText(root, dir+"/cgroup")); m != nil && m[1] != "user" {
		return m[2]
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

// kernelNumber matches the release of a kernel without its flavor. Debian 13 numbers its rebuilds after the name of the
// distribution, as in 6.12.90+deb13.1-amd64.
var kernelNumber = pattern.Lazy(`^\d+([.-]\d+)*(\+deb\d+([.+]\d+)*)?`)

// kernelBuild returns the version string in the header of an x86 kernel image, which ends like the output of uname -v.
// It returns "" for any other file. See "The Linux/x86 Boot Protocol".
func kernelBuild(root fs.FS, name string) string {
	const base, magicAt, pointerAt, maxHeader = 0x200, 0x202, 0x20e, 65 << 10
	file, err := root.Open(name)
	if err != nil {
		return ""
	}

	defer file.Close()

	header, err := io.ReadAll(io.LimitReader(file, maxHeader))
	if err != nil || len(header) < pointerAt+2 || !bytes.HasPrefix(header[magicAt:], []byte("HdrS")) {
		return ""
	}

	start := min(base+int(binary.LittleEndian.Uint16(header[pointerAt:])), len(header))
	text, _, _ := bytes.Cut(header[start:], []byte{0})
	return string(text)
}

// isKernelReplaced reports whether the image of the running kernel's release now has another build. Debian keeps the
// release of a kernel as long as its interface for modules stays the same.
func isKernelReplaced(root fs.FS, release string) bool {
	running := strings.TrimSpace(readText(root, "proc/sys/kernel/version"))
	installed := kernelBuild(root, "boot/vmlinuz-"+release)
	return strings.HasPrefix(installed, release+" ") && !strings.Contains(installed, running)
}

// rebootReasons returns why a machine with some stale services needs a reboot.
func rebootReasons(root fs.FS, stale []string) []string {
	reasons := markedReasons(root)
	running := strings.TrimSpace(readText(root, "proc/sys/kernel/osrelease"))
	images, _ := fs.Glob(root, "boot/vmlinu[xz]-*") // the pattern is valid
	newest := running
	for _, image := range images {
		if _, release, _ := strings.Cut(image, "-"); version.Debian(kernelNumber().FindString(release),
			kernelNumber().FindString(newest)) > 0 {
			newest = release
		}
	}

	switch {
	case exists(root, "run/systemd/container") || exists(root, ".dockerenv"):
		// A container has the kernel of its host.
	case newest != running:
		reasons = append(reasons, fmt.Sprintf("kernel %q is installed, but %q runs", newest, running))
	case isKernelReplaced(root, running):
		reasons = append(reasons, fmt.Sprintf("another build of kernel %q is installed", running))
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
