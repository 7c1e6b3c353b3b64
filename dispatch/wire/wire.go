// Package wire defines the messages between the orchestrator and the agents.
//
// All messages are versioned and authenticated. They are also encrypted, except for logins, enrollment requests,
// introductions and heartbeats. The format is the same on the embedded hub and on RabbitMQ. Agents import this package,
// so it must not import any server code.
package wire

import (
	"crypto/ed25519"
	"encoding/json"
	"time"
)

// Version is the envelope version that Sign writes. Open refuses every other version.
const Version = 1

// Kind is the type of the message in an envelope. It is part of the signed bytes, so a message cannot be
// replayed as another kind.
type Kind string

// The kinds of messages, by the key that signs them.
const (
	// Signed with the organization's key.
	KindOrder        Kind = "order"
	KindReceipt      Kind = "receipt"
	KindWelcome      Kind = "welcome"
	KindRefusal      Kind = "refusal"
	KindSyncRequest  Kind = "sync-request"
	KindQuery        Kind = "query"
	KindContents     Kind = "contents"
	KindSealingKey   Kind = "sealing-key"
	kindSuccession   Kind = "succession" // only within an encrypted message
	KindIntroduction Kind = "introduction"

	// Authenticated by the agent's key.
	KindResult    Kind = "result"
	KindFetch     Kind = "fetch"
	KindAlert     Kind = "alert"
	KindPresence  Kind = "presence"
	KindSyncState Kind = "sync-state"
	KindAnswer    Kind = "answer"

	// Signed with the key of the agent or of its enrollment token.
	KindEnroll Kind = "enroll"
	KindLogin  Kind = "login"
)

// isUnencrypted reports whether messages of this kind are only signed.
func (k Kind) isUnencrypted() bool {
	return k == KindLogin || k == KindEnroll || k == KindPresence || k == kindSuccession || k == KindIntroduction
}

// Order is a change for one agent: the steps of its catalogs, which run one after the other.
type Order struct {
	ID        string    `json:"id"`    // random
	Agent     string    `json:"agent"` // id of the receiver; other agents drop the order
	Epoch     uint64    `json:"epoch"` // of the cluster; Epoch, Term and Sequence form the fence
	Term      uint64    `json:"term"`
	Sequence  uint64    `json:"sequence"` // counts the orders to an agent, from 1
	Issued    time.Time `json:"issued"`   // by the leader's clock
	Expires   time.Time `json:"expires"`
	ChangeNum int       `json:"changeNum"` // Change.orderNum, for the log
	ChangeID  string    `json:"changeId"`
	Cancel    bool      `json:"cancel,omitempty"` // start no further step, even if the order is new to the agent
	Proof     string    `json:"proof,omitempty"`  // see Position
	Mode      Mode      `json:"mode,omitempty"`   // an observed agent refuses an order without one
	Catalogs  []Catalog `json:"catalogs"`
	// Teardown says that the order uninstalls everything, because the host is being retired.
	Teardown bool `json:"teardown,omitempty"`
	// Concurrency is how many hosts may be carrying out the order's rollout at the same time, or 0 if that is unknown.
	Concurrency int `json:"concurrency,omitempty"`
	// ChangeDigest identifies this version of the change. The agent only stores it, and reports it after a restore.
	ChangeDigest string `json:"changeDigest,omitempty"`
	// Contents holds the catalogs and files if they are small. Otherwise the agent fetches them.
	Contents []Content `json:"contents,omitempty"`
	// Unknown is never sent. Decoding sets it to a field that this version doesn't know, and the journal keeps it.
	Unknown string `json:"unknown,omitempty"`
}

// Mode says whether an agent may change its machine. An agent stays in its mode until an order names the other one.
type Mode string

// The modes.
const (
	ModeManaged  Mode = "managed"
	ModeObserved Mode = "observed"
)

// Steps returns the number of steps of an order.
func (o *Order) Steps() int {
	n := 0
	for _, c := range o.Catalogs {
		n += c.Steps
	}

	return n
}

// Catalog names a list of steps. Its content is a JSON array of Step.
type Catalog struct {
	Digest string `json:"digest"` // SHA-256 of the content in hexadecimal
	Steps  int    `json:"steps"`  // number of steps
}

// Step is one operation on one resource.
type Step struct {
	Description string          `json:"description"`
	Type        string          `json:"collection"`
	Resource    string          `json:"resource"` // id within the resource type, such as a path or a package name
	Verb        Verb            `json:"verb"`
	Want        json.RawMessage `json:"want,omitempty"`    // desired state, for VerbApply
	Content     string          `json:"content,omitempty"` // SHA-256 of a file's desired content; "" if Want says it
	// Action is what VerbAct does: "restart", "reload", "try-restart", "try-reload" or "run".
	Action string          `json:"action,omitempty"`
	Args   json.RawMessage `json:"args,omitempty"` // for VerbAct
	// Restart lists steps of the same catalog, counted from 0. The service is restarted if any of them changed something.
	Restart []int `json:"restart,omitempty"`
	// Notifies lists the notifications that become due if the step changes the machine.
	Notifies []string `json:"notifies,omitempty"`
	// Handles, for VerbAct, names the notification that stays due until this action succeeds.
	Handles    string `json:"handles,omitempty"`
	IfNotified bool   `json:"ifNotified,omitempty"` // for VerbAct: do nothing unless that notification is due
	// Builds marks a step that prepares its application's code for the services. If it fails, the old code returns.
	Builds bool `json:"builds,omitempty"`
	// Monitor starts (true) or stops (false) watching the resource for drift. Nil changes nothing.
	Monitor *bool           `json:"monitor,omitempty"`
	Watch   json.RawMessage `json:"watch,omitempty"` // state to watch for, if it is not Want
	Purge   bool            `json:"purge,omitempty"` // for VerbRelease: also remove what was there before
	// Dropped, for VerbRelease, means that an edit removed the resource. Any access that the resource revoked then stays
	// revoked.
	Dropped bool `json:"dropped,omitempty"`
	// Successor, for VerbRelease, names a later apply step as TYPE/RESOURCE. If that step does not succeed, the released
	// resource is restored.
	Successor string `json:"successor,omitempty"`
	Risky     *Risky `json:"risky,omitempty"`
	Once      bool   `json:"once,omitempty"` // it belongs to a command with once, whichever host runs that
	Origin    Origin `json:"origin"`
	AppID     string `json:"appId,omitempty"` // ID of the application, whose name may change
	// Predecessors, for VerbApply, has the IDs of the applications that give up the resource in the same order.
	Predecessors []string `json:"predecessors,omitempty"`
	// Fail, if set, makes the step fail with this message, because its template could not be rendered.
	Fail string `json:"fail,omitempty"`

	serverFields
}

// KeepsResource reports whether the step applies a declared resource, which the agent watches from then on.
func (s *Step) KeepsResource() bool { return s.Monitor != nil && *s.Monitor }

// ReleasesResource reports whether the step gives up its resource, so that the agent stops watching it.
func (s *Step) ReleasesResource() bool { return s.Monitor != nil && !*s.Monitor }

// ManagesResource reports whether the step keeps or releases its resource. Other steps, such as a restart, don't change
// what the agent watches.
func (s *Step) ManagesResource() bool { return s.Monitor != nil }

// Risky marks a step as dangerous. If the step changes something, its whole order is rolled back unless the check
// passes and the agent can still reach the bus.
type Risky struct {
	futureFields

	Timeout int      `json:"timeout"`         // seconds
	Check   []string `json:"check,omitempty"` // program and arguments
	Undo    []string `json:"undo,omitempty"`  // runs after the resources were put back
}

// Verb is the kind of operation of a step.
type Verb string

// The verbs.
const (
	VerbApply   Verb = "apply"   // bring the resource into the state Want
	VerbAct     Verb = "act"     // run Action once
	VerbForget  Verb = "forget"  // stop watching the resource, change nothing
	VerbRelease Verb = "release" // put back what the agent found before it managed the resource
)

// ActionStop is the Action of a VerbRelease that only stops a service. Another step without an action completes the
// release.
const ActionStop = "stop"

// Origin names the part of an application that a step comes from, as in section 4.4 of the API contract.
// Alerts repeat it.
type Origin struct {
	Application string `json:"application,omitempty"`
	Type        string `json:"type,omitempty"` // services, files, packages, users, groups, directories
	Name        string `json:"name,omitempty"`
}

// Status is the outcome of a step.
type Status string

// The statuses of a step.
const (
	StatusOK          Status = "ok"
	StatusError       Status = "error"
	StatusInterrupted Status = "interrupted" // cut off, and its effect cannot be checked
	StatusSkipped     Status = "skipped"     // not started, because an earlier step failed or the change was canceled

	// StatusUndone marks a release that was reverted, or a step of a risky order that was rolled back. The first step of
	// such an order has the reason.
	StatusUndone Status = "undone"
)

// StepResult is the outcome of one step.
type StepResult struct {
	Step    int             `json:"step"` // position in the order, from 0
	Status  Status          `json:"status"`
	Error   string          `json:"error,omitempty"`
	Changed bool            `json:"changed,omitempty"`
	Output  json.RawMessage `json:"output,omitempty"` // of VerbAct
	// DownloadFailed is set if the step has failed in a download, even if its order was then undone.
	DownloadFailed bool    `json:"downloadFailed,omitempty"`
	Remarks        Remarks `json:"remarks,omitzero"`
}

// Remarks are the facts about a step that the orchestrator acts on, besides its status. The step's output or error
// explains them to people.
type Remarks struct {
	UndoReport        bool `json:"undoReport,omitempty"`        // its error is the report of the rollback
	UndoCause         bool `json:"undoCause,omitempty"`         // its failure has caused the rollback
	Ran               bool `json:"ran,omitempty"`               // it is an action that succeeded before the rollback
	Restarted         bool `json:"restarted,omitempty"`         // it has only restarted its service
	Kept              bool `json:"kept,omitempty"`              // the resource that it released is in use, and stays
	RebootPending     bool `json:"rebootPending,omitempty"`     // the machine still needs a reboot
	ServicesUnchecked bool `json:"servicesUnchecked,omitempty"` // the agent can't check the services after a patch
	Unfixed           bool `json:"unfixed,omitempty"`           // the machine may still run vulnerable code

	// EditNote names the copies of the manual edits that it has overwritten, or says why there are none.
	EditNote string `json:"editNote,omitempty"`
}

// StepTime says when a step ran, in Unix milliseconds.
type StepTime struct {
	Step    int   `json:"step"`
	Started int64 `json:"started"`
	Ended   int64 `json:"ended"`
}

// MaxStepTimes is the maximum number of steps per order whose times are reported.
const MaxStepTimes = 64

// Result reports the outcomes of an order's steps. The agent repeats the final one until a Receipt contains its
// Sequence.
type Result struct {
	Agent string `json:"agent"`
	Order string `json:"order"`
	// Sequence numbers the agent's final results and alerts, and is never reused. It is 0 while the order is still
	// running.
	Sequence uint64       `json:"sequence,omitempty"`
	Outcomes string       `json:"outcomes"`          // one Outcome for each step
	Details  []StepResult `json:"details,omitempty"` // of the steps with an error or an output
	Times    []StepTime   `json:"times,omitempty"`   // of the first MaxStepTimes steps that changed something or failed
	At       time.Time    `json:"at"`
	// Reached is how many steps of a running order have ended. Outcomes lacks the ones that a rollback could change.
	Reached int `json:"reached,omitempty"`
	// Undoing is true while the agent rolls a running order back. FailedStep is then the step that caused it, if any.
	Undoing    bool `json:"undoing,omitempty"`
	FailedStep *int `json:"failedStep,omitempty"`
}

// Alert reports that a watched resource has drifted, or is compliant again. If it cannot be checked, the only attribute
// is "error", and Observed says why.
type Alert struct {
	Agent     string          `json:"agent"`
	Sequence  uint64          `json:"sequence"` // the same counter as Result.Sequence
	Type      string          `json:"collection"`
	Resource  string          `json:"resource"`
	Origin    Origin          `json:"origin"`
	Compliant bool            `json:"compliant"`
	Expected  json.RawMessage `json:"expected,omitempty"` // the attributes that differ; Observed may have more
	Observed  json.RawMessage `json:"observed,omitempty"`
	Cause     string          `json:"cause,omitempty"` // the likely cause in one line, if the machine's logs show one
	At        time.Time       `json:"at"`
	// Enforced says that the agent corrects the resource. No later alert then replaces this one before it is confirmed.
	Enforced   bool       `json:"enforced,omitempty"`
	Correction Correction `json:"correction,omitzero"`
	// EditNote is like Remarks.EditNote, for a correction.
	EditNote string `json:"editNote,omitempty"`
}

// Receipt confirms that the orchestrator has committed the results and alerts with these sequences.
type Receipt struct {
	Agent     string   `json:"agent"`
	Sequences []uint64 `json:"sequences"`
}

// Presence is the heartbeat of an agent.
type Presence struct {
	Agent    string    `json:"agent"`
	Version  string    `json:"version"`
	Schema   uint32    `json:"schema,omitempty"`   // the newest that the agent knows
	Started  time.Time `json:"started"`            // start time of the agent's process
	Stopping bool      `json:"stopping,omitempty"` // the last heartbeat before a clean stop
	Journal  string    `json:"journal,omitempty"`  // id of the agent's journal
	// Connected is when this connection was opened, and Age how long ago that was, by a clock that is never set. Two
	// connections that are used at the same time belong to two copies of an agent.
	Connected time.Time     `json:"connected,omitzero"`
	Age       time.Duration `json:"age,omitempty"`
	// Problem says why the agent can neither run orders nor report drift, and what to do: one line of at most MaxProblem
	// bytes.
	Problem string `json:"problem,omitempty"`
	// Dropping is set while the agent can't read the orchestrator's messages. It is not part of Problem, because only the
	// orchestrator can name both versions.
	Dropping bool `json:"dropping,omitempty"`
	// Inventory lets the orchestrator request the native documents that it lacks.
	Inventory NativeDigests `json:"inventory,omitzero"`
	// Policy lets the orchestrator send the policy if the agent has another one.
	Policy PolicyStatus `json:"policy,omitzero"`
	// Keys lets both sides follow the rotations of the other.
	Keys KeyStatus `json:"keys"`
	// Addresses is the digest of the agent's Addresses, which lets the orchestrator send the current ones.
	Addresses string `json:"addresses,omitempty"`
	// Position lets the orchestrator notice that it has forgotten orders.
	Position Position `json:"position,omitzero"`
}

// MaxProblem is the maximum length of Presence.Problem in bytes.
const MaxProblem = 400

// Enroll is the request of a machine to join an environment. It is signed with the key of the enrollment token.
// Proof is a signature with the agent's key over the token's id, the agent's id, Name and SealingKey: it shows that
// the sender holds the key, and prevents other holders of the token from replacing these.
type Enroll struct {
	Token      string            `json:"token"`      // id of the token
	Agent      string            `json:"agent"`      // AgentID(Key)
	Key        ed25519.PublicKey `json:"key"`        // the agent's
	SealingKey []byte            `json:"sealingKey"` // X25519 public key, to encrypt for the agent
	Proof      []byte            `json:"proof"`
	Trusted    OrganizationKeys  `json:"trusted"` // the keys in the token
	Name       string            `json:"name"`    // requested host name
	Facts      map[string]string `json:"facts,omitempty"`
	Inventory  json.RawMessage   `json:"inventory,omitempty"` // the document of CommandFacts
	ReplyTo    string            `json:"replyTo"`             // queue for the Welcome or the Refusal
	// Again means that nothing is to be enrolled. The machine only asks whether its agent was deleted and it may enroll
	// again.
	Again bool      `json:"again,omitempty"`
	At    time.Time `json:"at"`
}

// Welcome accepts an enrollment. Repeating the enrollment returns the same Welcome.
type Welcome struct {
	Agent        string `json:"agent"`
	OrgID        string `json:"orgId"`
	Organization string `json:"organization"`
	Environment  string `json:"environment"`
	Host         string `json:"host"`
	Epoch        uint64 `json:"epoch"`
}

// Refusal rejects an enrollment. Reason is for the person at the machine and says what to do.
type Refusal struct {
	Agent   string `json:"agent"`
	Reason  string `json:"reason"`
	Deleted bool   `json:"deleted,omitempty"` // answers Enroll.Again: the machine may enroll with new keys
	// NotYet means that the machine should ask again. Reason is then "" if the machine is on the waiting list.
	NotYet bool `json:"notYet,omitempty"`
}

// Login is the signed statement that an agent sends as its AMQP password.
type Login struct {
	User    string    `json:"user"`    // AMQP user name: "agent.<agent id>" or "enroll.<token id>"
	Counter uint64    `json:"counter"` // higher than in every earlier login
	At      time.Time `json:"at"`
}
