package delivery

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// ChangeRetention limits how long changes wait for their hosts, and how many processed changes are kept.
type ChangeRetention struct {
	Expiry time.Duration // how long an action, or a change that was sent, waits for a disconnected agent
	Age    time.Duration // older processed changes are deleted
	Max    int           // processed changes per host; the oldest are deleted
}

// minRetained is how many processed changes of a host are retained regardless of their age, because the host's state is
// derived from them.
const minRetained = 20

// The number of changes that one commit expires or deletes.
const (
	expireBatch = 8
	deleteBatch = 128
)

// ChangeCleaner expires changes that have waited too long for a disconnected agent, and deletes old processed changes.
// Create one for each term of leadership. It is not safe for concurrent use.
type ChangeCleaner struct {
	store     Store
	retention ChangeRetention
	clock     func() time.Time // monotonic

	lastCluster time.Time     // cluster time at the last call of now
	lastLocal   time.Time     // local time at the last call of now
	jumped      time.Duration // sum of all forward jumps of the cluster time
}

// NewChangeCleaner returns a ChangeCleaner. clock returns times with a monotonic reading; nil means time.Now.
func NewChangeCleaner(s Store, retention ChangeRetention, clock func() time.Time) *ChangeCleaner {
	if clock == nil {
		clock = time.Now
	}

	return &ChangeCleaner{store: s, retention: retention, clock: clock}
}

// clockJumpThreshold is how much more than the local clock the cluster time may advance before we assume that someone
// set the leader's clock.
const clockJumpThreshold = time.Minute

// now returns the cluster time minus all forward jumps seen so far, so that setting a clock forward does not expire
// changes.
func (cl *ChangeCleaner) now(cluster time.Time) time.Time {
	local := cl.clock()
	if !cl.lastCluster.IsZero() {
		if ahead := cluster.Sub(cl.lastCluster) - local.Sub(cl.lastLocal); ahead > clockJumpThreshold {
			cl.jumped += ahead
		}
	}

	cl.lastCluster = cluster
	cl.lastLocal = local
	return cluster.Add(-cl.jumped)
}

// Expire fails the open changes that have waited longer than ChangeRetention.Expiry for a disconnected agent, and
// returns how many it failed. It returns an error only if the store fails.
func (cl *ChangeCleaner) Expire(ctx context.Context) (expired int, err error) {
	view, err := cl.store.View(ctx)
	if err != nil {
		return 0, err
	}

	cutoff := cl.now(view.Now()).Add(-cl.retention.Expiry)
	var overdueIDs []string
	for _, c := range state.List[model.Change](view, model.OpenChanges) {
		view.Guard().Visit("find overdue change", c.ID, func() {
			if _, overdue := disconnectedSince(view, c, cutoff); overdue {
				overdueIDs = append(overdueIDs, c.ID)
			}
		})
	}

	// The view may be stale by now, so each transaction checks its changes again.
	err = view.Guard().IsolateBatches("expire change", overdueIDs, expireBatch, func(batch []string) error {
		n := 0
		err := cl.store.Update(ctx, func(tx *state.Tx) (err error) {
			n, err = expireChanges(tx, batch, cutoff)
			return err
		})

		expired += n
		return err
	})

	return expired, err
}

// expireChanges calls expireChange for each id, and returns how many changes expired.
func expireChanges(tx *state.Tx, ids []string, cutoff time.Time) (n int, err error) {
	for _, id := range ids {
		expired, err := expireChange(tx, id, cutoff)
		if err != nil {
			return n, fmt.Errorf("expire change %s: %w", id, err)
		}

		if expired {
			n++
		}
	}

	return n, nil
}

// disconnectedSince reports whether a change is overdue, which means that it was created before cutoff and its host's
// agent has been disconnected since before cutoff. If so, since is the time of the disconnection. A suspended
// organization has no overdue changes, and their age starts again when it is resumed.
func disconnectedSince(r state.Reader, c *model.Change, cutoff time.Time) (since time.Time, overdue bool) {
	// An unsent configuration change always leads to the host's current view, so it never becomes outdated.
	if c.IsUnsentConfiguration() {
		return time.Time{}, false
	}

	if !c.Created.Before(cutoff) || lookup.Suspended(r, c.OrgID) ||
		!lookup.LimitStart(r, c.OrgID, c.Created).Before(cutoff) {
		return time.Time{}, false
	}

	presence, ok := lookup.PresenceOf(r, c.HostID)
	if !ok {
		return time.Time{}, false
	}

	return presence.Since, !presence.Up && presence.Since.Before(cutoff)
}

// expireChange fails the pending tasks of an overdue change, and reports whether it did. It checks again that the
// change is overdue, because the agent may have reconnected since the caller looked. If the agent runs the change later
// anyway, the results are still recorded.
func expireChange(tx *state.Tx, id string, cutoff time.Time) (bool, error) {
	change, ok := state.Get[model.Change](tx, id)
	if !ok || change.Done {
		return false, nil
	}

	since, overdue := disconnectedSince(tx, change, cutoff)
	if !overdue {
		return false, nil
	}

	text := "the agent of the host is disconnected since " + since.UTC().Format(time.RFC3339)
	line := fmt.Sprintf("change %d (%s) expired: %s", change.OrderNum, change.Description, text)
	if err := notify.HostWithoutHistory(tx, model.NotificationLogOf, "", change.HostID, line); err != nil {
		return false, err
	}

	// A change that was already sent ends when its order is closed. If the agent has replied, tasks may have taken effect.
	if order, ok := state.Edit[model.Order](tx, change.Order); ok && !order.Done {
		if order.Answered {
			return true, agents.CloseOrder(tx, order, model.OutcomeAbandoned,
				"expired: "+text+", and it had begun this change; check the machine, then retry the change")
		}

		return true, agents.CloseOrder(tx, order, model.OutcomeExpired,
			"expired: "+text+"; retry the change once the machine is back")
	}

	// The change has no open order, so nothing can be running on the machine.
	edit, _ := agents.EditChange(tx, id)
	agents.EndPending(edit, model.OutcomeExpired, "expired: "+text+"; retry the change once the machine is back")
	if err := notify.ChangeEnded(tx, edit); err != nil {
		return false, err
	}

	return true, agents.PutChange(tx, edit)
}

// oldChanges is a unit of cleanup work for one host: changes to delete, or a new value for ChangeCounter.Oldest.
type oldChanges struct {
	hostID string
	ids    []string
	oldest int // the host's lowest change number afterwards; 0 leaves it unchanged
}

// DeleteOld deletes the processed changes that exceed the retention's age or count, and returns how many it deleted.
// For a host with nothing to delete, it reads only the oldest change. It returns an error only if the store fails or
// ctx ends.
func (cl *ChangeCleaner) DeleteOld(ctx context.Context) (deleted int, err error) {
	view, err := cl.store.View(ctx)
	if err != nil {
		return 0, err
	}

	cutoff := cl.now(view.Now()).Add(-cl.retention.Age)
	for _, orgID := range state.Keys[model.OrganizationRow](view, model.AllOrganizations) {
		batch := changeBatch{store: cl.store}
		err := view.Guard().Isolate("delete old changes", orgID, func() error {
			return cl.deleteOldOf(ctx, view, orgID, cutoff, &batch)
		})

		deleted += batch.deleted
		if err != nil {
			return deleted, err
		}
	}

	return deleted, nil
}

// deleteOldOf is DeleteOld for one organization.
func (cl *ChangeCleaner) deleteOldOf(
	ctx context.Context, view *state.View, orgID string, cutoff time.Time, batch *changeBatch,
) error {
	for _, hostID := range state.Keys[model.HostRow](view, model.HostsOfOrganization(orgID)) {
		if err := ctx.Err(); err != nil {
			return err
		}

		// A change that we delete may be the only evidence that an earlier failure was fixed, so record that first.
		work, failed := cl.deletable(view, hostID, cutoff)
		if err := cl.markResolved(ctx, hostID, failed); err != nil {
			return err
		}

		if err := batch.add(ctx, work); err != nil {
			return err
		}
	}

	return batch.flush(ctx)
}

// changeBatch combines the cleanup work of several hosts into commits of about deleteBatch rows.
type changeBatch struct {
	store   Store
	parts   []oldChanges // not committed yet
	rows    int          // rows that parts will write
	deleted int          // changes deleted by earlier commits
}

// add appends work to the batch, and commits whenever the batch is full.
func (b *changeBatch) add(ctx context.Context, parts []oldChanges) error {
	for _, part := range parts {
		if b.rows+len(part.ids) > deleteBatch {
			if err := b.flush(ctx); err != nil {
				return err
			}
		}

		b.parts = append(b.parts, part)
		b.rows += len(part.ids) + 1 // one more for the host's counter
	}

	return nil
}

// flush commits the pending work, if any.
func (b *changeBatch) flush(ctx context.Context) error {
	if len(b.parts) == 0 {
		return nil
	}

	n := 0
	err := b.store.Update(ctx, func(tx *state.Tx) (err error) {
		n, err = deleteOldChanges(tx, b.parts)
		return err
	})
	if err != nil {
		return fmt.Errorf("delete old changes: %w", err)
	}

	b.deleted += n
	b.parts = nil
	b.rows = 0
	return nil
}

// deleteOldChanges performs cleanup work, and returns the number of changes that it deleted.
func deleteOldChanges(tx *state.Tx, parts []oldChanges) (n int, err error) {
	for _, part := range parts {
		for _, id := range part.ids {
			if c, ok := state.Get[model.Change](tx, id); ok && c.Done {
				deleteChangeRow(tx, c)
				n++
			}
		}

		if counter, ok := state.Edit[model.ChangeCounter](tx, part.hostID); ok && part.oldest > counter.Oldest {
			counter.Oldest = part.oldest
			if err := state.Put(tx, counter); err != nil {
				return n, err
			}
		}
	}

	return n, nil
}

// markResolved records in each failed change which of its tasks later changes have fixed. It commits the changes one at
// a time, because each may be large.
func (cl *ChangeCleaner) markResolved(ctx context.Context, hostID string, failed map[string]bool) error {
	for id := range failed {
		if err := cl.store.Update(ctx, func(tx *state.Tx) error { return markResolved(tx, hostID, id) }); err != nil {
			return fmt.Errorf("mark the resolved tasks of change %s: %w", id, err)
		}
	}

	return nil
}

// deletable returns the cleanup work for a host, in parts that each fit a commit. If there are changes to delete, it
// also returns the ids of the host's changes with unresolved failures, which are never deleted.
func (cl *ChangeCleaner) deletable(
	r state.Reader, hostID string, cutoff time.Time,
) (parts []oldChanges, failed map[string]bool) {
	counter, ok := state.Get[model.ChangeCounter](r, hostID)
	if !ok {
		return nil, nil
	}

	due, oldest, failed := cl.scan(r, counter, cutoff)
	for ids := range slices.Chunk(due, deleteBatch) {
		parts = append(parts, oldChanges{hostID: hostID, ids: ids})
	}

	// The counter advances last, so that an interrupted cleanup finds the remaining changes again.
	if oldest > counter.Oldest {
		parts = append(parts, oldChanges{hostID: hostID, oldest: oldest})
	}

	if len(due) == 0 {
		return parts, nil
	}

	return parts, failed
}

// scan walks a host's changes from the oldest until it reaches one that the retention covers. It returns the ids of the
// changes to delete, and the lowest change number that may remain afterwards. failed holds the changes with unresolved
// failures, or is nil if the scan stopped before it needed them.
func (cl *ChangeCleaner) scan(
	r state.Reader, counter *model.ChangeCounter, cutoff time.Time,
) (due []string, oldest int, failed map[string]bool) {
	hostID := counter.HostID
	oldest = counter.Next
	remaining := 0 // processed changes from num on; counted together with failed
	num := counter.Oldest
	for ; counter.Next-num > minRetained; num++ {
		change, ok := state.Find[model.Change](r, model.ChangeNumbered(hostID, num))
		if !ok {
			continue
		}

		// The distance between the numbers is an upper bound of the count, so most hosts stop here without counting.
		if cl.isRetained(change, counter.Next-num, cutoff) {
			break
		}

		// An open change is never deleted, so the next scan has to start at it again.
		if !change.Done {
			oldest = min(oldest, num)
			continue
		}

		// Counting reads all of the host's changes, so do it only once, and only when it is needed.
		if failed == nil {
			failed = plan.FailedChangeIDs(r, hostID)
			remaining = len(state.Keys[model.Change](r, model.ChangesOf(hostID))) -
				len(state.Keys[model.Change](r, model.OpenChangesOf(hostID)))
		}

		if cl.isRetained(change, remaining, cutoff) {
			break
		}

		remaining--

		// The host's status is derived from unresolved failures, so their changes have to stay.
		if failed[change.ID] {
			oldest = min(oldest, num)
			continue
		}

		due = append(due, change.ID)
	}

	return due, min(oldest, num), failed
}

// isRetained reports whether the retention covers c, given that it is the oldest of count changes.
func (cl *ChangeCleaner) isRetained(c *model.Change, count int, cutoff time.Time) bool {
	return count <= minRetained || (count <= cl.retention.Max && !c.Created.Before(cutoff))
}
