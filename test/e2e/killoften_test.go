//go:build lab

package e2e

import "testing"

// TestKillAtManyMoments is TestKill with more trials than make test has time for.
func TestKillAtManyMoments(t *testing.T) { testKill(t, 20) }
