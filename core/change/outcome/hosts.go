package outcome

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const leftAlone = "left alone on "

// isSettled reports whether the host's cached summary shows that there is nothing to say about it.
func (h *host) isSettled() bool {
	return (h.Summary.Status == model.StatusInSync && h.Summary.Reason == "") || h.Summary.State == model.HostDefined
}

// isUpdating reports whether the host has work that has not ended, whichever status takes precedence.
func (h *host) isUpdating() bool {
	return h.Summary.State == model.HostUpdating || h.Summary.State == model.HostProvisioning ||
		h.Summary.Sync == model.SyncPending
}

// judgeHosts judges everything but the scope's own rollouts.
func (j *judge) judgeHosts() error {
	state.Admit(j.State, j.OrgID)
	j.sites = state.List[model.SiteRow](j.State, model.ObjectsOf(j.OrgID))
	if j.scope.Site != "" && j.envID == "" {
		j.handover = rollout.HandoverOf(j.State, j.OrgID, false)
	}

	selected, err := j.selectHosts()
	if err != nil {
		return err
	}

	j.judgeMachines(selected)
	j.judgeHostLists(selected)
	for _, open := range j.ListUnfinished() {
		j.judgeOpenRollout(open)
	}

	j.judgeDepartures(selected)

	var failedChecks map[string]*model.RolloutRow
	if j.isDeployment() {
		isDelivery := func(ro *model.RolloutRow) bool { return j.isDelivery(ro.Key()) }
		failedChecks = rollout.FailedChecks(j.State, j.OrgID, isDelivery)
	}

	for _, h := range selected {
		switch ro := failedChecks[h.Row.ID]; {
		case j.explained[h.Row.ID]:
		case ro != nil && h.Summary.Failure == nil && (j.hasDelivered(h, ro.Key()) || j.isJudged(h)):
			j.addRepair(h, failed("the health check of rollout "+ro.ID+" has failed on ", j.retryCommand(ro)), "")
		case !h.isSettled():
			j.judgeHost(h)
		}
	}

	return nil
}

// judgeMachines judges the machines that the site declares, in any environment.
func (j *judge) judgeMachines(selected []*host) {
	byName := map[string]*host{}
	for _, h := range selected {
		byName[h.name()] = h
		j.judgePower(h)
	}

	for _, name := range j.scope.Machines {
		switch h := byName[name]; {
		case h == nil || !h.isVisible || h.Summary.State == model.HostDefined:
			j.add(failed("the new machine was removed from ", "muster apply"), "", name)
		case !j.judgeProvisioning(h):
			j.result.Machines = append(j.result.Machines, name)
		}
	}
}

// judgeProvisioning reports whether a host's machine has yet to be created, or to try its applications, and records
// why.
func (j *judge) judgeProvisioning(h *host) bool {
	machine, _ := state.Get[model.MachineRow](j.State, h.Row.ID) // the host is not merely defined
	work, hasWork := state.Get[model.MachineWork](j.State, machine.ID)
	switch {
	case machine.Provisioning && j.judgeDisk(h):
	case machine.Provisioning && machine.State == model.MachineError:
		j.addHost(h, failed("the machine was not created for ", hostCommand("host timeline")), machine.Error)
	case h.Summary.State != model.HostProvisioning:
		return false
	case hasWork && j.isUnreleased(work.AwaitsRollout), !hasWork && machine.Provisioning:
		j.addHost(h, blocked("waiting for the machine of ", hostCommand("host show")), h.Summary.Reason)
	default:
		j.addHost(h, running("waiting for the machine of "), h.Summary.Reason)
	}

	j.explained[h.Row.ID] = true
	return true
}

func (j *judge) isUnreleased(id string) bool {
	ro, ok := state.Get[model.RolloutRow](j.State, model.RolloutKey(j.OrgID, id))
	return ok && ro.Unreleased
}

// judgeHost judges the present state of a selected host that has a machine.
func (j *judge) judgeHost(h *host) {
	isJudged := j.isJudged(h)
	if isJudged && h.Row.Observed {
		j.addHost(h, note("observed, so the desired state is not applied: "), "")
	}

	if (h.Row.Observed && j.isDeployment()) || (isJudged && j.judgeReadiness(h)) {
		return
	}

	// Each of these causes can lead to the later ones, so only the first is reported.
	if !j.judgeCanceled(h) && !j.judgeFailures(h) && isJudged {
		j.judgeUnapplied(h)
	}

	if isJudged || len(j.assigned(h)) > 0 {
		j.judgeDrift(h)
	}
}

// judgeReadiness reports whether something keeps a host's applications from being judged, and records it.
func (j *judge) judgeReadiness(h *host) bool {
	switch quarantine := lookup.Quarantine(j.State, h.Row.ID); {
	case h.isUpdating() && !h.isVisible:
		// The caller may not learn what the host is waiting for, and that could take days.
		j.addHost(h, blocked(notAppliedYet, ""), "")
	case j.judgeProvisioning(h):
	case h.isUpdating():
		j.addRepair(h, running(notAppliedYet), h.Summary.Reason)
	case h.Summary.Status == model.StatusFailed && h.Summary.Failure == nil:
		j.addHost(h, failed("the machine or its agent has failed on ", hostCommand("host show")), h.Summary.Reason)
	case quarantine != nil:
		j.addHost(h, blocked(notAppliedYet, hostCommand("host facts")+" --review"), quarantine.Reason())
	default:
		return false
	}

	return true
}

// addRepair records a cause that only a change on the host can resolve. A paused or offline host can't receive that
// change, so it is blocked.
func (j *judge) addRepair(h *host, c cause, detail string) {
	switch {
	case !h.isVisible:
	case h.Row.Pause != nil:
		c = cause{state: model.OutcomeBlocked, before: c.before, after: " (paused)", next: hostCommand("host resume")}
	case agents.LocalPause(j.State, h.Row.ID) != "":
		c.state = model.OutcomeBlocked
		c.after = " (paused: run muster-agent resume there first)"
	case h.Summary.OfflineSince != "":
		c.state = model.OutcomeBlocked
		c.after = " (offline: start the agent first)"
	}

	j.addHost(h, c, detail)
}

// repairCommand returns the command that repairs an application on a host. words is the command for an application that
// no site assigns.
func (j *judge) repairCommand(h *host, appID, words string) string {
	switch {
	case !slices.Contains(j.assigned(h), appID):
		return hostCommand(words)
	case j.isPromoted(h):
		return "muster promote " + model.ShellWord(h.Summary.Environment)
	}

	return "muster apply"
}

// judgeCanceled reports whether a host still has canceled revisions that count, and records them.
func (j *judge) judgeCanceled(h *host) bool {
	id := revision.CanceledRolloutOf(j.State, h.Row)
	if id == "" || (!j.isJudged(h) && !j.hasDelivered(h, model.RolloutKey(j.OrgID, id))) {
		return false
	}

	next := "muster revert " + id
	if assigned := j.assigned(h); len(assigned) > 0 {
		next = j.repairCommand(h, assigned[0], "")
	}

	j.addRepair(h, failed("the canceled rollout "+id+" is still on ", next), "")
	return true
}

// judgeFailures reports whether a host has unresolved failures that count, and records the latest.
func (j *judge) judgeFailures(h *host) bool {
	failures := plan.HostFailures(j.State, h.Row.ID)

	var latest *model.Change
	counted := map[plan.Subject]bool{}
	for subject, f := range failures {
		change, _ := state.Find[model.Change](j.State, model.ChangeNumbered(h.Row.ID, f.Num)) // Failures has read it
		isHandedOver := j.handover.Covers(revision.TrackOf(j.State, h.Row.EnvID()), change.Created)
		counted[subject] = j.answersFor(h, f.AppID) || (j.hasDelivered(h, change.Rollouts()...) && !isHandedOver)
		if counted[subject] && (latest == nil || f.Num > latest.OrderNum) {
			latest = change
		}
	}

	if latest == nil {
		if h.Summary.Failure != nil && (j.isJudged(h) || len(j.assigned(h)) > 0) {
			j.noteException(h, h.Summary.Failure.Summary+" failed", j.exclusionReason(h))
		}

		return false
	}

	appID := ""
	failure := lookup.WithTasks(j.State, latest).Failure(func(task *model.Task) bool {
		isCounted := counted[plan.SubjectOf(task)]
		if isCounted {
			appID = cmp.Or(appID, task.AppID)
		}

		return isCounted
	}).For(j.See.Secrets)

	if decision := plan.HostDecisionReason(j.State, h.Row.ID); decision != "" {
		j.addHost(h, failed(failure.Summary+" failed on ", ""), decision)
		return true
	}

	j.addRepair(h, failedTask(failure, j.finishCommand(h, latest, appID)), j.withAdvice(h.Row.ID, failure.Error))
	return true
}

// finishCommand returns the command that finishes a change which has failed in an application. Reapplying the host
// would leave an unreleased rollout stopped, and would skip the _uninstall handlers of a removal.
func (j *judge) finishCommand(h *host, change *model.Change, appID string) string {
	ro, hasRollout := state.Get[model.RolloutRow](j.State, change.Rollout)
	switch {
	case hasRollout && (ro.Unreleased || change.Removes(appID)):
		return j.retryCommand(ro)
	case len(change.Removals) > 0:
		return j.repairCommand(h, appID, "rollout retry --host")
	}

	return j.repairCommand(h, appID, "host reapply")
}

// withAdvice adds the ways out to the error of a host that no edit of the application can correct.
func (j *judge) withAdvice(hostID, text string) string {
	if advice := plan.UninstallAdvice(j.State, hostID); advice != "" {
		return text + "; " + advice
	}

	return text
}

// noteException names something on a host that doesn't affect the outcome, and says why.
func (j *judge) noteException(h *host, what, why string) {
	j.addHost(h, cause{state: model.OutcomeSucceeded, before: leftAlone, after: ": " + what + " (" + why + ")"}, "")
}

// exclusionReason says why the scope doesn't answer for something on a host.
func (j *judge) exclusionReason(h *host) string {
	switch {
	case !j.isJudged(h):
		return "see muster promote " + model.ShellWord(h.Summary.Environment)
	case len(j.scope.Only) > 0:
		return "not in this part of the site"
	}

	return "not assigned by the site"
}

// judgeUnapplied records the parts of a host's desired state that no change is going to deliver.
func (j *judge) judgeUnapplied(h *host) {
	membership := lookup.Membership(j.State, h.Row.ID)
	if membership.Problem != "" {
		j.addHost(h, failed("the roles are not applied on ", hostCommand("host show")), membership.Problem)
	}

	for _, role := range lookup.Roles(j.State, membership.Kept) {
		if !j.isDeployment() || j.owns(h, role.ID) {
			j.addHost(h, blocked("the role "+role.Name+" no longer matches the facts of ", hostCommand("app uninstall APP")),
				"its "+lookup.KeptParts(j.State, role))
		}
	}

	// An application that is no longer installed counts too, because nothing says who had assigned it.
	counts := func(name string) bool {
		app, err := lookup.ByName[model.ApplicationRow](revision.ViewOf(j.State, h.Row.ID), j.OrgID, name)
		return err != nil || !slices.Contains(h.Summary.Applications, name) || j.answersFor(h, app.ID)
	}

	switch row, ok := state.Get[model.NotAppliedRow](j.State, h.Row.ID); {
	case ok && slices.ContainsFunc(row.Broken, counts):
		j.addRepair(h, failed("not in the desired state: ", hostCommand("host reapply")), row.Message)
	case ok && j.heldReason(h) != "": // the reason names the command that accepts the removal
		j.addHost(h, blocked("a change is held back on ", ""), j.heldReason(h))
	case ok && slices.ContainsFunc(row.Unsent, counts):
		j.addRepair(h, blocked("a change is held back on ", hostCommand("host reapply")), row.Message)
	case ok && h.Summary.Failure == nil:
		j.noteException(h, row.Message, j.exclusionReason(h))
	case h.Summary.Status == model.StatusOffline:
		j.addHost(h, warning("offline, so known only from their last report: "), "")
	}
}

// heldReason says why an application that counts ignores the newest facts of a host, or returns "".
func (j *judge) heldReason(h *host) string {
	facts, ok := state.Get[model.FactsRow](j.State, h.Row.ID)
	if !ok {
		return ""
	}

	for _, installed := range state.List[model.InstallationRow](j.State, model.InstallationsOf(h.Row.ID)) {
		if why := facts.Held[installed.ID].Why; why != "" && j.answersFor(h, installed.AppID) {
			return "application " + lookup.ApplicationName(j.State, installed.AppID) + ": " + why
		}
	}

	return ""
}

// judgeDrift records the drift that a host's agent has reported.
func (j *judge) judgeDrift(h *host) {
	rows := state.List[model.DriftRow](j.State, model.DriftOf(h.Row.ID))
	enforcement := agents.Enforcement(j.State, h.Row, len(rows) > 0)
	modes := map[string]model.DriftMode{}
	for _, resource := range enforcement.Resources {
		modes[resource.ID] = resource.Drift
	}

	// Trying different times must not reveal when a hidden host has drifted.
	hasLimit := !j.scope.DriftBefore.IsZero()
	view := revision.ViewOf(j.State, h.Row.ID)
	for _, row := range rows {
		what := row.Title() + " drifted"
		if row.Sync == model.SyncUnchecked {
			what = row.Title() + " cannot be checked"
		}

		resource := model.Origin{Application: lookup.ApplicationName(view, row.AppID), Type: row.Type, Name: row.Name}
		switch waived := agents.WaiverReason(j.State, row); {
		// Nobody has accepted an outage that began after the waiver.
		case waived != "" && !row.IsOutage():
			j.noteException(h, what, waived)
		case cmp.Or(modes[resource.ID()], enforcement.Drift) == model.DriftReportOnly:
			j.noteException(h, what, string(model.DriftReportOnly))
		case j.hasBroken(h, row):
			j.addOutage(h, row, rollout.DependencyAdvice, "")
		case !j.answersFor(h, row.AppID):
			j.noteException(h, what, j.exclusionReason(h))
		case hasLimit && (!h.isVisible || row.Since.After(j.scope.DriftBefore)) && !j.followsDelivery(h, row):
			j.noteException(h, what, "not part of this change")
		case rollout.BreakerOf(j.State, row) != "": // no repair helps
			j.addOutage(h, row, rollout.DependencyAdvice, "")
		case row.IsOutage():
			j.addOutage(h, row, "", j.outageCommand(h, row, resource))
		default:
			j.addRepair(h, failed(what+" on ", j.repairCommand(h, row.AppID, "drift reapply")), "")
		}
	}

	// Nothing is known about drift whose reports were deleted, or were too many to store.
	switch {
	case !state.Any[model.UnlistedDrift](j.State, model.UnlistedDriftOf(h.Row.ID)):
	case hasLimit || !j.isJudged(h) || enforcement.Drift == model.DriftReportOnly:
		j.noteException(h, "unlisted resources drifted", "not part of this change")
	default:
		j.addRepair(h, failed("unlisted resources drifted on ", hostCommand("host reapply")), "")
	}
}

// addOutage records a service that doesn't work. It has either advice, or the command next that repairs it.
func (j *judge) addOutage(h *host, row *model.DriftRow, advice, next string) {
	if j.See.Secrets(resolve.HostSecrets(j.State, h.Row.ID)) {
		row = agents.WithOutput(row)
	}

	subject := plan.ResourceTitle(row.Type, row.Title())
	c := failed(subject+" does not work on ", next)
	c.after = advice
	j.addRepair(h, c, strings.TrimPrefix(row.Message, subject+": "))
}

// hasBroken reports whether drift is a failing health check for which one of the scope's deliveries has failed.
func (j *judge) hasBroken(h *host, row *model.DriftRow) bool {
	if !j.isDeployment() {
		return false
	}

	key := rollout.BreakerOf(j.State, row)
	return key != "" && j.hasDelivered(h, key)
}

// outageCommand returns the command that repairs a service. Only a command that names a waived resource touches it.
func (j *judge) outageCommand(h *host, row *model.DriftRow, resource model.Origin) string {
	if agents.HasWaiver(j.State, row) {
		return hostCommand("drift reapply") + " " + model.ShellWord(resource.ID())
	}

	return j.repairCommand(h, row.AppID, "drift reapply")
}

// followsDelivery reports whether drift has appeared on a resource that one of the scope's own changes has applied. If
// the scope ignores drift, only an outage counts.
func (j *judge) followsDelivery(h *host, drift *model.DriftRow) bool {
	if j.scope.DriftBefore.Equal(model.IgnoreDrift()) && !drift.IsOutage() {
		return false
	}

	for change := range agents.NewestChanges(j.State, drift.HostID, 0) {
		if !h.isVisible || !j.hasDelivered(h, change.Rollouts()...) {
			break
		}

		if !drift.Since.Before(change.Created) && lookup.WithTasks(j.State, change).HasApplied(drift) {
			return true
		}
	}

	return false
}
