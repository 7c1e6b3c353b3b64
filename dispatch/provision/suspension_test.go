package provision_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestFakeMachineIsNeitherCreatedNorOverdueDuringASuspension(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		w.do(func(tx *state.Tx) error {
			if err := machines.Provision(tx, w.org, w.host, w.driver); err != nil {
				return err
			}

			return coretest.Suspend(w.org)(tx)
		})

		pass(time.Hour)
		if n := h.count("create"); n > 0 {
			w.t.Fatalf("%d calls", n)
		}

		w.do(coretest.Resume(w.org))
		pass(time.Minute)
		w.do(coretest.Suspend(w.org))
		pass(5 * time.Hour)
		w.do(coretest.Resume(w.org))
		pass(89 * time.Minute)
		w.want(model.HostProvisioning, model.MachineStarting, "")
		pass(2 * time.Minute)
		w.want(model.HostError, model.MachineError, "was suspended meanwhile")
	})
}

func TestMachineGetsNoInstallerDuringASuspension(t *testing.T) {
	onRack(t, func(r *rack, _ string) {
		r.do(coretest.Suspend(r.org))
		r.wantDisk("during the suspension")
		r.do(coretest.Resume(r.org))
		r.wantInstaller("afterwards")
	})
}
