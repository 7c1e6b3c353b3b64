package library_test

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/appyaml"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/rules/inventory"
	"github.com/muster-hq/muster/fsm/rules/rulestest"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/library"
)

const debian12 = `{"os": "debian", "osFamily": "debian", "osVersion": "12", "cpus": 2, "memoryBytes": 4294967296, "architecture": "amd64", "hostname": "h1"}`

func get(t *testing.T, name string) (library.Application, model.Application) {
	t.Helper()
	app, err := library.Get(name)
	if err != nil {
		t.Fatal(err)
	}

	doc, err := app.Document()
	if err != nil {
		t.Fatal(err)
	}

	return app, doc
}

// example returns the settings of the first block of YAML in the guide.
func example(t *testing.T, app library.Application) map[string]json.RawMessage {
	t.Helper()
	block := regexp.MustCompile("(?s)^```yaml\n(.*?)```").FindStringSubmatch(app.Guide())
	if block == nil {
		t.Fatal("the comment at the top does not begin with a block of YAML")
	}

	v, err := ordered.DecodeYAML([]byte(block[1]))
	if err != nil {
		t.Fatal(err)
	}

	var doc struct{ Settings map[string]json.RawMessage }
	if err := json.Unmarshal(model.ToJSON(v), &doc); err != nil || len(doc.Settings) == 0 {
		t.Fatalf("the example has no settings: %v", err)
	}

	return doc.Settings
}

// debianHost returns a world with a host that has reported its facts, and the id of the host.
func debianHost(t *testing.T) (*rulestest.World, string) {
	t.Helper()
	w := rulestest.New(t)
	host := w.Enroll("a1", "h1")
	w.Do(func(tx *state.Tx) error {
		h, _ := state.Get[model.HostRow](tx, host)
		return inventory.Put(tx, h, model.DocumentFacts, []byte(debian12))
	})

	return w, host
}

// plans installs an application on a host with settings, and fails the test unless all tasks can be sent.
func plans(t *testing.T, app library.Application, settings map[string]json.RawMessage) {
	t.Helper()
	w, host := debianHost(t)
	doc, err := app.Document()
	w.Must(err)
	w.App(string(model.ToJSON(doc)))
	for key, value := range settings {
		w.Set(w.Owner(model.LevelHost, host), model.Setting{Key: key, Value: value})
	}

	w.Do(w.Install(host, app.Name))
	open := w.Open(host)
	if len(open) == 0 {
		t.Fatal("the host gets no change")
	}

	for _, task := range open[len(open)-1].Tasks {
		if task.Fail != "" {
			t.Errorf("%s: %s", task.Description, task.Fail)
		}
	}
}

func TestEveryApplicationExpandsWithItsDefaultsAndItsExample(t *testing.T) {
	for _, name := range library.Names() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			app, doc := get(t, name)
			plans(t, app, nil)
			settings := example(t, app)
			for key := range settings {
				if doc.Parameter(key) == nil {
					t.Errorf("the example sets %s, which is not a parameter", key)
				}
			}

			plans(t, app, settings)
		})
	}
}

// A host's applications share its settings, so each key must say which application it belongs to.
func TestEveryApplicationIsDescribedAndPrefixesItsKeys(t *testing.T) {
	for _, name := range library.Names() {
		_, doc := get(t, name)
		if doc.Name != name || doc.Format != model.Format2 || doc.Description == "" || len(doc.Compatibility) == 0 {
			t.Errorf("%s needs a description and the tested systems, and must not set a name or a format", name)
		}

		prefix := strings.ReplaceAll(name, "-", "_") + "_"
		for _, p := range doc.Parameters {
			if p.Description == "" || len(p.Schema) == 0 {
				t.Errorf("%s: parameter %s needs a description and a schema", name, p.Key)
			}

			if !strings.HasPrefix(p.Key, prefix) {
				t.Errorf("%s: the key %s must start with %s", name, p.Key, prefix)
			}
		}
	}
}

func TestCopyIsNotEditedAfterItIsPrintedAndReadAgain(t *testing.T) {
	for _, name := range library.Names() {
		_, doc := get(t, name)
		stored, err := ordered.DecodeObject(model.ToJSON(doc))
		if err != nil {
			t.Fatal(err)
		}

		text, err := appyaml.Print(stored)
		if err != nil {
			t.Fatal(err)
		}

		read, err := appyaml.Read(name, text, appyaml.Options{})
		if err != nil {
			t.Fatal(err)
		}

		again, err := model.Decode[model.Application](model.ToJSON(read.Document))
		if err != nil || library.IsEdited(&again) {
			t.Errorf("%s has changed: %v\n%s", name, err, library.Diff(again, doc))
		}

		if strings.Contains(string(text), "\nhandlers:") {
			t.Errorf("%s is printed without notify:\n%s", name, text)
		}
	}
}

func TestUnknownNameGetsAProposal(t *testing.T) {
	for name, want := range map[string]string{
		"node-exportr": `did you mean "node-exporter"`,
		"../library":   "use one of",
		"":             "use one of",
	} {
		if _, err := library.Get(name); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want %q", name, err, want)
		}
	}
}
