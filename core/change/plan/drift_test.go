package plan_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/fsm/model"
)

// Every difference that agents report is described in words.
func TestDifferencesAreDescribedInWords(t *testing.T) {
	t.Parallel()
	long := `"` + strings.Repeat("k", 200) + `"`
	for _, c := range []struct {
		want, found string
		words       []string
	}{
		{`{"content":"sha256:1f","group":"root","mode":"0644"}`, `{"content":"sha256:2e","group":"adm","mode":"0600"}`,
			[]string{"content differs", "group adm instead of root", "mode 0600 instead of 0644"}},
		{`{"present":true}`, `{"present":false}`, []string{"missing"}},
		{`{"present":false}`, `{"present":true}`, []string{"it exists, but should not"}},
		{`{"type":"file"}`, `{"type":"link"}`, []string{"a link instead of a file"}},
		{`{"enabled":true,"running":true}`, `{"enabled":false,"running":false}`,
			[]string{"disabled instead of enabled", "stopped instead of running"}},
		{`{"installed":true}`, `{"installed":false}`, []string{"not installed"}},
		{`{"version":"1.26"}`, `{"version":"1.24"}`, []string{"version 1.24 instead of 1.26"}},
		{`{"groups":["a","b"],"uid":1000}`, `{"groups":[],"uid":1001}`,
			[]string{"groups none instead of a,b", "uid 1001 instead of 1000"}},
		{`{"location":"https://u:secret@x.org/a"}`, `{"location":""}`,
			[]string{"location none instead of https://***@x.org/a"}},
		{`{"error":""}`, `{"error":"open /srv/a: it is a directory"}`,
			[]string{"cannot be checked: open /srv/a: it is a directory"}},
		{`{"present":true}`, `{"present":false,"reason":"/etc/a was changed"}`, []string{"/etc/a was changed"}},
		{`{"edits":[]}`, `{"edits":["a","b"]}`, []string{"edited: a,b"}},
		{`{"environment":null}`, `{"environment":{"A":"1"}}`, []string{`environment {"A":"1"} instead of none`}},
		{`{"keys":[` + long + `,"a"]}`, `{"keys":[` + long + `,"b"]}`, []string{"keys: added b, removed a"}},
		{`{}`, `{}`, []string{}},
		{`[]`, `{}`, []string{"it differs"}},
	} {
		got := plan.Differences(&model.DriftRow{Expected: json.RawMessage(c.want), Observed: json.RawMessage(c.found)})
		if !slices.Equal(got, c.words) {
			t.Errorf("%s, found %s: %q, want %q", c.want, c.found, got, c.words)
		}
	}
}

func TestComplianceErrorReadsLikeASentence(t *testing.T) {
	t.Parallel()
	for sentence, c := range map[string][4]string{
		"sudoers file ops: content: added b ALL=ALL": {
			"sudoers", "ops", `{"content":"a ALL=ALL"}`, `{"content":"a ALL=ALL\nb ALL=ALL\n"}`,
		},
		"/etc/nginx/site.conf: content differs (+1 −2), mode 0600 instead of 0644": {
			"files", "/etc/nginx/site.conf", `{"content":"1","mode":"0644"}`,
			`{"content":"2","mode":"0600","linesAdded":1,"linesRemoved":2}`},
		"/a: content differs": {"files", "/a", `{"content":"1"}`, `{"content":"2","linesAdded":"x"}`},
		"/a: cannot be checked: it is a directory": {
			"files", "/a", `{"error":""}`, `{"error":"file /a: it is\na directory"}`,
		},
		"/srv: owner joe instead of root":           {"directories", "/srv", `{"owner":"root"}`, `{"owner":"joe"}`},
		"service nginx: stopped instead of running": {"services", "nginx", `{"running":true}`, `{"running":false}`},
		"package nginx: not installed":              {"packages", "nginx", `{"installed":true}`, `{"installed":false}`},
		"user joe: uid 200000000 instead of 1000":   {"users", "joe", `{"uid":1000}`, `{"uid":200000000}`},
		"group ops: missing":                        {"groups", "ops", `{"present":true}`, `{"present":false}`},
		"repository main: it differs":               {"repos", "main", `{}`, `{}`},
	} {
		kind, got := plan.DescribeDrift(
			&model.DriftRow{Type: c[0], Expected: json.RawMessage(c[2]), Observed: json.RawMessage(c[3])}, c[1])
		if got != sentence || (kind == model.SyncUnchecked) != strings.Contains(c[2], "error") {
			t.Errorf("%s %q, want %q", kind, got, sentence)
		}
	}
}

func TestDriftOfAUserNamesTheDeclaredAttributes(t *testing.T) {
	t.Parallel()
	got := plan.Differences(&model.DriftRow{
		Type:     model.TypeUsers,
		Expected: json.RawMessage(`{"dir": "/a", "gecos": "Ann", "group": "ann", "passwordHash": "***"}`),
		Observed: json.RawMessage(`{"dir": "/b", "gecos": "Bob", "group": "bob", "passwordHash": "***"}`),
	})

	want := []string{
		"home /b instead of /a", "fullName Bob instead of Ann", "loginGroup bob instead of ann", "the password differs",
	}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
