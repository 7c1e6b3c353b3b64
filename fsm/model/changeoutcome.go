package model

import (
	"fmt"
	"strings"
	"time"
)

// OutcomeState says whether hosts have a change.
type OutcomeState string

// The states of an outcome.
const (
	OutcomeRunning   OutcomeState = "running"
	OutcomeSucceeded OutcomeState = "succeeded"
	OutcomeFailed    OutcomeState = "failed"
	OutcomeBlocked   OutcomeState = "blocked" // it waits for a person, a host or a maintenance window
)

// OutcomeScope says what an outcome covers. Site and Environment, Of, and Selector are three ways to add the present
// state of hosts, and exclude each other.
type OutcomeScope struct {
	Rollouts []string // IDs of the rollouts that a command has started or continued

	Site     string   // name of a site, whose applications must match it
	Only     []string // paths that limit the site
	Machines []string // hosts for which the site creates a machine, as ENVIRONMENT/HOST
	// Environment is the name of the environment of a promotion or, with Site, of a hotfix.
	Environment string

	// The hosts of this object count, including the hidden ones. It is "organization", or one such as "role:web".
	Of string
	// Selector selects among the hosts that the caller may read. Hosts that Rollouts have edited don't count again.
	Selector string

	// DriftBefore, unless it is zero, makes drift that was first seen later a note instead of a failure.
	DriftBefore time.Time
}

// IgnoreDrift returns the value of OutcomeScope.DriftBefore with which no drift is a failure, except an outage of a
// service that the scope's own changes have applied.
func IgnoreDrift() time.Time { return time.Unix(0, 0) }

// HasHosts reports whether the scope includes the present state of hosts.
func (s OutcomeScope) HasHosts() bool { return s.Site+s.Environment+s.Of+s.Selector != "" }

// Outcome says whether hosts have a change, and why not.
type Outcome struct {
	State OutcomeState `json:"state" enum:"running,succeeded,failed,blocked"`
	// Reasons has the first 50 reasons why the change has not succeeded, starting with the failures.
	Reasons []OutcomeReason `json:"reasons"`
	// Notes names the first 50 exceptions that don't affect the state, such as waived drift.
	Notes []string `json:"notes,omitempty"`
	// Warnings says where the state is uncertain, for example because hosts are offline.
	Warnings []string `json:"warnings,omitempty"`
	// Rollouts has the progress of the requested rollouts, or of the rollouts that have replaced them.
	Rollouts []RolloutProgress `json:"rollouts,omitempty"`
	// Machines names the requested hosts whose new machine is ready.
	Machines []string `json:"machines,omitempty"`
	// Soaking is true while a rollout that the change waits for is watching a host during its soak.
	Soaking bool `json:"soaking,omitempty"`
}

// OutcomeReason is one cause that keeps hosts from having a change.
type OutcomeReason struct {
	State   OutcomeState `json:"state" enum:"running,failed,blocked"`
	Message string       `json:"message"`        // the cause and its first hosts
	Next    string       `json:"next,omitempty"` // the command that resolves it, or that shows more
	// Unfixed is true if the hosts were patched, but may still have the vulnerability.
	Unfixed bool `json:"unfixed,omitempty"`
}

// String returns the message, followed by the next command.
func (r OutcomeReason) String() string {
	return strings.TrimSuffix(r.Message+"; next: "+r.Next, "; next: ")
}

// SomeNames lists the first names, and counts the others.
func SomeNames(names []string) string {
	const named = 5
	return FirstNames(names, named)
}

// FirstNames is like SomeNames, but lists up to limit names.
func FirstNames(names []string, limit int) string {
	if len(names) <= limit {
		return strings.Join(names, ", ")
	}

	return fmt.Sprintf("%s and %d more", strings.Join(names[:limit], ", "), len(names)-limit)
}
