package orchestrate

import (
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// SwitchMode queues the change that puts a host into a mode. The host's mode follows once its agent has switched. A
// host without an agent switches immediately, and the change is nil.
func SwitchMode(tx *state.Tx, host *model.HostRow, mode model.HostMode) (*model.Change, error) {
	if !delivery.HasMachine(tx, host.ID) || instances.IsAgentless(tx, host) {
		return nil, agents.SetMode(tx, host.ID, mode)
	}

	view, err := delivery.CurrentView(tx, host.ID)
	if err != nil {
		return nil, err
	}

	draft := plan.Observe()
	if mode == model.ModeManaged {
		draft = plan.Manage(view)
	}

	return delivery.QueueAs(tx, host.ID, draft, &model.Change{Switch: mode})
}

// EnrollObserved makes a host observed while its machine enrolls, so that the installations in its queue change
// nothing. It also queues a change that tells the agent, which would otherwise not learn it while the host has no
// application.
func EnrollObserved(tx *state.Tx, host *model.HostRow) error {
	if err := agents.SetMode(tx, host.ID, model.ModeObserved); err != nil {
		return err
	}

	_, err := SwitchMode(tx, host, model.ModeObserved)
	return err
}
