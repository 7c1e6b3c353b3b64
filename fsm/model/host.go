package model

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
)

// HostState is the state of a host (contract section 4.1). It is derived, never stored.
type HostState string

// The states of a host.
const (
	HostDefined      HostState = "DEFINED"      // it has no machine
	HostProvisioning HostState = "PROVISIONING" // its machine is being created
	HostReady        HostState = "READY"        // nothing is pending, failed or drifted
	HostUpdating     HostState = "UPDATING"     // a task is pending
	HostError        HostState = "ERROR"        // a task of the last change failed, or there is a drifted resource
)

// Host is a managed server in an environment (contract section 3.3).
type Host struct {
	UUID         string  `json:"uuid,omitempty"`
	Version      int     `json:"version,omitempty"`
	Name         string  `json:"name"`
	Description  string  `json:"description"`
	Organization string  `json:"organization"`
	Environment  string  `json:"environment"`
	Platform     *string `json:"platform" createonly:"muster host edit --platform"`
	Distribution *string `json:"distribution" createonly:"muster host edit --distribution"`
	Labels       Labels  `json:"labels,omitempty"` // labels that selectors can match
	// Roles are the roles that assign applications or settings to the host.
	Roles []string `json:"roles,omitempty" readonly:"true"`
	// KeptRoles are the roles that no longer match the host's facts. Their applications stay until they are uninstalled.
	KeptRoles []string `json:"keptRoles,omitempty" readonly:"true"`
	// Applications are the names of the installed applications. Updates ignore this field.
	Applications []string  `json:"applications" createonly:"muster app install and uninstall"`
	Settings     []Setting `json:"settings" createonly:"muster setting"`
	State        HostState `json:"state,omitempty" readonly:"true"`
	Sync         Sync      `json:"sync,omitempty" readonly:"true"` // absent without a machine
	// Reason explains why the host is in this state, or why it is READY although its agent is missing. It is empty if
	// there is nothing to explain.
	Reason string `json:"reason,omitempty" readonly:"true"`
	// FactReview is set while the machine's name or facts are not accepted, because they would deliver new secrets.
	FactReview ReviewState `json:"factReview,omitempty" readonly:"true"`
	// Failed are the numbers of the changes with unresolved failures.
	Failed []int `json:"failedChanges,omitempty" readonly:"true"`
	// Failure is the latest of those failures.
	Failure *Failure `json:"failure,omitempty" readonly:"true"`
	Pause   *Pause   `json:"pause,omitempty" readonly:"true"`
	// Observed is true if Muster changes nothing on the host, and reports each difference as drift.
	Observed bool `json:"observed,omitempty" createonly:"muster host observe and manage"`
	// Revisions lists the revisions by which the host is ahead or behind. It is absent if there are none, and in lists.
	Revisions *HostRevisions `json:"revisions,omitempty" readonly:"true"`
	DriftRule
	SiteMark
}

// Validate returns an Invalid error for the first invalid field, apart from the name and the settings.
func (h *Host) Validate() error {
	if err := h.Labels.Validate(); err != nil {
		return err
	}

	return h.CheckDrift()
}

// HostRow is the row of a host.
type HostRow struct {
	Object
	Description string `json:"description,omitempty"`
	Labels      Labels `json:"labels,omitempty"`
	Pause       *Pause `json:"pause,omitempty"` // the leader removes it when it expires
	// Observed is set while the host's agent changes nothing. It is not versioned, so no revert or promotion affects it.
	Observed bool `json:"observed,omitempty"`
	DriftRule
}

// Table names the table of hosts.
func (*HostRow) Table() string { return "host" }

// EnvID returns the id of the host's environment.
func (h *HostRow) EnvID() string { return h.OwnerID }

// Ranges extends Object.Ranges with the organization's hosts and, for a paused host, PausedHosts.
func (h *HostRow) Ranges() []string {
	r := append(h.Object.Ranges(), HostsOfOrganization(h.OrgID))
	if h.Pause != nil {
		r = append(r, PausedHosts)
	}

	return r
}

// Parent returns the environment.
func (h *HostRow) Parent() (table, key string) { return "environment", h.OwnerID }

// HostsOfOrganization returns the range of an organization's hosts.
func HostsOfOrganization(orgID string) string { return "org/" + orgID }

// ServiceSwitch overrides, on one host, whether an application's service is enabled. A null value overrides nothing.
// The ComodIT client sends null if the application doesn't set the field.
type ServiceSwitch struct {
	Name    string `json:"name"`
	Enabled *bool  `json:"enabled"` // overrides what the application says
}

// ApplicationContext is an application that is installed on a host, with its settings there (contract section 3.3).
type ApplicationContext struct {
	UUID        string          `json:"uuid,omitempty"`
	Version     int             `json:"version,omitempty"`
	Application string          `json:"application"`
	Enabled     json.RawMessage `json:"enabled,omitempty"` // a string or boolean, stored as given
	Services    []ServiceSwitch `json:"services"`          // overrides for the application's services
	Settings    []Setting       `json:"settings" createonly:"muster setting"`
	// ByRole is true if only roles assign the application. It is then uninstalled when the host leaves those roles.
	ByRole       bool   `json:"byRole,omitempty" readonly:"true"`
	Organization string `json:"organization"`
	Environment  string `json:"environment" readonly:"true"`
	Host         string `json:"host" readonly:"true"`
	SiteMark
}

// InstallationRow is the row of an application on a host.
type InstallationRow struct {
	ID       string          `json:"id"`
	OrgID    string          `json:"orgId"`
	HostID   string          `json:"hostId"`
	AppID    string          `json:"appId"`
	Version  int             `json:"version"`
	Position int             `json:"position"`         // order of installation on the host
	ByRole   bool            `json:"byRole,omitempty"` // it was not installed by hand
	Enabled  json.RawMessage `json:"enabled,omitempty"`
	Services []ServiceSwitch `json:"services,omitempty"`
	// Dormant is set while no role assigns the application to the host. The row then only keeps the installation's
	// settings and overrides, and is not listed among the host's applications.
	Dormant bool `json:"dormant,omitempty"`
}

// InstallationID returns the ID of an application's installation on a host. It is always the same, so that the
// installation's settings survive a change of roles.
func InstallationID(hostID, appID string) string {
	sum := sha256.Sum256([]byte(hostID + "/" + appID))
	return NewUUID(bytes.NewReader(sum[:]))
}

// DormantInstallationsOf returns the range of the dormant installations of a host or of an application.
func DormantInstallationsOf(id string) string { return "dormant/" + id }

// Table names the table of installations.
func (*InstallationRow) Table() string { return "context" }

// Key returns the installation's id.
func (c *InstallationRow) Key() string { return c.ID }

// Ranges lists the installation under its host, under its application, and under the unique pair of both.
func (c *InstallationRow) Ranges() []string {
	if c.Dormant {
		return []string{DormantInstallationsOf(c.HostID), DormantInstallationsOf(c.AppID)}
	}

	return []string{InstallationsOf(c.HostID), InstallationsOfApplication(c.AppID), InstallationOf(c.HostID, c.AppID)}
}

// Parent returns the host.
func (c *InstallationRow) Parent() (table, key string) { return "host", c.HostID }

// InstallationsOf returns the range of a host's installations.
func InstallationsOf(hostID string) string { return ObjectsOf(hostID) }

// InstallationsOfApplication returns the range of an application's installations.
func InstallationsOfApplication(appID string) string { return "app/" + appID }

// InstallationOf returns the unique range of an application on a host.
func InstallationOf(hostID, appID string) string { return "hostapp/" + hostID + "/" + appID }

// HostMode says whether Muster may change a host.
type HostMode string

// The values of HostMode.
const (
	ModeManaged  HostMode = "managed"
	ModeObserved HostMode = "observed"
)

// ModeOf returns the mode of a host that is or isn't observed.
func ModeOf(isObserved bool) HostMode {
	if isObserved {
		return ModeObserved
	}

	return ModeManaged
}
