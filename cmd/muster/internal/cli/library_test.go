package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/library"
)

// prints runs a line, and checks its exit status and that it prints all parts.
func (sh *shell) prints(line string, status int, parts ...string) {
	sh.t.Helper()
	out, errs, code := sh.run(line)
	for _, part := range append(parts, "") {
		if code != status || !strings.Contains(out+errs, part) {
			sh.t.Fatalf("%s: got status %d, want %d and %q:\n%s%s", line, code, status, part, out, errs)
		}
	}
}

func TestLibraryUpdateShowsADiffAndKeepsEdits(t *testing.T) {
	sh := newShell(t).seed()
	sh.prints("library show node-exporter", 0, "settings like these:\n#\n# settings:", "packages: [prometheus-node-exporter]")
	sh.prints("library add node-exporter --name metrics", 0, "Added application metrics")
	sh.prints("library upgrade metrics --detach", 0, "already matches")
	sh.ok("app edit metrics --upload defaults=" + sh.file("defaults", "ARGS=mine\n") + " --detach")
	sh.prints("library list", 0, "metrics (edited)", "TESTED", "Debian 12, 13", "Ubuntu 22.04, 24.04, RHEL 9")
	sh.prints("library upgrade metrics --detach", exitConflict, "ARGS=mine", "+", "was edited", "--force")
	sh.prints("library upgrade metrics --force --dry-run", 0, "ARGS=mine")
	sh.prints("app show metrics --download defaults", 0, "ARGS=mine")
	sh.ok("library upgrade metrics --force --detach")
	sh.prints("app show metrics --download defaults", 0, "ARGS=@")
}

func TestExportedLibraryApplicationKeepsItsLayoutAndReplacesTheOriginal(t *testing.T) {
	e := newShell(t).writeSite("roles.yaml", "proxy: {hosts: tier=proxy, applications: [nginx]}")
	dir := filepath.Join(e.folder, "applications", "nginx")
	e.prints("library export nginx", exitUsage, "is not a site")
	e.ok("library export nginx " + dir)
	for _, name := range []string{"README.md", "application.yaml", "templates/nginx.conf.ftl", "scripts/reload.sh"} {
		if _, err := os.Stat(filepath.Join(dir, name)); err != nil {
			t.Error(err)
		}
	}

	e.file("site/applications/nginx/scripts/reload.sh", "my-own-reload\n")
	e.prints("library export nginx "+dir, exitConflict, "already exists")
	e.ok("apply " + e.folder + " --detach")
	e.prints("app show nginx --org acme -o json", 0, "my-own-reload")
}

func TestInstallAddsAnApplicationThatOnlyTheLibraryHas(t *testing.T) {
	sh := newShell(t).seed()
	sh.expect("app install node-exporter web1 --env Dev --dry-run", exitTasksFailed, "not reported its operating system")
	sh.prints("app install node-exporter -l name:web1 --detach", exitFailed, "muster library add node-exporter")
	sh.ok("app install node-exporter web1 --env Dev --detach")
	sh.prints("app list --host web1 --env Dev", 0, "node-exporter")
}

func TestSiteNamesApplicationsOfTheLibraryAndExportsThemSo(t *testing.T) {
	names := library.Names()
	e := newShell(t).writeSite("library.yaml", "["+strings.Join(names, ", ")+"]")
	e.ok("validate " + e.folder)
	e.ok("apply " + e.folder + " --detach")
	e.ok("plan --detailed-exitcode " + e.folder)
	if out := e.ok("library list --org acme"); strings.Contains(out, "(edited)") ||
		strings.Contains(out, "(outdated)") {
		t.Errorf("the site's copies differ from the library:\n%s", out)
	}

	e.ok("app edit node-exporter --upload defaults=" + e.file("defaults", "mine") + " --org acme --detach")
	dir := filepath.Join(e.dir, "exported")
	e.ok("export --org acme " + dir)
	if files, _ := os.ReadDir(filepath.Join(dir, "applications")); len(files) != 2 ||
		files[0].Name() != "node-exporter.yaml" {
		t.Errorf("the export has %v, want only the edited copy and web", files)
	}

	e.ok("plan --take-over --detailed-exitcode " + dir)
	e.file("site/applications/node-exporter.yaml", "format: 2\n")
	e.prints("validate "+e.folder, exitUsage, "library.yaml:1", "keep one")
}

func TestExportOmitsTheSchemaThatASettingHasFromItsParameter(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("role create web -l tier=web --app nginx")
	sh.ok("setting set nginx_connections=2048 --role web")
	dir := filepath.Join(sh.dir, "export")
	sh.ok("export " + dir)
	if text, _ := os.ReadFile(filepath.Join(dir, "muster.yaml")); !strings.Contains(string(text), "nginx_connections: 2048") {
		t.Errorf("the site is\n%s", text)
	}

	sh.ok("plan --detailed-exitcode " + dir)
}
