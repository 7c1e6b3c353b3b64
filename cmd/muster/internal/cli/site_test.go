package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	shopFile = `site: shop
organization: acme
settings:
  greeting: hello
environments:
  Dev:
    settings: {port: 80}
hosts:
  Dev/h00:
    applications: [web]
`
	webFile = `format: 2
parameters:
  - {key: greeting}
  - {key: port, value: 1}
files:
  - name: motd
    path: /etc/motd
    mode: "644"
    content: |
      ${greeting} v1 ${port}
services: [{name: nginx, enabled: true}]
`
)

// writeSite writes the site shop, with further files as pairs of name and content.
func (sh *shell) writeSite(more ...string) exported {
	e := exported{sh, filepath.Join(sh.dir, "site")}
	files := append([]string{"muster.yaml", shopFile, "applications/web.yaml", webFile}, more...)
	for i := 0; i < len(files); i += 2 {
		if err := os.MkdirAll(filepath.Dir(filepath.Join(e.folder, files[i])), 0o700); err != nil {
			sh.t.Fatal(err)
		}

		sh.file("site/"+files[i], files[i+1])
	}

	return e
}

// shop returns the applied site shop, with hosts that have the application web.
func shop(t *testing.T, hosts int, more ...string) (exported, *coretest.Site) {
	t.Helper()
	e := newShell(t).writeSite(append([]string{"muster.yaml", strings.Split(shopFile, "hosts:")[0]}, more...)...)
	e.ok("apply " + e.folder + " --detach")
	world := &coretest.World{T: t, DB: e.db}
	world.Org, world.Env = e.ids()
	return e, world.EnrollHosts(hosts)
}

// unchanged checks that the site has no differences, and that applying it writes nothing.
func (e exported) unchanged() {
	e.t.Helper()
	if got := e.ok("plan "+e.folder) + e.ok("apply "+e.folder+" --detach"); got != "" {
		e.t.Errorf("the site differs: %s", got)
	}
}

func TestSiteIsOneRolloutWithOneChangePerHost(t *testing.T) {
	t.Parallel()
	for _, hosts := range []int{3, 70} { // the changes of the second are planned later
		e, site := shop(t, hosts)
		e.writeSite("applications/extra.yaml", "format: 2\nfiles: [{name: x, path: /x, content: 'extra ${greeting}'}]\n")
		e.edit("muster.yaml", "[web]", "[web, extra]\n    settings: {greeting: own}")
		e.edit("muster.yaml", "hello", "hi")
		e.edit("muster.yaml", "port: 80", "port: 81")
		e.edit("applications/web.yaml", "v1", "v2")
		if got := e.ok("apply " + e.folder + " --dry-run"); strings.Count(got, "+hi v2 81") != 1 ||
			!strings.Contains(got, "+ application extra") {
			t.Errorf("the plan: %s", got)
		}

		rollouts := len(state.Keys[model.RolloutRow](e.db.Local(), model.ObjectsOf(site.Org)))
		e.ok("apply " + e.folder + " --detach")
		site.Settle()
		site.ExpectWaves(hosts)
		site.ExpectFiles("h01", "hi v2 81")
		site.ExpectSync("h00", model.InSync)
		if got := len(state.Keys[model.RolloutRow](e.db.Local(), model.ObjectsOf(site.Org))); got != rollouts+1 {
			t.Errorf("%d hosts: %d rollouts", hosts, got-rollouts)
		}

		if got := e.ok("rollout list --host Dev/h00 -o name"); got != "0\n1\n" {
			t.Errorf("%d hosts: h00 has the changes %q", hosts, got)
		}
	}
}

func TestSecondApplyOfASiteWritesNothingAndAnEditShowsInDiff(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	before := e.db.Local().Index()
	e.unchanged()
	if e.db.Local().Index() != before {
		t.Error("the second apply wrote")
	}

	for _, line := range []string{
		"setting set greeting edited --detach",
		"env edit Dev --drift enforce",
		"api PUT organizations/{org}/applications/web/files/motd --field owner=nobody",
		"api POST organizations/{org}/applications/web/parameters --field name=more --field key=more",
	} {
		e.ok(line)
		e.expect("plan --detailed-exitcode "+e.folder, exitDifferences, "")
		e.ok("apply " + e.folder + " --detach")
		e.unchanged()
	}

	e.ok("setting set greeting nearer --env Dev --detach") // no apply removes it
	e.expect("plan --detailed-exitcode "+e.folder, exitDifferences,
		"settings/greeting of environment Dev is not in the site")
	e.edit("applications/web.yaml", "v1", "```")
	if got := e.ok("plan -o markdown " + e.folder); !strings.Contains(got, "````text\n~ application web") ||
		!strings.Contains(got, "### Hosts") || !strings.Contains(got, "Dev/h00") {
		t.Error(got)
	}
}

func TestBrokenTemplateOfASiteStopsAtTheCanaryUntilItIsCorrected(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 3)
	e.edit("applications/web.yaml", "v1", "${missing}")
	e.refuses("", exitFailed, "would fail on Dev/h00")
	e.edit("applications/web.yaml", "${missing}", "broken")

	// A simulated agent doesn't remember the broken file when it retries the service.
	site.Failing = []string{"h00"}
	for _, port := range []string{"81", "82"} { // an edit that is not a correction stops there, too
		e.writeSite("muster.yaml", strings.Replace(strings.Split(shopFile, "hosts:")[0], "80", port, 1),
			"applications/web.yaml", strings.Replace(webFile, "v1", "broken", 1))
		e.ok("apply " + e.folder + " --canary h00 --detach")
		site.Settle()
		e.expectWhile(site.Settle, "apply "+e.folder, exitTasksFailed, "failed on Dev/h00")
		e.expect("apply --no-repair "+e.folder, exitTasksFailed, "before reaching Dev/h01, Dev/h02: the canary failed")
		site.ExpectFiles("h01")
	}

	site.Failing = nil
	e.edit("applications/web.yaml", "broken", "v2")
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	e.ok("apply " + e.folder)
	site.ExpectFiles("h01", "hello v2 82")
}

func TestSiteIsPacedByTheWavesOfEachEnvironment(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 6)
	e.edit("muster.yaml", "  Dev:\n", "  Test: {}\n  Dev:\n    waves: {batch: 50%, maxFailures: 2}\n")
	e.ok("apply " + e.folder + " --detach")
	e.ok("host move Dev/h04 Test --detach")
	e.ok("host move Dev/h05 Test --detach")
	site.Settle()
	site.TakeWaves()
	site.Failing = []string{"h00"}
	e.edit("muster.yaml", "hello", "hi")
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	site.ExpectWaves(4, 2)
	expectPrinted(e.shell, "plan "+e.folder, "Dev/h00  retry")

	site.Failing = nil
	e.expectWhile(site.Settle, "apply "+e.folder, exitDone, "")
	e.unchanged()
}

func TestTypicalMistakesInASiteNameFileAndLine(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	const top, app = "muster.yaml", "applications/web.yaml"
	for _, c := range [][4]string{
		{top, "    applications", "   settings: {}\n  applications",
			`muster.yaml:11: hosts.applications: this must be an object`},
		{top, "    settings: {port: 80}", "    settings: {port: 80}\n   drift: enforce", "muster.yaml:8: this is not YAML"},
		{top, "  greeting", "\tgreeting", "muster.yaml:4: this is not YAML"},
		{top, "    settings: {port", "    setings: {port",
			`muster.yaml:7: environments.Dev.setings: unknown key: did you mean "settings"?`},
		{top, "[web]", "[wbe]", `muster.yaml:10: the site has no application "wbe": did you mean "web"?`},
		{top, "[web]", "5", "muster.yaml:10: hosts.Dev/h00.applications: this must be"},
		{top, "Dev/h00", "Dve/h00", `muster.yaml:9: hosts: the site has no environment "Dve"`},
		{top, "  greeting: hello", "  greeting: hello\n  greeting: hi",
			`muster.yaml:5: the key "greeting" is already in line 4`},
		{top, "greeting: hello", "greeting:", `muster.yaml:4: setting "greeting" has no value`},
		{top, "hello", "!evn X", `muster.yaml:4: settings.greeting: unknown tag !evn: did you mean "!env"?`},
		{top, "hello", "!env UNSET", "muster.yaml:4: !env: the variable UNSET is not set"},
		{top, "hello", "!file missing", "muster.yaml:4: !file: open"},
		{top, "hello", "!sealed AQ", "this is not a sealed value"},
		{top, "hello", "!hosts (role:web", "muster.yaml:4: this is not a selector"},
		{top, "settings:", "library: [node-exportr]\nsettings:",
			`muster.yaml:3: the library has no application "node-exportr": did you mean "node-exporter"?`},
		{top, "    settings: {port", "    drift: enforse\n    settings: {port",
			`muster.yaml:7: environments.Dev.drift: "enforse" is not allowed: did you mean "enforce"?`},
		{app, `"644"`, "[644]", "web.yaml:8: applications.web.files[0].mode: this must be a string"},
		{app, "[{name: nginx, enabled: true}]", "5",
			"web.yaml:11: applications.web.services: this must be a list, not a whole number"},
		{app, "/etc/motd", "etc/motd", "web.yaml:7: application web: "},
		{app, "${port}", "${port", "web.yaml:10: application web: files[0].content"},
	} {
		e.writeSite()
		e.edit(c[0], c[1], c[2])
		e.refuses("", exitUsage, c[3])
	}

	e.writeSite("enviroments.yaml", "")
	e.expect("validate "+e.folder, exitUsage,
		`enviroments.yaml:1: a site has no such file or directory: did you mean "environments.yaml"?`)
}

func TestValidateRendersASiteAndApplyRepeatsItsWarnings(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.edit("muster.yaml", "port: 80", "prot: 80")
	e.edit("applications/web.yaml", "v1", "{{ port }}")
	const unknown, jinja = `reads the setting "prot": did you mean "port"?`, "web.yaml:10: application web: {{ port }}"
	for _, warning := range []string{unknown, jinja} {
		e.expect("validate "+e.folder, exitDone, warning)
		e.expect("validate --strict "+e.folder, exitUsage, warning)
		e.expect("apply --detach "+e.folder, exitDone, warning)
	}

	e.expect("app create other -f "+e.folder+"/applications/web.yaml", exitDone, "web.yaml:10: {{ port }} is Jinja")
	e.edit("applications/web.yaml", "{{ port }}", "${port.number}")
	e.expect("validate "+e.folder, exitUsage, "web.yaml:10: application web: ")
}

func TestSiteThatTheServerRefusesChangesNothing(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.edit("applications/web.yaml", "value: 1}", "value: 1, schema: {type: integer}}")
	e.edit("muster.yaml", "port: 80", "port: many")
	e.refuses("", exitFailed, "muster.yaml:6: environment Dev: ")
}

func TestApplyDeletesOnlyWhatTheSiteOwns(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.env["WORD"] = "planted"
	e.writeSite("applications/old.yaml", "{}", "jobs.yaml", "", "muster.yaml",
		strings.Replace(shopFile, "environments:\n",
			"  word: !env WORD\n  key: !file ../key\nenvironments:\n  Old:\n  Used:\n", 1)+
			"    settings: {own: 1}\n  Old/spare:\n")
	e.file("key", "planted\n")
	if got := e.ok("plan "+e.folder) + e.ok("plan -o markdown "+e.folder) + e.ok("apply "+e.folder+" -o json --detach") +
		e.ok("setting list") + e.ok("audit list -o json"); strings.Contains(got, "planted") {
		t.Errorf("a secret is shown: %s", got)
	}

	e.unchanged()
	e.ok("app create manual")
	e.ok("setting set manual 1 --detach")
	e.ok("host create manual --env Used")
	e.remove("applications/old.yaml")
	e.writeSite("muster.yaml", strings.Split(shopFile, "hosts:")[0])
	e.refuses("", exitConflict, "environment Used is no longer in the site, but the site does not own host Used/manual")
	e.edit("muster.yaml", "  Dev:\n", "  Used:\n  Dev:\n")
	e.prints("apply "+e.folder+" --dry-run", exitDone, "This deletes the secret settings/key.")
	e.expect("apply "+e.folder+" --yes --detach", exitDone,
		"host Dev/h00 is no longer in the site, but is not deleted: host Dev/h00 has a machine")
	got := strings.Fields(e.ok("app list -o name") + e.ok("env list -o name") +
		e.ok("setting list -o name") + e.ok("setting list --host Dev/h00 -o name") +
		e.ok("app list --host Dev/h00 -o name"))
	if want := "[manual web Dev Used greeting manual]"; fmt.Sprint(got) != want {
		t.Errorf("left are %v, want %s", got, want)
	}

	e.unchanged()
}

func TestExportedSiteHasEveryTypeAndDoesNotDiffer(t *testing.T) {
	t.Parallel()
	sh := newShell(t).fill()
	sh.ok("app create -f " + sh.file("two.yaml", "name: two\n"+webFile))
	sh.ok("setting set linked -f " + sh.file("link.yaml", "link: organizations/acme/settings/domain") +
		" --env Dev --detach")
	sh.ok("setting set odd -f " +
		sh.file("odd.json", `{"value": [" a\n\tb\n", "0644", "true", "", null, "x \n\n", {"<<": 1.50}]}`) + " --detach")
	e := exported{sh, filepath.Join(sh.dir, "site")}
	e.expect("export "+e.folder, exitDone, "secret omitted: environments/Dev settings/word")
	e.unchanged()
	e.ok("apply " + e.folder + " --org copy --detach")
	e.expect("plan --org copy --detailed-exitcode "+e.folder, exitDone, "")
	if got := e.ok("setting list --org copy --host Dev/web2 --platform cloud -o name") +
		e.ok("app show web --download motd --org copy"); got != "size\nhello ${greeting!}\n" {
		t.Error(got)
	}

	e.expect("export "+e.folder, exitConflict, "not empty")
}

func TestRolesOfASiteGiveEachHostOneChange(t *testing.T) {
	t.Parallel()
	for _, hosts := range []int{2, 66} { // the roles of the second reach their hosts later
		e, site := shop(t, hosts)
		e.writeSite("applications/extra.yaml",
			"format: 2\nfiles: [{name: x, path: /x, content: 'extra ${greeting} ${size}'}]\n",
			"roles.yaml", "a: {hosts: '*', applications: [extra]}\nb: {hosts: '*', applications: [web], settings: {size: "+
				"1, greeting: role}}\n")
		e.edit("applications/web.yaml", "v1", "v2")
		e.ok("apply " + e.folder + " --detach")
		site.Settle()
		site.ExpectWaves(hosts)
		site.ExpectSync("h01", model.InSync)
		if got := e.ok("rollout show --host Dev/h01 -o json"); !strings.Contains(got, "/x") ||
			!strings.Contains(got, "/etc/motd") || strings.Contains(got, "ERROR") {
			t.Errorf("%d hosts: %s", hosts, got)
		}

		if hosts > 2 {
			continue
		}

		e.unchanged()
		e.edit("muster.yaml", "[web]", "{extra: {settings: {size: 2}}}")
		e.ok("apply " + e.folder + " --detach")
		e.edit("muster.yaml", "{extra: {settings: {size: 2}}}", "[]")
		e.ok("apply " + e.folder + " --detach") // the role still gives it
		e.expectNames("setting list --host Dev/h00 --app extra")
		e.unchanged()
		e.remove("roles.yaml")
		e.remove("applications/extra.yaml")
		e.ok("apply " + e.folder + " --detach")
		site.Settle()
		e.ok("apply " + e.folder)
		e.unchanged()
	}
}

func TestWaitFailsForAHostThatOnlyARoleOfTheSiteConcerns(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	e.writeSite("muster.yaml", "site: other\norganization: acme\nroles: {all: {hosts: '*', settings: {greeting: broken}}}")
	e.remove("applications/web.yaml")
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	e.expect("apply --no-repair "+e.folder, exitTasksFailed, "failed on Dev/h00")
}

func TestNewSiteAndExampleApplyAsTheyAre(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	e := exported{sh, filepath.Join(sh.dir, "new")}
	e.ok("init --org other " + e.folder)
	e.edit("muster.yaml", `organization: "other"`, "organization: acme")
	e.expect("init "+e.folder, exitDone, "exists already")
	e.expect("validate "+e.folder, exitDone, "site new is valid")
	e.ok("host label Dev/web1 role=example --detach")
	if got := e.ok("apply " + e.folder + " --dry-run"); !strings.Contains(got, "+Welcome to web1.") {
		t.Error(got)
	}

	e.ok("apply " + e.folder + " --detach")
	e.unchanged()

	// An apply may write into the directory, so use a copy.
	e = exported{sh, filepath.Join("..", "..", "..", "..", "examples", "shop")}.copyTo("shop")
	e.ok("apply " + e.folder + " --org shop --detach")
	e.ok("plan --org shop --detailed-exitcode " + e.folder)
}

func TestSiteSetsRenamesAndClearsAfter(t *testing.T) {
	t.Parallel()
	e := exported{newShell(t), "../../../../test/machine/testdata/staged"}.copyTo("site")
	apply := func(edits ...string) {
		t.Helper()
		for i := 0; i < len(edits); i += 2 {
			e.edit("muster.yaml", edits[i], edits[i+1])
		}

		e.ok("apply " + e.folder + " --org acme")
		e.ok("plan --org acme --detailed-exitcode " + e.folder)
	}

	apply()
	e.prints("role list --org acme", exitDone, "AFTER", "db")
	e.expect("role edit db --org acme --after web --detach", exitFailed, "db after web after db")

	apply("\n  db:\n", "\n  sql:\n    renamedFrom: db\n", "after: [db]", "after: [sql]",
		"role:db env:Staging", "role:sql env:Staging", "role:db env:Prod", "role:sql env:Prod")
	e.prints("role show web --org acme -o json", exitDone, `"sql"`)

	apply("    after: [sql]\n", "")
	if got := e.ok("role show web --org acme -o json"); strings.Contains(got, `"after"`) {
		t.Errorf("the role is %s, want it without after", got)
	}
}
