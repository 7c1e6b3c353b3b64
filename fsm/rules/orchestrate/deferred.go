package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// maxUndo is how many bytes of undo are stored in the row of a deferred plan. More are stored as a content.
const maxUndo = 8 << 10

// deferPlan stores a deferred plan for what the transaction has written so far. A Planner queues the changes later.
// Error: TooLarge, if the previous values do not fit a commit.
func deferPlan(tx *state.Tx, p model.DeferredPlan) error {
	counter, ok := state.Edit[model.DeferredCounter](tx, p.OrgID)
	if !ok {
		counter = &model.DeferredCounter{OrgID: p.OrgID}
	}

	counter.Last++
	var undo []byte
	if p.Kind != model.DeferredRole { // that compares no states
		// large, and no effective value depends on them
		undo = state.Undo(tx, (*model.Change)(nil).Table(), (*model.Order)(nil).Table())
	}

	if err := state.Put(tx, counter); err != nil {
		return err
	}

	p.Sequence, p.Created, p.Actor, p.Hosts = counter.Last, tx.Now(), tx.Actor(), affectedHosts(tx, &p)

	// As a list, the undo keeps the contents that the previous row of an application needs.
	p.Undo = undo
	if len(undo) > maxUndo || (undo != nil && len(state.Changed[model.ApplicationRow](tx)) > 0) {
		digest, err := state.PutList(tx, p.OrgID, undo)
		if err != nil {
			return err
		}

		p.Undo = nil
		p.Content = digest
	}

	return state.Put(tx, &p)
}

// CatchUp queues the changes of a host that deferred plans still owe it, so that no later write overtakes an earlier
// one on the same host. Call it before anything that queues a change or adds to what a host has.
func CatchUp(tx *state.Tx, hostID string) error { return catchUpTo(tx, hostID, ^uint64(0), nil) }

// catchUpTo is CatchUp for the deferred plans up to a sequence. scopes caches what is the same for all hosts; it may be
// nil.
func catchUpTo(tx *state.Tx, hostID string, last uint64, scopes map[string]*plan.Scope) error {
	h, ok := state.Get[model.HostRow](tx, hostID)
	if !ok || slices.Contains(runningRolePlan(tx).hosts, hostID) {
		return nil
	}

	for _, p := range document.UpcomingPlans(tx, h.OrgID, hostID) {
		if p.Sequence > last {
			break
		}

		scope := scopes[p.Key()]
		if scope == nil {
			after := state.Reader(tx.Before())
			if _, before := state.Get[model.DeferredPlan](after, p.Key()); !before {
				after = tx // this transaction created it
			}

			var err error
			if scope, err = plan.DeferredScope(tx.Before(), after, p); err != nil {
				return err
			}

			if scopes != nil {
				scopes[p.Key()] = scope
			}
		}

		if err := queueDeferred(tx, scope, hostID); err != nil {
			return err
		}
	}

	return nil
}

// queueDeferred queues the changes of a host from a deferred plan.
func queueDeferred(tx *state.Tx, scope *plan.Scope, hostID string) error {
	from := scope.Write
	if err := markPlanned(tx, hostID, from.Sequence); err != nil {
		return err
	}

	running := runningRolePlan(tx)
	defer func(outer rolePlan) { *running = outer }(*running)

	*running = rolePlan{from, append(slices.Clone(running.hosts), hostID)}
	if from.Kind == model.DeferredRole {
		return assignRoles(tx, hostID, roleCause{plan: from})
	}

	contexts := plan.ContextsByPosition(tx, hostID)
	return withGenerated(tx, contexts, func() error { return queueDrafts(tx, scope, hostID, contexts) })
}

// queueDrafts queues the changes of a host's contexts from a deferred plan that is not that of a role.
func queueDrafts(tx *state.Tx, scope *plan.Scope, hostID string, contexts []*model.ContextRow) error {
	// everything is installed once the agent enrolls
	if i, ok := state.Get[model.InstanceRow](tx, hostID); !ok || i.Provisioning {
		return nil
	}

	compare := false
	for _, ctx := range contexts {
		d := scope.Draft(tx, ctx)
		compare = compare || d.Compare
		if err := storeKept(tx, ctx, d.Kept); err != nil {
			return err
		}

		if _, err := queueFrom(tx, hostID, d, scope.Write); err != nil {
			return err
		}
	}

	if !compare {
		return nil
	}

	return agents.CompareApplied(tx, hostID)
}

// queueFrom queues a change as a part of a deferred plan and its rollout.
func queueFrom(tx *state.Tx, hostID string, d plan.Draft, from *model.DeferredPlan) (*model.Change, error) {
	c, err := queueNow(tx, hostID, d, from, from.Key())
	if model.CodeOf(err) == model.TooLarge { // the request has ended, so the change reports the error
		c, err = queueNow(tx, hostID, failedDraft(d, err), from, from.Key())
	}

	if ro, ok := state.Get[model.RolloutRow](tx, from.Rollout); ok && err == nil && c != nil {
		err = enlist(tx, ro, c)
	}

	return c, err
}

// rolePlan is the deferred plan that a transaction is carrying out. Roles and generated secrets use the usual functions
// for that, whose changes then belong to the plan.
type rolePlan struct {
	plan  *model.DeferredPlan // nil if there is none
	hosts []string            // those in the middle of it, which must not get later plans yet
}

func runningRolePlan(tx *state.Tx) *rolePlan {
	type key struct{}
	return state.Cached(tx, key{}, func() *rolePlan { return new(rolePlan) })
}

// failedDraft returns a draft whose only task fails with the reason why the change could not be planned.
func failedDraft(d plan.Draft, err error) plan.Draft {
	t := model.Task{
		Description: d.Description,
		Status:      model.TaskPending,
		Verb:        plan.VerbApply,
		Fail:        agents.Truncate(err.Error(), agents.MaxError),
	}

	t.Collection = d.Tasks[0].Collection
	t.Resource = d.Tasks[0].Resource
	t.Origin = d.Tasks[0].Origin
	t.Secret = len(d.Secrets) > 0
	return plan.Draft{Description: d.Description, Tasks: []model.Task{t}, Secrets: d.Secrets}
}

// markPlanned records that a host has its changes of the deferred plans up to a sequence.
func markPlanned(tx *state.Tx, hostID string, sequence uint64) error {
	c, ok := state.Edit[model.ChangeCounter](tx, hostID)
	if !ok {
		c = &model.ChangeCounter{HostID: hostID}
	}

	if c.Planned >= sequence {
		return nil
	}

	c.Planned = sequence
	return state.Put(tx, c)
}
