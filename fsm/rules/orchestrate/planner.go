package orchestrate

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

// How many hosts get their changes in one commit. Larger commits cost less in total, but delay other writes longer.
const (
	firstBatch = 8
	mostBatch  = 40 // a batch grows to this while its commit stays below half of wantBytes
	wantBytes  = 192 << 10
	longBatch  = time.Second // after which a batch takes no further host, since other organizations wait for it
)

// Store is the leader's store.
type Store interface {
	View(ctx context.Context) (*state.View, error)
	Update(ctx context.Context, fn func(tx *state.Tx) error) error
}

// Planner queues the changes of deferred plans in batches. Its progress is in rows, so the next leader continues it. It
// is not safe for concurrent use.
type Planner struct {
	store Store
	plans sync.Map           // *batches by key of the deferred plan
	slow  *limits.Background // nil outside of Work
}

// batches is the progress of a deferred plan.
type batches struct {
	hosts []string // ids, sorted
	next  int
	size  int // hosts in the next batch
	most  int // limit of size, lowered when a commit is too large
}

// NewPlanner returns a Planner for one term of leadership.
func NewPlanner(s Store) *Planner { return &Planner{store: s} }

// HasDeferredPlans reports whether a Planner has anything to do. Use it with a watched view.
func HasDeferredPlans(r state.Reader) bool {
	return len(state.Keys[model.DeferredPlan](r, model.AllDeferredPlans)) > 0
}

// Step carries out one batch of the first deferred plan of each organization, and reports whether more is left. Errors
// are those of the store.
func (e *Planner) Step(ctx context.Context) (hosts int, more bool, err error) {
	view, err := e.store.View(ctx)
	if err != nil {
		return 0, false, err
	}

	had := map[string]bool{}
	for _, key := range state.Keys[model.DeferredPlan](view, model.AllDeferredPlans) {
		p, ok := state.Get[model.DeferredPlan](view, key)
		if !ok || had[p.OrgID] {
			continue
		}

		had[p.OrgID] = true
		var n int
		err := e.slow.Do(p.OrgID, func() (err error) {
			n, err = e.batch(ctx, view, p)
			return err
		})
		if errors.Is(err, limits.ErrPending) {
			continue
		}

		hosts += n
		if err != nil {
			return hosts, true, fmt.Errorf("carry out deferred plan %s: %w", key, err)
		}
	}

	return hosts, len(had) > 0, nil
}

// batch queues the changes of some hosts, and deletes the deferred plan after the last.
func (e *Planner) batch(ctx context.Context, view *state.View, p *model.DeferredPlan) (int, error) {
	known, _ := e.plans.Load(p.Key())
	w, _ := known.(*batches)
	if w == nil {
		scope, err := plan.DeferredScope(view, view, p)
		if err != nil {
			return 0, err
		}

		w = &batches{size: firstBatch, most: mostBatch}
		for _, c := range scope.Contexts() {
			w.hosts = append(w.hosts, c.HostID)
		}

		w.hosts = slices.Compact(w.hosts)
		if p.Kind == model.DeferredRole {
			w.hosts, _ = outdatedHosts(view, p) // a conflict becomes the problem of its host
		}

		if m, ok := state.Get[model.DeferredProgress](view, p.Key()); ok {
			w.next, _ = slices.BinarySearch(w.hosts, m.After+"\x00")
		}

		e.plans.Store(p.Key(), w)
	}

	n := min(w.size, len(w.hosts)-w.next)
	size := 0
	done := 0
	err := e.store.Update(ctx, func(tx *state.Tx) (err error) {
		tx.SetActor("")
		done, err = planBatch(tx, p, w.hosts[w.next:w.next+n], w.next+n == len(w.hosts))
		size = tx.Size()
		return err
	})

	switch {
	case model.CodeOf(err) == model.TooLarge && n > 1:
		w.size = n / 2
		w.most = w.size
		return 0, nil
	case err != nil:
		return 0, err
	}

	if done < n { // they take long to plan
		w.size = done
		n = done
	}

	w.next += n
	if w.next == len(w.hosts) {
		e.plans.Delete(p.Key())
	}

	if n == w.size && size < wantBytes/2 {
		w.size = min(w.size*2, w.most)
	} else if size > wantBytes && w.size > 1 {
		w.size = w.size * 3 / 4
	}

	return n, nil
}

// planBatch queues the changes of hosts from a deferred plan and from those before it. It returns for how many.
func planBatch(tx *state.Tx, p *model.DeferredPlan, hosts []string, last bool) (done int, err error) {
	if _, ok := state.Get[model.DeferredPlan](tx, p.Key()); !ok {
		return len(hosts), nil // the organization was deleted
	}

	progress, ok := state.Edit[model.DeferredProgress](tx, p.Key())
	if !ok {
		progress = &model.DeferredProgress{Plan: p.Key()}
	}

	scopes := map[string]*plan.Scope{}
	start := time.Now()
	for _, id := range hosts {
		if done > 0 && time.Since(start) > longBatch {
			last = false
			break
		}

		done++
		if _, ok := state.Get[model.InstanceRow](tx.Before(), id); ok {
			progress.Given++
		}

		if err := catchUpTo(tx, id, p.Sequence, scopes); err != nil {
			return 0, err
		}

		progress.Done = progress.Done + 1
		progress.After = id
	}

	if !last {
		return done, state.Put(tx, progress)
	}

	state.Delete[model.DeferredProgress](tx, p.Key())
	state.Delete[model.DeferredPlan](tx, p.Key())
	line := fmt.Sprintf("plan: %s, asked by %s, is carried out for %d hosts",
		document.DescribeDeferred(tx.Untracked(), p).Description, p.Actor, progress.Done)
	if role, ok := state.Get[model.RoleRow](tx, p.Owner.ID); ok && role.Deleting &&
		len(state.Keys[model.MembershipRow](tx, model.MembersOf(role.ID))) == 0 {
		deleteRow(tx, role)
	}

	for _, id := range p.Unused {
		if err := DeleteApplication(tx, p.OrgID, id); err != nil && model.CodeOf(err) != model.NotFound {
			line += "; an application was not pruned: " + err.Error()
		}
	}

	return done, notify.Log(tx, model.OtherLogOf(p.OrgID), "", "", line)
}

// Work carries out deferred plans until ctx ends or the store fails. wait returns when there may be some. Pauses
// between batches let requests through. A batch with slow templates delays only its own organization.
func (e *Planner) Work(ctx context.Context, wait func(ctx context.Context) error) error {
	e.slow = &limits.Background{}
	defer e.slow.Wait()
	return workLoop(ctx, func(ctx context.Context) (bool, error) {
		_, more, err := e.Step(ctx)
		return more, err
	}, wait)
}
