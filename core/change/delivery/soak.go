package delivery

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// DefaultSoaks returns the value of Soaks for a rollout that delivers a revision or repairs hosts. Reverts and
// emergencies have none, because they end an outage.
func DefaultSoaks(r state.Reader, ro *model.RolloutRow) map[string]string {
	org, ok := state.Get[model.OrganizationRow](r, ro.OrgID)
	if !ok || ro.Reverts || ro.Clearance.Emergency {
		return nil
	}

	soaks := map[string]string{}
	for _, env := range lookup.All[model.EnvironmentRow](r, ro.OrgID) {
		if soak := cmp.Or(env.Waves.Soak, org.Waves.Soak); soak != "" {
			soaks[env.ID] = soak
		}
	}

	return soaks
}

// paceForSoaks sets the default soaks of a revision's rollout, and sets ro.Paced if one of its hosts has to soak.
func paceForSoaks(tx *state.Tx, ro *model.RolloutRow, hostIDs []string, joinsOthers bool) {
	// Like the other defaults, a soak doesn't delay a manual edit of one host. But Staging often has only one host, and
	// a promotion relies on its soak.
	isApplyOrPromotion := len(state.Notes[model.RevisionSource](tx)) > 0
	if len(hostIDs) < 2 && !isApplyOrPromotion && !joinsOthers {
		return
	}

	ro.Soaks = DefaultSoaks(tx.Untracked(), ro)
	hasSoak := func(id string) bool {
		host, ok := state.Get[model.HostRow](tx.Untracked(), id)
		return ok && ro.Soaks[host.EnvID()] != ""
	}

	ro.Paced = ro.Paced || (len(ro.Soaks) > 0 && slices.ContainsFunc(hostIDs, hasSoak))
}
