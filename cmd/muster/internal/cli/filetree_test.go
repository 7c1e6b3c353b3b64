package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
)

// directory creates a directory with files, and returns its path.
func (sh *shell) directory(name string, files fstest.MapFS) string {
	sh.t.Helper()
	dir := filepath.Join(sh.dir, name)
	if err := os.CopyFS(dir, files); err != nil {
		sh.t.Fatal(err)
	}

	return dir
}

// treeEquals checks that the tree t of an application is what a directory has.
func (sh *shell) treeEquals(application, dir string) {
	sh.t.Helper()
	got, err1 := filetree.Unpack([]byte(sh.ok("app show " + application + " --download-tree t")))
	want, err2 := filetree.Read(os.DirFS(dir), ".")
	if err1 != nil || err2 != nil || !reflect.DeepEqual(got, want) {
		sh.t.Errorf("%s has %v (%v), want %v (%v)", application, got, err1, want, err2)
	}
}

func TestTreeSurvivesCloneExportAndApply(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("app create -f " + sh.file("site.yaml", "name: site\ntrees: [{name: t, path: /srv/site}]\n"))
	source := sh.directory("source", fstest.MapFS{
		"bin/run": {Data: []byte("#!/bin/sh\n"), Mode: 0o755},
		"empty":   {Mode: os.ModeDir},
		"logo":    {Data: []byte("\x00\xff")},
		"a.json":  {Data: []byte("one\n")},
	})

	sh.ok("app edit site --upload-tree t=" + source + " --detach")
	if _, errs, code := sh.run("app edit site --upload-tree t=" + sh.file("bad.tar", "no archive") + " --detach"); code == exitDone || !strings.Contains(errs, "not a complete tar") {
		t.Errorf("upload of a string: %d %s", code, errs)
	}

	dir := filepath.Join(sh.dir, "export")
	sh.ok("app create twin --from site")
	sh.ok("export " + dir)
	sh.ok("apply --detach " + dir + " --org directory")
	for _, application := range []string{"site", "twin", "site --org directory"} {
		sh.treeEquals(application, source)
	}

	edited := filepath.Dir(sh.file("export/applications/site/trees/t/a.json", "two\n"))
	if err := os.Remove(filepath.Join(edited, "logo")); err != nil {
		t.Fatal(err)
	}

	sh.ok("app edit site --upload-tree t=" + edited + " --detach")
	sh.treeEquals("site", edited)
	sh.treeEquals("twin", source)
}

func TestManyFilesAreAppliedAndExported(t *testing.T) {
	t.Parallel()
	applyAndExportFiles(t, 200)
}

func applyAndExportFiles(t *testing.T, n int) {
	sh := newShell(t)
	var declared []map[string]string
	files := fstest.MapFS{"muster.yaml": {Data: []byte("{site: big, organization: big}")}}
	for i := range n {
		name := fmt.Sprint("f", i)
		declared = append(declared, map[string]string{"name": name, "path": "/srv/" + name})
		files["applications/many/files/"+name] = &fstest.MapFile{Data: []byte(name)}
	}

	doc := map[string]any{"format": 1, "files": declared}
	files["applications/many/application.yaml"] = &fstest.MapFile{Data: model.ToJSON(doc)}
	dir := sh.directory("big", files)
	copied := filepath.Join(sh.dir, "copied")
	sh.ok("apply --detach " + dir)
	sh.ok("export --org big " + copied)
	sh.ok("apply --detach " + copied + " --org copy")
	sh.prints("app show many --org copy --download f77", exitDone, "f77")
	sh.ok("api PUT organizations/{org}/applications/many/files/f77 --org copy -f " + sh.file("mode.json",
		`{"mode":"600"}`))
	if got := sh.ok("audit list --limit 1 --org copy -o json"); !strings.Contains(got, "document.files[f77].mode") ||
		strings.Contains(got, "f78") {
		t.Errorf("the audit log does not name the one changed file: %.2000s", got)
	}

	sh.ok("org delete copy")
}

// legacyFile is an application with a playbook in the tree t.
const legacyFile = `trees: [{name: t, path: /srv/legacy, include: [roles/galaxy]}]
playbooks: [{tree: t, playbook: site.yml}]
`

// expectNoPassword checks that no file in the tree t of an application contains "hunter2".
func (sh *shell) expectNoPassword(application string) {
	sh.t.Helper()
	tree, err := filetree.Unpack([]byte(sh.ok("app show " + application + " --download-tree t")))
	if err != nil || len(tree.Passwords) > 0 || strings.Contains(fmt.Sprintf("%s", tree.Contents), "hunter2") {
		sh.t.Errorf("the server has a password: %v, %v", tree, err)
	}
}

func TestPasswordsAndIgnoredFilesStayOnTheClient(t *testing.T) {
	t.Parallel()
	const top = "applications/legacy/trees/t/"
	e := newShell(t).writeSite("muster.yaml", "{site: acme, organization: acme}",
		"applications/legacy/application.yaml", legacyFile,
		top+"site.yml", "[]",
		top+"ansible.cfg", "[defaults]\nvault_password_file = open\n",
		top+"open", "hunter2",
		top+".gitignore", ".envrc\n.vault_pass\nroles\nfiles\n*.pyc\n",
		top+".envrc", "hunter2",
		top+".vault_pass", "hunter2",
		top+"roles/galaxy/tasks/main.yml", "[]",
		top+"files/tracked", "x",
		top+"files/tracked.pyc", "x")
	e.git("init")
	e.git("add", "--force", top+"files")
	e.commit("Add")
	e.expect("apply --detach "+e.folder, exitDone, "warning: "+top+"open is not uploaded")
	e.expectNoPassword("legacy")
	e.unchanged()

	// The export is in no repository, so nothing says that Git tracks the directory files.
	copied := exported{e.shell, filepath.Join(e.dir, "export")}
	e.ok("export " + copied.folder)
	copied.unchanged()

	upload := "app edit legacy --detach --upload-tree t="
	e.file("site/"+top+"site.yml", "[] # edited")
	e.expect(upload+filepath.Join(e.folder, top), exitDone, "open is not uploaded")
	e.expectNoPassword("legacy")
	e.unchanged()

	e.git("archive", "--output", "../tree.tar", "HEAD:"+top)
	e.expect(upload+filepath.Join(e.dir, "tree.tar"), exitDone, "tree.tar/open is not uploaded")
	e.expectNoPassword("legacy")

	e.file("site/"+top+"files/untracked", "x")
	e.refuses("", exitUsage, "Ansible would load files/untracked")
	e.expect(upload+filepath.Join(e.folder, top), exitFailed, "Ansible would load files/untracked")
}

func TestApplicationFromGitKeepsItsFilesButNotItsPassword(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite("legacy/application.yaml", legacyFile,
		"legacy/trees/t/site.yml", "[]", "legacy/trees/t/.vault_pass", "hunter2", "legacy/trees/t/.gitignore", "*")
	e.env["XDG_CACHE_HOME"] = t.TempDir()
	e.git("init")
	e.git("add", "--force", ".")
	site := e.secondSite(fmt.Sprintf("applications: {legacy: {git: 'file://%s', commit: '%s', path: legacy}}",
		e.folder, e.commit("Add")))
	e.expect("apply --detach "+site.folder, exitDone, ".vault_pass is not uploaded")
	e.expectNoPassword("legacy")
}
