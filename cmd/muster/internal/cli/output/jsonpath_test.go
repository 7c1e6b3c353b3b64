package output

import (
	"bytes"
	"strings"
	"testing"
)

func TestJSONPathOutput(t *testing.T) {
	const list = `[{"name":"web1","state":"READY","n":9007199254740993,"zoo":{"b":1,"a":1.5}},{"name":"db","state":"DEFINED","n":1,"tags":["x","y"]}]`
	for _, c := range []struct{ path, want string }{
		{"[*].name", "web1\ndb\n"},
		{"$[0].n", "9007199254740993\n"}, // exact beyond 2^53
		{"[*].zoo", `{"b":1,"a":1.5}` + "\n"},
		{"[0].zoo.*", "1\n1.5\n"}, // in the order of the document
		{"[1].tags", `["x","y"]` + "\n"},
		{`[?@.state == "READY"].name`, "web1\n"},
		{"[?@.n > 1].name", "web1\n"},
		{"[7].name", ""},
		{"{[*].name}", "web1 db\n"},
		{`{[0].name}: {[0].state}{"\n"}`, "web1: READY\n"},
		{`n={[?@.name == "}"].name}.`, "n=.\n"},
	} {
		p, err := parseJSONPath(c.path)
		if err != nil {
			t.Errorf("%s: %v", c.path, err)
			continue
		}

		var out bytes.Buffer
		if err := p.print(&out, []byte(list)); err != nil || out.String() != c.want {
			t.Errorf("%s: %q, %v; want %q", c.path, &out, err, c.want)
		}
	}

	for _, bad := range []string{"", "$[", "{.name", "{.a[}", `{"x}`, "[?(@.x "} {
		if _, err := parseJSONPath(bad); err == nil || !strings.Contains(err.Error(), "jsonpath") {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func FuzzJSONPath(f *testing.F) {
	for _, s := range []string{"[*].name", `{.a}{"\n"}`, "$..*", "[?@.x>1]", "[-1:]", "{'}'}", "$['a','b'][0:9:2]"} {
		f.Add(s, []byte(`[{"name":"x","a":{"b":[1,2.5,null]}}]`))
	}

	f.Fuzz(func(t *testing.T, path string, doc []byte) {
		if p, err := parseJSONPath(path); err == nil {
			_ = p.print(&bytes.Buffer{}, doc) // may refuse, must not panic
		} else if !strings.HasPrefix(err.Error(), "-o jsonpath") {
			t.Errorf("%q: %v", path, err)
		}
	})
}
