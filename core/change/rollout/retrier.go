package rollout

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
)

// Limits of automatic retries, besides model.MaxAutoRetries.
const (
	retriesPerStep = 8                   // in each organization
	maxRetryDelay  = 5 * time.Minute     // before a retry that could not start is tried again
	maxRetryWait   = 14 * 24 * time.Hour // after the failure; long enough for a weekly maintenance window
)

// Retrier is the leader's background task that retries the changes that have failed in a download or a command with
// retry. Its schedule is stored in those changes.
type Retrier struct {
	Store delivery.Store
	Log   *slog.Logger
}

// Run works until ctx ends.
func (u Retrier) Run(ctx context.Context) error {
	repeatSteps(ctx, u.Step, func(err error) { u.Log.Warn("a change cannot be retried yet", "error", err) })
	return nil
}

// Step starts, postpones or drops the retries that are due, each in a commit of its own. It returns how long to wait
// before the next call unless something in ws changes first.
func (u Retrier) Step(ctx context.Context, ws *state.WatchSet) (time.Duration, error) {
	view, err := u.Store.View(ctx)
	if err != nil {
		return errorDelay, err
	}

	const work = "retry change"
	idle := maxIdle
	handled := map[string]int{} // by organization ID
	for _, change := range state.List[model.Change](view.Watched(ws), model.ChangesToRetry) {
		left := max(change.RetryAt.Sub(view.Now()), 0)
		if view.Guard().IsPostponed(work, change.ID) {
			left = max(left, panics.MinDelay)
		}

		idle = min(idle, left)
		if left > 0 || handled[change.OrgID] == retriesPerStep {
			continue
		}

		handled[change.OrgID]++
		retryErr := view.Guard().Isolate(work, change.ID, func() error { return u.handle(ctx, change.ID) })
		if retryErr != nil {
			err = errors.Join(err, fmt.Errorf("change %s: %w", change.ID, retryErr))
		}
	}

	return idle, err
}

// handle commits the decision about a change whose retry was due.
func (u Retrier) handle(ctx context.Context, changeID string) error {
	ifDue := func(decide func(*state.Tx, *model.Change) error) error {
		return u.Store.Update(ctx, func(tx *state.Tx) error {
			// No user asked for this.
			tx.SetActor("")
			change, ok := state.Get[model.Change](tx, changeID)
			if !ok || change.RetryAt.IsZero() || change.RetryAt.After(tx.Now()) {
				return nil
			}

			return decide(tx, change)
		})
	}

	// An error such as an exceeded quota would come back in every step, and use up the organization's share of it.
	if err := ifDue(autoRetry); err != nil {
		return errors.Join(err, ifDue(postponeRetry))
	}

	return nil
}

// autoRetry starts the retry of a change, postpones it if it has to wait, or drops it if it is no longer wanted.
func autoRetry(tx *state.Tx, old *model.Change) error {
	if !lookup.OrganizationExists(tx, old.OrgID) || lookup.Suspended(tx, old.OrgID) {
		return postponeRetry(tx, old)
	}

	// A large write that is still being planned may supersede the change.
	if err := delivery.CatchUp(tx, old.HostID); err != nil {
		return err
	}

	if !plan.AwaitsRetry(tx, old) {
		return delivery.SetRetryTime(tx, old, time.Time{})
	}

	host, _ := state.Get[model.HostRow](tx, old.HostID) // AwaitsRetry has read it
	gates := delivery.GatesOf(tx, host.OrgID)[host.EnvID()]
	rollouts := rolloutsOf(tx, old)

	// An emergency passes the gates once. Nobody has approved its tasks, so they must not be repeated.
	isEmergency := func(ro *model.RolloutRow) bool { return ro.Clearance.Emergency }
	if gates.ApprovalAbove != nil && slices.ContainsFunc(rollouts, isEmergency) {
		return delivery.SetRetryTime(tx, old, time.Time{})
	}

	isHeld := func(ro *model.RolloutRow) bool { return holdsRetry(tx.Untracked(), ro, host) }
	if !canStartRetry(tx, host, gates) || slices.ContainsFunc(rollouts, isHeld) {
		return postponeRetry(tx, old)
	}

	if err := delivery.SetRetryTime(tx, old, time.Time{}); err != nil {
		return err
	}

	retry, err := delivery.QueueAutoRetry(tx, host, old)
	if err != nil || retry == nil {
		return err
	}

	if err := enlistRetry(tx, rollouts, old, retry); err != nil {
		return err
	}

	return orchestrate.CheckQuota(tx)
}

// rolloutsOf returns the rollouts of a change that still exist.
func rolloutsOf(r state.Reader, change *model.Change) []*model.RolloutRow {
	return state.GetAll[model.RolloutRow](r, change.Rollouts())
}

// canStartRetry reports whether a host could start a change immediately, and the gates of its environment allow that.
// A retry that waited in the host's queue could run after its window has closed, or behind a change that supersedes it.
func canStartRetry(tx *state.Tx, host *model.HostRow, gates model.Gates) bool {
	if host.Pause != nil || agents.FirstOpen(tx, host.ID) != nil || agents.HostWaitReason(tx, host.ID) != "" {
		return false
	}

	gate.TrackPlaces(tx, host.OrgID, host.EnvID(), gates)
	return gate.NewPlaces(tx.Untracked(), host.OrgID, host.EnvID(), gates).WaitReason(host.ID, false) == ""
}

// holdsRetry reports whether a rollout is paused, is about to retry a host by itself, or has a full batch at work. A
// stop doesn't hold a retry back, because it only protects the hosts that don't have the change yet.
func holdsRetry(r state.Reader, ro *model.RolloutRow, host *model.HostRow) bool {
	row, ok := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(ro.Key(), host.ID))
	if ro.HaltIn(r.Epoch()) == model.RolloutPaused || (ok && (status{RolloutRow: ro}).retries(row)) {
		return true
	}

	if !ok || !ro.InWaves() {
		return false
	}

	s := load(r, ro)
	group, waves := s.wavesOf(row)
	return s.countByWaves(s.in(model.RolloutRunning))[group] >= waves.Size(s.countByWaves(s.rows)[group])
}

// postponeRetry gives a retry that cannot start a later time, or drops it if it has waited too long.
func postponeRetry(tx *state.Tx, change *model.Change) error {
	interval := lookup.WithTasks(tx, change).NextRetry().Delay
	if interval == 0 || tx.Now().Sub(change.Ended) > maxRetryWait {
		return delivery.SetRetryTime(tx, change, time.Time{})
	}

	return delivery.SetRetryTime(tx, change, tx.Now().Add(min(interval, maxRetryDelay)))
}

// enlistRetry lets a retry take the place of the old change in the rollouts in which the host has failed, so that they
// run their health checks and show the result. If there are none, the retry gets a new rollout, because only the hosts
// of rollouts count toward an environment's limit.
func enlistRetry(tx *state.Tx, rollouts []*model.RolloutRow, old, retry *model.Change) error {
	isEnlisted := false
	for _, stored := range rollouts {
		row, ok := state.Edit[model.RolloutHostRow](tx, model.RolloutHostKey(stored.Key(), old.HostID))
		if !ok || row.State != model.RolloutFailed || !slices.Contains(row.Changes, old.OrderNum) {
			continue
		}

		// The host stays in its wave. In a later one, a failure that a user has accepted would stop the rollout again.
		wave := row.Wave
		markRunning(row, stored)
		row.Wave = wave
		row.Started = tx.Now()
		row.Check = ""
		row.Changes = slices.DeleteFunc(row.Changes, func(num int) bool { return num == old.OrderNum })
		if err := state.Put(tx, row); err != nil {
			return err
		}

		ro := *stored
		ro.Active = true
		if err := state.Put(tx, &ro); err != nil {
			return err
		}

		if err := delivery.Enlist(tx, &ro, retry.ID); err != nil {
			return err
		}

		isEnlisted = true
	}

	if isEnlisted {
		return nil
	}

	ro := delivery.NewRollout(tx, old.OrgID)
	ro.Cause = old.Cause
	if isStored, err := delivery.BeginRollout(tx, ro, model.Waves{}); !isStored || err != nil {
		return err
	}

	// Hosts that have failed together are retried together, each in a rollout of its own.
	stored, _ := state.Edit[model.RolloutRow](tx, ro.Key())
	stored.Concurrency = 0
	return state.Put(tx, stored)
}
