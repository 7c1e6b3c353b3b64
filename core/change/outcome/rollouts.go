package outcome

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const notAppliedYet = "not applied yet on "

// judgeOwnRollout judges a rollout or a workflow's run that the scope names. Its whole record counts.
func (j *judge) judgeOwnRollout(id string) {
	if run, ok := j.StagedRun(id); ok {
		hostsIn := func(want model.RolloutState) []model.RolloutHost { return j.StagedHosts(run, want) }
		j.judgeProgress(j.StagedProgress(run), hostsIn, "muster rollout retry "+id)
		return
	}

	// A rollout is not found if the caller may read none of its hosts.
	ro, err := j.Get(id)
	if err != nil {
		j.add(blocked("the result is unknown, because you may not see the hosts of this change", ""),
			fmt.Sprintf("ask someone who may to run muster rollout show %.40s, or pass --detach next time", id))
		return
	}

	// Several requests may have joined the same rollout.
	if slices.ContainsFunc(j.own, func(known *model.RolloutRow) bool { return known.ID == id }) {
		return
	}

	j.own = append(j.own, ro)
	progress := j.Progress(ro)
	if progress.State != model.RolloutReplaced || ro.ReplacedBy == "" {
		hostsIn := func(want model.RolloutState) []model.RolloutHost { return j.Hosts(ro, want) }
		j.judgeProgress(progress, hostsIn, j.retryCommand(ro))
		j.result.Soaking = j.result.Soaking || j.IsSoaking(ro)
		return
	}

	j.add(note("Rollout "+id+" was replaced by rollout "+ro.ReplacedBy+", which includes a later change."), "")
	j.judgeOwnRollout(ro.ReplacedBy)

	// The reason names a revision that has overwritten the rollout's values.
	if progress.Reason != "" && slices.Contains(j.scope.Rollouts, id) {
		j.add(failed(progress.Reason, ""), "")
	}
}

// judgeProgress judges one of the scope's own rollouts. retry is the command that retries its failed hosts.
func (j *judge) judgeProgress(
	p model.RolloutProgress, hostsIn func(model.RolloutState) []model.RolloutHost, retry string,
) {
	j.result.Rollouts = append(j.result.Rollouts, p)
	decision := j.decisionCommand(p.ID)
	if !slices.Contains(p.Actions, rollout.VerbRetry) || decision != "" {
		retry = ""
	}

	if p.Failed > 0 {
		j.addFailedHosts(hostsIn(model.RolloutFailed), retry)
	}

	for _, conflict := range p.Conflicts {
		c := failed("not in the desired state: ", "")
		c.unfixed = conflict.Unfixed
		j.add(c, conflict.Error, conflict.Environment+"/"+conflict.Host)
	}

	for _, missed := range p.Missed {
		j.add(failed("skipped ", ""), missed.Error, missed.Environment+"/"+missed.Host)
	}

	show := "muster rollout show " + p.ID
	if p.Hidden != "" && p.Hidden != model.RolloutSucceeded {
		j.addHidden(verdictOf(p.Hidden), show)
	}

	hasBrokenDependents := j.judgeDependents(p)
	isActive := p.State.Open() && p.State != model.RolloutStopped
	switch {
	case isActive && !p.Blocked:
		j.add(running("rollout "+p.ID+" has not finished"), p.Reason)
	case isActive && len(p.Waiting) == 0:
		j.add(blocked("rollout "+p.ID+" is not released yet", show), cmp.Or(p.Reason, "it is "+string(p.State)))
	case isActive:
		for _, h := range append(hostsIn(model.RolloutPending), hostsIn(model.RolloutRunning)...) {
			j.explained[h.UUID] = true
			if j.isExcused(p, h) {
				j.add(note(departedNote), "", fullName(h))
			} else if !j.leaving[h.UUID] || j.isUnreleased(p.ID) {
				j.add(j.blockedCause(p.ID, p.State, h), h.Reason, fullName(h))
			}
		}
	case p.Failed > 0 && decision == "", hasBrokenDependents:
	case p.State == model.RolloutReverted:
		j.add(failed("rollout "+p.ID+" was reverted", ""), "")
	case p.State == model.RolloutStopped:
		j.add(failed("the rollout has not reached all its hosts", cmp.Or(decision, "muster rollout resume "+p.ID)), p.Reason)
	case p.State != model.RolloutSucceeded || p.Counts.Canceled > 0:
		j.add(failed("the rollout has not reached all its hosts", ""), p.Reason)
	}
}

// judgeDependents records what the health checks of a rollout's dependent roles have found, and reports whether they
// have failed the rollout.
func (j *judge) judgeDependents(p model.RolloutProgress) bool {
	ro, ok := state.Get[model.RolloutRow](j.State, model.RolloutKey(j.OrgID, p.ID))
	if !ok || ro.Outcome != "" {
		return false
	}

	if reason := j.BrokenReason(ro); reason != "" {
		j.add(failed(reason, ""), "")
		return true
	}

	if reason := j.UncheckedReason(ro); reason != "" {
		j.add(warning(reason), "")
	}

	return false
}

func fullName(h model.RolloutHost) string { return h.Environment + "/" + h.Host }

// verdictOf translates the state of hidden hosts, or of a host list's reader, where pending means blocked.
func verdictOf(progress model.RolloutState) model.OutcomeState {
	if progress == model.RolloutPending {
		return model.OutcomeBlocked
	}

	return model.OutcomeState(progress)
}

// addFailedHosts records the failed hosts of one of the scope's own rollouts.
func (j *judge) addFailedHosts(hosts []model.RolloutHost, retry string) {
	for _, h := range hosts {
		j.explained[h.UUID] = true
		if decision := plan.HostDecisionReason(j.State, h.UUID); decision != "" && h.Failure != nil {
			j.add(failed(h.Failure.Summary+" failed on ", ""), h.ErrorText()+"; "+decision, fullName(h))
		} else if h.Failure == nil {
			j.add(cause{state: model.OutcomeFailed, after: " failed: " + h.Error, next: retry}, "", fullName(h))
		} else {
			j.add(failedTask(h.Failure, retry), j.withAdvice(h.UUID, h.ErrorText()), fullName(h))
		}
	}
}

// blockedCause returns the cause for a host that waits in a blocked rollout.
func (j *judge) blockedCause(id string, current model.RolloutState, h model.RolloutHost) cause {
	c := cause{state: model.OutcomeBlocked, before: notAppliedYet, after: " (rollout " + id + ")"}
	switch row, ok := state.Get[model.HostRow](j.State, h.UUID); {
	case current == model.RolloutPaused:
		c.next = "muster rollout resume " + id
	case ok && row.Pause != nil:
		c.next = hostCommand("host resume")
	case h.Offline:
		c.after = " (rollout " + id + " continues when the agent reconnects)"
	default:
		c.next = "muster rollout show " + id
	}

	return c
}

// retryCommand returns the command that retries the failed hosts of a rollout, and then continues it.
func (j *judge) retryCommand(ro *model.RolloutRow) string {
	from := j.originOf(ro.Key())
	switch env, hasTrack := state.Get[model.EnvironmentRow](j.State, string(from.Track)); {
	case ro.Reverts:
	case hasTrack && from.IsPromotion:
		return "muster promote " + model.ShellWord(env.Name)
	case hasTrack && from.IsHotfix:
		return "muster apply --hotfix " + model.ShellWord(env.Name)
	case ro.Site != "":
		return "muster apply"
	}

	return "muster rollout retry " + ro.ID
}

// judgeOpenRollout judges a rollout by the hosts of the scope that are waiting for it. Its other hosts count only
// through their present state, because later work may have repaired them.
func (j *judge) judgeOpenRollout(open rollout.Unfinished) {
	isOwn := slices.ContainsFunc(j.own, func(ro *model.RolloutRow) bool { return ro.ID == open.ID })
	for _, waiting := range open.Waiting {
		switch h := j.hosts[waiting.UUID]; {
		case h == nil:
		case isOwn:
			j.explained[waiting.UUID] = true
		case j.hasDeparted(waiting.UUID) && !open.Unreleased && open.State == model.RolloutRunning:
		case j.hasDelivered(h, open.Key()) || (h.isVisible && h.isUpdating() && j.isJudged(h)):
			j.judgeWaitingHost(open, h, waiting)
		}
	}

	if isOwn || len(open.Waiting)+len(j.scope.Only) > 0 || !j.isDelivery(open.Key()) {
		return
	}

	c := running("rollout " + open.ID + " is not released yet")
	if open.Dependents != nil {
		c = running("rollout " + open.ID + " has not finished")
	}

	if open.State == model.RolloutStopped {
		c = failed("rollout "+open.ID+" has stopped", j.continueCommand(open))
	} else if open.IsBlocked {
		c = blocked(c.before, "muster rollout show "+open.ID)
	}

	if _, err := j.Get(open.ID); err != nil {
		j.addHidden(c.state, "muster status")
	} else {
		j.add(c, open.Reason)
	}
}

// judgeWaitingHost judges a host that has not finished an earlier rollout.
func (j *judge) judgeWaitingHost(open rollout.Unfinished, h *host, waiting model.RolloutHost) {
	switch {
	case open.State == model.RolloutStopped:
		j.addHost(h, failed("rollout "+open.ID+" has stopped before reaching ", j.continueCommand(open)), open.Reason)
	case !open.IsBlocked:
		j.addHost(h, running(notAppliedYet), "rollout "+open.ID+" has not finished")
		j.result.Soaking = j.result.Soaking || (open.IsSoaking && h.isVisible)
	case j.explained[h.Row.ID]: // a host that lacks several rollouts is listed once
	case h.Summary.Status == model.StatusOffline:
		j.addHost(h, j.blockedCause(open.ID, open.State, waiting), h.Summary.Reason)
	default:
		j.addHost(h, j.blockedCause(open.ID, open.State, waiting), waiting.Reason)
	}

	j.explained[h.Row.ID] = true
}

// decisionCommand returns the safe next step for a rollout that a resume could turn into an outage, or "".
func (j *judge) decisionCommand(id string) string {
	switch ro, ok := state.Get[model.RolloutRow](j.State, model.RolloutKey(j.OrgID, id)); {
	case !ok || !ro.NeedsDecision():
		return ""
	case len(ro.Revisions) == 0:
		return "muster rollout show " + id
	}

	return "muster revert " + id
}

// continueCommand returns the command that leads out of a rollout's stop.
func (j *judge) continueCommand(open rollout.Unfinished) string {
	if command := j.decisionCommand(open.ID); command != "" {
		return command
	}

	isRepaired := open.HasRecovered && (open.Site != "" || j.originOf(open.Key()).IsPromotion)
	if isRepaired || state.Any[model.RolloutHostRow](j.State, model.FailedHostsOf(open.Key())) {
		return j.retryCommand(open.RolloutRow)
	}

	return "muster rollout resume " + open.ID
}
