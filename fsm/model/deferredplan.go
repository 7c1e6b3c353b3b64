package model

import (
	"fmt"
	"time"
)

// DeferredKind is the kind of a deferred plan.
type DeferredKind string

// The kinds of deferred plans.
const (
	// DeferredSettings means that settings changed. Files are rewritten and handlers run on the hosts whose effective
	// values changed.
	DeferredSettings    DeferredKind = "settings"
	DeferredApplication DeferredKind = "application" // an application was edited: its hosts get the differences
	DeferredRole        DeferredKind = "role"        // a role was written: hosts join and leave it
	DeferredSite        DeferredKind = "site"        // a site wrote settings of any owners, and any applications
)

// DeferredPlan records a request that affects too many hosts to plan their changes in the request's own transaction.
// The row is immutable. A background duty on the leader plans the changes in batches and then deletes it. Undo, or
// Content, lets the duty reconstruct the state before the request.
type DeferredPlan struct {
	OrgID     string       `json:"orgId"`
	Sequence  uint64       `json:"sequence"` // number within the organization, from 1
	Kind      DeferredKind `json:"kind"`
	Created   time.Time    `json:"created"`
	Actor     string       `json:"actor,omitempty"`
	Cause     Cause        `json:"cause,omitzero"`
	Rollout   string       `json:"rollout,omitempty"`   // key of the rollout
	Owner     Owner        `json:"owner"`               // owner of the settings, or the role
	Keys      []string     `json:"keys,omitempty"`      // keys that were written
	Readers   []string     `json:"readers,omitempty"`   // ids of the applications whose templates may read the keys
	Unsent    bool         `json:"unsent,omitempty"`    // hosts get no changes: what differs is not applied
	ByMachine bool         `json:"byMachine,omitempty"` // properties of a machine changed, which must release nothing
	AppID     string       `json:"appId,omitempty"`     // ID of the edited application
	Force     bool         `json:"force,omitempty"`     // apply everything, even without a difference
	Hosts     int          `json:"hosts,omitempty"`     // hosts with an instance that it may affect, for the quota
	// Reselect is true if the role's selector changed, so that hosts that no longer match lose its applications.
	Reselect bool `json:"reselect,omitempty"`
	// HostIDs lists, in sorted order, the hosts whose roles were due to change when the role was saved.
	HostIDs   []string `json:"hostIds,omitempty"`
	ManyHosts bool     `json:"manyHosts,omitempty"` // they are too many to list
	Undo      []byte   `json:"undo,omitempty"`
	Content   string   `json:"content,omitempty"` // digest of the undo, if it is too long for a row

	Site     string      `json:"site,omitempty"`     // name of the site
	Settings []OwnerKeys `json:"settings,omitempty"` // settings that the site changed
	AppIDs   []string    `json:"appIds,omitempty"`   // IDs of the applications that the site edited
	// Unused lists the IDs of applications to delete at the end, after earlier plans have uninstalled them.
	Unused []string `json:"unused,omitempty"`
}

// OwnerKeys names settings of one owner.
type OwnerKeys struct {
	Owner Owner    `json:"owner"`
	Keys  []string `json:"keys"`
}

// Edited returns the ids of the applications that the write edited.
func (p *DeferredPlan) Edited() []string {
	if p.Kind == DeferredApplication {
		return []string{p.AppID}
	}

	return p.AppIDs
}

// Table names the table of deferred plans.
func (*DeferredPlan) Table() string { return "deferredplan" }

// Key sorts the deferred plans of an organization by sequence.
func (p *DeferredPlan) Key() string { return fmt.Sprintf("%s/%016x", p.OrgID, p.Sequence) }

// Ranges lists the plan among all deferred plans and under its organization.
func (p *DeferredPlan) Ranges() []string { return []string{AllDeferredPlans, DeferredPlansOf(p.OrgID)} }

// Parent returns the organization.
func (p *DeferredPlan) Parent() (table, key string) { return "organization", p.OrgID }

// AllDeferredPlans is the range of all deferred plans.
const AllDeferredPlans = "all"

// DeferredPlansOf returns the range of an organization's deferred plans, the oldest first.
func DeferredPlansOf(orgID string) string { return ObjectsOf(orgID) }

// DeferredCounter numbers the deferred plans of an organization.
type DeferredCounter struct {
	OrgID string `json:"orgId"`
	Last  uint64 `json:"last"`
}

// Table names the table of counters.
func (*DeferredCounter) Table() string { return "deferredcounter" }

// Key returns the organization's id.
func (c *DeferredCounter) Key() string { return c.OrgID }

// Ranges returns none.
func (*DeferredCounter) Ranges() []string { return nil }

// Parent returns the organization.
func (c *DeferredCounter) Parent() (table, key string) { return "organization", c.OrgID }

// DeferredProgress is the progress of a deferred plan: all hosts up to an id have their changes.
type DeferredProgress struct {
	Plan  string `json:"plan"`  // key of the deferred plan
	After string `json:"after"` // id of a host
	Done  int    `json:"done"`  // hosts so far
	Given int    `json:"given"` // how many of those hosts have an instance
}

// Table names the table of progress.
func (*DeferredProgress) Table() string { return "deferredprogress" }

// Key returns the key of the deferred plan.
func (p *DeferredProgress) Key() string { return p.Plan }

// Ranges returns none.
func (*DeferredProgress) Ranges() []string { return nil }

// Parent returns the deferred plan.
func (p *DeferredProgress) Parent() (table, key string) { return "deferredplan", p.Plan }

// UpcomingChange is a request whose changes have not been planned for the host yet.
type UpcomingChange struct {
	Description string `json:"description"`
	Created     string `json:"created"`
	Actor       string `json:"actor,omitempty"`
}

// RolloutProgress is the progress of a rollout on the hosts that the caller may read.
type RolloutProgress struct {
	Processed int              `json:"processed"`         // hosts that are done
	Failed    int              `json:"failed"`            // processed hosts that failed
	Pending   int              `json:"pending"`           // a deferred plan counts as one
	Failures  []RolloutFailure `json:"failures"`          // the changes that failed
	Waiting   []RolloutWait    `json:"waiting,omitempty"` // the first of the pending hosts
	Errors    []RolloutError   `json:"errors,omitempty"`  // the most frequent first
	Rollout
}

// RolloutWait is a pending change with the reason why it is not done yet.
type RolloutWait struct {
	Environment string `json:"environment"`
	Host        string `json:"host"`
	OrderNum    int    `json:"orderNum"`
	Waiting     string `json:"waiting"` // why the change is not done yet
}

// RolloutFailure is a failed change with its first failed task.
type RolloutFailure struct {
	Environment string `json:"environment"`
	Host        string `json:"host"`
	OrderNum    int    `json:"orderNum"`
	Description string `json:"description"`
	Error       string `json:"error"`
}

// PendingRollout is a request that affects many hosts, whose changes are still being planned.
type PendingRollout struct {
	UpcomingChange
	Done int `json:"done,omitempty"` // hosts that have their changes; for administrators of the organization
}
