//go:build lab

package sandbox

import (
	"os"
	"strings"
	"testing"
)

func TestSandboxLeavesTheMachineUnchanged(t *testing.T) {
	var s *Sandbox
	files := []string{"/etc/muster-sandbox", "/run/muster-sandbox", "/var/lib/muster-sandbox"}
	t.Run("inside", func(t *testing.T) {
		s = New(t)
		s.Run(t, "touch", files...)
		s.Start(t, "daemon", "sleep", "infinity")
		if out := s.Run(t, "ip", "-o", "address"); strings.Count(out, "\n") != strings.Count(out, ": lo ") {
			t.Errorf("the sandbox has the addresses\n%s", out)
		}

		if got := strings.TrimSpace(s.Run(t, "pwd")); got != s.Dir {
			t.Errorf("commands run in %s", got)
		}

		const rewrite = `value=$(cat /proc/sys/kernel/panic); echo $value >/proc/sys/kernel/panic`
		if out, _ := s.Command(t.Context(), "sh", "-c",
			rewrite).CombinedOutput(); !strings.Contains(string(out), "Read-only") {
			t.Errorf("writing a setting of the kernel: %q", out)
		}
	})

	if s == nil {
		return
	}

	for _, path := range append(append(files, s.Dir), s.groups.dirs...) {
		if _, err := os.Stat(path); err == nil {
			t.Errorf("%s is left", path)
		}
	}
}
