package agents

import (
	"cmp"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// WithheldReason returns why a change must not be sent to its agent yet, or "" if it may be. The organization may be
// suspended, the host paused, or the change held back by its rollout or waiting for another host.
func WithheldReason(r state.Reader, c *model.Change) string {
	if lookup.Suspended(r, c.OrgID) {
		return "the organization is suspended"
	}

	if h, ok := state.Get[model.HostRow](r, c.HostID); ok && h.Pause != nil {
		return h.Pause.String()
	}

	// No wave is coming for such a change, so naming one would mislead.
	switch halt := AwaitedHaltReason(r, c); {
	case halt != "" && c.AwaitedRollout != "":
		return c.Waits + "; " + halt
	case halt != "":
		return halt
	}

	if why := HeldBackReason(r, c); why != "" || c.Order != "" {
		return why
	}

	return cmp.Or(c.Waits, OnceWaitReason(r, c.HostID, c.Once))
}

// HaltReason says why a rollout gives no host a turn until a person acts, or returns "". It may be paused or stopped
// itself, or be blocked by a rollout that is.
func HaltReason(r state.Reader, ro *model.RolloutRow) string {
	if halt := ro.HaltIn(r.Epoch()); halt != "" {
		return "rollout " + ro.ID + " is " + string(halt)
	}

	if ro.BlockedBy == "" {
		return ""
	}

	blocker, ok := state.Get[model.RolloutRow](r, ro.BlockedBy)
	if !ok || blocker.HaltIn(r.Epoch()) == "" {
		return ""
	}

	return "rollout " + ro.ID + " waits for rollout " + blocker.ID + ", which is " + string(blocker.HaltIn(r.Epoch()))
}

// AwaitedHaltReason returns the HaltReason of the rollout that an unsent change is waiting for, or "". That is its
// AwaitedRollout, or else the rollout that has yet to give it a turn.
func AwaitedHaltReason(r state.Reader, c *model.Change) string {
	if c.AwaitedRollout == "" && !c.Held {
		return ""
	}

	ro, ok := state.Get[model.RolloutRow](r, cmp.Or(c.AwaitedRollout, c.Rollout))
	if !ok {
		return ""
	}

	return HaltReason(r, ro)
}

// HeldBackReason returns why a change's rollouts have not released it yet, or "".
func HeldBackReason(r state.Reader, c *model.Change) string {
	if holder := HaltedHolder(r, c, nil); holder != nil {
		return "rollout " + holder.ID + " is " + string(holder.HaltIn(r.Epoch()))
	}

	if !c.Held {
		return ""
	}

	if ro, ok := state.Get[model.RolloutRow](r, c.Rollout); ok {
		return "waits for its wave of rollout " + ro.ID
	}

	return ""
}

// HaltedHolder returns a paused, stopped or canceled rollout that holds a change back, or nil. A configuration change
// delivers the values of all its rollouts, so each of them can hold it. If sender is not nil, it is a rollout that
// wants to send the change, and neither it nor the rollouts that it may pass count.
func HaltedHolder(r state.Reader, c *model.Change, sender *model.RolloutRow) *model.RolloutRow {
	for _, key := range c.Rollouts() {
		holder, ok := state.Get[model.RolloutRow](r, key)
		if ok && isHaltedFor(r, holder, c) && (sender == nil || !MayPass(r, sender, holder)) {
			return holder
		}
	}

	return nil
}

// isHaltedFor reports whether one of a change's rollouts is halted in a way that applies to the change. A stop does not
// apply to a host whose turn has started.
func isHaltedFor(r state.Reader, ro *model.RolloutRow, c *model.Change) bool {
	halt := ro.HaltIn(r.Epoch())
	if halt == "" {
		return false
	}

	if ro.Key() == c.Rollout {
		return c.Held || halt != model.RolloutStopped
	}

	row, ok := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(ro.Key(), c.HostID))
	if !ok || !row.State.Open() || (halt == model.RolloutStopped && row.State != model.RolloutPending) {
		return false
	}

	return !isPassed(r, ro, c)
}

// isPassed reports whether another rollout of a change may send it although ro is holding it back.
func isPassed(r state.Reader, ro *model.RolloutRow, c *model.Change) bool {
	return slices.ContainsFunc(c.Rollouts(), func(key string) bool {
		other, ok := state.Get[model.RolloutRow](r, key)
		return ok && other.ID != ro.ID && MayPass(r, other, ro)
	})
}

// WavesAwaitedBy returns the rollouts in waves that have yet to start a change which carries their values. Whichever
// rollout sends the change must keep the batch sizes of all of them. It omits the ones that another rollout of the
// change may pass.
func WavesAwaitedBy(r state.Reader, c *model.Change) (rollouts []*model.RolloutRow) {
	for _, key := range c.Rollouts() {
		row, ok := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(key, c.HostID))
		if !ok || !waitsOnlyFor(r, row, c) {
			continue
		}

		if ro, ok := state.Get[model.RolloutRow](r, key); ok && ro.InWaves() && !isPassed(r, ro, c) {
			rollouts = append(rollouts, ro)
		}
	}

	return rollouts
}

// waitsOnlyFor reports whether a host is pending in a rollout, and sending a change would start its turn there.
func waitsOnlyFor(r state.Reader, row *model.RolloutHostRow, c *model.Change) bool {
	return row.State == model.RolloutPending && slices.Contains(row.Changes, c.OrderNum) && !needsTurn(r, row)
}

// MayPass reports whether ro may send a change that holder is holding back. That is the case if ro is the holder, has
// reverted or replaced it, or has a newer value of its host list. An emergency skips the holder's waves, but never a
// pause or a stop.
func MayPass(r state.Reader, ro, holder *model.RolloutRow) bool {
	isNewerList := ro.HostList != "" && ro.HostList == holder.HostList && !ro.Created.Before(holder.Created)
	isUrgent := ro.Clearance.Emergency && holder.HaltIn(r.Epoch()) == ""
	return ro.ID == holder.ID || ro.ID == holder.ReplacedBy || isNewerList || isUrgent
}

// MaySend reports whether an order should be created for the first open change of an agent's host. A configuration
// change, or any change of a rollout, waits for an agent that is offline: an order in the agent's queue could no longer
// be planned again, canceled or paused before it begins.
func MaySend(r state.Reader, a *model.Agent) bool {
	first := FirstOpen(r, a.HostID)
	if first == nil || WithheldReason(r, first) != "" {
		return false
	}

	return (first.Rollout == "" && !first.IsUnsentConfiguration()) || !IsOffline(r, a)
}

// IsOffline reports whether an agent is known to be disconnected.
func IsOffline(r state.Reader, a *model.Agent) bool {
	p, known := state.Get[model.Presence](r, a.ID)
	return known && !p.Up
}

// DeleteUnsent deletes an open change that was not sent. If the host has no other unfinished change in one of the
// change's rollouts, the host finishes there with result and reason.
func DeleteUnsent(tx *state.Tx, c *model.Change, result model.RolloutState, reason string) error {
	state.Delete[model.Change](tx, c.ID)
	for _, key := range c.Rollouts() {
		if err := LeaveRollout(tx, c, key, result, reason); err != nil {
			return err
		}
	}

	return nil
}

// LeaveRollout makes the rollout with a key stop waiting for a change. If the host has no other unfinished change
// there, it finishes with result and reason.
func LeaveRollout(tx *state.Tx, c *model.Change, key string, result model.RolloutState, reason string) error {
	row, ok := editRolloutHost(tx, key, c)
	if !ok {
		return nil
	}

	row.Changes = slices.DeleteFunc(row.Changes, func(num int) bool { return num == c.OrderNum })
	return settleRolloutHost(tx, row, result, reason)
}

// editRolloutHost returns the row of a change's host in a rollout, or false if the rollout doesn't wait for the change.
func editRolloutHost(tx *state.Tx, key string, c *model.Change) (*model.RolloutHostRow, bool) {
	row, ok := state.Edit[model.RolloutHostRow](tx, model.RolloutHostKey(key, c.HostID))
	return row, ok && slices.Contains(row.Changes, c.OrderNum)
}

// StartInOtherRollouts records that a change is on its way, in the rollouts that were still holding it back when
// another one let it go. The host then takes a place in their current waves.
func StartInOtherRollouts(tx *state.Tx, c *model.Change) error {
	for _, key := range c.OtherRollouts {
		row, ok := editRolloutHost(tx, key, c)
		if !ok || !waitsOnlyFor(tx, row, c) {
			continue
		}

		ro, _ := state.Get[model.RolloutRow](tx, key) // the row belongs to it
		row.State = model.RolloutRunning
		row.Started = tx.Now()
		row.Wave = max(ro.Wave, 1)
		RecordStart(tx.Untracked(), ro, row)
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}

// concurrencyOf returns how many hosts may be working on the rollout of a change at the same time. A change with
// several rollouts carries the values of all of them, so the largest number applies. It returns 0 for a change without
// a rollout, such as an enrollment, because any number of hosts may be doing the same.
func concurrencyOf(r state.Reader, c *model.Change) int {
	hosts := 0
	for _, key := range c.Rollouts() {
		if ro, ok := state.Get[model.RolloutRow](r, key); ok {
			hosts = max(hosts, ro.Concurrency)
		}
	}

	return hosts
}

// needsTurn reports whether a pending host has work in its rollout besides its changes: an action, or unreleased
// revisions.
func needsTurn(r state.Reader, row *model.RolloutHostRow) bool {
	ro, ok := state.Get[model.RolloutRow](r, row.Rollout)
	return ok && (ro.Unreleased || (ro.Action != nil && !row.Follows))
}

// recordInRollout records in all its rollouts that a change has ended.
func recordInRollout(tx *state.Tx, c *model.Change) error {
	for _, key := range c.Rollouts() {
		row, ok := editRolloutHost(tx, key, c)
		if !ok {
			continue
		}

		if err := settleRolloutHost(tx, row, model.RolloutSucceeded, ""); err != nil {
			return err
		}
	}

	return nil
}

// settleRolloutHost stores a host's row in a rollout after one of its changes has ended or was deleted. If all its
// changes are done, the host ends with result and reason, unless a change failed or was canceled, which takes
// precedence.
func settleRolloutHost(tx *state.Tx, row *model.RolloutHostRow, result model.RolloutState, reason string) error {
	changes := ChangesOf(tx, row)
	if len(changes) < len(row.Changes) { // the missing change may have failed
		result = model.RolloutCanceled
		reason = "one of its changes was deleted"
	}

	for _, c := range changes {
		switch {
		case !c.Done:
			return state.Put(tx, row)
		case c.Failed() && !c.Canceled:
			result = model.RolloutFailed
			reason = ""
		case c.Failed() && result != model.RolloutFailed:
			result = model.RolloutCanceled
		}
	}

	if row.State == model.RolloutPending && needsTurn(tx, row) {
		return state.Put(tx, row)
	}

	// An observed host proves nothing about a change, so it counts like a host with nothing to do. Without a wave, it
	// doesn't use up the place of the canary.
	isApplied := func(c *model.Change) bool { return !c.Observed }
	isObserved := len(changes) > 0 && !slices.ContainsFunc(changes, isApplied)
	if isObserved && result == model.RolloutSucceeded && row.Retirement == "" {
		result = model.RolloutSkipped
		reason = observedReason
		row.Wave = 0
	}

	// After a switch to observe mode, the agent would refuse the health check.
	if result == model.RolloutSucceeded && isObservedHost(tx, row.HostID) {
		row.Check = model.CheckSkipped
	}

	// Otherwise a change is skipped only if planning it again has left nothing to do.
	row.Needless = result == model.RolloutSkipped && row.Turn == nil
	return EndRolloutHost(tx, row, result, reason)
}

// EndRolloutHost records that a host has finished its work in a rollout with the specified result, and stores row.
//
// The host stays in the running state if more operations of a workflow follow, or if it succeeded and the
// rollout's health check has yet to pass. Every kind of work ends here, so no host can bypass the check.
func EndRolloutHost(tx *state.Tx, row *model.RolloutHostRow, result model.RolloutState, reason string) error {
	// Only runs of a workflow have a Turn, which tracks the host's progress through the operations.
	if row.Turn != nil {
		result, reason = endOperation(tx, row, result, reason)
	}

	if row.Retirement != "" {
		result, reason = endRetirementStep(row, result, reason)
	}

	if result == model.RolloutRunning {
		return state.Put(tx, row)
	}

	if result == model.RolloutSucceeded && row.State == model.RolloutRunning &&
		row.Check != model.CheckPassed && row.Check != model.CheckSkipped {
		if ro, ok := state.Get[model.RolloutRow](tx.Untracked(), row.Rollout); ok && ro.VerifiesIn(row.EnvID) {
			row.Check = model.CheckDue

			// The soak period, a wait that belongs to the check, has not started yet.
			row.SoakEnds = time.Time{}
			return state.Put(tx, row)
		}
	}

	// A failed host can succeed late, after its order expired. It was never checked, so it must stay failed if the rollout
	// has a check.
	if result == model.RolloutSucceeded && row.State == model.RolloutFailed {
		if ro, ok := state.Get[model.RolloutRow](tx.Untracked(), row.Rollout); ok && ro.VerifiesIn(row.EnvID) {
			result = model.RolloutFailed
			reason = "it has finished late, so it was not checked: retry it"
			row.Check = model.CheckFailed
		}
	}

	if err := reopenForDependents(tx, row, result); err != nil {
		return err
	}

	row.State = result
	row.Leaving = false
	row.Reason = Truncate(reason, maxReason)
	row.Ended = tx.Now()
	recordTried(tx.Untracked(), row)

	// A retry raises the rollout's Attempt, and runs the hosts that failed with a lower one.
	if result == model.RolloutFailed {
		if ro, ok := state.Get[model.RolloutRow](tx, row.Rollout); ok {
			row.Attempt = ro.Attempt
		}
	}

	if err := recordTurnInHistory(tx, row); err != nil {
		return err
	}

	return state.Put(tx, row)
}

// reopenForDependents hands an ended rollout back to the leader if a failed host succeeds late. Its dependent roles
// have yet to run their health checks.
func reopenForDependents(tx *state.Tx, row *model.RolloutHostRow, result model.RolloutState) error {
	if result != model.RolloutSucceeded || row.State != model.RolloutFailed {
		return nil
	}

	ro, ok := state.Edit[model.RolloutRow](tx, row.Rollout)
	if !ok || ro.Active || ro.Dependents == nil || ro.Outcome != "" {
		return nil
	}

	ro.Active = true
	return state.Put(tx, ro)
}

func isRevisionWithoutWaves(r state.Reader, rolloutKey string) bool {
	ro, ok := state.Get[model.RolloutRow](r, rolloutKey)
	return ok && len(ro.Revisions) > 0 && !ro.InWaves()
}

// maxFailedTargets limits RolloutHostRow.FailedWith.
const maxFailedTargets = 8

// RecordStart notes in the row of a host whose turn is starting which target it had before. Call it before the host's
// change is sent.
func RecordStart(r state.Reader, ro *model.RolloutRow, row *model.RolloutHostRow) {
	if ro.InWaves() && row.StartedFrom == "" && len(row.FailedWith) == 0 {
		row.StartedFrom = Baseline(r, row.HostID)
	}
}

// recordTried notes in the row of a host whose turn has ended with which target it has failed, or has passed after a
// failure. An ordinary success records nothing, because the row would keep the host's old manifests for months.
func recordTried(r state.Reader, row *model.RolloutHostRow) {
	row.PassedWith = ""
	hasFailedBefore := len(row.FailedWith) > 0 || row.Failing == model.FailingThis
	switch {
	case row.Turn != nil || row.Retirement != "" || (row.Wave == 0 && !isRevisionWithoutWaves(r, row.Rollout)):
	case row.State == model.RolloutSucceeded && hasFailedBefore:
		row.PassedWith = Baseline(r, row.HostID)
	case row.State == model.RolloutFailed && len(row.Changes) > 0 && len(row.FailedWith) < maxFailedTargets:
		if target := Baseline(r, row.HostID); target != "" {
			row.FailedWith = model.Union(row.FailedWith, []string{target})
		}
	}

	// A host can still fail after its success. If it went alone and first, no other host shows which values are harmless.
	if row.StartedFrom != "" && len(row.FailedWith) == 0 && !isOnlyHostSoFar(r, row) {
		row.StartedFrom = ""
	}
}

func isOnlyHostSoFar(r state.Reader, row *model.RolloutHostRow) bool {
	ro, ok := state.Get[model.RolloutRow](r, row.Rollout)
	return ok && ro.Wave == 1 && ro.WaveSize == 1
}

// Baseline returns the digest of the target that a host was last sent, or "" if it has no machine.
func Baseline(r state.Reader, hostID string) string {
	for _, change := range ByNumber(state.List[model.Change](r, model.OpenChangesOf(hostID))) {
		if change.IsUnsentConfiguration() {
			return change.From
		}
	}

	if counter, ok := state.Get[model.ChangeCounter](r, hostID); ok {
		return counter.Target
	}

	return ""
}

// endRetirementStep returns the state of a retiring host whose work has ended with a result. The host never succeeds
// here, because it has yet to be deleted.
func endRetirementStep(
	row *model.RolloutHostRow, result model.RolloutState, reason string,
) (model.RolloutState, string) {
	switch {
	case result != model.RolloutSucceeded && result != model.RolloutSkipped:
		return result, reason
	case row.State == model.RolloutRunning:
		return model.RolloutRunning, ""
	}

	return model.RolloutFailed, "its cleanup has finished late, so the host was not deleted: retire it again"
}

// maxReason is the size of the reason for a host's result, in bytes.
const maxReason = 512

// ChangesOf returns the changes of a host in a rollout that still exist.
func ChangesOf(r state.Reader, row *model.RolloutHostRow) []*model.Change {
	var out []*model.Change
	for _, num := range row.Changes {
		if c, ok := state.Find[model.Change](r, model.ChangeNumbered(row.HostID, num)); ok {
			out = append(out, c)
		}
	}

	return out
}
