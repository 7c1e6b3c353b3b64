package main

import (
	"strings"
	"testing"
)

func TestPauseRefusesBadInputAndDirectoryWithoutAgent(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"pause --for 0s":   "between 1s and 30d",
		"pause --for 721h": "between 1s and 30d",
		"pause --reason " + strings.Repeat("x", 201): "at most 200",
		"pause --for 31d":  "between 1s and 30d",
		"pause --for soon": "between 1s and 30d",
		"pause --for 30d":  "holds no enrolled agent",
		"pause":            "holds no enrolled agent",
		"resume":           "holds no enrolled agent",
	} {
		code, _, stderr := run(t, append(strings.Fields(line), "--state", t.TempDir())...)
		if code == 0 || !strings.Contains(stderr, want) {
			t.Errorf("%.30s: status %d, %s", line, code, stderr)
		}
	}
}
