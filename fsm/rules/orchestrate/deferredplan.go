package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// maxUndo is the size in bytes up to which an undo record is stored inside its deferred plan's row. A larger record is
// stored separately, by digest.
const maxUndo = 8 << 10

// deferPlan stores a deferred plan, which stands for a write that affects too many hosts to plan in one commit. The
// leader's Planner queues the resulting changes later, in the order of the plans' sequence numbers.
//
// The plan includes an undo record of what the transaction has written so far, from which the Planner reconstructs the
// earlier state. deferPlan returns a TooLarge error if that record does not fit a commit.
func deferPlan(tx *state.Tx, deferred model.DeferredPlan) error {
	counter, ok := state.Edit[model.DeferredCounter](tx, deferred.OrgID)
	if !ok {
		counter = &model.DeferredCounter{OrgID: deferred.OrgID}
	}

	counter.Last++

	// A role's plan needs no undo record, because it does not compare two states.
	var undo []byte
	if deferred.Kind != model.DeferredRole {
		// Omit changes and orders: they are large, and no setting's value depends on them.
		undo = state.Undo(tx, (*model.Change)(nil).Table(), (*model.Order)(nil).Table())
	}

	if err := state.Put(tx, counter); err != nil {
		return err
	}

	deferred.Hosts = affectedHosts(tx, &deferred)
	deferred.Sequence = counter.Last
	deferred.Created = tx.Now()
	deferred.Actor = tx.Actor()

	// A large record is stored outside the row. So is the record of an application, whose previous row refers to file
	// content by digest: PutList keeps that content from being garbage collected.
	deferred.Undo = undo
	if len(undo) > maxUndo || (undo != nil && len(state.Changed[model.ApplicationRow](tx)) > 0) {
		digest, err := state.PutList(tx, deferred.OrgID, undo)
		if err != nil {
			return err
		}

		deferred.Undo = nil
		deferred.Content = digest
	}

	return state.Put(tx, &deferred)
}

// allPlans is a sequence number above those assigned to deferred plans.
const allPlans = ^uint64(0)

// CatchUp queues the changes that a host has yet to receive from deferred plans, so that a later write never overtakes
// an earlier one on the same host. Call it before you queue a change or add anything to a host.
func CatchUp(tx *state.Tx, hostID string) error { return catchUpTo(tx, hostID, allPlans, nil) }

// catchUpTo queues the changes that a host has yet to receive from deferred plans (large writes that are planned in the
// background), up to the plan with the sequence number last. scopes caches each plan's comparison of states across
// hosts, and may be nil.
func catchUpTo(tx *state.Tx, hostID string, last uint64, scopes map[string]*plan.Scope) error {
	// Running a plan calls CatchUp again. The host must finish that plan before it starts a later one.
	h, ok := state.Get[model.HostRow](tx, hostID)
	if !ok || slices.Contains(runningPlanOf(tx).hosts, hostID) {
		return nil
	}

	for _, p := range document.UpcomingPlans(tx, h.OrgID, hostID) {
		if p.Sequence > last {
			break
		}

		scope, err := cachedScope(tx, p, scopes)
		if err != nil {
			return err
		}

		if err := queueDeferred(tx, scope, hostID); err != nil {
			return err
		}
	}

	return nil
}

// cachedScope returns the scope of a deferred plan, which compares the states before and after the plan's write. scopes
// may be nil.
func cachedScope(tx *state.Tx, p *model.DeferredPlan, scopes map[string]*plan.Scope) (*plan.Scope, error) {
	if scope := scopes[p.Key()]; scope != nil {
		return scope, nil
	}

	after := state.Reader(tx.Before())
	if _, committed := state.Get[model.DeferredPlan](after, p.Key()); !committed {
		after = tx // this transaction created the plan
	}

	scope, err := plan.DeferredScope(tx.Before(), after, p)
	if err != nil {
		return nil, err
	}

	if scopes != nil {
		scopes[p.Key()] = scope
	}

	return scope, nil
}

// queueDeferred queues the changes of a host from a deferred plan.
func queueDeferred(tx *state.Tx, scope *plan.Scope, hostID string) error {
	from := scope.Write
	if err := markPlanned(tx, hostID, from.Sequence); err != nil {
		return err
	}

	running := runningPlanOf(tx)
	defer func(outer runningPlan) { *running = outer }(*running)

	*running = runningPlan{from, append(slices.Clone(running.hosts), hostID)}
	if from.Kind == model.DeferredRole {
		return assignRoles(tx, hostID, roleCause{plan: from})
	}

	contexts := plan.ContextsByPosition(tx, hostID)
	return withGenerated(tx, contexts, func() error { return queueDrafts(tx, scope, hostID, contexts) })
}

// queueDrafts queues a change for each of a host's contexts that a deferred plan affects. It handles all kinds of plans
// except role changes.
func queueDrafts(tx *state.Tx, scope *plan.Scope, hostID string, contexts []*model.ContextRow) error {
	// A host without an agent needs no changes: its whole desired state is installed when the agent enrolls.
	if i, ok := state.Get[model.InstanceRow](tx, hostID); !ok || i.Provisioning {
		return nil
	}

	compare := false
	for _, ctx := range contexts {
		d := scope.Draft(tx, ctx)
		compare = compare || d.Compare
		if err := storeRetainedInputs(tx, ctx, d.Carryover); err != nil {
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

// queueFrom queues a change that belongs to a deferred plan, and adds it to the plan's rollout if there is one.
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

// runningPlan tracks the deferred plan that a transaction is running. Role changes and generated secrets are applied
// with the ordinary functions, such as InstallApplication, and this lets QueueChange attribute their changes to the
// plan.
type runningPlan struct {
	plan  *model.DeferredPlan // nil if no plan is running
	hosts []string            // hosts in the middle of a plan, which must not start later plans yet
}

func runningPlanOf(tx *state.Tx) *runningPlan {
	type key struct{}
	return state.Cached(tx, key{}, func() *runningPlan { return new(runningPlan) })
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

// markPlanned records that a host has received its changes from all deferred plans up to a sequence number.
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
