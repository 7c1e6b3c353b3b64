package cli

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

func TestEmptyOrRepeatedValueIsRefused(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	before := sh.db.Local().Index()
	for line, says := range map[string]string{
		"setting set k v -E Dev --host=":           "--host is empty",
		"setting set k v --environment=":           "or --no-environment for the organization",
		"host label x=y -q * --environment=":       "--environment is empty",
		"host create h -E Dev --platform=":         "--platform is empty",
		"setting set k v --canary h2 --canary h3":  "--canary is given more than once",
		"environment update Dev":                   "change what?",
		"export --dry-run " + sh.dir + "/exported": "has no dry run",
	} {
		sh.expect(line, exitUsage, says)
	}

	if _, errs, code := sh.runArgs("cluster", "transfer-leadership", ""); code != exitUsage ||
		!strings.Contains(errs, "NAME is empty") {
		t.Errorf("an empty argument: exit %d, %s", code, errs)
	}

	if sh.db.Local().Index() != before {
		t.Error("a refused command has written")
	}

	sh.ok("environment update Dev --description=")
	sh.expect("environment list --dry-run", exitDone, "warning: --dry-run has no effect here")
}

func TestCredentialsThatWouldBeIgnoredAreRefused(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.expect("user list --user admin --appkey-file "+sh.file("key", "x"), exitUsage, "instead of a user")
	sh.env["XDG_CONFIG_HOME"] = sh.dir
	sh.ok("login")
	delete(sh.env, "MUSTER_USER")
	sh.expect("user list --password-file "+sh.env["MUSTER_PASSWORD_FILE"], exitDone, "--password-file has no effect here")
}

func TestNoHandlersCountsForSettingsOfHostGroups(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("host install web1 web -E Dev")
	sh.ok("change cancel 0 --host Dev/web1") // or the settings would become part of this unsent change
	sh.ok("host group create G -f " + sh.file("g.yaml", "hosts: [{environment: Dev, host: web1}]"))
	changes := func() int { return len(strings.Fields(sh.ok("change list --host Dev/web1 -o name"))) }
	before := changes()
	sh.ok("setting set greeting a --hostgroup G --no-handlers")
	sh.ok("setting delete greeting --hostgroup G --no-handlers")
	without := changes()
	sh.ok("setting set greeting b --hostgroup G")
	if without != before || changes() != before+1 {
		t.Errorf("%d changes with --no-handlers, then %d", without, changes())
	}
}

func TestUpdateRefusesChangesThatItWouldDrop(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	shown := sh.ok("application show web -o yaml")
	sh.expect("application update -f "+
		sh.file("same.yaml", strings.Replace(shown, `description: ""`, "description: new", 1)), exitDone, "updated")
	sh.expect("application update -f "+sh.file("mode.yaml", strings.Replace(shown, "644", "600", 1)), exitDone, "updated")
	if !strings.Contains(sh.ok("application show web -o yaml"), `mode: "600"`) {
		t.Error("the update has dropped the mode")
	}

	sh.ok("distribution create other")
	sh.expect("distribution update other -f "+sh.file("p.yaml", "parameters: [{name: p, key: p}]"),
		exitFailed, "use muster parameter")
	sh.expect("host update web1 -E Dev --install web", exitFailed, "use muster host install")
	sh.expect("application update web -f "+sh.file("lock.yaml", "locked: true"),
		exitDone, `warning: only the server sets "locked"`)
}

func TestUnknownFieldIsRefusedOrWarnedOf(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.expect("application update web -f "+sh.file("u.yaml", "users: [{name: u, state: absent}]"),
		exitUsage, `users[0]: there is no field "state"`)
	sh.expect("application update web -f "+sh.file("h.yaml", "handlers: [{on: [backend_*]}]"),
		exitUsage, "is not expanded as a pattern")
	var warnings []string
	cl, err := client.New(client.Config{
		URL:      sh.env["MUSTER_API"],
		User:     "admin",
		Password: "correct horse",
		Warn:     func(w []string) { warnings = w },
	})
	if err != nil {
		t.Fatal(err)
	}

	op := client.Op{
		Name:   "applications.update",
		Params: map[string]string{"org": "acme", "app": "web"},
		Body:   map[string]any{"descriptoin": "kept"},
		Strict: true,
	}

	if err := cl.Call(t.Context(), op, nil); model.CodeOf(err) != model.Invalid ||
		!strings.Contains(err.Error(), `is "description" meant?`) {
		t.Errorf("strict: %v", err)
	}

	var doc map[string]any
	op.Strict = false
	if err := cl.Call(t.Context(), op, &doc); err != nil || doc["descriptoin"] != "kept" || len(warnings) != 1 {
		t.Errorf("lenient: %v, %v, %q", err, doc, warnings)
	}
}

func TestYAMLInBracesIsAccepted(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	if got := sh.ok("setting create -o jsonpath={.property} -f " +
		sh.file("ip.yaml", "{key: ip, property: ip.eth0}")); got != "ip.eth0\n" {
		t.Error(got)
	}
}

func TestSecretsAreMaskedUnlessAskedFor(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("host install web1 web -E Dev")
	printed := sh.ok("setting create greeting" + sh.secretFile())
	printed += sh.ok("parameter create P --key p --application web" + sh.secretFile())
	sh.ok("notification webhook create hook -f " + sh.file("w.yaml", "{serverName: example.org, token: planted}"))
	for _, line := range []string{
		"notification webhook show hook -o json", "notification webhook update hook --server example.net -o json",
		"setting list", "setting show greeting", "setting tree", "setting explain greeting", "setting effective",
		"setting origin greeting --host Dev/web1 --application web", "organization show acme -o json",
		"organization update acme --description d -o json",
		"parameter list --application web", "application list -o yaml",
	} {
		printed += sh.ok(line)
		if !strings.Contains(sh.ok(line+" --show-secrets"), "planted") {
			t.Errorf("muster %s --show-secrets lacks the secret", line)
		}
	}

	if strings.Contains(printed, "planted") {
		t.Errorf("a secret is printed:\n%s", printed)
	}
}

func TestTimesArePrintedWithTheirZone(t *testing.T) {
	t.Parallel()
	if got := newShell(t).seed().ok("host pause Dev/web1"); !strings.Contains(got, " UTC\n") {
		t.Error(got)
	}

	printed := readableTime("2026-03-02T15:04:05.000+0900")
	if at, err := parseTime(printed, model.Pause{}.Until); printed != "2026-03-02 06:04:05 UTC" ||
		err != nil || at.Hour() != 6 {
		t.Errorf("%s is read as %v, %v", printed, at, err)
	}
}

func TestConcurrentLoginsAreAllKept(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.env["XDG_CONFIG_HOME"] = filepath.Join(sh.dir, "config")
	var logins sync.WaitGroup
	for i := range 16 {
		logins.Go(func() { sh.expect(fmt.Sprint("login --context c", i), exitDone, "logged in") })
	}

	logins.Wait()
	if got := strings.Fields(sh.ok("context list -o name")); len(got) != 16 {
		t.Errorf("kept are %q", got)
	}
}

// The host is renamed and moved between the write and the wait, and another one takes its name.
func TestWaitFollowsARenamedHost(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("environment create Prod")
	api, err := url.Parse(strings.TrimSuffix(sh.env["MUSTER_API"], "/api"))
	if err != nil {
		t.Fatal(err)
	}

	proxy := httputil.NewSingleHostReverseProxy(api)
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.Request.Method == http.MethodPost {
			sh.expect("host update Dev/web1 --move-to Prod -f "+sh.file("name.yaml", "name: renamed"), exitDone, "")
			sh.expect("host create web1 -E Dev", exitDone, "")
		}

		return nil
	}

	server := httptest.NewServer(proxy)
	t.Cleanup(server.Close)
	sh.expect("host install Dev/web1 web --wait --timeout 1s --api "+server.URL+"/api", exitWaitOver, "not done after 1s")
}
