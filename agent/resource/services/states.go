package services

import (
	"time"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/resource"
)

// meaning says which desired values of "enabled" or "running" a state satisfies: false, true, both or none.
type meaning int

const (
	no meaning = iota
	yes
	either
	neither
)

func (m meaning) satisfies(want bool) bool { return m == either || m == meaningOf(want) }

func meaningOf(b bool) meaning {
	if b {
		return yes
	}

	return no
}

// enabled says whether the unit counts as enabled.
func (u unit) enabled() meaning {
	switch u.file {
	case "enabled":
		return yes
	case "static", "transient": // there is nothing to switch
		return either
	case "generated":
		if u.isInitScript() {
			return meaningOf(u.wanted)
		}

		return either
	case "indirect":
		return u.alsoEnabled
	}

	return no // disabled, enabled-runtime, linked, linked-runtime, masked, masked-runtime, bad, or no file
}

// running says whether the unit counts as running. It also returns how long a transitional state may last before it is
// drift, or 0 for a stable state.
//
// The result says which desired values the state satisfies: yes, no, either (such as a unit that starts on demand) or
// neither (such as a unit that keeps crashing).
func (u unit) running() (meaning, time.Duration) {
	var settle time.Duration
	if u.job != 0 {
		settle = settleJob
	}

	switch {
	case u.sub == "auto-restart" || u.sub == "auto-restart-queued" || u.isCrashLooping():
		return neither, 2*stableAfter + min(u.restartDelay, maxRestartDelay) + u.startDuration
	case u.isActive():
		return yes, settle
	case u.active == "failed" && u.job == 0:
		return no, 0
	case u.active == "inactive" && u.mayRest():
		return either, 0
	case u.active == "inactive" && u.job == 0:
		return no, 0
	case u.oneshot && u.triggered: // the job of a timer may take hours
		return either, 0
	}

	return neither, settleJob // activating, deactivating, maintenance, or waiting for its start
}

const (
	// settleJob is the time for a start, a stop, a boot or an upgrade of packages.
	settleJob = 5 * time.Minute
	// After crashLoopRestarts automatic restarts, a service counts as running only when it has run for stableAfter.
	crashLoopRestarts = 3
	stableAfter       = health.MinUptime
	maxRestartDelay   = 30 * time.Second
)

// mayRest reports whether it is normal for the unit to be inactive.
func (u unit) mayRest() bool { return u.triggered || u.skipped || (u.oneshot && u.hasRun) }

// awaitsCondition reports whether a condition has kept a unit from running as w says. Only a start tests it again.
func (u unit) awaitsCondition(w Want) bool {
	return u.skipped && u.stopped() && !u.oneshot && w.mustRun()
}

func (u unit) isActive() bool {
	return u.active == "active" || u.active == "reloading" || u.active == "refreshing"
}

// isCrashLooping reports whether a service is probably between two crashes. Such a service is active most of the time.
func (u unit) isCrashLooping() bool {
	return u.isActive() && u.restarts >= crashLoopRestarts &&
		time.Since(time.UnixMicro(int64(u.activeSince))).Abs() < stableAfter
}

// observation is the state of a unit or an init script.
type observation interface {
	enabled() meaning
	running() (meaning, time.Duration)
}

// neededSteps returns the steps that remove a difference. A service that satisfies both values of running, such as one
// that starts on demand, is still started when it gets enabled, and stopped when it gets disabled.
func neededSteps(w Want, d resource.Diff) (start, stop, enable, disable bool) {
	enable = d.Expected["enabled"] == true
	disable = d.Expected["enabled"] == false
	start = d.Expected["running"] == true || (enable && w.Running != nil && *w.Running)
	stop = d.Expected["running"] == false || (disable && w.Running != nil && !*w.Running)
	return start, stop, enable, disable
}

func compare(w Want, u observation) resource.Diff {
	var d resource.Diff
	if running, settle := u.running(); w.Running != nil && !running.satisfies(*w.Running) {
		d.Add("running", *w.Running, !*w.Running)
		d.Settle = settle
	}

	if w.Enabled != nil && !u.enabled().satisfies(*w.Enabled) {
		d.Add("enabled", *w.Enabled, !*w.Enabled)
		d.Settle = 0
	}

	return d
}
