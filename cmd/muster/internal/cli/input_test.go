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
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/fsm/model"
)

func TestEmptyOrRepeatedValueIsRefused(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	before := sh.db.Local().Index()
	for line, says := range map[string]string{
		"setting set k v --env Dev --host= --detach":       "--host is empty",
		"setting set k v --env= --detach":                  "--env is empty",
		"host label x=y -l * --env= --detach":              "--env is empty",
		"host create h --env Dev --platform=":              "--platform is empty",
		"setting set k v --canary h2 --canary h3 --detach": "--canary was passed more than once",
		"env edit": "needs ENVIRONMENT",
		"export --dry-run " + sh.dir + "/exported": "unknown flag",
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

	sh.ok("env edit Dev --description=")
	sh.expect("user list --org acme", exitDone, "warning: --org has no effect here")
}

func TestCredentialsThatWouldBeIgnoredAreRefused(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	sh.expect("user list --user admin --api-key-file "+sh.file("key", "x"), exitUsage, "both an API key and a user")
	sh.env["XDG_CONFIG_HOME"] = sh.dir
	sh.ok("login")
	delete(sh.env, "MUSTER_USER")
	sh.expect("user list --password-file "+sh.env["MUSTER_PASSWORD_FILE"], exitDone, "--password-file has no effect here")
}

func TestNoHandlersCountsForSettingsOfRoles(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("app install web web1 --env Dev --detach")
	sh.ok("rollout cancel --host Dev/web1") // or the settings would become part of this unsent change
	sh.ok("role create G -l name:web1 --detach")
	changes := func() int { return len(strings.Fields(sh.ok("rollout list --host Dev/web1 -o name --state open"))) }
	before := changes()
	sh.ok("setting set greeting a --role G --no-handlers --detach")
	sh.ok("setting delete greeting --role G --no-handlers --detach")
	without := changes()
	sh.ok("setting set greeting b --role G --detach")
	if without != before || changes() != before+1 {
		t.Errorf("%d changes with --no-handlers, then %d", without, changes())
	}
}

func TestUpdateRefusesChangesThatItWouldDrop(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	shown := sh.ok("app show web -o yaml")
	sh.expect("app edit -f "+
		sh.file("same.yaml", shown+"description: new\n")+" --detach",
		exitDone, "Updated")
	sh.expect("app edit -f "+sh.file("mode.yaml", strings.Replace(shown, "644", "600", 1))+" --detach", exitDone,
		"Updated")
	if !strings.Contains(sh.ok("app show web -o yaml"), `mode: "600"`) {
		t.Error("the update has dropped the mode")
	}

	sh.ok("distribution create other")
	sh.expect("distribution edit other -f "+sh.file("p.yaml", "parameters: [{name: p, key: p}]"),
		exitFailed, "use muster apply")
	sh.expect("host edit web1 -f "+sh.file("h.yaml", "applications: [web]"), exitFailed, "use muster app install")
	sh.expect("app edit web -f "+sh.file("lock.json", `{"locked": true}`)+" --detach",
		exitDone, `warning: only the server sets "locked"`)
}

func TestUnknownFieldIsRefusedOrWarnedOf(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.expect("app edit web -f "+sh.file("u.yaml", "users: [{name: u, state: absent}]")+" --detach",
		exitUsage, `u.yaml:1: users[0].state: unknown key: did you mean "ensure"?`)
	sh.expect("app edit web -f "+sh.file("h.yaml", "handlers: [{on: [backend_*]}]")+" --detach",
		exitUsage, "is not expanded as a pattern")
	var warnings []string
	cl, err := client.New(client.Config{
		URL:      sh.env["MUSTER_SERVER"],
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
	sh.ok("setting set ip -f " + sh.file("ip.yaml", "{key: ip, property: ip.eth0}"))
	if got := sh.ok("setting show ip -o jsonpath={.property}"); got != "ip.eth0\n" {
		t.Error(got)
	}
}

func TestSecretsAreMaskedUnlessAskedFor(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("app install web web1 --env Dev --detach")
	printed := sh.ok("setting set greeting" + sh.secretFile() + " --detach")
	sh.ok("api POST organizations/{org}/applications/web/parameters --field name=P --field key=p" + sh.secretFile())
	sh.ok("notification create chat --url https://example.org/planted --on drift")
	for _, line := range []string{
		"notification show chat -o json", "notification edit chat --description d -o json",
		"setting list", "setting show greeting", "setting list --all", "setting explain greeting", "setting list --effective",
		"setting explain greeting --host Dev/web1 --app web", "org show acme -o json",
		"org edit acme --description d -o json", "app list -o yaml",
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
	if got := newShell(t).seed().ok("host pause Dev/web1 --detach"); !strings.Contains(got, " UTC\n") {
		t.Error(got)
	}

	printed := output.ReadableTime("2026-03-02T15:04:05.000+0900")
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
	sh.ok("env create Prod")
	api, err := url.Parse(strings.TrimSuffix(sh.env["MUSTER_SERVER"], "/api"))
	if err != nil {
		t.Fatal(err)
	}

	proxy := httputil.NewSingleHostReverseProxy(api)
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.Request.Method == http.MethodPost {
			sh.expect("api PUT organizations/{org}/environments/Dev/hosts/web1 --field name=renamed --field environment=Prod",
				exitDone, "")
			sh.expect("host create web1 --env Dev", exitDone, "")
		}

		return nil
	}

	server := httptest.NewServer(proxy)
	t.Cleanup(server.Close)
	sh.expect("app install web Dev/web1 --timeout 1s --server "+server.URL, exitWaitOver, "not done after 1s")
}
