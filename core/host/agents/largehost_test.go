package agents_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func installApp(w *coretest.Synced, name string) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, w.HostID, model.ApplicationContext{Application: name})
		return err
	})
}

func uninstallApp(w *coretest.Synced, name string) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, w.Org, w.HostID, name, delivery.Trigger{})
	})
}

// answer reports all steps of the open change in one result: they succeeded, or the first failed.
func answer(w *coretest.Synced, ok bool) {
	w.T.Helper()
	outs := make([]agents.StepOutcome, len(w.Change(w.HostID).Tasks))
	for i := range outs {
		outs[i] = agents.StepOutcome{Step: i, OK: ok, Skipped: !ok && i > 0}
	}

	w.Reply("a1", w.Order(w.HostID, model.NewID()).ID, outs...)
}

// report records an alert about a file of the application "site", for a host that may have limit compliance errors.
func report(w *coretest.Synced, name string, compliant bool, limit int) {
	w.T.Helper()
	w.Do(func(tx *state.Tx) error {
		return agents.RecordAlert(tx, "a1", agents.Observation{
			Origin:    model.Origin{Application: "site", Type: "files", Name: name},
			Type:      "files",
			Resource:  "/etc/" + name,
			Sequence:  tx.Index(),
			Compliant: compliant,
			At:        time.Now(),
		}, agents.DriftLimits{Errors: limit, Bytes: 1 << 20})
	})
}

const unlisted = "READY DRIFTED; reports of drift were deleted or too many to list, and their resources were not reapplied"

func TestDriftBeyondTheLimitKeepsHostDrifted(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	for _, end := range []func(){w.Repair, func() { report(w, "b", true, 1) }} {
		report(w, "a", false, 1)
		report(w, "b", false, 1)
		report(w, "a", true, 1)
		w.Content(w.AppID, "a", model.NewID())
		w.Finish(w.HostID)
		w.Expect(unlisted)
		end()
		w.Expect(coretest.InSync)
	}
}

func TestReapplyEndsDeletedErrorOfUndeclaredResource(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	report(w, "gone", false, 9)
	w.Do(func(tx *state.Tx) error { return agents.DeleteAllDrift(tx, w.Org, w.HostID) })
	w.Repair()
}

func TestRemovalEndsDriftOfRenamedFile(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	report(w, "b", false, 9)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateFile(tx, w.Org, w.AppID, "b", []byte(`{"name":"c"}`))
		return err
	})

	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteFile(tx, w.Org, w.AppID, "c") })
	answer(w, true)
	w.Expect(coretest.InSync)
}

func TestSharedFileStaysDriftedIfUninstallDoesNotArrive(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.CloneApplication(tx, w.Org, w.AppID, "twin")
		return err
	})

	installApp(w, "twin")
	w.Repair()
	report(w, "a", false, 9)
	uninstallApp(w, "site")
	w.DeleteChanges()
	w.Expect(unlisted)
	w.Repair()
}

func TestReapplyRestartsSharedServiceForFilesOfEachApplication(t *testing.T) {
	t.Parallel()
	w := coretest.NewSynced(t)
	w.App(`{"name":"vhost","services":[{"name":"httpd"}],"files":[{"name":"v","path":"/etc/v"}]}`)
	installApp(w, "vhost")
	w.Finish(w.HostID)
	w.Reapply()
	got := w.TakeResources(w.HostID)
	want := "/etc/a /etc/b httpd[0 1] /etc/v httpd[3]"
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}

	w.Expect(coretest.InSync)
}
