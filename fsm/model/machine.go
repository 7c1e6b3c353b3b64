package model

import (
	"crypto/sha256"
	"fmt"
	"time"
)

// MachineState is the state of a machine (contract section 3.3).
type MachineState string

// The states of a machine.
const (
	MachineStarting MachineState = "STARTING"
	MachineRunning  MachineState = "RUNNING"
	MachinePaused   MachineState = "PAUSED"
	MachineStopped  MachineState = "STOPPED"
	MachineError    MachineState = "ERROR"
)

// The states of an agent as the contract names them (section 3.3).
const (
	SynapseUp   = "Up"
	SynapseDown = "Down"
	SynapseNone = "None" // the machine is agentless
)

// Property is a fact of a machine, as text.
type Property struct {
	Key   string `json:"key"`   // name of the property
	Value string `json:"value"` // value of the property
}

// Machine is the machine behind a host (contract section 3.3).
type Machine struct {
	UUID         string       `json:"uuid,omitempty"`
	Version      int          `json:"version,omitempty"`
	Organization string       `json:"organization"`
	Environment  string       `json:"environment"`
	Host         string       `json:"host"`
	State        MachineState `json:"state"`
	SynapseState string       `json:"synapseState"`           // state of the agent, in the contract's words
	Hostname     string       `json:"hostname"`               // the machine's host name
	Locked       bool         `json:"locked"`                 // it cannot be destroyed
	Properties   []Property   `json:"properties"`             // what is known about the machine, such as its addresses
	AgentVersion string       `json:"agentVersion,omitempty"` // version that the agent last reported
	// Waiting explains why the agent receives no orders, or what provisioning is waiting for.
	Waiting string `json:"waiting,omitempty"`
	Step    string `json:"step,omitempty"`   // current step of any work on the machine
	Reason  string `json:"reason,omitempty"` // why the platform has paused or stopped the machine
	Error   string `json:"error,omitempty"`  // last error of the machine, if any
	// CanProvision is true if provisioning has failed or the machine is gone, so that the host can be provisioned again.
	CanProvision bool `json:"canProvision,omitempty"`
}

// MachineRow is the row of a host's machine. Its key is the host's id.
type MachineRow struct {
	ID      string       `json:"id"`
	OrgID   string       `json:"orgId"`
	HostID  string       `json:"hostId"`
	Version int          `json:"version"`
	State   MachineState `json:"state"`
	Lock
	Properties []Property `json:"properties,omitempty"` // sorted by key
	Created    time.Time  `json:"created"`

	Provisioning bool   `json:"provisioning,omitempty"` // its agent has not enrolled yet
	Agentless    bool   `json:"agentless,omitempty"`    // it gets no agent: its provisioning ends with the report done
	Installs     int    `json:"installs,omitempty"`     // changes below this number belong to the provisioning
	PlatformID   string `json:"platformId,omitempty"`   // the platform that made the machine; "": none
	Handle       string `json:"handle,omitempty"`       // the driver's id of the machine
	Error        string `json:"error,omitempty"`        // last error from the driver
	Reason       string `json:"reason,omitempty"`       // why the platform has paused or stopped the machine
	Gone         bool   `json:"gone,omitempty"`         // the machine was deleted on the platform
	Seeded       bool   `json:"seeded,omitempty"`       // its token may still be on the platform

	// TokenHolder is the ID of the person who has passed the gates to obtain the token with which the next agent enrolls.
	TokenHolder string `json:"tokenHolder,omitempty"`

	// Addresses are the MAC addresses with which the machine boots from the network. No other machine of the organization
	// has one of them.
	Addresses []string `json:"addresses,omitempty"`
	// Controller identifies the BMC through which Muster has controlled the machine. No other machine of the
	// organization may use that BMC.
	Controller Controller `json:"controller,omitzero"`
}

// Controller identifies the management controller (BMC) of a physical machine.
type Controller struct {
	Address string   `json:"address"` // value of the setting PowerAddress
	IDs     []string `json:"ids"`     // what was found at that address, regardless of how it is spelled
}

// WithController returns the range of an organization's machines whose Controller has an ID.
func WithController(orgID, id string) string { return "bmc/" + orgID + "/" + id }

// Table names the table of machines.
func (*MachineRow) Table() string { return "machine" }

// Key returns the host's id.
func (m *MachineRow) Key() string { return m.HostID }

// Ranges returns the machines of the organization, the one with its id, those with a handle, and those with the same
// machine id or address.
func (m *MachineRow) Ranges() []string {
	ranges := []string{MachinesOf(m.OrgID), MachineWithID(m.ID)}
	if m.Handle != "" {
		ranges = append(ranges, DrivenMachines)
	}

	if id, _ := m.Property(MachineIDProperty); id != "" {
		ranges = append(ranges, WithMachineID(m.OrgID, id))
	}

	for _, address := range m.Addresses {
		ranges = append(ranges, WithAddress(m.OrgID, address))
	}

	for _, id := range m.Controller.IDs {
		ranges = append(ranges, WithController(m.OrgID, id))
	}

	return ranges
}

// WithAddress returns the range of an organization's machine that holds a MAC address in lower case with colons.
func WithAddress(orgID, mac string) string { return "mac/" + orgID + "/" + mac }

// NoAgent says why an agentless host gets no applications and no actions of an agent.
const NoAgent = "it has no agent (" + ProvisionAgent + " is " + AgentNone + ")"

// MachineWithID returns the range of the one machine with an id.
func MachineWithID(id string) string { return "id/" + id }

// DrivenMachines is the range of the machines that a driver knows.
const DrivenMachines = "driven"

// MachineIDProperty is the property that identifies a machine's /etc/machine-id.
const MachineIDProperty = "machineId"

// WithMachineID returns the range of an organization's machines whose agents report a machine id.
func WithMachineID(orgID, id string) string {
	return fmt.Sprintf("machine/%s/%.16x", orgID, sha256.Sum256([]byte(id)))
}

// Parent returns the host.
func (m *MachineRow) Parent() (table, key string) { return "host", m.HostID }

// MachinesOf returns the range of an organization's machines.
func MachinesOf(orgID string) string { return "org/" + orgID }

// Property returns the value of a property of the machine.
func (m *MachineRow) Property(key string) (string, bool) {
	for _, p := range m.Properties {
		if p.Key == key {
			return p.Value, true
		}
	}

	return "", false
}
