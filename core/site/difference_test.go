package site

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// as returns an object of a type with a document.
func as(t testing.TB, word, doc string) *Object {
	t.Helper()
	o, err := ordered.DecodeObject([]byte(doc))
	if err != nil {
		t.Skip("no document")
	}

	org, _ := model.TypeNamed("organization")
	typ, ok := model.TypeNamed(word)
	if !ok {
		t.Fatalf("there is no type %s", word)
	}

	made := NewObject(typ, NewObject(org, nil, "acme"), "x")
	made.Doc = o
	return made
}

func TestFieldsThatDiffer(t *testing.T) {
	for name, c := range map[string]struct{ kind, server, local, want string }{
		"the same": {
			"environment",
			`{"name":"x","description":"a","uuid":"1","version":3}`,
			`{"name":"x","description":"a","uuid":"2"}`,
			"",
		},
		"no groups differ from unmanaged groups": {
			"application", `{"format":2,"users":[{"name":"u"}]}`, `{"format":2,"users":[{"name":"u","groups":[]}]}`, "users",
		},
		"but not in ComodIT's format": {"application", `{"users":[{"name":"u"}]}`, `{"users":[{"name":"u","groups":[]}]}`, ""},
		"absent stays":                {"environment", `{"name":"x","description":"a"}`, `{"name":"x"}`, ""},
		"empty is nothing": {
			"webhook", `{"name":"x","headers":[],"body":""}`, `{"name":"x","headers":null,"paused":false}`, "",
		},
		"another text": {"environment", `{"description":"a"}`, `{"description":"b"}`, "description"},
		"numbers by worth": {
			"environment", `{"settings":[{"key":"a","value":1.50}]}`, `{"settings":[{"key":"a","value":1.5}]}`, "",
		},
		"numbers beyond 2^53": {
			"environment",
			`{"settings":[{"key":"a","value":9007199254740993}]}`,
			`{"settings":[{"key":"a","value":9007199254740992}]}`,
			"settings/a",
		},
		"a huge exponent": {
			"environment",
			`{"settings":[{"key":"a","value":1e999999999}]}`,
			`{"settings":[{"key":"a","value":1e999999998}]}`,
			"settings/a",
		},
		"false is a value": {
			"environment",
			`{"settings":[{"key":"a","value":false}]}`,
			`{"settings":[{"key":"a","value":null}]}`,
			"settings/a",
		},
		"values exactly": {
			"environment",
			`{"settings":[{"key":"a","value":{"x":1,"y":2}}]}`,
			`{"settings":[{"key":"a","value":{"x":1}}]}`,
			"settings/a",
		},
		"order does not count": {
			"environment",
			`{"settings":[{"key":"a","value":1},{"key":"b","value":2}]}`,
			`{"settings":[{"key":"b","value":2},{"key":"a","value":1}]}`,
			"",
		},
		"a setting more":    {"environment", `{"settings":[{"key":"a","value":1}]}`, `{"settings":[]}`, "settings/a"},
		"no settings given": {"environment", `{"settings":[{"key":"a","value":1}]}`, `{}`, ""},
		"a masked secret": {
			"environment",
			`{"settings":[{"key":"a","value":"x","schema":{"secret":true}}]}`,
			`{"settings":[{"key":"a","value":"********"}]}`,
			"",
		},
		"a secret left out": {
			"environment",
			`{"settings":[{"key":"a","value":"x","schema":{"secret":true}}]}`,
			`{"settings":[{"key":"a","schema":{"secret":true}}]}`,
			"",
		},
		"a file's mode": {
			"application",
			`{"files":[{"name":"f","mode":"644","owner":"root"}]}`,
			`{"files":[{"name":"f","mode":"600"}]}`,
			"files/f",
		},
		"a parameter's default": {
			"application",
			`{"parameters":[{"name":"p","key":"k","value":1}]}`,
			`{"parameters":[{"name":"p","key":"k","value":2}]}`,
			"parameters/p",
		},
		"a list within": {
			"application", `{"packages":[{"name":"a"},{"name":"b"}]}`, `{"packages":[{"name":"a"}]}`, "packages",
		},
		"lists are ordered": {
			"application", `{"packages":[{"name":"a"},{"name":"b"}]}`, `{"packages":[{"name":"b"},{"name":"a"}]}`, "packages",
		},
	} {
		t.Run(name, func(t *testing.T) {
			var got []string
			for _, f := range diffObject(as(t, c.kind, c.local), as(t, c.kind, c.server)) {
				got = append(got, f.Name)
			}

			if strings.Join(got, " ") != c.want {
				t.Errorf("%q, want %q", got, c.want)
			}
		})
	}
}

// Differences contain no secrets.
func TestDifferencesHideSecrets(t *testing.T) {
	const server = `{"token":"planted1","headers":[{"name":"h","value":"planted2","secret":true},{"name":"g","value":"plain"}]}`
	got := diffObject(as(t, "webhook", strings.ReplaceAll(server, "planted", "planted-new")), as(t, "webhook", server))
	got = append(got,
		diffObject(as(t, "environment", `{"settings":[{"key":"a","value":"planted3\n","schema":{"secret":true}}]}`),
			as(t, "environment", `{"settings":[{"key":"a","value":"planted4\n","schema":{"secret":true}}]}`))...)
	got = append(got, diffObject(as(t, "application", `{"users":[{"name":"u","password":"planted5"}]}`),
		as(t, "application", `{"users":[]}`))...)
	if len(got) != 4 {
		t.Errorf("%d fields differ: %+v", len(got), got)
	}

	for _, f := range got {
		var text strings.Builder
		writeAny(&text, f.Server)
		writeAny(&text, f.Folder)
		if strings.Contains(text.String()+f.Diff, "planted") {
			t.Errorf("%s shows %s %s", f.Name, &text, f.Diff)
		}
	}
}

func writeAny(b *strings.Builder, v any) {
	o := ordered.New()
	o.SetValueForKey("v", v)
	text, _ := o.MarshalJSON()
	b.Write(text)
}

// Two documents can always be compared; one is the same as itself.
func FuzzCompare(f *testing.F) {
	f.Add(`{"name":"x","settings":[{"key":"a","value":{"b":[1,2.0,null]}}],"files":[{"name":"f"}]}`,
		`{"settings":1,"files":[null,{"name":1}],"parameters":[{}]}`)
	f.Add(`{"users":[{"password":"x"}],"orderedHostGroup":[1]}`, `{"users":{"password":1e99}}`)
	f.Fuzz(func(t *testing.T, a, b string) {
		for _, kind := range []string{"application", "environment", "workflow"} {
			x := as(t, kind, a)
			y := as(t, kind, b)
			_ = diffObject(x, y)
			_ = diffObject(y, x)
			if got := diffObject(x, x); len(got) > 0 {
				t.Errorf("%s differs from itself in %+v", a, got)
			}
		}
	})
}

func TestEntriesAreComparedExactly(t *testing.T) {
	server, _ := ordered.Decode([]byte(`{"collection": "plugin.db", "risky": true, "attributes": {"version": 1}}`))
	for fields, want := range map[string]bool{
		`"risky": {}, "attributes": {"version": 1}`:                     true,
		`"risky": true, "attributes": {"version": 2}`:                   false,
		`"risky": true, "attributes": {}`:                               false,
		`"risky": true, "attributes": {"version": 1}, "restart": false`: false,
		`"attributes": {"version": 1}`:                                  false,
	} {
		if local, _ := ordered.Decode([]byte(`{"collection": "plugin.db", ` + fields + `}`)); matches(server, local) != want {
			t.Errorf("%s: matches is not %t", fields, want)
		}
	}
}

// Any objects are either refused, or can be compared and turned into operations.
func FuzzDecodeRequest(f *testing.F) {
	f.Add(`[{"type":"organization","document":{"settings":[{"key":"a","value":1}]}},{"type":"environment","name":"E"},
		{"type":"host","name":"E/h","machine":true},{"type":"platformcontext","name":"E/h/p"}]`)
	f.Add(`[{"type":"organization"},{"type":"application","name":"a","renamedFrom":"b","document":{"files":[null]},
		"trees":{"t":[{"path":"a/b","link":".."}]}}]`)
	f.Fuzz(func(t *testing.T, text string) {
		var req model.SiteRequest
		if json.Unmarshal([]byte(text), &req.Objects) != nil {
			t.Skip("no objects")
		}

		local, _, err := decodeRequest("acme", req)
		if err != nil {
			t.Skip("refused")
		}

		memory := &budget{ctx: t.Context()}
		_, _ = fillContents(memory, local.Objects, Contents{}, nil)
		for _, server := range []*Tree{{}, local} {
			c := &Comparison{budget: memory}
			c.compare(local, server.withRenames(local))
			_, _, _ = c.Operations()
			c.describe(nil)
		}
	})
}
