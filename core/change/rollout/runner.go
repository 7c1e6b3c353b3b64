package rollout

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path"
	"reflect"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/sleep"
)

// Limits of one commit.
const (
	commitHosts = 32
	commitRows  = 200 // rows that are only created or deleted
	commitBytes = 96 << 10
	commitTime  = time.Second // after this it takes no more hosts, because other rollouts wait
)

// Times between two steps.
const (
	// After a step, the loop sleeps as long as the step took, to let requests through. A step that only finds that there
	// is nothing to do has still read all hosts, and every result of an agent causes one, so it sleeps longer.
	idlePauseFactor = 4
	maxPause        = time.Second
	errorDelay      = time.Second
	maxIdle         = time.Hour
)

// Runner is the leader's background task that advances rollouts and ends expired pauses of hosts. All its progress is
// stored in rows, so the next leader continues where it stopped.
type Runner struct {
	Store delivery.Store
	World World
	Log   *slog.Logger

	searches *searchSchedule // nil outside of Run
}

// Run works until ctx ends. Each organization with work has its own loop, so that its slow steps don't delay other
// organizations, and its changes don't make their rollouts decide again.
func (u Runner) Run(ctx context.Context) error {
	u.searches = &searchSchedule{next: map[string]time.Time{}}
	loops := newOrganizationLoops(u)
	defer loops.wait()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // or the wait would never end after a panic

	supervise := func(ctx context.Context, ws *state.WatchSet) (time.Duration, error) {
		view, err := u.Store.View(ctx)
		if err != nil {
			return errorDelay, err
		}

		view = view.Watched(ws)
		loops.runOnly(ctx, busyOrganizations(view))
		return u.endPauses(ctx, view)
	}

	repeatSteps(ctx, supervise, u.report)
	return nil
}

// busyOrganizations returns the sorted IDs of the organizations with an active rollout or one of the
// model.WaitingChanges.
func busyOrganizations(r state.Reader) (ids []string) {
	for _, key := range state.Keys[model.RolloutRow](r, model.ActiveRollouts) {
		ids = append(ids, path.Dir(key))
	}

	for _, change := range state.List[model.Change](r, model.WaitingChanges) {
		ids = append(ids, change.OrgID)
	}

	return model.Union(ids)
}

func (u Runner) report(err error) { u.Log.Warn("a rollout cannot continue yet", "error", err) }

// repeatSteps calls step whenever it may have work, until ctx ends.
func repeatSteps(
	ctx context.Context,
	step func(context.Context, *state.WatchSet) (time.Duration, error),
	report func(error),
) {
	for ctx.Err() == nil {
		ws := state.NewWatchSet()
		start := time.Now()
		idle, err := step(ctx, ws)
		if err != nil && ctx.Err() == nil {
			report(err)
			idle = min(idle, errorDelay)
		}

		pause := time.Since(start)
		if idle > 0 {
			pause *= idlePauseFactor
		}

		sleep.For(ctx, min(pause, maxPause))
		ws.WaitAtMost(ctx, idle)
	}
}

// Step does one round of Run's work in the calling goroutine: it ends the expired pauses of hosts, and takes one step
// in each organization with work. It returns how long to wait before the next call unless something in ws changes
// first. The errors of all rollouts are joined. Simulations use it instead of Run, to control the order of events.
func (u Runner) Step(ctx context.Context, ws *state.WatchSet) (idle time.Duration, err error) {
	view, err := u.Store.View(ctx)
	if err != nil {
		return errorDelay, err
	}

	view = view.Watched(ws)
	idle, err = u.endPauses(ctx, view)
	for _, id := range busyOrganizations(view) {
		wait, stepErr := u.stepOrganization(ctx, view, id)
		idle = min(idle, wait)
		err = errors.Join(err, stepErr)
	}

	return idle, err
}

// stepOrganization ends an organization's waits for roles, or else advances its oldest rollout that can continue by one
// step. It returns how long to wait, like advance.
//
// An error delays only the rollout itself and the rollouts that take turns with it because they run the same
// workflow.
func (u Runner) stepOrganization(ctx context.Context, view *state.View, orgID string) (idle time.Duration, err error) {
	ended, err := delivery.EndWaits(ctx, u.Store, view, orgID)
	if ended && err == nil {
		// The hosts still look as if they were waiting in this view, and a rollout could be released without them.
		return 0, nil
	}

	idle = maxIdle
	active := newestFirst(state.List[model.RolloutRow](view, model.ActiveRolloutsOf(orgID)))
	if len(active) == 0 || !lookup.OrganizationExists(view, orgID) || lookup.Suspended(view, orgID) {
		return idle, err
	}

	// Unlisted counts the selected hosts that a new rollout has yet to create rows for. Such rollouts go first, because
	// creating a row also makes earlier actions that write the same thing skip that host. The loop runs backward, so they
	// are sorted last.
	slices.SortStableFunc(active, func(a, b *model.RolloutRow) int { return min(a.Unlisted, 1) - min(b.Unlisted, 1) })
	var uncertain []*model.RolloutRow // their commits returned an error, but may still have started a wave
	for _, ro := range slices.Backward(active) {
		mustWaitFor := func(other *model.RolloutRow) bool {
			return ro.Halt == "" && ro.Unlisted == 0 && sameWorkflow(ro, other)
		}
		if slices.ContainsFunc(uncertain, mustWaitFor) {
			continue
		}

		wait, advanceErr := u.advanceIsolated(ctx, view, ro)
		if advanceErr != nil {
			err = errors.Join(err, fmt.Errorf("rollout %s: %w", ro.Key(), advanceErr))
			uncertain = append(uncertain, ro)
			continue
		}

		// The rollout has committed, so the view is out of date for the others.
		if wait == 0 {
			return 0, err
		}

		idle = min(idle, wait)
	}

	return idle, err
}

// advanceIsolated is like advance, but pauses a rollout that panics, and then leaves it alone for a while.
func (u Runner) advanceIsolated(ctx context.Context, view *state.View, ro *model.RolloutRow) (time.Duration, error) {
	wait := panics.MinDelay
	guard := view.Guard()
	err := guard.Isolate("advance rollout", ro.Key(), func() error {
		wait = 0 // also after a panic, because a commit may have made the view out of date
		return delivery.PauseOnPanic(ctx, u.Store, guard, ro.Key(), func() (err error) {
			if wait, err = u.advance(ctx, view, ro); err != nil || wait == 0 {
				return err
			}

			if next := recordBlocker(view, ro); next.rollout != nil {
				wait = 0
				return u.commitStep(ctx, view, next)
			}

			return nil
		})
	})

	return wait, err
}

// endPauses resumes up to commitHosts hosts whose pause has expired. It returns how long to wait before calling it
// again.
func (u Runner) endPauses(ctx context.Context, view *state.View) (time.Duration, error) {
	const work = "end pause"
	idle := maxIdle
	var due []string
	for _, h := range state.List[model.HostRow](view, model.PausedHosts) {
		if left := h.Pause.Until.Sub(view.Now()); left > 0 {
			idle = min(idle, left)
		} else if view.Guard().IsPostponed(work, h.ID) {
			idle = min(idle, panics.MinDelay)
		} else if len(due) < commitHosts {
			due = append(due, h.ID)
		}
	}

	if len(due) == 0 {
		return idle, nil
	}

	// More hosts may be due than one commit takes, so ask to be called again soon.
	return min(idle, errorDelay), view.Guard().IsolateBatches(work, due, commitHosts, func(batch []string) error {
		return u.Store.Update(ctx, func(tx *state.Tx) error { return resumeHosts(tx, batch, view.Now()) })
	})
}

// resumeHosts ends the pauses of those hosts whose pause has expired by now.
func resumeHosts(tx *state.Tx, hostIDs []string, now time.Time) error {
	// No user asked for this.
	tx.SetActor("")
	for _, id := range hostIDs {
		h, ok := state.Get[model.HostRow](tx, id)
		if !ok || h.Pause == nil || h.Pause.Until.After(now) { // it was changed in the meantime
			continue
		}

		if err := orchestrate.ResumeHost(tx, h.OrgID, id); err != nil && model.CodeOf(err) != model.NotFound {
			return err
		}
	}

	return nil
}

// advance decides the next step of a rollout, commits it and returns 0. If the rollout has to wait, it returns the
// longest time that may pass before it must be looked at again.
func (u Runner) advance(ctx context.Context, view *state.View, ro *model.RolloutRow) (time.Duration, error) {
	// Some selected hosts have no row yet. Create all rows before any host starts.
	if ro.Unlisted > 0 {
		return 0, u.Store.Update(ctx, func(tx *state.Tx) error { return u.World.listHosts(tx, ro.Key()) })
	}

	// A deferred plan is still adding hosts. The Runner wakes up when that plan ends.
	if isPlanning(view, ro) {
		return maxIdle, nil
	}

	next := u.World.next(view, load(view, ro))
	switch {
	case next.finish != nil:
		return u.finish(ctx, view, next)
	case !next.at.IsZero():
		// There is nothing to do yet. Wake up earlier if a maintenance window opens, because that changes no row.
		return gate.UntilWindow(view, ro.OrgID, next.at.Sub(view.Now())), nil
	case next.rollout == nil && ro.Unreleased && ro.Halt != "":
		return u.searchWhileHalted(ctx, view, ro)
	case next.rollout == nil:
		return gate.UntilWindow(view, ro.OrgID, maxIdle), nil
	}

	return 0, u.commitStep(ctx, view, next)
}

// commitStep commits a step that was decided on a view. A step with many hosts takes several commits, because deciding
// again would read all hosts of the rollout for every few that start. It leaves the remaining hosts to the next
// decision after commitTime, and as soon as a host fails or somebody else changes the rollout.
func (u Runner) commitStep(ctx context.Context, decided *state.View, next step) error {
	start := time.Now()
	current := decided
	for {
		result, err := u.commitBatch(ctx, decided, current, next)
		next.rows = next.rows[result.hosts:]
		if err != nil || result.hosts == 0 || len(next.rows) == 0 || time.Since(start) > commitTime {
			return err
		}

		if current, err = u.Store.View(ctx); err != nil {
			return err
		}

		stored, ok := state.Get[model.RolloutRow](current, next.rollout.Key())
		isUndisturbed := ok && stored.Halt == next.rollout.Halt &&
			bytes.Equal(model.ToJSON(stored), model.ToJSON(result.rollout))
		hasNewFailure := state.RangeChanged[model.RolloutHostRow](current.DifferenceFrom(decided.Position()),
			model.FailedHostsOf(next.rollout.Key()))
		if !isUndisturbed || hasNewFailure {
			return nil
		}

		next.rollout = stored
	}
}

// batchResult is what one commit of a step has done.
type batchResult struct {
	hosts   int               // how many of the step's first hosts it has handled
	rollout *model.RolloutRow // the row that it has stored
}

// commitBatch commits a step for as many of its hosts as fit into one commit. See step.apply for the views.
func (u Runner) commitBatch(ctx context.Context, decided, current *state.View, next step) (batchResult, error) {
	var result batchResult
	commit := func(tx *state.Tx) (err error) {
		result, err = next.apply(tx, decided, current)
		return err
	}

	maxHosts := commitHosts
	if actionOf(next.rollout).executes() { // commands render no files, so more hosts fit a commit
		maxHosts = commitRows
	}

	next.rows = next.rows[:min(len(next.rows), maxHosts)]
	err := u.Store.Update(ctx, commit)

	// The size of a host's changes is only known once they are rendered, so retry with fewer hosts. That also finds the
	// host that causes a panic.
	for (isOverLimit(err) || panics.Is(err)) && len(next.rows) > 1 {
		next.rows = next.rows[:len(next.rows)/2]
		err = u.Store.Update(ctx, commit)
	}

	// Even one host exceeds the limit, or panics. Fail it, or the rollout would be stuck on it forever.
	if isOverLimit(err) || panics.Is(err) {
		cause := err
		next.each = func(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
			return failHost(tx, ro, row, cause)
		}
		err = u.Store.Update(ctx, commit)
	}

	return result, err
}

// finish commits the step that releases a rollout's revisions, unless the rollout turns out to have more hosts or must
// keep waiting. It returns how long to wait, like advance.
func (u Runner) finish(ctx context.Context, view *state.View, next step) (time.Duration, error) {
	// The dry run's reads are watched, so a host that enrolls later wakes the Runner.
	var found []string
	err := state.DryRun(view, "").Try(func(tx *state.Tx) (err error) {
		found, err = findNewHosts(tx, next.rollout)
		return err
	})
	if err != nil {
		return 0, err
	}

	decide := next.finish(found)
	if decide == nil {
		return gate.UntilWindow(view, next.rollout.OrgID, maxIdle), nil
	}

	commit := func(tx *state.Tx) error {
		ro, ok := editIfUnchanged[model.RolloutRow](tx, view, next.rollout.Key())

		// A host that has reported in the meantime may have failed.
		if !ok || state.RangeChanged[model.RolloutHostRow](tx.Before().DifferenceFrom(view.Position()),
			model.ObjectsOf(ro.Key())) {
			return nil
		}

		tx.SetActor(ro.Actor)
		if err := decide(tx, ro); err != nil {
			return err
		}

		return state.Put(tx, ro)
	}

	if err = u.Store.Update(ctx, commit); model.CodeOf(err) != model.TooLarge {
		return 0, err
	}

	return 0, u.Store.Update(ctx, func(tx *state.Tx) error {
		delivery.DeferChanges(tx)
		return commit(tx)
	})
}

// isOverLimit reports whether a commit was too large, or would have exceeded a quota.
func isOverLimit(err error) bool {
	return model.CodeOf(err) == model.TooLarge || model.CodeOf(err) == model.Forbidden
}

// apply writes a rollout's next step, which was decided on the view decided. It does nothing if the rollout's row has
// changed after the view current, and skips each host whose row has changed after the decision, so no host takes its
// turn twice. It may stop before the last host.
func (s step) apply(tx *state.Tx, decided, current *state.View) (batchResult, error) {
	ro := *s.rollout // a copy, because the transaction may run again
	old, ok := editIfUnchanged[model.RolloutRow](tx, current, ro.Key())
	if !ok {
		return batchResult{}, nil
	}

	// A turn may create its host's order, which takes the number from the stored row.
	if ro.Concurrency != old.Concurrency {
		stored := *old
		stored.Concurrency = ro.Concurrency
		if err := state.Put(tx, &stored); err != nil {
			return batchResult{}, err
		}
	}

	tx.SetActor(ro.Actor)
	if s.write != nil {
		if err := s.write(tx); err != nil {
			return batchResult{}, err
		}
	}

	hosts, err := s.applyToHosts(tx, decided, &ro)
	if err != nil {
		return batchResult{}, err
	}

	// Only a step that adds changes or settings can exceed the organization's quota.
	if len(delivery.PlannedChanges(tx))+len(state.Changed[model.SettingRow](tx)) > 0 {
		if err := orchestrate.CheckQuota(tx); err != nil {
			return batchResult{}, err
		}
	}

	// People pause rollouts in their own transactions, so a pause here means that the owner has lost a permission.
	if (ro.Halt == model.RolloutStopped || ro.Halt == model.RolloutPaused) && old.Halt == "" {
		message := ro.Title + " has stopped: " + ro.Reason
		if err := notify.Organization(tx, model.NoticeError, ro.OrgID, "rollout "+ro.ID, message); err != nil {
			return batchResult{}, err
		}
	}

	// A reversible rollout is stored even if it is unchanged. That makes a concurrent revert conflict, which would
	// otherwise miss the hosts of this step.
	result := batchResult{hosts: hosts, rollout: &ro}
	if !actionOf(&ro).reversible && reflect.DeepEqual(old, &ro) {
		return result, nil
	}

	return result, state.Put(tx, &ro)
}

// applyToHosts calls s.each for the step's hosts whose rows are unchanged. It stops early if the commit grows too large
// or slow, and returns how many hosts it has looked at.
func (s step) applyToHosts(tx *state.Tx, decided *state.View, ro *model.RolloutRow) (int, error) {
	start := time.Now()
	for i, found := range s.rows {
		if row, ok := editIfUnchanged[model.RolloutHostRow](tx, decided, found.Key()); ok {
			if err := s.each(tx, ro, row); err != nil {
				return 0, err
			}
		}

		if tx.Size() > commitBytes || time.Since(start) > commitTime {
			return i + 1, nil
		}
	}

	return len(s.rows), nil
}

// editIfUnchanged returns an editable copy of a row. It returns false if the row was changed or deleted after the
// earlier view.
func editIfUnchanged[T any, P interface {
	*T
	state.Row
}](tx *state.Tx, earlier *state.View, key string) (*T, bool) {
	old, _ := state.VersionOf[T, P](earlier, key)
	if cur, ok := state.VersionOf[T, P](tx, key); !ok || cur != old {
		return nil, false
	}

	return state.Edit[T, P](tx, key)
}

// listHosts creates the rows for the next batch of an action's selected hosts. A selection can be too large for one
// commit, so the request stores only a list of IDs, and Unlisted counts the ones that still lack a row. The action
// supersedes earlier open actions that write the same things on these hosts.
func (w World) listHosts(tx *state.Tx, key string) error {
	ro, ok := state.Edit[model.RolloutRow](tx, key)
	if !ok || ro.Unlisted == 0 {
		return nil
	}

	ids, err := state.DecodedContent[[]string](tx, ro.OrgID, ro.Selected)
	if err != nil {
		return fmt.Errorf("read the selected hosts: %w", err)
	}

	earlier := delivery.OpenActions(tx.Before(), ro.OrgID)
	earlier = slices.DeleteFunc(earlier, func(other *model.RolloutRow) bool { return !other.Created.Before(ro.Created) })
	roster := delivery.NewRoster(tx.Untracked(), ro.OrgID)
	start := time.Now()
	batchEnd := max(ro.Unlisted-commitRows, 0)
	for ro.Unlisted > batchEnd && time.Since(start) < commitTime {
		ro.Unlisted--
		host, ok := state.Get[model.HostRow](tx.Before(), (*ids)[ro.Unlisted])
		if !ok {
			continue
		}

		if err := delivery.Supersede(tx, earlier, host.ID, ro.Subjects, "rollout "+ro.ID); err != nil {
			return err
		}

		// If the row exists, a later request has already superseded this action on the host.
		row := selectedHost(ro, host, ro.Unlisted)
		if _, superseded := state.Get[model.RolloutHostRow](tx, row.Key()); superseded {
			continue
		}

		// A batch that is a percentage counts only the hosts that have something to do.
		row.Failing = failingIn(tx.Before(), ro, host.ID)
		row.Order = roster.OrderIn(ro, host.ID)
		row.Idle = ro.Action != nil && ro.Waves.IsShare() && w.isIdle(tx.Before(), *ro, host.ID)
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	if ro.Unlisted == 0 {
		// Every host has a row now, so the list is no longer needed.
		ro.Selected = ""
	}

	return state.Put(tx, ro)
}

// isIdle reports whether an action would skip a host, or send its agent nothing.
func (w World) isIdle(view *state.View, ro model.RolloutRow, hostID string) bool {
	dryRun := state.DryRun(view, ro.Actor)
	_, err := w.runAction(dryRun, &ro, hostID)
	return isSkip(err) ||
		(err == nil && !actionOf(&ro).noAgent && !actionOf(&ro).executes() && delivery.ChangedHosts(dryRun) == 0)
}
