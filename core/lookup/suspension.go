package lookup

import (
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Suspended reports whether an organization is suspended. No new work may start for it while it is. The same applies
// while it is being deleted, or its hosts would receive whatever remains of their desired state.
func Suspended(r state.Reader, orgID string) bool {
	o, ok := state.Get[model.OrganizationRow](r, orgID)
	return ok && (o.Suspended != nil || o.BeingDeleted())
}

// LimitStart returns the time from which a time limit that started at start should be measured. Limits start over when
// their organization is resumed.
func LimitStart(r state.Reader, orgID string, start time.Time) time.Time {
	// Ignore a resumption that lies far in the future. It happened before the cluster's time was set back.
	if o, ok := state.Get[model.OrganizationRow](r, orgID); ok &&
		o.Resumed.After(start) && o.Resumed.Sub(r.Now()) < time.Hour {
		return o.Resumed
	}

	return start
}

// LimitPassed reports whether a time limit that began at start has passed at now. None passes while the organization is
// suspended.
func LimitPassed(r state.Reader, orgID string, start time.Time, limit time.Duration, now time.Time) bool {
	return now.Sub(start) >= limit && !Suspended(r, orgID) && now.Sub(LimitStart(r, orgID, start)) >= limit
}
