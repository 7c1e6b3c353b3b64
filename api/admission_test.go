package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/api/views"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

// trap is a store that commits nothing, and counts the expensive computations on its readers for which the API has set
// no admission.
type trap struct {
	store      api.Store
	unadmitted atomic.Int32
}

func (p *trap) admit(string) (context.Context, error) {
	p.unadmitted.Add(1)
	return context.Background(), nil
}

func (p *trap) Local() *state.View { return p.store.Local().WithAdmission(p.admit) }

func (p *trap) View(context.Context) (*state.View, error) { return p.Local(), nil }

func (p *trap) Update(ctx context.Context, fn func(*state.Tx) error) error {
	return p.store.Update(ctx, func(tx *state.Tx) error {
		tx.SetAdmission(p.admit)
		if err := fn(tx); err != nil {
			return err
		}

		return model.Errorf(model.Conflict, "rolled back")
	})
}

func (p *trap) UpdateIndex(ctx context.Context, fn func(*state.Tx) error) (uint64, error) {
	return 0, p.Update(ctx, fn)
}

// trappedNode is another node of a site, with other limits and a trap as its store.
type trappedNode struct {
	t       *testing.T
	trap    *trap
	handler http.Handler
}

func newTrappedNode(t *testing.T, s *site, change func(*limits.Limits)) trappedNode {
	t.Helper()
	n := trappedNode{t: t, trap: &trap{store: s.db}}
	cfg := api.Config{
		Store:       n.trap,
		Hasher:      cheapHasher(),
		Log:         newLog(),
		EnrollToken: enrollToken,
		AgentBinary: agentBinary,
		Limits:      limits.Default(),
	}

	withMachines(&cfg)
	withConsoles(&cfg)
	withAgents(&fakeAgents{})(&cfg)
	cfg.Limits.RequestsWaiting = 0
	cfg.Limits.ErrorsPerSecond = 1e6
	change(&cfg.Limits)
	if cfg.Limits.Renderings == 0 {
		cfg.Views = views.Runner{Command: []string{"/no/program"}} // starting it is an internal error
	}

	a, err := api.New(cfg)
	if err != nil {
		t.Fatal(err)
	}

	n.handler = a.Handler()
	return n
}

// watchedBody notes whether it was read.
type watchedBody struct {
	io.Reader
	read bool
}

func (b *watchedBody) Read(p []byte) (int, error) {
	b.read = true
	return b.Reader.Read(p)
}

// send sends a request, and reports whether its body was read. It fails the test if the node computes without an
// admission.
func (n trappedNode) send(method, path, body string, length int, headers ...string) (a answer, read bool) {
	n.t.Helper()
	watched := &watchedBody{Reader: strings.NewReader(body)}
	r := httptest.NewRequest(method, "/api"+path, watched)
	w := httptest.NewRecorder()
	r.ContentLength = int64(length)
	r.Header.Set("Content-Type", "multipart/form-data; boundary=B") // only uploads look at it
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}

	n.handler.ServeHTTP(w, r)
	if n.trap.unadmitted.Swap(0) > 0 || w.Code == http.StatusInternalServerError {
		n.t.Errorf("%s %s works without an admission: %d %.200s", method, path, w.Code, w.Body)
	}

	return answer{w.Code, w.Header(), w.Body.String()}, watched.read
}

// fileLink returns the path of a new one-time link to the file of the seeded host.
func (s *site) fileLink() string {
	s.t.Helper()
	var link spec.FileLink
	if a := s.raw("GET", webHost+"/applications/web/files/site.conf/link?short=true",
		""); json.Unmarshal([]byte(a.body), &link) != nil || a.status != 200 {
		s.t.Fatalf("no link: %d %s", a.status, a.body)
	}

	return strings.TrimPrefix(link.URL, s.url)
}

// TestNoRouteWorksBeforeItIsAuthorizedAndAdmitted calls every route without permissions, with a used idempotency key,
// and without slots.
func TestNoRouteWorksBeforeItIsAuthorizedAndAdmitted(t *testing.T) {
	t.Parallel()
	w := &hostileSite{twoOrganizations: newTwoOrganizations(t)}
	w.acme["links.show:token"] = strings.TrimPrefix(w.fileLink(), "/links/")
	admin := []string{"Authorization", basicAuth("admin", adminPassword)}
	outsider := []string{"Authorization", basicAuth("nogroup", callerPassword)}
	usedKey := append([]string{spec.HeaderIdempotencyKey, "a-key-that-was-used-before"}, outsider...)
	if a := w.raw("POST", "/account/_signin_code", "", usedKey...); a.status >= 300 {
		t.Fatalf("the write with the key: %d %s", a.status, a.body)
	}

	open := newTrappedNode(t, w.site, func(*limits.Limits) {})
	busy := newTrappedNode(t, w.site, func(l *limits.Limits) { l.Renderings = 0 })
	full := newTrappedNode(t, w.site, func(l *limits.Limits) { l.Transfers = 0 })
	for _, r := range spec.Routes() {
		path := w.path(r, func(_, v string) string { return v })
		body := anyBody
		switch {
		case r.Body.Media == spec.MediaForm:
			body = anyUpload
		case r.Name == "inventory.designs.load":
			body = `{"designs": [{"name": "d", "views": {"v": {"map": "function(doc) {}"}}}]}`
		}

		busy.send(r.Method, path, body, len(body), admin...)
		if _, read := full.send(r.Method, path, body, -1, admin...); read {
			t.Errorf("%s reads a body of unknown length without a slot", r.Name)
		}

		if r.Public {
			continue
		}

		if _, read := open.send(r.Method, path, body, len(body)); read {
			t.Errorf("%s reads the body of a request without credentials", r.Name)
		}

		if _, read := open.send(r.Method, path, body, len(body), outsider...); read && strings.Contains(r.Pattern, "{org}") {
			t.Errorf("%s reads the body of an account of no organization", r.Name)
		}

		if a, read := open.send(r.Method, path+"?force=false", body, len(body), usedKey...); read {
			t.Errorf("%s reads the body of a request with the key of another: %d %s", r.Name, a.status, a.body)
		}
	}
}

func TestInstallersAndPlatformsNeedASlot(t *testing.T) {
	t.Parallel()
	s := newInstallation(t, "", "rootpw ${pw}")
	s.machine("up", model.MachineRunning)
	admin := []string{"Authorization", basicAuth("admin", adminPassword)}
	up := inAcme + "/environments/Dev/hosts/up"
	a, _ := newTrappedNode(t, s.site, func(l *limits.Limits) { l.Renderings = 0 }).send("GET", s.link+"/files/ks", "", 0)
	busy(t, "the file of an installer", a)
	n := newTrappedNode(t, s.site, func(l *limits.Limits) { l.PlatformCalls = 0 })
	for _, c := range []struct{ method, path, body string }{
		{"GET", inAcme + "/platforms/vms/machines", ""},
		{"GET", inAcme + "/platforms/vms/images", ""},
		{"DELETE", inAcme + "/platforms/vms/machines/lost", ""},
		{"POST", inAcme + "/platforms/?test=true", `{"name": "new", "driver": {"className": "sim"}}`},
		{"GET", up + "/machine/screen", ""},
		{"GET", up + "/machine/vnc/ws", ""},
	} {
		a, _ := n.send(c.method, c.path, c.body, len(c.body), admin...)
		busy(t, c.path, a)
	}
}

func TestReplayPreparesNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines).seed()
	const path, body = inAcme + "/platforms/?test=true", `{"name": "new", "driver": {"className": "sim"}}`
	key := []string{spec.HeaderIdempotencyKey, "a-key-for-the-platform"}
	first := s.raw("POST", path, body, key...)
	var asked atomic.Int32
	a, err := api.New(api.Config{
		Store:     s.db,
		Hasher:    cheapHasher(),
		Log:       newLog(),
		Platforms: countedTests{asked: &asked},
	})
	if err != nil {
		t.Fatal(err)
	}

	n := trappedNode{t, &trap{}, a.Handler()}
	again, _ := n.send("POST", path, body, len(body), append(key, "Authorization", basicAuth("admin", adminPassword))...)
	if first.status != 201 || again.body != first.body || asked.Load() > 0 {
		t.Errorf("%d, then %d %s; the platform was asked %d times", first.status, again.status, again.body, asked.Load())
	}
}

// countedTests counts the tests of platforms.
type countedTests struct {
	fakeMachines
	asked *atomic.Int32
}

func (c countedTests) Test(context.Context, state.Reader, string, model.Platform, bool, machines.Manages) error {
	c.asked.Add(1)
	return nil
}

func TestUnpackedBodiesAndResponsesCountAgainstTheBytesOfTheirOrganization(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()

	// An organization gets half, and a decoder counts 8 MiB.
	small := s.limited(func(l *limits.Limits) { l.RequestBytes = 17 << 20 })
	padded := func(n, size int) string { return fmt.Sprintf(`{"name": "a%d"%s}`, n, strings.Repeat(" ", size)) }
	busy(t, "3 MiB in gzip",
		small.raw("POST", inAcme+"/applications/", gzipped(t, padded(0, 3<<20)), "Content-Encoding", "gzip"))
	for n := range 3 {
		if a := small.raw("POST", inAcme+"/applications/", gzipped(t, padded(n, 100<<10)),
			"Content-Encoding", "gzip"); a.status != 201 {
			t.Errorf("the bytes of earlier requests were not returned: %d %s", a.status, a.body)
		}
	}

	const content = inAcme + "/applications/web/files/site.conf/content"
	upload, kind := form("file", strings.Repeat("x", 100<<10))
	s.raw("POST", content, upload, "Content-Type", kind)
	busy(t, "a download", s.limited(func(l *limits.Limits) { l.RequestBytes = 0 }).raw("GET", content, ""))
}

func TestOneTimeAddressIsUsedUpByAnErrorOfItsTemplate(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	upload := client.Op{
		Name:   "files.content.set",
		Level:  "application",
		Params: map[string]string{"org": "acme", "app": "web", "file": "site.conf"},
	}

	s.call(s.admin,
		client.Op{Name: "host.applications.create", Params: host(), Body: map[string]any{"application": "web"}}, nil)
	if err := s.admin.Upload(t.Context(), upload, "site.conf", []byte("${missing}")); err != nil {
		t.Fatal(err)
	}

	link := s.fileLink()
	busy(t, "without a slot", s.limited(func(l *limits.Limits) {
		l.Renderings = 0
		l.RequestsWaiting = 0
	}).raw("GET", link, "", "Authorization", ""))

	for _, want := range []int{400, 404} {
		if a := s.raw("GET", link, "", "Authorization", ""); a.status != want {
			t.Errorf("want %d: %d %s", want, a.status, a.body)
		}
	}
}

func TestDeleteWithIfNoneMatchKeepsWhatExists(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	const app = inAcme + "/applications/web"
	tag := s.raw("GET", app, "").header.Get("ETag")
	for _, c := range []struct {
		none   string
		status int
	}{{"*", 412}, {tag, 412}, {`"1-other"`, 204}, {"*", 404}} {
		if a := s.raw("DELETE", app, "", "If-None-Match", c.none); a.status != c.status {
			t.Errorf("If-None-Match: %s: %d %s, want %d", c.none, a.status, a.body, c.status)
		}
	}
}
