package model

import (
	"cmp"
	"fmt"
)

// EffectiveDrift is the drift rule that results from inheritance.
type EffectiveDrift struct {
	DriftRule
	// From is the level that sets the mode: resource, application, host, environment, organization or default.
	From string `json:"from" enum:"resource,application,host,environment,organization,default"`
}

// DefaultDrift returns the rule that applies if no level sets one.
func DefaultDrift() EffectiveDrift {
	return EffectiveDrift{DriftRule{DriftReport, DefaultDriftAttempts, DefaultDriftWait}, "default"}
}

// With returns the effective rule of a more specific level whose own rule is r.
func (e EffectiveDrift) With(level string, r DriftRule) EffectiveDrift {
	if r.Drift != "" && e.Drift != DriftReportOnly {
		e.Drift = r.Drift
		e.From = level
	}

	e.DriftAttempts = cmp.Or(r.DriftAttempts, e.DriftAttempts)
	e.DriftWait = cmp.Or(r.DriftWait, e.DriftWait)
	return e
}

// Enforcement describes which drift a host's agent corrects automatically.
type Enforcement struct {
	EffectiveDrift
	Agent          string `json:"agent" enum:"connected,disconnected,none"` // connected, disconnected or none
	Pause          *Pause `json:"pause,omitempty"`                          // the current pause
	PauseConfirmed bool   `json:"pauseConfirmed"`                           // the agent knows of the window
	// LocalPause describes a pause that was started on the machine itself.
	LocalPause string             `json:"localPause,omitempty"`
	Resources  []EnforcedResource `json:"resources"` // the mode of each resource
}

// EnforcedResource is the rule of one resource on a host.
type EnforcedResource struct {
	ID string `json:"id"` // applications/APPLICATION/TYPE/NAME
	EffectiveDrift
	Note string `json:"note,omitempty"` // why it is not corrected although its mode is enforce
}

// Correction describes the agent's unsuccessful attempts to correct a drifted resource.
type Correction struct {
	Attempts int    `json:"attempts"`         // how often the agent has tried
	Error    string `json:"error,omitempty"`  // error from the last attempt
	GaveUp   bool   `json:"gaveUp,omitempty"` // the agent has stopped trying
}

// Hindered reports whether an attempt has failed, or the agent waits for something before it makes one.
func (c Correction) Hindered() bool { return c.Attempts > 0 || (c.Attempts == 0 && c.Error != "") }

// String returns a human-readable description of the attempts.
func (c Correction) String() string {
	if c.Attempts == 0 {
		return "the correction waits: " + c.Error
	}

	if !c.GaveUp {
		return fmt.Sprintf("correction %d failed: %s", c.Attempts, c.Error)
	}

	attempts := fmt.Sprintf("%d attempts", c.Attempts)
	if c.Attempts == 1 {
		attempts = "1 attempt"
	}

	return "the agent gave up correcting it after " + attempts + ": " + cmp.Or(c.Error, "something keeps changing it")
}

// AgentPause is what an agent has reported about maintenance windows.
type AgentPause struct {
	Until int64  `json:"until,omitempty"` // end of the host's window as the agent knows it, in Unix nanoseconds
	Local string `json:"local,omitempty"` // describes a window that was begun on the machine
}
