package inventory

import (
	"slices"
	"strings"
)

const (
	// maxMounts is the number of mounts that have facts.
	maxMounts = 32
	// maxMountDepth keeps out the mounts of containers, which come and go deep in the tree.
	maxMountDepth = 3
)

// addMountFacts adds the type, device and options of the lasting mounts in table, which has the format of fstab(5). If
// several file systems are mounted at one path, the facts describe the visible one.
func addMountFacts(facts map[string]any, table string) {
	unescape := strings.NewReplacer(`\040`, " ", `\134`, `\`)
	added := 0
	for line := range strings.Lines(strings.ToValidUTF8(table, "?")) {
		fields := strings.Fields(line)
		if len(fields) < 4 || !isLastingMount(fields[1], fields[2], fields[3]) {
			continue
		}

		point := unescape.Replace(fields[1])
		if facts["mount."+point] == nil {
			added++
		}

		if added > maxMounts && facts["mount."+point] == nil {
			continue
		}

		facts["mount."+point] = fields[2]
		facts["mountDevice."+point] = unescape.Replace(fields[0])
		facts["mountOptions."+point] = fields[3]
	}
}

// isLastingMount reports whether a mount is likely to be the administrator's, instead of belonging to the kernel, a
// container or a user's session.
func isLastingMount(point, fsType, options string) bool {
	if point == "/" || point == "/dev/shm" {
		return true
	}

	isBelow := func(dir string) bool { return strings.HasPrefix(point, dir) }
	isTransient := slices.ContainsFunc([]string{"/proc/", "/sys/", "/dev/", "/run/", "/snap/", "/media/"}, isBelow)
	isOfUser := strings.Contains(options, ",user_id=") && !strings.Contains(options, ",user_id=0,")
	isVirtual := slices.Contains([]string{"autofs", "nsfs", "overlay"}, fsType)
	return !isTransient && !isOfUser && !isVirtual && strings.Count(point, "/") <= maxMountDepth
}
