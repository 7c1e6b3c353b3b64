package site

import (
	"os"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/panics"
)

// StartChecked is like Start, and fails the test at its end if a node has recovered from a panic.
func StartChecked(t testing.TB, cfg Config) (*Site, error) {
	s, err := Start(t.Context(), cfg)
	if err == nil {
		t.Cleanup(func() {
			for _, n := range s.Nodes {
				n.CheckPanics(t)
			}
		})
	}

	return s, err
}

// CheckPanics fails the test if the process has logged that it recovered from a panic.
func (p *Process) CheckPanics(t testing.TB) {
	t.Helper()

	// Some tests replace the log with a pipe.
	if info, err := os.Stat(p.Log); err != nil || !info.Mode().IsRegular() {
		return
	}

	log, err := os.ReadFile(p.Log)
	if err != nil {
		t.Error(err)
	}

	CheckPanics(t, string(log))
}

// CheckPanics fails the test with the first recovered panic in a node's log.
func CheckPanics(t testing.TB, log string) {
	t.Helper()
	for line := range strings.Lines(log) {
		if strings.Contains(line, panics.LogMessage) {
			t.Error(line)
			return
		}
	}
}
