package enrollment

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// Separate ends the identity that a host's machine shares with a copy of it: the keys of both are refused from now on.
// The machine that enrolls with the given new token becomes the host's, gets the pending changes, and all its
// applications are installed again, since it may lack changes that only the copy carried out. It may be called again
// with another token. Errors: NotFound (the host, the instance, the token), Conflict (the machine is being provisioned,
// or a driver works on it).
func Separate(tx *state.Tx, orgID, hostID, tokenID string) error {
	return withStoredToken(tx, tokenID, func(token *model.EnrollToken) error {
		return replaceAgent(tx, orgID, hostID, token, "the machine was separated from its copy")
	})
}

// withStoredToken stores the changes that bind makes to a token. Errors: NotFound, and those of bind.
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

// Reenroll is like Separate for a machine that was reinstalled. Pending changes are canceled, since they assume what
// was on the old machine, and its failures no longer count. The host keeps its processed changes, its settings and its
// applications.
func Reenroll(tx *state.Tx, orgID, hostID, tokenID string) error {
	return withStoredToken(tx, tokenID, func(token *model.EnrollToken) error { return reenroll(tx, orgID, hostID, token) })
}

func reenroll(tx *state.Tx, orgID, hostID string, token *model.EnrollToken) error {
	const why = "the machine was reinstalled"
	if err := replaceAgent(tx, orgID, hostID, token, why); err != nil {
		return err
	}

	for _, id := range state.Keys[model.Change](tx, model.OpenChangesOf(hostID)) {
		c, _ := agents.EditChange(tx, id)
		c.Canceled = true
		agents.EndPending(c, agents.CanceledPrefix+why, false)
		if err := notify.ChangeEnded(tx, c); err != nil {
			return err
		}

		if err := agents.PutChange(tx, c); err != nil {
			return err
		}
	}

	i, _ := state.Edit[model.InstanceRow](tx, hostID)
	i.Created = tx.Now() // see plan.Failures
	return state.Put(tx, i)
}

// replaceAgent deletes the agent of a host, and lets only the given token enroll the next one. It changes the token,
// but does not store it.
func replaceAgent(tx *state.Tx, orgID, hostID string, token *model.EnrollToken, why string) error {
	i, err := instances.Edit(tx, orgID, hostID)
	if err != nil {
		return err
	}

	if w, ok := state.Get[model.MachineWork](tx, i.ID); ok && w.Blocks() {
		return model.Errorf(model.Conflict,
			"the machine is being worked on: wait until muster machine operation list does not show it")
	}

	for _, t := range state.List[model.EnrollToken](tx, model.EnrollTokensOf(token.EnvID)) {
		if t.InstanceID == i.ID && t.Used < t.Uses {
			state.Delete[model.EnrollToken](tx, t.ID) // of an earlier call
		}
	}

	token.HostID = hostID
	token.InstanceID = i.ID
	for _, id := range state.Keys[model.Order](tx, model.OpenOrderOf(hostID)) {
		o, _ := state.Edit[model.Order](tx, id)
		if err := agents.CloseOrder(tx, o, "interrupted: "+why+" after this was sent to its agent", true); err != nil {
			return err
		}
	}

	instances.DeleteAgent(tx, hostID)
	for _, k := range state.Keys[model.ComplianceRow](tx, model.ComplianceOf(hostID)) {
		state.Delete[model.ComplianceRow](tx, k)
	}

	i.Provisioning = true
	i.Agentless = false
	i.Version++
	if err := state.Put(tx, i); err != nil {
		return err
	}

	return notify.Host(tx, model.AgentLogOf, model.NoticeAgent, hostID,
		why+": its agent has to enroll again"+orchestrate.AskedBy(tx))
}
