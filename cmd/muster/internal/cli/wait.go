package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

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

		// This comes second, because the command's own rollout may correct the earlier ones.
		if err := s.waitForSite(ctx, r); err != nil {
			return err
		}

		if err := s.waitForExpected(ctx, r); err != nil {
			return err
		}

		if err := s.waitForHostLists(ctx, r); err != nil {
			return err
		}

		// This comes last, because a known failure says more.
		return r.uncheckedError()
	}, r.continuation)

	r.finish(err)
	return err
}

// waitForRollout waits for the command's rollouts, on all hosts that the user may read. It returns an error if a host
// has failed, or if the rollouts have not reached all their hosts.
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
	if err != nil && (!end.Blocked || end.Failed == 0) {
		return err
	}

	return rolloutError(end, r.hosts, s.cmd.Name())
}

// rolloutError returns the outcome of a rollout as the error of the command with the given name. The command cancel
// always succeeds.
func rolloutError(end model.RolloutProgress, hosts []model.RolloutHost, commandName string) error {
	unfinished := []model.RolloutState{
		model.RolloutStopped, model.RolloutReplaced, model.RolloutCanceled, model.RolloutFailed,
	}
	incomplete := end.Counts.Canceled > 0 || slices.Contains(unfinished, end.State)

	// A retry may repair the last hosts of a stopped rollout, or finish a run without the hosts that --skip gives up.
	isRepaired := end.State == model.RolloutStopped && end.Pending+end.Counts.Canceled == 0
	if commandName == "retry" && (isRepaired || end.State == model.RolloutSucceeded) {
		incomplete = false
	}

	switch {
	case commandName == "cancel":
		return nil
	case end.Failed > 0:
		return hostsFailedError(end.Failed, hosts)
	case (end.State == model.RolloutFailed || end.State == model.RolloutReplaced) && end.Reason != "":
		return &statusError{status: exitTasksFailed, err: errors.New(oneLine(end.Reason))}
	case end.State == model.RolloutReverted:
		return &statusError{status: exitTasksFailed, err: fmt.Errorf("rollout %s was reverted", rolloutName(end.Rollout))}
	case incomplete:
		return incompleteError(end.Rollout)
	case len(end.Conflicts) > 0:
		return conflictError(end.Conflicts)
	}

	return nil
}

// incompleteError returns the error for a rollout that has no failed hosts, but won't continue automatically.
func incompleteError(ro model.Rollout) error {
	text := "the rollout has not reached all its hosts"
	if ro.State == model.RolloutStopped {
		text += ": to continue it, run muster rollout resume " + rolloutName(ro)
	}

	return &statusError{status: exitTasksFailed, err: errors.New(text)}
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

	return &statusError{status: exitTasksFailed, err: errors.New(oneLine(text))}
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

func conflictError(conflicts []model.RolloutFailure) error {
	var hosts []string
	for _, c := range conflicts {
		hosts = append(hosts, c.Environment+"/"+c.Host)
	}

	return &statusError{
		status: exitTasksFailed,
		err:    fmt.Errorf("not in the desired state: %s: %s", someHosts(hosts), oneLine(conflicts[0].Error)),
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
	if len(hosts) > 0 {
		text = fmt.Sprintf("not applied yet on %s (%s: %s)", strings.Join(hosts, ", "), p.Waiting[0].Host,
			p.Waiting[0].Waiting)
	}

	return unfinishedf("%s; rollout %s continues later: see muster rollout show %[2]s", oneLine(text),
		rolloutName(p.Rollout))
}

// noteUnfollowed says how to follow the rollouts that the command has started without waiting for them.
func (s *session) noteUnfollowed() {
	if s.rollout == nil || s.namedRollout || !s.tabular() {
		return
	}

	const maxListed = 3
	_, ids := s.rollout.Current()
	if len(ids) > maxListed {
		s.note("The hosts are being changed in %d rollouts. To follow them: muster rollout list --state open", len(ids))
		return
	}

	for _, id := range ids {
		s.note("To follow the hosts: muster rollout show %s --follow", oneLine(id))
	}
}
