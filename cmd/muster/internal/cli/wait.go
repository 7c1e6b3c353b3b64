package cli

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/sleep"
)

// pollInterval is the time between two requests while waiting.
const pollInterval = 500 * time.Millisecond

// defaultTimeout is the default of --timeout for most commands.
const defaultTimeout = 10 * time.Minute

// soakTimeout is the default of --timeout with --soak.
const soakTimeout = 7 * 24 * time.Hour

// errTimeout is the cause of a context that --timeout has ended.
var errTimeout = errors.New("not done")

// waitShownBy calls until with a context that expires after the duration in --timeout. progress is the command that
// shows how far the work is, which the error suggests after a timeout or an interrupt.
func (s *session) waitShownBy(progress string, until func(ctx context.Context) error) error {
	return s.waitUntil(until, func() string { return "the work continues: see " + progress })
}

// waitUntil is like waitShownBy, but calls continuation for the text that says how the work continues.
func (s *session) waitUntil(until func(ctx context.Context) error, continuation func() string) error {
	timeout, err := s.cmd.Flags().GetDuration("timeout")
	if err != nil {
		return err
	}

	if s.awaitsMachines() && !s.cmd.Flags().Changed("timeout") {
		timeout = provisionTimeout
	}

	if s.cmd.Flags().Changed("soak") && !s.cmd.Flags().Changed("timeout") { // the default would end during the first soak
		timeout = soakTimeout
	}

	ctx, cancel := context.WithCancelCause(s.ctx)
	defer cancel(nil)

	timer := time.AfterFunc(timeout, func() { cancel(errTimeout) })
	defer timer.Stop()

	s.restartTimeout = func() {
		if !s.cmd.Flags().Changed("timeout") {
			timer.Reset(timeout)
		}
	}

	err = until(ctx)
	switch {
	case err != nil && s.ctx.Err() != nil:
		return unfinishedf("interrupted while waiting; %s", continuation())
	case errors.Is(err, errTimeout):
		return unfinishedf("%w after %s (see --timeout); %s", errTimeout, timeout, continuation())
	}

	return err
}

// expect makes the wait judge the present state of some hosts, besides the command's own rollouts. Repeating a command
// that has failed may start no rollout.
func (s *session) expect(org string, scope model.OutcomeScope) {
	s.org = org
	s.expected = scope
}

// expectSite makes the wait judge the part of a site that --only selects, or its hotfix.
func (s *session) expectSite(org, site string) {
	s.expect(org, model.OutcomeScope{Site: site, Only: s.list("only"), Environment: s.peek("hotfix")})
	s.expected.DriftBefore = s.repairsUntil()
}

// repairsUntil returns the time up to which an apply or a promotion restores drift, or zero if there is no limit.
func (s *session) repairsUntil() time.Time {
	switch {
	case s.peek("no-repair") == "true", s.peek("emergency") != "", s.peek("hotfix") != "":
		return model.IgnoreDrift()
	case s.peek("plan") != "":
		return model.PlanTime(s.peek("plan"))
	}

	return time.Time{}
}

// expectDesiredState makes the wait judge the hosts of the object that op changes.
func (s *session) expectDesiredState(op client.Op) {
	scope := model.OutcomeScope{Of: "organization", DriftBefore: model.IgnoreDrift()}
	for _, param := range []string{"env", "role", "app", "plat", "dist"} {
		if name := op.Params[param]; name != "" {
			scope.Of = syntax.KindOfParam(param).Name + ":" + name
		}
	}

	if host := op.Params["host"]; host != "" {
		scope.Of = ""
		scope.Selector = model.Term("env", op.Params["env"]) + " " + model.Term("name", host)
	}

	s.expect(op.Params["org"], scope)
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

// waitForHosts waits until the hosts have what the command has changed, and reports what happened on them. Every
// command that changes hosts ends here. It returns nil only if they have the change.
func (s *session) waitForHosts() error {
	r := s.newReport()
	err := s.waitUntil(func(ctx context.Context) error {
		// The server destroys machines last, so show the progress of the rest. Only the second outcome counts, because a
		// destruction changes other hosts.
		if len(s.destroyed) > 0 {
			_ = s.waitForOutcome(ctx, r)
		}

		destructionErr := s.waitForDestructions(ctx, r)
		outcomeErr := s.waitForOutcome(ctx, r)
		if err := cmp.Or(outcomeErr, destructionErr); err != nil {
			return err
		}

		if err := s.waitForPauses(ctx); err != nil {
			return err
		}

		return s.unrefreshedError(r.hosts)
	}, r.continuation)

	lines, err := s.checkCVEPatch(err)
	r.finish(err)
	for _, line := range lines {
		r.note("%s", line)
	}

	return err
}

// waitForOutcome waits until the server has decided the outcome of the command, and returns it as an error.
func (s *session) waitForOutcome(ctx context.Context, r *report) error {
	org, ids := s.rollout.Current()
	scope := s.expected
	scope.Rollouts = ids
	if len(ids) == 0 && !scope.HasHosts() {
		return nil
	}

	defer r.readHosts()

	var watch blockedWatch
	err := pollUntil(ctx, func() (bool, error) {
		outcome, err := s.cl.GetOutcome(ctx, cmp.Or(org, s.org), client.InScope(scope))
		s.leaveDeadNode(err)
		if err != nil {
			return false, err
		}

		// The soak of an environment has no flag from which the command could know how long to wait.
		s.isSoaking = outcome.Soaking
		if s.isSoaking {
			s.restartTimeout()
		}

		r.update(outcome)
		isBlocked := outcome.State == model.OutcomeBlocked
		return watch.givesUp(isBlocked) || (!isBlocked && outcome.State != model.OutcomeRunning), nil
	})
	if err != nil {
		return err
	}

	// Whoever cancels a rollout wants it to miss its hosts.
	if s.cmd.Name() == "cancel" && r.outcome.State == model.OutcomeFailed {
		return nil
	}

	// An agent only knows that a process has a replaced library. checkCVEPatch finds out whether that one is vulnerable.
	if s.cvePatch != nil {
		r.outcome.Reasons = slices.DeleteFunc(r.outcome.Reasons, func(reason model.OutcomeReason) bool {
			return reason.Unfixed
		})
	}

	return outcomeError(r.outcome)
}

// outcomeError turns an outcome into an exit status, with its first reason as the message.
func outcomeError(outcome model.Outcome) error {
	switch {
	case len(outcome.Reasons) == 0:
		return nil
	case outcome.Reasons[0].State == model.OutcomeFailed:
		return failedf("%s", output.OneLine(outcome.Reasons[0].String()))
	}

	return unfinishedf("%s", output.OneLine(outcome.Reasons[0].String()))
}

// checkSiteApplied returns errDifferences, after printing the reasons, unless the hosts match a site that equals the
// server's desired state. It does not wait.
func (s *session) checkSiteApplied(org, site string) error {
	s.expectSite(org, site)
	outcome, err := s.cl.GetOutcome(s.ctx, org, client.InScope(s.expected))
	if err != nil {
		return err
	}

	for _, note := range outcome.Notes {
		s.note("%s", output.OneLine(note))
	}

	s.noteWarnings(outcome.Warnings)

	if outcome.State == model.OutcomeSucceeded {
		return nil
	}

	s.note("not all hosts have applied the site:")
	for _, reason := range outcome.Reasons {
		s.note("  %s", output.OneLine(reason.String()))
	}

	return errDifferences
}

// isTransient reports whether the error of a read may end with the election of a leader or the restart of a node.
func isTransient(err error) bool { return exitStatus(err) == exitUnreachable }

// pollBackoff returns the minimum pause after a poll with this start time. The server reads every host of a rollout for
// each poll, so polling a large one at the usual rate would slow it down.
func pollBackoff(start time.Time) time.Duration { return min(4*time.Since(start), 2*time.Second) }

// leaveDeadNode connects to another node if err says that the current one is unreachable. Only commands that have
// finished writing may call it. A stored login is for one node, so the session then keeps that node.
func (s *session) leaveDeadNode(err error) {
	if exitStatus(err) != exitUnreachable || len(s.nodes()) < 2 {
		return
	}

	if other, err := s.connect(); err == nil {
		s.cl = other
	}
}

// pollUntil calls check every pollInterval until it is done or fails, or ctx ends. It keeps polling through transient
// errors, such as the ones during an election.
func pollUntil(ctx context.Context, check func() (done bool, err error)) error {
	for {
		start := time.Now()
		done, err := check()
		if done || (err != nil && ctx.Err() == nil && !isTransient(err)) {
			return err
		}

		if !sleep.For(ctx, max(pollInterval, pollBackoff(start))) {
			return context.Cause(ctx)
		}
	}
}

// blockedGrace is how long a rollout must stay blocked before a wait ends. Agents disconnect for a moment when they
// restart or move to another node.
const blockedGrace = 5 * time.Second

// blockedWatch decides when to stop waiting for a rollout that cannot advance.
type blockedWatch struct {
	since time.Time // zero unless the last poll found it blocked
}

// givesUp takes the result of a poll, and reports whether all polls during blockedGrace found the rollout blocked.
func (w *blockedWatch) givesUp(blocked bool) bool {
	switch {
	case !blocked:
		w.since = time.Time{}
	case w.since.IsZero():
		w.since = time.Now()
	}

	return blocked && time.Since(w.since) >= blockedGrace
}

// noteUnfollowed says how to follow the rollouts that the command has started without waiting for them.
func (s *session) noteUnfollowed() {
	if s.rollout == nil || s.namedRollout || !s.out.IsTabular() {
		return
	}

	const maxListed = 3
	_, ids := s.rollout.Current()
	if len(ids) > maxListed {
		s.note("The hosts are being changed in %d rollouts. To follow them: muster rollout list --state open", len(ids))
		return
	}

	for _, id := range ids {
		s.note("To follow the hosts: muster rollout show %s --follow", output.OneLine(id))
	}
}
