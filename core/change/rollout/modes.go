package rollout

import (
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The names of the actions that switch a host's mode.
const (
	ActionObserve = "observe"
	ActionManage  = "manage"
)

const errObserved = skip("it is observed, so Muster changes nothing on it")

// modeActions defines the actions that start and end observe mode. Both decide what runs on a machine. They have no
// undo, because reverting the start of observe mode would apply a desired state that nobody has reviewed.
func modeActions() []Action {
	newAction := func(name, title, help string, mode model.HostMode) Action {
		return Action{
			ActionDefinition: deploy(name, help),
			Routes:           []Route{{Name: "hosts." + name, Edit: true}},
			title:            title,
			run:              func(t *target) error { return t.switchMode(mode) },
		}
	}

	return []Action{
		newAction(ActionObserve, "Start observing", "Stop changing the host, and only report its drift", model.ModeObserved),
		newAction(ActionManage, "Start managing", "End observe mode, and apply the desired state", model.ModeManaged),
	}
}

func (t *target) switchMode(mode model.HostMode) error {
	if agents.NextMode(t.tx, t.host) == mode {
		return needless("it is " + string(mode) + " already")
	}

	_, err := orchestrate.SwitchMode(t.tx, t.host, mode)
	return err
}

// needsManagedHost reports whether an action is refused on an observed host. That applies to every action on a machine
// that isn't marked otherwise.
func (a Action) needsManagedHost() bool { return a.machine && !a.harmless && !a.observable }

// isStillObserved reports whether a host has failed to leave observe mode in a rollout. A retry must then switch it
// again, because repeating the failed tasks would only observe them.
func isStillObserved(r state.Reader, ro *model.RolloutRow, hostID string) bool {
	if actionOf(ro).Name != ActionManage {
		return false
	}

	host, ok := state.Get[model.HostRow](r, hostID)
	return ok && host.Observed
}
