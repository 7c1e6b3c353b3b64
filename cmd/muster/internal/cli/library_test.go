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
	sh.prints("application library show node-exporter", 0, "# settings:", "format: 2")
	sh.prints("application library add node-exporter --name metrics", 0, "added application metrics")
	sh.prints("application library update metrics", 0, "nothing differs")
	sh.ok("file upload defaults " + sh.file("defaults", "ARGS=mine\n") + " --application metrics")
	sh.prints("application library list", 0, "metrics (edited)")
	sh.prints("application library update metrics", exitConflict, "ARGS=mine", "+", "was edited", "--force")
	sh.prints("application library update metrics --force --dry-run", 0, "ARGS=mine")
	sh.prints("file download defaults - --application metrics", 0, "ARGS=mine")
	sh.ok("application library update metrics --force")
	sh.prints("file download defaults - --application metrics", 0, "ARGS=@")
}

func TestInstallAddsAnApplicationThatOnlyTheLibraryHas(t *testing.T) {
	sh := newShell(t).seed()
	sh.ok("host install web1 node-exporter -E Dev --dry-run")
	sh.prints("host install node-exporter -q name:web1", exitFailed, "muster application library add node-exporter")
	sh.ok("host install web1 node-exporter -E Dev")
	sh.prints("host application list web1 -E Dev", 0, "node-exporter")
}

func TestSiteNamesApplicationsOfTheLibraryAndExportsThemSo(t *testing.T) {
	names := library.Names()
	e := newShell(t).writeSite("library.yaml", "["+strings.Join(names, ", ")+"]")
	e.ok("validate " + e.folder)
	e.ok("apply -f " + e.folder)
	e.ok("diff --detailed-exitcode " + e.folder)
	if out := e.ok("application library list -O acme"); strings.Contains(out, "(edited)") ||
		strings.Contains(out, "(outdated)") {
		t.Errorf("the site's copies differ from the library:\n%s", out)
	}

	e.ok("file upload defaults " + e.file("defaults", "mine") + " --application node-exporter -O acme")
	dir := filepath.Join(e.dir, "exported")
	e.ok("export --site -O acme " + dir)
	if files, _ := os.ReadDir(filepath.Join(dir, "applications")); len(files) != 2 ||
		files[0].Name() != "node-exporter.yaml" {
		t.Errorf("the export has %v, want only the edited copy and web", files)
	}

	e.ok("diff --detailed-exitcode " + dir)
	e.file("site/applications/node-exporter.yaml", "format: 2\n")
	e.prints("validate "+e.folder, exitUsage, "library.yaml:1", "keep one")
}
