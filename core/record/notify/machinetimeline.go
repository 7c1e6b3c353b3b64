package notify

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of a timeline; beyond them its oldest entries are dropped.
const (
	maxEntries      = 100
	maxEntryText    = 4 << 10
	maxTimelineText = 12 << 10
)

// MachineNote adds an event to the timeline of a machine. A repeated event only counts as another attempt.
func MachineNote(tx *state.Tx, i *model.MachineRow, step, text string) error {
	return MachineEntry(tx, i.HostID, model.MachineEntry{MachineID: i.ID, Step: step, Result: model.StepNote, Text: text})
}

// MachineEntry records e in the timeline that shows users the progress of a host's machine, such as its provisioning
// steps. The entry's time is e.Start, or now if that is zero. An entry that updates the running step or repeats the
// last note is merged into it; see mergeEntry. The oldest entries are dropped if the timeline exceeds its limits. If
// neither the host nor its timeline exists, MachineEntry does nothing.
func MachineEntry(tx *state.Tx, hostID string, e model.MachineEntry) error {
	timeline, hasTimeline := state.Edit[model.MachineTimeline](tx, hostID)
	if h, exists := state.Get[model.HostRow](tx, hostID); exists {
		if !hasTimeline {
			timeline = &model.MachineTimeline{HostID: hostID, OrgID: h.OrgID}
		}

		timeline.EnvID = h.EnvID()
	} else if !hasTimeline {
		return nil
	}

	// The timeline outlives the machine, and counts as ended while the host has none.
	timeline.Ended = time.Time{}
	if _, has := state.Get[model.MachineRow](tx, hostID); !has {
		timeline.Ended = tx.Now()
	}

	if e.Start.IsZero() {
		e.Start = tx.Now()
	}

	e.Text = model.CutText(e.Text, maxEntryText)
	if !mergeEntry(timeline.Entries, e) {
		e.Number = 1
		e.Attempt = max(e.Attempt, 1)
		if n := len(timeline.Entries); n > 0 {
			e.Number = timeline.Entries[n-1].Number + 1
		}

		timeline.Entries = append(timeline.Entries, e)
	}

	timeline.Entries = latestEntries(timeline.Entries)
	return state.Put(tx, timeline)
}

// mergeEntry updates the existing entries of a machine's timeline (its provisioning steps and notes) with e, and
// reports whether they now include everything that e says. If it returns false, the caller must append e.
//
// A note or warning that repeats the last entry only increments that entry's attempts. Any other entry concerns the
// machine's running step. If e starts a different step, the running step is marked as done and e is appended. Otherwise
// e updates the running step or ends it with its result.
func mergeEntry(entries []model.MachineEntry, e model.MachineEntry) bool {
	if e.Result == model.StepNote || e.Result == model.StepWarning {
		if len(entries) == 0 {
			return false
		}

		last := &entries[len(entries)-1]
		repeated := last.MachineID == e.MachineID && last.Step == e.Step && last.Result == e.Result && last.Text == e.Text
		if repeated {
			last.Attempt++
		}

		return repeated
	}

	running := slices.IndexFunc(entries, func(o model.MachineEntry) bool {
		return o.MachineID == e.MachineID && o.Result == model.StepRunning
	})
	if running < 0 {
		return e.Step == "" // There is no step to end, and an entry without a step is not worth adding.
	}

	current := &entries[running]
	elapsed := max(e.Start.Sub(current.Start).Milliseconds(), 0)
	if e.Result == model.StepRunning && e.Step != current.Step {
		current.Result = model.StepDone
		current.Millis = elapsed
		return false
	}

	current.Result = e.Result
	current.Attempt = max(e.Attempt, current.Attempt)
	if e.Result == model.StepRunning {
		current.Text = e.Text
	} else {
		current.Text = cmp.Or(e.Text, current.Text)
		current.Millis = elapsed
	}

	return true
}

// latestEntries returns the entries that fit the limits.
func latestEntries(entries []model.MachineEntry) []model.MachineEntry {
	size := 0
	for i, e := range slices.Backward(entries) {
		size += len(e.Text)
		if size > maxTimelineText || len(entries)-i > maxEntries {
			return entries[i+1:]
		}
	}

	return entries
}
