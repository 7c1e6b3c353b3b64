package cli

import (
	"bytes"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func newShellWithServerVersion(t *testing.T, version string) *shell {
	t.Helper()
	return newShellWith(t, nil, func(cfg *api.Config, _ string) { cfg.Version = version })
}

// renameField makes the server and the command line disagree about a field, as two versions would. It replaces the
// field's name in the body of each request, or else of each response.
func (sh *shell) renameField(old, name string, inRequests bool) {
	rename := func(body io.Reader) (io.ReadCloser, int64) {
		text, _ := io.ReadAll(body)
		text = bytes.ReplaceAll(text, []byte(`"`+old+`":`), []byte(`"`+name+`":`))
		return io.NopCloser(bytes.NewReader(text)), int64(len(text))
	}

	server := sh.env["MUSTER_SERVER"]
	target, _ := url.Parse(serverOf(server))
	proxy := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(r *httputil.ProxyRequest) {
			r.SetURL(target)
			r.Out.Header.Del("Accept-Encoding")
			if inRequests && r.Out.Body != nil {
				r.Out.Body, r.Out.ContentLength = rename(r.Out.Body)
			}
		},
		ModifyResponse: func(r *http.Response) error {
			if !inRequests {
				r.Header.Del("Content-Length")
				r.Body, r.ContentLength = rename(r.Body)
			}

			return nil
		},
	})

	sh.t.Cleanup(proxy.Close)
	sh.env["MUSTER_SERVER"] = proxy.URL
}

func TestVersionPrintsTheServersVersionIfItCan(t *testing.T) {
	t.Parallel()
	sh := newShellWithServerVersion(t, "0.4.1")
	if got := sh.ok("version"); got != "muster dev\nserver 0.4.1\n" {
		t.Errorf("got %q", got)
	}

	sh.prints("version -o json", exitDone, `"server": "0.4.1"`)
	sh.env["MUSTER_SERVER"] = "127.0.0.1:1"
	sh.prints("version", exitDone, "muster dev\n", "The server's version is unknown")
}

func TestServerRefusesChangesFromAnUnsupportedCLI(t *testing.T) {
	t.Parallel()
	sh := newShellWithServerVersion(t, "1.4.1").seed()
	for _, version := range []string{"1.2.0", "v1.2.0-3-gabc", "1.4.0", "1.5.0", "2.0.0", "dev", "0.0.0-20270101-abc"} {
		sh.version = version
		sh.ok("env edit Dev --description " + version)
	}

	for _, version := range []string{"1.1.9", "0.9.0"} {
		sh.version = version
		index := sh.db.Local().Index()
		sh.expect("env edit Dev --description old", exitFailed, "upgrade muster to 1.4.1")
		sh.expect("api DELETE organizations/acme/environments/Dev", exitFailed, "too old")
		if sh.db.Local().Index() != index {
			t.Errorf("muster %s has changed something", version)
		}

		sh.ok("env show Dev")
	}

	sh.env["XDG_CONFIG_HOME"] = sh.dir
	sh.ok("login " + sh.env["MUSTER_SERVER"])
}

func TestOlderServerRefusesAFieldThatItDoesNotKnow(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.renameField("maxHosts", "newGate", true)
	index := sh.db.Local().Index()
	sh.expect("env gates Dev --max-hosts 2 --approval-above 5", exitFailed, `no field "newGate"`)
	if sh.db.Local().Index() != index {
		t.Error("the server has stored the other gate")
	}
}

func TestCommandsThatWouldLoseANewerFieldRefuse(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ field, line, path string }{
		{"maxHosts", "export DIR", "gates.newer"},
		{"maxHosts", "env gates Dev --approval-above 5", "newer"},
		{"maxFailures", "env edit Dev --batch 5", "waves.newer"},
		{"enabled", "export DIR", "services.newer"},
		{"enabled", "app edit web", "services.newer"},
		{"contents", "export DIR", "newer"},
	} {
		sh := newShell(t).seed()
		sh.ok("env gates Dev --max-hosts 2")
		sh.ok("env edit Dev --batch 2 --max-failures 2")
		sh.editor(`echo 'description: edited' >>"$1"`)
		sh.renameField(c.field, "newer", false)

		dir := filepath.Join(sh.dir, "export")
		index := sh.db.Local().Index()
		sh.expect(strings.Replace(c.line, "DIR", dir, 1), exitFailed, `has the field "`+c.path+`"`)
		if _, err := os.Stat(dir); err == nil || (sh.db.Local().Index() != index && c.line != "export DIR") {
			t.Errorf("%s has written something", c.line)
		}
	}
}

func TestCommandsThatEditOtherFieldsKeepANewerField(t *testing.T) {
	t.Parallel()
	const (
		showGate    = "env show Dev -o jsonpath={.gates.maxHosts}"
		showService = "app show web -o jsonpath={.services[0].enabled}"
	)

	for _, c := range []struct{ field, line, show string }{
		{"maxHosts", "env edit Dev", showGate},
		{"maxHosts", "env edit Dev --description y", showGate},
		{"maxHosts", "drift mode enforce --env Dev", showGate},
		{"gates", "env edit Dev", showGate},
		{"gates", "env edit Dev -f FILE", showGate},
		{"enabled", "app edit web --description y --detach", showService},
		{"enabled", "app edit web --upload motd=FILE --detach", showService},
		{"enabled", "drift mode enforce --app web --resource services/nginx", showService},
	} {
		sh := newShell(t).seed()
		sh.ok("env gates Dev --max-hosts 2")
		sh.editor(`sed -i 's/^description: x$/description: y/' "$1"`)
		want := sh.ok(c.show)
		index := sh.db.Local().Index()

		server := sh.env["MUSTER_SERVER"]
		sh.renameField(c.field, "newer", false)
		sh.renameField("newer", c.field, true)
		sh.ok(strings.Replace(c.line, "FILE", sh.file("new.yaml", "description: edited"), 1))
		sh.env["MUSTER_SERVER"] = server

		if sh.db.Local().Index() == index {
			t.Errorf("%s has changed nothing", c.line)
		}

		if got := sh.ok(c.show); got != want || strings.TrimSpace(want) == "" {
			t.Errorf("%s has changed %s from %q to %q", c.line, c.field, want, got)
		}
	}
}

func TestSiteWithANewerFieldIsRefused(t *testing.T) {
	t.Parallel()
	for _, declaration := range []string{
		"newer: 1",
		"environments: {Dev: {gates: {newer: 1}}}",
		"applications: {a: {files: [{path: /a, content: a, newer: 1}]}}",
	} {
		e := newShell(t).writeSite("muster.yaml", "site: shop\n"+declaration)
		e.ok("org create acme")
		e.refuses("", exitUsage, "newer")
	}
}

func TestCommandsThatDisplayANewerFieldWork(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("env gates Dev --max-hosts 2")
	sh.renameField("maxHosts", "newer", false)
	sh.prints("env gates Dev -o json", exitDone, `"newer"`)
	sh.prints("env show Dev -o yaml", exitDone, "newer:")
}

func TestFieldsThatALenientClientHasStoredAreNotMistakenForNewerOnes(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	body := sh.file("body.json", `{"vendor": "x", "services": [{"name": "nginx", "enabled": true, "properties": []}]}`)
	sh.expect("api PUT organizations/acme/applications/web -f "+body, exitDone, `no field "vendor"`)
	sh.ok("drift mode enforce --app web --resource services/nginx")
	sh.prints("app show web -o json", exitDone, `"vendor"`, `"properties"`)
	sh.ok("export " + filepath.Join(sh.dir, "export"))

	sh.editor(`echo 'description: edited' >>"$1"`)
	sh.ok("app edit web --detach")
	sh.prints("app show web", exitDone, "description: edited")
}

func TestStatusListsAgentsThatAreOlderThanTheServer(t *testing.T) {
	t.Parallel()
	sh := newShellWithServerVersion(t, "0.10.0")
	e := sh.writeSite("muster.yaml", strings.Split(shopFile, "hosts:")[0])
	e.ok("apply " + e.folder + " --detach")
	world := &coretest.World{T: t, DB: sh.db}
	world.Org, world.Env = sh.ids()
	hosts := world.EnrollHosts(4)
	for name, version := range map[string]string{"h00": "0.9.1", "h01": "0.9.1", "h02": "0.10.0"} {
		hosts.Do(func(tx *state.Tx) error {
			return state.Put(tx, &model.Presence{AgentID: name, Up: true, Since: tx.Now(), Version: version})
		})
	}

	sh.prints("status", exitDone, "Outdated agents\n  0.9.1  2  h00, h01\n    Next: muster agent upgrade -l agent.version")
	if out := sh.ok("status name:h02,h03"); strings.Contains(out, "Outdated") {
		t.Errorf("a current agent is listed:\n%s", out)
	}
}
