package machines

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// stageInstall is the step in which a driver waits for an installer.
const stageInstall = "install"

// Retention of the timelines of hosts without a machine.
const (
	timelineAge       = 30 * 24 * time.Hour
	maxEndedTimelines = 10_000 // per organization
)

// firstStage returns the name of the timeline stage in which work starts or restarts.
func firstStage(w *model.MachineWork) string {
	switch {
	case w.Step == model.StepCheck:
		return string(model.StepCheck)
	case w.Do == model.ActionCleanUp:
		return "clean up"
	}

	return string(w.Do)
}

// beginStage starts a new stage in the timeline, which ends the previous one. The caller stores w.
func beginStage(tx *state.Tx, w *model.MachineWork, stage string) error {
	w.Stage = stage
	w.Progress = ""
	e := model.MachineEntry{MachineID: w.MachineID, Step: stage, Result: model.StepRunning}
	if stage == firstStage(w) {
		e.Actor = w.Actor
		e.Attempt = w.Retries + 1
	}

	return notify.MachineEntry(tx, w.HostID, e)
}

// endStage ends the current stage of the timeline with a result.
func endStage(tx *state.Tx, w *model.MachineWork, result model.StepResult, text string) error {
	return notify.MachineEntry(tx, w.HostID, model.MachineEntry{
		MachineID: w.MachineID,
		Step:      w.Stage,
		Result:    result,
		Text:      text,
	})
}

// retryStage adds a failed attempt's error to the timeline, and counts another attempt of the current stage.
func retryStage(tx *state.Tx, w *model.MachineWork) error {
	again := model.MachineEntry{MachineID: w.MachineID, Step: w.Stage, Result: model.StepRunning, Attempt: w.Attempts + 1}
	warning := model.MachineEntry{MachineID: w.MachineID, Step: w.Stage, Result: model.StepWarning, Text: w.Error}
	return errors.Join(notify.MachineEntry(tx, w.HostID, again), notify.MachineEntry(tx, w.HostID, warning))
}

// DeleteOldTimelines deletes the timelines (logs of provisioning and power actions) of hosts that have had no machine
// for timelineAge, and the oldest ones beyond maxEndedTimelines per organization. It returns how many were due, and how
// long to wait before the next call.
func DeleteOldTimelines(ctx context.Context, s delivery.Store) (deleted int, next time.Duration, err error) {
	view, err := s.View(ctx)
	if err != nil {
		return 0, 0, err
	}

	expired := expiredTimelines(view)
	for batch := range slices.Chunk(expired, 200) {
		err := s.Update(ctx, func(tx *state.Tx) error {
			tx.SetActor("system")
			for _, t := range batch {
				// The host may have been provisioned again since the view was taken.
				if current, ok := state.Get[model.MachineTimeline](tx, t.HostID); ok && current.Ended.Equal(t.Ended) {
					state.Delete[model.MachineTimeline](tx, t.HostID)
				}
			}

			return nil
		})
		if err != nil {
			return 0, 0, fmt.Errorf("delete old timelines: %w", err)
		}
	}

	return len(expired), time.Hour, nil
}

// expiredTimelines returns the timelines that exceed the retention. It omits their entries to save memory.
func expiredTimelines(view *state.View) (expired []*model.MachineTimeline) {
	var ended []*model.MachineTimeline
	for _, key := range state.Keys[model.MachineTimeline](view, model.EndedTimelines) {
		view.Guard().Visit("read old timeline", key, func() {
			t, _ := state.Get[model.MachineTimeline](view, key)
			ended = append(ended, &model.MachineTimeline{OrgID: t.OrgID, HostID: t.HostID, Ended: t.Ended})
		})
	}

	// Count from the newest, so that the oldest exceed the limit.
	slices.SortFunc(ended, func(a, b *model.MachineTimeline) int { return b.Ended.Compare(a.Ended) })
	count := map[string]int{}
	for _, t := range ended {
		count[t.OrgID]++
		if count[t.OrgID] > maxEndedTimelines || view.Now().Sub(t.Ended) > timelineAge {
			expired = append(expired, t)
		}
	}

	return expired
}
