package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

// shortWait is how long a run may wait for one reason before that is printed.
const shortWait = 3 * time.Second

// runDocument is a run of an orchestration, which has hosts, or of a pipeline, which has stages.
type runDocument struct {
	model.OrchestrationContext
	Stages []model.StageContext

	raw json.RawMessage
}

// UnmarshalJSON decodes the run, and keeps a copy of the JSON for printing.
func (d *runDocument) UnmarshalJSON(text []byte) error {
	type plain runDocument
	d.raw = slices.Clone(text)
	return json.Unmarshal(text, (*plain)(d))
}

// runStep is a line in the progress of a run: an operation on a host, a step of a pipeline, or a skipped host.
type runStep struct {
	Where string `json:"where"`
	Title string `json:"title"`
	model.Progress

	rollout string // that has its output; "" unless it is an operation
	host    string
}

func (s runStep) String() string {
	text := strings.TrimSuffix(s.Where+": "+s.Title, ": ") + ": " + string(s.State)
	return oneLine(strings.TrimSuffix(text+": "+cmp.Or(s.Error, s.Reason), ": "))
}

// hostSteps returns the operations of all hosts of a run. prefix names its step in a pipeline.
func hostSteps(prefix string, run runDocument) (steps []runStep) {
	for _, h := range run.HostQueues {
		where := prefix + h.CanonicalName
		explained := false
		for i, op := range h.Operations {
			steps = append(steps, runStep{
				where, fmt.Sprintf("%d/%d %s", i+1, len(h.Operations), op.Title), op.Progress, run.UUID, h.CanonicalName,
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
	noun          noun
	org, name, id string

	succeeded  map[string]runDocument // the runs of a pipeline's steps that are not read again
	printed    map[string]bool
	waits      string // why the run waits
	waitsSince time.Time
}

// command returns a command line for this run.
func (f *runFollower) command(verb string) string {
	if f.noun.Name == "orchestration" && verb != "runs" && verb != "continue" {
		return fmt.Sprintf("muster rollout %s %s", verb, f.id)
	}

	return fmt.Sprintf("muster rollout %s %s %s %s", f.noun.word, verb, model.ShellWord(f.name), f.id)
}

// summary returns the state of the run in one line.
func (f *runFollower) summary(run runDocument) string {
	// An orchestration's run has hosts and a pipeline's run has stages, so only one of these loops adds anything.
	var states []model.RolloutState
	for _, h := range run.HostQueues {
		states = append(states, h.State)
	}

	for _, stage := range run.Stages {
		for _, step := range stage.Steps {
			states = append(states, step.State)
		}
	}

	counts := map[model.RolloutState]int{}
	for _, state := range states {
		counts[state]++
	}

	unit := map[string]string{"orchestration": "hosts", "pipeline": "steps"}[f.noun.Name]
	text := fmt.Sprintf("run %s of %s %s: %s; %d of %d %s succeeded",
		f.id, f.noun.word, f.name, run.State, counts[model.RolloutSucceeded], len(states), unit)
	for _, state := range []model.RolloutState{model.RolloutFailed, model.RolloutCanceled, model.RolloutSkipped} {
		if counts[state] > 0 {
			text += fmt.Sprintf(", %d %s", counts[state], state)
		}
	}

	return strings.TrimSuffix(text+"; "+cmp.Or(run.Reason, run.Error), "; ")
}

func (f *runFollower) get(ctx context.Context, t model.Type, name, id string) (run runDocument, err error) {
	err = f.s.cl.Call(ctx,
		client.Op{Name: t.Route + ".contexts.show", Params: map[string]string{"org": f.org, t.Param: name, "ctx": id}}, &run)
	return run, err
}

// fetch returns the run and a flat list of its steps. For a pipeline, the list includes the operations of each
// orchestration that has started.
func (f *runFollower) fetch(ctx context.Context) (runDocument, []runStep, error) {
	run, err := f.get(ctx, f.noun.Type, f.name, f.id)
	if err != nil {
		return run, nil, err
	}

	steps := hostSteps("", run)
	for _, stage := range run.Stages {
		for _, step := range stage.Steps {
			inner, err := f.runOfStep(ctx, step)
			if err != nil {
				return run, nil, err
			}

			where := stage.Name + "/" + step.Name
			title := "orchestration " + step.Orchestration
			if step.Webhook != "" {
				title = "webhook " + step.Webhook
			}

			steps = append(append(steps, hostSteps(where+": ", inner)...),
				runStep{Where: where, Title: title, Progress: step.Progress})
		}
	}

	return run, steps, nil
}

// runOfStep returns the run of the orchestration in a step of a pipeline. It is empty if there is none to show.
func (f *runFollower) runOfStep(ctx context.Context, step model.StepContext) (runDocument, error) {
	run, known := f.succeeded[step.OrchestrationContext]
	if known || step.OrchestrationContext == "" || step.State == model.RolloutPending {
		return run, nil
	}

	run, err := f.get(ctx, typeNamed("orchestration"), step.Orchestration, step.OrchestrationContext)
	if model.CodeOf(err) == model.NotFound { // it was renamed, or its hosts are hidden; the step still has the result
		return run, nil
	}

	if err == nil && run.State == model.RolloutSucceeded && f.succeeded != nil {
		f.succeeded[step.OrchestrationContext] = run
	}

	return run, err
}

// follow polls a run of an orchestration or pipeline and prints each step when it ends, until the run ends or stops. It
// returns an error unless the run succeeded. It keeps polling while the cluster is unreachable or has no leader.
func (f *runFollower) follow() error {
	f.succeeded = map[string]runDocument{}
	f.printed = map[string]bool{}
	return f.s.waitShownBy(f.command("runs"), func(ctx context.Context) error {
		line := f.s.statusLine()
		defer line.clear()
		for tick := time.Tick(pollInterval); ; {
			// The error code Unknown means that the server could not determine the request's outcome (HTTP 504), so it is
			// retried too.
			run, steps, err := f.fetch(ctx)
			if err == nil {
				line.clear()
				statusText := f.printProgress(ctx, run, steps)
				if run.Status != model.RunRunning && run.Status != model.RunPaused {
					return f.finish(run)
				}

				line.set(statusText)
			} else if ctx.Err() == nil && exitStatus(err) != exitUnreachable && model.CodeOf(err) != model.Unknown {
				return err
			}

			select {
			case <-ctx.Done():
				return context.Cause(ctx)
			case <-tick:
			}
		}
	})
}

// printProgress prints the steps that have ended since the last call, and why the run is waiting if that lasts. It
// returns the text for the status line: the first running step, the reason for waiting, or the summary.
func (f *runFollower) printProgress(ctx context.Context, run runDocument, steps []runStep) string {
	running := ""
	waitReason := ""
	if run.Reason != "" || run.Status == model.RunPaused {
		waitReason = oneLine(f.summary(run))
	}

	for _, step := range steps {
		switch {
		case step.State == model.RolloutRunning && step.Reason == "":
			running = cmp.Or(running, step.String())
		case step.Status == model.RunRunning || step.Status == model.RunWaiting || step.Status == model.RunPaused:
			if step.Reason != "" && running == "" {
				waitReason = cmp.Or(waitReason, step.String())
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
	// An operation that never started is explained by its host's line.
	isOperation := step.rollout != ""
	key := step.String() + step.Finished
	if (isOperation && step.Started == "") || f.printed[key] {
		return
	}

	f.printed[key] = true
	f.s.note("%s", step)
	if isOperation && step.State == model.RolloutFailed {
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
	output := f.s.newOutputFollower(f.org, step.rollout)
	output.host = step.host
	out, _ := output.fetch(ctx, 0) // the error of the step is already printed
	for _, g := range out.Groups {
		if g.State != model.RolloutFailed {
			continue
		}

		for line := range strings.Lines(g.Output) {
			f.s.note("    %s", oneLine(strings.TrimSuffix(line, "\n")))
		}
	}
}

// noteEnd prints the summary, and what can be done about a run that needs attention.
func (f *runFollower) noteEnd(run runDocument) {
	f.s.note("%s", oneLine(f.summary(run)))
	if slices.Contains(run.Actions, "restart") {
		f.s.note("  next: %s [--skip]", f.command("continue"))
	} else if slices.Contains(run.Actions, "resume") {
		f.s.note("  next: %s", f.command("resume"))
	}

	if run.Status != model.RunRunning && slices.Contains(run.Actions, "cancel") {
		f.s.note("    or: %s", f.command("cancel"))
	}
}

// finish prints the end of a run, and returns its outcome as an error.
func (f *runFollower) finish(run runDocument) error {
	f.noteEnd(run)
	if !f.s.tabular() {
		if err := f.s.printOne(run.raw, runColumns()); err != nil {
			return err
		}
	}

	switch {
	// ComodIT's status for a run that has completed is "stopped".
	case run.Status != model.RunStopped:
		return &statusError{status: exitTasksFailed, err: errors.New("the run has not completed")}
	case run.Stages == nil && !slices.ContainsFunc(run.HostQueues, func(h model.HostQueue) bool {
		return h.State == model.RolloutSucceeded
	}):
		return &statusError{status: exitTasksFailed, err: errors.New("it has completed on no host")}
	}

	return nil
}
