package rollout_test

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/comodit"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// release is a site with a pipeline: the orchestration deploy on h00, the webhook announce, and deploy on its own
// hosts.
type release struct {
	*procedures
	pipeline *model.WorkflowRow
	id       string // of the last run
}

func newRelease(t *testing.T) *release {
	t.Helper()
	r := &release{procedures: newProcedures(t)}
	r.group("staging", "h00")
	r.define("deploy", `"applicationsOperations": [{"action": "command", "argv": ["deploy"]}]`)
	doc, err := model.Decode[spec.Pipeline]([]byte(`{"name": "release", "stages": [
		{"name": "production", "order": 20, "steps": [{"name": "all", "order": 2, "orchestration": "deploy"}, {"name": "tell", "order": 1, "webhook": "announce"}]},
		{"name": "staging", "order": 10, "steps": [{"name": "try", "orchestration": "deploy", "orderedHostGroups": [{"hostGroup": {"name": "staging"}}]}]}]}`))
	r.Must(err)
	r.Do(func(tx *state.Tx) (err error) {
		if _, err := orchestrate.Webhooks().CreateJSON(tx, r.Org, r.Org,
			[]byte(`{"name": "announce", "serverName": "example.org"}`), true); err != nil {
			return err
		}

		r.pipeline, err = comodit.PutPipeline(tx, workflow.New(r.Org, model.WithStages), doc)
		return err
	})

	r.Do(r.start)
	return r
}

func (r *release) start(tx *state.Tx) error {
	run, _, err := r.Runner().World.StartStages(tx,
		rollout.StagedRequest{Workflow: r.pipeline, Author: model.Actor{Name: "anna"}})
	if err == nil {
		r.id = run.ID
	}

	return err
}

// leader returns the duty with a fake webhook.
func (r *release) leader() rollout.StageRunner {
	return rollout.StageRunner{
		Store: r.DB,
		World: r.Runner().World,
		Call: func(_ context.Context, w *model.Webhook, _ string) (record model.DeliveryRecord) {
			r.done = append(r.done, w.Name)
			if slices.Contains(r.failing, w.Name) {
				record.Error = "status 500"
			}

			return record
		},
	}
}

// advance lets new leaders take steps until they wait, and reports whether there were any.
func (r *release) advance() (worked bool) {
	r.T.Helper()
	for {
		idle, err := r.leader().Step(r.T.Context(), state.NewWatchSet())
		r.Must(err)
		if idle > 0 {
			return worked
		}

		worked = true
	}
}

func (r *release) pipelineContext() spec.PipelineContext {
	return comodit.PipelineContext(r.Viewer(), r.Viewer().StagedSummary(r.row()))
}

func (r *release) row() *model.StagedRunRow {
	run, err := r.Viewer().GetStagedRun(r.pipeline.ID, r.id)
	r.Must(err)
	return run
}

// expect settles the site, and checks the status of the run and what was done.
func (r *release) expect(want model.RunStatus, done ...string) {
	r.T.Helper()
	for r.advance() || r.round() || r.advance() {
	}

	r.expectDone(done...)
	if got := r.pipelineContext(); got.Status != want {
		r.T.Fatalf("want %s, got %s", want, model.ToJSON(got))
	}
}

func (r *release) control(verb string) {
	r.T.Helper()
	r.Do(func(tx *state.Tx) error { return coretest.Err(rollout.ControlStages(tx, r.row(), verb)) })
}

func TestPipelineWithFakeWebhookRunsItsStepsByOrder(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.expectDone() // no orchestration begins before its turn
	r.Refused(model.Conflict, "is still running", r.start)
	r.Refused(model.Conflict, "is still open", func(tx *state.Tx) error {
		return workflow.Delete(tx, r.Org, r.pipeline.ID)
	})
	r.Refused(model.Conflict, "is used by 1 workflow", func(tx *state.Tx) error {
		return orchestrate.Webhooks().Delete(tx, r.Org, r.Org, "announce")
	})
	r.Do(func(tx *state.Tx) error { // the run keeps its version
		return coretest.Err(comodit.PutPipeline(tx, r.pipeline, spec.Pipeline{Name: "release"}))
	})
	r.advance()
	r.control(rollout.VerbPause)
	r.expect(model.RunPaused)
	r.control(rollout.VerbResume)
	r.Do(coretest.Suspend(r.Org))
	r.expect(model.RunRunning)
	r.Do(coretest.Resume(r.Org))
	r.expect(model.RunStopped, "h00: deploy", "announce", "h03: deploy", "h01: deploy", "h02: deploy")

	r.Advance(91 * 24 * time.Hour)
	_, _, err := new(rollout.Cleaner).DeleteOld(t.Context(), r.DB)
	r.Must(err)
	if len(r.Viewer().WorkflowRuns(r.pipeline.ID, 1, false)) > 0 {
		t.Error("an old run is kept")
	}
}

func TestPipelineWithFakeWebhookStopsAtEachFailure(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.failing = []string{"h00: deploy", "announce", "h01: deploy"}
	r.expect(model.RunError, "h00: deploy")
	r.failing = r.failing[1:]
	r.control(rollout.VerbRestart)
	r.expect(model.RunError, "h00: deploy", "announce")
	r.ExpectJSON(r.pipelineContext(), `stage production/tell: webhook announce: status 500`)
	if stages := r.pipelineContext().Stages; stages[0].Status != model.RunStopped ||
		stages[1].Status != model.RunError {
		t.Errorf("the stages are %s", model.ToJSON(stages))
	}

	r.control(rollout.VerbRestart)
	r.expect(model.RunError, "announce")
	r.control(rollout.VerbSkip)
	r.expect(model.RunError, "h03: deploy", "h01: deploy")
	r.control(rollout.VerbSkip)
	r.expect(model.RunStopped, "h02: deploy")
}

func TestOpenPipelineWithFakeWebhookKeepsItsOldRollouts(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.failing = []string{"announce"}
	r.expect(model.RunError, "h00: deploy", "announce")
	r.Advance(91 * 24 * time.Hour)
	_, _, err := new(rollout.Cleaner).DeleteOld(t.Context(), r.DB)
	r.Must(err)
	if _, ok := state.Get[model.RolloutRow](r.DB.Local(), model.RolloutKey(r.Org, r.row().Steps[0].Rollout)); !ok {
		t.Error("the rollout of the first step was deleted")
	}
}

func TestPipelineWithFakeWebhookThatSkipsEverythingDoesNotSucceed(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.failing = []string{"h00: deploy", "announce", "h03: deploy", "h01: deploy", "h02: deploy"}

	// A step without a host that has succeeded must be skipped itself.
	for _, done := range [][]string{
		{"h00: deploy"},
		nil,
		{"announce"},
		{"h03: deploy"},
		{"h01: deploy"},
		{"h02: deploy"},
		nil,
	} {
		r.expect(model.RunError, done...)
		r.control(rollout.VerbSkip)
	}

	if got := r.row().Outcome; got != model.RolloutCanceled {
		t.Errorf("the outcome is %q", got)
	}
}

func TestCanceledOrReplacedPipelineWithFakeWebhookLeavesNoRolloutOpen(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	r.failing = []string{"announce"}
	r.expect(model.RunError, "h00: deploy", "announce")
	r.Do(r.start)
	r.advance()
	r.control(rollout.VerbCancel)
	r.expect(model.RunError)
	if open := rollout.ListOpen(r.DB.Local()); len(open) > 0 {
		t.Errorf("%s are open", model.ToJSON(open))
	}
}

func TestFakeWebhookIsNotCalledAgainAfterTheLeaderIsLost(t *testing.T) {
	t.Parallel()
	for name, calls := range map[string][]string{"before the call": nil, "during the call": {"announce"}} {
		r := newRelease(t)
		r.advance()
		r.expectDone("h00: deploy")
		_, err := r.leader().Step(t.Context(), state.NewWatchSet()) // it ends the first step
		r.Must(err)
		lost := r.leader()
		lost.Store = &deposedStore{Store: r.DB, acknowledged: len(calls)}
		if _, err := lost.Step(t.Context(), state.NewWatchSet()); !errors.Is(err, errLeaderLost) {
			t.Fatalf("%s: %v", name, err)
		}

		r.expect(model.RunError, calls...)
		r.ExpectJSON(r.pipelineContext(), "it is unknown whether the webhook was called")
	}
}

// deposedStore commits only its first write, and acknowledges it if acknowledged is 1.
type deposedStore struct {
	delivery.Store
	acknowledged, writes int
}

func (s *deposedStore) Update(ctx context.Context, fn func(*state.Tx) error) error {
	s.writes++
	if s.writes == 1 {
		if err := s.Store.Update(ctx, fn); err != nil || s.acknowledged == 1 {
			return err
		}
	}

	return errLeaderLost
}

func TestRestorePausesAPipelineWithFakeWebhook(t *testing.T) {
	t.Parallel()
	r := newRelease(t)
	snapshot := r.DB.Save(t)
	r.DB.Restore(t, snapshot)
	r.expect(model.RunPaused)
	r.control(rollout.VerbResume)
	r.advance()
	r.expect(model.RunRunning) // the agents have not reported to the restored cluster yet
	if first := r.row().Steps[0]; first.State != model.RolloutRunning {
		t.Errorf("the first step is %s", first.State)
	}
}
