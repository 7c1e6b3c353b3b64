package agent

import (
	"encoding/json"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// A failed step normally ends its order. But a local user can make a step fail at will, for example by replacing ~/.ssh
// with a link, and would then keep their access to other accounts. After such a failure, the steps that may revoke
// access still run, and a rollback leaves the keys and sudo rules as they are.

const (
	usersType   = "users"
	groupsType  = "groups"
	sshKeysType = "sshkeys"
	sudoersType = "sudoers"
)

// isSkipped reports whether an earlier failure keeps step num from running.
func (ex *execution) isSkipped(num int) bool {
	if !ex.failed || ex.steps == nil {
		return ex.failed
	}

	s := ex.steps[num]
	if ex.stillRevokes && s.mayRevokeAccess() {
		return false
	}

	return !ex.completesRiskyStep(s)
}

// mayRevokeAccess reports whether a step can take access away. That includes every step for keys and sudo rules: an
// edit can drop some, and removing old ones without adding their successors would lock people out.
func (s step) mayRevokeAccess() bool {
	switch s.Type {
	case sshKeysType, sudoersType:
		return true
	case usersType:
		var want struct{ Ensure string }
		return json.Unmarshal(s.Want, &want) == nil && want.Ensure == resource.Absent
	}

	return false
}

func (s step) isAccount() bool { return s.Type == usersType || s.Type == groupsType }

// keptSteps returns the steps that stay if some failed steps or their services cause a rollback. Those are the changes
// to keys and sudo rules, and to the accounts of other applications. The restored services may need their own accounts.
func (ex *execution) keptSteps(failed ...int) (kept []int) {
	hasFailed := map[string]bool{}
	removesService := map[string]bool{}
	for _, s := range ex.steps {
		if slices.Contains(failed, s.num) {
			hasFailed[s.Origin.Application] = true
		}

		if s.controlsUnit() && s.Verb == wire.VerbRelease {
			removesService[s.Origin.Application] = true
		}
	}

	for _, r := range ex.results[:min(len(ex.results), len(ex.steps))] {
		s := ex.steps[r.Step]
		mayBeNeeded := hasFailed[s.Origin.Application] || (s.Verb == wire.VerbRelease && removesService[s.Origin.Application])
		isAccess := s.Type == sshKeysType || s.Type == sudoersType || (s.isAccount() && !mayBeNeeded)
		if isAccess && r.Status == wire.StatusOK && !s.isRisky() && !s.awaitsSuccessor() {
			kept = append(kept, r.Step)
		}
	}

	return kept
}

// mayBeSabotage reports whether a local user may have caused the failure of a step.
func (ex *execution) mayBeSabotage(r wire.StepResult) bool {
	if r.Status != wire.StatusError || ex.steps == nil || ex.expired || ex.closed != "" {
		return false
	}

	s := ex.steps[r.Step]
	switch {
	case s.Fail != "", s.Type == mountsType: // examining a mount point hangs if its server is down
		return false
	case s.Type == sshKeysType, s.Type == resourcetype.PermissionsName: // their ids don't tell which paths they reach
		return true
	}

	name, _, _ := strings.Cut(s.Resource, "#")
	paths, ok := ex.a.types.Get("directories").(resource.ExposureChecker)
	return ok && path.IsAbs(name) && paths.IsExposed(name)
}
