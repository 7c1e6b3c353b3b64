package agent

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/risky"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// A failed build breaks no service yet, because it stops the order before the restarts. But the new code is on the
// disk without what it needs, so the next restart would fail. The agent therefore reverts the order.

// isCode reports whether a step is about a checkout, an archive, a virtualenv, or a file of a tree, whose name is
// TREE/PATH.
func (s step) isCode() bool {
	return resourcetype.HoldsCode(s.Type) || (s.Type == filesType && strings.Contains(s.Origin.Name, "/"))
}

// changedInputs returns the steps that have changed what a build works on. Any file may list a virtualenv's packages.
func (ex *execution) changedInputs(build step) (inputs []step) {
	for _, s := range ex.steps[:build.num] {
		if s.sharesApplication(build) && ex.changed(s.num) && (s.isCode() || build.Type == resourcetype.Virtualenvs) {
			inputs = append(inputs, s)
		}
	}

	return inputs
}

func (ex *execution) buildsNewCode(s step) bool { return s.Builds && len(ex.changedInputs(s)) > 0 }

// formerVersion returns a step's resource as it was last applied. Its id differs if its script or path was edited.
func (ex *execution) formerVersion(s step) (expectation, bool) {
	if last, ok := ex.a.store.get(s.Type, s.Resource); ok {
		return last, true
	}

	for _, id := range ex.a.store.list(s.Type) {
		if last, _ := ex.a.store.get(s.Type, id); last.Origin == s.Origin {
			return last, true
		}
	}

	return expectation{}, false
}

// previousBuild returns the command that builds the old code. Its attributes are nil if the command is new.
func (ex *execution) previousBuild(s step) (id string, want json.RawMessage) {
	switch last, ok := ex.formerVersion(s); {
	case ok:
		return last.Resource, last.Want
	case !ex.isStandalone:
		return s.Resource, nil
	case s.Verb == wire.VerbAct: // a standalone run knows only the current version
		return s.Resource, s.Args
	}

	return s.Resource, s.Want
}

// buildFailure says why a failed build reverts the order, or returns the zero value.
func (ex *execution) buildFailure(v verdict) risky.Rejection {
	num := slices.IndexFunc(ex.steps, func(s step) bool {
		status := ex.results[s.num].Status
		return (status == wire.StatusError || status == wire.StatusInterrupted) && ex.buildsNewCode(s)
	})
	if num < 0 || !ex.hasOldCode(ex.steps[num]) || ex.mayHaveMigrated(v) {
		return risky.Rejection{}
	}

	return risky.Rejection{
		Reason:     "the build failed\n" + ex.results[num].Error,
		Step:       num,
		FailedStep: &num,
		Kept:       ex.keptSteps(num),
	}
}

// hasOldCode reports whether a rollback has a version to return to. A first installation has none.
func (ex *execution) hasOldCode(build step) bool {
	_, wasApplied := ex.formerVersion(build)
	return wasApplied || slices.ContainsFunc(append(ex.changedInputs(build), build), func(s step) bool {
		return s.isCode() && ex.trial.FoundResource(s.num)
	})
}

// mayHaveMigrated reports whether the data may no longer suit the old code. A command with once doesn't count if this
// host was chosen to run it, and hasn't reached it.
func (ex *execution) mayHaveMigrated(v verdict) bool {
	isWaiting := map[string]bool{}
	for _, s := range ex.steps {
		if s.Once && s.Verb == wire.VerbAct {
			isWaiting[s.Resource] = ex.results[s.num].Status == wire.StatusSkipped
		}
	}

	mayHaveRun := slices.ContainsFunc(ex.steps, func(s step) bool { return s.Once && !isWaiting[s.Resource] })
	return mayHaveRun || ex.irreversibleReason() != "" || slices.ContainsFunc(v.problems, health.Problem.IsStarting)
}
