package provision_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// addAgentlessHost makes a new host with the flavor windows the fixture's.
func (w *fixture) addAgentlessHost() {
	w.addHost("win", "P")
	w.do(func(tx *state.Tx) error {
		doc := model.Distribution{
			Name:     "win",
			Files:    []model.File{{Name: "user-data"}},
			Settings: []model.Setting{{Key: "image", Value: []byte(`"win.qcow2"`)}},
		}

		if _, err := orchestrate.CreateDistribution(tx, w.org, doc, "windows"); err != nil {
			return err
		}

		_, err := orchestrate.SetDistribution(tx, w.org, w.host, model.DistributionContext{Distribution: "win"})
		return err
	})
}

func (w *fixture) report(id, what string) {
	w.t.Helper()
	w.do(func(tx *state.Tx) error { return machines.RecordInstallerReport(tx, id, what, "its log") })
	pass(time.Minute)
}

func TestAgentlessHostIsReadyAfterDoneAndItsTokenEnrollsNothing(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		w.addAgentlessHost()
		id := w.provision()
		pass(time.Second)
		w.report(id, "started")
		w.want(model.HostProvisioning, model.MachineStarting, "its first boot is to report done")
		err := w.db.Update(context.Background(), func(tx *state.Tx) error {
			_, err := enrollment.Enroll(tx, enrollment.Enrollment{
				TokenID:    h.tokens[id],
				AgentID:    "a",
				PublicKey:  make([]byte, 32),
				SealingKey: make([]byte, 32),
				Name:       "a",
			})

			return err
		})
		if err == nil {
			w.t.Error("an agent has enrolled")
		}

		w.report(id, "done")
		w.want(model.HostReady, model.MachineRunning, "")
		if got := w.timeline(); !strings.HasSuffix(got, "first boot done, first boot note, first boot note, clean up done") {
			w.t.Errorf("the timeline is %s", got)
		}

		w.power(model.ActionOff)
		w.want(model.HostReady, model.MachineStopped, "")
		w.power(model.ActionStart)
		w.want(model.HostReady, model.MachineRunning, "")
	})
}

func TestAgentlessHostFailsOrTimesOutAndALateDoneMakesItReady(t *testing.T) {
	t.Parallel()
	for want, fail := range map[string]func(w *fixture, id string){
		"the first boot has failed": func(w *fixture, id string) { w.report(id, "failed") },
		"not reported done within 1h0m0s (setting provision.timeout). It has to run its user data or answer file, " +
			"and to reach http://192.0.2.9:8000": func(*fixture, string) {
			pass(61 * time.Minute)
		},
	} {
		onHypervisor(t, func(w *fixture, _ *fakeHypervisor) {
			w.addAgentlessHost()
			id := w.provision()
			pass(time.Second)
			fail(w, id)
			w.want(model.HostError, model.MachineError, want)
			w.report(id, "done")
			w.want(model.HostReady, model.MachineRunning, "")
		})
	}
}

func TestAgentlessHostWaitsForItsDriverAfterDone(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		w.addAgentlessHost()
		id := w.install(h)
		w.report(id, "done")
		w.want(model.HostProvisioning, model.MachineStarting, "installing")
		h.set(func() {
			h.prepare = func(context.Context, drivers.Call, drivers.Spec) (m drivers.Machine, _ error) { return m, nil }
		})
		pass(time.Minute)
		w.want(model.HostReady, model.MachineRunning, "")
	})
}
