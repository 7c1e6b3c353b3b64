package systems

import (
	"strings"
	"testing"
)

func TestFamilyFollowsTheIDOrItsClosestRelative(t *testing.T) {
	for ids, want := range map[string]string{
		"linuxmint ubuntu debian":  Debian,
		"rocky rhel centos fedora": RedHat,
		"openEuler":                RedHat,
		"amzn":                     RedHat,
		"sles":                     SUSE,
		"manjaro arch":             Arch,
		"gentoo":                   "gentoo",
		"":                         "",
	} {
		if got := Family(strings.Fields(ids)...); got != want {
			t.Errorf("Family(%s) = %q, want %q", ids, got, want)
		}
	}
}
