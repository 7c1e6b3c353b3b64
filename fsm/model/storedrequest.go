package model

import "time"

// RequestLife is how long a stored request waits for approval.
const RequestLife = 7 * 24 * time.Hour

// RequestState is the state of a stored request.
type RequestState string

// The states of stored requests.
const (
	RequestWaiting   RequestState = "waiting"   // it is waiting for approval
	RequestScheduled RequestState = "scheduled" // it runs when its time has come
	RequestDone      RequestState = "done"      // the write was made; its rollout has the result on the hosts
	RequestFailed    RequestState = "failed"
	RequestRejected  RequestState = "rejected"
	RequestWithdrawn RequestState = "withdrawn"
	RequestExpired   RequestState = "expired"
)

// Open reports whether the write may still be made.
func (s RequestState) Open() bool { return s == RequestWaiting || s == RequestScheduled }

// StoredApply identifies what a stored request for a site applies. Unlike its StoredWrite, it outlasts the request.
type StoredApply struct {
	Site   string `json:"site"`
	Hotfix string `json:"hotfix,omitempty"` // name of the environment
	Digest string `json:"digest"`           // of the commit, the message, and the plan without its repairs
}

// StoredWrite is a request to the API, kept so that it can run later.
type StoredWrite struct {
	Method  string   `json:"method"`
	Path    []string `json:"path"` // decoded segments below the root
	Query   string   `json:"query,omitempty"`
	IfMatch string   `json:"ifMatch,omitempty"`
	Body    string   `json:"body,omitempty"` // digest of a content
	Plan    string   `json:"plan,omitempty"` // id; a scheduled run gets it with the approval
	Binding string   `json:"binding"`        // digest of what the write does apart from its plan
}

// StoredRequestRow is a write that waits for approval or for its time.
type StoredRequestRow struct {
	ID          string       `json:"id"`
	OrgID       string       `json:"orgId"`
	Created     time.Time    `json:"created"`
	Expires     time.Time    `json:"expires"`
	Epoch       uint64       `json:"epoch"`
	Actor       Actor        `json:"actor"`
	Person      string       `json:"person"`            // id of the user, or of the key's owner
	Holders     []string     `json:"holders,omitempty"` // IDs of all users behind the actor when it was stored
	Description string       `json:"description"`
	Write       StoredWrite  `json:"write,omitzero"` // deleted when the request ends
	State       RequestState `json:"state"`
	Apply       StoredApply  `json:"apply,omitzero"` // set if the request applies a site

	EnvID   string   `json:"envId,omitempty"` // environment in the request's path
	HostID  string   `json:"hostId,omitempty"`
	Gated   []string `json:"gated,omitempty"` // ids of the environments that hold it
	Hosts   int      `json:"hosts,omitempty"` // number of hosts that it changes in the gated environments
	Reasons []string `json:"reasons,omitempty"`
	Editors []string `json:"editors,omitempty"` // ids of the persons who wrote what it runs, and may not approve it

	At         time.Time `json:"at,omitzero"` // earliest time at which it runs
	Approver   string    `json:"approver,omitempty"`
	ApproverID string    `json:"approverId,omitempty"`
	Ended      time.Time `json:"ended,omitzero"`
	Error      string    `json:"error,omitempty"`
	Rollouts   []string  `json:"rollouts,omitempty"`
	Workflow   string    `json:"workflow,omitempty"`
	Run        string    `json:"run,omitempty"`

	// ApproverPermissions holds what the approver was allowed to do when they approved: in each of Gated, and under the
	// empty key at the request's own object.
	ApproverPermissions map[string]Permissions `json:"approverPermissions,omitempty"`
}

// Table names the table of stored requests.
func (*StoredRequestRow) Table() string { return "storedrequest" }

// Key returns StoredRequestKey.
func (r *StoredRequestRow) Key() string { return StoredRequestKey(r.OrgID, r.ID) }

// Ranges returns the requests of the organization, and the open ones.
func (r *StoredRequestRow) Ranges() []string {
	if r.State.Open() {
		return []string{ObjectsOf(r.OrgID), OpenRequests}
	}

	return []string{ObjectsOf(r.OrgID)}
}

// Parent returns the organization.
func (r *StoredRequestRow) Parent() (table, key string) { return "organization", r.OrgID }

// StoredRequestKey returns the key of a request. It begins with the organization, so that no id leads to another one.
func StoredRequestKey(orgID, id string) string { return orgID + "/" + id }

// OpenRequests is the range of all stored requests that may still run.
const OpenRequests = "open"

// StoredRequest is a request that is waiting for approval or for its scheduled time. It changes nothing until its state
// is done.
type StoredRequest struct {
	ID           string       `json:"id"`
	Description  string       `json:"description"`
	Actor        string       `json:"actor"`
	Created      string       `json:"created"`
	Expires      string       `json:"expires"` // when it expires if it hasn't run
	State        RequestState `json:"state"`
	Reasons      []string     `json:"reasons"`            // why it was stored
	Environments []string     `json:"environments"`       // environments whose gates apply
	Hosts        int          `json:"hosts"`              // number of hosts that it changes in them
	At           string       `json:"at,omitempty"`       // earliest time at which it runs
	Approver     string       `json:"approver,omitempty"` // who approved it
	Ended        string       `json:"ended,omitempty"`
	Error        string       `json:"error,omitempty"`    // why it failed, or was rejected
	Rollouts     []string     `json:"rollouts,omitempty"` // IDs of the rollouts that it started or continued
	Workflow     string       `json:"workflow,omitempty"` // workflow with stages that the write ran or continued
	Run          string       `json:"run,omitempty"`      // id of that run
	Actions      []string     `json:"actions"`            // what the reader can do now: approve, reject, withdraw

	// Only when one open request is read.
	Plan      *Plan          `json:"plan,omitempty"`      // what it would do
	Command   *HostCommand   `json:"command,omitempty"`   // command that it would run
	Source    *RequestSource `json:"source,omitempty"`    // what it would edit
	PlanError string         `json:"planError,omitempty"` // why there is no plan
}

// RequestSource shows a reviewer the source of everything that a stored request edits or promotes. It never shows a
// secret.
type RequestSource struct {
	Authors     []string         `json:"authors,omitempty"`     // who made the revisions that it promotes
	Objects     []RevisionObject `json:"objects"`               // the first changed objects
	MoreObjects int              `json:"moreObjects,omitempty"` // number of changed objects that are not listed
}
