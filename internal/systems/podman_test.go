package systems

import (
	"strings"
	"testing"
)

func TestOnlyKnownReleasesHaveAnOldPodman(t *testing.T) {
	for system, want := range map[string]bool{
		"debian 12": true, "debian 9": true, "debian 13": false, "debian ": false,
		"ubuntu 22.04": true, "ubuntu 24.04": false,
		"centos 7": true, "rocky 8.8": true, "rocky 8.10": false, "rhel 9.2": true, "rhel 9.3": false, "centos 9": false,
		"almalinux 10.0": false, "fedora 42": false, " ": false,
	} {
		id, version, _ := strings.Cut(system, " ")
		if got := (System{ID: id, Version: version}).HasOldPodman(); got != want {
			t.Errorf("%q: got %t, want %t", system, got, want)
		}
	}
}
