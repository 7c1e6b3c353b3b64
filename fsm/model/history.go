package model

import (
	"hash/fnv"
	"strconv"
	"time"
)

// The history of an organization's hosts is stored in logs, which outlive the hosts.
const (
	historyLogs = "history/"

	// HistoryShards is the number of logs over which an organization's hosts are spread. One log for each host would
	// take too much memory, and one for all would make a timeline slow to read. The number must never change.
	HistoryShards = 8
)

// HostLogOf returns the name of the log with a host's HistoryRecords. Other hosts share it.
func HostLogOf(orgID, hostID string) string {
	hash := fnv.New32a()
	_, _ = hash.Write([]byte(hostID)) // a hash never fails
	return HostLogShard(orgID, int(hash.Sum32()%HistoryShards))
}

// HostLogShard returns the name of one of an organization's HistoryShards logs.
func HostLogShard(orgID string, shard int) string {
	return historyLogs + orgID + "/" + strconv.Itoa(shard)
}

// PatchLogOf returns the name of the log of the packages that patching has upgraded.
func PatchLogOf(orgID string) string { return historyLogs + orgID + "/patches" }

// MissingUpdatesLogOf returns the name of the log of the security updates that hosts have reported as pending.
func MissingUpdatesLogOf(orgID string) string { return historyLogs + orgID + "/updates" }

// DeletedHostLogOf returns the name of the log of an organization's deleted hosts.
func DeletedHostLogOf(orgID string) string { return historyLogs + orgID + "/deleted" }

// HistoryKind says what a HistoryRecord describes.
type HistoryKind string

// The kinds of records in HostLogOf.
const (
	HistoryEdit    HistoryKind = "edit" // an action on a selection that needed no change on the machine
	HistoryChange  HistoryKind = "change"
	HistoryPatch   HistoryKind = "patch"   // a change that installs updates or reboots
	HistoryPackage HistoryKind = "package" // the host has reported different packages, whoever changed them
	HistoryCommand HistoryKind = "command"
	HistorySession HistoryKind = "session"
	HistoryDrift   HistoryKind = "drift"
	HistoryNotice  HistoryKind = "notice"
)

// The kinds of records in the other logs of the history.
const (
	HistoryUpgrades HistoryKind = "upgrades" // in PatchLogOf
	HistoryMissing  HistoryKind = "missing"  // in MissingUpdatesLogOf; replaces the host's previous record
	HistoryRetired  HistoryKind = "retired"  // in MissingUpdatesLogOf: the host has lost its machine
	HistoryDeleted  HistoryKind = "deleted"  // in DeletedHostLogOf
)

// HistoryRecord is something that happened to a host. It identifies the host by ID, and copies the names that the host
// and its environment had at the time. Logs are not encrypted, and everyone who may view the host can read the record,
// so it must not depend on a secret.
type HistoryRecord struct {
	// HostID and Kind must stay first, because readers find them without decoding the record.
	HostID string      `json:"host"`
	Kind   HistoryKind `json:"kind"`

	EnvID       string `json:"env"`
	Host        string `json:"name"`
	Environment string `json:"environment"`

	Actor    string       `json:"actor,omitempty"`
	Message  string       `json:"message,omitempty"`
	Result   RolloutState `json:"result,omitempty"`
	Step     string       `json:"step,omitempty"` // the task that failed, or the part of a rollout that a command is
	Error    string       `json:"error,omitempty"`
	Millis   int64        `json:"ms,omitempty"` // how long before the record's time the work started
	Change   *int         `json:"change,omitempty"`
	Session  string       `json:"session,omitempty"`  // ID
	Rollouts []string     `json:"rollouts,omitempty"` // IDs; the first one started the work
	Requests []string     `json:"requests,omitempty"` // IDs of the API requests that caused it, as in the audit log

	Packages []PackageChange `json:"packages,omitempty"`
	Omitted  int             `json:"omitted,omitempty"` // packages that did not fit
	Reboot   RebootOutcome   `json:"reboot,omitempty"`

	// Time is when the record was written. The log stores it.
	Time time.Time `json:"-"`
}

// Started returns when the work that the record describes started.
func (h *HistoryRecord) Started() time.Time {
	return h.Time.Add(-time.Duration(h.Millis) * time.Millisecond)
}

// Rollout returns the ID of the rollout that started the work, or "".
func (h *HistoryRecord) Rollout() string {
	if len(h.Rollouts) == 0 {
		return ""
	}

	return h.Rollouts[0]
}

// PatchStatus says what a PatchRow describes.
type PatchStatus string

// The values of PatchStatus.
const (
	PatchInstalled PatchStatus = "installed"
	PatchFailed    PatchStatus = "failed"  // patching left the package in its old version
	PatchMissing   PatchStatus = "missing" // a security update was still pending at the end of the period
	PatchUnknown   PatchStatus = "unknown" // the report is incomplete for this host; the note says why
)

// PatchRow is one package on one host in a patch report. Names are the ones that the host and its environment had at
// the time.
type PatchRow struct {
	Time        string      `json:"time"` // when patching ended, or when the host reported its missing updates
	UUID        string      `json:"uuid"` // ID of the host
	Environment string      `json:"environment"`
	Host        string      `json:"host"`
	Status      PatchStatus `json:"status"`
	Package     string      `json:"package,omitempty"` // name of the package
	Before      string      `json:"before,omitempty"`  // the version that was installed; absent for a new dependency
	After       string      `json:"after,omitempty"`   // the version after patching, or the missing version
	Actor       string      `json:"actor,omitempty"`   // who asked for the patch
	Rollout     string      `json:"rollout,omitempty"` // ID of the rollout
	Note        string      `json:"note,omitempty"`    // the outcome of the reboot, or why the status is unknown
}

// DeletedHost is a host that was deleted, and whose history is still available.
type DeletedHost struct {
	UUID        string `json:"uuid"` // pass it as host_id to read the host's timeline
	Environment string `json:"environment"`
	Host        string `json:"host"`
	Deleted     string `json:"deleted"`         // when it was deleted
	Actor       string `json:"actor,omitempty"` // who deleted it
}

// FormerAccessRow remembers the permissions that members had on a deleted host or environment. They continue to limit
// who sees its history, which would otherwise fall under the permissions of the level above.
type FormerAccessRow struct {
	ID      string                 `json:"id"` // of the host or environment
	OrgID   string                 `json:"orgId"`
	Members map[string]Permissions `json:"members"` // by member, as in GroupRow.Users
}

// Table names the table of former permissions.
func (*FormerAccessRow) Table() string { return "formeraccess" }

// Key returns the ID of the host or environment.
func (f *FormerAccessRow) Key() string { return f.ID }

// Ranges lists the row under its organization and under each member.
func (f *FormerAccessRow) Ranges() []string {
	ranges := []string{ObjectsOf(f.OrgID)}
	for member := range f.Members {
		if IsProviderMember(member) {
			member = ProviderGroupPrefix
		}

		ranges = append(ranges, FormerAccessOf(f.OrgID, member))
	}

	return Union(ranges)
}

// Parent returns the organization.
func (f *FormerAccessRow) Parent() (table, key string) { return "organization", f.OrgID }

// FormerAccessOf returns the range of the deleted hosts and environments on which a user had a group. All groups of the
// OpenID provider share the range for ProviderGroupPrefix.
func FormerAccessOf(orgID, member string) string { return "member/" + orgID + "/" + member }
