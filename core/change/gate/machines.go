package gate

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A machine that enrolls receives its host's secrets, and enters the host lists of other hosts. The gates therefore
// judge new machines, although these change no host that is in service.

// plannedMachines is a note that a rollout will provision these hosts in their turns.
type plannedMachines []string

// DeclareMachines makes the gates and the access check count the machines that a new rollout will create later.
func DeclareMachines(tx *state.Tx, hostIDs []string) { tx.Note(plannedMachines(hostIDs)) }

// ClaimToken records that a transaction hands the enrollment token of a host's machine to an actor, who can then make
// any machine that host. Under an approval gate, Examine holds the transaction. A stored request cannot return the
// token, so the person can then repeat the request without another approval, until a machine has enrolled.
func ClaimToken(tx *state.Tx, hostID string, actor model.Actor) error {
	machine, ok := state.Edit[model.MachineRow](tx, hostID)
	person := Person(tx, actor)
	if !ok || machine.TokenHolder == person {
		return nil
	}

	// An approval is for this machine, and not for a later one of the same host.
	var agentID string
	if agent, ok := state.Find[model.Agent](tx.Before(), model.AgentOfHost(hostID)); ok {
		agentID = agent.ID
	}

	Declare(tx, nil, []string{"token", machine.ID, agentID})
	machine.TokenHolder = person
	return state.Put(tx, machine)
}

// MayHaveToken reports whether a person may learn the enrollment token of a host's machine without asking again.
func MayHaveToken(r state.Reader, host *model.HostRow, person string) bool {
	machine, ok := state.Get[model.MachineRow](r, host.ID)
	return !ok || !machine.Provisioning || machine.TokenHolder == person || gatesOf(r, host).ApprovalAbove == nil
}

func gatesOf(r state.Reader, host *model.HostRow) model.Gates {
	if env, ok := state.Get[model.EnvironmentRow](r, host.EnvID()); ok {
		return env.Gates
	}

	return model.Gates{}
}

// HostsWithNewMachines returns the hosts for which a transaction provisions, accepts or replaces a machine, or hands
// out the token to do that.
func HostsWithNewMachines(tx *state.Tx) []*model.HostRow {
	ids := handedOverHosts(tx)
	for _, planned := range state.Notes[plannedMachines](tx) {
		ids = append(ids, planned...)
	}

	for _, change := range state.Changed[model.MachineRow](tx) {
		if change.New != nil && (change.Old == nil || change.Old.ID != change.New.ID) {
			ids = append(ids, change.New.HostID)
		}
	}

	return state.GetAll[model.HostRow](tx.Untracked(), model.Union(ids))
}

// handedOverHosts returns the IDs of the hosts that a transaction lets someone replace with a machine of their choice.
func handedOverHosts(tx *state.Tx) (ids []string) {
	for _, change := range state.Changed[model.MachineRow](tx) {
		if change.Old != nil && change.New != nil && change.New.TokenHolder != change.Old.TokenHolder {
			ids = append(ids, change.New.HostID)
		}
	}

	// Accepting a machine through discovery replaces an agent without any token.
	for _, agent := range state.Created[model.Agent](tx) {
		if _, hadMachine := state.Get[model.MachineRow](tx.Before(), agent.HostID); hadMachine {
			ids = append(ids, agent.HostID)
		}
	}

	// A token that was obtained in another environment stays valid when its host moves.
	for _, move := range moves(tx) {
		if machine, ok := state.Get[model.MachineRow](tx.Untracked(), move.New.ID); ok && machine.Provisioning {
			ids = append(ids, move.New.ID)
		}
	}

	return ids
}

// addMachines counts the hosts that get a new machine, and the hosts that can read them in host lists. Handing a host
// over always needs approval if its environment has an approval gate.
func (e effects) addMachines(tx *state.Tx, orgID string) {
	handedOver := handedOverHosts(tx)
	hasReaders := map[string]bool{} // by environment ID
	for _, host := range HostsWithNewMachines(tx) {
		envID := host.EnvID()
		if !hasReaders[envID] {
			hasReaders[envID] = true
			e.addReach(tx, revision.ReadersOfEnvironment(tx.Before(), orgID, envID))
		}

		if !e.touch(envID) {
			continue
		}

		e.hosts[envID][host.ID] = true
		if !slices.Contains(handedOver, host.ID) {
			continue
		}

		// No rollout can hold back the revocation of an agent.
		e.atOnce[envID] = append(e.atOnce[envID], host.ID)
		if e.gates[envID].ApprovalAbove != nil {
			e.required[envID] = "it lets another machine become a host"
		}
	}
}

// addDestructions counts the hosts that read a machine which the transaction starts to destroy. They change only after
// the platform has confirmed the destruction, in a transaction that passes no gate.
func (e effects) addDestructions(tx *state.Tx) {
	for _, work := range startedWork(tx) {
		if host, ok := state.Get[model.HostRow](tx.Before(), work.HostID); ok && work.Do == model.ActionDestroy {
			e.addReach(tx, revision.ReachOfRemoval(tx.Before(), host))
		}
	}
}

// addNextMachine counts an edit of what an existing host's next machine receives, if every change in its environment
// needs approval. Otherwise whoever provisions the host later would release an edit that nobody has reviewed.
func (e effects) addNextMachine(tx *state.Tx, hostID string) {
	host, existed := state.Get[model.HostRow](tx.Before(), hostID)
	if !existed {
		return
	}

	if limit := e.gates[host.EnvID()].ApprovalAbove; limit != nil && *limit == 0 {
		e.touch(host.EnvID())
		e.future[host.EnvID()] = true
	}
}

// ReattachedHosts returns the IDs of the hosts whose platform or distribution a transaction chooses or configures.
func ReattachedHosts(tx *state.Tx) (ids []string) {
	for _, change := range state.Changed[model.PlatformContextRow](tx) {
		ids = append(ids, cmp.Or(change.New, change.Old).HostID)
	}

	for _, change := range state.Changed[model.DistributionContextRow](tx) {
		ids = append(ids, cmp.Or(change.New, change.Old).HostID)
	}

	for _, change := range state.Changed[model.SettingRow](tx) {
		if id, isAttached := lookup.AttachedHost(tx.Untracked(), cmp.Or(change.New, change.Old).Owner); isAttached {
			ids = append(ids, id)
		}
	}

	return ids
}
