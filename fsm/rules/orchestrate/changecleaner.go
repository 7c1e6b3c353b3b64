package orchestrate

import (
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

// alwaysKept is how many processed changes of a host are kept regardless of their age, since the host's state is derived from them.
const alwaysKept = 20

// Changes per commit.
const (
	expireBatch = 8
	deleteBatch = 128
)

// ChangeCleaner ends changes that wait too long for their hosts, and deletes old ones. It is for one term of leadership, and not safe for
// concurrent use.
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

// now returns the cluster time without the jumps of the leader's clock, so that setting a clock forward expires no changes.
func (u *ChangeCleaner) now(leader time.Time) time.Time {
	ours := u.clock()
	if !u.last.IsZero() {
		if ahead := leader.Sub(u.last) - ours.Sub(u.ours); ahead > jump {
			u.jumped += ahead
		}
	}
	u.last, u.ours = leader, ours
	return leader.Add(-u.jumped)
}

// Expire ends changes that waited too long for disconnected agents, and returns how many. Their tasks end with an error. Errors
// are those of the store.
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

// awaySince returns since when the agent of a change's host is disconnected, and whether both that and the change are older than before.
// A change counts as new when its organization is resumed.
func awaySince(r state.Reader, c *model.Change, before time.Time) (time.Time, bool) {
	if !c.Created.Before(before) || lookup.Suspended(r, c.OrgID) || !lookup.LimitStart(r, c.OrgID, c.Created).Before(before) {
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
			return true, agents.CloseOrder(tx, o, agents.ExpiredPrefix+text+", and it had begun this change; check the machine, then retry the change", true)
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

// DeleteOld deletes processed changes that are too old or too many, and returns how many. Errors are those of the store.
func (u *ChangeCleaner) DeleteOld(ctx context.Context) (dropped int, err error) {
	view, err := u.store.View(ctx)
	if err != nil {
		return 0, err
	}
	before := u.now(view.Now()).Add(-u.kept.Age)
	var due []string
	for _, org := range lookup.Organizations(view) {
		for _, env := range lookup.All[model.EnvironmentRow](view, org.ID) {
			for _, h := range lookup.Hosts(view, org.ID, env.ID) {
				if ctx.Err() != nil {
					return dropped, ctx.Err()
				}
				old, failed := u.deletable(view, h.ID, before)
				if err := u.markResolved(ctx, h.ID, old, failed); err != nil {
					return dropped, err
				}
				due = append(due, old...)
			}
		}
	}
	for batch := range slices.Chunk(due, deleteBatch) {
		n := 0
		err := u.store.Update(ctx, func(tx *state.Tx) error {
			n = 0
			for _, id := range batch {
				if c, ok := state.Get[model.Change](tx, id); ok && c.Done {
					deleteChangeRow(tx, c)
					n++
				}
			}
			return nil
		})
		dropped += n
		if err != nil {
			return dropped, err
		}
	}
	return dropped, nil
}

// markResolved marks failures that the changes to be deleted have resolved, with one commit per failed change, since they may be large.
func (u *ChangeCleaner) markResolved(ctx context.Context, hostID string, due []string, failed map[string]bool) error {
	if len(due) == 0 {
		return nil
	}
	for id := range failed {
		if err := u.store.Update(ctx, func(tx *state.Tx) error { return markResolved(tx, hostID, id) }); err != nil {
			return fmt.Errorf("mark the resolved tasks of change %s: %w", id, err)
		}
	}
	return nil
}

// deletable returns the processed changes of a host that can be deleted, and those with unresolved failures, which are kept.
func (u *ChangeCleaner) deletable(r state.Reader, hostID string, before time.Time) (due []string, failed map[string]bool) {
	if len(state.Keys[model.Change](r, model.ChangesOf(hostID))) <= alwaysKept {
		return nil, nil
	}
	done := slices.DeleteFunc(agents.ByNumber(state.List[model.Change](r, model.ChangesOf(hostID))), func(c *model.Change) bool { return !c.Done })
	failed = map[string]bool{}
	if i, ok := state.Get[model.InstanceRow](r, hostID); ok {
		for _, f := range plan.Failures(r, i) {
			failed[f.Change] = true
		}
	}
	for i, c := range done {
		left := len(done) - i // this change and the later ones
		if !failed[c.ID] && left > alwaysKept && (left > u.kept.Max || c.Created.Before(before)) {
			due = append(due, c.ID)
		}
	}
	return due, failed
}
