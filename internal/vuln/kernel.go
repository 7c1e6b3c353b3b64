package vuln

import (
	"cmp"
	"regexp"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

var (
	// wrapperSource matches the source packages that only sign a kernel or depend on the newest one. It captures the part
	// of the name that the kernel's own source has too: linux-signed-aws wraps linux-aws, and linux-signed-amd64 linux.
	wrapperSource = regexp.MustCompile(
		`^linux-(?:signed|meta|latest|restricted-modules|restricted-signatures)(-.+?)??(?:-amd64|-arm64|-i386)?$`)
	// kernelSourceName matches sources that are known to be kernels. Names such as linux-pam and linux-firmware rule out
	// a simple prefix.
	kernelSourceName = regexp.MustCompile(`^(linux(-lts|-rpi|-edge|-stable|-virt|-\d+\.\d+)?|kernel(-rt)?)$`)
	// kernelPart matches the binary packages of all other kernels.
	kernelPart = regexp.MustCompile(`^linux-(.+-)?(image|headers|modules|tools|buildinfo|source)-|^linux-.*tools-common$`)
	// kernelImage matches the Debian packages that contain a kernel, as opposed to those that depend on the newest one.
	kernelImage = regexp.MustCompile(`^linux-image-(unsigned-)?\d`)
	// ubuntuMetaVersion matches a version like 5.15.0.125.124, which depends on the kernel 5.15.0-125.
	ubuntuMetaVersion = regexp.MustCompile(`^(\d+\.\d+\.\d+)\.(\d+)\.\d+`)
)

// kernelSource returns the source package of a kernel, if p was built from one. That includes packages without kernel
// code, such as linux-libc-dev.
func kernelSource(p patch.Package) (name string, ok bool) {
	name = cmp.Or(p.Source, p.Name)
	if !strings.HasPrefix(name, "linux") && !strings.HasPrefix(name, "kernel") {
		return name, false
	}

	if m := wrapperSource.FindStringSubmatch(name); m != nil {
		return "linux" + m[1], true
	}

	return name, kernelSourceName.MatchString(name) || kernelPart.MatchString(p.Name)
}

// isImage reports whether an installed package has a kernel that can replace the running one.
func isImage(p, running patch.Package) bool {
	return p.Name == running.Name || kernelImage.MatchString(p.Name)
}

// offeredKernel returns the version of the kernel that an update of the package p installs, or false if it installs no
// kernel.
func offeredKernel(p, running patch.Package, offered string) (version string, ok bool) {
	if m := ubuntuMetaVersion.FindStringSubmatch(offered); m != nil && strings.HasPrefix(p.Source, "linux-meta") {
		// The number after the dash identifies a kernel, so it is as new as any fix with that number.
		offered = m[1] + "-" + m[2] + ".99999"
	}

	return offered, p.Name == running.Name || strings.HasPrefix(p.Name, "linux-image-")
}
