package systems

import "github.com/muster-hq/muster/internal/resourcetype/version"

// MinPodman is the first version of Podman whose Quadlet has everything that containers need.
const MinPodman = "4.6"

// HasOldPodman reports whether the system's own Podman package is known to be older than MinPodman.
func (s System) HasOldPodman() bool {
	isBefore := func(first string) bool { return s.Version != "" && version.Debian(s.Version, first) < 0 }
	switch {
	case s.ID == "debian" || s.ID == "raspbian":
		return isBefore("13")
	case s.ID == "ubuntu":
		return isBefore("24.04")
	case IsRHEL(s.ID) && s.Version != "8" && s.Version != "9": // CentOS Stream has no minor version, and is current
		return isBefore("8.9") || (!isBefore("9") && isBefore("9.3"))
	}

	return false
}
