package orchestrate

import (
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
	err = runAndDiscard(tx, func() error {
		if err := CatchUp(tx, hostID); err != nil {
			return err
		}

		track := revision.TrackOf(tx, host.EnvID())
		for _, u := range revision.ListUnreleased(tx, host.OrgID) {
			if !u.Open || !revision.AppliesTo(u, track) {
				continue
			}

			if _, err := takeTurn(tx, u, hostID, false); err != nil {
				return err
			}
		}

		uses = plan.ForeignSecrets(revision.ViewOf(tx.Untracked(), hostID))
		return nil
	})
	return uses, err
}

// addNewSecrets adds the secrets that a host of a dry run would gain to its plan. name is ENVIRONMENT/HOST.
func addNewSecrets(out *model.Plan, name string, host *plan.HostPlan) {
	after := plan.ForeignSecrets(host.After)
	var before []plan.SecretUse
	if len(after) > 0 && !host.NewMachine {
		before = plan.ForeignSecrets(host.Before)
	}

	for _, secret := range plan.NewSecrets(before, after) {
		entry := model.PlanSecret{Name: plan.SecretName(host.After, secret)}
		i := slices.IndexFunc(out.NewSecrets, func(other model.PlanSecret) bool { return other.Name == entry.Name })
		if i < 0 {
			i = len(out.NewSecrets)
			out.NewSecrets = append(out.NewSecrets, entry)
		}

		out.NewSecrets[i].Hosts = append(out.NewSecrets[i].Hosts, name)
	}
}
