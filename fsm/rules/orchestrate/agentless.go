package orchestrate

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// stageFirstBoot is the step in which an agentless machine has yet to report done.
const stageFirstBoot = "first boot"

// distributionSetting returns the effective value of a setting of a host's distribution, or nil.
func distributionSetting(r state.Reader, h *model.HostRow, key string) json.RawMessage {
	c, ok := state.Find[model.DistributionContextRow](r, model.AttachedTo(h.ID))
	if !ok {
		return nil
	}

	if e, ok := plan.ResolveKey(r, lookup.OwnerOf(c), key); ok && string(e.Value) != "null" {
		return e.Value
	}

	return nil
}

// IsAgentless reports whether a host's machine has no agent. Without a machine, its distribution decides.
func IsAgentless(r state.Reader, h *model.HostRow) bool {
	if i, ok := state.Get[model.InstanceRow](r, h.ID); ok {
		return i.Agentless
	}

	return sameJSON(distributionSetting(r, h, model.ProvisionAgent), model.ToJSON(model.AgentNone))
}

// ErrAgentless returns the Conflict for a request that needs the agent of an agentless host.
func ErrAgentless(h *model.HostRow) error {
	return model.Errorf(model.Conflict, "this needs the agent of host %q, but %s", h.Name, model.NoAgent)
}

// checkNoApplications returns Conflict if an agentless host has an application.
func checkNoApplications(r state.Reader, h *model.HostRow) error {
	contexts := state.List[model.ContextRow](r, model.ContextsOf(h.ID))
	if len(contexts) == 0 || !IsAgentless(r, h) {
		return nil
	}

	remedy := "uninstall it"
	if contexts[0].ByRole {
		remedy = "leave the host out of the selector of the role that gives it"
	}

	return model.Errorf(model.Conflict,
		"host %q cannot have the application %q, since %s: %s, or choose another distribution",
		h.Name, lookup.ApplicationName(r, contexts[0].AppID), model.NoAgent, remedy)
}

// roleWithoutAgent says which of some roles an agentless host cannot join, or returns "".
func roleWithoutAgent(r state.Reader, h *model.HostRow, roles []*model.RoleRow) string {
	at := slices.IndexFunc(roles, func(role *model.RoleRow) bool { return len(role.AppIDs) > 0 })
	if at < 0 || !IsAgentless(r, h) {
		return ""
	}

	return fmt.Sprintf("the role %q gives applications, but %s", roles[at].Name, model.NoAgent)
}

// checkAgentSetting reports whether the next machine of a host is agentless. Error: Conflict (the setting is invalid,
// or the host has applications).
func checkAgentSetting(r state.Reader, h *model.HostRow) (agentless bool, err error) {
	value := distributionSetting(r, h, model.ProvisionAgent)
	agentless = IsAgentless(r, h)
	if value != nil && !agentless && !sameJSON(value, model.ToJSON(model.AgentInstall)) {
		return false, model.Errorf(model.Conflict, "the setting %s of host %q is invalid: give %s or %s",
			model.ProvisionAgent, h.Name, model.AgentInstall, model.AgentNone)
	}

	return agentless, checkNoApplications(r, h)
}

// checkCanReport returns Conflict if the distribution of an agentless host has no file from which its machine could
// report done.
func checkCanReport(r state.Reader, h *model.HostRow) error {
	_, d, err := lookup.DistributionOf(r, h.OrgID, h.ID)
	if err != nil {
		return err
	}

	fromImage := distributionSetting(r, h, model.FlavorImage) != nil
	if slices.ContainsFunc(*d.FileList(), func(f model.File) bool { return !fromImage || f.Name == "user-data" }) {
		return nil
	}

	return model.Errorf(model.Conflict,
		"a machine without an agent is ready when it reports done, but distribution %q has no file that does so: "+
			"create it with a flavor, such as cloud-init or windows, or give it a file user-data", d.Name)
}

// finishWithoutAgent ends the provisioning of an agentless machine, which runs and has reported done.
func finishWithoutAgent(tx *state.Tx, w *model.MachineWork, i *model.InstanceRow) error {
	i.Provisioning = false
	i.State = model.InstanceRunning
	i.Error = ""
	i.Gone = false
	i.Version++
	if err := state.Put(tx, i); err != nil {
		return err
	}

	if err := notify.Host(tx, model.OtherLogOf, model.NoticeProvisioned, i.HostID,
		"provisioned: the machine runs, without an agent"); err != nil {
		return err
	}

	return finishWork(tx, w, i, "")
}
