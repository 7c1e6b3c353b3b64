package rollout

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/panics"
)

// callPollInterval is how often the StageRunner checks whether a slow webhook has responded.
const callPollInterval = 100 * time.Millisecond

// maxStagedRuns is how many staged runs an organization keeps.
const maxStagedRuns = 1000

// StageRunner is the leader's background task that starts the steps of staged runs one after the other. It calls
// webhooks itself, and leaves workflows to the Runner.
type StageRunner struct {
	Store delivery.Store
	World World
	Log   *slog.Logger
	// Call sends one request to a webhook, signed with id. The record has an error unless the answer was 2xx.
	Call func(ctx context.Context, w *model.Webhook, id string) model.DeliveryRecord
	// PublicCall replaces Call for user organizations. It must refuse private addresses.
	PublicCall func(ctx context.Context, w *model.Webhook, id string) model.DeliveryRecord

	slow *limits.Background // nil outside of Run
}

// Run works until ctx ends. A slow webhook delays only the staged runs of its organization.
func (u StageRunner) Run(ctx context.Context) error {
	u.slow = &limits.Background{}
	defer u.slow.Wait()
	repeatSteps(ctx, u.Step, func(err error) { u.Log.Warn("a staged run cannot continue yet", "error", err) })
	return nil
}

// Step advances, for each organization, the oldest staged run whose current step can start or end. It returns how
// long to wait before the next call unless something in ws changes first, and the errors of the runs that could not
// advance.
func (u StageRunner) Step(ctx context.Context, ws *state.WatchSet) (idle time.Duration, err error) {
	view, err := u.Store.View(ctx)
	if err != nil {
		return errorDelay, err
	}

	const work = "advance staged run"
	guard := view.Guard()
	view = view.Watched(ws)
	idle = maxIdle
	orgDone := map[string]bool{}
	for _, run := range slices.Backward(newestRunsFirst(state.List[model.StagedRunRow](view, model.ActiveRollouts))) {
		isDue := false
		guard.Visit(work, run.Key(), func() {
			isDue = !orgDone[run.OrgID] && lookup.OrganizationExists(view, run.OrgID) &&
				!lookup.Suspended(view, run.OrgID) && stepIsDue(view, run)
		})

		if guard.IsPostponed(work, run.Key()) {
			idle = min(idle, panics.MinDelay)
		}

		if !isDue {
			continue
		}

		// Do does not run advance while a webhook call of the organization is in progress. So if advance finds a running
		// webhook step, nobody is waiting for its response any more.
		advanceErr := u.slow.Do(run.OrgID, func() error {
			return guard.Isolate(work, run.Key(), func() error { return u.advance(ctx, view, run.Key()) })
		})
		switch {
		case errors.Is(advanceErr, limits.ErrPending):
			// The step is slow, and continues in the background.
			idle = min(idle, callPollInterval)
			orgDone[run.OrgID] = true
		case advanceErr != nil:
			err = errors.Join(err, fmt.Errorf("run %s: %w", run.Key(), advanceErr))
		default:
			idle = 0
			orgDone[run.OrgID] = true
		}
	}

	return idle, err
}

// stepIsDue reports whether the current step of a run is to begin or to end.
func stepIsDue(r state.Reader, run *model.StagedRunRow) bool {
	switch step := run.Steps[run.At]; step.State {
	case model.RolloutPending:
		return stagedState(r, run) == model.RolloutRunning
	case model.RolloutRunning:
		return step.WebhookID != "" || stepState(r, run, step) == model.RolloutSucceeded
	}

	return false
}

// advance starts or ends the current step of the staged run with the specified key. It does nothing if the run has
// changed after view.
//
// A webhook must be called at most once. So its step is first committed as running, then the call is made, and then the
// result is committed. A step that is found running without a call in progress fails, because its outcome is unknown.
func (u StageRunner) advance(ctx context.Context, view *state.View, key string) error {
	var hook *model.WebhookRow
	var callID string
	call := u.Call
	err := u.Store.Update(ctx, func(tx *state.Tx) (err error) {
		hook = nil // the transaction may run again
		run, ok := editIfUnchanged[model.StagedRunRow](tx, view, key)
		if !ok {
			return nil
		}

		tx.SetActor(run.Actor)
		switch step := &run.Steps[run.At]; {
		case step.State == model.RolloutRunning && step.WebhookID != "":
			err = failStep(tx, run,
				"interrupted: the leader changed or could not store the answer, so it is unknown whether the webhook was called")
		case step.State == model.RolloutRunning:
			endStep(tx, run, model.RolloutSucceeded)
		case step.WebhookID != "":
			hook, err = u.World.beginCall(tx, run)
			callID = step.Call
			if lookup.IsUserOrganization(tx, run.OrgID) {
				call = u.PublicCall
			}
		default:
			err = beginSteps(tx, run)
		}

		if err != nil {
			return err
		}

		return state.Put(tx, run)
	})
	if err != nil || hook == nil {
		return err
	}

	record := call(ctx, &hook.Document, callID)
	record.Object = "webhooks/" + hook.Name
	return u.Store.Update(ctx, func(tx *state.Tx) error { return endCall(tx, key, hook, callID, record) })
}

// beginSteps marks the current step as running, and lets its waiting rollout proceed.
func beginSteps(tx *state.Tx, run *model.StagedRunRow) error {
	step := &run.Steps[run.At]
	step.State = model.RolloutRunning
	step.Started = tx.Now()
	ro, ok := state.Edit[model.RolloutRow](tx, model.RolloutKey(run.OrgID, step.Rollout))
	if !ok {
		return nil
	}

	ro.Workflow.StagedRun = ""
	ro.Epoch = run.Epoch
	return state.Put(tx, ro)
}

// beginCall marks the current step as running, and returns the webhook to call. If the webhook is gone or the author
// may no longer call it, it fails the step and returns nil.
func (w World) beginCall(tx *state.Tx, run *model.StagedRunRow) (*model.WebhookRow, error) {
	step := &run.Steps[run.At]
	step.State = model.RolloutRunning
	step.Started = tx.Now()
	hook, err := w.webhookOf(tx, run, step.WebhookID)
	if err != nil {
		return nil, failStep(tx, run, "not called: "+err.Error())
	}

	hook, step.Call, err = notify.StartRun(tx, run.OrgID, hook.Name)
	return hook, err
}

// endCall records a webhook's response, and ends or fails the stage that made the call. It does nothing if the
// run is no longer waiting for that call.
func endCall(tx *state.Tx, key string, hook *model.WebhookRow, call string, record model.DeliveryRecord) error {
	run, ok := state.Edit[model.StagedRunRow](tx, key)
	if !ok || run.Steps[run.At].Call != call || run.Steps[run.At].State != model.RolloutRunning {
		return nil
	}

	tx.SetActor(run.Actor)
	err := notify.RecordRun(tx, hook, []model.DeliveryRecord{record})
	if record.Error == "" {
		endStep(tx, run, model.RolloutSucceeded)
	} else {
		err = errors.Join(err, failStep(tx, run, "webhook "+hook.Name+": "+record.Error))
	}

	if err != nil {
		return err
	}

	return state.Put(tx, run)
}

func failStep(tx *state.Tx, run *model.StagedRunRow, why string) error {
	step := &run.Steps[run.At]
	step.State = model.RolloutFailed
	step.Ended = tx.Now()
	step.Error = model.PlainText(why)
	return notify.Organization(tx, model.NoticeError, run.OrgID, "workflow "+run.Name,
		"run "+run.ID+" has stopped at stage "+step.Title()+": "+step.Error)
}

// deleteOldStagedRuns deletes an organization's finished staged runs that are older than maxAge or not among the
// newest maxStagedRuns. It returns the time at which the oldest remaining run reaches that age, or the zero time if
// none remains.
func deleteOldStagedRuns(
	ctx context.Context, store delivery.Store, view *state.View, orgID string,
) (due time.Time, err error) {
	var old []string
	for i, run := range newestRunsFirst(state.List[model.StagedRunRow](view, model.ObjectsOf(orgID))) {
		if run.Outcome != "" && (i >= maxStagedRuns || view.Now().Sub(run.Created) >= maxAge) {
			old = append(old, run.Key())
		} else {
			// The runs are sorted newest first, so the last assignment is for the oldest that remains.
			due = run.Created.Add(maxAge)
		}
	}

	return due, deleteInBatches(ctx, store, old, state.Delete[model.StagedRunRow])
}
