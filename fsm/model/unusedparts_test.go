package model

import (
	"reflect"
	"strings"
	"testing"
)

func TestUnusedPartsOfADocumentAreNamed(t *testing.T) {
	host := reflect.TypeFor[Host]()
	app := reflect.TypeFor[Application]()
	setting := reflect.TypeFor[Setting]()
	for _, c := range []struct {
		typ       reflect.Type
		doc, want string
	}{
		{host, `{"name": "a", "descriptoin": "x"}`, `there is no field "descriptoin": is "description" meant?`},
		{host, `{"name": "a", "color": "red"}`, `there is no field "color": remove it, or use one of name, description,`},
		{host, `{"name": 3, "settings": {"a": 1}, "applications": null, "labels": {"any": "x"}}`, ""},
		{app, `{"users": [{"name": "a"}, {"name": "b", "state": "absent"}]}`, `users[1]: there is no field "state"`},
		{app, `{"files": ["old", {"template": {"delimitr": {}}}]}`,
			`files[1].template: there is no field "delimitr": is "delimiter" meant?`},
		{app, `{"handlers": [{"on": ["port", "backend_*"]}]}`, `handlers[0].on[1]: "backend_*" is not expanded as a pattern`},
		{app, `{"handlers": [{"on": ["_instal"]}]}`, `no setting is named "_instal"`},
		{app, `{"handlers": [{"on": ["_install"], "risky": true}], "license": "MIT", "canPull": false}`, ""},
		{setting, `{"key": "a", "value": {"valu": 1}, "link": "", "property": "p", "schema": {"secret": true, "title": "x"}}`,
			""},
		{reflect.TypeFor[Distribution](), `{"files": [{"name": "a", "parameters": []}]}`, ""},
		{setting, `{"key": "a", "link": "l", "property": "p"}`, "neither counts"},
		{setting, `{"key": "a", "schema": {"secrett": true}}`, `schema: there is no keyword "secrett": is "secret" meant?`},
	} {
		if got := strings.Join(UnusedParts(c.typ, []byte(c.doc)), "; "); (c.want == "" && got != "") ||
			!strings.Contains(got, c.want) {
			t.Errorf("%s: %q, want %q", c.doc, got, c.want)
		}
	}
}

func FuzzUnusedParts(f *testing.F) {
	f.Add([]byte(`{"handlers": [{"on": ["a*", 1]}], "parameters": [{"schema": {"finall": 1}, "x": [}]}`))
	f.Fuzz(func(t *testing.T, doc []byte) {
		found := UnusedParts(reflect.TypeFor[Application](), doc)
		if text := strings.Join(found, ""); len(found) > maxUnused || strings.ContainsAny(text, "\r\n") {
			t.Errorf("%q is not a valid header value", found)
		}
	})
}
