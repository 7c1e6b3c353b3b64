package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestMisspelledFieldIsRefused checks that a document with a misspelled field is refused, since the server would ignore
// the field.
func TestMisspelledFieldIsRefused(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	dir := t.TempDir()
	if err := os.MkdirAll(filepath.Join(dir, "applications", "slip"), 0o700); err != nil {
		t.Fatal(err)
	}

	for name, text := range map[string]string{
		"muster.yaml":                        "site: s",
		"applications/slip/application.yaml": `{"name": "slip", "packges": [{"name": "nginx"}]}`,
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	for line, want := range map[string]string{
		"host create slip --env Dev -f " + sh.file("slip.yaml",
			"descriptoin: a host"): `slip.yaml: there is no field "descriptoin": is "description" meant?`,
		"app create slip -f " +
			sh.file("app.yaml", "files: [{name: a, path: /a, tmplate: {}}]"): `did you mean "template"?`,
		"app edit web -f " +
			sh.file("more.yaml", "handlres: []") + " --detach": `did you mean "handlers"?`,
		"apply --detach " + dir: `applications.slip.packges: unknown key: did you mean "packages"?`,
	} {
		if _, errs, code := sh.run(line); code != exitUsage || !strings.Contains(errs, want) {
			t.Errorf("muster %s: exit %d, %q, want %q", line, code, errs, want)
		}
	}

	if got := sh.ok("host list --env Dev -o name") + sh.ok("app list -o name"); strings.Contains(got, "slip") {
		t.Errorf("there are %s", got)
	}
}
