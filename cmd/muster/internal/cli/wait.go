package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

// pollInterval is the time between two requests while waiting.
const pollInterval = 500 * time.Millisecond

// soakTimeout is the default of --timeout with --soak.
const soakTimeout = 7 * 24 * time.Hour

// wait runs until with the timeout in --timeout.
func (s *session) wait(until func(ctx context.Context) error) error {
	return s.waitShownBy("muster change list", until)
}

// waitShownBy is wait for work whose progress another command shows.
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

// waitForHost waits for the changes of a host after a number. On a terminal it shows finished tasks, and why the first
// open change waits.
func (s *session) waitForHost(host map[string]string, after int) error {
	return s.wait(func(ctx context.Context) error {
		shown := map[string]bool{}
		waits := ""
		var show func(changes []model.ChangeView)
		if isTerminal(s.cmd.ErrOrStderr()) {
			show = func(changes []model.ChangeView) {
				if why := waitingOf(changes); why != waits && why != "" {
					s.note("%s", why)
					waits = why
				}

				for _, ch := range changes {
					for _, t := range ch.Tasks {
						id := fmt.Sprintf("%d/%d", ch.OrderNum, t.OrderNum)
						if t.Status == model.TaskOK && !shown[id] { // failed tasks are printed at the end with their errors
							s.note("%s", oneLine(fmt.Sprintf("%s  %s", t.Status, t.Description)))
							shown[id] = true
						}
					}
				}
			}
		}

		changes, err := s.cl.WaitChanges(ctx, host, after, pollInterval, show)
		if err != nil {
			if why := waitingOf(changes); why != "" && why != waits {
				s.note("%s", why)
			}

			return err
		}

		failed := 0
		for _, ch := range changes {
			failed += s.noteFailures(ch)
		}

		if failed > 0 {
			return failedError(failed, "task")
		}

		return nil
	})
}

// waitingOf says why the first open change waits, or returns "".
func waitingOf(changes []model.ChangeView) string {
	for _, ch := range changes {
		if ch.Pending() && ch.Waiting != "" {
			return oneLine(fmt.Sprintf("change %d waits: %s", ch.OrderNum, ch.Waiting))
		}
	}

	return ""
}

// noteFailures prints the first failed tasks of a change, and returns the number of all. Tasks that were skipped after
// a failure do not count.
func (s *session) noteFailures(ch model.ChangeView) (failed int) {
	const shown = 5
	skipped := 0
	for _, t := range ch.Tasks {
		if t.Status != model.TaskError {
			continue
		}

		if t.OrderNum == 0 && strings.HasPrefix(t.Error, "undone") { // the report is about the whole change
			for line := range strings.SplitSeq(t.Error, "\n") {
				s.note("change %d: %s", ch.OrderNum, oneLine(line))
			}

			return len(ch.Tasks)
		}

		if failed > 0 && t.Error == model.SkippedText {
			skipped++
		} else if failed++; failed <= shown {
			s.note("%s", oneLine(fmt.Sprintf("change %d, task %d, %s: %s", ch.OrderNum, t.OrderNum, t.Description, t.Error)))
		}
	}

	if failed > shown {
		s.note("change %d: and %d more; muster change show lists all tasks", ch.OrderNum, failed-shown)
	}

	if skipped > 0 {
		s.note("change %d: later tasks that were skipped: %d", ch.OrderNum, skipped)
	}

	return failed
}

// waitForRollout waits for the changes that this command caused, on all hosts that the user may read.
func (s *session) waitForRollout() error {
	return s.wait(func(ctx context.Context) error {
		line := newStatusLine(s.cmd.ErrOrStderr())
		last := model.Rollout{}
		end, err := s.rollout.Wait(ctx, pollInterval, func(p model.RolloutProgress) {
			text := progressText(p.Rollout)
			if len(p.Waiting) > 0 {
				text += "; " + planWait(p.Waiting[0])
			}

			line.set(text)
			if line.width == nil && p.State == model.RolloutRunning && p.Wave != last.Wave { // a log gets one line for each wave
				s.note("%s", oneLine(progressText(p.Rollout)))
			}

			last = p.Rollout
		})

		line.clear()
		for _, f := range end.Failures {
			s.note("%s",
				oneLine(fmt.Sprintf("%s, %s: %s", hostChange(f.Environment, f.Host, f.OrderNum), f.Description, f.Error)))
		}

		if err != nil { // the changes continue without this command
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

		switch controls := s.cmd.Name(); {
		case err != nil || controls == "cancel":
		case end.Failed > 0:
			return failedError(end.Failed, "change")
		case end.State == model.RolloutFailed && end.Reason != "":
			return &statusError{status: exitTasksFailed, err: errors.New(oneLine(end.Reason))}
		case controls != "retry" &&
			(end.Counts.Canceled > 0 || end.State == model.RolloutStopped || end.State == model.RolloutReplaced):
			return &statusError{status: exitTasksFailed, err: errors.New("the rollout has not reached all its hosts")}
		}

		return err
	})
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

// noteWaves names the writes of the command that reach their hosts in waves.
func (s *session) noteWaves() {
	if s.rollout == nil || s.namedRollout {
		return
	}

	for _, id := range s.rollout.InWaves() {
		s.note("%s", oneLine("hosts get this in waves: muster rollout show "+id))
	}
}

// paceWrites returns a function that waits for the command's writes so far, and fails if no more may follow. Otherwise
// writes to one host each would reach all hosts at once. It returns nil unless the command or the organization's
// default asks for waves.
func (s *session) paceWrites(org string, line *statusLine) func() error {
	if s.text("batch") == model.BatchAll {
		return nil
	}

	defaults := sync.OnceValues(func() (model.Waves, error) { // after the first write, which may be that of the default
		var doc model.Organization
		op := client.Op{
			Name:   "organizations.show",
			Params: map[string]string{"org": org},
			Query:  url.Values{"obfuscate": {"true"}},
		}

		err := s.cl.Call(s.ctx, op, &doc)
		return doc.Waves, err
	})

	return func() error {
		waves, err := defaults()

		// rights in one environment do not show the default
		if model.CodeOf(err) == model.NotFound || model.CodeOf(err) == model.Forbidden {
			err = nil
		}

		if err != nil || (len(s.waves()) == 0 && cmp.Or(waves.Batch, model.BatchAll) == model.BatchAll) {
			return err
		}

		limit := waves.MaxFailures
		if s.cmd.Flags().Changed("max-failures") {
			limit, _ = s.cmd.Flags().GetInt("max-failures") // the flag is there
		}

		return s.wait(func(ctx context.Context) error {
			end, err := s.rollout.Wait(ctx, pollInterval, func(p model.RolloutProgress) {
				if len(p.Waiting) > 0 {
					line.set(planWait(p.Waiting[0]))
				}
			})

			switch {
			case err != nil && len(end.Waiting) > 0:
				return fmt.Errorf("%w; %s", err, oneLine(planWait(end.Waiting[0])))
			case err == nil && (end.Failed >= max(limit, 1) || end.State == model.RolloutStopped || end.Counts.Canceled > 0):
				return &statusError{
					status: exitTasksFailed,
					err:    fmt.Errorf("hosts have failed or were left out: see muster rollout show %s", end.ID),
				}
			}

			return err
		})
	}
}
