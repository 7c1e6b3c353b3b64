package model

import (
	"crypto/sha256"
	"fmt"
	"time"
)

// InstanceState is the state of a machine (contract section 3.3).
type InstanceState string

// The states of a machine.
const (
	InstanceStarting InstanceState = "STARTING"
	InstanceRunning  InstanceState = "RUNNING"
	InstancePaused   InstanceState = "PAUSED"
	InstanceStopped  InstanceState = "STOPPED"
	InstanceError    InstanceState = "ERROR"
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

// Instance is the machine behind a host (contract section 3.3).
type Instance struct {
	UUID         string        `json:"uuid,omitempty"`
	Version      int           `json:"version,omitempty"`
	Organization string        `json:"organization"`
	Environment  string        `json:"environment"`
	Host         string        `json:"host"`
	State        InstanceState `json:"state"`
	SynapseState string        `json:"synapseState"`           // state of the agent, in the contract's words
	Hostname     string        `json:"hostname"`               // the machine's host name
	Locked       bool          `json:"locked"`                 // it cannot be destroyed
	Properties   []Property    `json:"properties"`             // what is known about the machine, such as its addresses
	AgentVersion string        `json:"agentVersion,omitempty"` // version that the agent last reported
	// Waiting explains why the agent receives no orders, or what provisioning is waiting for.
	Waiting string `json:"waiting,omitempty"`
	Step    string `json:"step,omitempty"`   // current step of any work on the machine
	Reason  string `json:"reason,omitempty"` // why the platform has paused or stopped the machine
	Error   string `json:"error,omitempty"`  // last error of the machine, if any
	// CanProvision is true if provisioning has failed or the machine is gone, so that the host can be provisioned again.
	CanProvision bool `json:"canProvision,omitempty"`
}

// InstanceRow is the row of a host's machine. Its key is the host's id.
type InstanceRow struct {
	ID      string        `json:"id"`
	OrgID   string        `json:"orgId"`
	HostID  string        `json:"hostId"`
	Version int           `json:"version"`
	State   InstanceState `json:"state"`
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

// WithController returns the range of an organization's instances whose Controller has an ID.
func WithController(orgID, id string) string { return "bmc/" + orgID + "/" + id }

// Table names the table of instances.
func (*InstanceRow) Table() string { return "machine" }

// Key returns the host's id.
func (i *InstanceRow) Key() string { return i.HostID }

// Ranges returns the instances of the organization, the one with its id, those with a handle, and those with the same
// machine id or address.
func (i *InstanceRow) Ranges() []string {
	ranges := []string{InstancesOf(i.OrgID), InstanceWithID(i.ID)}
	if i.Handle != "" {
		ranges = append(ranges, DrivenInstances)
	}

	if id, _ := i.Property(MachineIDProperty); id != "" {
		ranges = append(ranges, InstancesWithMachineID(i.OrgID, id))
	}

	for _, address := range i.Addresses {
		ranges = append(ranges, WithAddress(i.OrgID, address))
	}

	for _, id := range i.Controller.IDs {
		ranges = append(ranges, WithController(i.OrgID, id))
	}

	return ranges
}

// WithAddress returns the range of an organization's instance that holds a MAC address in lower case
// with colons.
func WithAddress(orgID, mac string) string { return "mac/" + orgID + "/" + mac }

// NoAgent says why an agentless host gets no applications and no actions of an agent.
const NoAgent = "it has no agent (" + ProvisionAgent + " is " + AgentNone + ")"

// InstanceWithID returns the range of the one instance with an id.
func InstanceWithID(id string) string { return "id/" + id }

// DrivenInstances is the range of the instances that a driver knows.
const DrivenInstances = "driven"

// MachineIDProperty is the property that identifies a machine's /etc/machine-id.
const MachineIDProperty = "machineId"

// InstancesWithMachineID returns the range of an organization's instances whose agents report a machine id.
func InstancesWithMachineID(orgID, id string) string {
	return fmt.Sprintf("machine/%s/%.16x", orgID, sha256.Sum256([]byte(id)))
}

// Parent returns the host.
func (i *InstanceRow) Parent() (table, key string) { return "host", i.HostID }

// InstancesOf returns the range of an organization's instances.
func InstancesOf(orgID string) string { return "org/" + orgID }

// Property returns the value of a property of the machine.
func (i *InstanceRow) Property(key string) (string, bool) {
	for _, p := range i.Properties {
		if p.Key == key {
			return p.Value, true
		}
	}

	return "", false
}
