package model

import (
	"cmp"
	"time"
)

// Subject identifies the resource that a waiver or question is about.
type Subject struct {
	Environment string `json:"environment"`
	Host        string `json:"host"`
	Resource    string `json:"resource"`        // applications/APPLICATION/COLLECTION/NAME
	Path        string `json:"path,omitempty"`  // path of the drifted file or directory
	Drift       string `json:"drift,omitempty"` // how it differs now; absent if it does not
}

// Waiver accepts a resource's drift for a limited time.
type Waiver struct {
	Until  time.Time `json:"until"`         // when it ends
	Reason string    `json:"reason"`        // why the drift is accepted
	Any    bool      `json:"any,omitempty"` // it covers every deviation, not only the one at its creation
	By     string    `json:"by"`            // who granted it
	Since  time.Time `json:"since"`         // when it was granted
}

// String returns a human-readable description of the waiver.
func (w *Waiver) String() string {
	return "waived by " + w.By + " until " + w.Until.UTC().Format(time.RFC3339) + ": " + w.Reason
}

// HostWaiver is a waiver together with the resource that it applies to.
type HostWaiver struct {
	Subject
	Waiver
	Exceeded bool `json:"exceeded,omitempty"` // the resource now differs in a way that the waiver does not cover
}

// The answers that close a question.
const (
	AnswerReapply = "reapply"
	AnswerAdopt   = "adopt"
	AnswerWaive   = "waive"
	AnswerNone    = "none" // the drift ended without an answer
)

// Question asks what to do about the drift of a resource.
type Question struct {
	To        string    `json:"to,omitempty"` // who should answer
	Message   string    `json:"message,omitempty"`
	By        string    `json:"by"`        // who asked
	Since     time.Time `json:"since"`     // when it was asked
	Reminders int       `json:"reminders"` // how many were sent
	// Answer is reapply, adopt, waive or none. It is omitted while the question is open.
	Answer     string    `json:"answer,omitempty" enum:"reapply,adopt,waive,none"`
	AnsweredBy string    `json:"answeredBy,omitempty"` // who answered
	Closed     time.Time `json:"closed,omitzero"`      // when it was closed
}

// String returns a human-readable description of the question, or of its answer once it is closed.
func (q *Question) String() string {
	switch {
	case q.Answer == AnswerNone:
		return "the question of " + q.By + " is closed, since the drift has ended"
	case q.Answer != "":
		return q.AnsweredBy + " answered the question of " + q.By + ": " + q.Answer
	}

	text := q.By + " asks"
	if q.To != "" {
		text += " " + q.To
	}

	return text + ": " + cmp.Or(q.Message, "reapply, adopt or waive?")
}

// HostQuestion is a question together with the resource that it is about.
type HostQuestion struct {
	Subject
	Question
}

// HostResource names a resource of a host in the row of a waiver or a question.
type HostResource struct {
	OrgID    string `json:"orgId"`
	HostID   string `json:"hostId"`
	AppID    string `json:"appId"`
	Type     string `json:"type"`     // resource type
	Name     string `json:"name"`     // name in the application
	ID       string `json:"id"`       // ID on the machine, within its type
	Resource string `json:"resource"` // see AlertMark.Resource
}

// Key stays the same when the resource or its application is renamed.
func (h *HostResource) Key() string { return h.HostID + "/" + h.Resource }

// Ranges returns the rows of the host, of its organization, and all.
func (h *HostResource) Ranges() []string {
	return []string{ObjectsOf(h.HostID), ObjectsOf(h.OrgID), AllAnswers}
}

// Parent returns the host.
func (h *HostResource) Parent() (table, key string) { return "host", h.HostID }

// AllAnswers is the range of all rows, in both the waiver table and the question table.
const AllAnswers = "all"

// WaiverRow is the row of a waiver until it expires or is revoked.
type WaiverRow struct {
	HostResource
	Waiver
	Covers []string `json:"covers,omitempty" secret:"true"` // digests of the differing attributes with their values
}

// Table names the table of waivers.
func (*WaiverRow) Table() string { return "waiver" }

// QuestionRow is the row of the last question about a resource.
type QuestionRow struct {
	HostResource
	Question
	Remind int       `json:"remind"` // seconds between reminders
	Due    time.Time `json:"due"`    // time of the next reminder, or when a closed question is deleted
}

// Table names the table of questions.
func (*QuestionRow) Table() string { return "question" }

// Adoption is a proposed edit to the desired state that makes it match a drifted resource's actual state.
type Adoption struct {
	Proposal string   `json:"proposal"` // identifies the edit, the desired state and the machine's state
	Resource string   `json:"resource"` // applications/APPLICATION/COLLECTION/NAME
	Scope    string   `json:"scope"`    // what is edited: application or host
	Edits    []string `json:"edits"`    // human-readable list of the edits
	Diff     string   `json:"diff"`     // the edit as a diff of the desired state
}

// AdoptRequest asks for the proposal of an adoption, or accepts it.
type AdoptRequest struct {
	Resource string `json:"resource"`           // the drifted resource
	Proposal string `json:"proposal,omitempty"` // from the dry run; required without dry_run
}
