package cli

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// shell runs client commands with an API server and a real store.
type shell struct {
	t    *testing.T
	db   *statetest.DB
	dir  string
	env  map[string]string
	asks bool // run does not pass --yes

	version string // of the command line; "" for dev
}

func newShell(t *testing.T) *shell {
	t.Helper()
	return newShellWith(t, nil)
}

func newShellWith(t *testing.T, agents api.Agents, configure ...func(cfg *api.Config, apiURL string)) *shell {
	t.Helper()
	sh := &shell{t: t, db: statetest.New(t, orchestrate.Tables()...), dir: t.TempDir()}
	cheap := auth.Hasher{MemoryKiB: 8}
	server := httptest.NewUnstartedServer(nil)
	cfg := api.Config{
		Store:  sh.db,
		Hasher: cheap,
		Log:    discard(),
		Agents: agents,
		EnrollToken: func(tx *state.Tx, _, envID string, uses int, expires time.Time) (string, string, error) {
			pub, _, err := ed25519.GenerateKey(rand.Reader)
			if err != nil {
				return "", "", err
			}

			_, err = enrollment.CreateEnrollToken(tx, envID, "t1", pub, uses, expires, tx.Actor())
			return "t1", "muster-enroll-1.abc", err
		},
	}
	for _, f := range configure {
		f(&cfg, "http://"+server.Listener.Addr().String()+"/api")
	}

	a, err := api.New(cfg)
	if err != nil {
		t.Fatalf("make the API: %v", err)
	}

	server.Config.Handler = a.Handler()
	server.Start()
	t.Cleanup(server.Close)
	hash := cheap.Hash("correct horse")
	if err := sh.db.Update(t.Context(), func(tx *state.Tx) error {
		_, err := account.FirstStart(tx, "admin", hash)
		return err
	}); err != nil {
		t.Fatalf("first start: %v", err)
	}

	sh.env = map[string]string{
		"MUSTER_SERVER":        server.URL + "/api",
		"MUSTER_USER":          "admin",
		"MUSTER_PASSWORD_FILE": sh.file("pw", "correct horse\n"),
		"MUSTER_ORG":           "acme",
	}

	return sh
}

func (sh *shell) file(name, content string) string {
	sh.t.Helper()
	path := filepath.Join(sh.dir, name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		sh.t.Fatal(err)
	}

	return path
}

// createWebhook returns a command line that creates a webhook with additional fields in YAML.
func (sh *shell) createWebhook(name, fields string) string {
	file := sh.file("webhook.yaml", "{name: "+name+", serverName: example.org, "+fields+"}")
	return "api POST organizations/{org}/webhooks -f " + file
}

// run runs a command line, which is split at spaces.
func (sh *shell) run(line string) (stdout, stderr string, code int) {
	sh.t.Helper()
	return sh.runArgs(strings.Fields(line)...)
}

// runArgs runs a command.
func (sh *shell) runArgs(args ...string) (stdout, stderr string, code int) {
	sh.t.Helper()
	root := RootFor(args, cmp.Or(sh.version, "dev"), func(k string) string { return sh.env[k] })
	var out, errs bytes.Buffer
	root.SetOut(&out)
	root.SetErr(&errs)

	// Commands wait by default, so a missing --detach would otherwise block the test for ten minutes.
	ctx, cancel := context.WithTimeout(sh.t.Context(), 3*time.Minute)
	defer cancel()

	// Few tests are about confirmation. For drift adopt, --yes also means more than that.
	if cmd, _, err := root.Find(args); err == nil && !sh.asks && cmd.Name() != "adopt" {
		if yes := cmd.Flags().Lookup("yes"); yes != nil {
			_ = yes.Value.Set("true")
		}
	}

	err := run(ctx, root, args)
	if err != nil && !errors.Is(err, errDifferences) {
		fmt.Fprintln(&errs, err)
	}

	// Many tests accept any refusal, and would miss this one.
	if strings.Contains(errs.String(), "unknown query parameter") {
		sh.t.Errorf("muster %s: %s", strings.Join(args, " "), &errs)
	}

	return out.String(), errs.String(), exitStatus(err)
}

// ok runs a command line, which must succeed.
func (sh *shell) ok(line string) string {
	sh.t.Helper()
	out, errs, code := sh.run(line)
	if code != exitDone {
		sh.t.Fatalf("muster %s: exit %d, %s", line, code, errs)
	}

	return out
}

// seed creates an organization with an enrolled host.
func (sh *shell) seed() *shell {
	sh.ok("org create acme")
	sh.ok("env create Dev --description x")
	sh.ok("app create -f " + sh.file("web.yaml", `
format: 1
name: web
files: [{name: motd, path: /etc/motd, owner: root, group: root, mode: "644", template: {name: motd}}]
services: [{name: nginx, enabled: true}]
handlers: [{name: again, on: [greeting], do: [{action: update, resource: "file://motd"}]}]
`))
	sh.ok("app edit web --upload motd=" + sh.file("motd.ftl", "hello ${greeting!}\n") + " --detach")
	err := sh.db.Update(sh.t.Context(), func(tx *state.Tx) error {
		o, err := lookup.OrganizationByName(tx, "acme")
		if err != nil {
			return err
		}

		e, err := lookup.ByName[model.EnvironmentRow](tx, o.ID, "Dev")
		if err != nil {
			return err
		}

		_, err = orchestrate.AdoptHost(tx, o.ID, e.ID, "web1")
		return err
	})
	if err != nil {
		sh.t.Fatalf("adopt: %v", err)
	}

	return sh
}
