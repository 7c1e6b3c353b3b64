package spec

import "github.com/muster-hq/muster/fsm/model"

// TimeFormat is the format of timestamps in JSON (contract section 6), for time.Format.
const TimeFormat = "2006-01-02T15:04:05.000-0700"

// List is the envelope of lists (contract section 1.4). Cursor is set if a page was requested and there are more items.
type List[T any] struct {
	Count  int    `json:"count"`
	Items  []T    `json:"items"`
	Cursor string `json:"cursor,omitempty"`
}

// WithCursor returns the list with a cursor.
func (l List[T]) WithCursor(cursor string) any { l.Cursor = cursor; return l }

// ChangeList is the list of a host's changes.
type ChangeList struct {
	List[model.ChangeView]
	// ToCome are writes whose changes for this host are not planned yet.
	ToCome []model.UpcomingChange `json:"toCome,omitempty"`
}

// FileDiff compares a file of a machine with its description.
type FileDiff struct {
	Path  string `json:"path"`
	Diff  string `json:"diff"`           // unified, between the versions that its first two lines name; "" if nothing differs
	Lines int    `json:"lines"`          // how many differ
	Note  string `json:"note,omitempty"` // why there is no diff
}

// Problem is the body of an error, with the contract's error texts and the fields of RFC 9457.
type Problem struct {
	Error     []string   `json:"error"`
	Type      string     `json:"type"`
	Title     string     `json:"title"`
	Status    int        `json:"status"`
	Code      model.Code `json:"code"`
	RequestID string     `json:"requestId"`
}

// ContentTypeProblem is the content type of a Problem.
const ContentTypeProblem = "application/problem+json"

// Headers for credentials (contract section 1.2).
const (
	HeaderAppKey = "X-ComodIT-AppKey"
	HeaderJWT    = "X-ComodIT-JwtToken"
	HeaderTOTP   = "X-ComodIT-TotpToken"
)

// Headers of answers. Index and Epoch are those of the state that was read, or of the write. For a stale read,
// Age is how old that state may be in milliseconds, or "unknown".
const (
	HeaderRequestID = "X-Request-Id"
	HeaderIndex     = "X-Muster-Index"
	HeaderEpoch     = "X-Muster-Epoch"
	HeaderAge       = "X-Muster-Age-Ms"
	HeaderReplayed  = "Idempotency-Replayed"
	HeaderBatch     = "X-Muster-Batch"    // of a write that reaches its hosts in waves: their size
	HeaderRollout   = "X-Muster-Rollout"  // of a write that causes changes: their id in GET {O}/rollouts/{rollout}
	HeaderDeleting  = "X-Muster-Deleting" // of a deletion that continues after its answer: "under way"
	HeaderWarning   = "X-Muster-Warning"  // of a write whose changes have warnings: one for each
	HeaderChanges   = "X-Muster-Changes"  // of a write that waited: "processed=3, failed=1, pending=0"
)

// HeaderIdempotencyKey identifies a write, which is done once even if it is sent again with the same key.
const HeaderIdempotencyKey = "Idempotency-Key"

// HeaderUnseal has the passphrase or age identity for the secrets in an organization's file, in Base64.
const HeaderUnseal = "X-Muster-Unseal"

// ExportRequest is the body that exports an organization. Its secrets are encrypted with a passphrase (at least 12 characters) or
// for age public keys. Without either they are left out.
type ExportRequest struct {
	Passphrase string   `json:"passphrase,omitempty"`
	Recipients []string `json:"recipients,omitempty"`
}

// ImportResult says what was imported.
type ImportResult struct {
	Organization string         `json:"organization"`
	UUID         string         `json:"uuid"`
	Imported     map[string]int `json:"imported"`          // number of objects of each type
	LeftOut      []string       `json:"leftOut,omitempty"` // secrets, and a quota, that must be set again; the first 1000
	LeftOutCount int            `json:"leftOutCount"`
	Paused       []string       `json:"paused,omitempty"` // jobs, webhooks and notification channels that are paused, since the organization is a copy
}

// UserAccount is the body that creates a user.
type UserAccount struct {
	Username string `json:"username"`
	Password string `json:"password"`
	Fullname string `json:"fullname,omitempty"`
	Email    string `json:"email,omitempty"`
	Admin    bool   `json:"admin,omitempty"` // administrator of the site: manages users, organizations and the cluster
}

// Password is the body that replaces a user's password.
type Password struct {
	Password string `json:"password"`
	Current  string `json:"current,omitempty"` // the old password; needed in a session, to change one's own
}

// Preview is the body that renders a template for a host.
type Preview struct {
	Template    string           `json:"template"`
	Application string           `json:"application,omitempty"` // application on the host whose settings are used; default the host's settings
	Context     string           `json:"context,omitempty"`     // "platform" or "distribution" of the host, in place of an application
	Delimiter   *model.Delimiter `json:"delimiter,omitempty"`   // default ${ and }
}

// ConsoleOutput is output of a machine's serial console.
type ConsoleOutput struct {
	Text   string `json:"text"`   // without escape sequences and known secrets
	Cursor string `json:"cursor"` // as the parameter after, it selects the output that follows
}

// EnrolTokenRequest is the body that creates an enrolment token.
type EnrolTokenRequest struct {
	Uses         *int              `json:"uses,omitempty"`         // how many agents may enrol with it; default 1; 0 is any number
	Expires      string            `json:"expires"`                // from now: "24h" (the default), "30m"
	Labels       map[string]string `json:"labels,omitempty"`       // of its hosts
	Applications []string          `json:"applications,omitempty"` // installed on its hosts
}

// EnrolToken is an enrolment token. Token, Line and Warnings are only in the answer to its creation.
type EnrolToken struct {
	ID           string `json:"id"`
	Organization string `json:"organization"`
	Environment  string `json:"environment"`
	Uses         int    `json:"uses"`
	Used         int    `json:"used"`
	Expires      string `json:"expires"`
	Token        string `json:"token,omitempty"`

	Labels       map[string]string `json:"labels,omitempty"`
	Applications []string          `json:"applications,omitempty"`
	Line         string            `json:"line,omitempty"`     // shell command that installs the agent; it contains the token
	Warnings     []string          `json:"warnings,omitempty"` // why the line may not work
}

// Backup is a scheduled snapshot on a node's disk. If Error is set, the last snapshot failed, and the other fields describe the
// last one that succeeded.
type Backup struct {
	File  string `json:"file,omitempty"`
	Time  string `json:"time,omitempty"`
	Bytes uint64 `json:"bytes,omitempty"`
	Error string `json:"error,omitempty"`
}

// Event says that an object was written. Its content must be read separately.
type Event struct {
	Cursor       string `json:"cursor"` // cursor for the events after this one
	Time         string `json:"time"`
	Organization string `json:"organization,omitempty"` // its name, or its id after it was deleted
	Kind         string `json:"kind"`                   // "host.created", "setting.updated", "change.deleted"
	Object       string `json:"object"`                 // id of the object
	Path         string `json:"path"`                   // of the object below the root of the API, at the time of the event
	Actor        string `json:"actor,omitempty"`        // who wrote it
	Waiting      string `json:"waiting,omitempty"`      // of an open change, or a host whose agent came or went: why it waits, when this is sent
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
	Address string `json:"address"`
	Token   string `json:"token"`
}

// Schedule has the next times at which a job would run.
type Schedule struct {
	Runs []string `json:"runs"` // at most five
}
