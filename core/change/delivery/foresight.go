package delivery

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// UpcomingSecrets returns the result of plan.ForeignSecrets for the view that a host will have after its deferred plans
// and its turns in all open rollouts. It writes nothing.
func UpcomingSecrets(tx *state.Tx, hostID string) (uses []plan.SecretUse, err error) {
	host, ok := state.Get[model.HostRow](tx, hostID)
	if !ok {
		return nil, nil
	}

	// A host joins roles only when its view moves, so looking at a later view isn't enough.
	err = tx.RunAndDiscard(func() error {
		if err := CatchUp(tx, hostID); err != nil {
			return err
		}

		track := revision.TrackOf(tx, host.EnvID())
		for _, u := range revision.ListUnreleased(tx, host.OrgID) {
			if !u.Open || !revision.AppliesTo(u, track) {
				continue
			}

			if _, err := takeTurn(tx, u, hostID, nil); err != nil {
				return err
			}
		}

		uses = plan.ForeignSecrets(revision.ViewOf(tx.Untracked(), hostID))
		return nil
	})
	return uses, err
}

// HostsInDryRun returns the sorted IDs of the hosts that a transaction affects: hosts with a planned change, hosts
// whose machine is about to be provisioned, and hosts that its deferred plans or the turns of its rollout will reach.
func HostsInDryRun(ctx context.Context, tx *state.Tx) ([]string, error) {
	ids := slices.AppendSeq(hostsOf(PlannedChanges(tx)), maps.Keys(NewMachines(tx)))
	for _, deferred := range state.Created[model.DeferredPlan](tx) {
		if !deferred.Delta.Unsent {
			ids = append(ids, affectedBy(tx.Untracked(), deferred)...)
		}
	}

	for _, u := range state.Created[model.UnreleasedRow](tx) {
		ro, _ := state.Get[model.RolloutRow](tx, u.Key())
		listed, err := ListedHosts(tx, ro)
		if err != nil {
			return nil, err
		}

		ids = append(ids, listed...)
	}

	return model.Union(ids), ctx.Err()
}

// ListedHosts returns the IDs of all hosts of a rollout, including the ones that have no row yet.
func ListedHosts(r state.Reader, ro *model.RolloutRow) (ids []string, err error) {
	for _, row := range state.List[model.RolloutHostRow](r, model.ObjectsOf(ro.Key())) {
		ids = append(ids, row.HostID)
	}

	if ro.Unlisted == 0 {
		return ids, nil
	}

	selected, err := state.DecodedContent[[]string](r, ro.OrgID, ro.Selected)
	if err != nil {
		return nil, fmt.Errorf("read the hosts of rollout %s: %w", ro.ID, err)
	}

	return model.Union(ids, *selected), nil
}

// PlanAhead plans, in a dry run, what a host will receive from the transaction's deferred plans and in its turn.
func PlanAhead(tx *state.Tx, hostID string) error {
	for _, u := range state.Created[model.UnreleasedRow](tx) {
		ro, _ := state.Get[model.RolloutRow](tx, u.Key())
		var retry []string
		if FailingIn(tx, ro, hostID) == model.FailingThis {
			retry = ChangesToRetry(tx, ro, hostID)
		}

		if _, err := takeTurn(tx, u, hostID, retry); err != nil {
			return err
		}
	}

	return CatchUp(tx, hostID)
}

// NewMachines returns, by host id, the machines whose provisioning the transaction starts or retries.
func NewMachines(tx *state.Tx) map[string]*model.MachineRow {
	out := map[string]*model.MachineRow{}
	for _, e := range state.Changed[model.MachineRow](tx) {
		if e.New == nil || !e.New.Provisioning {
			continue
		}

		if e.Old == nil || e.Old.ID != e.New.ID || (e.Old.State == model.MachineError && e.New.State != model.MachineError) {
			out[e.New.HostID] = e.New
		}
	}

	return out
}

// AssumeSent discards a host's unsent configuration change in a dry run. A later write then gets a change of its own,
// so its digest is the same before and after the earlier change is sent.
func AssumeSent(tx *state.Tx, hostID string) error {
	if err := CatchUp(tx, hostID); err != nil {
		return err
	}

	for _, change := range unsentConfiguration(tx, hostID) {
		state.Delete[model.Change](tx, change.ID)
	}

	return nil
}
