package lookup

import (
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Suspended reports whether an organization is suspended. No work of it may begin then.
func Suspended(r state.Reader, orgID string) bool {
	o, ok := state.Get[model.OrganizationRow](r, orgID)
	return ok && o.Suspended != nil
}

// LimitStart returns from when a time limit counts that began at start. Limits begin again when their organization is
// resumed.
func LimitStart(r state.Reader, orgID string, start time.Time) time.Time {
	// A resumption far in the future was before the cluster's time was set back.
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
