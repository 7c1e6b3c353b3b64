package api_test

import (
	"archive/tar"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model/filetree"
)

// hostileBody is a malicious body for all routes that take a body of its kind.
type hostileBody struct {
	name, body string
	headers    []string
	status     int
	want       string // text in the error
}

// hostileBodies returns malicious bodies for routes that take JSON. open is the opening bracket.
func hostileBodies(t *testing.T, open, other string) []hostileBody {
	bomb := strings.Repeat(" ", 20<<20)
	deep := "deeper than 64 levels"
	if open == "[" {
		deep = "was expected"
	}

	in := func(s string) string {
		if open == "[" {
			return "[{" + s + "}]"
		}

		return "{" + s + "}"
	}

	return []hostileBody{
		{"10 MB", in(`"name": "` + strings.Repeat("x", 10<<20) + `"`), nil, 413, "larger than "},
		{"10 MB without Content-Length", in(`"name": "` + strings.Repeat("x", 10<<20) + `"`),
			[]string{"Content-Length", "-1"}, 413, "larger than "},
		{"deep", strings.Repeat(`{"a":`, 10_000) + "1" + strings.Repeat("}", 10_000), nil, 400, deep},
		{"deep lists", in(`"name": ` + strings.Repeat("[", 20_000) + strings.Repeat("]", 20_000)),
			nil, 400, "deeper than 64 levels"},
		{"a key twice", in(`"name": "x", "name": "y"`), nil, 400, `the key "name" twice`},
		{"a key twice by an escape", in(`"name": "x", "n\u0061me": "y"`), nil, 400, `the key "name" twice`},
		{"not UTF-8", in("\"name\": \"\xc0\xaf\""), nil, 400, "invalid UTF-8"},
		{"half a character", in(`"name": "\ud800"`), nil, 400, "invalid surrogate pair"},
		{"NUL itself", in("\"name\": \"a\x00b\""), nil, 400, `invalid character '\x00'`},
		{"nothing", "", nil, 400, "the document is empty"},
		{"cut off", open + `{"name": "x"`, nil, 400, ""},
		{"goes on", in(`"name": "x"`) + in(`"name": "y"`), nil, 400, "data after the end"},
		{"of another kind", other, nil, 400, "was expected"},
		{"a bomb in gzip", gzipped(t, bomb), []string{"Content-Encoding", "gzip"}, 413, "larger than "},
		{"a bomb in zstd", zstandard(t, bomb), []string{"Content-Encoding", "zstd"}, 413, "larger than "},
		{"a bomb in a bomb", gzipped(t, gzipped(t, bomb)), []string{"Content-Encoding", "gzip, gzip"},
			415, "is not supported: send gzip, zstd"},
		{"not what it says", "{}", []string{"Content-Encoding", "zstd"}, 400, "not what Content-Encoding says"},
	}
}

// hostileUploads returns malicious bodies for routes that take a form.
func hostileUploads(t *testing.T) []hostileBody {
	kind := []string{"Content-Type", "multipart/form-data; boundary=B"}
	whole, _ := form("file", "content")
	bomb, _ := form("file", strings.Repeat(" ", 20<<20))
	return []hostileBody{
		{"10 MB", bomb, kind, 413, "larger than "},
		{"10 MB without Content-Length", bomb, append([]string{"Content-Length", "-1"}, kind...), 413, "larger than "},
		{"a bomb in gzip", gzipped(t, bomb), append([]string{"Content-Encoding", "gzip"}, kind...), 413, "larger than "},
		{"cut off", whole[:len(whole)-10], kind, 400, "the body broke off"},
		{"no form", "{}", nil, 400, "multipart/form-data"},
		{"a form without an end",
			"--B\r\nContent-Disposition: form-data; name=\"file\"\r\n" + strings.Repeat("X-Y: z\r\n", 20_000), kind, 400, ""},
		{"another part", strings.Replace(whole, `"file"`, `"../../etc/passwd"`, 1), kind, 400, "no part named file"},
		{"a boundary of nothing", whole, []string{"Content-Type", "multipart/form-data"}, 400, ""},
	}
}

// hostileFiles returns malicious bodies for routes that take a file.
func hostileFiles(t *testing.T) []hostileBody {
	return []hostileBody{
		{"no file", "PK\x03\x04 something else", nil, 400, "cannot be unpacked"},
		{"a bomb", tarOf(t, "manifest.json", strings.Repeat(" ", 40<<20)), nil, 413, "more than"},
		{"nothing", "", nil, 400, "it is incomplete"},
		{"a name that climbs", tarOf(t, "../../etc/passwd", "x"), nil, 400, "not a path inside the directory"},
	}
}

// takes returns the kind of body that a route takes, "" for none.
func takes(r spec.Route) string {
	switch {
	case r.Body.Media == spec.MediaForm:
		return "form"
	case r.Body.Stream:
		return "file"
	case r.Body.Type == nil: // any bytes are a valid log of an installer
		return ""
	case r.Body.Type.Kind() == reflect.Slice:
		return "list"
	}

	return "object"
}

// hostileSite is a site with one object of every type, and an administrator with all permissions.
type hostileSite struct {
	*twoOrganizations
	admin testCaller
}

func newHostileSite(t testing.TB) *hostileSite {
	w := newTwoOrganizations(t)
	w.remembered()
	return &hostileSite{
		w,
		testCaller{role: "the administrator", headers: []string{"Authorization", basicAuth("admin", adminPassword)}},
	}
}

// path returns a route's path with names of existing objects.
func (w *hostileSite) path(r spec.Route, change func(key, value string) string) string {
	w.t.Helper()
	values := map[string]string{}
	for _, key := range placeholders(r.Pattern) {
		v, ok := w.acme.value(r, key)
		if !ok {
			w.t.Fatalf("%s has {%s}: add a name for it in newTwoOrganizations", r.Pattern, key)
		}

		values[key] = change(key, v)
	}

	return spec.Path(r.Pattern, values)
}

// send sends a request. A length of -1 omits Content-Length.
func (w *hostileSite) send(method, path, body string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "/api"+path, strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	headers = append(headers, w.admin.headers...)
	for i := 0; i < len(headers); i += 2 {
		if headers[i] == "Content-Length" {
			r.ContentLength = -1
			r.Body = io.NopCloser(strings.NewReader(body))
			continue
		}

		r.Header.Set(headers[i], headers[i+1])
	}

	a := httptest.NewRecorder()
	w.handler.ServeHTTP(a, r)
	return a
}

// problem returns the text of an error, "" if the response is none.
func problem(a *httptest.ResponseRecorder) string {
	var p spec.Problem
	if json.Unmarshal(a.Body.Bytes(), &p) != nil {
		return ""
	}

	return strings.Join(p.Error, ", ")
}

// unchanged returns a function that fails the test if anything was written since.
func (w *hostileSite) unchanged(what string) func() {
	index := w.db.Local().Index()
	rows := w.rowsLeft()
	return func() {
		w.t.Helper()
		if now := w.db.Local().Index(); now != index {
			w.t.Errorf("%s moved the state from %d to %d; rows before %v, after %v", what, index, now, rows, w.rowsLeft())
		}
	}
}

// TestHostileInputOnEveryRoute sends malicious requests to every route.
func TestHostileInputOnEveryRoute(t *testing.T) {
	longSequence(t)
	newHostileSite(t).tryHostileInput(t)
}

func (w *hostileSite) tryHostileInput(t *testing.T) {
	t.Run("bodies", w.bodies)
	t.Run("names", w.names)
	t.Run("queries", w.queries)
	t.Run("texts", w.texts)
}

// forRoute adapts a body that is too large to the routes with higher limits.
func (c hostileBody) forRoute(name string) hostileBody {
	// An archive may be larger than a file, so these routes read the large bodies, and find them invalid.
	archiveErrors := map[string]string{"trees.content.set": "not a complete tar", "advisories.update": "not a zip file"}
	switch {
	case c.status != 413:
	case archiveErrors[name] != "":
		c.status = 400
		c.want = archiveErrors[name]
	case name == "sites.apply", name == "sites.compare":
		// Compressed streams can be concatenated, so this exceeds the limit of a site in every encoding.
		c.body = strings.Repeat(c.body, filetree.MaxArchive/(10<<20)+1)
	}

	return c
}

// TestOversizedSiteIsRefusedInEveryEncoding lowers the limit, so that it need not omit any body to save time.
func TestOversizedSiteIsRefusedInEveryEncoding(t *testing.T) {
	t.Parallel()
	s := newSite(t, func(c *api.Config) { c.MaxContent = 512 << 10 }).seed()
	w := &hostileSite{
		&twoOrganizations{site: s, handler: s.server.Config.Handler},
		testCaller{headers: []string{"Authorization", basicAuth("admin", adminPassword)}},
	}

	bodies := slices.DeleteFunc(hostileBodies(t, "{", "[]"), func(c hostileBody) bool { return c.status != 413 })
	bodies = append(bodies, hostileBody{"many values", strings.Repeat(",", 3<<20), nil, 413, "the site has more than"})
	for _, path := range []string{"/organizations/acme/_apply", "/organizations/acme/_compare"} {
		for _, c := range bodies {
			if a := w.send("POST", path, c.body, c.headers...); a.Code != c.status || !strings.Contains(problem(a), c.want) {
				t.Errorf("%s, %s: %d %.300s, want %d with %q", path, c.name, a.Code, a.Body, c.status, c.want)
			}
		}
	}
}

// bodies sends malicious bodies to every route that takes a body. The errors say what is wrong, and nothing changes.
func (w *hostileSite) bodies(t *testing.T) {
	kinds := map[string][]hostileBody{
		"object": hostileBodies(t, "{", "[]"),
		"list":   hostileBodies(t, "[", "{}"),
		"form":   hostileUploads(t),
		"file":   hostileFiles(t),
	}

	sent := map[string]int{}
	for i, r := range spec.Routes() {
		if !r.Built() || takes(r) == "" || r.Name == "account.identities.link" { // only for browser sessions
			continue
		}

		path := w.path(r, func(_, v string) string { return v })
		check := w.unchanged(r.Name)
		for j, c := range kinds[takes(r)] {
			// large bodies take long, so each route gets only half of them
			if (!w.exhaustive && (i+j)%8 != 0) || (c.status == 413 && (i+j)%2 != 0) {
				continue
			}

			c = c.forRoute(r.Name)
			a := w.send(r.Method, path, c.body, c.headers...)
			sent[takes(r)]++
			if a.Code == http.StatusNotImplemented && strings.HasPrefix(r.Name, "cluster.") {
				continue // needs a cluster
			}

			if text := problem(a); a.Code != c.status || len(text) < 10 || !strings.Contains(text, c.want) {
				t.Errorf("%s %s, %s: %d %.300s, want %d with %q", r.Method, path, c.name, a.Code, a.Body, c.status, c.want)
			}
		}

		check()
	}

	for kind := range kinds {
		if sent[kind] == 0 && w.exhaustive {
			t.Errorf("no route takes a %s: then there is something wrong here", kind)
		}
	}

	t.Logf("bodies sent: %v", sent)
}

// names sends invalid names in the path of every route.
func (w *hostileSite) names(t *testing.T) {
	statuses := map[int]int{}
	for i, r := range spec.Routes() {
		keys := placeholders(r.Pattern)
		if !r.Built() || len(keys) == 0 {
			continue
		}

		check := w.unchanged(r.Name)
		for j, name := range []string{
			"a\x00b", "\xc0\xaf", "../../etc/passwd", "..", ".", "%", "%2e%2e", strings.Repeat("/", 5000),
			strings.Repeat("/", 10_000), strings.Repeat("n", 300), "a\nb", " ",
		} {
			for k, place := range keys {
				if (i+j+k)%3 != 0 || (!w.exhaustive && (i+j+k)%9 != 0) { // each route gets a third of the names
					continue
				}

				if _, common := commonNames()[place]; common && place != "flavor" {
					continue // these are part of other routes
				}

				path := w.path(r, func(key, v string) string {
					if key == place {
						return name
					}

					return v
				})

				body := anyBody
				headers := []string(nil)
				if takes(r) == "form" {
					body = anyUpload
					headers = []string{"Content-Type", "multipart/form-data; boundary=B"}
				}

				a := w.send(r.Method, path, body, headers...)
				statuses[a.Code]++
				if text := problem(a); a.Code < 400 || (a.Code >= 500 && a.Code != http.StatusNotImplemented) || len(text) < 10 {
					t.Errorf("%s %.200s with %.20q for {%s}: %d %.300s", r.Method, path, name, place, a.Code, a.Body)
				}
			}
		}

		check()
	}

	t.Logf("answers by status: %v", statuses)
}

// queries sends invalid parameters to every route. Writes use a name that does not exist, so that they change nothing.
func (w *hostileSite) queries(t *testing.T) {
	many := strings.Repeat("a=1&", 9_000)
	queries := []string{
		many, "limit=18446744073709551617", "limit=-1", "limit=1&limit=2", "limit=1e3", "cursor=%00",
		"cursor=" + strings.Repeat("A", 4000), "index=18446744073709551616",
		"index=1-2-3", "wait=-1s", "wait=%ff", "consistency=%00", "consistency=stale&consistency=default",
		"a=%zz", ";", "=", "&&&&", "%00=%00", "no_secret=maybe", "dry_run=maybe",
	}

	tried := 0
	for i, r := range spec.Routes() {
		if !r.Built() {
			continue
		}

		path := w.path(r, func(_, v string) string { return v })
		if r.Method != spec.GET {
			path = w.path(r, func(_, v string) string { return absent(v) })
		}

		if (r.Method != spec.GET && len(placeholders(r.Pattern)) == 0) || r.Name == "events.list" ||
			r.Name == "organizations.events.list" || r.Name == "cluster.snapshot.save" {
			continue // these are streams, or have no name in the path
		}

		check := w.unchanged(r.Name)
		for j, q := range queries {
			if (!w.exhaustive || j == 0) && (i+j)%8 != 0 {
				continue
			}

			tried++
			a := w.send(r.Method, path+"?"+q, "")
			if (a.Code >= 500 && a.Code != http.StatusNotImplemented) || (a.Code >= 400 && len(problem(a)) < 10) {
				t.Errorf("%s %s?%.60s: %d %.300s", r.Method, path, q, a.Code, a.Body)
			}

			if _, err := url.ParseQuery(q); err != nil && a.Code < 400 {
				t.Errorf("%s %s?%.60s: %d, and the query is none", r.Method, path, q, a.Code)
			}
		}

		if r.Method != spec.GET { // reading a secret writes an audit record
			check()
		}
	}

	if w.exhaustive && tried < 2000 {
		t.Errorf("only %d requests were tried", tried)
	}
}

// naming returns the fields of bodies that contain a name.
func naming(value string) string {
	b, err := json.Marshal(value)
	if err != nil {
		panic(err) // cannot happen for a string
	}

	fields := []string{}
	for _, key := range []string{
		"name", "username", "key", "application", "platform", "distribution", "environment", "channel",
		"to", "address", "method", "code", "password", "provider",
	} {
		fields = append(fields, fmt.Sprintf("%q: %s", key, b))
	}

	return strings.Join(fields, ", ")
}

// texts sends invalid names to every route that takes an object: control characters, paths with "..", and numbers.
func (w *hostileSite) texts(t *testing.T) {
	for i, r := range spec.Routes() {
		if !r.Built() || takes(r) != "object" || strings.HasPrefix(r.Name, "cluster.") {
			continue
		}

		switch r.Name {
		case "account.sessions.create", "host.preview", "quotas.update", "users.password",
			"users.update", "account.register", "account.identities.link", "enrolltokens.create",
			"purchased.update", "suspensions.set", "applications.convert":
			continue // they have none of these fields, or check the account first
		}

		path := w.path(r, func(_, v string) string { return v })
		check := w.unchanged(r.Name)
		for j, c := range []struct{ body, want string }{
			{"{" + naming("a\x00b") + "}", ""},
			{"{" + naming("../../etc/passwd") + "}", ""},
			{"{" + strings.ReplaceAll(naming("N"), `"N"`, "18446744073709551617") + "}", ""},
			{"{" + strings.ReplaceAll(naming("N"), `"N"`, `{"x": 1}`) + "}", ""},
		} {
			if !w.exhaustive && (i+j)%8 != 0 {
				continue
			}

			a := w.send(r.Method, path, c.body)
			if text := problem(a); a.Code < 400 || a.Code >= 500 || len(text) < 10 || !strings.Contains(text, c.want) {
				t.Errorf("%s %s with %.40s: %d %.300s", r.Method, path, c.body, a.Code, a.Body)
			}
		}

		check()
	}
}

// tarOf returns a compressed archive with one file.
func tarOf(t *testing.T, name, content string) string {
	t.Helper()
	var b strings.Builder
	w := tar.NewWriter(&b)
	err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o644, Size: int64(len(content))})
	if err == nil {
		_, err = w.Write([]byte(content))
	}

	if err == nil {
		err = w.Close()
	}

	if err != nil {
		t.Fatal(err)
	}

	return zstandard(t, b.String())
}
