package machines

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// stageInstall is the step in which a driver waits for an installer.
const stageInstall = "install"

// Retention of the timelines of hosts without a machine.
const (
	timelineAge       = 30 * 24 * time.Hour
	maxEndedTimelines = 10_000 // per organization
)

// firstStage returns the step of the timeline with which work begins or is started again.
func firstStage(w *model.MachineWork) string {
	switch {
	case w.Step == model.StepCheck:
		return string(model.StepCheck)
	case w.Do == model.ActionCleanUp:
		return "clean up"
	}

	return string(w.Do)
}

// beginStage begins a step of the timeline, which ends the one before. The caller stores w.
func beginStage(tx *state.Tx, w *model.MachineWork, stage string) error {
	w.Stage = stage
	w.Progress = ""
	e := model.MachineEntry{Instance: w.InstanceID, Step: stage, Result: model.StepRunning}
	if stage == firstStage(w) {
		e.Actor = w.Actor
		e.Attempt = w.Retries + 1
	}

	return notify.MachineEntry(tx, w.HostID, e)
}

// endStage ends the current step of the timeline.
func endStage(tx *state.Tx, w *model.MachineWork, result model.StepResult, text string) error {
	return notify.MachineEntry(tx, w.HostID, model.MachineEntry{
		Instance: w.InstanceID,
		Step:     w.Stage,
		Result:   result,
		Text:     text,
	})
}

// retryStage records the error of an attempt, and that the step has another.
func retryStage(tx *state.Tx, w *model.MachineWork) error {
	again := model.MachineEntry{Instance: w.InstanceID, Step: w.Stage, Result: model.StepRunning, Attempt: w.Attempts + 1}
	warning := model.MachineEntry{Instance: w.InstanceID, Step: w.Stage, Result: model.StepWarning, Text: w.Error}
	return errors.Join(notify.MachineEntry(tx, w.HostID, again), notify.MachineEntry(tx, w.HostID, warning))
}

// DeleteOldTimelines deletes the timelines of hosts that have had no machine for 30 days. It returns when to call it
// again.
func DeleteOldTimelines(ctx context.Context, s orchestrate.Store) (deleted int, next time.Duration, err error) {
	view, err := s.View(ctx)
	if err != nil {
		return 0, 0, err
	}

	var ended []*model.MachineTimeline // without their entries
	for _, key := range state.Keys[model.MachineTimeline](view, model.EndedTimelines) {
		t, _ := state.Get[model.MachineTimeline](view, key)
		ended = append(ended, &model.MachineTimeline{OrgID: t.OrgID, HostID: t.HostID, Ended: t.Ended})
	}

	slices.SortFunc(ended, func(a, b *model.MachineTimeline) int { return b.Ended.Compare(a.Ended) })
	var old []*model.MachineTimeline
	count := map[string]int{}
	for _, t := range ended {
		count[t.OrgID]++
		if count[t.OrgID] > maxEndedTimelines || view.Now().Sub(t.Ended) > timelineAge {
			old = append(old, t)
		}
	}

	for batch := range slices.Chunk(old, 200) {
		err := s.Update(ctx, func(tx *state.Tx) error {
			tx.SetActor("system")
			for _, t := range batch {
				if now, ok := state.Get[model.MachineTimeline](tx, t.HostID); ok && now.Ended.Equal(t.Ended) {
					state.Delete[model.MachineTimeline](tx, t.HostID)
				}
			}

			return nil
		})
		if err != nil {
			return 0, 0, fmt.Errorf("delete old timelines: %w", err)
		}
	}

	return len(old), time.Hour, nil
}
