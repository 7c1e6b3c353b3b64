package provision_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// install provisions the host with an installer that never ends.
func (w *fixture) install(h *fakeHypervisor) string {
	h.prepare = func(ctx context.Context, c drivers.Call, s drivers.Spec) (drivers.Machine, error) {
		m, err := h.fakeDriver.Create(ctx, c, s)
		m.State = drivers.Preparing
		m.Step = drivers.StepInstall
		m.Progress = "installing"
		return m, err
	}

	id := w.provision()
	pass(20 * time.Minute) // the job then polls most slowly
	return id
}

func TestQuestionOnTheConsoleIsShownAndFailsAfterFiveMinutes(t *testing.T) {
	t.Parallel()
	const asks = "... 10%\nDownload installer components\n-----------------------------\n\nDownloading a file failed:\n" +
		"  1: Retry [*],  2: Change mirror,  3: Cancel,\nPrompt: '?' for help, default=1> "
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		w.install(h)
		w.console.Store(new(asks))
		pass(29 * time.Second)
		w.want(model.HostProvisioning, model.MachineStarting, "installing")
		pass(61 * time.Second)
		w.want(model.HostProvisioning, model.MachineStarting,
			"the installer waits at a question: Downloading a file failed: 1: Retry")
		w.console.Store(new(asks + "1\n... 20%"))
		pass(10 * time.Minute)
		w.want(model.HostProvisioning, model.MachineStarting, "installing")

		w.console.Store(new(strings.Repeat("é", 9000) + " No disk.\n[Press enter to continue] "))
		pass(299 * time.Second)
		w.want(model.HostProvisioning, model.MachineStarting, "é No disk.")
		pass(time.Minute + time.Second)
		w.want(model.HostError, model.MachineError, "has waited for 5 minutes at a question: ... é")
	})
}

func TestReportedQuestionFailsAfterFiveMinutesAndALateAnswerContinues(t *testing.T) {
	t.Parallel()
	onHypervisor(t, func(w *fixture, h *fakeHypervisor) {
		w.console.Store(new("")) // as on a machine that boots from the network
		id := w.install(h)
		ask := func() {
			w.do(func(tx *state.Tx) error {
				return machines.RecordInstallerQuestion(tx, id, "Which disk?", "two disks\n")
			})
			pass(4 * time.Minute)
			w.want(model.HostProvisioning, model.MachineStarting, "the installer waits at a question: Which disk?")
		}

		answer := func() {
			w.do(func(tx *state.Tx) error { return machines.RecordInstallerStep(tx, id, "partman") })
			pass(6 * time.Minute)
			w.want(model.HostProvisioning, model.MachineStarting, "installing")
		}

		fail := func() {
			ask()
			pass(2 * time.Minute)
			w.want(model.HostError, model.MachineError, "has waited for 5 minutes at a question: Which disk?")
			if work, _ := state.Get[model.MachineWork](w.db.Local(), id); work.Console != "two disks\n" {
				w.t.Errorf("the log is %q", work.Console)
			}
		}

		ask()
		answer()
		fail()
		answer()
		fail()
		w.provision()
		pass(6 * time.Minute)
		w.want(model.HostProvisioning, model.MachineStarting, "installing")
	})
}
