package worker

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/views"
	"github.com/muster-hq/muster/fsm/model"
)

func TestMain(m *testing.M) {
	if slices.Contains(os.Args, views.WorkerArgument) {
		Main(os.Stdin, os.Stdout)
		syscall.Exit(0) // os.Exit takes a second under the race detector
	}

	os.Exit(m.Run())
}

// query computes a view over three hosts in a real worker, and returns its rows and warnings, or its error.
func query(t *testing.T, view model.View, job views.Job, timeout time.Duration) string {
	job.Views = map[string]model.View{"d/views/v": view}
	job.Query = "d/views/v"
	job.Limit = 100
	var docs []views.Document
	for i, facts := range []string{`{"os":"debian","cpus":10}`, `{"os":"Rocky","cpus":4}`, `{"os":"debian","cpus":2}`} {
		docs = append(docs, views.Document{ID: fmt.Sprint("h", i), Fields: map[string][]byte{"facts": []byte(facts)}})
	}

	result, err := views.Runner{
		Command: []string{"/proc/self/exe", views.WorkerArgument},
		Timeout: timeout,
	}.Run(t.Context(), job, slices.Values(docs))
	if err != nil {
		return fmt.Sprint(model.CodeOf(err), ": ", err)
	}

	var rows []string
	for _, r := range result.Rows {
		rows = append(rows, fmt.Sprintf("%s%s=%s", r.ID, r.Key, r.Value))
	}

	return strings.Join(append(rows, result.Warnings...), " ") + "."
}

func TestViewsFollowCouchDB(t *testing.T) {
	const byOS = "// comment\nfunction(doc) { emit([doc.facts.os, doc.facts.cpus], doc.facts.cpus); }; // end"
	for name, c := range map[string]struct {
		mapper, reducer string
		job             views.Job
		want            string
	}{
		"order": {byOS, "", views.Job{}, `h2["debian",2]=2 h0["debian",10]=10 h1["Rocky",4]=4.`},
		"range": {
			byOS, "", views.Job{StartKey: `["debian",{}]`, EndKey: `["debian",3]`, Descending: true}, `h0["debian",10]=10.`,
		},
		"group": {
			byOS,
			"function(k, v, again) { return [k[0][1], sum(v), again]; }",
			views.Job{GroupLevel: 1},
			`["debian"]=["h2",12,false] ["Rocky"]=["h1",4,false].`,
		},
		"accents": {
			`doc => doc.facts.cpus == 2 && ["zoo", "é", "f", "E", "e", "ž", "~", "1", "_"].forEach(k => emit(k, 0))`,
			"",
			views.Job{StartKey: "~", EndKey: "z"},
			`h2"~"=0 h2"1"=0 h2"e"=0 h2"E"=0 h2"é"=0 h2"f"=0.`,
		},
		"stats": {byOS, "_stats", views.Job{}, `null={"sum":16,"count":3,"min":2,"max":10,"sumsqr":120}.`},
		"sum":   {"doc => emit(null, [1, doc.facts.cpus])", "_sum", views.Job{}, `null=[3,16].`},
		"whole document": {
			"function(doc) { emit(doc.facts.os, doc) }",
			"",
			views.Job{StartKey: "Rocky"},
			`h1"Rocky"={"facts":{"os":"Rocky","cpus":4}}.`,
		},
		"exception": {
			"function(doc) { emit(typeof require); if (doc.facts.cpus > 2) doc.no.field }",
			"",
			views.Job{},
			`h2"undefined"=null hosts omitted because the map function failed: 2`,
		},
		"syntax": {
			"function(doc) {\n emit(; }", "", views.Job{}, "invalid: SyntaxError: Unexpected token ; at d/views/v/map.js:2",
		},
		"no function": {byOS, "1", views.Job{}, "invalid: d/views/v/reduce.js is not a function"},
		"source map": {
			"function() { emit(eval('1\\n//# sourceMappingURL=/etc/passwd')) }", "_count", views.Job{}, "null=3.",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if got := query(t, model.View{Map: c.mapper, Reduce: c.reducer}, c.job,
				time.Minute); !strings.HasPrefix(got, c.want) {
				t.Errorf("got %s\nwant %s", got, c.want)
			}
		})
	}
}

func TestHostileViewsAreStopped(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: uses up the memory and time of workers")
	}

	for _, c := range []struct {
		source  string
		timeout time.Duration
		want    string
	}{
		{"function() { for (;;) {} }", 200 * time.Millisecond, "took longer"},
		{"(function() { for (;;) {} })()", 200 * time.Millisecond, "took longer"},
		{"function() { new ArrayBuffer(1e9) }", time.Minute, "MiB of memory"},
		{"function() { for (var all = [];;) all.push(new ArrayBuffer(1e7)) }", time.Minute, "MiB of memory"},
		{"function f() { f() }", time.Minute, "nests more than"},
		{"function() { for (var s = 'x'.repeat(1e6);;) try { emit(1, s) } catch (e) {} }", time.Minute, "emit less"},
	} {
		if got := query(t, model.View{Map: c.source}, views.Job{}, c.timeout); !strings.HasPrefix(got, "invalid") ||
			!strings.Contains(got, c.want) {
			t.Errorf("%s: %.200s, want %q", c.source, got, c.want)
		}
	}
}
