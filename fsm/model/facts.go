package model

import "time"

// FactsRow holds a host's accepted facts, which expand its applications and decide its roles. They are updated to the
// agent's latest facts only once the resulting change has been planned. If a host has no such row, the latest facts are
// used.
type FactsRow struct {
	OrgID   string               `json:"orgId"`
	HostID  string               `json:"hostId"`
	Digest  string               `json:"digest,omitempty"`  // digest of the facts; "" if there are none
	Held    map[string]HeldFacts `json:"held,omitempty"`    // keyed by application context ID
	Pending bool                 `json:"pending,omitempty"` // the reported facts are to be planned
	Planned time.Time            `json:"planned,omitzero"`  // when that was last done
	// Quarantine is set while the machine's report is not accepted, because it would deliver a new secret.
	Quarantine *Quarantine `json:"quarantine,omitempty"`
}

// Quarantine keeps what a machine says about itself from taking effect until a person approves it. The host's earlier
// facts are in FactsRow.Digest.
type Quarantine struct {
	Properties []Property `json:"properties,omitempty"` // the earlier properties of the machine
	// Name is the name that the machine has chosen for its host. Roles and templates don't see it.
	Name string `json:"name,omitempty"`
	// Alias is what templates see instead of the name. It is only set in trials, which are never committed.
	Alias string `json:"alias,omitempty"`
	// IsFirst reports that the machine has just enrolled, so its applications were installed without any facts.
	IsFirst    bool     `json:"isFirst,omitempty"`
	Secrets    []string `json:"secrets,omitempty"`    // names of the secrets that the report would deliver
	RejectedBy string   `json:"rejectedBy,omitempty"` // name of the person who has rejected the report
}

// HidesName reports whether a host still has the unapproved name that its machine has chosen. q may be nil.
func (q *Quarantine) HidesName(host *HostRow) bool { return q != nil && q.Name == host.Name }

// State returns the state of the review, or "" if q is nil.
func (q *Quarantine) State() ReviewState {
	switch {
	case q == nil:
		return ""
	case q.RejectedBy != "":
		return ReviewRejected
	}

	return ReviewWaiting
}

// Reason says why a host does not use what its machine has reported, and what to do about it.
func (q *Quarantine) Reason() string {
	const maxNamed = 5
	subject := "facts"
	if q.Name != "" {
		subject = "name and facts"
	}

	status := "are waiting for approval"
	if q.RejectedBy != "" {
		status = "were rejected by " + q.RejectedBy
	}

	return "the " + subject + " that its machine reports " + status + ", because they would deliver new secrets (" +
		FirstNames(q.Secrets, maxNamed) + "): see muster host facts --review"
}

// ReviewState says whether anybody has decided about a machine's report.
type ReviewState string

// The states of a review.
const (
	ReviewAccepted ReviewState = "accepted" // nothing is waiting
	ReviewWaiting  ReviewState = "waiting"
	ReviewRejected ReviewState = "rejected"
)

// FactReview shows what a machine says about itself, and which secrets its host would receive if that were accepted.
type FactReview struct {
	ID         string       `json:"id"` // changes with the report and the secrets; a decision must specify it
	State      ReviewState  `json:"state"`
	RejectedBy string       `json:"rejectedBy,omitempty"` // who has rejected the report
	Secrets    []string     `json:"secrets"`              // names of the secrets that are new to the host
	Roles      []string     `json:"roles"`                // roles that the host would join
	Claims     []FactChange `json:"claims"`               // everything that differs from what was accepted
}

// FactChange is a value that a machine reports, next to the accepted one.
type FactChange struct {
	Name     string `json:"name"`     // name, fact.NAME or property.NAME
	Accepted string `json:"accepted"` // empty if there is none
	Reported string `json:"reported"` // what the machine reports now
}

// HeldFacts are earlier facts and properties that an application keeps, because the new ones would release a resource
// or cannot be expanded.
type HeldFacts struct {
	Digest string `json:"digest"`
	Why    string `json:"why"`
	// Values holds the JSON values of settings that read machine properties, by key and property. An empty string means
	// that the setting had no value.
	Values map[string]string `json:"values,omitempty"`
}

// PendingFacts is the range of the rows whose facts are to be planned.
const PendingFacts = "pending"

// Table names the table of facts.
func (*FactsRow) Table() string { return "facts" }

// Key returns the host's id.
func (f *FactsRow) Key() string { return f.HostID }

// Ranges returns PendingFacts, or none.
func (f *FactsRow) Ranges() []string {
	if f.Pending {
		return []string{PendingFacts}
	}

	return nil
}

// Parent returns the host.
func (f *FactsRow) Parent() (table, key string) { return "host", f.HostID }
