package model

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"slices"
	"time"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// Drift describes a resource whose actual state differs from its desired state (contract section 3.6).
type Drift struct {
	Application   string          `json:"application"`
	Type          string          `json:"type"` // serviceResource, fileResource, ...
	Name          string          `json:"name"`
	Resource      string          `json:"resource,omitempty"` // applications/APPLICATION/TYPE/NAME
	Waiver        *Waiver         `json:"waiver,omitempty"`
	CurrentState  json.RawMessage `json:"currentState"`          // an object, never null
	ExpectedState json.RawMessage `json:"expectedState"`         // an object, never null
	Since         string          `json:"since,omitempty"`       // when the drift began
	Sync          Sync            `json:"sync,omitempty"`        // DRIFTED, CANNOT_BE_CHECKED or WAIVED
	Message       string          `json:"message,omitempty"`     // the resource and its differences in one sentence
	Differences   []string        `json:"differences,omitempty"` // such as "mode 0600 instead of 0644"
	Cause         string          `json:"likelyCause,omitempty"` // one line, if the machine's logs show a cause
	Correction    Correction      `json:"correction,omitzero"`   // failed attempts of the agent
}

// DriftRow is the row of a drifted resource. If no application on the host declares the resource, AppID is "" and
// Application is the name that the agent reported.
type DriftRow struct {
	OrgID       string          `json:"orgId"`
	HostID      string          `json:"hostId"`
	AppID       string          `json:"appId,omitempty"`
	Application string          `json:"application,omitempty"`
	Type        string          `json:"type"` // resource type: services, files, ...
	Name        string          `json:"name"`
	Path        string          `json:"path,omitempty"` // set for a file or directory
	Expected    json.RawMessage `json:"expected"`
	Observed    json.RawMessage `json:"observed"`
	Since       time.Time       `json:"since"`
	Sync        Sync            `json:"sync"` // SyncDrifted, SyncUnchecked or SyncWaived
	Message     string          `json:"message"`
	Cause       string          `json:"cause,omitempty"`    // the likely one
	Sequence    uint64          `json:"sequence,omitempty"` // sequence number of the last alert
	// Resource identifies the resource even after it is renamed. See AlertMark.Resource.
	Resource   string      `json:"resource,omitempty"`
	Correction Correction  `json:"correction,omitzero"`
	Adopted    bool        `json:"adopted,omitempty"` // the description now has the observed state
	Output     DriftOutput `json:"output,omitzero"`
}

// DriftOutput holds the error output for a host with secrets, because programs may have printed those secrets. The
// row's other fields contain a placeholder instead.
type DriftOutput struct {
	Check      string `json:"check,omitempty"`
	Correction string `json:"correction,omitempty"`
}

// Table names the table of drifted resources.
func (*DriftRow) Table() string { return "drift" }

// Key is made of the host's id and a digest of the application's id or name, the resource type and the resource's name.
// It is short whatever the name is, since one commit has to delete all drift of a host.
func (d *DriftRow) Key() string {
	app := cmp.Or(d.AppID, "="+d.Application)

	sum := sha256.Sum256([]byte(app + "/" + d.Type + "/" + d.Name))
	return d.HostID + "/" + hex.EncodeToString(sum[:8])
}

// Ranges returns the drift of the host.
func (d *DriftRow) Ranges() []string { return []string{DriftOf(d.HostID)} }

// Parent returns the host.
func (d *DriftRow) Parent() (table, key string) { return "host", d.HostID }

// DriftOf returns the range of a host's drifted resources.
func DriftOf(hostID string) string { return "host/" + hostID }

// The resource types in the identifiers of drift and in the origin of tasks (contract section 4.4). Directories are an
// addition to the contract.
const (
	TypeServices     = "services"
	TypeFiles        = "files"
	TypePackages     = "packages"
	TypeUsers        = "users"
	TypeGroups       = "groups"
	TypeRepositories = "repos"
	TypeDirectories  = "directories"
)

// HasFreeText reports whether the observed state of a type's resources can have any text, such as a secret that
// somebody wrote on the machine.
func HasFreeText(word string) bool {
	return word == TypeUsers || word == TypeRepositories || IsEntryType(word)
}

// ResourceType returns ComodIT's name for the type of a drifted resource, one of the six in contract section 3.6.
// Directories and other resource types are shown as files, because the published client fails on unknown types.
func ResourceType(word string) string {
	switch word {
	case TypeServices:
		return "serviceResource"
	case TypePackages:
		return "packageResource"
	case TypeUsers:
		return "userResource"
	case TypeGroups:
		return "groupResource"
	case TypeRepositories:
		return "repoResource"
	}

	return "fileResource"
}

// MonitoringAlert reports that a sensor's value crossed a threshold (contract section 3.3).
type MonitoringAlert struct {
	Timestamp     string `json:"timestamp"`
	Type          string `json:"collection"`     // type of the sensor
	Property      string `json:"property"`       // name of the sensor
	Output        string `json:"output"`         // the measured value
	Threshold     string `json:"threshold"`      // the limit that it crossed
	Level         string `json:"level"`          // severity
	CompareMethod string `json:"compare_method"` // how value and limit are compared
}

// Title returns the path of a file or directory, and the name of any other resource.
func (d *DriftRow) Title() string { return cmp.Or(d.Path, d.Name) }

// HasApplied reports whether a task of the change has succeeded on a drifted resource. The tasks must be loaded.
func (c *Change) HasApplied(drift *DriftRow) bool {
	return slices.ContainsFunc(c.Tasks, func(task Task) bool { return task.Status() == TaskOK && drift.IsOf(&task) })
}

// IsOutage reports whether the drift is a service or container that is down or unhealthy, and is not waived.
func (d *DriftRow) IsOutage() bool {
	observed, _ := resourcetype.ParseObject(d.Observed) // it is empty if it was too large
	return d.Sync == SyncDrifted && (observed["running"] == false || observed[resourcetype.Unhealthy] != nil)
}

// IsOf reports whether the drift concerns the resource of a task.
func (d *DriftRow) IsOf(task *Task) bool {
	return task.AppID == d.AppID && task.Origin.Type == d.Type && task.Origin.Name == d.Name
}
