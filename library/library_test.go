package library_test

import (
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/systems"
	"github.com/muster-hq/muster/library"
)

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
		t.Fatal("the README's first example is not YAML")
	}

	v, err := yamldoc.Decode([]byte(block[1]))
	if err != nil {
		t.Fatal(err)
	}

	var doc struct{ Settings map[string]json.RawMessage }
	if err := json.Unmarshal(model.ToJSON(v), &doc); err != nil || len(doc.Settings) == 0 {
		t.Fatalf("the example has no settings: %v", err)
	}

	return doc.Settings
}

// debianHost returns a world with a Debian host that has reported its facts, and the id of the host.
func debianHost(t *testing.T) (*coretest.World, string) {
	t.Helper()
	return hostWith(t, systems.Supported()[0])
}

// hostWith is like debianHost for any system.
func hostWith(t *testing.T, system systems.System) (*coretest.World, string) {
	t.Helper()
	w := coretest.New(t)
	host := w.Enroll("a1", "h1")
	w.Do(func(tx *state.Tx) error {
		h, _ := state.Get[model.HostRow](tx, host)
		return inventory.Put(tx, h, model.DocumentFacts, model.ToJSON(system.SampleFacts()))
	})

	return w, host
}

// plan installs an application on a host with settings. It returns the tasks and the contents of the files as one
// string, and the failures of the tasks that cannot be sent.
func plan(
	t *testing.T, name string, system systems.System, settings map[string]json.RawMessage,
) (text, failures string) {
	t.Helper()
	w, host := hostWith(t, system)
	_, doc := get(t, name)
	for key, value := range settings {
		w.Set(w.Owner(model.LevelHost, host), model.Setting{Key: key, Value: value})
	}

	w.App(string(model.ToJSON(doc)))

	// The examples of the servers request certificates.
	if len(doc.FollowedBy) > 0 {
		_, follower := get(t, doc.FollowedBy[0].Application)
		follower.Compatibility = nil
		w.App(string(model.ToJSON(follower)))
		w.Do(w.Install(host, follower.Name))
		w.Finish(host)
	}

	w.Do(w.Install(host, name))
	open := w.Open(host)
	if len(open) == 0 {
		t.Fatal("the host gets no change")
	}

	for _, task := range open[len(open)-1].Tasks {
		failures += task.Fail
		text += fmt.Sprintf("%s %s %s %s\n", task.Type, task.Resource, task.Want, model.ToJSON(task.Risky))
	}

	for _, file := range doc.Files {
		isPlanned := file.When == nil || file.Name == "chrony" // its condition holds by default
		if failures == "" && isPlanned && file.Each == nil {
			text += w.Rendered(host, name, file.Name)
		}
	}

	return text, failures
}

func TestEveryApplicationExpandsOnEachOfItsSystems(t *testing.T) {
	forRHEL := []string{"ansible", "base", "firewall", "haproxy", "nginx", "ssh-hardening"}
	rocky := systems.System{Name: "Rocky 9", ID: "rocky", Family: systems.RedHat, Version: "9.5"}
	ofDebian := regexp.MustCompile(
		`www-data|modules-enabled|/run/(haproxy|sshd)|/etc/(chrony|default|apt)/|services (ssh|chrony) |UNIT\W+ssh\b|debian`)

	for _, name := range library.Names() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			app, doc := get(t, name)
			settings := example(t, app)
			for key := range settings {
				if doc.Parameter(key) == nil {
					t.Errorf("the example sets %s, which is not a parameter", key)
				}
			}

			for _, system := range append(systems.Supported(), rocky) {
				isRHEL := system.Family == systems.RedHat
				isSupported := !isRHEL || slices.Contains(forRHEL, name)
				for _, settings := range []map[string]json.RawMessage{nil, settings} {
					text, failures := plan(t, name, system, settings)
					if (failures == "") != isSupported {
						t.Errorf("%s: the failures are %q, but support is %v", system.Name, failures, isSupported)
					}

					if found := ofDebian.FindString(text); isRHEL && found != "" {
						t.Errorf("%s gets %q, which only Debian has", system.Name, found)
					}
				}
			}
		})
	}
}

// No guest has the old programs of Ubuntu 22.04.
func TestOptionsFollowTheVersionsOfTheSystem(t *testing.T) {
	tls := map[string]json.RawMessage{
		"nginx_sites": json.RawMessage(`[{"name": "a", "certificate_file": "/c", "key_file": "/k"}]`),
	}

	for _, c := range []struct{ app, system, want string }{
		{"postgresql", "Ubuntu 22.04", "packages postgresql-14 "},
		{"postgresql", "Ubuntu 24.04", "packages postgresql-16 "},
		{"node-exporter", "Ubuntu 22.04", "--web.config=/"},
		{"redis", "Ubuntu 22.04", "bind 127.0.0.1 ::1\n"},
		{"docker", "Debian 13", "packages docker-cli "},
		{"nginx", "Debian 13", "http2 on;"},
		{"nginx", "Ubuntu 24.04", "listen 443 ssl http2;"},
		{"automatic-updates", "Ubuntu 22.04", `"o=Ubuntu,a=jammy-security";`},
	} {
		all := systems.Supported()
		system := all[slices.IndexFunc(all, func(s systems.System) bool { return s.Name == c.system })]
		if text, failures := plan(t, c.app, system, tls); !strings.Contains(text, c.want) {
			t.Errorf("%s on %s lacks %q: %s", c.app, c.system, c.want, failures)
		}
	}
}

// A file that stayed after a failed reload would keep the service from starting at the next boot.
func TestConfigurationThatAReloadCanRefuseIsRisky(t *testing.T) {
	for _, name := range []string{"haproxy", "nginx"} {
		_, doc := get(t, name)
		for _, file := range doc.Files {
			isConfiguration := !slices.Contains([]string{"page", "interim-certificates", "validate"}, file.Name)
			if isConfiguration && file.Handled().Risky == nil {
				t.Errorf("the file %s of %s is not risky", file.Name, name)
			}
		}
	}
}

func TestAdministratorKeepsGroupsUnlessTheyAreListed(t *testing.T) {
	admins := map[string]json.RawMessage{"base_admins": json.RawMessage(`[{"name": "ann"}, {"name": "bob", "groups": []}]`)}
	text, failures := plan(t, "base", systems.Supported()[0], admins)
	emptied := regexp.MustCompile(`(?m)^users (\w+) .*"groups":\[\]`).FindAllStringSubmatch(text, -1)
	if len(emptied) != 1 || emptied[0][1] != "bob" {
		t.Errorf("only bob should lose his groups: %s\n%s", failures, text)
	}
}

func TestAcceptedSystemWorksOrNamesTheSettingThatItNeeds(t *testing.T) {
	debian14 := systems.System{ID: "debian", Family: systems.Debian, Version: "14", Codename: "forky"}
	suse := systems.System{ID: "sles", Family: systems.SUSE, Version: "15.6"}
	accepted := map[string]json.RawMessage{model.AcceptedSystemsKey: json.RawMessage(`["debian 14", "sles"]`)}
	for _, name := range library.Names() {
		if _, failures := plan(t, name, debian14, nil); !strings.Contains(failures, model.AcceptedSystemsKey) {
			t.Errorf("%s is not refused on Debian 14: %q", name, failures)
		}

		_, failures := plan(t, name, debian14, accepted)
		if (name == "postgresql") != strings.Contains(failures, "set postgresql_version") {
			t.Errorf("%s on Debian 14: %q", name, failures)
		} else if name != "postgresql" && failures != "" {
			t.Errorf("%s fails on Debian 14: %q", name, failures)
		}
	}

	if _, failures := plan(t, "nginx", suse, accepted); !strings.Contains(failures, "nginx_system") {
		t.Errorf("nginx on SUSE: %q", failures)
	}

	accepted["postgresql_version"] = json.RawMessage("18")
	if text, failures := plan(t, "postgresql", debian14, accepted); !strings.Contains(text, "postgresql-18") {
		t.Errorf("postgresql with a version: %q", failures)
	}
}

// A host's applications share its settings, so each key must say which application it belongs to.
func TestEveryApplicationIsDescribedAndPrefixesItsKeys(t *testing.T) {
	for _, name := range library.Names() {
		_, doc := get(t, name)
		if doc.Name != name || appformat.CheckKept(&doc) != nil || doc.Description == "" || len(doc.Compatibility) == 0 {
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

		// Only a handler for an event such as _uninstall has no shorter form.
		if strings.Contains(string(text), "\nhandlers:") && !strings.Contains(string(text), "on: [_uninstall]") {
			t.Errorf("%s is printed without notify:\n%s", name, text)
		}
	}
}

// Each directory must work by itself in a site, so applications can't share a file.
func TestServersHaveTheSameScriptForInterimCertificates(t *testing.T) {
	var scripts []string
	for _, name := range []string{"haproxy", "nginx"} {
		app, _ := get(t, name)
		_, script, err := app.ReadSource("scripts/interim-certificates.sh")
		if err != nil {
			t.Fatal(err)
		}

		scripts = append(scripts, string(script))
	}

	if scripts[0] != scripts[1] {
		t.Error("the scripts differ: copy the one that you edited")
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
