package provision_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestRebootOfFakeMachineLastsUntilItsAgentIsBack(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, _ *fakeHypervisor) {
		w.ready()
		startAgent := func() {
			w.do(func(tx *state.Tx) error {
				a, _ := state.Find[model.Agent](tx, model.AgentOfHost(w.host))
				return agents.RecordPresence(tx, []agents.Transition{{AgentID: a.ID, Up: true, Version: "1", Started: time.Now()}})
			})

			pass(time.Minute)
		}

		startAgent()
		w.power(model.ActionReboot)
		pass(10 * time.Minute)
		w.want(model.HostReady, model.MachineRunning, "its agent to be back")
		startAgent()
		if w.machine().Waiting != "" {
			w.t.Errorf("the reboot has not ended: %+v", w.machine())
		}

		w.power(model.ActionReboot)
		pass(16 * time.Minute)
		if i := w.machine(); i.Error != "reboot: the agent is not back after 15m0s: see muster machine console" {
			w.t.Errorf("%+v", i)
		}
	})
}
