package main

import (
	"strings"
	"testing"
)

func TestProvidersAreShownWithReasons(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		args   string
		status int
		want   string
	}{
		{"providers --service-manager openrc", exitOK, "the setting service-manager names openrc"},
		{"providers --service-manager upstart", exitUsage, "use systemd, openrc or sysv"},
		{"providers -o json --root " + t.TempDir(), exitOK, `"name": "none"`},
		{"inventory facts --service-manager openrc", exitOK, `"provider.services": "openrc"`},
	} {
		var out strings.Builder
		if status := command(t.Context(), strings.Fields(c.args), &out, &out); status != c.status ||
			!strings.Contains(out.String(), c.want) {
			t.Errorf("%s exited with %d, want %d and %q:\n%s", c.args, status, c.status, c.want, out.String())
		}
	}
}
