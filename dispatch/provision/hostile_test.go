package provision_test

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestErrorsOfDriversRevealNeitherSecretsNorAddresses(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		link := model.ToJSON(`${_report_url?keep_after("boot/")}`)
		w.do(func(tx *state.Tx) error {
			_, err := orchestrate.CreateDistribution(tx, w.org, model.Distribution{
				Name: "D",
				Settings: []model.Setting{
					{Key: "image", Value: link}, {Key: "cmdline", Value: link}, {
						Key:    "mirror",
						Value:  []byte(`"hunter2"`),
						Schema: []byte(`{"secret":true}`),
					},
				},
			}, "")
			if err == nil {
				_, err = orchestrate.SetDistribution(tx, w.org, w.host, model.DistributionContext{Distribution: "D"})
			}

			return err
		})

		h.prepare = func(_ context.Context, _ drivers.Call, s drivers.Spec) (drivers.Machine, error) {
			all := s.Distribution.Settings
			if !strings.HasSuffix(s.ReportURL, "boot/"+text(all["kernelParams"])) {
				w.t.Errorf("the kernel gets %s", all["kernelParams"])
			}

			return drivers.Machine{}, drivers.Final(fmt.Errorf("no %s at %s", all["image"], all["mirror"]))
		}

		w.provision()
		pass(time.Second)
		w.want(model.HostError, model.MachineError, `no "********/report" at "********"`)
	})
}

func TestChangingPropertiesCauseNoFloodOfCommits(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		var calls atomic.Int32
		h.prepare = func(context.Context, drivers.Call, drivers.Spec) (drivers.Machine, error) {
			return drivers.Machine{
				State:      drivers.Preparing,
				Properties: map[string]string{"name": fmt.Sprint(min(calls.Add(1), 100))},
			}, nil
		}

		w.provision()
		pass(10 * time.Second)
		if calls.Load() > 10 {
			w.t.Errorf("%d calls", calls.Load())
		}
	})
}

func TestInstallerThatIsDoneAfterTheTimeLimitContinues(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, _ *fakeHypervisor) {
		w.addSetting("provision.timeout", "1")
		id := w.provision()
		pass(2 * time.Minute)
		w.want(model.HostError, model.MachineError, "has not enrolled")
		w.do(func(tx *state.Tx) error { return machines.RecordInstallerReport(tx, id, "done", "") })
		pass(time.Second)
		w.want(model.HostProvisioning, model.MachineStarting, "is to enroll")
	})
}

func TestInstallerAddressesStayVoidAtASecondEnrollment(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, _ *fakeHypervisor) {
		id := w.ready()
		w.do(func(tx *state.Tx) error {
			token, _, _ := instances.MachineToken(tx, w.org, id)
			return enrollment.Separate(tx, w.org, w.host, token)
		})

		boot, err := w.queries().Boot(w.db.Local(), w.org, w.host)
		if i, _ := machines.MachineOfBootLink(w.db.Local(), boot.Link); i != nil || err != nil {
			w.t.Errorf("%+v, %v", i, err)
		}
	})
}

func TestPlatformWithMachinesKeepsItsDriver(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, _ *fakeHypervisor) {
		w.ready()
		err := w.db.Update(w.t.Context(), func(tx *state.Tx) error {
			p, _ := lookup.ByName[model.PlatformRow](tx, w.org, "P")
			_, err := orchestrate.UpdatePlatform(tx, w.org, p.ID, []byte(`{"driver": {"className": "other"}}`))
			return err
		})
		if !strings.Contains(fmt.Sprint(err), "has machines") {
			w.t.Errorf("got %v", err)
		}
	})
}
