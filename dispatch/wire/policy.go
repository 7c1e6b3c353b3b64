package wire

import "time"

// KindPolicy is the kind of a Policy, which is signed with the organization's key.
const KindPolicy Kind = "policy"

// Policy tells an agent which drift to correct by itself. Unlike an order, it is not stored, and is also sent to a
// paused host.
type Policy struct {
	Agent  string    `json:"agent"`
	Epoch  uint64    `json:"epoch"` // Epoch and Index name the state that it was made from; the agent drops older policies
	Index  uint64    `json:"index"`
	Issued time.Time `json:"issued"`
	// Connected repeats Presence.Connected of the last heartbeat. It shows that the policy has not waited in a queue.
	Connected time.Time `json:"connected,omitzero"`
	Digest    string    `json:"digest,omitempty"` // identifies the rules; "" for empty ones
	Rules     *Rules    `json:"rules,omitempty"`  // nil if the agent has reported this digest
	Unknown   string    `json:"-"`                // set by decoding, as in Order
}

// Rules is the content of a Policy. With the zero value the agent corrects nothing.
type Rules struct {
	PausedUntil time.Time `json:"pausedUntil,omitzero"`
	// Applications has the resources of each application, in the order in which they are applied.
	Applications [][]RuleGroup `json:"applications,omitempty"`
	Suspended    []Suspension  `json:"suspended,omitempty"`
}

// RuleGroup is a series of resources that are treated alike.
type RuleGroup struct {
	Rule
	Type      string   `json:"collection"`
	Resources []string `json:"resources"`
	Restarts  bool     `json:"restarts,omitempty"` // a correction restarts the services of the application
	Risky     *Risky   `json:"risky,omitempty"`
	Notifies  []string `json:"notifies,omitempty"` // as in Step, for a correction
	// HandlersOnly marks services that Restarts does not apply to.
	HandlersOnly bool `json:"handlersOnly,omitempty"`

	// A group with an Action has one resource and no Rule. It is an action of a handler, and follows the resources of its
	// application. A build precedes the services.
	Action  string `json:"action,omitempty"`
	Handles string `json:"handles,omitempty"` // as in Step
	Builds  bool   `json:"builds,omitempty"`  // as in Step
}

// Rule limits the corrections of a resource. With the zero value drift is only reported.
type Rule struct {
	Attempts int           `json:"attempts,omitempty"`
	Wait     time.Duration `json:"wait,omitempty"` // after the first attempt
}

// Suspension keeps the agent from correcting one resource.
type Suspension struct {
	Type     string    `json:"collection"`
	Resource string    `json:"resource"`
	Until    time.Time `json:"until,omitzero"` // zero: until another policy ends it
}

// PolicyStatus is what a heartbeat says about enforcement.
type PolicyStatus struct {
	Digest      string `json:"digest,omitempty"`      // of the agent's policy
	Awaited     bool   `json:"awaited,omitempty"`     // no policy has arrived on this connection yet
	PausedUntil int64  `json:"pausedUntil,omitempty"` // of the agent's policy, in Unix nanoseconds
	// LocalPause describes a pause that was started on the machine, in one line of at most MaxProblem bytes.
	LocalPause string `json:"localPause,omitempty"`
}

// Correction says what the agent did about the drift of a resource. In a compliant Alert, the agent has corrected it.
type Correction struct {
	Attempts int    `json:"attempts"`
	Error    string `json:"error,omitempty"` // of the last attempt; without Attempts, why the correction waits
	GaveUp   bool   `json:"gaveUp,omitempty"`
}
