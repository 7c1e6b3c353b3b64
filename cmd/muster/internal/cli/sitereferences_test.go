package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const referencesFile = `site: shop
organization: acme
settings:
  greeting: hello
  db_password: !generate 32
environments:
  Dev: {}
roles:
  all:
    hosts: "*"
    settings: {port: 81}
  shop:
    hosts: env:Dev
    priority: 10
    settings: {port: 82}
    applications:
      store:
        settings:
          password: !ref db_password
          users: [{name: a, password: !ref db_password}]
`

const storeFile = `parameters: [{key: password, schema: {type: string, secret: true}}, {key: users}]
files: [{path: /store, mode: "600", content: "${port} ${password?length} ${(users[0].password == password)?c}"}]
`

func TestSiteWithReferencesIsAppliedExportedAndRenamed(t *testing.T) {
	e, site := shop(t, 1)
	e.writeSite("muster.yaml", referencesFile, "applications/store.yaml", storeFile)
	e.ok("validate --strict " + e.folder)
	e.prints("plan "+e.folder, exitDone, "!generate 32", "h00 receives acme/db_password")
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	site.ExpectFiles("h00", "82 32 true", "hello v1 82")
	e.unchanged()

	copied := exported{e.shell, e.folder + "2"}
	e.ok("export " + copied.folder)
	text, _ := os.ReadFile(filepath.Join(copied.folder, "muster.yaml"))
	if !strings.Contains(string(text), "      store:\n        settings:\n          password: !ref db_password\n") {
		t.Errorf("the export is:\n%s", text)
	}

	e.expect("plan --take-over --detailed-exitcode "+copied.folder, exitDone, "")

	e.edit("muster.yaml", "password: !ref db_password", "password: !ref greeting")
	e.prints("plan "+e.folder, exitDone, `"!ref db_password" -> "!ref greeting"`)

	e.remove("applications/store.yaml")
	e.writeSite("muster.yaml", strings.Replace(referencesFile, "store:", "till:", 1),
		"applications/till.yaml", "renamedFrom: store\n"+storeFile)
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	e.unchanged()

	e.ok("setting set port --ref greeting --role shop --app till --detach")
	e.prints("setting explain port --host h00 --app till", exitDone, "hello", "acme/settings/greeting", "higher priority")
	e.ok("setting delete port --role shop --app till --detach")
	e.ok("role edit all --priority 20 --detach")
	site.Settle()
	e.prints("setting explain port --host h00 -o jsonpath=$.value", exitDone, "81")
	e.ok("secret share db_password --with Dev")
	e.expect("setting list --role shop --app till", exitUsage, "omit --app")
}

func TestApplicationFromGitFollowsItsCommit(t *testing.T) {
	e, _ := shop(t, 0)
	e.env["XDG_CACHE_HOME"] = t.TempDir()
	repository := exported{e.shell, filepath.Join(e.dir, "apps")}
	if err := os.MkdirAll(filepath.Join(repository.folder, "till"), 0o700); err != nil {
		t.Fatal(err)
	}

	e.file("apps/till/application.yaml", "files: [{path: /till, source: till.conf}]\n")
	e.file("apps/till/till.conf", "first\n")
	repository.git("init")
	first := repository.commit("Add till")
	e.file("apps/till/till.conf", "second\n")
	second := repository.commit("Edit till")

	e.file("site/applications/till.yaml", "{git: 'file://"+repository.folder+"', commit: "+first+", path: till}\n")
	e.ok("apply " + e.folder + " --detach")
	e.prints("app show till", exitDone, "//till@"+first, "first")

	e.edit("applications/till.yaml", first, second)
	e.prints("plan "+e.folder, exitDone, "-first", "+second")

	e.edit("applications/till.yaml", second, strings.Repeat("a", 40))
	e.expect("apply "+e.folder, exitUsage, "no such commit")

	// The cache makes the repository unnecessary.
	repository.remove(".git")
	e.edit("applications/till.yaml", strings.Repeat("a", 40), first)
	e.unchanged()
}
