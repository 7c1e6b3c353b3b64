package spec

import (
	"encoding/json"

	"github.com/muster-hq/muster/fsm/model"
)

// TimeFormat is the format of timestamps in JSON (contract section 6), for time.Format.
const TimeFormat = "2006-01-02T15:04:05.000-0700"

// List is the envelope of lists (contract section 1.4). Cursor is set if a page was requested and there are more items.
type List[T any] struct {
	Count  int    `json:"count"`
	Items  []T    `json:"items"`
	Cursor string `json:"cursor,omitempty"`
}

// WithCursor returns the list with a cursor.
func (l List[T]) WithCursor(cursor string) any {
	l.Cursor = cursor
	return l
}

// ChangeList is the list of a host's changes.
type ChangeList struct {
	List[model.ChangeView]
	// ToCome lists the rollouts whose changes for this host are not planned yet.
	ToCome []model.UpcomingChange `json:"toCome,omitempty"`
}

// Done is the response to a successful request that has nothing else to return.
type Done struct {
	Done bool `json:"done"` // always true
}

// Restored is the response to the restore of a snapshot.
type Restored struct {
	Done   bool            `json:"done"`   // always true
	Paused []PausedRollout `json:"paused"` // the rollouts that were open in the snapshot
}

// PausedRollout is a rollout that a restore has paused.
type PausedRollout struct {
	Organization string `json:"organization"`
	ID           string `json:"id"`
	Description  string `json:"description"`
}

// Verification is the response to valid credentials.
type Verification struct {
	Username string `json:"username,omitempty"` // without a one-time code: who the caller is
	JWT      string `json:"jwtToken,omitempty"` // with a one-time code: the token of a new session
}

// FileLink is a URL that returns a rendered file once, without credentials.
type FileLink struct {
	URL     string `json:"url"`     // it contains a secret
	Expires string `json:"expires"` // when it stops working; not in the contract
}

// VNCAddress is the address of a machine's VNC console.
type VNCAddress struct {
	Hostname string `json:"hostname"` // "" if there is no console
	Port     string `json:"port"`     // TCP port, in decimal
}

// SensorStatus is what the agent reads from a sensor or resource.
type SensorStatus struct {
	Status map[string]json.RawMessage `json:"status"` // the value, by the name in the path
}

// ResourceProperty is a property of a package or module. They are not built, so their lists are empty.
type ResourceProperty struct{}

// FileDiff compares a file on a host with its desired content.
type FileDiff struct {
	Path string `json:"path"` // on the machine
	// Diff is a unified diff between the versions that its first two lines name. It is empty if nothing differs.
	Diff  string `json:"diff"`
	Lines int    `json:"lines"`          // number of differing lines
	Note  string `json:"note,omitempty"` // why there is no diff
	// ShowsDrift is true if the diff leads from the applied content to the machine's file. Otherwise it leads from the
	// machine's file to the desired content.
	ShowsDrift bool `json:"showsDrift,omitempty"`
}

// Problem is the body of an error, with the contract's error messages and the fields of RFC 9457.
type Problem struct {
	Error     []string   `json:"error"`  // messages that say what to change
	Type      string     `json:"type"`   // URI of the kind of error
	Title     string     `json:"title"`  // short name of the kind of error
	Status    int        `json:"status"` // HTTP status code
	Code      model.Code `json:"code"`
	RequestID string     `json:"requestId"` // id of the request in the server's log
	// Paths has the field that each message is about, such as files[1].when, or "" for a message about no single field.
	Paths []string `json:"paths,omitempty"`
	// Line is the line of the template or YAML that the first message is about, counted from 1.
	Line int `json:"line,omitempty"`
	// Kind singles out an error that a client can help with, where the code says too little.
	Kind model.ErrorKind `json:"kind,omitempty" enum:"one_time_code,needs_approval,overridable,no_host,no_setting"`
	// Subject is the revision that can be overridden, or the host or setting that was not found.
	Subject string `json:"subject,omitempty"`
}

// ContentTypeProblem is the content type of a Problem.
const ContentTypeProblem = "application/problem+json"

// Headers for credentials (contract section 1.2).
const (
	HeaderAppKey = "X-ComodIT-AppKey"
	HeaderJWT    = "X-ComodIT-JwtToken"
	HeaderTOTP   = "X-ComodIT-TotpToken"
)

// Response headers. Index and Epoch identify the state that the request read or produced. For a stale read,
// Age is how old that state may be in milliseconds, or "unknown".
const (
	HeaderRequestID = "X-Request-Id"
	HeaderIndex     = "X-Muster-Index"
	HeaderEpoch     = "X-Muster-Epoch"
	HeaderAge       = "X-Muster-Age-Ms"
	HeaderReplayed  = "Idempotency-Replayed"
	HeaderBatch     = "X-Muster-Batch"    // wave size, if the rollout proceeds in waves
	HeaderRollout   = "X-Muster-Rollout"  // IDs of the resulting rollouts, separated by commas
	HeaderRevision  = "X-Muster-Revision" // number of the resulting revision, for GET {O}/revisions/{revision}
	HeaderDeleting  = "X-Muster-Deleting" // "under way" if a deletion continues after the response
	HeaderWarning   = "X-Muster-Warning"  // one per warning about the body, the changes or a selector
	HeaderChanges   = "X-Muster-Changes"  // progress after waiting: "processed=3, failed=1, pending=0"
)

// HeaderAwaitedBy lists the environments that get the new revision only by promotion. Their names are percent-encoded,
// and separated by commas.
const HeaderAwaitedBy = "X-Muster-Awaited-By"

// HeaderIdempotencyKey identifies a request, so that it takes effect only once even if it is sent again.
const HeaderIdempotencyKey = "Idempotency-Key"

// PreferStrict is the value of the Prefer header (RFC 7240) that makes the server reject a body if any part of it would
// have no effect. Without it, the response has a HeaderWarning for each such part.
const PreferStrict = "handling=strict"

// HeaderCLIVersion is the header in which Muster's command line sends its version. The server refuses changes from a
// version that it no longer supports.
const HeaderCLIVersion = "X-Muster-Cli-Version"

// ServerVersion identifies the program of the node that responds.
type ServerVersion struct {
	Version string `json:"version"` // such as 0.1.0
}

// HeaderPassword is the header in which a session sends its user's password, percent-encoded, to change how an account
// logs in.
const HeaderPassword = "X-Muster-Password"

// UserAccount is the body that creates a user.
type UserAccount struct {
	Username string `json:"username"`
	Password string `json:"password"`           // at least 8 characters
	Fullname string `json:"fullname,omitempty"` // the person's name
	Email    string `json:"email,omitempty"`    // email address
	Admin    bool   `json:"admin,omitempty"`    // cluster administrator, who manages users, organizations and the cluster
}

// Password is the body that replaces a user's password.
type Password struct {
	Password string `json:"password"` // the new one; at least 8 characters
	// Current is the caller's current password. A session must send it, either here or in X-Muster-Password.
	Current string `json:"current,omitempty"`
}

// Preview is the body that renders a template for a host.
type Preview struct {
	Template string `json:"template"` // in FreeMarker
	// Application is the application on the host whose settings are used. By default, the host's settings are used.
	Application string `json:"application,omitempty"`
	// Context is "platform" or "distribution", to use that part of the host instead of an application.
	Context   string           `json:"context,omitempty"`
	Delimiter *model.Delimiter `json:"delimiter,omitempty"` // default ${ and }

	// Expand is true to return the application as JSON, as the host would receive it, instead of rendering a template. The
	// application need not be installed.
	Expand   bool               `json:"expand,omitempty"`
	Document *model.Application `json:"document,omitempty"` // expand this document in place of the stored application
}

// ApplicationYAML is an application both as YAML and as a document. A request has one of them, and the response has the
// other.
type ApplicationYAML struct {
	Name     string             `json:"name,omitempty"`     // the application's name, unless the YAML has one
	YAML     string             `json:"yaml,omitempty"`     // the application as people write it, with short forms
	Document *model.Application `json:"document,omitempty"` // the application as the other routes accept it
	// Lines is the line in the YAML for each path in the document, such as `files.0.mode`
	Lines map[string]int `json:"lines,omitempty" readonly:"true"`
}

// ConsoleOutput is output of a machine's serial console.
type ConsoleOutput struct {
	Text   string `json:"text"`   // without escape sequences and known secrets
	Cursor string `json:"cursor"` // as the parameter after, it selects the output that follows
}

// EnrollTokenRequest is the body that creates an enrollment token.
type EnrollTokenRequest struct {
	// Uses is how many agents may enroll with the token. The default is 1, and 0 means unlimited.
	Uses         *int              `json:"uses,omitempty"`
	Expires      string            `json:"expires"`                // from now: "24h" (the default), "30m"
	Labels       map[string]string `json:"labels,omitempty"`       // labels for the hosts that enroll
	Applications []string          `json:"applications,omitempty"` // installed on its hosts
	// Host is the only host that the token is valid for. The host must not have a machine.
	Host string `json:"host,omitempty"`
	// TakeOver is true if a machine may take over any host with its name that has no machine, even a host with secrets or
	// different labels.
	TakeOver bool `json:"takeOver,omitempty"`
	// Ephemeral makes Muster retire each host that has been offline for this long, such as "15m". The minimum is 5m.
	Ephemeral string `json:"ephemeral,omitempty"`
	// Observe is true if the hosts that enroll are observed, so that Muster changes nothing on them.
	Observe bool `json:"observe,omitempty"`
}

// EnrollToken is an enrollment token. Token, Line and Warnings are only in the response to its creation.
type EnrollToken struct {
	ID           string `json:"id"`
	Organization string `json:"organization"`
	Environment  string `json:"environment"`
	Uses         int    `json:"uses"` // how many agents may enroll with it; 0 is any number
	Used         int    `json:"used"` // how many have enrolled
	Expires      string `json:"expires"`
	Token        string `json:"token,omitempty"` // the secret
	model.OwnerMark

	Labels       map[string]string `json:"labels,omitempty"`       // labels for the hosts that enroll
	Applications []string          `json:"applications,omitempty"` // installed on its hosts
	Host         string            `json:"host,omitempty"`         // the only host that it is for
	// TakeOver is true if machines may take over hosts that have secrets or different labels.
	TakeOver bool `json:"takeOver,omitempty"`
	Observe  bool `json:"observe,omitempty"` // its hosts are observed, so Muster changes nothing on them
	// Ephemeral is how long its hosts may be offline before Muster retires them.
	Ephemeral string `json:"ephemeral,omitempty"`
	// Line is the shell command that installs the agent. It contains the token.
	Line     string   `json:"line,omitempty"`
	Warnings []string `json:"warnings,omitempty"` // why the line may not work
}

// Event reports that an object changed. It does not include the object's content.
type Event struct {
	Cursor       string `json:"cursor"` // cursor for the events after this one
	Time         string `json:"time"`
	Organization string `json:"organization,omitempty"` // its name, or its id after it was deleted
	Kind         string `json:"kind"`                   // "host.created", "setting.updated", "change.deleted"
	Object       string `json:"object"`                 // id of the object
	// Path is the object's path below the API root at the time of the event.
	Path  string `json:"path"`
	Actor string `json:"actor,omitempty"` // who changed it
	// Waiting is why an open change is waiting when the event is sent. It is also set for a host whose agent connected or
	// disconnected.
	Waiting string `json:"waiting,omitempty"`
	model.EventNote
}

// EventList is a list of events, oldest first. Cursor is the cursor for the next events, also if the list is empty.
type EventList struct {
	Count  int     `json:"count"`
	Items  []Event `json:"items"`
	Cursor string  `json:"cursor"`
}

// JoinRequest makes an empty server a member of another cluster.
type JoinRequest struct {
	Address string `json:"address"` // of a member of that cluster
	Token   string `json:"token"`   // a join token of that cluster
}

// Schedule has the next times at which a workflow would run.
type Schedule struct {
	Runs []string `json:"runs"` // at most five
}
