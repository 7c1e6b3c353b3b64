package model

import (
	"encoding/json"
	"strconv"
	"strings"
)

// Sync says whether a machine matches its desired state, or why it doesn't (contract section 4.2).
type Sync string

// The values of Sync. A host has the first that applies.
const (
	SyncDrifted    Sync = "DRIFTED"           // the machine changed
	SyncUnchecked  Sync = "CANNOT_BE_CHECKED" // the agent fails to compare a resource
	SyncPending    Sync = "PENDING"           // a change is open, or a write is still being planned
	SyncNotApplied Sync = "NOT_APPLIED"       // the description changed, and the machine did not get it
	SyncUnknown    Sync = "UNKNOWN"           // no difference is known, but the agent cannot report one
	InSync         Sync = "IN_SYNC"
)

// SyncWaived marks a resource whose drift is accepted for a time. No host has this value.
const SyncWaived Sync = "WAIVED"

// SyncStatus explains why a host is not in sync with its desired state.
type SyncStatus struct {
	Sync      Sync           `json:"sync,omitempty"`   // absent for a host without a machine
	Reason    string         `json:"reason,omitempty"` // why the host is in this state
	Resources []SyncResource `json:"resources"`        // those that are not in sync
}

// SyncResource is a resource that is not in sync. One that has drifted and is not applied is listed twice.
type SyncResource struct {
	ID      string `json:"id"` // applications/APPLICATION/TYPE/NAME; "" if the resources are not named
	Sync    Sync   `json:"sync"`
	Message string `json:"message"`
	Command string `json:"command,omitempty"` // the command line that brings it in sync
}

// ID returns the identifier of a resource in contract section 4.4.
func (o Origin) ID() string { return "applications/" + o.Application + "/" + o.Type + "/" + o.Name }

// Title names a resource in a message. path is the path of a file or directory, and otherwise "". Their names in the
// application mean nothing to someone who hasn't read it, so the path takes their place.
func (o Origin) Title(path string) string {
	if path == "" {
		return o.ID()
	}

	return path + " of application " + o.Application
}

// AppliedRow records which tasks have reached a host's machine. It remains after the changes are deleted.
type AppliedRow struct {
	OrgID  string `json:"orgId"`
	HostID string `json:"hostId"`
	// Catalogs hold the tasks that reached the machine, the oldest first. The last task of a resource counts.
	Catalogs []Catalog `json:"catalogs,omitempty"`
	// Compare says that the catalogs are to be compared with the description once the host has no open change.
	Compare bool `json:"compare,omitempty"`
	// Secrets is the digest of a JSON list of the secret values that the host had, so that they stay masked after they
	// change.
	Secrets string `json:"secrets,omitempty"`
	// Unfinished has the IDs of the applications whose installation was planned and has not succeeded yet. Their _install
	// handlers are still due, and their _uninstall handlers don't run.
	Unfinished []string `json:"unfinished,omitempty"`
	// Due has the triggers whose handlers were part of a change, and have not finished.
	Due []DueTrigger `json:"due,omitempty"`
	// Removals has the uninstallations that were part of a change, and have not succeeded, in the order in which they run.
	Removals []Removal `json:"removals,omitempty"`
	// Exhausted has the failures of applications whose expansion has exhausted its budget, by the id of the application.
	Exhausted map[string]Exhaustion `json:"exhausted,omitempty"`
	// Teardowns has the numbers of the latest teardowns that have run since the machine last had its desired state.
	Teardowns []int `json:"teardowns,omitempty"`
	// Installed has, while the host is observed, the IDs of the applications that were really installed before that.
	Installed []string `json:"installed,omitempty"`
	// BeforeObserving is, while the host is observed, what Catalogs was before that. Only these tasks were really applied.
	BeforeObserving []Catalog `json:"beforeObserving,omitempty"`
}

// Removal has what it takes to plan the uninstallation of an application, even after the application was deleted.
type Removal struct {
	// The entry of the last target that had the application: see plan.TargetEntry. The digests also keep the manifests
	// from being garbage collected.
	AppID    string `json:"appId"`
	Manifest string `json:"manifest"`
	Shape    string `json:"shape,omitempty"`
	Fallback string `json:"fallback,omitempty"`

	Purge        bool `json:"purge,omitempty"`
	SkipHandlers bool `json:"skipHandlers,omitempty"`
	Started      bool `json:"started,omitempty"` // one of its tasks may have had an effect
}

// DueTrigger is an event on a host that an application has yet to handle. It names the cause rather than the failed
// action, so that it still applies after the handler has been corrected.
type DueTrigger struct {
	AppID  string   `json:"appId"`
	Name   string   `json:"name"`           // a setting's key, a resource's address, "_install" or "_uninstall"
	Done   []string `json:"done,omitempty"` // the actions that must not run again, sorted
	Change int      `json:"change"`         // number of the newest change that was to handle it
	// Undelivered says that the machine may lack the setting's value, because that change was canceled or has not applied
	// all resources of the application.
	Undelivered bool `json:"undelivered,omitempty"`
}

// Exhaustion records that expanding an application for a host takes more than the template budget.
type Exhaustion struct {
	Inputs string `json:"inputs"` // digest of the application and of the values that it reads
	Error  string `json:"error"`
}

// Table names the table.
func (*AppliedRow) Table() string { return "applied" }

// Key returns the host's id.
func (a *AppliedRow) Key() string { return a.HostID }

// Ranges returns TornDownHostsOf if a teardown has run.
func (a *AppliedRow) Ranges() []string {
	if len(a.Teardowns) == 0 {
		return nil
	}

	return []string{TornDownHostsOf(a.OrgID)}
}

// TornDownHostsOf returns the range of an organization's machines on which a retirement has started to uninstall
// applications.
func TornDownHostsOf(orgID string) string { return "torndown/" + orgID }

// Parent returns the host.
func (a *AppliedRow) Parent() (table, key string) { return "host", a.HostID }

// NotAppliedRow exists while part of a host's desired state has not been applied to its machine.
type NotAppliedRow struct {
	OrgID   string `json:"orgId"`
	HostID  string `json:"hostId"`
	Message string `json:"message"` // names the first resources; all who may read the host may see it
	// Unsent names the applications with differences that were held back, such as a value that was saved without
	// handlers. Broken names the applications with any other difference.
	Unsent []string `json:"unsent,omitempty"`
	Broken []string `json:"broken,omitempty"`
}

// Table names the table.
func (*NotAppliedRow) Table() string { return "notapplied" }

// Key returns the host's id.
func (n *NotAppliedRow) Key() string { return n.HostID }

// Ranges returns none.
func (*NotAppliedRow) Ranges() []string { return nil }

// Parent returns the host.
func (n *NotAppliedRow) Parent() (table, key string) { return "host", n.HostID }

// UnlistedDrift is one shard of the set of a host's drifted resources that have no drift record, because the record was
// deleted or the host had too many. The set is sharded so that an alert rewrites only a small part of it.
type UnlistedDrift struct {
	HostID string `json:"hostId"`
	Part   int    `json:"part"`
	Hashes []byte `json:"hashes"` // concatenated fixed-length hashes of the resources
}

// Table names the table.
func (*UnlistedDrift) Table() string { return "unlisted" }

// Key is made of the host's id and the number of the part.
func (u *UnlistedDrift) Key() string { return u.HostID + "/" + strconv.Itoa(u.Part) }

// Ranges returns the parts of the host.
func (u *UnlistedDrift) Ranges() []string { return []string{UnlistedDriftOf(u.HostID)} }

// Parent returns the host.
func (u *UnlistedDrift) Parent() (table, key string) { return "host", u.HostID }

// UnlistedDriftOf returns the range of a host's unlisted drift.
func UnlistedDriftOf(hostID string) string { return "host/" + hostID }

// EventNote is what an event says about a host, as of the time of the event.
type EventNote struct {
	Environment string `json:"environment,omitempty"`
	Host        string `json:"host,omitempty"`
	Sync        Sync   `json:"sync,omitempty"`
	Message     string `json:"message,omitempty"`

	// These fields are set only for the host.state event.
	Summary  *HostSummary `json:"summary,omitempty"`
	Previous HostStatus   `json:"previous,omitempty"` // absent for a new host
}

// ParseEventNote returns the note of an event. It is empty if the event has none.
func ParseEventNote(note string) EventNote {
	var n EventNote
	if note == "" || json.Unmarshal([]byte(note), &n) != nil {
		return EventNote{}
	}

	return n
}

// Flags returns the flags that name the host on the command line, quoted for a shell.
func (h *Host) Flags() string {
	return "--host " + ShellWord(h.Name) + " --env " + ShellWord(h.Environment) + " --org " + ShellWord(h.Organization)
}

// Arguments returns the end of a command line that takes the host as its argument, quoted for a shell.
func (h *Host) Arguments() string {
	scope := "--env " + ShellWord(h.Environment) + " --org " + ShellWord(h.Organization)
	if strings.HasPrefix(h.Name, "-") {
		return scope + " -- " + ShellWord(h.Name)
	}

	return ShellWord(h.Name) + " " + scope
}

// ShellWord quotes a name for a shell if it needs that.
func ShellWord(name string) string {
	if name != "" && strings.Trim(name, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_.@:+-") == "" {
		return name
	}

	return "'" + strings.ReplaceAll(name, "'", `'\''`) + "'"
}
