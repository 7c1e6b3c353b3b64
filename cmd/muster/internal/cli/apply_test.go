package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/rules/rulestest"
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
	sh.ok("comodit export " + e.folder)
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

// refuses checks that apply fails with and without --dry-run, and writes nothing.
func (e exported) refuses(flags string, status int, says string) {
	e.t.Helper()
	before := e.db.Local().Index()
	e.expect("apply "+e.folder+flags+" --dry-run", status, says)
	e.expect("apply "+e.folder+flags+" --detach", status, says)
	if e.db.Local().Index() != before {
		e.t.Errorf("apply%s was refused after a write", flags)
	}
}

func TestApplyRefusesAMaskWithoutASource(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	e := sh.export("setting set word --env Dev" + sh.secretFile() + " --detach")
	e.edit("environments/Dev/definition.json", `"word"`, `"renamed"`)
	e.refuses(" --prune", exitConflict, "environments/Dev settings/renamed")
	e.expect("diff "+e.folder, exitDone, "secret environments/Dev settings/renamed")
	e.expect("setting set copy -f "+sh.file("shown.json", sh.ok("setting show word --env Dev -o json"))+" --detach",
		exitUsage, "has a mask")
}

func TestApplyChangesASecretWhoseSchemaTheFolderLacks(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	e := sh.export("setting set word before --env Dev --detach",
		"api POST organizations/{org}/applications/web/parameters --field name=W --field key=word")
	sh.ok("api PUT organizations/{org}/applications/web/parameters/W -f " + sh.file("p.yaml", "schema: {secret: true}"))
	e.edit("environments/Dev/definition.json", "before", "after")
	sh.ok("apply " + e.folder + " --only environments --detach")
	if got := sh.ok("setting show word --env Dev --show-secrets"); !strings.Contains(got, "after") {
		t.Error(got)
	}
}

func TestPruneKeepsSecretsAndHostsWithMachines(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	e := sh.export()
	sh.ok("setting set word --env Dev" + sh.secretFile() + " --detach")
	sh.ok("setting set plain 1 --env Dev --detach")
	e.remove("environments/Dev/hosts/web1")
	_, errs, code := sh.run("apply " + e.folder + " --prune --detach")
	if code != exitDone || !strings.Contains(errs, "settings/word of environment Dev is not pruned") ||
		!strings.Contains(errs, "host Dev/web1 has a machine") {
		t.Errorf("exit %d, %s", code, errs)
	}

	if got := sh.ok("setting list --env Dev -o name") + sh.ok("host list --env Dev -o name"); got != "word\nweb1\n" {
		t.Errorf("left are %q", got)
	}

	sh.ok("env create New")
	sh.ok("setting set word --env New" + sh.secretFile() + " --detach")
	e.refuses(" --prune", exitConflict, "environment New would be deleted with the secret settings/word")
}

func TestApplyRefusesBeforeItsFirstWrite(t *testing.T) {
	t.Parallel()
	e := newShell(t).seed().export("host create web2 --app web --env Dev", "host create web3 --app web --env Dev")
	e.edit("environments/Dev/definition.json", `"description": "x"`, `"description": "y"`)
	e.edit("environments/Dev/hosts/web3/definition.json", `"description": ""`, `"drift": "never"`)
	e.refuses("", exitFailed, `host Dev/web3: drift is "never"`)
	e.edit("environments/Dev/hosts/web3/definition.json", `"never"`, `""`)
	e.remove("applications/web")
	e.remove("environments/Dev/hosts/web2/applications/web.json")
	e.refuses(" --prune", exitConflict, "is installed on")
}

func TestDryRunOfApplyConsidersEarlierSteps(t *testing.T) {
	t.Parallel()
	e := newShell(t).seed().export("app create old", "host create web2 --app old --env Dev")
	e.remove("applications/old")
	e.remove("environments/Dev/hosts/web2/applications/old.json")
	e.edit("applications/web/definition.json", `"files": [`, `"files": [{"name": "new", "path": "/new"},`)
	e.edit("applications/web/definition.json", "file://motd", "file://wrong")
	e.refuses(" --prune", exitFailed, `names the file "wrong"`)
	e.edit("applications/web/definition.json", "file://wrong", "file://new")
	if got := e.ok("apply " + e.folder + " --prune --dry-run"); !strings.Contains(got,
		"application old depends on an earlier step") {
		t.Error(got)
	}

	if got := e.ok("apply " + e.folder + " --prune --detach"); !strings.Contains(got, "application old deleted") {
		t.Error(got)
	}
}

func TestApplicationsOfAHostInAFolderCount(t *testing.T) {
	t.Parallel()
	e := newShell(t).seed().export()
	e.edit("environments/Dev/hosts/web1/definition.json", `"applications": []`, `"applications": ["web"]`)
	e.refuses("", exitUsage, `"applications" is ["web"], but the files beside it describe []`)
	e.remove("environments/Dev/hosts/web1/applications")
	if got := e.ok("apply " + e.folder + " --detach"); !strings.Contains(got, "application on host Dev/web1/web created") {
		t.Error(got)
	}
}

func TestApplyNamesWhatHasNoEffect(t *testing.T) {
	t.Parallel()
	e := newShell(t).seed().export()
	e.refuses(" --only applications/web --only applications/aa", exitUsage,
		"--only applications/aa: nothing is described there")
	e.file("folder/applications/web/definition.yaml", "")
	e.expect("apply "+e.folder+" --detach", exitDone, "applications/web/definition.yaml is ignored")
	e.edit("applications/web/definition.json", `"mode"`, `"permissions"`)
	e.refuses("", exitUsage, `files[0]: there is no field "permissions"`)
}

func TestRepeatedWaitFailsWhileHostsLackTheirDescription(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	world := &rulestest.World{T: t, DB: sh.db}
	world.Org, world.Env = sh.ids()
	site := world.EnrollHosts(2)
	e := sh.export("setting set greeting hello --detach")
	site.Settle()
	e.expect("apply "+e.folder+" --timeout 1m --only applications", exitDone, "")
	e.edit("applications/web/files/motd", "hello", "broken")
	sh.ok("apply " + e.folder + " --canary h00 --detach")
	site.Settle()
	e.expect("apply "+e.folder+" --timeout 1m", exitTasksFailed, "")
	sh.ok("rollout cancel")
	e.edit("applications/web/files/motd", "broken", "hello")
	site.Settle()
	e.expect("apply "+e.folder+" --timeout 1m", exitTasksFailed, "Dev/h00 is failed")
	e.expect("app edit web --upload motd="+
		filepath.Join(e.folder, "applications/web/files/motd")+" --timeout 1m", exitTasksFailed, "Dev/h00 is failed")
	e.expect("setting set greeting --timeout 1m -f "+sh.file("same.yaml", "value: hello"),
		exitTasksFailed, "Dev/h00 is failed")
	e.expect("setting set greeting hello --timeout 1m", exitTasksFailed, "Dev/h00 is failed")
}

// ids returns the ids of the organization and the environment of seed.
func (sh *shell) ids() (org, env string) {
	return strings.TrimSpace(sh.ok("org show acme -o jsonpath={.uuid}")),
		strings.TrimSpace(sh.ok("env show Dev -o jsonpath={.uuid}"))
}

func TestApplyChangesVersionsSchemasAndFalseValues(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	e := sh.export("setting set word planted --env Dev --detach",
		"app edit web -f "+sh.file("p.yaml", `{format: 1, packages: [{name: a, version: "1.1"}, {name: b}]}`)+" --detach")
	e.edit("environments/Dev/definition.json", `"key"`, `"schema": {"secret": true}, "key"`)
	for _, change := range [][2]string{{`"1.1"`, `"1.2"`}, {`"name": "b"`, `"name": "b", "hold": false`}} {
		e.edit("applications/web/definition.json", change[0], change[1])
		if got := sh.ok("apply " + e.folder + " --detach"); !strings.Contains(got, "application web updated") {
			t.Errorf("%s: %s", change[1], got)
		}
	}

	if got := sh.ok("setting list --env Dev") + sh.ok("plan "+e.folder); strings.Contains(got, "planted") ||
		strings.Contains(got, "~") {
		t.Error(got)
	}
}

func TestApplyGivesAHostAnotherDistribution(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	e := sh.export("distribution create old", "distribution create new", "host create web2 --distribution old --env Dev")
	sh.ok("setting set word --host Dev/web2 --distribution old" + sh.secretFile() + " --detach")
	sh.ok("setting set plain 1 --host Dev/web2 --distribution old --detach")
	e.edit("environments/Dev/hosts/web2/definition.json", `"old"`, `"new"`)
	e.edit("environments/Dev/hosts/web2/distribution.json", `"old"`, `"new"`)
	e.refuses("", exitConflict, "with the secret settings/word")
	sh.ok("setting delete word --host Dev/web2 --distribution old --detach")
	sh.ok("apply " + e.folder + " --prune --detach")
}
