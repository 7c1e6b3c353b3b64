package enrollment

import (
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Separate recovers from a cloned machine that shares its agent's identity with the original. It revokes that identity,
// and binds the given token to the host. The machine that enrolls with the token receives the pending changes and a
// full installation, because some changes may have run only on the other copy. Separate can be called again with
// another token. It returns a NotFound error if the host, machine or token does not exist, and a Conflict error if a
// driver is working on the machine.
func Separate(tx *state.Tx, orgID, hostID, tokenID string) error {
	return withStoredToken(tx, tokenID, func(token *model.EnrollToken) error {
		return replaceAgent(tx, orgID, hostID, token, "the machine was separated from its copy")
	})
}

// withStoredToken calls bind with a copy of a token, and stores the result. It returns NotFound or bind's error.
func withStoredToken(tx *state.Tx, tokenID string, bind func(*model.EnrollToken) error) error {
	token, ok := state.Edit[model.EnrollToken](tx, tokenID)
	if !ok {
		return model.Errorf(model.NotFound, "unknown enrollment token")
	}

	if err := bind(token); err != nil {
		return err
	}

	return state.Put(tx, token)
}

// Reenroll is like Separate, for a machine that was reinstalled. It also cancels the pending changes, which assume the
// old machine's state, and makes earlier failures stop counting. The host keeps its settings, applications and
// processed changes.
func Reenroll(tx *state.Tx, orgID, hostID, tokenID string) error {
	return withStoredToken(tx, tokenID, func(token *model.EnrollToken) error { return reenroll(tx, orgID, hostID, token) })
}

// reenroll implements Reenroll for a token that the caller stores.
func reenroll(tx *state.Tx, orgID, hostID string, token *model.EnrollToken) error {
	const why = "the machine was reinstalled"
	if err := replaceAgent(tx, orgID, hostID, token, why); err != nil {
		return err
	}

	for _, id := range state.Keys[model.Change](tx, model.OpenChangesOf(hostID)) {
		c, _ := agents.EditChange(tx, id)
		c.Canceled = true
		agents.EndPending(c, model.OutcomeCanceled, "canceled: "+why)
		if err := notify.ChangeEnded(tx, c); err != nil {
			return err
		}

		if err := agents.PutChange(tx, c); err != nil {
			return err
		}
	}

	i, _ := state.Edit[model.MachineRow](tx, hostID)
	i.Created = tx.Now() // plan.Failures ignores the changes from before this time
	return state.Put(tx, i)
}

// replaceAgent deletes a host's agent and drift records, and binds token to the host's machine, so that only this token
// can enroll the next agent. The machine counts as provisioning until then. The caller stores the token. why is used in
// log messages. It can fail with a NotFound error, or a Conflict error if a driver is working on the machine.
func replaceAgent(tx *state.Tx, orgID, hostID string, token *model.EnrollToken, why string) error {
	machine, err := instances.Edit(tx, orgID, hostID)
	if err != nil {
		return err
	}

	if w, ok := state.Get[model.MachineWork](tx, machine.ID); ok && w.Blocks() {
		return model.Errorf(model.Conflict,
			"the machine is being worked on: wait until muster machine list --operations does not show it")
	}

	// Revoke unused tokens from earlier calls.
	for _, t := range state.List[model.EnrollToken](tx, model.EnrollTokensOf(token.EnvID)) {
		if t.MachineID == machine.ID && t.Used < t.Uses {
			state.Delete[model.EnrollToken](tx, t.ID)
		}
	}

	token.HostID = hostID
	token.MachineID = machine.ID

	for _, id := range state.Keys[model.Order](tx, model.OpenOrderOf(hostID)) {
		order, _ := state.Edit[model.Order](tx, id)
		text := "interrupted: " + why + " after this was sent to its agent"
		if err := agents.CloseOrder(tx, order, model.OutcomeInterrupted, text); err != nil {
			return err
		}
	}

	instances.DeleteAgent(tx, hostID)
	for _, k := range state.Keys[model.DriftRow](tx, model.DriftOf(hostID)) {
		state.Delete[model.DriftRow](tx, k)
	}

	machine.Provisioning = true
	machine.Agentless = false
	machine.Version++
	if err := state.Put(tx, machine); err != nil {
		return err
	}

	return notify.Host(tx, model.AgentLogOf, model.NoticeAgent, hostID,
		why+": its agent has to enroll again"+notify.AskedBy(tx))
}
