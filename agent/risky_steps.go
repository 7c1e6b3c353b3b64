package agent

import (
	"slices"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/dispatch/wire"
)

// A risky step may stay only if it has taken effect, because its check would otherwise test the old state, and the next
// boot could still cut the machine off. A failure that has nothing to do with the risky steps reverts nothing.

const firewallType = "firewall"

// riskyChanges is a list of risky steps that have changed the machine.
type riskyChanges []step

func (ex *execution) listRiskyChanges() (changes riskyChanges) {
	for _, s := range ex.steps {
		if s.isRisky() && ex.changed(s.num) {
			changes = append(changes, s)
		}
	}

	return changes
}

func (s step) sharesApplication(other step) bool {
	return s.Origin.Application == other.Origin.Application
}

// isTriggeredBy reports whether a step is a restart or a handler that a change of another step makes due.
func (s step) isTriggeredBy(cause step) bool {
	return slices.Contains(s.Restart, cause.num-s.first) || slices.Contains(cause.Notifies, s.Handles)
}

// need reports whether one of the changes is incomplete without a step.
func (changes riskyChanges) need(s step) bool {
	return slices.ContainsFunc(changes, func(change step) bool {
		// An unconditional action doesn't say which resources it loads. Firewall rules need none.
		mayLoad := s.Verb == wire.VerbAct && !s.IfNotified && change.Type != firewallType
		return s.isTriggeredBy(change) || (s.sharesApplication(change) && (s.isRisky() || mayLoad))
	})
}

// hasUnfinishedRiskyStep reports whether a risky step has failed, or lacks a step that has failed or was skipped.
func (ex *execution) hasUnfinishedRiskyStep() bool {
	changes := ex.listRiskyChanges()
	return slices.ContainsFunc(ex.results, func(r wire.StepResult) bool {
		s := ex.steps[r.Step]
		switch r.Status {
		case wire.StatusOK:
			return false
		case wire.StatusSkipped:
			// All applications share one ruleset, so a port may have moved to the skipped rules.
			return changes.need(s) || (s.Type == firewallType && slices.ContainsFunc(changes, ex.editsFirewall))
		default:
			// Any other step of the application may have failed because of the change. For a service, the verdict decides.
			mayBeVictim := !s.controlsUnit() && slices.ContainsFunc(changes, s.sharesApplication)
			return s.isRisky() || changes.need(s) || mayBeVictim
		}
	})
}

// editsFirewall reports whether a step changes or removes rules that an earlier order has applied.
func (ex *execution) editsFirewall(s step) bool {
	return s.Type == firewallType && ex.a.store.want(s.Type, s.Resource) != nil
}

// hasRiskyFailure reports whether a risky step is unfinished, or needs a service that has a problem.
func (ex *execution) hasRiskyFailure(v verdict) bool {
	if len(ex.trial.Marks) == 0 {
		return false
	}

	changes := ex.listRiskyChanges()
	return ex.hasUnfinishedRiskyStep() || slices.ContainsFunc(v.problems, func(p health.Problem) bool {
		num, isNamed := v.steps[p.Unit]
		return isNamed && changes.need(ex.steps[num])
	})
}

// completesRiskyStep reports whether a step is the handler of a risky change, and can run although another application
// has failed. Handlers may come last in an order, and skipping this one would revert all applications.
func (ex *execution) completesRiskyStep(handler step) bool {
	if !handler.IfNotified || !slices.ContainsFunc(ex.listRiskyChanges(), handler.isTriggeredBy) {
		return false
	}

	// The step of a container that isn't ready has succeeded, but the handler may send requests to it.
	if len(ex.unready) > 0 {
		return false
	}

	// The handler must not load files that are only partly written.
	lacksStep := slices.ContainsFunc(ex.results, func(r wire.StepResult) bool {
		s := ex.steps[r.Step]
		return r.Status != wire.StatusOK && (s.sharesApplication(handler) || handler.isTriggeredBy(s))
	})
	return !lacksStep && !ex.hasUnfinishedRiskyStep()
}
