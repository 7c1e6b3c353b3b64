package cli

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
)

// expectation selects the hosts that must be in their desired state when the wait ends. Repeating a command that failed
// on hosts causes no new changes, so waiting for the command's own changes would wrongly report success.
type expectation struct {
	org      string
	site     string // name of a site whose rollouts must have succeeded, or ""
	selector string // "" for all hosts
	concerns func(h model.HostSummary) bool
	// promoted reports whether an environment gets the command's changes only by promotion. Its hosts are not checked,
	// because they may be in the middle of one. It may be nil.
	promoted  func(environment string) bool
	roles     []string // their hosts are concerned, too
	withDrift bool     // a drifted host counts as a failure

	// mayBeHidden means that the command also concerns hosts that the user may not see. These are the hosts of owners,
	// such as "role:web", or all hosts if owners is empty.
	mayBeHidden bool
	owners      []string

	machines []model.SiteMachine // the site's machines that are being created or destroyed

	hostIDs map[string]bool // the hosts that the last survey has selected
}

// includes reports whether the last survey has selected a host.
func (e *expectation) includes(host spec.HostOfList) bool { return e.hostIDs[host.UUID] }

// expectDesiredState makes the wait check the hosts that are affected by the object that op changes.
func (s *session) expectDesiredState(op client.Op) {
	p := op.Params
	s.expected = &expectation{
		org: p["org"],
		concerns: func(h model.HostSummary) bool {
			is := func(param, name string) bool { return p[param] == "" || p[param] == name }
			return is("env", h.Environment) && is("host", h.Name) && is("plat", h.Platform) && is("dist", h.Distribution) &&
				(p["app"] == "" || slices.Contains(h.Applications, p["app"]))
		},
	}

	if p["role"] != "" {
		s.expected.selector = model.Term("role", p["role"])
	}

	s.expected.mayBeHidden = p["host"] == ""
	for _, param := range []string{"env", "role", "app", "plat", "dist"} {
		if p[param] != "" {
			s.expected.owners = append(s.expected.owners, syntax.KindOfParam(param).Name+":"+p[param])
		}
	}
}

// editsHosts reports whether op updates an object that is part of the desired state of hosts.
func editsHosts(op client.Op) bool {
	return slices.Contains([]string{
		"applications.update", "roles.update", "hosts.update", "host.applications.update",
	}, op.Name)
}

// expectIfUnchanged is called after an update. If the update has changed nothing, it makes the wait check the affected
// hosts anyway, because the same update may have failed on them before.
func (s *session) expectIfUnchanged(op client.Op, before editable) {
	if !s.isWaiting || !editsHosts(op) || s.rollout.HasChanges() {
		return
	}

	if len(editedFields(before, s.readEditable(op))) == 0 {
		s.expectDesiredState(op)
	}
}

// selectionEdit is an action that edits the desired state of the hosts of a selector.
type selectionEdit struct {
	org, selector string
	action        string
	plan          model.Plan
}

// expectUnchangedHosts makes the wait check the hosts whose desired state was already as an action would leave it.
// hosts are the hosts of the action's rollout.
func (s *session) expectUnchangedHosts(edit *selectionEdit, hosts []model.RolloutHost) {
	unchanged := map[string]bool{}
	candidates := hostsOfGroups(edit.plan.Skipped)

	// Only "set" doesn't skip such hosts.
	if edit.action == "set" {
		candidates = edit.plan.Selected
	}

	for _, name := range candidates {
		unchanged[name] = true
	}

	for _, host := range hosts {
		name := fullHostName(host)
		unchanged[name] = len(host.Changes) == 0 && (unchanged[name] || host.State == model.RolloutSkipped)
	}

	if slices.Contains(slices.Collect(maps.Values(unchanged)), true) {
		concerns := func(h model.HostSummary) bool { return unchanged[h.Environment+"/"+h.Name] }
		s.expected = &expectation{org: edit.org, selector: edit.selector, concerns: concerns}
	}
}

// expectDirectory makes the wait check every host that a directory concerns, even if there is nothing to write, because
// an earlier apply may have failed on them.
func (s *session) expectDirectory(local *site.Tree) {
	s.expected = &expectation{
		org:       local.Organization,
		site:      local.Site,
		concerns:  local.Concerns,
		promoted:  local.IsPromoted,
		roles:     local.AssigningRoles(),
		withDrift: true,
	}

	// The names must fit into a URL. A site with more of them has few hosts that it doesn't concern.
	const maxOwners = 100
	owners, isAll := local.HostOwners()
	s.expected.mayBeHidden = isAll || len(owners) > 0
	if len(owners) <= maxOwners {
		s.expected.owners = owners
	}
}

// unfinishedRollouts returns the rollouts that keep the expected site from being fully applied.
func (s *session) unfinishedRollouts() ([]model.Rollout, error) {
	return s.cl.ListRollouts(s.ctx, s.expected.org, client.WithUnfinishedSite(s.expected.site))
}

// revisionsInState returns the revisions of some rollouts that are in a state.
func (s *session) revisionsInState(
	rollouts []model.Rollout, wanted model.RevisionState,
) (revisions []model.RevisionDetails, err error) {
	var numbers []int
	for _, ro := range rollouts {
		if !ro.Released {
			numbers = append(numbers, ro.Revisions...)
		}
	}

	slices.Sort(numbers)
	for _, number := range slices.Compact(numbers) {
		rev, err := s.cl.GetRevision(s.ctx, s.expected.org, strconv.Itoa(number))
		if err != nil {
			return nil, err
		}

		if rev.State == wanted {
			revisions = append(revisions, rev)
		}
	}

	return revisions, nil
}

// hostsAheadReason names the hosts that still have a canceled revision of some rollouts, and the command that removes
// the revision. It returns "" if there are none.
func (s *session) hostsAheadReason(rollouts []model.Rollout) (string, error) {
	canceled, err := s.revisionsInState(rollouts, model.RevisionCanceled)
	var reasons []string
	for _, rev := range canceled {
		var hosts []string
		for _, host := range rev.Have.Items {
			hosts = append(hosts, host.Environment+"/"+host.Host)
		}

		if len(hosts) > 0 {
			reasons = append(reasons,
				fmt.Sprintf("the canceled revision %d is still on %s: run muster revert %[1]d", rev.Number, someHosts(hosts)))
		}
	}

	return output.OneLine(strings.Join(reasons, "; ")), err
}

// waitForSite waits for the rollouts of earlier applies of the expected site, and returns an error unless they succeed.
func (s *session) waitForSite(ctx context.Context, r *report) error {
	if s.expected == nil || s.expected.site == "" {
		return nil
	}

	unfinished, err := s.unfinishedRollouts()
	if err != nil || len(unfinished) == 0 {
		return err
	}

	ahead, err := s.hostsAheadReason(unfinished)
	if err != nil {
		return err
	}

	if ahead != "" {
		return failedf("%s", ahead)
	}

	for _, ro := range unfinished {
		s.rollout.Add(s.expected.org, ro.ID)
	}

	return s.waitForRollout(ctx, r)
}

// checkSiteApplied returns errDifferences, after printing the reason, unless the hosts have applied a site that equals
// the server's desired state. It does not wait. Drift does not count, because it is not caused by the site.
func (s *session) checkSiteApplied(local *site.Tree) error {
	s.expectDirectory(local)
	s.expected.withDrift = false
	unfinished, err := s.unfinishedRollouts()
	if err != nil {
		return err
	}

	hosts, err := s.surveyExpected(s.ctx, map[string]bool{})
	if err != nil {
		return err
	}

	ahead, err := s.hostsAheadReason(unfinished)
	if err != nil {
		return err
	}

	gaps, err := s.listGaps(s.ctx, s.expected.org, s.expected.includes)
	if err != nil {
		return err
	}

	if ahead != "" {
		s.note("%s", ahead)
	}

	if len(gaps) > 0 {
		s.note("%s", someListGaps(gaps))
	}

	if len(hosts.updating) > 0 {
		s.note("%s", output.OneLine("not applied yet on "+someHosts(slices.Sorted(maps.Values(hosts.updating)))))
	}

	if len(hosts.observed) > 0 {
		s.note("%s%s", observedNote, someHosts(hosts.observed))
	}

	if hosts.isHiddenUpdating {
		s.note("not applied yet on %s", hiddenHost)
	}

	for _, ro := range unfinished {
		s.note("%s", output.OneLine("not all hosts have applied the site: rollout "+ro.ID+": "+progressText(ro)))
	}

	if len(hosts.behind) > 0 {
		s.note("%s", output.OneLine("not all hosts are in their desired state: "+someHosts(hosts.behind)))
	}

	if len(unfinished)+len(hosts.behind)+len(hosts.updating)+len(gaps) > 0 || hosts.isHiddenUpdating {
		return errDifferences
	}

	return nil
}

// waitForExpected waits until no expected host is updating, and returns an error if one is not in its desired state.
func (s *session) waitForExpected(ctx context.Context, r *report) error {
	if s.expected == nil {
		return nil
	}

	inRoles := map[string]bool{}
	var watch blockedWatch
	return pollUntil(ctx, func() (bool, error) { return s.checkExpected(ctx, r, inRoles, &watch) })
}

// expectedHosts returns the hosts of a selector.
func (s *session) expectedHosts(ctx context.Context, selector string) (hosts []model.HostSummary, err error) {
	cursor := ""
	for {
		page, err := s.cl.SelectHosts(ctx, s.expected.org,
			client.WithQ(selector), client.WithSort("name"), client.WithLimit(fleetPage), client.WithCursor(cursor))
		if err != nil {
			return nil, err
		}

		hosts = append(hosts, page.Items...)
		if page.Cursor == "" {
			return hosts, nil
		}

		cursor = page.Cursor
	}
}

// hostSurvey lists the expected hosts that are not known to be in their desired state.
type hostSurvey struct {
	updating map[string]string // names of the hosts that have an open change, by ID
	behind   []string          // descriptions of the hosts that have failed or lack a change
	offline  []string          // names of the offline hosts without an open change
	observed []string          // names of the observed hosts, which are not expected to be in their desired state

	isHiddenUpdating bool // a host that the user may not see has an open change
}

// observedNote introduces the names of hosts that lack the desired state on purpose.
const observedNote = "observed, so the desired state is not applied: "

// hiddenHost stands for the names of the hosts that the user may not read.
const hiddenHost = "a host that you may not see"

// surveyExpected reads the status of the expected hosts.
//
// inRoles caches the IDs of the hosts that have one of the expectation's roles. Each role is removed from the
// expectation after it has been looked up, so later calls must pass the same map.
func (s *session) surveyExpected(ctx context.Context, inRoles map[string]bool) (hostSurvey, error) {
	survey := hostSurvey{updating: map[string]string{}}
	expected := s.expected
	for ; len(expected.roles) > 0; expected.roles = expected.roles[1:] {
		hosts, err := s.expectedHosts(ctx, model.Term("role", expected.roles[0]))
		if err != nil {
			return survey, err
		}

		for _, h := range hosts {
			inRoles[h.UUID] = true
		}
	}

	hosts, err := s.expectedHosts(ctx, expected.selector)
	if err != nil {
		return survey, err
	}

	expected.hostIDs = map[string]bool{}
	for _, h := range hosts {
		// Skip hosts that the command does not affect.
		isPromoted := expected.promoted != nil && expected.promoted(h.Environment)
		if isPromoted || (!expected.concerns(h) && !inRoles[h.UUID]) {
			continue
		}

		expected.hostIDs[h.UUID] = true
		name := h.Environment + "/" + h.Name
		switch {
		case h.IsUpdating():
			survey.updating[h.UUID] = name
		case h.Status == model.StatusFailed && h.Failure != nil:
			survey.behind = append(survey.behind, fmt.Sprintf("%s is failed: %s", name, h.Failure))
		case h.Observed && !h.LacksChange():
			survey.observed = append(survey.observed, name)
		case h.LacksChange(), h.Status == model.StatusDrifted && expected.withDrift:
			survey.behind = append(survey.behind,
				strings.TrimSuffix(fmt.Sprintf("%s is %s: %s", name, h.Status, h.Reason), ": "))
		case h.Status == model.StatusOffline:
			survey.offline = append(survey.offline, name)
		}
	}

	err = s.surveyHidden(ctx, &survey)
	return survey, err
}

// surveyHidden adds the expected hosts that the user may not see to a survey.
func (s *session) surveyHidden(ctx context.Context, survey *hostSurvey) error {
	if !s.expected.mayBeHidden {
		return nil
	}

	var hidden spec.HiddenHosts
	op := client.Op{
		Name:   "fleet.hidden.show",
		Params: map[string]string{"org": s.expected.org},
		Query:  url.Values{"of": s.expected.owners},
	}

	if err := s.cl.Call(ctx, op, &hidden); err != nil {
		return err
	}

	survey.isHiddenUpdating = hidden.Updating
	if hidden.Behind || (hidden.Drifted && s.expected.withDrift) {
		survey.behind = append(survey.behind, hiddenHost)
	}

	return nil
}

// checkExpected checks the expected hosts once. done is false while one of them is still updating. Once done, it
// returns an error if a host is not in its desired state. An offline host that has applied everything only causes a
// warning. inRoles and watch keep state between calls.
func (s *session) checkExpected(
	ctx context.Context, r *report, inRoles map[string]bool, watch *blockedWatch,
) (bool, error) {
	hosts, err := s.surveyExpected(ctx, inRoles)
	if err != nil {
		return false, err
	}

	var blocked error
	if len(hosts.updating) > 0 {
		r.showProgress("waiting for earlier changes on " + someHosts(slices.Sorted(maps.Values(hosts.updating))))
		progress, err := s.blockingRollout(ctx, hosts.updating)
		if err != nil || !watch.givesUp(progress.Blocked) {
			return false, err
		}

		blocked = blockedError(progress)
	} else if hosts.isHiddenUpdating {
		// The server doesn't say what that host waits for, so the wait could take days.
		if !watch.givesUp(true) {
			return false, nil
		}

		blocked = unfinishedf("not applied yet on %s: ask an administrator to run muster status", hiddenHost)
	}

	r.offline = hosts.offline
	r.observed = hosts.observed
	if hosts.behind != nil {
		return true, failedf("not all hosts are in their desired state: %s; see muster host show", someHosts(hosts.behind))
	}

	return true, blocked
}

// blockingRollout looks for the reason why hosts, given by ID, stay "updating". If all of them wait in blocked
// rollouts, it returns the progress of one of those. If one of them is pending in a stopped rollout, it returns an
// error, because waiting is pointless until someone resumes that rollout.
func (s *session) blockingRollout(ctx context.Context, hosts map[string]string) (model.RolloutProgress, error) {
	var none, blocking model.RolloutProgress
	org := s.expected.org
	open, err := s.cl.ListRollouts(ctx, org, client.WithState("open"), client.WithLimit(recentRollouts))
	if err != nil {
		return none, err
	}

	unexplained := maps.Clone(hosts)
	for _, ro := range open {
		progress, err := s.cl.GetRollout(ctx, org, ro.ID)
		if err != nil {
			return none, err
		}

		if !progress.Blocked && progress.State != model.RolloutStopped {
			continue
		}

		waiting, err := s.cl.ListRolloutHosts(ctx, org, ro.ID)
		if err != nil {
			return none, err
		}

		waiting = slices.DeleteFunc(waiting, func(h model.RolloutHost) bool {
			return !h.State.Open() || hosts[h.UUID] == ""
		})
		isPending := func(h model.RolloutHost) bool { return h.State == model.RolloutPending }
		if progress.State == model.RolloutStopped && slices.ContainsFunc(waiting, isPending) {
			s.statusLine().clear()
			s.noteNextSteps(ro)
			return none, failedf("hosts wait for rollout %s: %s", ro.ID, progressText(ro))
		}

		for _, h := range waiting {
			delete(unexplained, h.UUID)
			blocking = progress
		}
	}

	if len(unexplained) > 0 {
		return none, nil
	}

	return blocking, nil
}
