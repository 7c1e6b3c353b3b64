package agent

import (
	"context"
	"encoding/json"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/risky"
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
	if s.Type == usersType {
		var want struct{ Ensure string }
		return json.Unmarshal(s.Want, &want) == nil && want.Ensure == resource.Absent
	}

	return s.isKeyOrRule()
}

func (s step) isKeyOrRule() bool {
	return s.Type == sshKeysType || s.Type == sudoersType || risky.IsAccessFile(s.Resource)
}

// changesOnlyAccess reports whether all steps are about accounts, keys or sudo rules, and none is risky.
func (ex *execution) changesOnlyAccess() bool {
	return !slices.ContainsFunc(ex.steps, func(s step) bool { return s.isRisky() || (!s.isAccount() && !s.isKeyOrRule()) })
}

// mayMoveKeys reports whether a step removes an authorized_keys file while the order reconfigures sshd. The keys may
// have moved to a file that the old configuration doesn't read.
func (ex *execution) mayMoveKeys(s step) bool {
	editsSSH := func(other step) bool { return strings.HasPrefix(other.Resource, "/etc/ssh/") && ex.changed(other.num) }
	return s.Verb == wire.VerbRelease && strings.HasSuffix(s.Resource, "/authorized_keys") &&
		slices.ContainsFunc(ex.steps, editsSSH)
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
		isAccess := (s.isKeyOrRule() && !ex.mayMoveKeys(s)) || (s.isAccount() && !mayBeNeeded)
		if isAccess && r.Status == wire.StatusOK && !s.isRisky() && !ex.mayLoseSuccessor(s) {
			kept = append(kept, r.Step)
		}
	}

	return kept
}

// mayLoseSuccessor reports whether a step has released a resource to make room for one that has failed, or that a
// rollback may take away. Keeping the release could then lock people out.
func (ex *execution) mayLoseSuccessor(release step) bool {
	if !release.awaitsSuccessor() {
		return false
	}

	if release.Type != sshKeysType && release.Type != sudoersType {
		return true
	}

	return slices.ContainsFunc(ex.steps[release.num+1:], func(s step) bool {
		hasSucceeded := s.num < len(ex.results) && ex.results[s.num].Status == wire.StatusOK
		isSuccessor := s.Type+"/"+s.Resource == release.Successor
		return s.Verb == wire.VerbApply && ((isSuccessor && !hasSucceeded) || (s.isKeyOrRule() && s.isRisky()))
	})
}

// tryEarlierAccess reverts the steps that a rollback has kept, if the machine doesn't work with them. If that repairs
// no service, it applies them again. v is the verdict on the rollback, and the result replaces it.
func (ex *execution) tryEarlierAccess(
	ctx context.Context, v verdict, reach func(context.Context) error,
) (verdict, error) {
	if !ex.trial.HasKeptAccess() {
		return v, nil
	}

	// A second rollback would interrupt a service that is recovering its data.
	stillFails := len(v.problems) > 0 && !slices.ContainsFunc(v.problems, health.Problem.IsStarting)
	isCutOff := ex.trial.IsCutOff(ctx, reach)
	switch {
	case ctx.Err() != nil:
		return v, errStopping
	case !stillFails && !isCutOff:
		return v, nil
	}

	first := ex.trial.Record
	if err := ex.a.retryWrite(ctx, func() error { return ex.trial.UndoAccess(ctx) }); err != nil {
		return v, err
	}

	after := ex.awaitRestored(ctx)
	if isCutOff || after.isBetterThan(v) {
		return after, nil
	}

	// The next agent process would not continue this.
	repeated := ex.repeatSteps(context.WithoutCancel(ctx), first.Kept)
	return after, ex.a.retryWrite(ctx, func() error { return ex.trial.RecordKeptAccess(first, repeated) })
}

// isBetterThan reports whether one of the broken services of an earlier verdict works now, or is still starting.
func (v verdict) isBetterThan(earlier verdict) bool {
	fails := map[string]bool{}
	for _, p := range v.problems {
		fails[p.Unit] = !p.IsStarting()
	}

	return v.err == nil && slices.ContainsFunc(earlier.problems, func(p health.Problem) bool { return !fails[p.Unit] })
}

// repeatSteps applies or releases the resources of some reverted steps again, and returns the ones that succeeded.
func (ex *execution) repeatSteps(ctx context.Context, nums []int) (repeated []int) {
	for _, num := range nums {
		s := ex.steps[num]
		err := ex.callLocked(ctx, s, func(call caller) error {
			return call.guard(ctx, "repeat", func(ctx context.Context) error { return ex.repeatStep(ctx, call, s) })
		})
		if err != nil { // it may quote a secret, and the retry of the order reports it
			ex.a.log.Warn("could not repeat a change to access", "collection", s.Type, "resource", s.Resource)
			continue
		}

		repeated = append(repeated, num)
	}

	return repeated
}

func (ex *execution) repeatStep(ctx context.Context, call caller, s step) error {
	switch s.Verb {
	case wire.VerbApply:
		want, err := ex.owned.Want(ctx, s.num)
		if err == nil {
			_, err = call.apply(ex.owned.WithPeers(ctx, s.Type), s.Resource, want)
		}

		return err
	case wire.VerbRelease:
		plan, err := ex.owned.Release(ctx, s.num)
		if err != nil || plan.Do == nil {
			return err
		}

		if err := plan.Do(ctx); err != nil {
			return err
		}

		return ex.repairSuccessors(ctx, call, s)
	default:
		return nil
	}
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
