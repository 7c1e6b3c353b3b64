package model

import "fmt"

// DriftMode says what an agent does about drift. The empty mode is inherited.
type DriftMode string

// The values of DriftMode.
const (
	DriftReport     DriftMode = "report"      // drift is reported
	DriftEnforce    DriftMode = "enforce"     // drift is reported and corrected
	DriftReportOnly DriftMode = "report-only" // like report, and no other level can say enforce
)

// The defaults and limits of a DriftRule.
const (
	DefaultDriftAttempts = 5
	DefaultDriftWait     = 5 // seconds
	maxDriftAttempts     = 1000
	maxDriftWait         = 3600
)

// DriftRule configures how the agent responds to drift. It can be set on a resource, application, host, environment or
// organization. Each unset field is inherited from the next level in that list.
type DriftRule struct {
	// Drift is the drift mode: `report`, `enforce`, or `report-only`, which overrides `enforce` at all levels. By
	// default, it is inherited, or else `report`.
	Drift DriftMode `json:"drift,omitempty"`
	// DriftAttempts is the number of consecutive corrections after which the agent gives up. By default, it is
	// inherited, or else 5.
	DriftAttempts int `json:"driftAttempts,omitempty"`
	// DriftWait is the number of seconds between the first two corrections. The wait doubles after each correction. By
	// default, it is inherited, or else 5.
	DriftWait int `json:"driftWait,omitempty"`
}

// CheckDrift returns an Invalid error for an unknown mode or a number that is out of range.
func (r DriftRule) CheckDrift() error {
	switch {
	case r.Drift != "" && r.Drift != DriftReport && r.Drift != DriftEnforce && r.Drift != DriftReportOnly:
		return InvalidAt("drift",
			"drift is %q: use report, enforce or report-only, or an empty string to inherit the mode", r.Drift)
	case r.DriftAttempts < 0 || r.DriftAttempts > maxDriftAttempts:
		return InvalidAt("driftAttempts", "driftAttempts is %d: specify a number from 1 to %d, or 0 to inherit it",
			r.DriftAttempts, maxDriftAttempts)
	case r.DriftWait < 0 || r.DriftWait > maxDriftWait:
		return InvalidAt("driftWait",
			"driftWait is %d: specify 1 to %d seconds, or 0 to inherit it", r.DriftWait, maxDriftWait)
	}

	return nil
}

// Handling holds the options that control how the agent treats an application or one of its resources.
type Handling struct {
	DriftRule
	// Risky is whether to undo a change if the host stops working after it.
	Risky *Risky `json:"risky,omitempty"`
}

// Handled implements Resource.
func (h *Handling) Handled() Handling { return *h }

// handling checks the Handling of an application, a tree or a resource.
func (c *checker) handling(kind, name string, h Handling) {
	if h.Risky != nil {
		c.risky(fmt.Sprintf("%s %q", kind, name), h.Risky)
	}

	if err := h.CheckDrift(); err != nil {
		c.failAt(FieldAtFault(err), "%s %q: %v", kind, name, err)
	}
}
