// Package resource defines the interface between the agent and the code that manages each resource type.
//
// A Type manages one resource type, such as files, packages or services. Read returns a resource's current state,
// Check compares it with the desired state without changing anything, and Apply removes the difference. Dry runs, drift
// detection and real changes therefore share their code. Optional features are separate interfaces, which the agent
// finds by type assertion.
package resource

import (
	"context"
	"encoding/json"
	"errors"
	"time"
)

// Type manages one resource type. Its methods may be called concurrently for different ids, but the agent makes
// only one call at a time for an id.
//
// want is a JSON object with the attributes that an application declares. Other attributes are neither compared nor
// changed, and an unknown attribute is an error. The attribute "ensure" is "present" (the default) or "absent".
type Type interface {
	// Name returns the resource type's path segment: "files", "packages".
	Name() string
	// Read returns the current state. A resource that does not exist has the state "present": false; it is not
	// an error.
	Read(ctx context.Context, id string) (State, error)
	// Check compares the current state with want. It changes nothing.
	Check(ctx context.Context, id string, want json.RawMessage) (Diff, error)
	// Apply makes the resource as wanted and returns what it changed; an empty Diff means that nothing was to
	// be changed. It must be safe to repeat after it was interrupted at any point.
	Apply(ctx context.Context, id string, want json.RawMessage) (Diff, error)
}

// State is an observed state, with the attribute names of contract section 3.6 ("present", "owner", "running").
type State map[string]any

// Diff is the difference between the desired and the observed state. Expected and Observed have the same keys, one for
// each declared attribute that differs. Secret values appear as "***" on both sides.
type Diff struct {
	Expected State `json:"expected,omitempty"`
	Observed State `json:"observed,omitempty"`
	// Context holds additional observed attributes to show in a report of the difference.
	Context State `json:"-"`
	// Settle is set while the resource is in a transitional state, such as a service that is starting. The difference
	// counts as drift only after it has lasted this long.
	Settle time.Duration `json:"-"`
	// Subject is the resource of another type that differs, if this resource only stands for it. The agent searches the
	// logs for the cause of that resource's change.
	Subject Ref `json:"-"`
	// Loss tells the reader of a plan which data Apply would delete or hide, if the resource's name doesn't.
	Loss string `json:"-"`
	// IsUncertain says that Apply may have something to do although nothing is known to differ. That is not drift.
	IsUncertain bool `json:"-"`
	// Summary is what Apply reports as the output of its step.
	Summary string `json:"-"`
}

// Ref names a resource.
type Ref struct{ Type, ID string }

// Empty reports whether nothing differs.
func (d Diff) Empty() bool { return len(d.Expected) == 0 }

// Has reports whether an attribute differs.
func (d Diff) Has(key string) bool {
	_, ok := d.Expected[key]
	return ok
}

// Add records that attribute key differs.
func (d *Diff) Add(key string, expected, observed any) {
	if d.Expected == nil {
		d.Expected = State{}
		d.Observed = State{}
	}

	d.Expected[key] = expected
	d.Observed[key] = observed
}

// Intrusive is a resource type that cannot promise to inspect a resource without changing the machine, because it runs
// other people's code to do so. On an observed host, the agent calls none of its other methods for such a resource.
type Intrusive interface {
	// IsIntrusive reports whether checking a resource may change the machine. want is nil if it is unknown.
	IsIntrusive(want json.RawMessage) bool
}

// Watcher is a resource type that is notified of changes by the system. Watch calls changed(id) when one of the ids may
// have changed; false alarms are allowed, missed changes are not. It returns when ctx ends or with an error; the agent
// then relies on its timer and retries with back-off. The agent starts a new Watch when the set of ids changes.
type Watcher interface {
	Watch(ctx context.Context, ids []string, changed func(id string)) error
}

// Scheduler is a resource type whose resources set their own check interval and timeout.
type Scheduler interface {
	// Schedule returns the longest time between two checks of a resource, and how long one may take.
	Schedule(want json.RawMessage) (interval, timeout time.Duration)
}

// Runner is a resource type whose Apply runs a program of the user, and whose Check sees only some of its effects. A
// step therefore calls Apply even if Check finds nothing. An interrupted step is reported instead of repeated, and a
// dry run calls neither method.
type Runner interface {
	// TimeLimit returns how long Apply may take.
	TimeLimit(want json.RawMessage) time.Duration
}

// BootObserver is a resource type that knows when the machine's services start and stop together.
type BootObserver interface {
	// IsBootingOrStopping reports whether the machine is booting or shutting down. It returns false if that is unknown.
	IsBootingOrStopping(ctx context.Context) bool
}

// Coupler is a resource type whose resources may share one object, such as a table of rules.
type Coupler interface {
	// Coupled reports whether applying one resource also removes the drift of the others.
	Coupled() bool
}

// Corrector is a resource type whose drift cannot always be corrected without harm.
type Corrector interface {
	// CheckCorrection returns why correcting to want must wait, or nil. found is the resource as the agent found it.
	CheckCorrection(ctx context.Context, id string, want json.RawMessage, found Original, copies Copies) error
}

// Locator is a resource type whose ids do not name the files that it writes.
type Locator interface {
	// Paths returns the files that a resource writes, as far as they can be found.
	Paths(ctx context.Context, id string) []string
}

// ExposureChecker is a resource type that knows which paths local users can interfere with.
type ExposureChecker interface {
	// IsExposed reports whether an unprivileged user can replace a path, or add entries to it.
	IsExposed(name string) bool
}

// AccountWatcher is a resource type that is notified when a user or group of the machine changes.
type AccountWatcher interface {
	// WatchAccounts is like Watcher.Watch.
	WatchAccounts(ctx context.Context, changed func()) error
}

// Explainer is a resource type that can add details to a difference. The details are too expensive to compute on every
// Check, so the agent asks for them only when it reports the difference.
type Explainer interface {
	// Explain adds details to the Observed of a Diff that Check returned. It adds nothing if it fails.
	Explain(ctx context.Context, id string, want json.RawMessage, observed State)
}

// Action is a verb that is not idempotent: "restart", "reload", "try-restart", "try-reload", "run".
type Action struct {
	Verb string          `json:"verb"`
	Args json.RawMessage `json:"args,omitempty"`
	// Digest is the declared SHA-256 of the file whose path is the id, or "".
	Digest string `json:"-"`
}

// Actor is a resource type with actions.
type Actor interface {
	// Act runs the action once. An *ExitError says that the action itself failed.
	Act(ctx context.Context, id string, a Action) (Output, error)
	// Done reports whether an action that started at the given time (Unix nanoseconds) and was then interrupted
	// has taken effect. It returns ErrOutcomeUnknown if that cannot be observed.
	Done(ctx context.Context, id string, a Action, started int64) (bool, error)
}

// ErrOutcomeUnknown is returned by Actor.Done for an action whose effect cannot be observed.
var ErrOutcomeUnknown = errors.New("the effect of the action cannot be observed")

// Output is the output of an action. Resource types keep only the beginning and the end of long strings.
type Output struct {
	ExitCode  int    `json:"exitCode"`
	Stdout    string `json:"stdout,omitempty"`
	Stderr    string `json:"stderr,omitempty"`
	Truncated bool   `json:"truncated,omitempty"`
}

// ContentReader is a resource type whose resources have readable content.
type ContentReader interface {
	// ReadContent reads up to limit bytes from offset. Errors wrap fs.ErrNotExist, ErrInvalidName, ErrPrivate,
	// or an error of the operating system.
	ReadContent(ctx context.Context, id string, offset int64, limit int) (Part, error)
}

// Part is a part of a resource's content.
type Part struct {
	Data []byte
	Size int64  // of the whole content; 0 for files that the kernel generates
	End  bool   // the content ends here
	Tag  string // identifies the content: parts with different tags belong to different files
}

var (
	// ErrPrivate is returned by ReadContent for content that must not leave the machine.
	ErrPrivate = errors.New("the agent does not allow reading this")
	// ErrInvalidName is returned by ReadContent for an id that no resource can have.
	ErrInvalidName = errors.New("not a valid file name")
)
