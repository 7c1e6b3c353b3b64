package orchestrate

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// ChangeRetention limits how long changes wait for their hosts, and how many processed changes are kept.
type ChangeRetention struct {
	Expiry time.Duration // how long a change waits for a disconnected agent
	Age    time.Duration // older processed changes are deleted
	Max    int           // processed changes per host; the oldest are deleted
}

// alwaysKept is how many processed changes of a host are kept regardless of their age, since the host's state is
// derived from them.
const alwaysKept = 20

// Changes per commit.
const (
	expireBatch = 8
	deleteBatch = 128
)

// ChangeCleaner ends changes that wait too long for their hosts, and deletes old ones. It is for one term of
// leadership, and not safe for concurrent use.
type ChangeCleaner struct {
	store Store
	kept  ChangeRetention
	clock func() time.Time // monotonic
	// The cluster time and the local time of the last call of now, and the sum of all jumps of the cluster time.
	last, ours time.Time
	jumped     time.Duration
}

// NewChangeCleaner returns a ChangeCleaner. clock returns times with a monotonic reading; nil means time.Now.
func NewChangeCleaner(s Store, kept ChangeRetention, clock func() time.Time) *ChangeCleaner {
	if clock == nil {
		clock = time.Now
	}

	return &ChangeCleaner{store: s, kept: kept, clock: clock}
}

// jump is how far cluster time may run ahead of the local clock before it counts as a clock that was set.
const jump = time.Minute

// now returns the cluster time without the jumps of the leader's clock, so that setting a clock forward expires no
// changes.
func (u *ChangeCleaner) now(leader time.Time) time.Time {
	ours := u.clock()
	if !u.last.IsZero() {
		if ahead := leader.Sub(u.last) - ours.Sub(u.ours); ahead > jump {
			u.jumped += ahead
		}
	}

	u.last = leader
	u.ours = ours
	return leader.Add(-u.jumped)
}

// Expire ends changes that waited too long for disconnected agents, and returns how many. Their tasks end with an
// error. Errors are those of the store.
func (u *ChangeCleaner) Expire(ctx context.Context) (expired int, err error) {
	view, err := u.store.View(ctx)
	if err != nil {
		return 0, err
	}

	before := u.now(view.Now()).Add(-u.kept.Expiry)
	var due []string
	for _, c := range state.List[model.Change](view, model.OpenChanges) {
		if _, away := awaySince(view, c, before); away {
			due = append(due, c.ID)
		}
	}

	for batch := range slices.Chunk(due, expireBatch) {
		n := 0
		err := u.store.Update(ctx, func(tx *state.Tx) error {
			n = 0
			for _, id := range batch {
				done, err := expireChange(tx, id, before)
				if err != nil {
					return fmt.Errorf("expire change %s: %w", id, err)
				}

				if done {
					n++
				}
			}

			return nil
		})

		expired += n
		if err != nil {
			return expired, err
		}
	}

	return expired, nil
}

// awaySince returns since when the agent of a change's host is disconnected, and whether both that and the change are
// older than before. A change counts as new when its organization is resumed.
func awaySince(r state.Reader, c *model.Change, before time.Time) (time.Time, bool) {
	if !c.Created.Before(before) || lookup.Suspended(r, c.OrgID) ||
		!lookup.LimitStart(r, c.OrgID, c.Created).Before(before) {
		return time.Time{}, false
	}

	a, ok := state.Find[model.Agent](r, model.AgentOfHost(c.HostID))
	if !ok {
		return time.Time{}, false
	}

	p, ok := state.Get[model.Presence](r, a.ID)
	return presenceSince(p, ok), ok && !p.Up && p.Since.Before(before)
}

func presenceSince(p *model.Presence, ok bool) time.Time {
	if !ok {
		return time.Time{}
	}

	return p.Since
}

// expireChange ends a change that waited too long. If its agent carries it out later, the results are still recorded.
func expireChange(tx *state.Tx, id string, before time.Time) (bool, error) {
	c, ok := state.Get[model.Change](tx, id)
	if !ok || c.Done {
		return false, nil
	}

	since, away := awaySince(tx, c, before)
	if !away {
		return false, nil
	}

	text := "the agent of the host is disconnected since " + since.UTC().Format(time.RFC3339)
	line := fmt.Sprintf("change %d (%s) expired: %s", c.OrderNum, c.Description, text)
	if err := notify.Host(tx, model.NotificationLogOf, "", c.HostID, line); err != nil {
		return false, err
	}

	if o, ok := state.Edit[model.Order](tx, c.Order); ok && !o.Done {
		if o.Answered {
			return true, agents.CloseOrder(tx, o,
				agents.ExpiredPrefix+text+", and it had begun this change; check the machine, then retry the change", true)
		}

		return true, agents.CloseOrder(tx, o, agents.ExpiredPrefix+text+"; retry the change once the machine is back", false)
	}

	edit, _ := agents.EditChange(tx, id)
	agents.EndPending(edit, agents.ExpiredPrefix+text+"; retry the change once the machine is back", false)
	if err := notify.ChangeEnded(tx, edit); err != nil {
		return false, err
	}

	return true, agents.PutChange(tx, edit)
}

// oldChanges are changes of a host that can be deleted.
type oldChanges struct {
	hostID string
	ids    []string
	oldest int // the lowest number that the host has afterwards
}

// DeleteOld deletes processed changes that are too old or too many, and returns how many. Of a host with none, it reads
// only the oldest change. Errors are those of the store.
func (u *ChangeCleaner) DeleteOld(ctx context.Context) (dropped int, err error) {
	view, err := u.store.View(ctx)
	if err != nil {
		return 0, err
	}

	before := u.now(view.Now()).Add(-u.kept.Age)
	var batch []oldChanges
	rows := 0
	flush := func() error {
		n, err := u.deleteChanges(ctx, batch)
		dropped = dropped + n
		batch = nil
		rows = 0
		return err
	}

	for _, orgID := range state.Keys[model.OrganizationRow](view, model.AllOrganizations) {
		for _, hostID := range state.Keys[model.HostRow](view, model.HostsOfOrganization(orgID)) {
			parts, failed := u.deletable(view, hostID, before)
			if err := cmp.Or(ctx.Err(), u.markResolved(ctx, hostID, failed)); err != nil {
				return dropped, err
			}

			for _, part := range parts {
				if rows+len(part.ids) > deleteBatch {
					if err := flush(); err != nil {
						return dropped, err
					}
				}

				batch = append(batch, part)
				rows = rows + len(part.ids) + 1
			}
		}
	}

	err = flush()
	return dropped, err
}

// deleteChanges makes one commit, and returns the number of changes that it has deleted.
func (u *ChangeCleaner) deleteChanges(ctx context.Context, batch []oldChanges) (n int, err error) {
	if len(batch) == 0 {
		return 0, nil
	}

	err = u.store.Update(ctx, func(tx *state.Tx) error {
		n = 0
		for _, part := range batch {
			for _, id := range part.ids {
				if c, ok := state.Get[model.Change](tx, id); ok && c.Done {
					deleteChangeRow(tx, c)
					n++
				}
			}

			if counter, ok := state.Edit[model.ChangeCounter](tx, part.hostID); ok && part.oldest > counter.Oldest {
				counter.Oldest = part.oldest
				if err := state.Put(tx, counter); err != nil {
					return err
				}
			}
		}

		return nil
	})
	if err != nil {
		return 0, fmt.Errorf("delete old changes: %w", err)
	}

	return n, nil
}

// markResolved marks failures that the changes to be deleted have resolved, with one commit per failed change, since
// they may be large.
func (u *ChangeCleaner) markResolved(ctx context.Context, hostID string, failed map[string]bool) error {
	for id := range failed {
		if err := u.store.Update(ctx, func(tx *state.Tx) error { return markResolved(tx, hostID, id) }); err != nil {
			return fmt.Errorf("mark the resolved tasks of change %s: %w", id, err)
		}
	}

	return nil
}

// deletable returns the processed changes of a host that can be deleted, in parts that fit a commit. If there are some,
// it also returns those with unresolved failures, which are kept.
func (u *ChangeCleaner) deletable(
	r state.Reader, hostID string, before time.Time,
) (parts []oldChanges, failed map[string]bool) {
	counter, ok := state.Get[model.ChangeCounter](r, hostID)
	if !ok {
		return nil, nil
	}

	var due []string

	// left counts the processed changes from num on, once failed is set
	num := counter.Oldest
	oldest := counter.Next
	left := 0
	for ; counter.Next-num > alwaysKept; num++ {
		c, ok := state.Find[model.Change](r, model.ChangeNumbered(hostID, num))
		if !ok {
			continue
		}

		if counter.Next-num <= u.kept.Max && !c.Created.Before(before) {
			break
		}

		if !c.Done {
			oldest = min(oldest, num)
			continue
		}

		if failed == nil {
			failed = unresolvedChanges(r, hostID)
			left = len(state.Keys[model.Change](r, model.ChangesOf(hostID))) -
				len(state.Keys[model.Change](r, model.OpenChangesOf(hostID)))
		}

		if left <= alwaysKept || (left <= u.kept.Max && !c.Created.Before(before)) {
			break
		}

		left--
		if failed[c.ID] {
			oldest = min(oldest, num)
		} else {
			due = append(due, c.ID)
		}
	}

	for ids := range slices.Chunk(due, deleteBatch) {
		parts = append(parts, oldChanges{hostID: hostID, ids: ids})
	}

	oldest = min(oldest, num)
	if len(due) == 0 {
		failed = nil
	}

	if oldest > counter.Oldest {
		parts = append(parts, oldChanges{hostID: hostID, oldest: oldest})
	}

	return parts, failed
}

// unresolvedChanges returns the ids of a host's changes with unresolved failures.
func unresolvedChanges(r state.Reader, hostID string) map[string]bool {
	ids := map[string]bool{}
	if i, ok := state.Get[model.InstanceRow](r, hostID); ok {
		for _, f := range plan.Failures(r, i) {
			ids[f.Change] = true
		}
	}

	return ids
}
