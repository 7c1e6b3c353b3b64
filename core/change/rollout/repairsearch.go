package rollout

import (
	"cmp"
	"maps"
	"reflect"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/change/siterecord"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// RepairRequest says what an apply or a promotion is responsible for. An apply has Site, a promotion has EnvID, and a
// hotfix has both.
type RepairRequest struct {
	Site      string
	Owns      func(id string) bool // reports whether the applied part of the site has the object with an ID
	IsPartial bool                 // only a part of the site is applied
	Handover  Handover             // for a site
	EnvID     string               // an environment with promoteFrom

	Edits  *model.RolloutRow // the request's own rollout, or nil
	Author access.Grants     // only the hosts to which the author may deploy are repaired
	Canary string            // ID of the host that the request wants to go first, or ""
	Until  time.Time         // if not zero, trouble that began later is left alone
}

func (req RepairRequest) isHotfix() bool { return req.Site != "" && req.EnvID != "" }

// Repairs is what it takes to bring hosts to their desired state, apart from the edits of a request.
type Repairs struct {
	RepairRequest
	Viewer

	Planned   []model.PlanRepair // of the hosts that the caller may read
	LeftAlone []model.PlanGroup  // likewise
	Warnings  []string
	Newest    time.Time // when the newest trouble began, or zero if there is none

	retried  []status              // the rollouts that try their failed hosts again
	work     map[string]hostRepair // by host ID
	retrying map[string]bool       // IDs of the failed changes that those rollouts repeat
	underWay []*model.RolloutRow   // open rollouts of earlier repairs
	waived   []waivedDrift         // grouped by host
}

// FindRepairs looks for failed work, stopped rollouts, canceled revisions and reported drift. It writes nothing and
// asks no agent. v.State must include the request's edits.
func FindRepairs(v Viewer, req RepairRequest) Repairs {
	p := Repairs{RepairRequest: req, Viewer: v, work: map[string]hostRepair{}, retrying: map[string]bool{}}
	var untried []*model.RolloutRow
	for _, ro := range mayBeOpen(v.State, v.OrgID) {
		hasOtherCanary := req.Canary != "" && req.Canary != ro.Waves.Canary
		if req.Edits == nil && hasOtherCanary && ro.Unreleased && p.isOwn(ro) {
			p.Warnings = append(p.Warnings, "rollout "+ro.ID+" is still open and keeps its own waves, so --canary doesn't "+
				"apply to it: see muster rollout show "+ro.ID)
		}

		isStopped := ro.HaltIn(v.State.Epoch()) == model.RolloutStopped && p.isOwn(ro)
		switch {
		case isStopped && ro.StoppedBy(model.StopUntried):
			untried = append(untried, ro)
		case isStopped:
			p.addRetry(load(v.State, ro))
		case isRepair(ro) && ro.Outcome == "":
			p.underWay = append(p.underWay, ro)
		}
	}

	// These go last, because the other rollouts may replace the values that no host has passed.
	for _, ro := range untried {
		p.addRetry(load(v.State, ro))
	}

	p.addFailedChecks()
	hosts := model.HostsOfOrganization(v.OrgID)
	if req.EnvID != "" {
		hosts = model.ObjectsOf(req.EnvID)
	}

	canceled := revision.Withdrawable(v.State, v.OrgID)
	for _, id := range state.Keys[model.HostRow](v.State, hosts) {
		p.addHost(id, canceled)
	}

	slices.SortStableFunc(p.Planned, func(a, b model.PlanRepair) int { return cmp.Compare(a.Host, b.Host) })
	return p
}

// isOwn reports whether a rollout delivers an earlier request of the same kind. A part of a site owns none, because a
// revision can't be divided.
func (p *Repairs) isOwn(ro *model.RolloutRow) bool {
	switch {
	case p.IsPartial, p.isHotfix() && !OriginOf(p.State, ro).IsHotfix:
		return false
	case ro.HostList != "":
		return slices.ContainsFunc(load(p.State, ro).rows, func(row *model.RolloutHostRow) bool {
			return len(p.applicationsOn(row.HostID)) > 0
		})
	}

	return OriginOf(p.State, ro).Includes(p.Site, p.EnvID, p.Handover)
}

// applicationsOn returns the IDs of the applications that the request repairs on a host.
func (p *Repairs) applicationsOn(hostID string) []string {
	if p.isHotfix() || revision.TrackOfHost(p.State, hostID) != model.TrackID(p.EnvID) {
		return nil
	}

	view := revision.ViewOf(p.State, hostID)
	if p.Site != "" {
		return siterecord.Assigned(view, hostID, p.Owns)
	}

	isDeclared := func(id string) bool { return lookup.SiteOf(p.State, p.OrgID, id) != "" }
	return model.Union(lookup.Membership(view, hostID).AppIDs, siterecord.Assigned(view, hostID, isDeclared))
}

// admit adds a repair to the plan, and reports whether the request does it. since is when the trouble began.
func (p *Repairs) admit(host *model.HostRow, kind model.RepairKind, reason string, since time.Time) bool {
	if !p.Until.IsZero() && since.After(p.Until) {
		p.leave(host, reason+" (newer than the plan)")
		return false
	}

	// Someone else may apply the plan, so it shows the repair anyway.
	mayDeploy := p.Author.OnHost(host).Has(model.PermDeploy)
	if !mayDeploy {
		reason += " (requires the deploy permission)"
	}

	if p.mayRead(host.EnvID(), host.ID) {
		p.Newest = slices.MaxFunc([]time.Time{p.Newest, since}, time.Time.Compare)
		p.Planned = append(p.Planned, model.PlanRepair{Host: lookup.HostPath(p.State, host), Kind: kind, Reason: reason})
	}

	return mayDeploy
}

// maxLeftAlone is how many different reasons a plan lists for leaving hosts alone.
const maxLeftAlone = 100

func (p *Repairs) leave(host *model.HostRow, reason string) {
	if p.mayRead(host.EnvID(), host.ID) && len(p.LeftAlone) < maxLeftAlone {
		p.LeftAlone = addToGroup(p.LeftAlone, reason, lookup.HostPath(p.State, host))
	}
}

// addRetry makes a rollout try its failed hosts again, and then continue. That is all or nothing.
func (p *Repairs) addRetry(s status) {
	failed := s.in(model.RolloutFailed)
	needsDecision := func(row *model.RolloutHostRow) bool { return plan.HostDecisionReason(p.State, row.HostID) != "" }
	if slices.ContainsFunc(failed, needsDecision) || (len(failed) == 0 && (s.Continues || !s.isPastFailures(p.State))) {
		return
	}

	// Repeating a request is not a decision, but its other work may correct the values that no host has passed.
	mayBeCorrected := p.Edits != nil || len(p.retried) > 0
	staysUntried := s.StoppedBy(model.StopUntried) && !mayBeCorrected && s.returnedHost(p.State) == ""
	if s.StoppedBy(model.StopLostHosts) || staysUntried {
		return
	}

	// A rollout that the request itself has stopped has no time that a second run would find again.
	since := time.Unix(1, 0)
	for _, row := range failed {
		since = slices.MaxFunc([]time.Time{since, row.Ended}, time.Time.Compare)
	}

	isAdmitted := true
	for _, row := range slices.Concat(failed, s.in(model.RolloutPending)) {
		isAdmitted = p.admitRow(s, row, since) && isAdmitted
	}

	if isAdmitted {
		p.retried = append(p.retried, s)
	}

	if isRepair(s.RolloutRow) {
		p.underWay = append(p.underWay, s.RolloutRow)
	}
}

// addFailedChecks retries the ended rollouts whose health check a host has yet to pass, because only they have that
// check. If the edits change the host, they take its place.
func (p *Repairs) addFailedChecks() {
	failing := FailedChecks(state.Committed(p.State), p.OrgID, p.isOwn)
	seen := map[string]bool{}
	for _, hostID := range slices.Sorted(maps.Keys(failing)) {
		ro := failing[hostID]
		if seen[ro.ID] || ro.Active || p.isEdited(hostID) || !delivery.HasMachine(p.State, hostID) {
			continue
		}

		seen[ro.ID] = true
		p.addRetry(load(p.State, ro))
	}
}

// isEdited reports whether the rollout of the edits has a host, or may yet list it.
func (p *Repairs) isEdited(hostID string) bool {
	if p.Edits == nil {
		return false
	}

	_, isListed := state.Get[model.RolloutHostRow](p.State, model.RolloutHostKey(p.Edits.Key(), hostID))
	return isListed || isPlanning(p.State, p.Edits)
}

// admitRow is like admit, for a failed or pending host of a rollout.
func (p *Repairs) admitRow(s status, row *model.RolloutHostRow, since time.Time) bool {
	host, ok := state.Get[model.HostRow](p.State, row.HostID)
	if !ok {
		return true
	}

	if row.State != model.RolloutFailed {
		return p.admit(host, model.RepairContinue, "rollout "+s.ID+" has stopped", since)
	}

	reason := cmp.Or(row.Reason, "it has failed in rollout "+s.ID)
	for _, change := range failedChangesOf(p.State, row) {
		p.retrying[change.ID] = true
		reason = p.failureText(change)
	}

	return p.admit(host, model.RepairRetry, reason, since)
}

func (p *Repairs) failureText(change *model.Change) string {
	return change.Failure(nil).For(p.See.Secrets).String()
}

// addHost finds the repairs of one host. Most hosts need none, and cost only a few reads.
func (p *Repairs) addHost(id string, canceled []*model.UnreleasedRow) {
	failed := plan.FailedChanges(p.State, id)
	drift := state.List[model.DriftRow](p.State, model.DriftOf(id))
	canceled = slices.DeleteFunc(slices.Clone(canceled), func(u *model.UnreleasedRow) bool {
		return !slices.Contains(revision.PositionOf(p.State, id), u.Rollout)
	})
	_, isBehind := state.Get[model.NotAppliedRow](p.State, id)
	hasTrouble := len(failed)+len(drift)+len(canceled) > 0
	if (!hasTrouble && !isBehind) || !delivery.HasMachine(p.State, id) {
		return
	}

	// A repair that fails again would keep an apply from replacing the broken machine.
	if machine, ok := state.Get[model.MachineRow](p.State, id); ok && machines.IsBeingDestroyed(p.State, machine.ID) {
		return
	}

	host, _ := state.Get[model.HostRow](p.State, id) // it has a machine
	apps := p.applicationsOn(id)
	if host.Observed {
		if hasTrouble {
			p.leave(host, "it is observed")
		}

		return
	}

	appsAndRemovals := slices.Concat(apps, p.removalsOn(id, apps))
	work := hostRepair{
		Failed:     p.failedWork(host, appsAndRemovals, failed),
		Unfinished: p.unfinishedWork(host, appsAndRemovals),
		Canceled:   p.canceledWork(host, apps, canceled),
		Drift:      p.driftWork(host, apps, drift),
	}
	if len(work.Failed)+len(work.Unfinished)+len(work.Canceled)+len(work.Drift) > 0 && !p.isUnderWay(id, work) {
		p.work[id] = work
	}
}

// isUnderWay reports whether an earlier repair is still going to do the same work on a host.
func (p *Repairs) isUnderWay(hostID string, work hostRepair) bool {
	return slices.ContainsFunc(p.underWay, func(ro *model.RolloutRow) bool {
		row, ok := state.Get[model.RolloutHostRow](p.State, model.RolloutHostKey(ro.Key(), hostID))
		return ok && (row.State.Open() || ro.Halt != "") && reflect.DeepEqual(workOf(p.State, ro, hostID), work)
	})
}

func (p *Repairs) failedWork(host *model.HostRow, apps []string, failed []*model.Change) (ids []string) {
	for _, change := range failed {
		isOwn := slices.ContainsFunc(rolloutsOf(p.State, change), p.isOwn) ||
			slices.Contains(apps, plan.FailedTask(change).AppID)
		switch reason := plan.DecisionReason(p.State, change); {
		case p.Handover.Covers(revision.TrackOf(p.State, host.EnvID()), change.Created):
		case !isOwn || change.Teardown || p.retrying[change.ID] || p.isTakenOver(change):
		case reason != "":
			p.leave(host, reason)
		case p.admit(host, model.RepairRetry, p.failureText(change), change.Ended):
			ids = append(ids, change.ID)
		}
	}

	return ids
}

// removalsOn returns the IDs of the applications whose failed removal from a host the request finishes. Nothing says
// who had assigned a deleted application, so it counts if the request repairs other applications (apps) on the host.
func (p *Repairs) removalsOn(hostID string, apps []string) (ids []string) {
	if p.IsPartial || p.isHotfix() || revision.TrackOfHost(p.State, hostID) != model.TrackID(p.EnvID) {
		return nil
	}

	for _, removal := range plan.DueRemovals(revision.ViewOf(p.State, hostID), hostID) {
		_, exists := state.Get[model.ApplicationRow](p.State, removal.AppID)
		if p.Site == "" || p.Owns(removal.AppID) || (!exists && len(apps) > 0) {
			ids = append(ids, removal.AppID)
		}
	}

	return ids
}

// unfinishedWork returns the IDs of the applications among apps that a host has to finish without a failed change.
func (p *Repairs) unfinishedWork(host *model.HostRow, apps []string) []string {
	behind, isBehind := state.Get[model.NotAppliedRow](p.State, host.ID)
	if !isBehind || len(apps) == 0 {
		return nil
	}

	ids := slices.DeleteFunc(plan.UnfinishedWithoutFailure(p.State, host), func(id string) bool {
		return !slices.Contains(apps, id)
	})

	// The time of the failure was deleted with its change.
	if len(ids) == 0 || !p.admit(host, model.RepairRetry, behind.Message, time.Unix(1, 0)) {
		return nil
	}

	return ids
}

// isTakenOver reports whether the request's edits or an open change will finish a failed change.
func (p *Repairs) isTakenOver(failed *model.Change) bool {
	if p.Edits != nil && delivery.FailingIn(p.State, p.Edits, failed.HostID) == model.FailingThis {
		return true
	}

	open := state.List[model.Change](p.State, model.OpenChangesOf(failed.HostID))
	return slices.ContainsFunc(open, func(change *model.Change) bool { return slices.Contains(change.Retries, failed.ID) })
}

func (p *Repairs) canceledWork(host *model.HostRow, apps []string, canceled []*model.UnreleasedRow) (ids []string) {
	for _, u := range canceled {
		// The stored rollout may have expired.
		ro := &model.RolloutRow{OrgID: u.OrgID, Revisions: u.Revisions, Created: u.Created}
		isOwn := p.isOwn(ro) || (len(apps) > 0 && !p.IsPartial)
		if isOwn && p.admit(host, model.RepairWithdraw, "rollout "+u.Rollout+" was canceled", u.Created) {
			ids = append(ids, u.Rollout)
		}
	}

	return ids
}

func (p *Repairs) driftWork(host *model.HostRow, apps []string, all []*model.DriftRow) (keys []string) {
	// Rendering a file again would also deliver a value that someone has saved without sending it.
	_, isBehind := state.Get[model.NotAppliedRow](p.State, host.ID)
	hasUnsent := isBehind && !hasFailures(p.State, host.ID)
	isPromoted := p.Site != "" && revision.TrackOf(p.State, host.EnvID()) != model.MainTrack
	for _, drift := range all {
		switch reason := toleranceReason(p.State, host, drift); {
		case !isPromoted && !slices.Contains(apps, drift.AppID):
		case agents.HasWaiver(p.State, drift):
			p.waived = append(p.waived, waivedDrift{host, drift})
		case reason != "":
			p.leave(host, drift.Message+" ("+reason+")")
		case isPromoted && BreakerOf(p.State, drift) != "":
			p.leave(host, drift.Message+DependencyAdvice)
		case isPromoted:
			p.leave(host, drift.Message+" (muster promote restores it)")
		case hasUnsent:
			p.leave(host, drift.Message+" (the host lacks a change: see muster host show)")
		case p.admit(host, model.RepairRestore, drift.Message, drift.Since):
			keys = append(keys, drift.Key())
		}
	}

	return keys
}
