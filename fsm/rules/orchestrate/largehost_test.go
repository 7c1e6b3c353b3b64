package orchestrate_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

func (w *synced) installApp(name string) {
	w.t.Helper()
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.org, w.h, model.ApplicationContext{Application: name})
		return err
	})
}

func (w *synced) uninstallApp(name string) {
	w.t.Helper()
	w.do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, w.org, w.h, name, orchestrate.Trigger{})
	})
}

// answer reports all steps of the open change in one result: they succeeded, or the first failed.
func (w *synced) answer(ok bool) {
	w.t.Helper()
	outs := make([]agents.StepOutcome, len(w.change(w.h).Tasks))
	for i := range outs {
		outs[i] = agents.StepOutcome{Step: i, OK: ok, Skipped: !ok && i > 0}
	}
	w.reply("a1", w.order(w.h, model.NewID()).ID, outs...)
}

// report records an alert about a file of the application "site", for a host that may have limit compliance errors.
func (w *synced) report(name string, compliant bool, limit int) {
	w.t.Helper()
	w.do(func(tx *state.Tx) error {
		return agents.RecordAlert(tx, "a1", agents.Observation{
			Origin: model.Origin{Application: "site", Type: "files", Name: name}, Collection: "files", Resource: "/etc/" + name,
			Sequence: tx.Index(), Compliant: compliant, At: time.Now(),
		}, agents.ComplianceLimits{Errors: limit, Bytes: 1 << 20})
	})
}

const unlisted = "READY DRIFTED; compliance errors were deleted or too many to list, and their resources were not repaired"

func TestThousandsOfResourcesFailAreRetriedAndUninstalled(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: takes seconds")
	}
	w := newSynced(t)
	var files []string
	for i := range 4900 {
		files = append(files, fmt.Sprintf("d%d/f%d.conf", i%100, i), fmt.Sprint("${name!}", i))
	}
	w.do(w.putTree(w.app(`{"name":"large","trees":[{"name":"t","path":"/s","templates":["*.conf"]}]}`), files...))
	w.installApp("large")
	w.answer(false)
	w.do(func(tx *state.Tx) error { _, err := orchestrate.RetryChange(tx, w.org, w.h, 1, false); return err })
	w.answer(true)
	w.expect(inSync)
	w.save(w.at, plainSetting("name", "1"))
	w.repair()
	w.uninstallApp("large")
	w.answer(true)
	w.expect(inSync)
}

func TestAgentThatFloodsWithDriftCanBeRevoked(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: takes seconds")
	}
	w := newSynced(t)
	for i := range 2 * alertLimits.Errors {
		w.report(fmt.Sprint("t/", strings.Repeat("n", 300), i), false, alertLimits.Errors)
	}
	w.do(func(tx *state.Tx) error { return orchestrate.DeleteInstance(tx, w.org, w.h) })
	if left := state.Keys[model.UnlistedDrift](w.db.Local(), model.UnlistedDriftOf(w.h)); len(left) > 0 {
		t.Errorf("rows are left: %v", left)
	}
}

func TestDriftBeyondTheLimitKeepsHostDrifted(t *testing.T) {
	w := newSynced(t)
	for _, end := range []func(){w.repair, func() { w.report("b", true, 1) }} {
		w.report("a", false, 1)
		w.report("b", false, 1)
		w.report("a", true, 1)
		w.content(w.appID, "a", model.NewID())
		w.finish(w.h)
		w.expect(unlisted)
		end()
		w.expect(inSync)
	}
}

func TestRebuildEndsDeletedErrorOfUndeclaredResource(t *testing.T) {
	w := newSynced(t)
	w.report("gone", false, 9)
	w.do(func(tx *state.Tx) error { return agents.DeleteComplianceErrors(tx, w.org, w.h) })
	w.repair()
}

func TestRemovalEndsDriftOfRenamedFile(t *testing.T) {
	w := newSynced(t)
	w.report("b", false, 9)
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateFile(tx, w.org, w.appID, "b", []byte(`{"name":"c"}`))
		return err
	})
	w.do(func(tx *state.Tx) error { return orchestrate.DeleteFile(tx, w.org, w.appID, "c") })
	w.answer(true)
	w.expect(inSync)
}

func TestSharedFileStaysDriftedIfUninstallDoesNotArrive(t *testing.T) {
	w := newSynced(t)
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.CloneApplication(tx, w.org, w.appID, "twin")
		return err
	})
	w.installApp("twin")
	w.repair()
	w.report("a", false, 9)
	w.uninstallApp("site")
	w.deleteChanges()
	w.expect(unlisted)
	w.repair()
}

func TestRebuildRestartsSharedServiceForFilesOfEachApplication(t *testing.T) {
	w := newSynced(t)
	w.app(`{"name":"vhost","services":[{"name":"httpd"}],"files":[{"name":"v","path":"/etc/v"}]}`)
	w.installApp("vhost")
	w.finish(w.h)
	w.rebuild()
	if got, want := w.takeResources(w.h), "/etc/a /etc/b httpd[0 1] /etc/v httpd[3]"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
	w.expect(inSync)
}
