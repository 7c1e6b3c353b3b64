package instances

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// DistributionSetting returns the effective value of a setting of a host's distribution, or nil.
func DistributionSetting(r state.Reader, h *model.HostRow, key string) json.RawMessage {
	c, ok := state.Find[model.DistributionContextRow](r, model.AttachedTo(h.ID))
	if !ok {
		return nil
	}

	if e, ok := resolve.KeyForDriver(r, lookup.OwnerOf(c), key); ok && string(e.Value) != "null" {
		return e.Value
	}

	return nil
}

// IsAgentless reports whether a host's machine runs without an agent. For a host that has no machine yet, a setting of
// its distribution decides.
func IsAgentless(r state.Reader, h *model.HostRow) bool {
	if i, ok := state.Get[model.MachineRow](r, h.ID); ok {
		return i.Agentless
	}

	return isJSONString(DistributionSetting(r, h, model.ProvisionAgent), model.AgentNone)
}

// ErrAgentless returns the Conflict for a request that needs the agent of an agentless host.
func ErrAgentless(h *model.HostRow) error {
	return model.Errorf(model.Conflict, "this needs the agent of host %q, but %s", h.Name, model.NoAgent)
}

// CheckNoApplications returns Conflict if an agentless host has an application.
func CheckNoApplications(r state.Reader, h *model.HostRow) error {
	installations := state.List[model.InstallationRow](r, model.InstallationsOf(h.ID))
	if len(installations) == 0 || !IsAgentless(r, h) {
		return nil
	}

	remedy := "uninstall it"
	if installations[0].ByRole {
		remedy = "exclude the host from the selector of the role that assigns it"
	}

	return model.Errorf(model.Conflict,
		"host %q cannot have the application %q, because %s: %s, or choose another distribution",
		h.Name, lookup.ApplicationName(r, installations[0].AppID), model.NoAgent, remedy)
}

// RoleConflictReason explains why a host cannot have all of the given roles: it is agentless, and one of them assigns
// applications. It returns "" if there is no such conflict.
func RoleConflictReason(r state.Reader, h *model.HostRow, roles []*model.RoleRow) string {
	at := slices.IndexFunc(roles, func(role *model.RoleRow) bool { return len(role.AppIDs) > 0 })
	if at < 0 || !IsAgentless(r, h) {
		return ""
	}

	return fmt.Sprintf("the role %q gives applications, but %s", roles[at].Name, model.NoAgent)
}

// CheckAgentSetting reports whether the next machine of a host is agentless. It returns a Conflict error if the setting
// is invalid, or the host has applications.
func CheckAgentSetting(r state.Reader, h *model.HostRow) (agentless bool, err error) {
	value := DistributionSetting(r, h, model.ProvisionAgent)
	agentless = IsAgentless(r, h)
	if value != nil && !agentless && !isJSONString(value, model.AgentInstall) {
		return false, model.Errorf(model.Conflict, "the setting %s of host %q is invalid: use %s or %s",
			model.ProvisionAgent, h.Name, model.AgentInstall, model.AgentNone)
	}

	return agentless, CheckNoApplications(r, h)
}

// CheckHasAgent returns Conflict if the host has no machine with an agent.
func CheckHasAgent(r state.Reader, h *model.HostRow) error {
	i, ok := state.Get[model.MachineRow](r, h.ID)
	switch {
	case !ok:
		return document.NoMachine(model.Conflict, h)
	case i.Agentless:
		return ErrAgentless(h)
	case i.Provisioning:
		return model.Errorf(model.Conflict, "the machine of host %q has no agent yet: wait until the host is provisioned",
			h.Name)
	}

	return nil
}

// isJSONString reports whether value is the JSON encoding of the non-empty string want.
func isJSONString(value json.RawMessage, want string) bool {
	var text string
	return json.Unmarshal(value, &text) == nil && text == want
}

// CheckManaged returns a Conflict error if a host is observed. Call it before work that would change its machine.
func CheckManaged(h *model.HostRow) error {
	if !h.Observed {
		return nil
	}

	return model.Errorf(model.Conflict,
		"host %q is observed, so Muster changes nothing on it: run muster host manage %s first",
		h.Name, model.ShellWord(h.Name))
}
