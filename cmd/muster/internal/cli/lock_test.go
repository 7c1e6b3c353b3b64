package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/library"
)

// exporterVersion returns a version of the library's node-exporter, whose file defaults has args, and its digest.
// "ARGS=@" is the version in this program.
func exporterVersion(t *testing.T, args string) (doc model.Application, digest string) {
	t.Helper()
	app, _ := library.Get("node-exporter")
	app.Source = strings.Replace(app.Source, "ARGS=@", args, 1)
	doc, err := app.Document()
	if err != nil {
		t.Fatal(err)
	}

	return doc, strings.TrimPrefix(doc.CopyOf, "node-exporter@")
}

// shopWithOldExporter returns a site in Git that names node-exporter and has no lock. The server's copy is from another
// version of Muster, and has the returned digest.
func shopWithOldExporter(t *testing.T) (e exported, digest string) {
	t.Helper()
	e = newShell(t).writeSite("muster.yaml", stagedSite, "library.yaml", "[node-exporter]")
	doc, digest := exporterVersion(t, "OLD_ARGS=@")
	e.ok("org create acme")
	e.ok("api POST organizations/{org}/applications -f " + e.file("old.json", string(model.ToJSON(doc))))
	e.git("init", "-b", "main")
	e.commit("Add the site")
	return e, digest
}

func (e exported) lock() string {
	text, _ := os.ReadFile(filepath.Join(e.folder, "muster.lock"))
	return string(text)
}

func (e exported) expectExporter(args string) {
	e.t.Helper()
	if got := e.ok("app show node-exporter --download defaults"); !strings.Contains("\n"+got, "\n"+args) {
		e.t.Errorf("the server's copy has %q, want %q", got, args)
	}
}

func TestApplyLocksALibraryApplicationThatItCreates(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite("library.yaml", "[node-exporter]")
	e.ok("org create acme")
	e.ok("plan " + e.folder)
	e.ok("apply " + e.folder + " --dry-run")
	if e.lock() != "" {
		t.Fatalf("a plan has written the lock:\n%s", e.lock())
	}

	e.expect("apply "+e.folder+" --detach", exitDone, "Updated muster.lock: commit it")
	if _, digest := exporterVersion(t, "ARGS=@"); !strings.Contains(e.lock(), digest) ||
		!strings.Contains(e.lock(), "muster: dev") {
		t.Errorf("the lock lacks %s or the program's version:\n%s", digest, e.lock())
	}

	if _, errs, code := e.run("apply " + e.folder + " --detach"); code != exitDone || strings.Contains(errs, "muster.lock") {
		t.Errorf("the second apply exits with %d: %s", code, errs)
	}
}

func TestApplyKeepsTheServersCopyWhenTheLibraryDiffers(t *testing.T) {
	t.Parallel()
	e, digest := shopWithOldExporter(t)
	apply := "apply " + e.folder + " --detach"
	e.ok(apply)
	e.expectExporter("OLD_ARGS")
	if !strings.Contains(e.lock(), digest) || strings.Contains(e.lock(), "muster: dev") {
		t.Errorf("the lock must have only the server's digest %s:\n%s", digest, e.lock())
	}

	revision := e.newestRevision()
	e.unchanged()

	// The pull timer and CI discard the lock.
	e.git("clean", "-ffdx")
	e.unchanged()
	if e.newestRevision() != revision {
		t.Errorf("the same commit has created revision %s", e.newestRevision())
	}

	e.ok("drift mode enforce --app node-exporter")
	e.prints(apply, exitDone, "application node-exporter updated")
	e.unchanged()
	e.expectExporter("OLD_ARGS")
	if out := e.ok("library list"); !strings.Contains(out, "node-exporter (outdated)") {
		t.Errorf("resetting the drift mode has edited the copy:\n%s", out)
	}
}

// Any author can make an application look like another version from the library.
func TestPlanWarnsOfAServersCopyThatNoLockVouchesFor(t *testing.T) {
	t.Parallel()
	e, _ := shopWithOldExporter(t)
	const warning = "has no entry in muster.lock"
	e.expect("plan "+e.folder, exitDone, warning)
	e.expect("apply "+e.folder+" --detach", exitDone, warning)
	if out, errs, _ := e.run("plan " + e.folder); strings.Contains(out+errs, warning) {
		t.Errorf("the plan warns although the version is locked: %s%s", out, errs)
	}
}

func TestEntriesThatApplyHasAddedLeaveTheCheckoutClean(t *testing.T) {
	t.Parallel()
	e, _ := shopWithOldExporter(t)
	apply := "apply " + e.folder + " --detach"
	e.ok(apply)
	e.ok(apply)
	if e.lastApply().Dirty {
		t.Error("the new lock has made the checkout dirty")
	}

	_, current := exporterVersion(t, "ARGS=@")
	e.file("site/muster.lock", "node-exporter: {digest: "+current+"}")
	e.expect(apply, exitDone, "changes that are not in commit")
	e.expectExporter("ARGS=@")
}

func TestApplyRefusesALockedVersionThatNobodyHas(t *testing.T) {
	t.Parallel()
	e, digest := shopWithOldExporter(t)
	e.file("site/muster.lock", "node-exporter: {digest: 0123456789012345, muster: 0.7.1}")
	e.refuses("", exitConflict, "use Muster 0.7.1")
	e.refuses(" --org new", exitConflict, "use Muster 0.7.1")
	e.expect("plan "+e.folder, exitConflict, "muster library upgrade node-exporter")

	// The site would undo this edit, but can't without the original.
	e.ok("app edit node-exporter --upload defaults=" + e.file("defaults", "mine") + " --detach")
	e.file("site/muster.lock", "node-exporter: {digest: "+digest+", muster: 0.1.0}")
	e.refuses("", exitConflict, "use Muster 0.1.0")
	e.file("site/muster.lock", "{}")
	e.refuses("", exitConflict, "no unedited copy")

	for text, says := range map[string]string{
		"node-exporter: {muster: 0.1.0}":        "has no digest",
		"node-exporter: {digest: a, source: b}": "upgrade muster",
		"<<<<<<< HEAD\n":                        "restore the file",
	} {
		e.file("site/muster.lock", text)
		e.refuses("", exitUsage, says)
	}
}

func TestLibraryUpgradeInASiteChangesOnlyTheLock(t *testing.T) {
	e, _ := shopWithOldExporter(t)
	t.Chdir(e.folder)
	e.ok("apply --detach")
	e.commit("Lock the library")
	before := e.lock()
	index := e.db.Local().Index()

	e.expect("library upgrade web", exitUsage, `doesn't take "web" from the library`)
	e.expect("library upgrade node-exporter --batch 1", exitUsage, "--batch would have no effect")
	e.prints("library upgrade node-exporter --dry-run", exitDone, "OLD_ARGS")
	if e.lock() != before {
		t.Errorf("a dry run has changed the lock:\n%s", e.lock())
	}

	e.prints("library upgrade node-exporter", exitDone, "OLD_ARGS", "commit it")
	e.prints("library upgrade node-exporter", exitDone, "already has")
	if out, errs, _ := e.run("library upgrade node-exporter"); strings.Count(out+errs, "\n") != 1 {
		t.Errorf("it claims more than the state of the lock:\n%s%s", out, errs)
	}

	if changed := e.git("status", "--porcelain"); changed != "M muster.lock" || e.db.Local().Index() != index {
		t.Errorf("the upgrade has written to the server, or has changed %q", changed)
	}

	e.commit("Upgrade the exporter")
	e.prints("apply --detach", exitDone, "application node-exporter updated")
	e.expectExporter("ARGS=@")
}

func TestHotfixChangesALibraryApplicationOnlyWithItsLock(t *testing.T) {
	e, _ := shopWithOldExporter(t)
	t.Chdir(e.folder)
	e.ok("apply --detach")
	e.commit("Lock the library")
	e.ok("apply --detach")
	e.ok("promote Alpha --yes --detach")

	e.edit("applications/web.yaml", "v1", "v2")
	e.commit("Fix the page")
	if out := e.ok("apply --hotfix Alpha --detach"); out != "application web updated\n" {
		t.Errorf("the hotfix prints %q", out)
	}

	e.ok("library upgrade node-exporter")
	e.expect("apply --hotfix Alpha --detach", exitConflict, "commit them")
	e.commit("Upgrade the exporter")
	e.prints("apply --hotfix Alpha --detach", exitDone, "application node-exporter updated")
}

func TestLockHasNoEffectOnAnotherSitesCopy(t *testing.T) {
	t.Parallel()
	e, _ := shopWithOldExporter(t)
	e.ok("apply " + e.folder + " --detach")

	other := exported{e.shell, t.TempDir()}
	files := map[string][]byte{"muster.yaml": []byte("site: other\nlibrary: [node-exporter]\n")}
	if err := writeFiles(other.folder, files); err != nil {
		t.Fatal(err)
	}

	other.ok("apply " + other.folder + " --detach")
	if other.lock() != "" {
		t.Errorf("the site has locked another site's copy:\n%s", other.lock())
	}

	_, current := exporterVersion(t, "ARGS=@")
	files["muster.lock"] = []byte("node-exporter: {digest: " + current + "}")
	if err := writeFiles(other.folder, files); err != nil {
		t.Fatal(err)
	}

	other.expect("apply "+other.folder+" --detach", exitDone, "the version in muster.lock has no effect")
	e.expectExporter("OLD_ARGS")
}
