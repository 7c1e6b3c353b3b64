package api_test

import (
	"encoding/json"
	"fmt"
	"net/http/httptest"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/testenv"
)

// These tests measure the heap of the process, so they don't run in parallel.

// peakMegabytes returns how much the live heap grows at most while f runs.
func peakMegabytes(f func()) int {
	defer debug.SetGCPercent(debug.SetGCPercent(25)) // only a collection updates the metric

	live := func() int {
		samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(samples)
		return int(samples[0].Value.Uint64() / 1e6)
	}

	runtime.GC()
	runtime.GC() // the second collection empties the pools of buffers
	before := live()
	done := make(chan struct{})
	go func() {
		defer close(done)
		f()
	}()

	peak := before
	for ticks := time.Tick(time.Millisecond); ; {
		select {
		case <-ticks:
			peak = max(peak, live())
		case <-done:
			return max(peak, live()) - before
		}
	}
}

// serveDirectly passes a request to the API without the checks of newSite, which copy bodies.
func (s *site) serveDirectly(e exchange) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(s.t.Context(), e.method, "/api"+e.path, strings.NewReader(e.body))
	r.SetBasicAuth("admin", adminPassword)
	r.Header.Set("Content-Type", "application/json")
	if strings.HasPrefix(e.body, "--B") {
		r.Header.Set("Content-Type", "multipart/form-data; boundary=B")
	}

	response := httptest.NewRecorder()
	s.api.Handler().ServeHTTP(response, r)
	return response
}

// longestPause returns the longest time for which f doesn't read the state. An abandoned request ends at its next read.
func (s *site) longestPause(f func()) (longest time.Duration) {
	var mu sync.Mutex
	last := time.Now()
	note := func() {
		mu.Lock()
		defer mu.Unlock()

		longest = max(longest, time.Since(last))
		last = time.Now()
	}

	s.db.Store().OnRead(func(string, string, int) { note() })
	f()
	s.db.Store().OnRead(nil)
	note()
	return longest
}

// expectWithinMemory is like play for one exchange, which must not take more than 256 MB.
func (s *site) expectWithinMemory(method, path, body string, status int, want string) {
	s.t.Helper()
	var response *httptest.ResponseRecorder
	var pause time.Duration
	start := time.Now()
	peak := peakMegabytes(func() {
		pause = s.longestPause(func() { response = s.serveDirectly(exchange{method, path, body, status, want}) })
	})

	s.t.Logf("%s %s: %d MB, %s, at most %s between reads",
		method, path, peak, time.Since(start).Round(time.Millisecond), pause.Round(time.Millisecond))
	if peak > 256 || response.Code != status || !strings.Contains(response.Body.String(), want) {
		s.t.Errorf("%d MB for %d %.200s, want at most 256 MB for %d with %q",
			peak, response.Code, response.Body, status, want)
	}
}

// jsonItems returns n items for a JSON list or object, in which # stands for the item's index.
func jsonItems(n int, item string) string {
	items := make([]string, n)
	for i := range items {
		items[i] = strings.ReplaceAll(item, "#", fmt.Sprint(i))
	}

	return strings.Join(items, ",")
}

func siteDeclaring(objects string, contents ...string) string {
	var encoded [][]byte
	for _, content := range contents {
		encoded = append(encoded, []byte(content))
	}

	list, _ := json.Marshal(encoded)
	return `{"site": "s", "objects": [{"type": "organization"}, ` + objects + `], "contents": ` + string(list) + `}`
}

// applicationOfCopies returns a site's application with n files that have the same content.
func applicationOfCopies(name string, n int, content string) string {
	return `{"type": "application", "name": "` + name + `",
		"document": {"format": 2, "files": [` + jsonItems(n, `{"name": "f#", "path": "/f#"}`) + `]},
		"files": {` + jsonItems(n, `"files/f#": "`+state.Digest([]byte(content))+`"`) + `}}`
}

// applicationWithTree returns a site's application with a tree of n files that have the same content.
func applicationWithTree(name string, n int, content string) string {
	entry := `{"path": "roles/common/files/#.conf", "mode": 420, "digest": "` + state.Digest([]byte(content)) + `"}`
	return `{"type": "application", "name": "` + name + `",
		"document": {"format": 2, "trees": [{"name": "t", "path": "/t"}]},
		"trees": {"t": [` + jsonItems(n, entry) + `]}}`
}

func siteWithTrees(trees string) string {
	return siteDeclaring(`{"type": "application", "name": "web", "trees": {` + trees + `}}`)
}

const (
	compareInAcme = inAcme + "/_compare"
	siteMemory    = "more than 160 MiB of memory"
)

func TestSmallRequestsDoNotExpandBeyondTheMemoryLimit(t *testing.T) {
	for name, try := range map[string]func(s *site){
		"implied parents": func(s *site) {
			entries := jsonItems(19, `{"path": "#`+strings.Repeat("/a", 510)+`", "mode": 493}`)
			body := siteWithTrees(jsonItems(60, `"t#": [`+entries+`]`))
			s.expectWithinMemory("POST", compareInAcme, body, 413, siteMemory)
		},
		"long name of a tree": func(s *site) {
			body := siteWithTrees(`"` + strings.Repeat("t", 50_000) + `": [` + jsonItems(9000, `{"path": "#"}`) + `]`)
			s.expectWithinMemory("POST", siteApply, body, 413, siteMemory)
		},
		"slashes in a path": func(s *site) {
			body := siteWithTrees(`"t": [{"path": "a` + strings.Repeat("/", 16<<20) + `"}]`)
			s.expectWithinMemory("POST", compareInAcme, body, 400, "shorten it to 1024")
		},
		"empty objects in an application": func(s *site) {
			body := `{"name": "a", "files": [` + jsonItems(1_300_000, "{}") + `]}`
			s.expectWithinMemory("POST", inAcme+"/applications/", body, 413, "more than 500000 values")
		},
		"empty objects in a site": func(s *site) {
			body := siteDeclaring(jsonItems(1_000_000, "{}"))
			s.expectWithinMemory("POST", compareInAcme, body, 413, "more than 1500000 values")
		},
		"many parts": func(s *site) {
			body := `{"name": "a", "packages": [` + jsonItems(10_001, `{"name": "p#"}`) + `]}`
			s.expectWithinMemory("POST", inAcme+"/applications/", body, 413, "more than 10000")
			s.expectWithinMemory("POST", web1+"/_preview", `{"document": `+body+`}`, 413, "more than 10000")
		},
		"long key": func(s *site) {
			s.expectWithinMemory("POST", compareInAcme, `{"`+strings.Repeat("k", 1<<20)+`": 1e999}`, 400, "65536 bytes")
		},
		"long paths in many applications": func(s *site) {
			app := strings.Replace(applicationWithTree("a#", 2000, "x"), "/t", strings.Repeat("/ttttttttt", 400), 1)
			s.expectWithinMemory("POST", siteApply, siteDeclaring(jsonItems(12, app), "x"), 413, siteMemory)
		},
		"masks below a long key": func(s *site) {
			value := `{"` + strings.Repeat("k", 1000) + `": [` + jsonItems(300_000, `"********"`) + `]}`
			object := `{"type": "environment", "name": "E", "document": {"settings": [{"key": "k", "value": ` + value + `}]}}`
			s.expectWithinMemory("POST", compareInAcme, siteDeclaring(object), 413, siteMemory)
		},
		"one content in many diffs": func(s *site) {
			content := strings.Repeat("<<<<<<<<<\n", 50_000)
			body := siteDeclaring(applicationOfCopies("web", 500, content), content)
			s.expectWithinMemory("POST", compareInAcme, body, 200, "more than 8 MiB")
		},
		"one content in many writes": func(s *site) {
			content := strings.Repeat("&", 60_000)
			body := siteDeclaring(applicationOfCopies("a", 1000, content), content)
			s.expectWithinMemory("POST", siteApply, body, 413, siteMemory)
		},
		"one manifest in many trees": func(s *site) {
			s.expectWithinMemory("POST", siteApply, siteDeclaring(applicationWithTree("a", 2000, "x"), "x"), 200, "")
			body := `{"trees": [` + jsonItems(500, `{"name": "t#", "path": "/t"}`) + `]}`
			s.expectWithinMemory("PUT", inAcme+"/applications/a", body, 413, "more than 50000 entries")
		},
		"long path of a tree": func(s *site) {
			s.expectWithinMemory("POST", siteApply, siteDeclaring(applicationWithTree("a", 2000, "x"), "x"), 200, "")
			body := `{"trees": [{"name": "t", "path": "/` + strings.Repeat("t", 500_000) + `"}]}`
			s.expectWithinMemory("PUT", inAcme+"/applications/a", body, 413, "8 MiB")
		},
		"template in the path of a tree": func(s *site) {
			s.expectWithinMemory("POST", siteApply, siteDeclaring(applicationWithTree("a", 2000, "x"), "x"), 200, "")
			body := `{"trees": [{"name": "t", "path": "/${''?left_pad(500000, 't')}"}]}`
			s.expectWithinMemory("PUT", inAcme+"/applications/a", body, 200, "")
			s.expectWithinMemory("POST", web1+"/applications/?dry_run=true", `{"application": "a"}`, 200, "8 MiB")
		},
		"list in ansible.cfg": func(s *site) {
			tree := filetree.Tree{
				Entries:  []model.TreeEntry{{Path: "ansible.cfg", Mode: 0o644, Digest: "d"}},
				Contents: map[string][]byte{"d": []byte("vault_identity_list=" + strings.Repeat(",", 8_000_000))},
			}

			archive, _ := tree.Pack()
			body, _ := form("file", string(archive))
			s.expectWithinMemory("POST", siteApply, siteDeclaring(applicationWithTree("a", 1, "x"), "x"), 200, "")
			s.expectWithinMemory("POST", inAcme+"/applications/a/trees/t/content", body, 413, "more than 262144 bytes")
		},
		"links in a distribution": func(s *site) {
			large := `{"key": "large", "value": "` + strings.Repeat("x", 200_000) + `"}`
			s.play([]exchange{
				{"POST", inAcme + "/settings/", large, 201, ""},
				{"POST", inAcme + "/distributions/", `{"name": "os", "files": [{"name": "ks"}]}`, 201, ""},
				{"POST", web1 + "/distribution/", `{"distribution": "os"}`, 201, ""},
			})

			for i, owner := range []string{web1, web1 + "/distribution"} {
				links := jsonItems(400, fmt.Sprintf(`{"key": "k%d_#", "link": "organizations/acme/settings/large"}`, i))
				s.expectWithinMemory("PUT", owner+"/settings/", `{"newOrUpdatedSettings": [`+links+`]}`, 200, "")
			}

			s.expectWithinMemory("GET", web1+"/distribution/files/ks", "", 400, "more than 16 MiB")
		},
		"empty lines in a dry run": func(s *site) {
			s.play([]exchange{{"POST", web1 + "/applications/", `{"application": "web"}`, 201, ""}})
			body, _ := form("file", `${""?left_pad(7000000, "\n")}`)
			s.expectWithinMemory("POST", inAcme+"/applications/web/files/site.conf/content?dry_run=true", body,
				200, "more than 200000 lines")
		},
	} {
		t.Run(name, func(t *testing.T) { try(newSite(t).seed()) })
	}
}

func TestLargestRequestsStayWithinTheMemoryLimit(t *testing.T) {
	testenv.RequireLong(t)
	binary := func(i int) string { return fmt.Sprint(i, strings.Repeat("\xff", 7<<20)) }
	for name, try := range map[string]func(s *site){
		"10000 hosts": func(s *site) {
			hosts := jsonItems(10_000, `{"type": "host", "name": "Dev/h#", "document": {"labels": {"a": "b"},
				"settings": [`+jsonItems(5, `{"key": "k#", "value": "value"}`)+`]}}`)
			body := siteDeclaring(`{"type": "environment", "name": "Dev"}, ` + hosts)
			s.expectWithinMemory("POST", compareInAcme, body, 200, "h9999")
		},
		"50000 files": func(s *site) {
			body := siteDeclaring(jsonItems(5, applicationWithTree("a#", 9990, "x")), "x")
			s.expectWithinMemory("POST", siteApply, body, 200, "")
			s.expectWithinMemory("POST", compareInAcme, body, 200, "")
			s.expectWithinMemory("GET", inAcme+"/_export", "", 200, "")
		},
		"archive": func(s *site) {
			body, _ := form("file", gzipped(t, strings.Repeat("\x00", 70<<20)))
			s.expectWithinMemory("POST", siteApply, siteDeclaring(applicationWithTree("a", 1, "x"), "x"), 200, "")
			s.expectWithinMemory("POST", inAcme+"/applications/a/trees/t/content", body, 413, "unpacks to more than")
		},
		"one content in many uploads": func(s *site) {
			s.expectWithinMemory("POST", siteApply, siteDeclaring(applicationOfCopies("a", 36, binary(0)), binary(0)), 200, "")
			s.expectWithinMemory("POST", compareInAcme, siteDeclaring(applicationOfCopies("a", 36, binary(0))), 200, "")
		},
		"one content in many files of a revision": func(s *site) {
			s.expectWithinMemory("POST", siteApply, siteDeclaring(applicationOfCopies("a", 12, binary(0)), binary(0)), 200, "")
			var revisions struct{ Items []struct{ Number int } }
			_ = json.Unmarshal([]byte(s.raw("GET", inAcme+"/revisions/", "").body), &revisions)
			path := fmt.Sprintf("%s/revisions/%d/diff", inAcme, revisions.Items[0].Number)
			s.expectWithinMemory("GET", path, "", 200, "more than 64 MiB")
		},
		"one content in many trees": func(s *site) {
			body := siteDeclaring(jsonItems(36, applicationWithTree("a#", 1, binary(0))), binary(0))
			s.expectWithinMemory("POST", compareInAcme, body, 200, "")
		},
		"stored contents": func(s *site) {
			var objects []string
			for round := range 6 {
				var contents []string
				for i := 6 * round; i < 6*round+6; i++ {
					contents = append(contents, binary(i))
					objects = append(objects, applicationWithTree(fmt.Sprint("a", i), 1, binary(i)))
				}

				body := siteDeclaring(strings.Join(objects[6*round:], ","), contents...)
				s.expectWithinMemory("POST", siteApply, strings.Replace(body, `"s"`, fmt.Sprintf(`"s%d"`, round), 1), 200, "")
				if round == 0 {
					s.expectWithinMemory("GET", inAcme+"/_export", "", 200, "")
				}
			}

			s.expectWithinMemory("POST", compareInAcme, siteDeclaring(strings.Join(objects[:21], ",")), 200, "")
			s.expectWithinMemory("POST", compareInAcme, siteDeclaring(strings.Join(objects, ",")), 413, siteMemory)
			s.expectWithinMemory("GET", inAcme+"/_export", "", 413, "more than 64 MiB")
		},
		"100000 files in an organization": func(s *site) {
			s.expectWithinMemory("POST", siteApply, siteDeclaring(applicationWithTree("a", 9990, "x"), "x"), 200, "")
			for i := range 10 {
				s.play([]exchange{{"PUT", fmt.Sprint(inAcme, "/applications/a/_clone?name=a", i), "", 200, ""}})
			}
		},
		"replaced versions of an application": func(s *site) {
			s.play([]exchange{
				{"POST", siteApply, siteWithLongPaths(), 200, ""},
				{"POST", inAcme + "/settings/", `{"key": "port", "value": "1"}`, 201, ""},
			})

			peak := peakMegabytes(func() {
				for i := range 16 {
					s.play([]exchange{
						{"PUT", inAcme + "/applications/a", fmt.Sprintf(`{"description": "%d"}`, i), 200, ""},
						{"GET", inAcme + "/settings/port/explain?check_use=true", "", 200, ""},
					})
				}
			})
			if peak > 256 {
				s.t.Errorf("the versions take %d MB", peak)
			}
		},
		"many long files in a dry run": func(s *site) {
			content := strings.Repeat("\n", 190_000)
			s.expectWithinMemory("POST", siteApply, siteDeclaring(applicationOfCopies("a", 30, content), content), 200, "")
			s.expectWithinMemory("POST", web1+"/applications/?dry_run=true", `{"application": "a"}`, 200, "limit of 4 MiB")
		},
		"one schema in many settings": func(s *site) {
			parameter := `{"name": "k", "key": "k", "schema": {"description": "` + strings.Repeat("d", 200_000) + `"}}`
			environments := jsonItems(100,
				`{"type": "environment", "name": "@#", "document": {"settings": [{"key": "k", "value": "v"}]}}`)
			for _, name := range strings.Fields("a b c d e f g h") {
				body := strings.NewReplacer("@", name, `"s"`, `"`+name+`"`).Replace(siteDeclaring(environments))
				s.play([]exchange{{"POST", siteApply, body, 200, ""}})
			}

			s.play([]exchange{{"POST", inAcme + "/applications/", `{"name": "a", "parameters": [` + parameter + `]}`, 201, ""}})
			s.expectWithinMemory("GET", inAcme+"/tree/settings/", "", 413, "more than 64 MiB")
		},
		"one schema in the response to a write": func(s *site) {
			parameter := `{"name": "k", "key": "k", "schema": {"description": "` + strings.Repeat("d", 200_000) + `"}}`
			apps := jsonItems(350,
				`{"type": "application", "name": "a#", "document": {"parameters": [{"name": "k", "key": "k"}]}}`)
			role := `{"name": "r", "q": "*", "settings": [` + jsonItems(350, `{"key": "a#:k", "value": "v"}`) + `]}`
			s.play([]exchange{
				{"POST", siteApply, siteDeclaring(apps), 200, ""},
				{"POST", inAcme + "/roles/", role, 201, ""},
				{"POST", inAcme + "/applications/", `{"name": "a", "parameters": [` + parameter + `]}`, 201, ""},
			})

			s.expectWithinMemory("PUT", inAcme+"/roles/r", `{"description": "new"}`, 413, "more than 64 MiB")
		},
		"largest objects": func(s *site) {
			document := `"format": 2, "files": [` + jsonItems(10_000, `{"name": "f#", "path": "/d#/f"}`) + `],
				"directories": [` + jsonItems(5000, `{"name": "d#", "path": "/d#"}`) + `],
				"packages": [` + jsonItems(5000, `{"name": "p#"}`) + `],
				"parameters": [` + jsonItems(2000, `{"name": "k#", "key": "k#", "value": "v"}`) + `]`
			body := siteDeclaring(`{"type": "application", "name": "a", "document": {` + document + `}}`)
			s.expectWithinMemory("POST", siteApply, body, 200, "")
			s.expectWithinMemory("POST", compareInAcme, strings.ReplaceAll(body, "/d", "/e"), 200, "")

			settings := jsonItems(20_000, `{"key": "k#", "value": "v"}`)
			s.expectWithinMemory("POST", inAcme+"/environments/", `{"name": "E", "settings": [`+settings+`]}`, 413, "maximum")
		},
		"generated secrets": func(s *site) {
			parameters := jsonItems(2000, `{"name": "p#", "key": "p#", "generate": 256}`)
			body := `{"name": "a", "format": 2, "parameters": [` + parameters + `]}`
			s.expectWithinMemory("POST", inAcme+"/applications/", body, 413, "262144 bytes")

			// A site may change more at once.
			body = siteDeclaring(`{"type": "application", "name": "a", "document": ` + body + `}`)
			s.expectWithinMemory("POST", siteApply, body, 200, "")
			s.expectWithinMemory("POST", web1+"/applications/", `{"application": "a"}`, 413, "262144")
		},
		"one version in many tracks": func(s *site) {
			s.play([]exchange{{"POST", siteApply, siteWithLongPaths(), 200, ""}})
			for i := range 16 {
				s.addTrack(i)
				s.revisePort(fmt.Sprint(inAcme, "/environments/T", i), "1", "")
				s.revisePort(inAcme, fmt.Sprint(i), "")
			}

			s.expectWithinMemory("PUT", inAcme+"/applications/a", `{"description": "new"}`, 200, "")
			s.expectWithinMemory("POST", web1+"/applications/", `{"application": "web"}`, 201, "")
		},
		"a version for each track": func(s *site) {
			s.play([]exchange{{"POST", siteApply, siteWithLongPaths(), 200, ""}})
			for i := range 5 {
				s.addTrack(i)
				s.expectWithinMemory("PUT", inAcme+"/applications/a", fmt.Sprintf(`{"description": "%d"}`, i), 200, "")
			}

			s.addTrack(5)
			s.expectWithinMemory("PUT", inAcme+"/applications/a", `{"description": "5"}`, 403, "more than 128 MiB")
			s.expectWithinMemory("POST", inAcme+"/environments/T0/_promote", "", 200, "")
			s.expectWithinMemory("PUT", inAcme+"/applications/a", `{"description": "5"}`, 200, "")
		},
		"versions in later revisions": func(s *site) {
			s.play([]exchange{{"POST", siteApply, siteWithLongPaths(), 200, ""}})
			s.addTrack(0)
			first := s.revise("PUT", inAcme+"/applications/a", `{"description": "first"}`)
			for i := range 16 {
				s.revise("PUT", inAcme+"/applications/a", fmt.Sprintf(`{"description": "%d"}`, i))
			}

			s.expectWithinMemory("GET", first+"/diff", "", 200, "first")
			s.expectWithinMemory("POST", first+"/_revert", "", 409, "was edited again")
			upTo := strings.TrimPrefix(first, revisions)
			s.expectWithinMemory("POST", inAcme+"/environments/T0/_promote?to="+upTo, "", 200, "")
		},
		"stored documents": func(s *site) {
			settings := `[{"key": "k", "value": [` + jsonItems(8000, `{"":0}`) + `]}]`
			for i := range 120 {
				body := fmt.Sprintf(`{"name": "E%d", "settings": %s}`, i, settings)
				if a := s.serveDirectly(exchange{"POST", inAcme + "/environments/", body, 0, ""}); a.Code != 201 {
					s.t.Fatalf("%d %s", a.Code, a.Body)
				}
			}

			s.expectWithinMemory("POST", compareInAcme, siteWithTrees(""), 413, siteMemory)
			s.expectWithinMemory("GET", inAcme+"/_export", "", 200, "E119")
		},
	} {
		t.Run(name, func(t *testing.T) { try(newSite(t).seed()) })
	}
}

func TestPlanningWithPastVersionsStaysWithinTheMemoryLimit(t *testing.T) {
	testenv.RequireLong(t)
	const versions = 16
	for name, try := range map[string]func(w *waveSite){
		"canceling joined revisions": func(w *waveSite) {
			rollout := w.editLargeApplication(versions, "?batch=1")
			w.expectWithinMemory("PUT", rollout+"/_cancel", "", 200, "")
			w.expectWithinMemory("PUT", rollout+"/_revert", "", 200, "")
		},
		"reverting joined revisions": func(w *waveSite) {
			rollout := w.editLargeApplication(versions, "?batch=1")
			w.settleWithinMemory()
			w.expectWithinMemory("PUT", rollout+"/_revert", "", 200, "")
		},
		"canceling joined promotions": func(w *waveSite) {
			w.expectWithinMemory("PUT", w.promoteLargeApplication(versions)+"/_cancel", "", 200, "")
		},
		"reverting joined promotions": func(w *waveSite) {
			rollout := w.promoteLargeApplication(versions)
			w.expect(rollout, "succeeded", hostCounts{Succeeded: 1})
			w.expectWithinMemory("PUT", rollout+"/_revert", "", 200, "")
		},
		"a version for each host": func(w *waveSite) {
			packageVersion := func(i int) string { return fmt.Sprintf(`{"packages": [{"name": "p", "version": "%d"}]}`, i) }
			baselines := map[string]bool{}
			for i, host := range w.Names {
				w.write("POST", waveEnv+"/hosts/"+host+"/applications/", `{"application": "a"}`)
				w.Finish(w.IDs[host])
				w.write("PUT", largeApplication, packageVersion(i))
				for _, change := range w.Open(w.IDs[host]) {
					baselines[change.From] = true
				}
			}

			if len(baselines) != versions {
				w.t.Errorf("the hosts have %d versions, want %d", len(baselines), versions)
			}

			w.expectWithinMemory("PUT", largeApplication+"?dry_run=true", packageVersion(100), 200, "")
			w.expectWithinMemory("PUT", largeApplication, packageVersion(100), 200, "")
			w.expectWithinMemory("PUT", largeApplication+"?batch=16", packageVersion(101), 200, "")
			w.settleWithinMemory()
		},
		"templates for each host": func(w *waveSite) {
			w.setPort("1", "")
			for _, host := range w.Names {
				if a := w.serveDirectly(exchange{"POST", siteApply, siteWithLongNames(host, 4_000_000), 0, ""}); a.Code != 200 {
					w.t.Fatalf("%d %.200s", a.Code, a.Body)
				}

				w.write("POST", waveEnv+"/hosts/"+host+"/applications/", `{"application": "`+host+`"}`)
				w.Finish(w.IDs[host])
				w.write("POST", siteApply, siteWithLongNames(host, 1))
			}

			w.changePortWithinMemory()
		},
		"failed changes for each host": func(w *waveSite) {
			w.write("POST", inAcme+"/settings/", `{"key": "large", "value": "`+strings.Repeat("x", 60_000)+`"}`)
			const applications = 10
			for i := range applications {
				name := fmt.Sprint("b", i)
				commands := jsonItems(32, `{"collection": "commands", "name": "`+name+`-#",
					"attributes": {"run": "true", "check": "false", "environment": {"A": "${_host.name} ${large}"}}}`)
				w.write("POST", inAcme+"/applications/", `{"name": "`+name+`", "format": 2, "resources": [`+commands+`]}`)
			}

			w.write("POST", inAcme+"/roles/", `{"name": "r", "q": "*", "applications": [`+jsonItems(applications, `"b#"`)+`]}`)
			w.Lead()
			for _, id := range w.IDs {
				if tasks := w.Open(id)[0].Tasks; len(tasks[len(tasks)-1].Want) < 60_000 {
					w.t.Fatalf("the last task lacks the large value: %+v", tasks[len(tasks)-1])
				}

				w.Finish(id, 0)
			}

			w.changePortWithinMemory()
		},
		"an expansion for each host": func(w *waveSite) {
			tree := `"/${_host.name}", "when": "${has_tree!false}"`
			w.write("POST", siteApply, strings.Replace(siteWithLongPaths(), `"/t"`, tree, 1))
			for _, host := range w.Names {
				w.write("POST", waveEnv+"/hosts/"+host+"/applications/", `{"application": "a"}`)
				w.Finish(w.IDs[host])
			}

			// Without handlers, the hosts get no tasks for the tree.
			w.replaceAPI(2 * time.Minute)
			w.expectWithinMemory("POST", waveEnv+"/settings/?trigger_application_handler=false",
				`{"key": "has_tree", "value": true}`, 201, "")
			w.changePortWithinMemory()
		},
		"history of a command that runs once": func(w *waveSite) {
			w.editLargeApplication(versions, "")
			last := w.revise("PUT", largeApplication, commandVersion(100))
			w.Settle()

			// The revert leads to a command that the host has skipped, so its order needs a search of the history.
			w.revise("POST", last+"/_revert", "")
			w.settleWithinMemory()
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWaveSite(t, versions)

			// The tree takes memory in each version, but its tasks would only slow the test down.
			w.write("POST", siteApply, strings.Replace(siteWithLongPaths(), `"/t"`, `"/t", "when": false`, 1))
			try(w)
		})
	}
}

func TestDryRunOfAnActionWithLargeTasksShowsFewerHosts(t *testing.T) {
	testenv.RequireLong(t)
	w := newSiteWithLargeTasks(t, 19)
	w.expectWithinMemory("POST", runOnHosts+"?dry_run=true", `{"q": "h*", "action": "install", "application": "b"}`,
		200, `"leftOut":1`)
}

func TestDryRunOfAnActionWithLargeTasksCountsThoseThatReadSecrets(t *testing.T) {
	testenv.RequireLong(t)
	w := newSiteWithLargeTasks(t, 100)
	w.write("PUT", inAcme+"/settings/large", secretSetting("large", strings.Repeat("y", 60_000)))

	// A gate makes the server try the action a second time.
	w.write("PUT", waveEnv, `{"gates": {"approvalAbove": 200}}`)
	w.expectWithinMemory("POST", runOnHosts+"?dry_run=true", `{"q": "h*", "action": "install", "application": "b"}`,
		200, `"leftOut":91`)
}

func TestHostBeyondTheTaskBudgetIsLeftOutIfItsMachineIsNew(t *testing.T) {
	testenv.RequireLong(t)
	w := newMachineSite(t, 1, `{}`)
	w.addLargeTasks()
	w.write("POST", inAcme+"/roles/", `{"name": "r", "q": "name:vm*", "applications": ["b"]}`)
	for i := range 20 {
		w.write("POST", waveEnv+"/hosts/", fmt.Sprintf(`{"name": "vm%d", "platform": "vms"}`, i))
	}

	w.expectWithinMemory("POST", runOnHosts+"?dry_run=true", `{"q": "vm*", "action": "provision"}`, 200, `"leftOut":2`)
}

func TestHostBeyondTheTaskBudgetIsLeftOutButChecked(t *testing.T) {
	testenv.RequireLong(t)
	w := newSiteWithLargeTasks(t, 19)
	dryRun := func() (plan model.Plan) {
		body := siteDeclaring(`{"type": "role", "name": "r", "document": {"q": "name:h*", "applications": ["b"]}}`)
		response := w.serveDirectly(exchange{method: "POST", path: siteApply + "?dry_run=true", body: body})
		if err := json.Unmarshal(response.Body.Bytes(), &plan); err != nil || plan.Count != 19 || plan.LeftOut != 1 {
			t.Fatalf("%d of %d hosts are left out, want 1 of 19: %.200s", plan.LeftOut, plan.Count, response.Body)
		}

		return plan
	}

	before := dryRun()
	w.write("POST", waveEnv+"/hosts/h18/settings/", `{"key": "large", "value": {"not": "text"}}`)
	after := dryRun()
	if after.ID == before.ID {
		t.Error("the plan's ID doesn't cover the last host")
	}

	if len(after.Refused) != 1 || after.Refused[0].Hosts[0] != "Dev/h18" {
		t.Errorf("the plan refuses %v, want the last host", after.Refused)
	}
}

func TestPlanningWithManyFailedChangesStaysWithinTheMemoryLimit(t *testing.T) {
	testenv.RequireLong(t)
	w := newWaveSite(t, 1)
	host := w.Names[0]
	w.write("POST", inAcme+"/settings/", `{"key": "large", "value": "`+strings.Repeat("x", 60_000)+`"}`)
	for i := range 32 {
		name := fmt.Sprint("b", i)
		commands := jsonItems(32, `{"collection": "commands", "name": "`+name+`c#",
			"attributes": {"run": "true", "check": "false", "environment": {"A": "${large}"}}}`)
		w.replaceAPI(time.Minute)
		w.write("POST", inAcme+"/applications/", `{"name": "`+name+`", "format": 2, "resources": [`+commands+`]}`)
		w.write("POST", waveEnv+"/hosts/"+host+"/applications/", `{"application": "`+name+`"}`)
		w.Finish(w.IDs[host], 0)
	}

	w.changePortWithinMemory()
}

func newSiteWithLargeTasks(t *testing.T, hosts int) *waveSite {
	w := newWaveSite(t, hosts)
	w.replaceAPI(3 * time.Minute)
	w.addLargeTasks()
	return w
}

// addLargeTasks adds an application b whose tasks would take 1.9 MB on each host.
func (w *waveSite) addLargeTasks() {
	w.write("POST", inAcme+"/settings/", `{"key": "large", "value": "`+strings.Repeat("x", 60_000)+`"}`)
	commands := jsonItems(32, `{"collection": "commands", "name": "c#",
		"attributes": {"run": "true", "check": "false", "environment": {"A": "${_host.name} ${large}"}}}`)
	w.write("POST", inAcme+"/applications/", `{"name": "b", "format": 2, "resources": [`+commands+`]}`)
}

const largeApplication = inAcme + "/applications/a"

func commandVersion(number int) string {
	return fmt.Sprintf(`{"resources": [{"collection": "commands", "name": "migrate",
		"attributes": {"run": "migrate %d", "once": true}}]}`, number)
}

// editLargeApplication installs the application, edits it n times, and returns the path of the last rollout.
func (w *waveSite) editLargeApplication(n int, query string) (rollout string) {
	w.write("POST", waveEnv+"/hosts/h00/applications/", `{"application": "a"}`)
	for i := range n {
		rollout = w.write("PUT", largeApplication+query, commandVersion(i))
	}

	return rollout
}

// promoteLargeApplication promotes n versions of the application, and returns the path of the rollout that has them.
func (w *waveSite) promoteLargeApplication(n int) (rollout string) {
	w.addTrack(0)
	w.Env = fetch[struct{ UUID string }](w.site, "", inAcme+"/environments/T0").UUID
	w.Token("track", 0, time.Time{})
	w.Do(func(tx *state.Tx) error {
		agent, err := enrollment.Enroll(tx, coretest.Enrollment("track", "h", "h"))
		if err == nil {
			w.IDs["h"] = agent.HostID
		}

		return err
	})

	w.Names = append(w.Names, "h")
	w.write("POST", inAcme+"/environments/T0/hosts/h/applications/", `{"application": "a"}`)
	for i := range n {
		w.write("PUT", largeApplication, commandVersion(i))
		rollout = w.write("POST", inAcme+"/environments/T0/_promote?batch=1", "")
	}

	return rollout
}

// siteWithLongNames returns a site with one application, whose five templates read the port and a variable with a name
// of about that length. Only its package causes a task.
func siteWithLongNames(app string, length int) string {
	var contents, digests []string
	for i := range 5 {
		content := app + " ${port} ${" + strings.Repeat("x", length+i) + "}"
		contents = append(contents, content)
		digests = append(digests, fmt.Sprintf(`"files/f%d": %q`, i, state.Digest([]byte(content))))
	}

	body := siteDeclaring(`{"type": "application", "name": "`+app+`", "files": {`+strings.Join(digests, ",")+`},
		"document": {"format": 2, "packages": [{"name": "p", "version": "`+fmt.Sprint(length)+`"}],
			"files": [`+jsonItems(len(contents), `{"name": "f#", "path": "/f#", "when": false}`)+`]}}`, contents...)
	return strings.Replace(body, `"s"`, `"`+app+`"`, 1)
}

// changePortWithinMemory plans a small change for all hosts. A dry run does that in one transaction.
func (w *waveSite) changePortWithinMemory() {
	w.t.Helper()
	w.replaceAPI(time.Minute)
	w.expectWithinMemory("PUT", waveEnv+"/settings/?no_delete=true&dry_run=true",
		`{"newOrUpdatedSettings": [{"key": "port", "value": "2"}]}`, 200, w.Names[len(w.Names)-1])
}

func (w *waveSite) settleWithinMemory() {
	w.t.Helper()
	peak := peakMegabytes(w.Settle)
	w.t.Logf("the leader: %d MB", peak)
	if peak > 256 {
		w.t.Errorf("the leader takes %d MB, want at most 256 MB", peak)
	}
}

// addTrack adds an environment that is promoted from Dev. Its name is T and the number.
func (s *site) addTrack(number int) {
	body := fmt.Sprintf(`{"name": "T%d", "promoteFrom": "Dev"}`, number)
	s.play([]exchange{{"POST", inAcme + "/environments/", body, 201, ""}})
}

// siteWithLongPaths returns a site of 20 KB whose application takes about 25 MB.
func siteWithLongPaths() string {
	entries := jsonItems(19, `{"path": "#`+strings.Repeat("/a", 510)+`", "mode": 493}`)
	return siteDeclaring(`{"type": "application", "name": "a", "trees": {"t": [` + entries + `]},
		"document": {"format": 2, "trees": [{"name": "t", "path": "/t"}]}}`)
}

func TestApplicationsOfAnOrganizationShareAMemoryLimit(t *testing.T) {
	s := newSite(t).seed()
	const clone = inAcme + "/applications/a/_clone?name="
	const limit = "more than 128 MiB of memory"
	s.play([]exchange{{"POST", siteApply, siteWithLongPaths(), 200, ""}})
	peak := peakMegabytes(func() {
		for i := range 16 {
			if s.serveDirectly(exchange{"PUT", fmt.Sprint(clone, "copy", i), "", 0, ""}).Code != 200 {
				return
			}
		}
	})
	if peak > 256 {
		t.Errorf("the clones take %d MB", peak)
	}

	s.revise("POST", s.revise("DELETE", inAcme+"/applications/copy0", "")+"/_revert", "")
	s.play([]exchange{
		{"PUT", clone + "b", "", 403, limit},
		{"PUT", "/quotas/acme", `{"bytes": 17179869184}`, 200, ""},
		{"PUT", clone + "b", "", 200, ""},
		{"PUT", clone + "c", "", 200, ""},
		{"PUT", "/quotas/acme", `{"bytes": 1073741824}`, 200, ""},

		// An organization that is above its limit can still shrink.
		{"PUT", inAcme + "/applications/c", `{"trees": []}`, 200, ""},
		{"DELETE", inAcme + "/applications/c", "", 204, ""},
		{"PUT", clone + "c", "", 403, limit},
	})

	// It can also revert its latest edit. Reverting older deletions would let it grow without a limit.
	older := s.revise("DELETE", inAcme+"/applications/copy0", "")
	s.play([]exchange{{"PUT", "/quotas/acme", `{"bytes": 17179869184}`, 200, ""}, {"PUT", clone + "c", "", 200, ""}})
	latest := s.revise("DELETE", inAcme+"/applications/b", "")
	s.play([]exchange{
		{"PUT", "/quotas/acme", `{"bytes": 1073741824}`, 200, ""},
		{"POST", older + "/_revert", "", 403, limit},
	})
	s.revise("POST", latest+"/_revert", "")
}

func TestLinksOfAHostShareALimit(t *testing.T) {
	const host, limit = inAcme + "/environments/A/hosts/h", "more than 16 MiB"
	for name, test := range map[string]struct {
		links          int
		template, want string
	}{
		"one key":         {450, `${(k9!"")?length}`, limit},
		"all keys":        {450, `${.data_model?keys?size}`, limit},
		"no link is read": {84, `${large?length}`, ""},
		"below the limit": {83, `${.data_model?keys?size} ${k9?length}`, ""},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSite(t).seed()
			secret := `{"key": "large", "schema": {"secret": true}, "value": "` + strings.Repeat("x", 200_000) + `"}`
			links := jsonItems(test.links, `{"key": "k#", "link": "organizations/acme/settings/large"}`)
			template, _ := form("file", test.template)
			s.serveDirectly(exchange{"POST", inAcme + "/applications/web/files/site.conf/content", template, 0, ""})
			s.play([]exchange{{"POST", inAcme + "/settings/", secret, 201, ""}})

			s.expectWithinMemory("POST", inAcme+"/environments/", `{"name": "A", "settings": [`+links+`]}`, 201, "")
			s.enrolledHost("acme", "A", "h")
			s.expectWithinMemory("POST", host+"/applications/?dry_run=true", `{"application": "web"}`, 200, test.want)
			plan := s.raw("POST", host+"/applications/?dry_run=true", `{"application": "web"}`).body
			if test.want == "" && strings.Contains(plan, limit) {
				t.Errorf("the plan fails: %s", plan)
			}

			s.expectWithinMemory("POST", host+"/applications/", `{"application": "web"}`, 201, "")
		})
	}
}
