package appyaml_test

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// read expands YAML and validates the result, as the commands do.
func read(text string) (*appyaml.Application, error) {
	app, err := appyaml.Read("a.yaml", []byte(text), appyaml.Options{Name: "a", ReadSource: readSource})
	if err != nil {
		return nil, err
	}

	doc, err := appformat.Decode(model.ToJSON(app.Document))
	if err != nil {
		return nil, err
	}

	return app, app.Locate(doc.Validate())
}

func readSource(name string) (string, []byte, error) {
	content, ok := map[string]string{"proxy.conf": "listen ${port};\n", "binary": "\xff"}[name]
	if !ok {
		return name, nil, appyaml.MissingSource(name)
	}

	return name, []byte(content), nil
}

func mustRead(t *testing.T, text string) *appyaml.Application {
	t.Helper()
	app, err := read(text)
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}

	return app
}

func parseJSON(t *testing.T, text []byte) map[string]any {
	t.Helper()
	fields, err := resourcetype.ParseObject(text)
	if err != nil {
		t.Fatalf("%v: %s", err, text)
	}

	return fields
}

// expansions returns short forms, each with the fields of the document that it stands for.
func expansions() map[string]struct{ yaml, fields string } {
	return map[string]struct{ yaml, fields string }{
		"strings": {
			"packages: [nginx, 389]\nusers: [shop]\ngroups: [shop]\ndirectories: [/srv/shop]",
			`"packages": [{"name": "nginx"}, {"name": "389"}], "users": [{"name": "shop"}], "groups": [{"name": "shop"}],
			"directories": [{"name": "srv-shop", "path": "/srv/shop"}]`,
		},
		"services": {
			"services: [a, {name: b}, {name: c, enabled: false}, {name: d, enabled: null}, {name: e, running: false}]",
			`"services": [{"name": "a", "enabled": true}, {"name": "b", "enabled": true}, {"name": "c", "enabled": false},
			{"name": "d"}, {"name": "e", "enabled": true, "running": false}]`,
		},
		"types in the order of the file": {
			`sysctl: [{key: vm.swappiness, value: 1}]
resources:
  - {collection: plugin.flag, name: x, attributes: {percent: 25}}
  - {collection: sysctl, attributes: {key: fs.x, value: 010}}
etcHosts: [{name: db.example.org, addresses: [192.0.2.7], drift: enforce}]
cron: [{name: clean, schedule: "@daily", command: true}]`,
			`"resources": [
			{"collection": "sysctl", "name": "vm.swappiness", "attributes": {"key": "vm.swappiness", "value": "1"}},
			{"collection": "plugin.flag", "name": "x", "attributes": {"percent": 25}},
			{"collection": "sysctl", "name": "fs.x", "attributes": {"key": "fs.x", "value": "010"}},
			{"collection": "hosts", "name": "db.example.org", "drift": "enforce",
				"attributes": {"name": "db.example.org", "addresses": ["192.0.2.7"]}},
			{"collection": "cron", "name": "clean", "attributes": {"schedule": "@daily", "command": "true"}}]`,
		},
		"defaults in the order of the file": {
			"parameters: [{key: a, description: first}]\ndefaults: {b: 0, a: [1], c: null}",
			`"parameters": [{"key": "a", "name": "a", "description": "first", "value": [1]},
			{"key": "b", "name": "b", "value": 0}, {"key": "c", "name": "c", "value": null}]`,
		},
		"source and notify": {
			`defaults: {port: 8080}
services: [nginx]
files:
  - {path: /etc/nginx/conf.d/proxy.conf, source: ./proxy.conf, notify: reload nginx}
  - {path: /etc/b, content: "", notify: [reload nginx.service]}`,
			`"parameters": [{"key": "port", "name": "port", "value": 8080}], "services": [{"name": "nginx", "enabled": true}],
			"files": [{"name": "etc-nginx-conf.d-proxy.conf", "path": "/etc/nginx/conf.d/proxy.conf",
				"content": "listen ${port};\n"}, {"name": "etc-b", "path": "/etc/b", "content": ""}],
			"handlers": [{"on": ["file://etc-nginx-conf.d-proxy.conf", "file://etc-b"],
				"do": [{"action": "reload", "resource": "service://nginx"}]}]`,
		},
		"notify adds commands and the services of other applications": {
			`packages: [{name: postfix, notify: [run newaliases, run check, restart rsyslog]}]
commands: [{name: check, run: postfix check}]`,
			`"packages": [{"name": "postfix"}], "services": [{"name": "rsyslog"}],
			"resources": [{"collection": "commands", "name": "check", "attributes": {"run": "postfix check"}},
				{"collection": "commands", "name": "newaliases", "attributes": {"run": "newaliases"}}],
			"handlers": [{"on": ["package://postfix"], "do": [
				{"action": "execute", "resource": "resource://commands/newaliases"},
				{"action": "execute", "resource": "resource://commands/check"},
				{"action": "restart", "resource": "service://rsyslog"}]}]`,
		},
		"notify does not list a service with a templated name twice": {
			"services: ['pg@${v}']\ntrees: [{path: /a, notify: reload pg@15}, {path: /b, notify: []}]",
			`"services": [{"name": "pg@${v}", "enabled": true}],
			"trees": [{"name": "a", "path": "/a"}, {"name": "b", "path": "/b"}],
			"handlers": [{"on": ["tree://a"], "do": [{"action": "reload", "resource": "service://pg@15"}]},
				{"on": ["tree://b"], "do": []}]`,
		},
		"no quotes": {
			`packages: [{name: a, version: 1.10}]
files: [{name: 7, path: /a, mode: 0644, owner: 1000, content: 1e3}]
commands: [{run: x, check: y, environment: {DEBUG: true, RATE: 0.50}}]
handlers: [{on: [_install], do: [{action: execute, resource: "file://7"}]}]`,
			`"packages": [{"name": "a", "version": "1.10"}],
			"files": [{"name": "7", "path": "/a", "mode": "0644", "owner": "1000", "content": "1e3"}],
			"resources": [{"collection": "commands", "name": "x",
				"attributes": {"run": "x", "check": "y", "environment": {"DEBUG": "true", "RATE": "0.50"}}}],
			"handlers": [{"on": ["_install"], "do": [{"action": "execute", "resource": "file://7"}]}]`,
		},
	}
}

func TestShortFormsExpand(t *testing.T) {
	for name, c := range expansions() {
		t.Run(name, func(t *testing.T) {
			got := model.ToJSON(mustRead(t, c.yaml).Document)
			want := `{"format": 2, "name": "a", ` + c.fields + "}"
			if !reflect.DeepEqual(parseJSON(t, got), parseJSON(t, []byte(want))) {
				t.Errorf("got  %s\nwant %s", got, want)
			}
		})
	}
}

func TestScriptInAFileMeansTheSameAsInTheYAML(t *testing.T) {
	const text = `
defaults: {data: {source: unread}}
files: [{path: /a, validate: [sh, -c, SCRIPT, "%s"], risky: {check: [sh, -c, SCRIPT], undo: [sh, -c, SCRIPT]}}]
services: [{name: a, health: SCRIPT}]
commands: [{name: a, check: SCRIPT, run: SCRIPT, undo: SCRIPT, environment: {A: SCRIPT, source: unread}}]
resources: [{collection: commands, attributes: {run: SCRIPT, once: true}}]`
	got := model.ToJSON(mustRead(t, strings.ReplaceAll(text, "SCRIPT", "{source: proxy.conf}")).Document)
	want := model.ToJSON(mustRead(t, strings.ReplaceAll(text, "SCRIPT", `"listen ${port};\n"`)).Document)
	if string(got) != string(want) {
		t.Errorf("got %s\nwant %s", got, want)
	}
}

func TestEveryResourceTypeIsAKeyWithItsAttributesInline(t *testing.T) {
	document := reflect.VisibleFields(reflect.TypeFor[model.Application]())
	entry := reflect.VisibleFields(reflect.TypeFor[model.Entry]())
	has := func(fields []reflect.StructField, key string) bool {
		return slices.ContainsFunc(fields, func(f reflect.StructField) bool {
			return strings.Split(f.Tag.Get("json"), ",")[0] == key
		})
	}

	for _, d := range resourcetype.List() {
		key := appyaml.KeyOf(d.Name)
		if has(document, key) {
			t.Errorf("%s is also a field of applications", key)
		}

		for _, attribute := range reflect.VisibleFields(reflect.TypeOf(d.New()).Elem()) {
			name := strings.Split(attribute.Tag.Get("json"), ",")[0]
			if name == "notify" || (name != "" && name != "name" && has(entry, name)) {
				t.Errorf("%s: the attribute %s hides a field that all resources have", key, name)
			}
		}

		text := fmt.Sprintf("%s: [%s]", key, d.Example)
		if d.Name == resourcetype.Playbooks {
			text += "\ntrees: [{name: project, path: /var/lib/project}]"
		}

		_, err := read(text)
		isNamedOnMachine := slices.Contains(strings.Fields("blocks certificates containers cron firewall sudoers timers"), key)
		if isNamedOnMachine != (err != nil) || (err != nil && !strings.Contains(err.Error(), `"name" is missing`)) {
			t.Errorf("%s without a name: %v", key, err)
		}
	}
}

// Hosts remember resources by name, so these names must never change.
func TestDerivedNamesDependOnlyOnIdentity(t *testing.T) {
	for resource, want := range map[string]string{
		"directories: [/etc/a/b]":                               "etc-a-b",
		"directories: [/other/b, /etc/a/b/]":                    "etc-a-b",
		"directories: [/etc/a-b]":                               "etc-a--b",
		"directories: ['/srv/${site}']":                         "srv-site-b6a548cc",
		"directories: [/" + strings.Repeat("x", 200) + "]":      strings.Repeat("x", 40) + "-aa20c23e",
		"ini: [{path: /a.ini, section: S, key: k, value: v}]":   "a.ini-S-k",
		"lines: [{path: /a, line: one}]":                        "a-one",
		"lines: [{path: /a, match: key, line: key=1}]":          "a-key",
		"commands: [{run: systemctl daemon-reload, check: ls}]": "systemctl-daemon-reload-46979156",
		"timezone: [{zone: UTC}]":                               "timezone",
	} {
		doc, err := appformat.Decode(model.ToJSON(mustRead(t, resource).Document))
		if err != nil {
			t.Fatal(err)
		}

		all := doc.Resources()
		if got := all[len(all)-1].Ref().Name; got != want {
			t.Errorf("%s is named %q, want %q", resource, got, want)
		}
	}
}

func TestMistakesNameTheUsersLineAndTheRightKey(t *testing.T) {
	const before = "description: d\npackages:\n  - cron\n"
	for text, want := range map[string]string{
		"crons: []":                       `a.yaml:4: crons: unknown key: did you mean "cron"?`,
		"hosts: []":                       `a.yaml:4: hosts: unknown key: did you mean "etcHosts"?`,
		"vars: {}":                        `a.yaml:4: vars: unknown key: did you mean "defaults"?`,
		"files:\n- mode: 644\n  dest: /a": `a.yaml:6: files[0].dest: unknown key: did you mean "path"?`,
		"cron:\n- name: a\n  shedule: x":  `a.yaml:6: cron[0].shedule: unknown key: did you mean "schedule"?`,
		"cron:\n- {command: x}":           `a.yaml:5: cron[0]: "name" is missing`,
		"files:\n- {content: x}":          `a.yaml:5: files[0]: "path" is missing`,
		"files:\n- /etc/motd":             `a.yaml:5: files[0]: this must be an object, not a string`,
		"files: [{template: a.conf}]":     `write source: FILE`,
		"users:\n-\n- a":                  `users[0]: this item is empty`,
		"format: 3":                       `a.yaml:4: format: remove this line`,
		"format: 1":                       `a.yaml:3: packages[0]: this must be an object`,
		"defaults:\n  v: 1.10":            `a.yaml:5: this number would be printed in another form`,
		"defaults:\n  v:":                 `a.yaml:5: defaults.v: it has no value`,
		"defaults: {v: !env X}":           `a.yaml:4: defaults.v: only a site has tags`,
		"directories:\n- /a\n- /a":        `a.yaml:6: directories: this is the same directory as in line 5`,

		"parameters: [{key: v, value: 1}]\ndefaults: {v: 2}":         `a.yaml:5: defaults.v: the parameter in line 4`,
		"resources:\n- {collection: links, attributes: {targte: x}}": `a.yaml:5: resources[0].attributes.targte: unknown`,
		"files:\n- path: /a\n  source: gone":                         `a.yaml:6: files[0].source: gone does not exist`,
		"files:\n- path: /a\n  source: ../x":                         `a.yaml:6: files[0].source: "../x" is outside`,
		"files:\n- path: /a\n  source: /etc/shadow":                  `"/etc/shadow" is outside`,
		"files:\n- path: /a\n  source: binary":                       `binary is not UTF-8 text`,
		"commands:\n- run: {source: gone}":                           `a.yaml:5: commands[0].run.source: gone does not exist`,
		"commands: [{run: {source: ../x}}]":                          `"../x" is outside`,
		"commands: [{run: {}}]":                                      `write a string, or {source: FILE}`,
		"commands: [{run: {sorce: x}}]":                              `did you mean "source"`,
		"files: [{path: /a, source: proxy.conf, content: x}]":        `the file also has content`,
		"files:\n- path: /a\n  notify: stop x":                       `a.yaml:6: notify: "stop x" is not an action`,
		"files:\n- path: /a\n  notify: reload a, b":                  `a.yaml:6: notify: "reload a, b" is not an action`,
		"services: [nginx]\ntrees: [{path: /a, notify: reload ngnix}]": `a.yaml:5: notify: ` +
			`the application has no service "ngnix": did you mean "nginx"?`,

		// Validation finds these mistakes in the expanded document.
		"files:\n- path: /a\n- path: /b\n  mode: 999":                            `a.yaml:7: file "b": mode is "999"`,
		"services:\n- name: cron\n  drift: never":                                `a.yaml:6: services "cron": drift is`,
		"timezone: [{zone: UTC}]\ncron:\n- name: a\n  schedule: x\n  command: y": `a.yaml:7: resource "cron/a"`,
		"timezone: [{zone: UTC}]\nlinks:\n- path: /a\n  target: b\n  when: x":    `a.yaml:8: links[0].when`,
	} {
		if _, err := read(before + text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s\ngot  %v\nwant %s", text, err, want)
		}
	}
}

func TestTemplateErrorsPointIntoTheTemplate(t *testing.T) {
	app := mustRead(t, "files:\n- path: /a\n  source: proxy.conf\n- path: /b\n  content: |\n    one\n    two\n")
	for want, invalid := range map[string]*model.Error{
		"proxy.conf:1: x": model.InvalidAt("files[0].content", "x").AtLine(1),
		"a.yaml:7: x":     model.InvalidAt("files[1].content", "x").AtLine(2),
	} {
		if err := app.Locate(invalid); err.Error() != want {
			t.Errorf("got %v, want it at %s", err, want)
		}
	}
}

func TestWordingOfAnErrorDoesNotAffectItsPosition(t *testing.T) {
	app := mustRead(t, "files:\n- path: /a\n  mode: '644'\n  content: x\n")
	const message = `files[0].mode is "644"`
	for path, want := range map[string]string{"": "a.yaml", "files[0]": "a.yaml:2", "files[0].content": "a.yaml:4"} {
		if err := app.Locate(model.InvalidAt(path, message)); err.Error() != want+": "+message {
			t.Errorf("got %v, want it at %s", err, want)
		}
	}
}

func TestAliasesCannotMakeAnApplicationHuge(t *testing.T) {
	for _, anchor := range []string{strings.Repeat("x", 100_000), "{? " + strings.Repeat("x", 100_000) + " : 1}"} {
		text := "defaults: {a: &a " + anchor + ", b: [" + strings.Repeat("*a, ", 1000) + "]}"
		if _, err := read(text); err == nil || !strings.Contains(err.Error(), "too large") {
			t.Errorf("got %.200v", err)
		}
	}
}

func TestFileDecidesTheNameAndTheFormat(t *testing.T) {
	const comodIT = `{"name":"j","services":[{"name":"s"}]}`
	for _, c := range []struct{ file, text, name, want string }{
		{"dir/web.yaml", "users: []", "", `{"users":[],"format":2,"name":"web"}`},
		{"dir/web/application.yaml", "users: []", "", `{"users":[],"format":2,"name":"web"}`},
		{"web.yaml", "users: []", "argument", `{"users":[],"format":2,"name":"argument"}`},
		{"web.yaml", "name: own", "", `{"name":"own","format":2}`},
		{"-", "users: []", "", `{"users":[],"format":2}`},
		{"web.yaml", "format: 1\nservices: [{name: s}]", "", `{"format":1,"services":[{"name":"s"}],"name":"web"}`},
		{"web.json", comodIT, "", comodIT},
		{"-", comodIT, "", comodIT},
	} {
		app, err := appyaml.ReadFile(c.file, []byte(c.text), c.name)
		if err != nil {
			t.Errorf("%+v: %v", c, err)
		} else if got := string(model.ToJSON(app.Document)); got != c.want {
			t.Errorf("%+v: got %s", c, got)
		}
	}

	// The comma makes this invalid JSON, but it is valid YAML.
	if _, err := appyaml.ReadFile("-", []byte(`{"name": "j",}`), ""); err == nil {
		t.Error("broken JSON was read as YAML, which has another format")
	}
}

func TestSourceFollowsNoLinkOutOfTheDirectory(t *testing.T) {
	dir := t.TempDir()
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("x"), 0o600); err != nil {
		t.Fatal(err)
	}

	if err := os.Symlink(secret, filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}

	_, err := appyaml.ReadFile(filepath.Join(dir, "a.yaml"), []byte("files: [{path: /a, source: link}]"), "")
	if err == nil || !strings.Contains(err.Error(), "not a symbolic link") {
		t.Errorf("got %v", err)
	}
}
