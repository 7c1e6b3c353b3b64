package plan_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const reactingNginx = `{"format": 2, "name": "nginx",
	"parameters": [{"key": "workers", "value": 1}, {"key": "sites", "value": ["a"]}],
	"files": [{"name": "main", "path": "/main", "content": "${workers}"}, {"name": "site", "each": "${sites}", "path": "/${item}", "content": "x"}],
	"services": [{"name": "nginx", "enabled": true}],
	"handlers": [{"on": ["file://site"], "do": [{"action": "reload", "resource": "service://nginx"}]}]}`

// expectAfter changes a setting, compares the change that follows, and finishes it.
func (w adapting) expectAfter(key, value, want string) {
	w.T.Helper()
	w.Finish(w.HostID)
	w.Set(w.At, coretest.PlainSetting(key, value))
	if got := w.Steps(w.HostID); got != want {
		w.T.Errorf("%s = %s:\n got %s\nwant %s", key, value, got, want)
	}
}

func TestAddedAndRemovedSitesReloadWithoutRestart(t *testing.T) {
	t.Parallel()
	const reload = "act services nginx reload if notified"
	w := newAdapting(t, reactingNginx)
	if got := w.Steps(w.HostID); got != "apply files /main, apply files /a, apply services nginx restart[0], "+reload {
		t.Errorf("installation: %s", got)
	}

	w.expectAfter("sites", `["a", "b"]`, "apply files /b, "+reload)
	w.expectAfter("sites", `["b", "a"]`, "")
	w.expectAfter("sites", `["b"]`, "release files /a, "+reload)
	w.expectAfter("workers", `2`, "apply files /main, apply services nginx restart[0]")
}

const reloadingShop = `{"format": 2, "name": "shop",
	"files": [{"name": "old", "path": "/old", "content": "x"}, {"name": "main", "path": "/main", "content": "x"}],
	"resources": [{"collection": "commands", "name": "reload", "attributes": {"run": "reload"}}],
	"handlers": [{"on": ["file://old", "file://main"],
		"do": [{"action": "execute", "resource": "resource://commands/reload"}]}]}`

func TestRetriedUninstallationRunsOnlyTheCommandsThatTheMachineHas(t *testing.T) {
	t.Parallel()
	for succeeded, wantsRun := range []bool{true, false} { // the command is released first
		w := newAdapting(t, reloadingShop)
		w.Finish(w.HostID)
		w.uninstall("shop")
		num := w.Change(w.HostID).OrderNum
		partly(w.World, w.HostID, succeeded)
		w.Do(func(tx *state.Tx) error { return coretest.Err(delivery.RetryChange(tx, w.Org, w.HostID, num, false)) })

		runs := slices.ContainsFunc(w.Change(w.HostID).Tasks, func(task model.Task) bool { return task.IfNotified })
		if runs != wantsRun {
			t.Errorf("after %d tasks, the retry is %s", succeeded, w.Steps(w.HostID))
		}
	}
}

// finishWithChanges ends the host's open change. Its last task has a status, and all that succeed change the machine.
func (w adapting) finishWithChanges(last model.TaskOutcome) {
	w.T.Helper()
	id := w.Change(w.HostID).ID
	w.Do(func(tx *state.Tx) error {
		change, _ := agents.EditChange(tx, id)
		for i := range change.Tasks {
			change.Tasks[i].Outcome = model.OutcomeOK
			change.Tasks[i].Changed = true
		}

		change.Tasks[len(change.Tasks)-1].Outcome = last
		change.Tasks[len(change.Tasks)-1].Changed = last == model.OutcomeOK
		change.Done = true
		return agents.PutChange(tx, change)
	})
}

func TestFailedHandlerIsSettledByAChangeThatRunsItInPassing(t *testing.T) {
	t.Parallel()
	const motd = `{"format": 2, "name": "motd", "files": [{"name": "motd", "path": "/motd", "content": "x"}]}`
	for _, reapplied := range []model.Origin{
		{Application: "motd", Type: model.TypeFiles, Name: "motd"},
		{Application: "shop", Type: model.TypeFiles, Name: "main"},
	} {
		w := newAdapting(t, motd, reloadingShop)
		w.finishWithChanges(model.OutcomeError)
		w.hasStatus("its handlers for file://old have not succeeded")
		if row, _ := state.Get[model.NotAppliedRow](w.DB.Local(), w.HostID); row.Message != "not applied: application shop" {
			t.Errorf("the summary of two due triggers is %q", row.Message)
		}

		w.Do(func(tx *state.Tx) error {
			host, _ := state.Get[model.HostRow](tx, w.HostID)
			return coretest.Err(orchestrate.ApplyResources(tx, host, []model.Origin{reapplied}))
		})

		w.finishWithChanges(model.OutcomeOK)
		w.Expect(coretest.InSync)
	}
}

func TestDroppedFileStillNotifiesItsHandler(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, reloadingShop)
	w.Finish(w.HostID)
	drop := strings.NewReplacer(`{"name": "old", "path": "/old", "content": "x"},`, "", `"file://old",`, "")
	w.write(drop.Replace(reloadingShop))

	tasks := w.Change(w.HostID).Tasks
	if len(tasks) != 2 || !slices.Contains(tasks[0].Notifies, tasks[1].Handles) {
		t.Errorf("the removal doesn't notify the command: %s", coretest.TaskLine(t, tasks))
	}
}

func TestChangedSettingRestartsServicesOnlyInFormat2(t *testing.T) {
	t.Parallel()
	for format, restart := range map[string]string{"1": "", "2": ", apply services postgresql restart[0]"} {
		w := newAdapting(t, `{"format": `+format+`, "name": "db", "parameters": [{"name": "n", "key": "n", "value": 100}],
			"services": [{"name": "postgresql", "enabled": true}],
			"resources": [{"collection": "ini", "name": "n", "attributes": {"path": "/db.conf", "key": "max_connections", "value": "${n}"}}]}`)
		w.expectAfter("n", "200", "apply ini /db.conf##max_connections"+restart)
	}
}

func TestReappliedFileRestartsServicesUnlessAHandlerNamesIt(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, reactingNginx)
	for _, c := range []struct{ resources, want string }{
		{"files/main", "apply files /main, act services nginx try-restart if notified"},
		{"files/site[a]", "apply files /a, act services nginx reload if notified"},
		{"files/main services/nginx",
			"apply files /main, apply services nginx restart[0], act services nginx reload if notified"},
	} {
		var origins []model.Origin
		for id := range strings.FieldsSeq(c.resources) {
			kind, name, _ := strings.Cut(id, "/")
			origins = append(origins, model.Origin{Application: "nginx", Type: kind, Name: name})
		}

		w.Finish(w.HostID)
		w.Do(func(tx *state.Tx) error {
			h, _ := state.Get[model.HostRow](tx, w.HostID)
			_, err := orchestrate.ApplyResources(tx, h, origins)
			return err
		})

		if got := w.Steps(w.HostID); got != c.want {
			t.Errorf("%s:\n got %s\nwant %s", c.resources, got, c.want)
		}
	}
}

func TestHandlerOfSettingAndResourceRunsOnceAndAlways(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, strings.Replace(reactingNginx, `["file://site"]`, `["file://site", "file://main", "workers"]`, 1))
	w.expectAfter("workers", `2`, "apply files /main, act services nginx reload")

	w.expectAfter("sites", `["a", "b"]`, "apply files /b, act services nginx reload if notified")

	// A second write plans the unsent change again.
	w.Do(w.PutSetting(w.Owner(model.LevelHost, w.HostID), "workers", `3`))
	if got := coretest.TaskLine(t, w.Change(w.HostID).Tasks); got !=
		"apply files /main, apply files /b, act services nginx reload" {
		t.Errorf("planned again: %s", got)
	}
}

func TestPlacedAndAbsentResourcesAreAppliedInOrder(t *testing.T) {
	t.Parallel()
	w := newAdapting(t, `{"format": 2, "name": "a", "packages": [{"name": "p"}], "services": [{"name": "s", "running": true}],
		"groups": [{"name": "old", "ensure": "absent"}, {"name": "new"}], "users": [{"name": "old", "ensure": "absent", "password": "x"}],
		"directories": [{"name": "o", "path": "/o", "ensure": "absent"}, {"name": "i", "path": "/o/i", "ensure": "absent"},
			{"name": "e", "path": "/e", "place": "before-packages"}],
		"files": [{"name": "l", "path": "/late", "keepContent": true, "place": "after-services"}, {"name": "f", "path": "/o/i/f", "ensure": "absent"},
			{"name": "e", "path": "/e/f", "content": "", "place": "before-packages"}],
		"resources": [{"collection": "links", "name": "l", "place": "before-packages", "attributes": {"path": "/l", "target": "e"}}]}`)
	const want = "groups new, users old, groups old, directories /e, files /e/f, links /l, packages p, files /o/i/f, " +
		"directories /o/i, directories /o, " +
		"services s restart[4 5 7], files /late"
	if got := strings.ReplaceAll(coretest.TaskLine(t, w.Open(w.HostID)[0].Tasks), "apply ", ""); got != want {
		t.Errorf("\n got %s\nwant %s", got, want)
	}
}

func TestHandlerFollowsAddedAndReleasedPackages(t *testing.T) {
	t.Parallel()
	const reload = "act services s reload if notified"
	w := newAdapting(t, `{"format": 2, "name": "a", "parameters": [{"key": "modules", "value": ["a"]}, {"key": "version", "value": "1"}],
		"packages": [{"name": "m-${item}", "each": "${modules}"}, {"name": "base", "version": "${version}"}], "services": [{"name": "s", "enabled": true}],
		"handlers": [{"on": ["package://m-${item}", "package://base"], "do": [{"action": "reload", "resource": "service://s"}]}]}`)
	w.expectAfter("modules", `["a", "b"]`, "apply packages m-b, "+reload)
	w.expectAfter("modules", `[]`, "release packages m-b, release packages m-a, "+reload)
	w.expectAfter("version", `"2"`, "apply packages base, "+reload)
}
