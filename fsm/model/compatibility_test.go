package model_test

import (
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/systems"
)

func TestCompatibilityMatchesClonesFamiliesAndLeastVersions(t *testing.T) {
	for _, c := range []struct {
		entry       model.Compatibility
		id, version string
		want        bool
	}{
		{model.Compatibility{Type: "rhel", Version: "9"}, "rocky", "9.4", true},
		{model.Compatibility{Type: "rhel", Version: "1"}, "rocky", "10.0", false},
		{model.Compatibility{Type: "rhel"}, "fedora", "42", false},
		{model.Compatibility{Type: "rocky"}, "rhel", "9.4", false},
		{model.Compatibility{Family: "redhat"}, "fedora", "42", true},
		{model.Compatibility{Family: "debian"}, "ubuntu", "24.04", true},
		{model.Compatibility{Family: "debian"}, "rocky", "9.4", false},
		{model.Compatibility{Type: "debian", MinVersion: "12"}, "ubuntu", "24.04", false},
		{model.Compatibility{Type: "debian", MinVersion: "12"}, "debian", "12", true},
		{model.Compatibility{Type: "debian", MinVersion: "12"}, "debian", "9", false},
		{model.Compatibility{Type: "debian", MinVersion: "12"}, "debian", "", false},
		{model.Compatibility{Type: "rhel", MinVersion: "9.4"}, "almalinux", "9.10", true},
		{model.Compatibility{MinVersion: "1"}, "debian", "12", false},
	} {
		system := systems.System{ID: c.id, Family: systems.Family(c.id), Version: c.version}
		if got := c.entry.Matches(system); got != c.want {
			t.Errorf("%s matches %s %s: %v, want %v", c.entry, c.id, c.version, got, c.want)
		}
	}
}
