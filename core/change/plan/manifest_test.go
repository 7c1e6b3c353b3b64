package plan_test

import (
	"encoding/json"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/systems"
	"github.com/muster-hq/muster/library"
)

// expectCompleteManifest installs an application on a new host, and checks that its manifest renders like its view.
func expectCompleteManifest(w *coretest.World, app string) {
	w.T.Helper()
	hostID := w.Host("h1")
	w.Do(func(tx *state.Tx) error {
		return inventory.Put(tx, w.HostRow(hostID), model.DocumentFacts, model.ToJSON(systems.Supported()[0].SampleFacts()))
	})
	w.Must(delivery.PlanFacts(w.T.Context(), w.DB, nil))
	w.Do(w.Install(hostID, app))

	view := revision.ViewOf(w.DB.Local(), hostID)
	target, _ := plan.TargetOf(view, hostID)
	transition := plan.Transition{View: view, Host: w.HostRow(hostID)}
	got := transition.ApplyRecorded(target[0])
	want := plan.Apply(view, plan.InstallationsByPosition(view, hostID)[0])
	if slices.ContainsFunc(want.Tasks, func(task model.Task) bool { return task.Fail != "" }) {
		w.T.Fatalf("the view cannot be rendered: %s", model.ToJSON(want.Tasks))
	}

	if !reflect.DeepEqual(got.Tasks, want.Tasks) || len(got.Secrets) != len(want.Secrets) {
		w.T.Errorf("the manifest renders\n%s\nbut the view renders\n%s", model.ToJSON(got.Tasks), model.ToJSON(want.Tasks))
	}
}

func TestManifestHasAllInputsOfALibraryApplication(t *testing.T) {
	t.Parallel()
	for _, name := range library.Names() {
		t.Run(name, func(t *testing.T) {
			w := coretest.New(t)
			app, _ := library.Get(name)
			doc, err := app.Document()
			w.Must(err)
			w.App(string(model.ToJSON(doc)))
			expectCompleteManifest(w, name)
		})
	}
}

func TestManifestHasEveryKindOfInput(t *testing.T) {
	t.Parallel()
	for _, template := range []string{
		"${plain} ${large?length} ${secret} ${computed}",
		"${composed.password} ${composed.number}",
		"${_host.name} ${_host.uuid} ${_host.environment} ${_host.organization}",
		"${_facts.osFamily}",
		"${_facts['os' + 'Family']}",
		"<#assign all = _facts>${all.osFamily}",
		"${.vars['pla' + 'in']} ${.vars['_fa' + 'cts'].os}",
	} {
		t.Run(template, func(t *testing.T) {
			w := coretest.New(t)
			w.Content(w.App(`{"format": 2, "name": "web", "files": [{"name": "conf", "path": "/conf"}],
				"parameters": [{"key": "secret", "schema": {"secret": true}}, {"key": "computed", "value": "${secret}!"}]}`),
				"conf", template)

			env := w.Owner(model.LevelEnvironment, w.Env)
			composed := map[string]json.RawMessage{"password": model.Reference("secret"), "number": model.Reference("plain")}
			w.Do(w.PutSetting(env, "plain", "1.50"))
			w.Do(w.PutSetting(env, "large", `"`+strings.Repeat("x", 5000)+`"`))
			w.Do(w.PutSetting(env, "secret", `"<hunter2>"`))
			w.Do(w.PutSetting(env, "composed", string(model.ToJSON(composed))))
			expectCompleteManifest(w, "web")
		})
	}
}
