package cli

import (
	"crypto/rand"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/library"
)

// largeSite returns the files of a site with the whole library, 20 roles, 10 applications and 50 hosts that have
// settings.
func largeSite(version int) []string {
	var files []string
	var roles, hosts strings.Builder
	for i := range 20 {
		fmt.Fprintf(&roles,
			"r%d: {hosts: 'name:h%02d', applications: [own%d], settings: {a%[1]d: %[4]d, b%[1]d: [x, y], c%[1]d: text}}\n",
			i, i, i%10, version)
	}

	for i := range 10 {
		app := "format: 2\nfiles:\n"
		for j := range 10 {
			app += fmt.Sprintf("  - {name: f%d, path: /etc/own%d/%[1]d, mode: '644', content: '%[1]d %[2]d %d %s'}\n",
				j, i, version, strings.Repeat("text ", 200))
		}

		files = append(files, fmt.Sprintf("applications/own%d.yaml", i), app)
	}

	for i := range 50 {
		fmt.Fprintf(&hosts, "Dev/new%d: {settings: {port: %d}}\n", i, version)
	}

	return append(files, "roles.yaml", roles.String(), "hosts.yaml", hosts.String(), "library.yaml",
		"["+strings.Join(library.Names(), ", ")+"]", "muster.yaml", strings.Split(shopFile, "hosts:")[0])
}

func TestLargeSiteAppliesAndIsPrunedAtOnce(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 20) // with its own hosts, the roles of the site reach them later
	for version := range 2 {
		e.writeSite(largeSite(version)...)
		e.ok("apply " + e.folder + " --detach")
		site.Settle()
		site.ExpectWaves(20)
	}

	e.unchanged()
	e.file("site/roles.yaml", "{}")
	for i := range 10 {
		e.remove(fmt.Sprintf("applications/own%d.yaml", i))
	}

	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	site.ExpectWaves(20)
	e.ok("apply " + e.folder)
	e.unchanged()
}

func TestStepThatFailsOnAHostBeyondThePlanRefusesTheSite(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	world := &coretest.World{T: t, DB: e.db}
	world.Org, world.Env = e.ids()
	for i := range 103 {
		world.Enroll(fmt.Sprint("agent", i), fmt.Sprintf("h%03d", i))
	}

	e.writeSite("muster.yaml", strings.Split(shopFile, "hosts:")[0],
		"roles.yaml", "all: {hosts: '*', applications: [web]}")
	e.edit("applications/web.yaml", "v1", "<#if _host.name == 'h102'>${missing}</#if>")
	e.refuses("", exitFailed, "would fail on Dev/h102")
	if len(state.Keys[model.RoleRow](e.db.Local(), model.ObjectsOf(world.Org))) > 0 {
		t.Error("the role was written")
	}
}

// traffic is what a command has exchanged with the server.
type traffic struct {
	requests, sent int
	received       string
}

// measure runs a command through a proxy.
func (sh *shell) measure(line string) (seen traffic) {
	sh.t.Helper()
	server, _ := url.Parse(strings.TrimSuffix(sh.env["MUSTER_SERVER"], "/api"))
	var mu sync.Mutex
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		mu.Lock()
		defer mu.Unlock()

		response := httptest.NewRecorder()
		r.Header.Del("Accept-Encoding")
		httputil.NewSingleHostReverseProxy(server).ServeHTTP(response, r)
		seen.requests++
		seen.sent += int(r.ContentLength)
		seen.received += response.Body.String()

		maps.Copy(w.Header(), response.Header())
		w.WriteHeader(response.Code)
		_, _ = response.Body.WriteTo(w)
	}))
	defer proxy.Close()

	sh.ok(line + " --server " + proxy.URL + "/api")
	mu.Lock()
	defer mu.Unlock()
	return seen
}

func TestPlanTakesFewRequestsAndReturnsNoSecret(t *testing.T) {
	t.Parallel()
	e, hosts := shop(t, 12)
	e.env["WORD"] = "planted"
	e.edit("muster.yaml", "hello", "!env WORD")
	e.ok("apply --detach " + e.folder)
	e.ok("setting set own --host Dev/h00 --detach" + e.secretFile())
	hosts.Settle()

	before := e.db.Local().Index()
	unchanged := e.measure("plan --detailed-exitcode " + e.folder)
	e.env["WORD"] = "planted again"
	for _, seen := range []traffic{unchanged, e.measure("plan " + e.folder)} {
		if seen.requests > 10 || strings.Contains(seen.received, "planted") || e.db.Local().Index() != before {
			t.Errorf("the plan has written, or has received in %d responses: %s", seen.requests, seen.received)
		}
	}
}

// This test is not parallel, because its request could time out beside many other tests.
func TestLargeRepositoryAppliesAndOnlyItsEditsAreSentAgain(t *testing.T) {
	files := []string{"applications/big/application.yaml", "trees: [{name: t, path: /srv/t}]"}
	content := make([]byte, 26<<20/2500)
	for i := range 2500 {
		_, _ = rand.Read(content)
		files = append(files, fmt.Sprintf("applications/big/trees/t/%d/%d", i%50, i), string(content))
	}

	e, _ := shop(t, 0, files...)
	e.file("site/applications/big/trees/t/0/0", "edited")
	if seen := e.measure("plan " + e.folder); seen.sent > 1<<20 || strings.Count(seen.received, `"field"`) != 1 {
		t.Errorf("after one edit, the plan has sent %d bytes, and received %.1000s", seen.sent, seen.received)
	}
}
