package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
)

func TestShortYAMLIsCreatedShownAndEdited(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	const start = "defaults:\n  port: 8080\npackages: [cron]\nservices: [cron]\nfiles:\n  - path: /etc/a.conf\n"
	const cron = "cron:\n  - name: clean\n    command: sync\n    schedule: '@daily'\n"
	sh.file("a.conf", "listen ${port};\n")
	file := sh.file("short.yaml", start+"    source: a.conf\n    notify: reload cron\n"+cron)
	sh.ok("app create -f " + file)
	want := "name: short\n" + start + "    notify: reload cron\n    content: |\n      listen ${port};\n" + cron
	if got := sh.ok("app show short"); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}

	// The server finds this mistake, and the message still points to the template's own file.
	sh.file("a.conf", "fine\n${port\n")
	sh.expect("app edit -f "+file+" --detach", exitFailed, "a.conf:2: ")

	// The argument names the application, so the file's name must not rename it.
	sh.ok("app edit short --detach -f " + sh.file("other.yaml", "packages: [at]"))
	sh.editor(`sed -i 's/\[at\]/[at, bc]/' "$1"`)
	sh.ok("app edit short --detach")
	if got := sh.ok("app show short"); got != "name: short\npackages: [at, bc]\n" {
		t.Errorf("after the edits: %s", got)
	}
}

func TestEditorShowsTheLineOfAMistakeAndKeepsComodITsFormat(t *testing.T) {
	sh := newShell(t).seed()
	t.Setenv("TMPDIR", sh.dir)
	seen := filepath.Join(sh.dir, "seen")
	sh.editor(`cp "$1" ` + seen + `
if grep -q accepted "$1"; then sed -i s/^descripton/description/ "$1"; else sed -i '/^name:/a descripton: d' "$1"; fi`)
	sh.ok("app edit web --detach")
	text, err := os.ReadFile(seen)
	if err != nil {
		t.Fatal(err)
	}

	if lines := strings.Split(string(text), "\n"); !strings.Contains(string(text), "line 9: descripton: unknown key") ||
		lines[9-1] != "descripton: d" {
		t.Errorf("the editor has shown\n%s", text)
	}

	if got := sh.ok("app show web"); !strings.HasPrefix(got, "format: 1\nname: web\ndescription: d\n") {
		t.Errorf("after the edit: %s", got)
	}
}

func TestExportedExamplesAndLibraryAreReappliedWithoutAChange(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	site := filepath.Join(sh.dir, "examples")
	if err := os.CopyFS(site, os.DirFS("../../../../examples")); err != nil {
		t.Fatal(err)
	}

	sh.file("examples/muster.yaml", `site: acme
organization: acme
environments: {Dev: {}}
roles:
  all: {hosts: "*", applications: [basics, proxy, mail-aliases, mixed]}
  library: {hosts: "label.no:host", applications: [base, nginx, postgresql, ssh-hardening]}`)
	sh.file("examples/applications/mixed.yaml", `
users: [{name: u, system: false, groups: []}]
files: [{path: /a, content: "", keepContent: false, notify: [restart other, run sync]}]
links: [{path: /l, target: /a, force: false, verbatim: false}]
resources: [{collection: sysctl, attributes: {key: a.b, value: 0}}, {collection: links, attributes: {path: /m, target: /a}}]`)
	sh.file("examples/applications/web.yaml", "packages: [curl]") // EnrollHosts installs it
	e := exported{sh, site}
	e.ok("apply " + site + " --detach")
	e.ok("app create -f " + e.file("old.json", `{"name": "old", "services": [{"name": "s"}]}`))
	e.ok("app edit nginx --description edited --detach") // an unedited copy would be exported without a file

	world := &coretest.World{T: t, DB: e.db}
	world.Org, world.Env = e.ids()
	hosts := world.EnrollHosts(1)
	hosts.Settle()
	hosts.ExpectSync("h00", model.InSync)
	changes := func() int { return strings.Count(e.ok("rollout list --host Dev/h00 -o name"), "\n") }
	before := changes()

	e.folder = filepath.Join(sh.dir, "export")
	e.ok("export " + e.folder)
	for name, want := range map[string]string{"proxy": "notify: reload nginx", "nginx": "\ncommands:", "old": "format: 1"} {
		if text, _ := os.ReadFile(filepath.Join(e.folder, "applications", name+".yaml")); !strings.Contains(string(text), want) {
			t.Errorf("%s is exported without %q:\n%s", name, want, text)
		}
	}

	e.ok("plan --detailed-exitcode " + e.folder)
	e.ok("apply " + e.folder + " --detach")
	for _, name := range []string{"basics", "proxy", "mail-aliases", "mixed"} {
		e.ok("app edit --detach -f " + e.file("shown.yaml", e.ok("app show "+name)))
	}

	hosts.Settle()
	if before == 0 || changes() != before {
		t.Errorf("the host had %d changes, and now has %d", before, changes())
	}
}

func TestFileConvertsComodITsFormatOnlyOnRequest(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("app create -f " + sh.file("old.json", `{"name": "old"}`))
	sh.expect("app edit -f "+sh.file("old.yaml", "packages: [at]"), exitUsage, `add the line "format: 1"`)
	sh.editor(`sed -i "s/^format: 1/packages: [at]/" "$1"`)
	sh.expect("app edit old", exitDone, "format: 1 -> (none)")
	if got := sh.ok("app show old"); got != "name: old\npackages: [at]\n" {
		t.Errorf("after the conversion: %s", got)
	}
}
