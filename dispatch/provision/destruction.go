package provision

import (
	"context"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/outcome"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/sleep"
)

// maxBlockedChecks is how many checks in a row may find an apply blocked. It allows for agents that reconnect. Waiting
// for a person instead would destroy the machine by surprise, long after the command has ended.
const maxBlockedChecks = 5

// maxPostponement limits the wait for an apply that never ends, for example because a new host has gone silent.
const maxPostponement = 24 * time.Hour

// checkBackoffFactor is how much longer than a check the pause after it is at least. A check may read every host.
const checkBackoffFactor = 20

// checkPostponed advances a postponed destruction, calls it off, or pauses until it is time to check again.
func (j *job) checkPostponed(ctx context.Context, work *model.MachineWork) {
	start := time.Now()
	check := j.checkApply
	if work.Step == model.StepUnlist {
		check = checkUnlisting
	}

	view := j.cfg.Store.Local()
	next, obstacle := check(view, work)
	if view.Now().Sub(work.Begun) > maxPostponement {
		obstacle = "the apply has not finished within a day"
	}

	switch {
	case obstacle != "":
		j.commit(ctx, func(tx *state.Tx) error { return machines.CallOffDestruction(tx, j.id, j.mark, obstacle) })
	case next != work.Step:
		j.commit(ctx, func(tx *state.Tx) error { return machines.AdvanceDestruction(tx, j.id, j.mark, next) })
	default:
		sleep.For(ctx, max(j.cfg.Poll, checkBackoffFactor*time.Since(start)))
	}
}

// checkApply returns the next step of a destruction that waits for its apply, or why the machine must stay. That reason
// names no host, because not every reader of the timeline may see the other hosts.
func (j *job) checkApply(r state.Reader, work *model.MachineWork) (next model.MachineStep, obstacle string) {
	verdict, err := outcome.OfAwaitedApply(r, j.cfg.Fleet, work)
	switch {
	case err != nil:
		return "", "the outcome of the apply is unknown: " + err.Error()
	case verdict == model.OutcomeSucceeded:
		return model.StepUnlist, ""
	case verdict == model.OutcomeFailed:
		return "", "another host has failed: see muster status"
	case verdict == model.OutcomeRunning:
		j.blockedChecks = 0
		return work.Step, ""
	}

	j.blockedChecks++
	if j.blockedChecks > maxBlockedChecks {
		return "", "the rest of the apply is blocked: see muster status"
	}

	return work.Step, ""
}

// checkUnlisting is like checkApply for a destruction whose host is leaving its host lists.
func checkUnlisting(r state.Reader, work *model.MachineWork) (next model.MachineStep, obstacle string) {
	switch delivery.NewRoster(r, work.OrgID).UnlistingOfRetiring(model.RolloutHostRow{HostID: work.HostID}) {
	case delivery.Unlisted:
		return model.StepCall, ""
	case delivery.UnlistingFailed:
		return "", "other hosts may still use it: a host list is broken, or a host cannot apply it"
	}

	return work.Step, ""
}
