package model

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
)

func TestFieldNamesAreCaseSensitive(t *testing.T) {
	type inner struct {
		Name string         `json:"name"`
		More map[string]any `json:"more"`
	}

	type base struct {
		Kept string `json:"kept"`
	}
	type doc struct {
		base
		ClassName string           `json:"className"`
		Inner     *inner           `json:"inner"`
		List      []inner          `json:"list"`
		ByName    map[string]inner `json:"byName"`
		Value     json.RawMessage  `json:"value"`
		Hidden    string           `json:"-"`
		Plain     int
	}

	for _, c := range []struct{ body, want string }{
		{`{"className": "a", "inner": {"name": "b", "more": {"Name": 1, "name": 2}}, "list": [{"name": "c"}, {}], "byName": {"Name": {"name": "d"}, "NAME": {}}}`, ""},
		{`{"value": {"Name": 1, "name": 2, "ClassName": 3}, "unknown": {"Name": 1}, "unKnown": [], "hidden": "x", "Hidden": "y", "Plain": 1}`, ""},
		{`{"inner": null, "list": null, "byName": null, "value": null}`, ""},
		{`{"classname": "a"}`, `the document has the key "classname", which differs from "className" only in case`},
		{`{"className": "a", "ClassName": "b"}`, `the key "ClassName"`},
		{`{"Kept": "a"}`, `"kept"`},
		{`{"plain": 1}`, `"Plain"`},
		{`{"inner": {"Name": "b"}}`, `inner has the key "Name"`},
		{`{"list": [ {"name": "b"} , {"nAme": "b"}]}`, `list[1] has the key "nAme"`},
		{`{"byName": {"x": {"NAME": "b"}}}`, `byName.x has the key "NAME"`},
		{`{"\u0049nner": {}}`, `the key "Inner"`},
		// The long s, which counts as an s where case does not.
		{`{"li` + "\u017f" + `t": []}`, `which differs from "list" only`},
	} {
		_, err := Decode[doc]([]byte(c.body))
		if (c.want == "" && err != nil) ||
			(c.want != "" && (CodeOf(err) != Invalid || !strings.Contains(err.Error(), c.want))) {
			t.Errorf("%s: %v, want %q", c.body, err, c.want)
		}

		if _, err := Merge(doc{}, []byte(c.body)); c.want != "" && CodeOf(err) != Invalid {
			t.Errorf("merging %s: %v", c.body, err)
		}
	}
}

func TestSchemaWordsAreExact(t *testing.T) {
	for _, schema := range []string{`{"Secret": true}`, `{"type": "string", "secret": false, "SECRET": true}`} {
		for what, err := range map[string]error{
			"setting": (&Setting{Key: "k", Value: json.RawMessage("1"), Schema: json.RawMessage(schema)}).Validate(),
			"parameter": (&Application{
				Name:       "a",
				Parameters: []Parameter{{Name: "p", Key: "k", Schema: json.RawMessage(schema)}},
			}).Validate(),
		} {
			if CodeOf(err) != Invalid || !strings.Contains(err.Error(), `"secret"`) {
				t.Errorf("%s with %s: %v", what, schema, err)
			}
		}
	}
}

// FuzzNames checks that reading the field names of any document ends, and that an accepted document has no names that
// differ from known fields only in case.
func FuzzNames(f *testing.F) {
	for _, seed := range []string{
		`{}`, `{"b":1,"key":"x"}`, `{"key":1,"key":2}`, `{"k\u0065y":"a"}`, `{"value":{"Key":[1,"]}"]}}`, `[1]`, `null`, ``,
	} {
		f.Add([]byte(seed))
	}

	f.Add([]byte(`{"name": "a", "Files": [{"Name": 1}], "files": [{"name": "f", "PATH": ""}]}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		if _, err := Decode[Setting](data); err != nil {
			return
		}

		var all map[string]json.RawMessage
		if json.Unmarshal(data, &all) != nil {
			return
		}

		for key := range all {
			for _, f := range fieldsOf(nil, reflect.ValueOf(Setting{})) {
				if name := f.name; key != name && strings.EqualFold(key, name) {
					t.Errorf("%q was taken beside %q", key, name)
				}
			}
		}
	})
}

func TestSends(t *testing.T) {
	for body, want := range map[string]bool{
		`{"value": null}`:     true,
		`{"Value": 1}`:        false,
		`{"v\u0061lue": 1}`:   true,
		`{"a": {"value": 1}}`: false,
		`[]`:                  false,
		``:                    false,
		`{"value":1}`:         true,
	} {
		if Sends([]byte(body), "value") != want {
			t.Errorf("%s: %v", body, !want)
		}
	}
}

func TestToJSONKeepsNumbers(t *testing.T) {
	if got := string(ToJSON(map[string]any{"n": json.Number("3.10")})); got != `{"n":3.10}` {
		t.Errorf("written as %s", got)
	}
}
