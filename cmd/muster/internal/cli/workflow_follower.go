package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

// shortWait is how long a run may wait for one reason before that is printed.
const shortWait = 3 * time.Second

// runStep is a line in the progress of a run: a step on a host, a stage, or a skipped host.
type runStep struct {
	Where string `json:"where"`
	Title string `json:"title"`
	model.Progress

	rollout string // that has its output; "" unless it is a step on a host
	host    string
}

func (s runStep) String() string {
	text := strings.TrimSuffix(s.Where+": "+s.Title, ": ") + ": " + string(s.State)
	return output.OneLine(strings.TrimSuffix(text+": "+cmp.Or(s.Error, s.Reason), ": "))
}

// stepsOfRun returns a flat list of the steps of all hosts and of the stages of a run.
func stepsOfRun(run model.WorkflowRun) []runStep {
	steps := hostSteps("", run.ID, run.Hosts)
	for _, stage := range run.Stages {
		title := "workflow " + stage.Workflow
		if stage.Webhook != "" {
			title = "webhook " + stage.Webhook
		}

		steps = append(steps, hostSteps(stage.Name+": ", stage.Rollout, stage.Hosts)...)
		steps = append(steps, runStep{Where: stage.Name, Title: title, Progress: stage.Progress})
	}

	return steps
}

// hostSteps returns the steps of the hosts in one rollout. prefix names their stage.
func hostSteps(prefix, rollout string, hosts []model.HostQueue) (steps []runStep) {
	for _, h := range hosts {
		where := prefix + h.CanonicalName
		explained := false
		for i, op := range h.Operations {
			steps = append(steps, runStep{
				where, fmt.Sprintf("%d/%d %s", i+1, len(h.Operations), op.Title), op.Progress, rollout, h.CanonicalName,
			})
			explained = explained || (op.State == h.State && op.Error+op.Reason != "")
		}

		if h.Error+h.Reason != "" && !explained {
			steps = append(steps, runStep{Where: where, Progress: h.Progress})
		}
	}

	return steps
}

// runFollower prints the progress of a run.
type runFollower struct {
	s             *session
	org, name, id string

	printed      map[string]bool
	waits        string // why the run waits
	waitsSince   time.Time
	awaitsWindow bool // that reason is a maintenance window
}

// historyCommand returns the command line that shows the run.
func (f *runFollower) historyCommand() string {
	return "muster workflow history " + model.ShellWord(f.name) + " " + f.id
}

// summary returns the state of the run in one line.
func (f *runFollower) summary(run model.WorkflowRun) string {
	counts := run.Counts
	hosts := counts.Pending + counts.Running + counts.Succeeded + counts.Failed + counts.Canceled + counts.Skipped
	progress := progressText(model.Rollout{State: run.State, Hosts: hosts, Counts: counts, Reason: run.Reason})
	return fmt.Sprintf("%s of workflow %s: %s", strings.TrimSpace("run "+run.ID), f.name, progress)
}

func (f *runFollower) fetch(ctx context.Context) (model.WorkflowRun, error) {
	return f.s.cl.GetWorkflowRun(ctx, f.org, f.name, f.id)
}

// follow polls a run and prints each step when it ends, until the run ends or stops. It
// returns an error unless the run succeeded. It keeps polling while the cluster is unreachable or has no leader.
func (f *runFollower) follow() error {
	f.printed = map[string]bool{}
	return f.s.waitShownBy(f.historyCommand(), func(ctx context.Context) error {
		line := f.s.statusLine()
		defer line.clear()

		var watch blockedWatch
		return pollUntil(ctx, func() (bool, error) {
			run, err := f.fetch(ctx)
			if err != nil {
				return false, err
			}

			line.clear()
			statusText := f.printProgress(ctx, run)
			if run.State != model.RolloutRunning && run.State != model.RolloutPaused {
				return true, f.finish(ctx, run)
			}

			// A window may be days away, so only --follow waits for it.
			if watch.givesUp(f.s.peek("follow") != "true" && f.awaitsWindow) {
				return true, unfinishedf("%s; the run continues later: see %s", f.waits, f.historyCommand())
			}

			line.set(statusText)
			return false, nil
		})
	})
}

// printProgress prints the steps that have ended since the last call, and why the run is waiting if that lasts. It
// returns the text for the status line: the first running step, the reason for waiting, or the summary.
func (f *runFollower) printProgress(ctx context.Context, run model.WorkflowRun) string {
	running := ""
	waitReason := ""
	f.awaitsWindow = false
	if run.Reason != "" || run.State == model.RolloutPaused {
		waitReason = output.OneLine(f.summary(run))
	}

	for _, step := range stepsOfRun(run) {
		switch {
		case step.State == model.RolloutRunning && step.Reason == "":
			running = cmp.Or(running, step.String())
		case step.Status == model.RunRunning || step.Status == model.RunWaiting || step.Status == model.RunPaused:
			if step.Reason != "" && running == "" && waitReason == "" {
				waitReason = step.String()
				f.awaitsWindow = step.AwaitsWindow
			}
		default:
			f.noteEndedStep(ctx, step)
		}
	}

	f.noteWaitReason(waitReason)
	return cmp.Or(running, waitReason, f.summary(run))
}

// noteEndedStep prints a step once, with the output of its command if it failed.
func (f *runFollower) noteEndedStep(ctx context.Context, step runStep) {
	// A step that never started is explained by its host's line.
	isOnHost := step.rollout != ""
	key := step.String() + step.Finished
	if (isOnHost && step.Started == "") || f.printed[key] {
		return
	}

	f.printed[key] = true
	f.s.note("%s", step)
	if isOnHost && step.State == model.RolloutFailed {
		f.noteOutput(ctx, step)
	}
}

// noteWaitReason prints a reason once, after it has stayed the same for shortWait.
func (f *runFollower) noteWaitReason(reason string) {
	if reason != f.waits {
		f.waits = reason
		f.waitsSince = time.Now()
	} else if reason != "" && !f.printed[reason] && time.Since(f.waitsSince) > shortWait {
		f.printed[reason] = true
		f.s.note("%s", reason)
	}
}

// noteOutput prints what the failed command of a step has printed, if the user may see it.
func (f *runFollower) noteOutput(ctx context.Context, step runStep) {
	follower := f.s.newOutputFollower(f.org, step.rollout)
	follower.host = step.host
	out, _ := follower.fetch(ctx, 0) // the error of the step is already printed
	for _, g := range out.Groups {
		if g.State != model.RolloutFailed {
			continue
		}

		for line := range strings.Lines(g.Output) {
			f.s.note("    %s", output.OneLine(strings.TrimSuffix(line, "\n")))
		}
	}
}

// noteEnd prints the summary, and what can be done about a run that needs attention.
func (f *runFollower) noteEnd(run model.WorkflowRun) {
	f.s.note("%s", output.OneLine(f.summary(run)))
	if run.State == model.RolloutRunning {
		return
	}

	commands := map[string]string{
		"resume": "to continue: muster rollout resume %s",
		"retry":  "to repeat the failed step: muster rollout retry %s",
		"skip":   "to continue without what has failed: muster rollout retry %s --skip",
		"cancel": "to end the run: muster rollout cancel %s",
	}

	for _, action := range []string{"resume", "retry", "skip", "cancel"} {
		if slices.Contains(run.Actions, action) {
			f.s.note("  "+commands[action], f.id)
		}
	}
}

// finish prints the end of a run, and returns its outcome as an error.
func (f *runFollower) finish(ctx context.Context, run model.WorkflowRun) error {
	f.noteEnd(run)
	if !f.s.out.IsTabular() {
		if err := f.s.out.PrintOne(model.ToJSON(run), runColumns()); err != nil {
			return err
		}
	}

	// A canceled run ends here, although its rollout lets the steps finish that have started.
	if run.State == model.RolloutCanceled {
		return failedf("the rollout has not reached all its hosts")
	}

	outcome, err := f.s.cl.GetOutcome(ctx, f.org, client.WithRollout(f.id))
	if err != nil {
		return err
	}

	return outcomeError(outcome)
}
