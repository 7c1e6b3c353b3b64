package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// pollInterval is the time between two requests while waiting.
const pollInterval = 500 * time.Millisecond

// defaultTimeout is the default of --timeout for most commands.
const defaultTimeout = 10 * time.Minute

// soakTimeout is the default of --timeout with --soak.
const soakTimeout = 7 * 24 * time.Hour

// errTimeout is the cause of a context that --timeout has ended.
var errTimeout = errors.New("the time is over")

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

	ctx, cancel := context.WithTimeoutCause(s.ctx, timeout, errTimeout)
	defer cancel()

	err = until(ctx)
	switch {
	case err != nil && s.ctx.Err() != nil:
		return unfinishedf("interrupted while waiting; %s", continuation())
	case errors.Is(err, errTimeout):
		return unfinishedf("not done after %s (see --timeout); %s", timeout, continuation())
	}

	return err
}

// waitForHosts waits until the hosts have what the command has changed, and reports what happened on them. Every
// command that changes hosts ends here. It returns nil only if they have the change.
func (s *session) waitForHosts() error {
	r := s.newReport()
	err := s.waitUntil(func(ctx context.Context) error {
		if err := s.waitForRollout(ctx, r); err != nil {
			return err
		}

		if s.edit != nil {
			s.expectUnchangedHosts(s.edit, r.hosts)
		}

		// This comes second, because the command's own rollout may correct the earlier ones.
		if err := s.waitForSite(ctx, r); err != nil {
			return err
		}

		// A new machine may have been waiting for one of those rollouts.
		if err := s.waitForMachines(ctx, r); err != nil {
			return err
		}

		if err := s.waitForExpected(ctx, r); err != nil {
			return err
		}

		if err := s.waitForHostLists(ctx, r); err != nil {
			return err
		}

		if err := s.waitForPauses(ctx); err != nil {
			return err
		}

		if err := s.unrefreshedError(r.hosts); err != nil {
			return err
		}

		// This comes last, because a known failure says more.
		return r.uncheckedError()
	}, r.continuation)

	r.finish(err)
	return s.checkCVEPatch(err)
}

// waitForRollout waits for the command's rollouts, and returns their outcome.
func (s *session) waitForRollout(ctx context.Context, r *report) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var watch blockedWatch
	end, err := s.rollout.Wait(ctx, pollInterval, func(p model.RolloutProgress) {
		r.update(p)
		if watch.givesUp(p.Blocked) {
			cancel(blockedError(p))
		}
	})

	r.readHosts()

	// A failure takes precedence over the hosts that will catch up later.
	if err != nil && (!end.Blocked || (end.Failed == 0 && end.Hidden != model.RolloutFailed)) {
		return err
	}

	return s.rolloutError(end, r.hosts)
}

// rolloutError decides the exit status of every command that waits for a rollout or for a run of a workflow. It returns
// nil only if no host lacks the change, or if the command has canceled the rollout. hosts supplies the causes of
// failures, and may be nil.
func (s *session) rolloutError(end model.RolloutProgress, hosts []model.RolloutHost) error {
	// A retry may repair the last hosts of a stopped rollout.
	isRepaired := s.cmd.Name() == "retry" && end.State == model.RolloutStopped && end.Pending == 0
	isComplete := end.State == "" || end.State == model.RolloutSucceeded || isRepaired
	name := rolloutName(end.Rollout)

	switch {
	case s.cmd.Name() == "cancel":
		return nil
	case end.Failed > 0:
		return hostsFailedError(end.Failed, hosts)
	case (end.State == model.RolloutFailed || end.State == model.RolloutReplaced) && end.Reason != "":
		return failedf("%s", output.OneLine(end.Reason))
	case end.State == model.RolloutReverted:
		return failedf("rollout %s was reverted", name)
	case end.Hidden == model.RolloutFailed:
		return failedf("the change has failed on a host that you may not see, or has not reached it: "+
			"ask an administrator to run muster rollout show %s", name)
	case end.State == model.RolloutStopped && !isRepaired:
		return failedf("the rollout has not reached all its hosts: to continue it, run muster rollout resume %s", name)
	case (end.State.Open() && !isRepaired) || end.Hidden.Open():
		return unfinishedf("rollout %s has not finished: see muster rollout show %[1]s", name)
	case !isComplete || end.Counts.Canceled > 0:
		return failedf("the rollout has not reached all its hosts")
	case len(end.Conflicts) > 0 && s.cvePatch == nil: // checkCVEPatch asks the hosts again, and names all of them
		return failedf("not in the desired state: %s", hostsWithReason(end.Conflicts))
	case len(end.Missed) > 0:
		return failedf("skipped %s", hostsWithReason(end.Missed))
	}

	return nil
}

// hostsFailedError names the most frequent cause among the failed hosts. failed is their number, in case hosts could
// not be read.
func hostsFailedError(failed int, hosts []model.RolloutHost) error {
	causes := failureCauses(hosts)
	if len(causes) == 0 {
		return failedError(failed, "host")
	}

	text := causes[0].failureText()
	if others := failed - len(causes[0]); others > 0 {
		text += fmt.Sprintf(" (and %s for other reasons)", hostCount(others))
	}

	return failedf("%s", output.OneLine(text))
}

// sleep waits for a duration, and returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}

// isTransient reports whether the error of a read may end with the election of a leader or the restart of a node.
func isTransient(err error) bool {
	return exitStatus(err) == exitUnreachable || model.CodeOf(err) == model.Unknown
}

// pollUntil calls check every pollInterval until it is done or fails, or ctx ends. It keeps polling through transient
// errors, such as the ones during an election.
func pollUntil(ctx context.Context, check func() (done bool, err error)) error {
	for {
		done, err := check()
		if done || (err != nil && ctx.Err() == nil && !isTransient(err)) {
			return err
		}

		if !sleep(ctx, pollInterval) {
			return context.Cause(ctx)
		}
	}
}

// hostsWithReason names some hosts, followed by the error of the first.
func hostsWithReason(failures []model.RolloutFailure) string {
	var hosts []string
	for _, failure := range failures {
		hosts = append(hosts, failure.Environment+"/"+failure.Host)
	}

	return someHosts(hosts) + ": " + output.OneLine(failures[0].Error)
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

// blockedError ends the wait for a blocked rollout. It names the hosts that the rollout waits for, and the reason.
func blockedError(p model.RolloutProgress) error {
	var hosts []string
	for _, w := range p.Waiting {
		hosts = append(hosts, w.Environment+"/"+w.Host)
	}

	if more := p.Pending - len(hosts); more > 0 && len(hosts) > 0 {
		hosts = append(hosts, fmt.Sprintf("and %d more", more))
	}

	text := "not released yet: " + cmp.Or(p.Reason, "the rollout is "+string(p.State))
	switch {
	case len(hosts) > 0:
		text = fmt.Sprintf("not applied yet on %s (%s: %s)", strings.Join(hosts, ", "), p.Waiting[0].Host,
			p.Waiting[0].Waiting)
	case p.Hidden.Open():
		text = "not applied yet on " + hiddenHost
	}

	return unfinishedf("%s; rollout %s continues later: see muster rollout show %[2]s", output.OneLine(text),
		rolloutName(p.Rollout))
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
