package model

import "strings"

const (
	// AgentDriver is the class of platforms whose hypervisor is reached through the agent of a host.
	AgentDriver = "com.guardis.cortex.server.driver.SynapseAgentDriver"
	// AgentHostKey is the setting of such a platform that names the host, as ENVIRONMENT/HOST.
	AgentHostKey = "agent.host"
	// HypervisorFact is the fact in which an agent reports the URI of its hypervisor.
	HypervisorFact = "hypervisor"
)

// IsAgentDriver reports whether a class is AgentDriver, in any of its packages.
func IsAgentDriver(class string) bool { return strings.HasSuffix(class, ".SynapseAgentDriver") }

// HypervisorGrant allows a platform to use a host's hypervisor, which is equivalent to root access on that host. The
// grant is tied to one agent, because users other than the host's administrators can attach a different machine to the
// host, and that machine would receive the enrollment tokens of new machines.
type HypervisorGrant struct {
	HostID  string `json:"hostId"`
	AgentID string `json:"agentId"`
}

// HypervisorRow is the row of a host whose agent has ever reported a hypervisor.
type HypervisorRow struct {
	OrgID   string `json:"orgId"`
	HostID  string `json:"hostId"`
	URI     string `json:"uri,omitempty"`     // "": the agent reports none any more
	Offered bool   `json:"offered,omitempty"` // the host has had its platform, so no other one appears
}

// AllHypervisors is the range of all hypervisors.
const AllHypervisors = "all"

// Table names the table of hypervisors.
func (*HypervisorRow) Table() string { return "hypervisor" }

// Key returns the host's id.
func (h *HypervisorRow) Key() string { return h.HostID }

// Ranges returns AllHypervisors.
func (*HypervisorRow) Ranges() []string { return []string{AllHypervisors} }

// Parent returns the host.
func (h *HypervisorRow) Parent() (table, key string) { return "host", h.HostID }
