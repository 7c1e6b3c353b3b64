package version

import (
	"cmp"
	"strings"
	"testing"
)

func TestVersionsAscend(t *testing.T) {
	for family, ascending := range map[string]string{
		"debian": "0:1.0~~-1 0:1.0~rc1-1 0:1.0-1~deb12u1 0:1.0-1 0:1.0-1+b1 0:1.0-10 0:1.0a-1 0:1.0+x-1 0:1.0.1-1 0:1.9-1 " +
			"0:1.10-1 0:1.a-1 0:99999999999999999999999-1 1:0.1-1",
		"RedHat": "0:1.a-1 0:1.0~rc1-1 0:1.0-1.el9 0:1.0-1.el9_2 0:1.0-1.el10 0:1.0^git1-1 0:1.0a-1 0:1.0.1-1 0:1.9-1 " +
			"0:1.10-1 1:0.1-1",
	} {
		for i, a := range strings.Fields(ascending) {
			for j, b := range strings.Fields(ascending) {
				if got := Installed(family, a, b); got != cmp.Compare(i, j) {
					t.Errorf("%s: %s against %s is %d", family, a, b, got)
				}
			}
		}
	}
}

func TestEpochAndReleaseCountOnlyIfGiven(t *testing.T) {
	for given, want := range map[string]int{"9.2p1": 0, "9.02p1": 0, "9.8": -1, "9.2p1-3": -1, "0:9.8": 1} {
		if got := Installed("debian", "1:9.2p1-2", given); got != want {
			t.Errorf("1:9.2p1-2 against %s is %d, want %d", given, got, want)
		}
	}
}
