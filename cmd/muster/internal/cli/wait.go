package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/muster-hq/muster/fsm/model"
)

// pollInterval is the time between two requests while waiting.
const pollInterval = 500 * time.Millisecond

// defaultTimeout is the default of --timeout for most commands.
const defaultTimeout = 10 * time.Minute

// soakTimeout is the default of --timeout with --soak.
const soakTimeout = 7 * 24 * time.Hour

// wait calls until with a context that expires after the duration in --timeout.
func (s *session) wait(until func(ctx context.Context) error) error {
	return s.waitShownBy("muster rollout list", until)
}

// waitShownBy is like wait. progress is the command that shows how far the work is, which the error suggests after a
// timeout or an interrupt.
func (s *session) waitShownBy(progress string, until func(ctx context.Context) error) error {
	timeout, err := s.cmd.Flags().GetDuration("timeout")
	if err != nil {
		return err
	}

	if s.cmd.Flags().Changed("soak") && !s.cmd.Flags().Changed("timeout") { // the default would end during the first soak
		timeout = soakTimeout
	}

	ctx, cancel := context.WithTimeoutCause(s.ctx, timeout, timeoutError(timeout, progress))
	defer cancel()
	if err = until(ctx); err != nil && s.ctx.Err() != nil {
		return errors.New("interrupted while waiting; the work continues: see " + progress)
	}

	return err
}

// changeWaiter is Client.WaitChanges or Client.WaitQueuedChanges.
type changeWaiter func(
	ctx context.Context, host map[string]string, after int, interval time.Duration, report func([]model.ChangeView),
) ([]model.ChangeView, error)

// waitForHost waits until the host's changes with numbers above after have finished, and returns an error if a task
// failed. host holds the host's path parameters. On a terminal, it also prints progress. wait selects the changes.
func (s *session) waitForHost(wait changeWaiter, host map[string]string, after int) error {
	return s.wait(func(ctx context.Context) error {
		progress := hostProgress{s: s, printed: map[string]bool{}}
		var onPoll func(changes []model.ChangeView)
		if isTerminal(s.cmd.ErrOrStderr()) {
			onPoll = progress.print
		}

		changes, err := s.waitForChanges(ctx, wait, host, after, onPoll)
		if err != nil {
			// The reason explains a timeout, so print it even without a terminal.
			progress.printWaitReason(changes)
			return err
		}

		failed := 0
		for _, change := range changes {
			failed += s.noteFailures(change)
		}

		if failed > 0 {
			return failedError(failed, "task")
		}

		return s.checkNoConflict(ctx, host["org"], changes)
	})
}

// waitForChanges calls wait, but returns a blockedError if the first open change cannot advance.
func (s *session) waitForChanges(
	ctx context.Context, wait changeWaiter, host map[string]string, after int, onPoll func([]model.ChangeView),
) ([]model.ChangeView, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	var watcher sync.WaitGroup
	defer watcher.Wait()
	defer cancel(nil)

	// The request for the changes blocks until they change, so their rollout is polled separately.
	var rolloutID atomic.Value
	watcher.Go(func() {
		var watch blockedWatch
		for sleep(ctx, 2*pollInterval) {
			var progress model.RolloutProgress
			if id, _ := rolloutID.Load().(string); id != "" {
				progress, _ = s.cl.GetRollout(ctx, host["org"], id) // the other request reports errors
			}

			if watch.givesUp(progress.Blocked) {
				cancel(blockedError(progress))
			}
		}
	})

	return wait(ctx, host, after, pollInterval, func(changes []model.ChangeView) {
		if i := slices.IndexFunc(changes, model.ChangeView.Pending); i >= 0 {
			rolloutID.Store(changes[i].Rollout)
		}

		if onPoll != nil {
			onPoll(changes)
		}
	})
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

// checkNoConflict returns an error if finished changes have left their host outside its desired state, because another
// application declares one of their resources differently.
func (s *session) checkNoConflict(ctx context.Context, org string, changes []model.ChangeView) error {
	for _, change := range changes {
		if len(change.Warnings) == 0 || change.Rollout == "" {
			continue
		}

		progress, err := s.cl.GetRollout(ctx, org, change.Rollout)
		if err != nil {
			return err
		}

		if len(progress.Conflicts) > 0 {
			return conflictError(progress.Conflicts)
		}
	}

	return nil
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

// blockedError ends the wait for a blocked rollout, and names the hosts that it waits for.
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
		text = "not applied yet on " + strings.Join(hosts, ", ")
	}

	return &statusError{
		status: exitWaitOver,
		err:    fmt.Errorf("%s; the work continues later: see muster rollout show %s", oneLine(text), p.ID),
	}
}

// hostProgress prints the progress of a host's changes across several polls, without repeating itself.
type hostProgress struct {
	s          *session
	printed    map[string]bool // tasks that were printed, as CHANGE/TASK
	lastReason string          // the reason for waiting that was printed last
}

// print prints the tasks that have succeeded since the last call. Failed tasks are printed at the end of the wait, with
// their errors.
func (p *hostProgress) print(changes []model.ChangeView) {
	p.printWaitReason(changes)
	for _, change := range changes {
		for _, task := range change.Tasks {
			id := fmt.Sprintf("%d/%d", change.OrderNum, task.OrderNum)
			if task.Status == model.TaskOK && !p.printed[id] {
				p.s.note("%s", oneLine(fmt.Sprintf("%s  %s", task.Status, task.Description)))
				p.printed[id] = true
			}
		}
	}
}

func (p *hostProgress) printWaitReason(changes []model.ChangeView) {
	if reason := changeWaitReason(changes); reason != "" && reason != p.lastReason {
		p.s.note("%s", reason)
		p.lastReason = reason
	}
}

// changeWaitReason says why the first open change waits, or returns "".
func changeWaitReason(changes []model.ChangeView) string {
	for _, ch := range changes {
		if ch.Pending() && ch.Waiting != "" {
			return oneLine(fmt.Sprintf("change %d waits: %s", ch.OrderNum, ch.Waiting))
		}
	}

	return ""
}

// noteFailures prints the errors of up to five failed tasks of a change, and returns how many tasks failed. Tasks that
// were skipped because of an earlier failure are only counted in a summary line. If the change was undone as a whole,
// it prints that report, and all tasks count as failed.
func (s *session) noteFailures(change model.ChangeView) (failed int) {
	const maxShown = 5
	skipped := 0
	for _, task := range change.Tasks {
		if task.Status != model.TaskError {
			continue
		}

		if task.OrderNum == 0 && strings.HasPrefix(task.Error, "undone") { // the report is about the whole change
			for line := range strings.SplitSeq(task.Error, "\n") {
				s.note("change %d: %s", change.OrderNum, oneLine(line))
			}

			return len(change.Tasks)
		}

		if failed > 0 && task.Error == model.SkippedText {
			skipped++
			continue
		}

		failed++
		if failed <= maxShown {
			s.note("%s",
				oneLine(fmt.Sprintf("change %d, task %d, %s: %s", change.OrderNum, task.OrderNum, task.Description, task.Error)))
		}
	}

	if failed > maxShown {
		s.note("change %d: and %d more; muster rollout show --host HOST lists all tasks", change.OrderNum, failed-maxShown)
	}

	if skipped > 0 {
		s.note("change %d: later tasks that were skipped: %d", change.OrderNum, skipped)
	}

	return failed
}

// waitForRollout waits for the changes that this command caused (its rollout), on all hosts that the user may read, and
// prints a summary. It returns an error if a change failed or the rollout did not reach all its hosts.
func (s *session) waitForRollout() error {
	return s.wait(func(ctx context.Context) error {
		line := s.statusLine()
		last := model.Rollout{}
		followed := s.rollout.Successors()
		end, err := s.waitUnlessBlocked(ctx, func(p model.RolloutProgress) {
			for id, successor := range s.rollout.Successors() {
				if followed[id] == "" {
					followed[id] = successor
					line.clear()
					s.note("%s", oneLine("rollout "+id+" was replaced by rollout "+successor+": waiting for that one"))
				}
			}

			text := progressText(p.Rollout)
			if len(p.Waiting) > 0 {
				text += "; " + planWait(p.Waiting[0])
			}

			line.set(text)

			// Without a terminal there is no status line, so print one line per wave instead.
			if line.width == nil && p.State == model.RolloutRunning && p.Wave != last.Wave {
				s.note("%s", oneLine(progressText(p.Rollout)))
			}

			last = p.Rollout
		})

		line.clear()
		s.noteRolloutEnd(end, err != nil)

		// A failure takes precedence over the hosts that will catch up later.
		if err != nil && (!end.Blocked || end.Failed == 0) {
			return err
		}

		return rolloutError(end, s.cmd.Name())
	})
}

// waitUnlessBlocked waits for the command's rollouts, and calls report after each poll. It returns a blockedError if
// they cannot advance.
func (s *session) waitUnlessBlocked(
	ctx context.Context, report func(model.RolloutProgress),
) (model.RolloutProgress, error) {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	var watch blockedWatch
	return s.rollout.Wait(ctx, pollInterval, func(p model.RolloutProgress) {
		report(p)
		if watch.givesUp(p.Blocked) {
			cancel(blockedError(p))
		}
	})
}

// noteRolloutEnd prints the failures and the final state of a rollout. If the wait was cut short, it also prints what
// the remaining hosts are waiting for, because their changes continue without this command.
func (s *session) noteRolloutEnd(end model.RolloutProgress, cutShort bool) {
	for _, f := range end.Failures {
		change := hostChange(f.Environment, f.Host, f.OrderNum)
		s.note("%s", oneLine(fmt.Sprintf("%s, %s: %s", change, f.Description, f.Error)))
	}

	if cutShort {
		for _, w := range end.Waiting {
			s.note("%s", oneLine(planWait(w)))
		}
	}

	if more := end.Failed - len(end.Failures); more > 0 {
		s.note("and %d more changes failed", more)
	}

	if end.Hosts > 1 || (s.namedRollout && end.ID != "") {
		s.note("%s", oneLine("rollout "+end.ID+": "+progressText(end.Rollout)))
		s.noteNextSteps(end.Rollout)
	}
}

// rolloutError returns the outcome of a rollout as the error of the command with the given name. The command cancel
// always succeeds, and retry is not blamed for hosts that the rollout never reached.
func rolloutError(end model.RolloutProgress, commandName string) error {
	unfinished := []model.RolloutState{model.RolloutStopped, model.RolloutReplaced, model.RolloutCanceled}
	incomplete := end.Counts.Canceled > 0 || slices.Contains(unfinished, end.State)
	switch {
	case commandName == "cancel":
		return nil
	case end.Failed > 0:
		return failedError(end.Failed, "change")
	case (end.State == model.RolloutFailed || end.State == model.RolloutReplaced) && end.Reason != "":
		return &statusError{status: exitTasksFailed, err: errors.New(oneLine(end.Reason))}
	case incomplete && commandName != "retry":
		return &statusError{status: exitTasksFailed, err: errors.New("the rollout has not reached all its hosts")}
	case len(end.Conflicts) > 0:
		return conflictError(end.Conflicts)
	}

	return nil
}

func planWait(w model.RolloutWait) string {
	return fmt.Sprintf("%s waits: %s", hostChange(w.Environment, w.Host, w.OrderNum), w.Waiting)
}

// hostChange names a host, and its change unless num is negative.
func hostChange(env, host string, num int) string {
	if num < 0 {
		return env + "/" + host
	}

	return fmt.Sprintf("%s/%s, change %d", env, host, num)
}

// noteWaves prints the IDs of the command's rollouts that proceed in waves, unless the command has printed one already.
func (s *session) noteWaves() {
	if s.rollout == nil || s.namedRollout {
		return
	}

	for _, id := range s.rollout.InWaves() {
		s.note("%s", oneLine("hosts get this in waves: muster rollout show "+id))
	}
}
