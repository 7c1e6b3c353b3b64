package resourcetype

import (
	"slices"
	"strings"
	"testing"
)

func TestCheckReportsOnlyWhatNoTemplateCanCorrect(t *testing.T) {
	for _, c := range []struct {
		kind, attributes, templated string
		want                        string // the attribute at fault, or "" for no error
	}{
		{"cron", `{"schedule": "x", "command": "${c}"}`, "command", "schedule"},
		{"commands", `{"run": "a", "user": "${u}", "check": "true", "retry": "1s"}`, "user", "retry"},
		{"commands", `{"run": "a", "user": "${u}", "readOnly": true}`, "user", "readOnly"},
		{"git", `{"path": "/a", "url": "${u}", "password": "${p}", "depth": -1}`, "url password", "depth"},
		{"archives", `{"path": "/a", "source": "/b", "mode": "755", "file": "${f}"}`, "file", ""},
		{"archives", `{"path": "/a", "source": "${s}"}`, "source", ""},
		{"archives", `{"path": "/a", "source": "https://example.org/a", "checksum": "md5", "owner": "${o}"}`, "owner", "checksum"},
	} {
		all := List()
		d := all[slices.IndexFunc(all, func(d Definition) bool { return d.Name == c.kind })]
		given, err := ParseObject([]byte(c.attributes))
		if err != nil {
			t.Fatal(err)
		}

		err = d.Check(d.IDOf("a", []byte(c.attributes)), given, strings.Fields(c.templated))
		if got := AttributeAtFault(err); got != c.want || (err == nil) != (c.want == "") {
			t.Errorf("%s: got %v, which is about %q; want an error about %q", c.attributes, err, got, c.want)
		}
	}
}
