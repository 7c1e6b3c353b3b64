package rollout

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/gate"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

// Limits of one commit.
const (
	commitHosts = 32
	commitRows  = 200 // that are only created or deleted
	commitBytes = 96 << 10
	commitTime  = time.Second // after which it takes no further host, since other organizations wait
)

// Times between two steps.
const (
	maxRest    = time.Second // a step is followed by a rest of its own length, which lets requests through
	afterError = time.Second
	maxIdle    = time.Hour
)

// Runner is the leader's duty for rollouts and maintenance windows. All its progress is in rows, so the next leader
// continues.
type Runner struct {
	Store orchestrate.Store
	World World
	Log   *slog.Logger

	slow *limits.Background // nil outside of Run
}

// Run works until ctx ends. A step with slow templates delays only its own organization.
func (u Runner) Run(ctx context.Context) error {
	u.slow = &limits.Background{}
	defer u.slow.Wait()
	repeatSteps(ctx, u.Step, func(err error) { u.Log.Warn("a rollout cannot continue yet", "error", err) })
	return nil
}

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
			idle = min(idle, afterError)
		}

		select {
		case <-time.After(min(time.Since(start), maxRest)):
		case <-ctx.Done():
		}

		wait, cancel := context.WithTimeout(ctx, idle)
		_ = ws.Wait(wait) // the next step follows in any case
		cancel()
	}
}

// Step makes one commit for each organization, for its oldest rollout that can continue. It returns how long there is
// nothing to do unless something in ws changes. An error of one rollout delays only those that take turns with it.
func (u Runner) Step(ctx context.Context, ws *state.WatchSet) (idle time.Duration, err error) {
	view, err := u.Store.View(ctx)
	if err != nil {
		return afterError, err
	}

	view = view.Watched(ws)
	idle, err = u.endPauses(ctx, view)
	served := map[string]bool{}
	var unknown []*model.RolloutRow // their commits have failed, but may have begun a wave that the view lacks
	active := newestFirst(state.List[model.RolloutRow](view, model.ActiveRollouts))

	// Hosts are listed before any turn begins, since an action may replace an earlier one on them.
	slices.SortStableFunc(active, func(a, b *model.RolloutRow) int { return min(a.Unlisted, 1) - min(b.Unlisted, 1) })
	for _, ro := range slices.Backward(active) {
		shares := func(other *model.RolloutRow) bool { return ro.Halt == "" && ro.Unlisted == 0 && sharesEdit(ro, other) }
		if served[ro.OrgID] || !lookup.OrganizationThere(view, ro.OrgID) || lookup.Suspended(view, ro.OrgID) ||
			slices.ContainsFunc(unknown, shares) {
			continue
		}

		var wait time.Duration
		failed := u.slow.Do(ro.OrgID, func() (err error) {
			wait, err = u.advance(ctx, view, ro)
			return err
		})

		if errors.Is(failed, limits.ErrPending) {
			idle = 0
			served[ro.OrgID] = true
			continue
		}

		if failed != nil {
			err = errors.Join(err, fmt.Errorf("rollout %s: %w", ro.Key(), failed))
			unknown = append(unknown, ro)
			continue
		}

		idle = min(idle, wait)
		served[ro.OrgID] = wait == 0
	}

	return idle, err
}

// endPauses ends the maintenance windows that have expired, and returns the time until the next one does.
func (u Runner) endPauses(ctx context.Context, view *state.View) (time.Duration, error) {
	idle := maxIdle
	var due []string
	for _, h := range state.List[model.HostRow](view, model.PausedHosts) {
		if left := h.Pause.Until.Sub(view.Now()); left > 0 {
			idle = min(idle, left)
		} else if len(due) < commitHosts {
			due = append(due, h.ID)
		}
	}

	if len(due) == 0 {
		return idle, nil
	}

	return min(idle, afterError), u.Store.Update(ctx, func(tx *state.Tx) error {
		tx.SetActor("")
		for _, id := range due {
			if h, ok := state.Get[model.HostRow](tx, id); ok && h.Pause != nil && !h.Pause.Until.After(view.Now()) {
				if err := orchestrate.ResumeHost(tx, h.OrgID, id); err != nil && model.CodeOf(err) != model.NotFound {
					return err
				}
			}
		}

		return nil
	})
}

// advance commits the next step of a rollout and returns 0, or returns how long the rollout waits at most.
func (u Runner) advance(ctx context.Context, view *state.View, ro *model.RolloutRow) (time.Duration, error) {
	if ro.Unlisted > 0 {
		return 0, u.Store.Update(ctx, func(tx *state.Tx) error { return u.World.listHosts(tx, ro.Key()) })
	}

	if planning(view, ro) {
		return maxIdle, nil
	}

	next := u.World.next(view, load(view, ro))
	switch {
	case !next.at.IsZero():
		return gate.UntilWindow(view, ro.OrgID, next.at.Sub(view.Now())), nil
	case next.rollout == nil:
		return gate.UntilWindow(view, ro.OrgID, maxIdle), nil
	}

	commit := func(tx *state.Tx) error { return next.apply(tx, view) }
	most := commitHosts
	if actionOf(ro).executes() { // nothing is rendered
		most = commitRows
	}

	next.rows = next.rows[:min(len(next.rows), most)]
	err := u.Store.Update(ctx, commit)
	for overLimit(err) && len(next.rows) > 1 {
		next.rows = next.rows[:len(next.rows)/2]
		err = u.Store.Update(ctx, commit)
	}

	if !overLimit(err) {
		return 0, err
	}

	next.each = func(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
		return fail(tx, ro, row, err)
	}
	return 0, u.Store.Update(ctx, commit)
}

// overLimit reports whether a commit was too large, or would have exceeded a quota.
func overLimit(err error) bool {
	return model.CodeOf(err) == model.TooLarge || model.CodeOf(err) == model.Forbidden
}

// apply writes a step. It leaves out what has changed since the view on which it was decided, so no host gets its turn
// twice.
func (s step) apply(tx *state.Tx, decided *state.View) error {
	// The transaction may run again.
	own := *s.rollout
	start := time.Now()
	ro := &own
	old, ok := unchanged[model.RolloutRow](tx, decided, ro.Key())
	if !ok {
		return nil
	}

	tx.SetActor(ro.Actor)
	for _, found := range s.rows {
		if row, ok := unchanged[model.RolloutHostRow](tx, decided, found.Key()); ok {
			if err := s.each(tx, ro, row); err != nil {
				return err
			}
		}

		if !sameLimits(ro, s.rollout) || tx.Size() > commitBytes || time.Since(start) > commitTime {
			break
		}
	}

	if len(state.Created[model.Change](tx))+len(state.Changed[model.SettingRow](tx)) > 0 {
		if err := orchestrate.CheckQuota(tx); err != nil {
			return err
		}
	}

	if ro.Halt == model.RolloutStopped && old.Halt == "" {
		if err := notify.Organization(tx, model.NoticeError, ro.OrgID, "rollout "+ro.ID,
			ro.Title+" has stopped: "+ro.Reason); err != nil {
			return err
		}
	}

	// A revert must conflict with each further host that it would miss.
	if !actionOf(ro).reversible && reflect.DeepEqual(old, ro) {
		return nil
	}

	return state.Put(tx, ro)
}

// unchanged returns a copy of a row that is as in an earlier view.
func unchanged[T any, P interface {
	*T
	state.Row
}](tx *state.Tx, earlier *state.View, key string) (*T, bool) {
	old, _ := state.VersionOf[T, P](earlier, key)
	if is, ok := state.VersionOf[T, P](tx, key); !ok || is != old {
		return nil, false
	}

	return state.Edit[T, P](tx, key)
}

// listHosts creates rows for some of the selected hosts.
func (w World) listHosts(tx *state.Tx, key string) error {
	ro, ok := state.Edit[model.RolloutRow](tx, key)
	if !ok || ro.Unlisted == 0 {
		return nil
	}

	ids, err := state.DecodedContent[[]string](tx, ro.OrgID, ro.Selected)
	if err != nil {
		return fmt.Errorf("read the selected hosts: %w", err)
	}

	earlier := orchestrate.OpenActions(tx.Before(), ro.OrgID)
	earlier = slices.DeleteFunc(earlier, func(other *model.RolloutRow) bool { return !other.Created.Before(ro.Created) })
	for start, last := time.Now(), max(ro.Unlisted-commitRows, 0); ro.Unlisted > last && time.Since(start) < commitTime; {
		ro.Unlisted--
		h, ok := state.Get[model.HostRow](tx.Before(), (*ids)[ro.Unlisted])
		if !ok {
			continue
		}

		if err := orchestrate.Supersede(tx, earlier, h.ID, ro.Subjects, "rollout "+ro.ID); err != nil {
			return err
		}

		row := selectedHost(ro, h, ro.Unlisted)
		if _, superseded := state.Get[model.RolloutHostRow](tx, row.Key()); superseded {
			continue
		}

		row.Idle = ro.Waves.IsShare() && w.idle(tx.Before(), *ro, h.ID)
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	if ro.Unlisted == 0 {
		ro.Selected = ""
	}

	return state.Put(tx, ro)
}

// idle reports whether an action would skip a host, or send its agent nothing.
func (w World) idle(view *state.View, ro model.RolloutRow, hostID string) bool {
	trial := state.DryRun(view, ro.Actor)
	_, err := w.carryOut(trial, &ro, hostID)
	return isSkip(err) ||
		(err == nil && !actionOf(&ro).noAgent && !actionOf(&ro).executes() && orchestrate.ChangedHosts(trial) == 0)
}
