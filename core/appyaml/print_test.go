package appyaml_test

import (
	"encoding/json"
	"maps"
	"reflect"
	"slices"
	"testing"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

func TestPrintUsesShortFormsAndOmitsWhatTheServerAdds(t *testing.T) {
	for stored, want := range map[string]string{
		`{"uuid": "1", "version": 3, "format": 2, "name": "proxy", "description": "", "locked": false, "users": [],
		"files": [{"uuid": "2", "content": "a\nb\n", "name": "etc-p.conf", "path": "/etc/p.conf", "mode": "0644"}],
		"packages": [{"name": "nginx"}], "services": [{"name": "nginx", "enabled": true}, {"name": "other"}],
		"parameters": [{"uuid": "3", "name": "port", "key": "port", "description": "", "value": 8080}],
		"resources": [{"collection": "hosts", "name": "db", "attributes": {"name": "db", "addresses": ["192.0.2.7"]}},
			{"collection": "commands", "name": "sync", "attributes": {"run": "sync"}}],
		"handlers": [{"on": ["file://etc-p.conf"], "do": [{"action": "reload", "resource": "service://other"},
			{"action": "execute", "resource": "resource://commands/sync"}]}]}`: `name: proxy
defaults:
  port: 8080
packages: [nginx]
services: [nginx]
files:
  - path: /etc/p.conf
    mode: "0644"
    notify: [reload other, run sync]
    content: |
      a
      b
etcHosts:
  - name: db
    addresses: [192.0.2.7]
`,
		`{"name": "old", "license": "MIT", "services": [{"name": "s", "enabled": true}]}`: `format: 1
name: old
services:
  - name: s
    enabled: true
license: MIT
`,
	} {
		doc, err := ordered.DecodeObject([]byte(stored))
		if err != nil {
			t.Fatal(err)
		}

		if got, err := appyaml.Print(doc); err != nil || string(got) != want {
			t.Errorf("got %v\n%s\nwant\n%s", err, got, want)
		}
	}
}

// meaning returns decoded JSON without the empty fields that mean the same as no field. key is the value's own key.
func meaning(key string, value any) any {
	if slices.Contains([]string{"value", "schema", "when", "each", "attributes"}, key) {
		return value
	}

	switch value := value.(type) {
	case []any:
		for i := range value {
			value[i] = meaning("", value[i])
		}
	case map[string]any:
		for key := range value {
			value[key] = meaning(key, value[key])
		}

		maps.DeleteFunc(value, isUnset)
	}

	return value
}

func isUnset(key string, value any) bool {
	emptyCounts := slices.Contains([]string{
		"value", "schema", "when", "each", "content", "enabled", "running", "hold", "recommends", "uid", "gid",
		"createHome", "restart", "risky",
	}, key)
	isEmpty := slices.ContainsFunc([]any{"", false, json.Number("0"), []any{}, map[string]any{}}, func(empty any) bool {
		return reflect.DeepEqual(value, empty)
	})

	return value == nil || (isEmpty && !emptyCounts)
}

// FuzzPrintAndRead checks that printing an application and expanding the result yields the same application.
func FuzzPrintAndRead(f *testing.F) {
	for _, c := range expansions() {
		f.Add(c.yaml)
	}

	// Most of these have no short form, or only a partial one.
	for _, text := range []string{
		"format: 1\nservices: [{name: s}]\nfiles: [{name: a, path: /a, template: {delimiter: {start: '[', end: ']'}}}]",
		"parameters: [{key: a, value: 1}, {key: b}, {key: c, value: ''}, {key: d, name: D, value: []}]",
		`defaults: {"<<": " a\n", "on": "0644", b: "x\r\ny\n\n", c: {z: 1, a: !!float 1.10}, d: "\u2028\n"}`,
		"users: [{name: u, uid: 0, createHome: false, system: false}, {name: v, uid: '${x}'}]\nrisky: false",
		"files: [{path: /a, content: '', each: [], when: false}]\ndirectories: [{name: d, path: /d}]",
		`resources:
- {collection: links, attributes: {path: /a, target: x}}
- {collection: sysctl, attributes: {key: a.b, value: ""}, restart: false}
- {collection: links, attributes: {path: /b, target: x, force: false, owner: null}}
- {collection: hosts, name: own, attributes: {name: db, addresses: [192.0.2.7]}}
- {collection: links, attributes: {path: /c, target: x}}
- {collection: timezone, name: zone, attributes: {zone: UTC}}`,
		`services: [{name: b, enabled: null}, {name: a, enabled: null}]
files: [{name: x, path: /x}, {name: y, path: /y}]
handlers:
- {on: ["file://y", "file://x"], do: [{action: reload, resource: "service://a"}]}`,
		`services: [{name: b, enabled: null}, {name: a, enabled: null}]
files: [{name: x, path: /x, notify: [reload a, reload b, "run echo 'a: b'"]}]
handlers:
- {name: h, on: ["file://x"], do: [{action: restart, resource: "service://a"}]}`,
	} {
		if _, err := read(text); err != nil {
			f.Errorf("%v\n%s", err, text)
		}

		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text string) {
		app, err := read(text)
		if err != nil {
			if model.CodeOf(err) != model.Invalid {
				t.Fatal(err)
			}

			return
		}

		printed, err := appyaml.Print(app.Document)
		if err != nil {
			t.Fatal(err)
		}

		want := meaning("", parseJSON(t, model.ToJSON(app.Document)))
		got := meaning("", parseJSON(t, model.ToJSON(mustRead(t, string(printed)).Document)))
		if !reflect.DeepEqual(got, want) {
			t.Fatalf("printed as\n%s\ngot  %s\nwant %s", printed, model.ToJSON(got), model.ToJSON(want))
		}
	})
}
