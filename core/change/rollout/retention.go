package rollout

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Retention limits for the finished rollouts of one organization.
const (
	maxAge      = 90 * 24 * time.Hour
	maxRollouts = 5000
	maxHostRows = 50_000 // host rows in all of those rollouts

	cleanInterval = 10 * time.Minute
)

// Limits on deleting revisions early to make room in an organization's byte quota.
const (
	minRevisions = 20 // always kept, so that recent changes can be reverted

	// trimInterval is the time between two such deletions. Garbage collection frees their contents only after a day, so
	// the organization seems just as full until then.
	trimInterval = 48 * time.Hour
)

// Cleaner deletes rollouts, revisions and output that are past their retention limits. To stay cheap, it only reads an
// organization's rollouts again if they have changed or one has reached an age limit.
//
// The zero value is ready to use. A Cleaner is for one term of leadership, and is not safe for concurrent use.
type Cleaner struct {
	// RolloutAge is how long finished rollouts are kept, if that is less than the usual 90 days. Revisions stay anyway.
	RolloutAge time.Duration

	at        state.Position       // position of the state at the last call
	due       map[string]time.Time // by organization: when the next rollout or revision expires
	trimmed   map[string]time.Time // by organization: when revisions were last deleted because of its quota
	stored    map[string]int64     // by organization: its stored bytes when they were last found to fit its quota
	outputDue time.Time
}

// DeleteOld deletes old command output, and the finished rollouts and staged runs that are too old or too many, in
// all organizations. It returns the number of deleted rollouts and how long to wait before the next call.
func (c *Cleaner) DeleteOld(ctx context.Context, store delivery.Store) (deleted int, next time.Duration, err error) {
	view, err := store.View(ctx)
	if err != nil {
		return 0, 0, err
	}

	if !view.Now().Before(c.outputDue) {
		if c.outputDue, err = deleteOldOutput(ctx, store, view); err != nil {
			return 0, 0, err
		}
	}

	changed := view.DifferenceFrom(c.at)
	due := map[string]time.Time{}
	stored := map[string]int64{}
	for _, orgID := range state.Keys[model.OrganizationRow](view, model.AllOrganizations) {
		// Read an organization's rollouts again only if one has reached an age limit, or if any has changed.
		orgDue, hasDue := c.due[orgID]
		isDue := hasDue && !view.Now().Before(orgDue)
		hasChanged := hasHistoryChanged(changed, orgID)

		const work = "delete old rollouts"
		err := view.Guard().Isolate(work, orgID, func() (err error) {
			keep := maxRollouts
			if size := state.StoredBytes(view, orgID); c.hasRoom(view, changed, orgID, size) {
				stored[orgID] = size
			} else {
				keep = c.trimmedLimit(view, orgID)
			}

			if isDue || hasChanged || keep < maxRollouts {
				var n int
				n, orgDue, err = c.deleteOldOf(ctx, store, view, orgID, keep)
				deleted += n
			}

			return err
		})
		if err != nil {
			return deleted, 0, err
		}

		if view.Guard().IsPostponed(work, orgID) {
			orgDue = view.Now()
		}

		if !orgDue.IsZero() {
			due[orgID] = orgDue
		}
	}

	c.at = view.Position()
	c.due = due
	c.stored = stored
	return deleted, min(cleanInterval, c.rolloutAge()/10), nil
}

func hasHistoryChanged(changed *state.Difference, orgID string) bool {
	orgRange := model.ObjectsOf(orgID)
	return state.RangeChanged[model.RolloutRow](changed, orgRange) ||
		state.RangeChanged[model.StagedRunRow](changed, orgRange) ||
		state.RangeChanged[model.FormerSecretRow](changed, orgRange) ||
		state.RangeChanged[model.RevisionRow](changed, orgRange)
}

func (c *Cleaner) rolloutAge() time.Duration { return min(cmp.Or(c.RolloutAge, maxAge), maxAge) }

// hasRoom reports whether an organization that stores size bytes has a tenth of its byte quota left. It reads nothing
// if that was so at the last call, and neither the size nor the quota has changed.
func (c *Cleaner) hasRoom(view *state.View, changed *state.Difference, orgID string, size int64) bool {
	if earlier, ok := c.stored[orgID]; ok && size <= earlier && !state.RowChanged[model.QuotaRow](changed, orgID) {
		return true
	}

	quota := int64(lookup.QuotaOf(view, orgID).Bytes)
	return size <= quota-quota/10
}

// trimmedLimit returns how many revisions an organization keeps if its byte quota is nearly used up. History counts
// against that quota, so the organization loses the older half, at most once in trimInterval.
func (c *Cleaner) trimmedLimit(view *state.View, orgID string) int {
	if view.Now().Before(c.trimmed[orgID].Add(trimInterval)) {
		return maxRollouts
	}

	count := len(state.Keys[model.RevisionRow](view, model.ObjectsOf(orgID)))
	if count <= minRevisions {
		return maxRollouts
	}

	if c.trimmed == nil {
		c.trimmed = map[string]time.Time{}
	}

	c.trimmed[orgID] = view.Now()
	return min(max(count/2, minRevisions), maxRollouts)
}

// deleteOldOf applies the retention limits to one organization. It deletes old revisions, staged runs and rollouts.
// It returns the number of deleted rollouts, and the time at which something else will be due for deletion, or the zero
// time.
func (c *Cleaner) deleteOldOf(
	ctx context.Context, store delivery.Store, view *state.View, orgID string, maxRevisions int,
) (deleted int, due time.Time, err error) {
	if due, err = deleteOldStagedRuns(ctx, store, view, orgID); err != nil {
		return 0, due, err
	}

	limits := retention{view: view, age: c.rolloutAge(), due: due}
	if err := deleteOldRevisions(ctx, store, &limits, orgID, maxRevisions); err != nil {
		return 0, due, err
	}

	if err := deleteOldSecrets(ctx, store, &limits, orgID); err != nil {
		return 0, due, err
	}

	stageRollouts := openStageRollouts(view, orgID)
	for ro := range newest(view, orgID, "") {
		if !limits.isExpired(ro) {
			continue
		}

		// An expired rollout stays while it is open, while a staged run or its replacement still needs it, or while a host
		// has its unreleased revisions.
		_, isUnreleased := state.Get[model.UnreleasedRow](view, ro.Key())
		successor, replaced := state.Get[model.RolloutRow](view, model.RolloutKey(orgID, ro.ReplacedBy))
		isNeeded := stageRollouts[ro.ID] || isUnreleased || (replaced && successor.Active)
		if isNeeded || load(view, ro).state().Open() {
			limits.checkAgainAt(view.Now())
			continue
		}

		if err := deleteRollout(ctx, store, ro.Key()); err != nil {
			return deleted, limits.due, err
		}

		deleted++
	}

	return deleted, limits.due, nil
}

// retention decides which rollouts of an organization exceed the retention limits. Its methods count the rollouts that
// they see, so each must be called once for each rollout, newest first.
type retention struct {
	view            *state.View
	age             time.Duration // at which a rollout expires
	rollouts, hosts int           // counted so far
	due             time.Time     // when the organization must be checked again, or zero
}

func (r *retention) checkAgainAt(t time.Time) {
	if r.due.IsZero() || t.Before(r.due) {
		r.due = t
	}
}

// isExpired reports whether a rollout is too old, or whether newer rollouts have used up the limits.
func (r *retention) isExpired(ro *model.RolloutRow) bool {
	r.rollouts++
	if r.rollouts > maxRollouts || r.hosts >= maxHostRows || r.view.Now().Sub(ro.Created) >= r.age {
		return true
	}

	r.hosts += len(state.Keys[model.RolloutHostRow](r.view, model.ObjectsOf(ro.Key())))
	r.checkAgainAt(ro.Created.Add(r.age))
	if isPlanning(r.view, ro) { // it will have more hosts
		r.checkAgainAt(r.view.Now())
	}

	return false
}

// openStageRollouts returns the IDs of the rollouts that belong to open staged runs, which may still restart or skip
// them.
func openStageRollouts(r state.Reader, orgID string) map[string]bool {
	ids := map[string]bool{}
	for _, run := range state.List[model.StagedRunRow](r, model.ActiveRolloutsOf(orgID)) {
		for _, step := range run.Steps {
			ids[step.Rollout] = true
		}
	}

	return ids
}

// deleteRollout deletes a rollout with its executions and hosts, in as many commits as it takes.
func deleteRollout(ctx context.Context, store delivery.Store, key string) error {
	for more := true; more; {
		err := store.Update(ctx, func(tx *state.Tx) error {
			more = deleteSome(tx, key)
			return nil
		})
		if err != nil {
			return fmt.Errorf("delete rollout %s: %w", key, err)
		}
	}

	return nil
}

// deleteSome deletes as much of a rollout as fits in one commit: first its executions, then its hosts, and with the
// last hosts the rollout itself. It reports whether more is left. A rollout that has become active again is not
// touched.
func deleteSome(tx *state.Tx, key string) bool {
	if ro, ok := state.Get[model.RolloutRow](tx, key); !ok || ro.Active {
		return false
	}

	if executions := state.Keys[model.ExecutionRow](tx, model.ObjectsOf(key)); len(executions) > 0 {
		for _, e := range executions[:min(len(executions), commitRows)] {
			state.Delete[model.ExecutionRow](tx, e)
		}

		return true
	}

	rows := state.Keys[model.RolloutHostRow](tx, model.ObjectsOf(key))
	for _, row := range rows[:min(len(rows), commitRows)] {
		state.Delete[model.RolloutHostRow](tx, row)
	}

	if len(rows) > commitRows {
		return true
	}

	state.Delete[model.RolloutRow](tx, key)
	return false
}

// deleteOldRevisions deletes the revisions that are older than maxAge, or not among the newest keep. Unreleased
// revisions stay, and so do the hotfixes that a promotion must not replace silently.
func deleteOldRevisions(ctx context.Context, store delivery.Store, limits *retention, orgID string, keep int) error {
	view := limits.view
	var needed, expired []string
	for _, u := range revision.ListUnreleased(view, orgID) {
		needed = append(needed, u.Revisions...)
	}

	for _, track := range revision.ListTracks(view, orgID) {
		needed = append(needed, revision.IDs(revision.StandingOf(view, track).Hotfixes)...)
	}

	for row := range state.InOrder[model.RevisionRow](view, model.ObjectsOf(orgID), model.RevisionsByAge(orgID), "") {
		keep--
		switch {
		case keep >= 0 && view.Now().Sub(row.Created) < maxAge:
			limits.checkAgainAt(row.Created.Add(maxAge))
		case !slices.Contains(needed, row.ID):
			expired = append(expired, row.Key())
		}
	}

	return deleteInBatches(ctx, store, expired, state.Delete[model.RevisionRow])
}

// deleteOldSecrets deletes the secrets that sites removed more than maxAge ago.
func deleteOldSecrets(ctx context.Context, store delivery.Store, limits *retention, orgID string) error {
	isExpired := func(row *model.FormerSecretRow) bool { return limits.view.Now().Sub(row.Removed) >= maxAge }

	var expired []string
	for _, row := range state.List[model.FormerSecretRow](limits.view, model.ObjectsOf(orgID)) {
		if isExpired(row) {
			expired = append(expired, row.Key())
		} else {
			limits.checkAgainAt(row.Removed.Add(maxAge))
		}
	}

	return deleteInBatches(ctx, store, expired, func(tx *state.Tx, key string) {
		// An apply may have stored a later value in the meantime.
		if row, ok := state.Get[model.FormerSecretRow](tx, key); ok && isExpired(row) {
			state.Delete[model.FormerSecretRow](tx, key)
		}
	})
}

// deleteInBatches calls remove for each key, with up to commitRows keys in one commit.
func deleteInBatches(ctx context.Context, store delivery.Store, keys []string, remove func(*state.Tx, string)) error {
	for batch := range slices.Chunk(keys, commitRows) {
		err := store.Update(ctx, func(tx *state.Tx) error {
			for _, key := range batch {
				remove(tx, key)
			}

			return nil
		})
		if err != nil {
			return fmt.Errorf("delete old rows: %w", err)
		}
	}

	return nil
}
