package model

import (
	"fmt"
	"strconv"
	"sync/atomic"
	"time"
)

// The documents that every agent provides without plugins, and keeps current.
const (
	DocumentFacts    = "facts"
	DocumentPackages = "packages"
	DocumentCommands = "commands"
	DocumentUpdates  = "updates"
	DocumentSources  = "sources"
)

// UpdatesState is the most urgent kind of update that is available for a host.
type UpdatesState string

// The states of updates.
const (
	UpdatesUnknown UpdatesState = "unknown" // the package index is old, missing or incomplete
	// UpdatesUnfinished means that packages are only partly installed, or that a patch or reboot has broken a service.
	UpdatesUnfinished UpdatesState = "unfinished"
	UpdatesSecurity   UpdatesState = "security"
	UpdatesAny        UpdatesState = "any"
	UpdatesHeld       UpdatesState = "held" // patching would install none of the updates, and none is for security
	UpdatesNone       UpdatesState = "none"
)

// HostUpdates summarizes the package updates that are available for a host.
type HostUpdates struct {
	State    UpdatesState `json:"state"`
	Pending  int          `json:"pending"`          // number of packages that patching would upgrade
	Security int          `json:"security"`         // number of missing security updates, including held ones
	Held     int          `json:"held,omitempty"`   // number of updates that patching would not install
	Reboot   bool         `json:"reboot,omitempty"` // the machine needs a reboot
	// Unfinished is the number of partly installed packages, and of services that a patch or reboot has broken.
	Unfinished int `json:"unfinished,omitempty"`
	// Unclassified means that the host's repositories don't say which updates are for security.
	Unclassified bool `json:"unclassified,omitempty"`
}

// Execution describes one execution of an inventory command.
type Execution struct {
	At         time.Time `json:"at"` // when it was recorded, by the leader's clock
	DurationMS int64     `json:"durationMs,omitempty"`
	ExitStatus int       `json:"exitStatus,omitempty"`
}

// DocumentVersion is a response of an inventory command that differs from the response before it.
type DocumentVersion struct {
	Execution
	Version int    `json:"version"` // from 1
	Format  string `json:"format"`  // result_format of the plugin
	Digest  string `json:"digest"`  // digest of the JSON content
	Size    int    `json:"size"`
}

// DocumentRow is the row of the latest response of a host to an inventory command.
type DocumentRow struct {
	OrgID   string          `json:"orgId"`
	HostID  string          `json:"hostId"`
	Command string          `json:"command"`
	Latest  DocumentVersion `json:"latest,omitzero"` // zero if the command has always failed
	Checked Execution       `json:"checked"`         // the last execution
	Error   string          `json:"error,omitempty"` // error from the last execution
	// Outdated is true if Error only says that the package index has become too old since then.
	Outdated bool   `json:"outdated,omitempty"`
	History  string `json:"history,omitempty"` // id of its DocumentHistory, from the second version on
	// Logged is the digest of the missing security updates that were last added to the host's history. Only the document
	// "updates" has one.
	Logged string `json:"logged,omitempty"`

	// Decoded and Searched cache what readers derive from the content.
	Decoded  atomic.Value `json:"-"`
	Searched atomic.Value `json:"-"`
}

// Table names the table of documents.
func (*DocumentRow) Table() string { return "document" }

// Key is made of the host's id and the command.
func (d *DocumentRow) Key() string { return DocumentKey(d.HostID, d.Command) }

// Ranges returns the documents of the host.
func (d *DocumentRow) Ranges() []string { return []string{ObjectsOf(d.HostID)} }

// Parent returns the host.
func (d *DocumentRow) Parent() (table, key string) { return "host", d.HostID }

// DocumentKey returns the key of a DocumentRow.
func DocumentKey(hostID, command string) string { return hostID + "/" + command }

// DocumentHistory is the row that owns the earlier versions of an inventory document. There may be too many versions to
// delete in the same commit as the document, so the history remains until they are deleted later. A new document with
// the same key gets a new history.
type DocumentHistory struct {
	ID       string    `json:"id"`
	OrgID    string    `json:"orgId"`
	Document string    `json:"document"`          // key of the DocumentRow
	First    time.Time `json:"first"`             // time of version 1, which may be deleted
	Oldest   int       `json:"oldest"`            // number of the oldest version that is kept
	Latest   int       `json:"latest"`            // number of the version that has no DocumentVersionRow yet
	Size     int       `json:"size"`              // total size of the earlier versions
	Replaced time.Time `json:"replaced,omitzero"` // when the oldest version was replaced
	Base     string    `json:"base,omitempty"`    // digest of the version to which the next one is stored as a difference
	Dates    string    `json:"dates,omitempty"`   // for packages: digest of a record of when each one changed
}

// Table names the table of document histories.
func (*DocumentHistory) Table() string { return "documenthistory" }

// Key returns the history's id.
func (h *DocumentHistory) Key() string { return h.ID }

// Ranges returns the histories of the organization.
func (h *DocumentHistory) Ranges() []string { return []string{ObjectsOf(h.OrgID)} }

// Parent returns the organization.
func (h *DocumentHistory) Parent() (table, key string) { return "organization", h.OrgID }

// DocumentVersionRow is the row of an earlier version of a document. Its value is the content with its Digest, or else
// a difference to the content Base.
type DocumentVersionRow struct {
	DocumentVersion
	OrgID    string    `json:"orgId"`
	History  string    `json:"history"` // ID of the DocumentHistory
	Replaced time.Time `json:"replaced"`

	Base  string `json:"base,omitempty"`  // digest of the content that Delta applies to
	Delta []byte `json:"delta,omitempty"` // a zstd frame with the base as dictionary
	Sum   []byte `json:"sum,omitempty"`   // replaces Digest, which would keep the content alive
}

// Table names the table of document versions.
func (*DocumentVersionRow) Table() string { return "documentversion" }

// Key is made of the history's id and the number of the version.
func (v *DocumentVersionRow) Key() string { return DocumentVersionKey(v.History, v.Version) }

// Ranges returns the versions of the history.
func (v *DocumentVersionRow) Ranges() []string { return []string{ObjectsOf(v.History)} }

// Parent returns the history.
func (v *DocumentVersionRow) Parent() (table, key string) { return "documenthistory", v.History }

// DocumentVersionKey returns the key of a DocumentVersionRow.
func DocumentVersionKey(history string, version int) string {
	return history + "/" + strconv.Itoa(version)
}

// OpenRuns is the range of the open runs of all organizations.
const OpenRuns = "open"

// The states of a run.
const (
	RunOpen       = "open"
	RunDone       = "done"
	RunCanceled   = "canceled"
	RunExpired    = "expired"
	RunSuperseded = "superseded" // a later run asks the same of the hosts that were offline
)

// RunRow is the row of a run: the request to some hosts to execute an inventory command.
type RunRow struct {
	ID       string    `json:"id"`
	OrgID    string    `json:"orgId"`
	Command  string    `json:"command"`
	Selector string    `json:"selector" secret:"true"`
	By       string    `json:"by"`
	Created  time.Time `json:"created"`
	Expires  time.Time `json:"expires"`
	State    string    `json:"state"`
	Hosts    string    `json:"hosts" secret:"true"`    // digest of the content with the sorted ids of the hosts
	Answered []byte    `json:"answered" secret:"true"` // one bit for each of them
	Failed   []byte    `json:"failed" secret:"true"`   // one bit per host, like Answered
	Batches  int       `json:"batches"`                // number of its RunAnswers rows
}

// Table names the table of runs.
func (*RunRow) Table() string { return "run" }

// Key returns the run's id.
func (r *RunRow) Key() string { return r.ID }

// Ranges returns the runs of the organization, all runs, and the open ones.
func (r *RunRow) Ranges() []string {
	if r.State == RunOpen {
		return []string{ObjectsOf(r.OrgID), OpenRuns}
	}

	return []string{ObjectsOf(r.OrgID)}
}

// Parent returns the organization.
func (r *RunRow) Parent() (table, key string) { return "organization", r.OrgID }

// HostAnswer is the outcome of a run on one host.
type HostAnswer struct {
	HostID     string `json:"hostId"`
	Command    string `json:"command,omitempty"` // name of the document, if the run names an alias
	Version    int    `json:"version,omitempty"` // document version; 0 if the response has no value
	Changed    bool   `json:"changed,omitempty"`
	DurationMS int64  `json:"durationMs,omitempty"`
	ExitStatus int    `json:"exitStatus,omitempty"`
	Error      string `json:"error,omitempty"`
}

// RunAnswers is the row of the responses to a run that were recorded in one commit.
type RunAnswers struct {
	OrgID   string       `json:"orgId"`
	RunID   string       `json:"runId"`
	Batch   int          `json:"batch"` // from 0
	Answers []HostAnswer `json:"answers"`
}

// Table names the table of responses.
func (*RunAnswers) Table() string { return "runanswers" }

// Key is made of the run's id and the batch.
func (a *RunAnswers) Key() string { return fmt.Sprintf("%s/%06d", a.RunID, a.Batch) }

// Ranges returns the responses of the run.
func (a *RunAnswers) Ranges() []string { return []string{ObjectsOf(a.RunID)} }

// Parent returns the run.
func (a *RunAnswers) Parent() (table, key string) { return "run", a.RunID }

// View is a CouchDB view: the JavaScript source of its functions.
type View struct {
	Map    string `json:"map"`              // a JavaScript function that emits rows
	Reduce string `json:"reduce,omitempty"` // a function, or _count, _sum or _stats
}

// DesignRow is the row of a CouchDB design document.
type DesignRow struct {
	Object
	Views map[string]View `json:"views"`
}

// Table names the table of design documents.
func (*DesignRow) Table() string { return "design" }
