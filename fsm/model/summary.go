package model

import (
	"fmt"
	"time"
)

// HostStatus combines the state of a host, its drift and its agent in one word.
type HostStatus string

// The statuses of a host.
const (
	StatusFailed         HostStatus = "failed"
	StatusDrifted        HostStatus = "drifted"
	StatusUpdating       HostStatus = "updating"
	StatusOffline        HostStatus = "offline"
	StatusNotApplied     HostStatus = "not-applied"
	StatusInSync         HostStatus = "in-sync"
	StatusNoAgent        HostStatus = "no-agent"
	StatusNotProvisioned HostStatus = "not-provisioned"
)

// HostStatuses returns all statuses, the most urgent first.
func HostStatuses() []HostStatus {
	return []HostStatus{
		StatusFailed, StatusDrifted, StatusUpdating, StatusOffline, StatusNotApplied,
		StatusInSync, StatusNoAgent, StatusNotProvisioned,
	}
}

// StatusCounts are numbers of hosts by status.
type StatusCounts map[HostStatus]int

// HostSummary is a host's entry in an organization's host list. Anyone who may read the host may see all of its fields,
// but the details of Failure depend on the caller.
type HostSummary struct {
	UUID        string     `json:"uuid"`
	Name        string     `json:"name"`
	Description string     `json:"description,omitempty"`
	Environment string     `json:"environment"`
	Path        string     `json:"path"` // path relative to the API root
	Status      HostStatus `json:"status"`
	State       HostState  `json:"state"`
	Sync        Sync       `json:"sync,omitempty"`
	// Reason explains the status. Hosts with the same cause have the same text.
	Reason       string       `json:"reason,omitempty"`
	Since        string       `json:"since,omitempty"`                  // when the cause began
	Agent        string       `json:"agent" enum:"online,offline,none"` // online, offline or none
	AgentVersion string       `json:"agentVersion,omitempty"`           // version of its agent
	OfflineSince string       `json:"offlineSince,omitempty"`           // when its agent went offline
	Ephemeral    string       `json:"ephemeral,omitempty"`              // how long it may be offline until it is retired
	Address      string       `json:"address,omitempty"`                // IP address of its machine
	OS           string       `json:"os,omitempty"`                     // name and version
	Platform     string       `json:"platform,omitempty"`
	Distribution string       `json:"distribution,omitempty"`
	Power        MachineState `json:"power,omitempty"`
	Locked       bool         `json:"locked,omitempty"`   // its machine cannot be destroyed
	Observed     bool         `json:"observed,omitempty"` // Muster changes nothing on it
	Applications []string     `json:"applications"`       // names of its applications
	Roles        []string     `json:"roles,omitempty"`    // names of its roles
	Labels       Labels       `json:"labels,omitempty"`   // labels of the host
	Drift        int          `json:"drift"`              // number of drifted resources
	Updates      *HostUpdates `json:"updates,omitempty"`  // missing without a machine
	LastChange   *LastChange  `json:"lastChange,omitempty"`
	// Failure says why a change has failed, if that is the reason for the status.
	Failure *Failure `json:"failure,omitempty"`
}

// LastChange describes the newest change of a host.
type LastChange struct {
	OrderNum    int    `json:"orderNum"`
	Description string `json:"description"`
	Time        string `json:"time"`
	Actor       string `json:"actor,omitempty"`
	Result      string `json:"result" enum:"pending,running,succeeded,failed"` // pending, running, succeeded or failed
	Installs    bool   `json:"installs,omitempty"`                             // it installs an application
}

// EventHostState is the kind of the event that reports a new summary of a host.
const EventHostState = "host.state"

// HostStateRow records which summary of a host was last reported as an event. Putting it causes the event.
type HostStateRow struct {
	OrgID     string     `json:"orgId"`
	HostID    string     `json:"hostId"`
	Status    HostStatus `json:"status"`
	Digest    string     `json:"digest"` // digest of the summary
	Drifted   bool       `json:"drifted,omitempty"`
	LastDrift time.Time  `json:"lastDrift,omitzero"` // when the host was last known to have drift
	Note      string     `json:"-"`                  // note to attach to the event
}

// Table names the table.
func (*HostStateRow) Table() string { return "hoststate" }

// Key returns the host's id.
func (h *HostStateRow) Key() string { return h.HostID }

// Ranges returns the hosts of the organization that have had drift, if this is one.
func (h *HostStateRow) Ranges() []string {
	if h.LastDrift.IsZero() {
		return nil
	}

	return []string{EverDriftedIn(h.OrgID)}
}

// Parent returns the host.
func (h *HostStateRow) Parent() (table, key string) { return "host", h.HostID }

// EverDriftedIn returns the range of the hosts of an organization that have had drift.
func EverDriftedIn(orgID string) string { return "drifted/" + orgID }

// HostCountsRow is a sample of the numbers of an organization's hosts. It holds until the next sample.
type HostCountsRow struct {
	OrgID        string                  `json:"orgId"`
	Time         time.Time               `json:"time"`
	Total        StatusCounts            `json:"total,omitempty"`
	Environments map[string]StatusCounts `json:"environments,omitempty"` // by id
}

// Table names the table.
func (*HostCountsRow) Table() string { return "hostcounts" }

// Key sorts the samples of an organization by time.
func (c *HostCountsRow) Key() string { return fmt.Sprintf("%s/%012d", c.OrgID, c.Time.Unix()) }

// Ranges returns the samples of the organization.
func (c *HostCountsRow) Ranges() []string { return []string{ObjectsOf(c.OrgID)} }

// Parent returns the organization.
func (c *HostCountsRow) Parent() (table, key string) { return "organization", c.OrgID }
