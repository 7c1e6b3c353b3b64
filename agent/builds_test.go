package agent

import (
	"errors"
	"testing"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

func TestCorrectionRestartsOnlyAfterItsBuildHasSucceeded(t *testing.T) {
	t.Parallel()
	withEnforcement(t, func(s *enforcing) {
		// The test agent has no commands, so a reload stands for the build.
		s.deliver(s.policy(func(r *wire.Rules) {
			groups := r.Applications[0]
			groups[1].Notifies = []string{"n"}
			groups[2].Rule = wire.Rule{}
			build := wire.RuleGroup{Type: "services", Resources: []string{"s"}, Action: "try-reload", Handles: "n", Builds: true}
			r.Applications[0] = []wire.RuleGroup{groups[1], build, groups[2]}
		}))
		s.expectWork(10 * time.Second)
		s.files.set("/b", "2")
		s.expectWork(time.Minute, "/b=1", "try-reload s", "restart s")

		actions := 0
		s.services.mu.Lock()
		s.services.hook = func(call, _ string) error {
			if call != "act" {
				return nil
			}

			actions++
			return errors.New("no")
		}
		s.services.mu.Unlock()

		s.files.set("/b", "2")
		advanceTime(time.Hour)
		if actions != 1 {
			t.Errorf("%d actions ran, want only the build", actions)
		}
	})
}

func TestFailedBuildIsUndoneOnlyIfNoHostCanHaveMigrated(t *testing.T) {
	t.Parallel()
	stores := step{Step: wire.Step{Resource: "migrate", Verb: wire.VerbApply, Once: true}}
	runs := step{Step: wire.Step{Resource: "migrate", Verb: wire.VerbAct, Once: true}, num: 1}
	for name, c := range map[string]struct {
		steps  []step
		status wire.Status
		want   bool
	}{
		"it has run here":      {[]step{stores, runs}, wire.StatusOK, true},
		"another host runs it": {[]step{stores}, wire.StatusSkipped, true},
		"it was never reached": {[]step{stores, runs}, wire.StatusSkipped, false},
	} {
		ex := &execution{a: &Agent{}, steps: c.steps, results: []wire.StepResult{{Status: c.status}, {Status: c.status}}}
		if got := ex.mayHaveMigrated(verdict{}); got != c.want {
			t.Errorf("%s: mayHaveMigrated = %t", name, got)
		}
	}
}
