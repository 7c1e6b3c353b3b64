package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/test/site"
)

// applyFiles applies a site that has only the given files, and expects an exit status and parts of the output.
func (r rolloutRig) applyFiles(status int, flags string, files map[string]string, parts ...string) {
	r.t.Helper()
	dir := filepath.Join(r.dir, "shop")
	r.must(os.RemoveAll(filepath.Join(dir, "applications")))
	r.must(os.MkdirAll(filepath.Join(dir, "applications"), 0o755))
	for name, content := range files {
		r.must(os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644))
	}

	r.run(status, "apply --yes "+dir+" "+flags, parts...)
}

// expectContent checks a file of a host. want is "" if the file must not exist.
func (r rolloutRig) expectContent(path, want string) {
	r.t.Helper()
	if got, err := os.ReadFile(r.shared(path)); string(got) != want {
		r.t.Errorf("%s has %q, want %q: %v", path, got, want, err)
	}
}

// loggingApplication has a script that appends the setting v to the file log whenever that changes.
const loggingApplication = `parameters: [{key: v}]
files: [{name: script, path: /script, mode: "755", content: "#!/bin/sh\necho ${v} >> log\n"}]
handlers: [{on: [v], do: [{action: execute, resource: "file://script"}]}]
`

func TestOfflineAgentCatchesUpFromWhatItWasLastSent(t *testing.T) {
	t.Parallel()
	r := rolloutRig{startSite(t, site.Config{Nodes: 1})}
	absent := r.startHosts(1)[0]
	files := map[string]string{
		"applications/web.yaml":  loggingApplication,
		"applications/old.yaml":  "files: [{path: /old, content: old}]",
		"applications/motd.yaml": "files: [{path: /motd, content: first}]",
	}
	apply := func(flags, v, apps string) {
		t.Helper()
		files["muster.yaml"] = "site: shop\nsettings: {v: " + v + "}\nroles: {all: {hosts: '*', applications: [" + apps + "]}}"
		r.applyFiles(0, flags, files)
	}

	apply("", "v1", "motd, old, web")
	r.expectContent("web00/old", "old")
	r.must(absent.Stop())
	r.awaitMuster(0, "host list agent:offline", absent.Host)

	// While the host has neither application, one is deleted, and the setting of the other changes.
	apply("--detach", "v1", "motd")
	delete(files, "applications/old.yaml")
	apply("--detach", "v2", "motd")
	files["applications/motd.yaml"] = "files: [{path: /motd, content: second}]"
	apply("--detach", "v2", "motd, web")

	r.must(absent.Start())
	r.waitState(absent.Host, model.HostReady)
	r.expectContent("web00/motd", "second")
	r.expectContent("web00/old", "")
	r.expectContent("web00/log", "v2\n")
}

// The migration of the application that the host already has fails unless the new role's file is there.
func TestNewRoleGoesBeforeTheRoleThatComesAfterIt(t *testing.T) {
	t.Parallel()
	r := rolloutRig{startSite(t, site.Config{Nodes: 1})}
	r.startHosts(1)
	files := map[string]string{
		"muster.yaml":           "site: shop\nroles: {app: {hosts: '*', applications: [web]}}",
		"applications/web.yaml": "files: [{path: /web, content: site}]",
		"applications/db.yaml":  "files: [{path: /database, content: tables}]",
	}
	r.applyFiles(0, "", files)

	files["applications/web.yaml"] += fmt.Sprintf("\ncommands: [{name: migrate, once: true, run: cat %s >> %s}]",
		r.shared("web00/database"), r.shared("web00/log"))
	files["muster.yaml"] = `site: shop
roles: {app: {hosts: '*', applications: [web], after: [db]}, db: {hosts: '*', applications: [db]}}`
	r.applyFiles(0, "", files)
	r.expectContent("web00/log", "tables")
}

func TestCanaryRunsACorrectedNotification(t *testing.T) {
	t.Parallel()
	r := rolloutRig{startSite(t, site.Config{Nodes: 1})}
	r.startHosts(2)
	apply := func(status int, program string) {
		t.Helper()
		r.applyFiles(status, "--canary web00", map[string]string{
			"muster.yaml": "site: shop\nroles: {all: {hosts: '*', applications: [mail]}}",
			"applications/mail.yaml": fmt.Sprintf("files: [{path: /aliases, content: x, notify: run %s ran >> %s}]",
				program, r.shared("log")),
		})
	}

	apply(3, "false")
	apply(0, "echo")
	r.expectContent("log", "ran\nran\n")
}
