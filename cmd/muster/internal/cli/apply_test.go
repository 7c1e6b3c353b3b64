package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
)

// exported is a seeded organization with its directory.
type exported struct {
	*shell
	folder string
}

// export runs command lines, and then exports the organization.
func (sh *shell) export(lines ...string) exported {
	for _, line := range lines {
		sh.ok(line)
	}

	e := exported{sh, filepath.Join(sh.dir, "folder")}
	sh.ok("export " + e.folder)
	return e
}

// secretFile returns the flag for the document of a secret setting.
func (sh *shell) secretFile() string {
	return " -f " + sh.file("secret.yaml", "{value: planted, schema: {secret: true}}")
}

func (e exported) edit(file, old, now string) {
	e.t.Helper()
	edit(e.t, filepath.Join(e.folder, file), old, now)
}

func (e exported) remove(path string) {
	if err := os.RemoveAll(filepath.Join(e.folder, path)); err != nil {
		e.t.Fatal(err)
	}
}

// expect runs a command, and checks its exit status and standard error.
func (sh *shell) expect(line string, status int, says string) {
	sh.t.Helper()
	if _, errs, code := sh.run(line); code != status || !strings.Contains(errs, says) {
		sh.t.Errorf("muster %s: exit %d, %q; want %d, %q", line, code, errs, status, says)
	}
}

// refuses checks that apply fails with and without --dry-run, and writes nothing but its report.
func (e exported) refuses(flags string, status int, says string) {
	e.t.Helper()
	index := e.db.Local().Index()
	e.expect("apply "+e.folder+flags+" --dry-run", status, says)
	if e.db.Local().Index() != index {
		e.t.Errorf("the dry run of apply%s has written something", flags)
	}

	before := e.rowsWithoutReports()
	e.expect("apply "+e.folder+flags+" --detach", status, says)
	if e.rowsWithoutReports() != before {
		e.t.Errorf("apply%s was refused after a write", flags)
	}
}

func TestMaskIsNeverStoredAsASecret(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	e := sh.export("setting set word --env Dev" + sh.secretFile() + " --detach")
	e.ok("apply " + e.folder + " --org copy --detach")
	e.expect("setting show word --env Dev --org copy", exitFailed, "not found")
	e.expect("setting set copy -f "+sh.file("shown.json", sh.ok("setting show word --env Dev -o json"))+" --detach",
		exitUsage, "a masked secret")
}

func TestApplyNamesWhatHasNoEffect(t *testing.T) {
	t.Parallel()
	e := newShell(t).seed().export()
	e.expect("apply --detach "+e.folder+" --only applications/web --only applications/aa", exitUsage,
		"--only applications/aa: the directory declares nothing")
	e.file("folder/applications/web/definition.yaml", "")
	e.expect("apply --detach "+e.folder, exitDone, "applications/web/definition.yaml is ignored")
	e.edit("applications/web/application.yaml", "mode:", "permissions:")
	e.expect("apply --detach "+e.folder, exitUsage, "files[0].permissions: unknown key")
}

func TestRepeatedWaitFailsWhileHostsLackTheirDescription(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	world := &coretest.World{T: t, DB: sh.db}
	world.Org, world.Env = sh.ids()
	site := world.EnrollHosts(2)
	e := sh.export("setting set greeting hello --detach")
	upload := "app edit web --upload motd=" + filepath.Join(e.folder, "applications/web/files/motd")
	site.Settle()
	e.expect(upload+" --timeout 1m", exitDone, "")
	e.edit("applications/web/files/motd", "hello", "broken")
	sh.ok(upload + " --canary h00 --detach")
	site.Settle()
	e.expect(upload+" --timeout 1m", exitTasksFailed, "")
	sh.ok("rollout cancel --detach")
	e.edit("applications/web/files/motd", "broken", "hello")
	site.Settle()
	e.expect(upload+" --timeout 1m", exitTasksFailed, "is still on Dev/h00")
	e.expect("setting set greeting --timeout 1m -f "+sh.file("same.yaml", "value: hello"),
		exitTasksFailed, "is still on Dev/h00")
	e.expect("setting set greeting hello --timeout 1m", exitTasksFailed, "is still on Dev/h00")
}

// ids returns the ids of the organization and the environment of seed.
func (sh *shell) ids() (org, env string) {
	return strings.TrimSpace(sh.ok("org show acme -o jsonpath={.uuid}")),
		strings.TrimSpace(sh.ok("env show Dev -o jsonpath={.uuid}"))
}

func TestApplyInWavesCreatesItsOrganization(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite()
	e.expect("apply "+e.folder+" --batch 1 --detach", exitDone, "Created organization acme")
}
