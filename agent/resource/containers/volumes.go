package containers

import (
	"crypto/sha256"
	"fmt"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// mount is something that a container's attributes mount in it.
type mount struct {
	source     string // a volume's name or a path on the host, or "" if the mount has no lasting data
	target     string
	isReadOnly bool
}

// declaredMounts returns the mounts in volumes and in the additional Quadlet lines.
func (v *version) declaredMounts() (mounts []mount) {
	for _, volume := range v.Attributes.Volumes {
		mounts = append(mounts, parseVolume(volume))
	}

	for _, line := range v.Attributes.Quadlet {
		switch key, value, _ := strings.Cut(line, "="); key {
		case "Volume":
			mounts = append(mounts, parseVolume(value))
		case "Tmpfs":
			mounts = append(mounts, parseVolume(":"+value))
		case "Mount":
			mounts = append(mounts, parseMount(value))
		}
	}

	return mounts
}

// parseVolume parses SOURCE:PATH[:OPTIONS], or the PATH of an anonymous volume.
func parseVolume(text string) mount {
	source, rest, hasSource := strings.Cut(text, ":")
	if !hasSource {
		return mount{target: text}
	}

	target, options, _ := strings.Cut(rest, ":")
	return mount{source: source, target: target, isReadOnly: slices.Contains(strings.Split(options, ","), "ro")}
}

// parseMount parses the value of Podman's option --mount.
func parseMount(text string) (m mount) {
	for option := range strings.SplitSeq(text, ",") {
		switch key, value, _ := strings.Cut(option, "="); key {
		case "source", "src":
			m.source = value
		case "destination", "dest", "dst", "target":
			m.target = value
		case "readonly", "ro":
			m.isReadOnly = value != "false"
		}
	}

	return m
}

// imageVolumePaths returns the paths for which the image asks for a volume, and that no declared mount covers.
func (v *version) imageVolumePaths() (dirs []string) {
	mounts := v.declaredMounts()
	for _, dir := range v.Image.Volumes {
		dir = path.Join("/", dir)
		isCovered := slices.ContainsFunc(mounts, func(m mount) bool {
			return strings.HasPrefix(dir+"/", path.Clean(m.target)+"/")
		})

		// A colon would start the mount's options. It comes from a mistake such as VOLUME ./data:/data.
		if !isCovered && !strings.Contains(dir, ":") && !slices.Contains(dirs, dir) {
			dirs = append(dirs, dir)
		}
	}

	return dirs
}

// imageVolumeName returns the name of the volume for a path that a container's image declares. The name is also valid
// in volumes, so that a renamed container can keep its data. The hash tells /a/b from /a-b.
func imageVolumeName(container, dir string) string {
	readable := regexp.MustCompile(`\W`).ReplaceAllString(container+dir, "-")
	return fmt.Sprintf("muster-%.100s-%.4x", readable, sha256.Sum256([]byte(container+dir)))
}

// volumeNames returns the volumes in the version's attribute volumes, and those for its image.
func (v *version) volumeNames(container string) []string {
	_, names := v.Attributes.Sources()
	for _, dir := range v.imageVolumePaths() {
		names = append(names, imageVolumeName(container, dir))
	}

	return names
}

// hasWritableVolumes reports whether the version can change data that outlives it, in a volume or in a directory of
// the host. A single mounted file or socket doesn't count.
func (v *version) hasWritableVolumes() bool {
	return len(v.imageVolumePaths()) > 0 || slices.ContainsFunc(v.declaredMounts(), mount.holdsWritableData)
}

func (m mount) holdsWritableData() bool {
	if m.isReadOnly || m.source == "" {
		return false
	}

	// When in doubt, assume that there is data.
	info, err := os.Stat(m.source)
	return !path.IsAbs(m.source) || err != nil || info.IsDir()
}

// describeDetachedVolumes names the current volumes that want no longer mounts, or returns "". A plan pulls no image,
// so it assumes that a new image declares the same volumes.
func (ct *container) describeDetachedVolumes(want *resourcetype.Container) string {
	kept := newVersion(ct.name, want, ct.Current.Image).volumeNames(ct.name)
	detached := slices.DeleteFunc(ct.Current.volumeNames(ct.name), func(name string) bool {
		return slices.Contains(kept, name)
	})
	if len(detached) == 0 {
		return ""
	}

	return "it will no longer see the data in volume " + strings.Join(detached, ", ")
}
