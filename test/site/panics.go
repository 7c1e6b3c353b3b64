package site

import (
	"errors"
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

// FindPanics returns an error if a node has logged that it recovered from a panic.
func (s *Site) FindPanics() error {
	var errs []error
	for _, n := range s.Nodes {
		errs = append(errs, n.findPanic())
	}

	return errors.Join(errs...)
}

// CheckPanics fails the test if the process has logged that it recovered from a panic.
func (p *Process) CheckPanics(t testing.TB) {
	t.Helper()
	if err := p.findPanic(); err != nil {
		t.Error(err)
	}
}

func (p *Process) findPanic() error {
	// Some tests replace the log with a pipe.
	if info, _ := os.Stat(p.Log); info == nil || !info.Mode().IsRegular() {
		return nil
	}

	log, err := os.ReadFile(p.Log)
	return errors.Join(err, firstPanic(string(log)))
}

// CheckPanics fails the test with the first recovered panic in a node's log.
func CheckPanics(t testing.TB, log string) {
	t.Helper()
	if err := firstPanic(log); err != nil {
		t.Error(err)
	}
}

func firstPanic(log string) error {
	for line := range strings.Lines(log) {
		if strings.Contains(line, panics.LogMessage) {
			return errors.New(line)
		}
	}

	return nil
}
