package access

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// addEnrollments adds the environments that a transaction lets new machines join, and the hosts whose host lists can
// read those machines.
func (t *targets) addEnrollments(tx *state.Tx, orgID string) {
	envIDs := openedEnvironments(tx)
	for _, host := range gate.HostsWithNewMachines(tx) {
		envIDs = append(envIDs, host.EnvID())
	}

	for _, envID := range model.Union(envIDs) {
		affected := targetsOfNewMachine(tx, orgID, envID)
		maps.Copy(t.environments, affected.environments)
		maps.Copy(t.hosts, affected.hosts)
	}
}

// openedEnvironments returns the IDs of the environments that a transaction opens to machines which nobody has seen
// yet, by creating an enrollment token or by accepting a network automatically.
func openedEnvironments(tx *state.Tx) (ids []string) {
	for _, token := range state.Created[model.EnrollToken](tx) {
		if token.MachineID == "" {
			ids = append(ids, token.EnvID)
		}
	}

	for _, change := range state.Changed[model.DiscoveryRow](tx) {
		isNew := func(network netip.Prefix) bool {
			return change.Old == nil || !slices.Contains(change.Old.AutoAccept, network)
		}

		if change.New != nil && slices.ContainsFunc(change.New.AutoAccept, isNew) {
			ids = append(ids, change.New.EnvID)
		}
	}

	return ids
}

// checkUngatedEnrollment returns a Forbidden error if a transaction lets machines enroll around an approval gate that
// the actor does not administer. Those machines arrive later, when nobody is there to approve them, and a stored
// request could not return a token's secret.
func checkUngatedEnrollment(tx *state.Tx, orgID string, grants Grants) error {
	for _, envID := range model.Union(openedEnvironments(tx)) {
		if id := bypassedGate(tx, orgID, targetsOfNewMachine(tx, orgID, envID), grants); id != "" {
			return model.Errorf(model.Forbidden, "new machines would change %s without approval, so only its "+
				"administrators can let them enroll. Ask one, or provision the machines instead",
				environmentName(tx, grants, id))
		}
	}

	return nil
}

// targetsOfNewMachine returns an environment, and the hosts that would read a new machine there in their host lists.
func targetsOfNewMachine(tx *state.Tx, orgID, envID string) targets {
	readers := revision.ReadersOfEnvironment(tx.Before(), orgID, envID)
	affected := targets{environments: readers.Environments, hosts: map[Level]bool{}}
	affected.environments[envID] = true
	affected.addHosts(tx, slices.Collect(maps.Keys(readers.Hosts))...)
	return affected
}

// bypassedGate returns the ID of an affected environment whose approval gate the actor does not administer, or "".
func bypassedGate(tx *state.Tx, orgID string, affected targets, grants Grants) string {
	gates := delivery.GatesOf(tx, orgID)
	for _, id := range affected.environmentIDs() {
		if gates[id].ApprovalAbove != nil && !grants.At(id, "").Has(model.PermAdmin) {
			return id
		}
	}

	return ""
}

// enrollmentReason explains why the owner of a token or a discovery rule may no longer open an environment to new
// machines, or returns "".
func enrollmentReason(r state.Reader, owner model.Actor, orgID, envID string) string {
	grants := GrantsOf(r, owner, orgID)
	switch {
	case owner.IsNobody() || grants.Everywhere().Has(model.PermAdmin):
		return ""
	case !grants.Throughout(envID).Has(model.PermDeploy):
		return LacksReason(r, owner, orgID, model.PermDeploy)
	}

	// A gate or a host list may be newer than the token or the rule.
	dryRun := state.DryRun(state.Committed(r), "")
	affected := targetsOfNewMachine(dryRun, orgID, envID)
	if bypassedGate(dryRun, orgID, affected, grants) != "" {
		return "new machines would bypass an approval gate that " + owner.Name + " does not administer"
	}

	affected.removeAllowed(grants)
	if !affected.isEmpty() {
		return "new machines could enter the host lists of hosts to which " + owner.Name + " may not deploy"
	}

	return ""
}

func environmentName(r state.Reader, grants Grants, id string) string {
	if env, ok := state.Get[model.EnvironmentRow](r, id); ok && grants.At(id, "").Has(model.PermVisit) {
		return "environment " + env.Name
	}

	return "a hidden environment"
}
