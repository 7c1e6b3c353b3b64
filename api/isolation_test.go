package api_test

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// anyBody is a body that every route accepts for parsing.
const anyBody = `{"name": "x", "key": "k", "application": "web", "users": [], "newOrUpdatedSettings": []}`

// anyUpload is the same for routes that take a form.
const anyUpload = "--B\r\nContent-Disposition: form-data; name=\"file\"; filename=\"x\"\r\n\r\ncontent\r\n--B--\r\n"

// placeholder matches a path parameter in a pattern of the route table.
var placeholder = regexp.MustCompile(`\{(\w+)(?:\.\.\.)?\}`)

// placeholders returns the path parameters of a pattern in order.
func placeholders(pattern string) []string {
	var out []string
	for _, m := range placeholder.FindAllStringSubmatch(pattern, -1) {
		out = append(out, m[1])
	}

	return out
}

// absent returns an unused name of the same length.
func absent(name string) string {
	return strings.Map(func(r rune) rune {
		switch {
		case r >= 'a' && r <= 'z':
			return 'a' + (r-'a'+13)%26
		case r >= 'A' && r <= 'Z':
			return 'A' + (r-'A'+13)%26
		case r >= '0' && r <= '9':
			return '9' - (r - '0')
		}

		return r
	}, name)
}

// pair is two requests that must have the same response: for a hidden object, and for one that does not exist.
type pair struct {
	there, absent string // paths
	name          string // name of the hidden object
}

// dry returns the pair as dry runs.
func (p pair) dry() pair {
	p.there += "?dry_run=true"
	p.absent += "?dry_run=true"
	return p
}

// value returns the value of a path parameter on a route.
func (n names) value(r spec.Route, key string) (string, bool) {
	if v, ok := n[r.Name+":"+key]; ok {
		return v, true
	}

	if v, ok := commonNames()[key]; ok {
		return v, true
	}

	v, ok := n[key]
	return v, ok
}

// pairs returns the requests of a caller to a route. They have the other organization's name, or names of its objects
// within the caller's own organization.
func (w *twoOrganizations) pairs(r spec.Route, p testCaller) ([]pair, error) {
	keys := placeholders(r.Pattern)
	at := func(k int, foreign bool) (string, error) {
		values := map[string]string{}
		for i, key := range keys {
			from := w.acme
			if i < k && p.org == "rival" && keys[0] == "org" {
				from = w.ours
			}

			v, ok := from.value(r, key)
			if !ok {
				return "", fmt.Errorf("%s %s has {%s}: add a name for it in newTwoOrganizations, and make what it names there",
					r.Method, r.Pattern, key)
			}

			if i == k && !foreign {
				v = absent(v)
			}

			values[key] = v
		}

		return spec.Path(r.Pattern, values), nil
	}

	var out []pair
	for k, key := range keys {
		if !w.varied(p, keys, k) {
			continue
		}

		there, err := at(k, true)
		if err != nil {
			return nil, err
		}

		gone, err := at(k, false)
		if err != nil {
			return nil, err
		}

		name, _ := w.acme.value(r, key)
		out = append(out, pair{there, gone, name})
	}

	return out, nil
}

// varied reports whether path parameter k names something that the caller may not see.
func (w *twoOrganizations) varied(p testCaller, keys []string, k int) bool {
	if _, common := commonNames()[keys[k]]; common {
		return false
	}

	switch {
	case keys[0] != "org":
		return true
	case p.org == "acme": // outside of its permissions
		if i := slices.Index(keys, p.blind); i >= 0 {
			return k == i
		}

		return k > 0 && (p.blind != "host" || keys[k] != "env")
	case p.org == "rival":
		return true
	}

	return k == 0
}

// knows returns why a caller may see the response of a route, "" if it may not.
func knows(p testCaller, r spec.Route) string {
	switch {
	case p.site && !strings.Contains(r.Pattern, "{org}") && !strings.HasPrefix(r.Pattern, "/account"):
		return "users, the cluster and the names of organizations are the site's"
	case p.org == "acme" && (r.Name == "applications.show" || (r.Name == "environments.show" && p.blind == "host")):
		return "passers-by see applications, and the way to their host"
	case p.org == "acme" && (r.Name == "inventory.designs.views.show" || r.Name == "inventory.runs.create"):
		return "passers-by use views and run commands on their own hosts: TestInventoryShowsOnlyWhatCallerMaySee"
	case r.Name == "flavors.show", r.Name == "flavors.list":
		return "flavors are everybody's"
	case r.Name == "store.show", r.Name == "store.list":
		return "the library is everybody's"
	}

	return ""
}

var requestID = regexp.MustCompile(`"requestId":"[^"]+"`)

// seen returns what a caller sees of a response, without the parts that depend on the request.
func seen(a *httptest.ResponseRecorder, name string) string {
	h := a.Header().Clone()
	h.Del(spec.HeaderRequestID)
	h.Del("Date")
	var b strings.Builder
	fmt.Fprintf(&b, "%d\n", a.Code)
	for _, key := range slices.Sorted(maps.Keys(h)) {
		fmt.Fprintf(&b, "%s: %q\n", key, h[key])
	}

	body := requestID.ReplaceAllString(a.Body.String(), "")
	asked := regexp.MustCompile(`\b(` + regexp.QuoteMeta(name) + "|" + regexp.QuoteMeta(absent(name)) + `)\b`)
	b.WriteString(asked.ReplaceAllString(body, "NAME"))
	return b.String()
}

// hidden reports whether a status is allowed for an object that the caller may not see.
func hidden(p testCaller, r spec.Route, status int) bool {
	switch status {
	case http.StatusNotFound:
		return true
	case http.StatusForbidden:
		// If the caller has some right at an outer level, or if there is no organization in the path.
		return p.org != "" || !strings.Contains(r.Pattern, "{org}")
	case http.StatusUnauthorized:
		return p.role == "anonymous"
	case http.StatusNotImplemented:
		return !r.Built() || strings.HasPrefix(r.Name, "cluster.")
	}

	return false
}

// TestOrganizationsAreIsolated calls every route as every caller, for objects that the caller may not see and for
// objects that do not exist. The responses must have the same status, headers and body, except for the name.
func TestOrganizationsAreIsolated(t *testing.T) {
	longSequence(t)
	newTwoOrganizations(t).tryIsolation(t)
}

func TestOrganizationsAreIsolatedFromSelfRegisteredUsers(t *testing.T) {
	longSequence(t)
	newTwoOrganizationsWithStranger(t).tryIsolation(t)
}

func (w *twoOrganizations) tryIsolation(t *testing.T) {
	t.Run("what is asked for exists", w.exists)
	t.Run("every route as every caller", w.everyRoute)
	t.Run("references", w.references)
}

func (w *twoOrganizations) everyRoute(t *testing.T) {
	before := w.db.Local().Index()
	asked := 0
	tried := 0
	known := 0
	for i, r := range spec.Routes() {
		for j, p := range w.callers {
			if knows(p, r) != "" {
				known++
				continue
			}

			if !w.exhaustive && (i+j)%8 != 0 {
				tried++
				continue
			}

			pairs, err := w.pairs(r, p)
			if err != nil {
				t.Error(err)
				break
			}

			tried++
			if len(pairs) == 0 && strings.HasPrefix(r.Pattern, "/account") && r.Method != spec.GET {
				continue // the caller's own account
			}

			if len(pairs) == 0 {
				asked++
				w.alone(r, p)
			}

			for _, ask := range pairs {
				asked += 2
				w.compare(r, p, ask)
			}

			if r.Method != spec.GET && len(pairs) > 0 && (i+j)%4 == 0 {
				asked += 2
				w.compare(r, p, pairs[len(pairs)-1].dry())
			}

			if now := w.db.Local().Index(); now != before {
				t.Errorf("%s %s as %s moved the state from %d to %d", r.Method, r.Pattern, p.role, before, now)
				before = now
			}
		}
	}

	if all := len(spec.Routes()) * len(w.callers); tried+known != all {
		t.Errorf("%d routes times %d callers are %d, but %d were tried and %d are allowed",
			len(spec.Routes()), len(w.callers), all, tried, known)
	}

	t.Logf("%d routes times %d callers: %d tried with %d requests, %d where the caller may know",
		len(spec.Routes()), len(w.callers), tried, asked, known)
}

// askRoute sends a request with a body that the route accepts.
func (w *twoOrganizations) askRoute(p testCaller, r spec.Route, path string) *httptest.ResponseRecorder {
	if r.Body.Media == spec.MediaForm {
		p.headers = append(slices.Clone(p.headers), "Content-Type", "multipart/form-data; boundary=B")
		return w.ask(p, r.Method, path, anyUpload)
	}

	return w.ask(p, r.Method, path, anyBody)
}

// compare sends both requests of a pair.
func (w *twoOrganizations) compare(r spec.Route, p testCaller, ask pair) {
	w.t.Helper()
	there := w.askRoute(p, r, ask.there)
	gone := w.askRoute(p, r, ask.absent)
	a := seen(there, ask.name)
	b := seen(gone, ask.name)
	if !hidden(p, r, there.Code) || a != b {
		w.t.Errorf("%s %s as %s:\n%s\nfor what is absent, %s:\n%s", r.Method, ask.there, p.role, a, ask.absent, b)
	}
}

// alone calls a route without names in its path. The response must not show anything of another organization.
func (w *twoOrganizations) alone(r spec.Route, p testCaller) {
	w.t.Helper()
	values := map[string]string{}
	for _, key := range placeholders(r.Pattern) {
		values[key], _ = w.acme.value(r, key)
	}

	path := spec.Path(r.Pattern, values)
	if p.org == "acme" && strings.Contains(r.Pattern, "{org}") {
		if r.Name == "rollouts.start" { // its hosts are in the body
			a := w.ask(p, r.Method, path, `{"q": "name:web1", "action": "reapply"}`)
			if !hidden(p, r, a.Code) && !strings.Contains(a.Body.String(), "no host matches") {
				w.t.Errorf("an action on a hidden host as %s: %d %s", p.role, a.Code, a.Body)
			}

			return
		}

		if r.Name == "shares.add" || r.Name == "shares.remove" { // their objects are in the body
			a := w.ask(p, r.Method, path, `{"setting": "environments/Dev/hosts/web1/settings/port", "with": "Dev"}`)
			if a.Code != http.StatusNotFound {
				w.t.Errorf("sharing a setting of a hidden host as %s: %d %s", p.role, a.Code, a.Body)
			}

			return
		}

		if a := w.askRoute(p, r, path); r.Method != spec.GET && !hidden(p, r, a.Code) {
			w.t.Errorf("%s %s as %s: %d %s", r.Method, path, p.role, a.Code, a.Body)
		}

		return
	}

	a := w.askRoute(p, r, path)
	for _, name := range []string{"acme", "Dev", "web1", "cloud", "rene"} {
		if strings.Contains(a.Body.String(), name) && p.org != "acme" {
			w.t.Errorf("%s %s as %s reveals %s: %d %s", r.Method, path, p.role, name, a.Code, a.Body)
		}
	}
}

// exists checks that the object for every route exists, since the comparison would be useless otherwise.
func (w *twoOrganizations) exists(t *testing.T) {
	admin := testCaller{role: "admin", headers: []string{"Authorization", basicAuth("admin", adminPassword)}}
	for _, r := range spec.Routes() {
		if r.Method != spec.GET || !strings.Contains(r.Pattern, "{org}") || !r.Built() || r.Name == "thumb.show" {
			continue
		}

		path := w.pathOf(r)
		if a := w.ask(admin, r.Method, path, ""); r.Name == "platforms.dhcp.show" && a.Code == http.StatusConflict {
			continue // it has found the platform, but this server has no drivers
		} else if a.Code != http.StatusOK && a.Code != http.StatusUpgradeRequired {
			t.Errorf("%s %s (%s): %d %s: make it in newTwoOrganizations",
				r.Method, path, r.Name, a.Code, a.Body)
		}
	}
}

// pathOf returns the path of a route for the objects of acme, with the query that the route requires.
func (w *twoOrganizations) pathOf(r spec.Route) string {
	values := map[string]string{}
	for _, key := range placeholders(r.Pattern) {
		values[key], _ = w.acme.value(r, key)
	}

	path := spec.Path(r.Pattern, values)
	if r.Name == "host.instance.files.show" {
		path += "?path=/etc/motd"
	} else if r.HasQuery("account") {
		path += "?account=root"
	}

	return path
}

// references checks that a body cannot refer to objects of another organization.
func (w *twoOrganizations) references(t *testing.T) {
	eve := testCaller{
		role:    "admin of rival",
		headers: []string{"Authorization", basicAuth("r-organization-admin", callerPassword)},
		org:     "rival",
	}

	before := w.db.Local().Index()
	lab := "/organizations/rival/environments/Lab"
	for _, c := range []struct{ method, path, body, name string }{
		{"POST", lab + "/hosts/", `{"name": "n", "platform": "%s"}`, "cloud"},
		{"POST", lab + "/hosts/", `{"name": "n", "distribution": "%s"}`, "os"},
		{"POST", lab + "/hosts/", `{"name": "n", "applications": ["%s"]}`, "web"},
		{"PUT", lab + "/hosts/box1", `{"environment": "%s"}`, "Dev"},
		{"POST", lab + "/hosts/box1/applications/", `{"application": "%s"}`, "web"},
		{"POST", lab + "/hosts/box1/platform/", `{"platform": "%s"}`, "cloud"},
		{"POST", lab + "/hosts/box1/distribution/", `{"distribution": "%s"}`, "os"},
		{"POST", "/organizations/rival/hostgroups/",
			`{"name": "n", "hosts": [{"position": 0, "organization": "acme", "environment": "%s", "host": "web1"}]}`, "Dev"},
		{"POST", "/organizations/rival/orchestrations/",
			`{"name": "n", "applicationsOperations": [{"application": "%s", "handler": "reload", "position": 0}]}`, "web"},
		{"POST", "/organizations/rival/pipelines/",
			`{"name": "n", "stages": [{"name": "s", "steps": [{"name": "t", "orchestration": "%s"}]}]}`, "roll"},
		{"POST", "/organizations/rival/pipelines/",
			`{"name": "n", "stages": [{"name": "s", "steps": [{"name": "t", "webhook": "%s"}]}]}`, "hook"},
		{"POST", "/organizations/rival/orchestrations/",
			`{"name": "n", "orderedHostGroup": [{"position": 0, "hostGroup": {"name": "%s"}}]}`, "all"},
		{"PUT", "/organizations/rival", `{"name": "%s"}`, "acme"},
	} {
		there := w.ask(eve, c.method, c.path, fmt.Sprintf(c.body, c.name))
		gone := w.ask(eve, c.method, c.path, fmt.Sprintf(c.body, absent(c.name)))
		a := seen(there, c.name)
		b := seen(gone, c.name)
		if a != b {
			t.Errorf("%s %s with %s:\n%s\nfor what is absent:\n%s", c.method, c.path, c.body, a, b)
		} else if there.Code < 400 {
			t.Errorf("%s %s with %s: %d %s", c.method, c.path, c.body, there.Code, there.Body)
		}
	}

	if now := w.db.Local().Index(); now != before {
		t.Errorf("the index went from %d to %d", before, now)
	}

	// A link may have no target; one to another organization's setting has none.
	link := w.ask(eve, "POST", "/organizations/rival/settings/",
		`{"key": "linked", "link": "organizations/acme/settings/port", "value": null}`)
	if link.Code != http.StatusCreated || strings.Contains(link.Body.String(), "8080") {
		t.Errorf("a link: %d %s", link.Code, link.Body)
	}

	if a := w.ask(eve, "GET", lab+"/hosts/box1/applications/tool/origin-settings/linked",
		""); strings.Contains(a.Body.String(), "8080") {
		t.Errorf("where the link leads: %d %s", a.Code, a.Body)
	}
}

// Only cluster administrators may name organizations, since that reveals which names are taken.
func TestOnlySiteNamesOrganizations(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.call(s.admin, client.Op{Name: "organizations.create", Body: map[string]any{"name": "rival"}}, nil)
	eve := s.user("eve", "admin", "rival")
	for _, name := range []string{"acme", "free"} {
		err := eve.Call(t.Context(), client.Op{
			Name:   "organizations.update",
			Params: map[string]string{"org": "rival"},
			Body:   map[string]any{"name": name},
		}, nil)
		if model.CodeOf(err) != model.Forbidden {
			t.Errorf("rename to %s: %v", name, err)
		}
	}

	if err := eve.Call(t.Context(), client.Op{
		Name:   "organizations.update",
		Params: map[string]string{"org": "rival"},
		Body:   map[string]any{"name": "rival", "description": "d"},
	}, nil); err != nil {
		t.Errorf("an update without another name: %v", err)
	}
}
