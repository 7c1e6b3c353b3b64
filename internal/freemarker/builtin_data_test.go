package freemarker

import (
	"encoding/json"
	"reflect"
	"testing"

	"go.yaml.in/yaml/v3"
)

func TestDataBuiltinsTransformValues(t *testing.T) {
	const data = `{"o": {"b": {"x": 1, "y": [1]}, "a": null}, "text": "it's"}`
	for src, want := range map[string]string{
		`a${o?to_json}b`: `a{"b":{"x":1,"y":[1]},"a":null}b`,
		`${o?merge({"b": {"y": [2]}, "a": {}})?to_json} ${o.b.y[0]}`: `{"b":{"x":1,"y":[2]},"a":{}} 1`,
		`${(none!)?merge(o.b)?entries?to_json}`:                      `[{"key":"x","value":1},{"key":"y","value":[1]}]`,
		`${o?entries?filter(e -> e.key == "a")?to_object?to_json}`:   `{"a":null}`,
		`${[1, [2, ["1", 1..2]], []]?flatten?unique?to_json}`:        `[1,2,"1"]`,
		`${text?base64} ${text?shell_quote} ${""?sha256[0..7]}`:      `aXQncw== 'it'\''s' e3b0c442`,
	} {
		if got, err := renderText(t, src, data, Options{}); err != nil || got != want {
			t.Errorf("%s gives %s, %v; want %s", src, got, err, want)
		}
	}

	for _, src := range []string{`${text?entries}`, `${[1]?to_object}`, `${o?merge(1)}`, `${o?flatten}`, `${o?base64}`} {
		if e := failure(t, src, data); e.Kind != Type {
			t.Errorf("%s fails with %v", src, e)
		}
	}
}

func TestYAMLIsReadAsItsValue(t *testing.T) {
	const value = `{"on": ["no", "1e3", "a: b", "", "x\n\u0085\u007f", "/a-b.c", 1.5, true, null], "": [[1.5, [2.5]], {"a": {"b": []}, "c": {}}, []]}`
	text, err := renderText(t, "${v?to_yaml}", `{"v": `+value+`}`, Options{})
	var got, want any
	if err != nil || yaml.Unmarshal([]byte(text), &got) != nil ||
		json.Unmarshal([]byte(value), &want) != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("%v, %v from\n%s", got, err, text)
	}
}

func TestDataBuiltinsStopAtTheLimits(t *testing.T) {
	const doubled = `<#assign l = [], o = {}><#list 1..60 as i><#assign l = [l, l], o = {"a": o, "b": o}></#list>`
	for _, use := range []string{`l?to_json`, `o?to_yaml`, `l?flatten`, `l?unique`, `o?merge(o)`} {
		_, err := renderText(t, doubled+"${"+use+"}", "{}", Options{Limits: Limits{Steps: 5000}})
		if e, ok := err.(*Error); !ok || e.Kind != Limit { //nolint:errorlint // rendering returns the *Error itself
			t.Errorf("%s: %v", use, err)
		}
	}
}

func TestVersionsAreComparedByTheirNumbers(t *testing.T) {
	for _, c := range [][3]string{
		{"8.10", "8.9", "true"}, {"8.9", "8.10", "false"}, {"12", "12.0.0", "true"},
		{"12", "12.0.1", "false"}, {"22.04", "22.4", "true"},
		{"v1.2.3-rc1", "1.2.3", "true"}, {"9", "10", "false"},
	} {
		if got, err := renderText(t, `${"`+c[0]+`"?version_at_least("`+c[1]+`")?c}`, `{}`, Options{}); err != nil ||
			got != c[2] {
			t.Errorf("%q gives %s, %v", c, got, err)
		}
	}

	for _, version := range []string{"", "sid", ".1", "1:2.4"} {
		if e := failure(t, `${"`+version+`"?version_at_least("1")?c}`, `{}`); e.Kind != Type {
			t.Errorf("%q fails with %v", version, e)
		}
	}
}
