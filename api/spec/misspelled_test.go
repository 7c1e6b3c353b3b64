package spec

import (
	"encoding/json"
	"strings"
	"testing"
)

func TestMisspelt(t *testing.T) {
	for _, c := range []struct{ row, body, want string }{
		{"hosts.create", `{"name": "a", "descriptoin": "x"}`, `"descriptoin": is "description" meant?`},
		{"applications.create", `{"name": "a", "packges": []}`, `"packges": is "packages" meant?`},
		{"applications.update", `{"files": [{"name": "a", "tmplate": {}}]}`, `"tmplate": is "template" meant?`},
		{"applications.create", `{"files": [{"name": "a", "pth": "/x", "template": {"delimitr": {}}}]}`, `"pth": is "path" meant?`},
		{"applications.create", `{"handlers": [{"name": "a", "on": [], "do": [{"acton": "x"}]}]}`, `"acton": is "action" meant?`},
		{"settings.create", `{"key": "a", "value": {"valu": 1, "kye": 2}}`, ""}, // a value is whatever it is
		{"hosts.create", `{"name": "a", "colour": "red", "created": "x", "canonicalName": "y"}`, ""},
		{"hosts.create", `{"name": "a", "names": "b"}`, ""}, // what is meant is there
		{"hosts.create", `{"name": 3, "settings": {"a": 1}, "applications": null}`, ""},
		{"hosts.show", `{"nmae": "a"}`, ""},
	} {
		var body any
		if err := json.Unmarshal([]byte(c.body), &body); err != nil {
			t.Fatal(err)
		}
		if got := MisspelledField(c.row, body); c.want == "" && got != "" || !strings.Contains(got, c.want) {
			t.Errorf("%s %s: %q, want %q", c.row, c.body, got, c.want)
		}
	}
}

// TestOurNamesAreNoSlips: no field of ours is taken for another one of the same type.
func TestOurNamesAreNoSlips(t *testing.T) {
	for _, typ := range WireTypes() {
		for _, f := range fieldsOf(typ) {
			if got := misspelledIn(map[string]any{f.name: nil}, typ); got != "" {
				t.Errorf("%s: %s", typ, got)
			}
		}
	}
}
