package delivery

import (
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// GatesOf returns the gates of an organization's gated environments, by environment id.
func GatesOf(r state.Reader, orgID string) map[string]model.Gates {
	all := map[string]model.Gates{}
	for _, e := range state.List[model.EnvironmentRow](r, model.GatedIn(orgID)) {
		all[e.ID] = e.Gates
	}

	return all
}

// AffectedHosts returns the IDs of the hosts with a machine whose desired state the given deferred plans change. Its
// reads are untracked, so they cause no transaction conflicts.
func AffectedHosts(tx *state.Tx, plans []*model.DeferredPlan) (ids []string) {
	for _, deferred := range plans {
		ids = append(ids, affectedBy(tx.Untracked(), deferred)...)
	}

	return model.Union(ids)
}

// emergency is the note that DeclareEmergency leaves.
type emergency struct{}

// DeclareEmergency marks the transaction as an emergency, so that its revision waits for no maintenance window and may
// not join an open rollout. Call it before BeginRollout. The caller must check the permission before the commit.
func DeclareEmergency(tx *state.Tx) { tx.Note(emergency{}) }

func isEmergency(tx *state.Tx) bool { return len(state.Notes[emergency](tx)) > 0 }

// pacingGates returns the gates that can delay the hosts of a rollout, by environment ID.
func pacingGates(r state.Reader, ro *model.RolloutRow) map[string]model.Gates {
	gates := GatesOf(r, ro.OrgID)
	maps.DeleteFunc(gates, func(_ string, g model.Gates) bool {
		return g.MaxHosts == "" && (!g.Paces() || ro.Clearance.AnyTime)
	})
	return gates
}

// MarkPaced sets ro.Paced if a maintenance window or a limit on concurrent hosts may delay one of the given hosts. Call
// it before SetWaves.
func MarkPaced(tx *state.Tx, ro *model.RolloutRow, hostIDs []string) {
	gates := pacingGates(tx, ro)
	r := tx.Untracked()
	ro.Paced = len(gates) > 0 && slices.ContainsFunc(hostIDs, func(id string) bool {
		h, ok := state.Get[model.HostRow](r, id)
		return ok && gates[h.EnvID()].Paces()
	})
}

// closedWindows returns the sorted IDs of the environments within a revision's reach whose maintenance window is
// closed.
func closedWindows(tx *state.Tx, ro *model.RolloutRow, reach revision.Reach) (ids []string) {
	if ro.Clearance.Emergency || ro.Clearance.AnyTime {
		return nil
	}

	r := tx.Untracked()
	reached := maps.Clone(reach.Environments)
	for id := range reach.Hosts {
		if h, ok := state.Get[model.HostRow](r, id); ok && HasMachine(r, id) {
			reached[h.EnvID()] = true
		}
	}

	for id := range reached {
		if IsWindowClosed(r, id) {
			ids = append(ids, id)
		}
	}

	return model.Union(ids)
}

// IsWindowClosed reports whether an environment has maintenance windows, none of which is open now.
func IsWindowClosed(r state.Reader, envID string) bool {
	env, ok := state.Get[model.EnvironmentRow](r, envID)
	return ok && env.Gates.Opens(r.Now()).After(r.Now())
}

func hostsOf(changes []*model.Change) []string {
	return slicesx.Map(changes, func(c *model.Change) string { return c.HostID })
}
