package agent

import (
	"slices"
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
)

func TestRollbackRestoresAnOldKeyOnlyIfItsSuccessorMayBeGone(t *testing.T) {
	release := wire.Step{Type: sshKeysType, Verb: wire.VerbRelease, Resource: "kim#laptop", Successor: "sshkeys/kim#phone"}
	successor := wire.Step{Type: sshKeysType, Verb: wire.VerbApply, Resource: "kim#phone"}
	riskySuccessor := successor
	riskySuccessor.Risky = &wire.Risky{}
	service := wire.Step{Type: "services", Verb: wire.VerbApply, Resource: "shop"}

	for name, c := range map[string]struct {
		successor wire.Step
		statuses  []wire.Status // of the release, the successor and the service
		isKept    bool
	}{
		"only the service fails":   {successor, []wire.Status{wire.StatusOK, wire.StatusOK, wire.StatusError}, true},
		"the successor fails":      {successor, []wire.Status{wire.StatusOK, wire.StatusError}, false},
		"the successor hasn't run": {successor, []wire.Status{wire.StatusOK}, false},
		"the successor is risky":   {riskySuccessor, []wire.Status{wire.StatusOK, wire.StatusOK, wire.StatusError}, false},
	} {
		t.Run(name, func(t *testing.T) {
			var ex execution
			for num, s := range []wire.Step{release, c.successor, service} {
				ex.steps = append(ex.steps, step{Step: s, num: num})
			}

			for num, status := range c.statuses {
				ex.results = append(ex.results, wire.StepResult{Step: num, Status: status})
			}

			if kept := ex.keptSteps(len(c.statuses) - 1); slices.Contains(kept, 0) != c.isKept {
				t.Errorf("the rollback keeps the steps %v", kept)
			}
		})
	}
}
