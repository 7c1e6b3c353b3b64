package orchestrate

import (
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// GatesOf returns the gates of an organization's gated environments, by environment id.
func GatesOf(r state.Reader, orgID string) map[string]model.Gates {
	all := map[string]model.Gates{}
	for _, e := range state.List[model.EnvironmentRow](r, model.GatedIn(orgID)) {
		all[e.ID] = e.Gates
	}

	return all
}

// mergeGates returns the gates in a patch, or old if the patch has none. Gates are replaced as a whole, not merged
// field by field. It can fail with an Invalid error.
func mergeGates(old model.Gates, patch []byte) (model.Gates, error) {
	if !model.Sends(patch, "gates") {
		return old, nil
	}

	doc, err := model.Decode[struct {
		Gates model.Gates `json:"gates"`
	}](patch)
	if err != nil {
		return old, err
	}

	return doc.Gates, doc.Gates.Validate()
}

// AffectedHosts returns the ids of the hosts whose desired state the given deferred plans (large writes whose changes
// are queued later) change. It considers only hosts in the environments that have gates, such as approvals or
// maintenance windows, in envs. Its reads are untracked, so they cause no transaction conflicts.
func AffectedHosts(tx *state.Tx, plans []*model.DeferredPlan, envs map[string]model.Gates) (ids []string, err error) {
	r := tx.Untracked()
	for _, deferred := range plans {
		scope, err := plan.DeferredScope(tx.Before(), r, deferred)
		if err != nil {
			return nil, err
		}

		var hosts []string
		for _, c := range scope.Contexts() {
			hosts = append(hosts, c.HostID)
		}

		// A write to a role also affects the hosts that join or leave it. The ignored error says that two roles conflict on
		// some host. The list is complete anyway, and the conflict is recorded on that host when the plan runs.
		if deferred.Kind == model.DeferredRole {
			outdated, _ := outdatedHosts(r, deferred)
			hosts = append(hosts, outdated...)
		}

		// Concerns is false for a host without a provisioned machine. Passing true makes it also ignore settings whose
		// effective value on the host stays the same.
		for _, id := range union(hosts) {
			if h, ok := state.Get[model.HostRow](r, id); ok && !envs[h.EnvID()].IsZero() && scope.Concerns(id, true) {
				ids = append(ids, id)
			}
		}
	}

	return ids, nil
}

// MarkPaced sets ro.Paced if a maintenance window or a limit on concurrent hosts may delay one of the given hosts, or a
// host that the plans reach. Call it before SetWaves.
func MarkPaced(tx *state.Tx, ro *model.RolloutRow, hostIDs []string, plans []*model.DeferredPlan) error {
	envs := map[string]model.Gates{}
	for id, g := range GatesOf(tx, ro.OrgID) {
		if g.MaxHosts != "" || (g.Paces() && !ro.Clearance.AnyTime) {
			envs[id] = g
		}
	}

	if len(envs) == 0 {
		return nil
	}

	later, err := AffectedHosts(tx, plans, envs)
	r := tx.Untracked()
	ro.Paced = len(later) > 0 || slices.ContainsFunc(hostIDs, func(id string) bool {
		h, ok := state.Get[model.HostRow](r, id)
		return ok && envs[h.EnvID()].Paces()
	})

	return err
}

func hostsOf(changes []*model.Change) (ids []string) {
	for _, c := range changes {
		ids = append(ids, c.HostID)
	}

	return ids
}
