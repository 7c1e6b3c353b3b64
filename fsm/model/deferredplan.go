package model

import (
	"fmt"
	"time"
)

// DeferredPlan records a move of views that affects too many hosts to plan their changes in one transaction. The views
// have already moved. The leader plans the changes in batches, and then deletes the row.
type DeferredPlan struct {
	OrgID       string    `json:"orgId"`
	Sequence    uint64    `json:"sequence"` // number within the organization, from 1
	Created     time.Time `json:"created"`
	Actor       string    `json:"actor,omitempty"`
	Cause       Cause     `json:"cause,omitzero"`
	Rollout     string    `json:"rollout,omitempty"` // key of the rollout
	Description string    `json:"description"`
	Hosts       int       `json:"hosts,omitempty"` // hosts with a machine that it may affect, for the quota
	Delta       Delta     `json:"delta"`

	// Rows is the digest of the rows as the released state had them before the move.
	Rows string `json:"rows"`
	// Ahead has, by rollout ID, the digest of the rows that take precedence over Rows for the hosts that were ahead with
	// that rollout.
	Ahead map[string]string `json:"ahead,omitempty"`
	// Released is the ID of the rollout whose release caused the move, if any. Hosts that had their turn in it have not
	// moved.
	Released string `json:"released,omitempty"`
	// Except has the IDs of the hosts that were already planned.
	Except []string `json:"except,omitempty"`
	// PerTrack is set if the move applies only to the hosts of Track.
	PerTrack bool    `json:"perTrack,omitempty"`
	Track    TrackID `json:"track,omitempty"`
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
	Given int    `json:"given"` // how many of those hosts have a machine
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
	Processed int           `json:"processed"`         // hosts that are done
	Failed    int           `json:"failed"`            // processed hosts that failed
	Pending   int           `json:"pending"`           // a deferred plan counts as one
	Waiting   []RolloutWait `json:"waiting,omitempty"` // the first of the pending hosts
	// Blocked is true if the rollout cannot advance for now: it is paused, or the hosts that it waits for are offline,
	// paused or outside their maintenance window.
	Blocked bool `json:"blocked,omitempty"`
	// Conflicts lists the first hosts that ran their change but are not in their desired state, because two applications
	// declare a resource differently. It is filled in once no host is pending.
	Conflicts []RolloutFailure `json:"conflicts,omitempty"`
	// Missed lists the first hosts that were skipped although they needed the change, with the reason as the error.
	Missed []RolloutFailure `json:"missed,omitempty"`
	// Hidden is the combined state of the hosts that the caller may not read, if there are any. It is running while they
	// make progress, failed if one of them won't get the change, pending if they are blocked, and otherwise succeeded.
	Hidden RolloutState `json:"hidden,omitempty"`
	Rollout
}

// RolloutWait is a pending change with the reason why it is not done yet.
type RolloutWait struct {
	Environment string `json:"environment"`
	Host        string `json:"host"`
	Waiting     string `json:"waiting"`           // why the change is not done yet
	Step        string `json:"step,omitempty"`    // the task that is running
	Offline     bool   `json:"offline,omitempty"` // its agent is disconnected
}

// RolloutFailure is a host that lacks what a rollout was meant to deliver, with the reason.
type RolloutFailure struct {
	Environment string `json:"environment"`
	Host        string `json:"host"`
	Error       string `json:"error"`
	Unfixed     bool   `json:"unfixed,omitempty"` // it was patched, but may still have the vulnerability
}

// PendingRollout is a request that affects many hosts, whose changes are still being planned.
type PendingRollout struct {
	UpcomingChange
	Done int `json:"done,omitempty"` // hosts that have their changes; for administrators of the organization
}
