// Package systems knows how Linux distributions are related, and which of them Muster supports.
package systems

import "slices"

// The families of distributions. The members of a family share a package manager and most paths.
const (
	Debian = "debian"
	RedHat = "redhat"
	SUSE   = "suse"
	Arch   = "arch"
	Alpine = "alpine"
)

// Family returns the family of a distribution, given the ID and ID_LIKE values of its os-release file in that order.
// A distribution that belongs to no known family is its own family.
func Family(ids ...string) string {
	for _, id := range ids {
		switch id {
		case Debian, "ubuntu", "raspbian":
			return Debian
		case RedHat, "rhel", "rocky", "almalinux", "centos", "ol", "fedora", "amzn", "openEuler", "openeuler":
			return RedHat
		case SUSE, "sles", "sles_sap", "sled", "opensuse", "opensuse-leap", "opensuse-tumbleweed":
			return SUSE
		case Arch, Alpine:
			return id
		}
	}

	if len(ids) == 0 {
		return ""
	}

	return ids[0]
}

// IsRHEL reports whether a distribution is Red Hat Enterprise Linux or a clone with the same version numbers.
func IsRHEL(id string) bool {
	return slices.Contains([]string{"rhel", "rocky", "almalinux", "centos", "ol"}, id)
}
