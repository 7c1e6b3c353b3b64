package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/library"
)

const siteToRender = `site: shop
environments:
  Staging: {}
  Prod: {settings: {port: 443}}
roles:
  web: {hosts: tier=web, applications: [web]}
  db: {hosts: "tier=db env:Prod", applications: [postgresql]}
  idle: {hosts: tier=idle}
`

const applicationToRender = `defaults: {port: 80}
compatibility: [{type: debian, minVersion: "13"}, {type: rhel}]
files:
  - {path: /etc/web.conf, content: "${port} ${_facts.os} ${_host.environment}\n"}
  - {path: /etc/old.conf, ensure: absent}
`

// offlineSite writes a site with the application web, for a shell that has no server.
func offlineSite(t *testing.T, site, application string, more ...string) exported {
	sh := &shell{t: t, dir: t.TempDir(), env: map[string]string{}}
	return sh.writeSite(append([]string{"muster.yaml", site, "applications/web.yaml", application}, more...)...)
}

func TestRenderPrintsFilesForEnvironmentAndSystem(t *testing.T) {
	t.Parallel()
	e := offlineSite(t, siteToRender, applicationToRender)
	for flags, want := range map[string]string{
		"--env=Staging":          "80 debian Staging",
		"--env=Prod":             "443 debian Prod",
		"--env=Prod,--os=RHEL 9": "443 rhel Prod",
	} {
		out, errs, code := e.runArgs(append([]string{"render", e.folder, "--role=web"}, strings.Split(flags, ",")...)...)
		if code != exitDone || out != "==> /etc/web.conf <==\n"+want+"\n" || strings.Count(errs, "\n") != 1 {
			t.Errorf("%s: status %d, %q, %q", flags, code, out, errs)
		}
	}

	e.expect("render --role web --env Prod "+e.folder, exitDone, "1 file for role web in Prod on Debian 13")
}

func TestRenderRefusesUnknownTargetsAndMistakes(t *testing.T) {
	t.Parallel()
	e := offlineSite(t, siteToRender, applicationToRender)
	for flags, want := range map[string]string{
		"":                                 "--role: the site has several roles: specify one of",
		"--role webb":                      `no role named "webb": did you mean "web"?`,
		"--role idle":                      "role idle assigns nothing",
		"--role web":                       "--env: role web applies in several environments",
		"--role web --env prod":            `no environment named "prod": did you mean "Prod"?`,
		"--role db --env Staging":          `role db applies in no environment named "Staging": use one of Prod`,
		"--role web --env Prod --os Plan9": "use one of Debian 13, RHEL 9",
	} {
		e.expect("render "+e.folder+" "+flags, exitUsage, want)
	}

	e.edit("applications/web.yaml", "${port}", "${prot}")
	e.expect("render --role web --env Prod "+e.folder, exitUsage, "web.yaml:4: ")
}

func TestRenderMasksSecretsBeforeTemplatesTransformThem(t *testing.T) {
	t.Parallel()
	e := offlineSite(t, `site: shop
settings:
  a: !env SECRET
  b: !file secret
  c: !generate 20
  d: !setting {value: hunter2, schema: {secret: true}}
  e: !ref d
  f: hunter2
  part: !setting {value: {key: hunter2}, schema: {type: object, properties: {key: {secret: true}}}}
roles: {web: {hosts: "*", applications: [web]}}
`, `parameters:
  - {key: f, schema: {type: string, secret: true}}
  - {key: g, value: hunter2, schema: {type: string, secret: true}}
  - {key: h, generate: 20}
  - {key: i, value: "${g?upper_case}"}
files:
  - {path: /f, content: "<#list [a, b, c, d, e, f, g, h, i, part.key] as s>${s?upper_case} ${s?base64}\n</#list>"}
`, "secret", "hunter2")
	e.env["SECRET"] = "hunter2"

	out, errs, code := e.run("render " + e.folder)
	want := "==> /f <==\n" + strings.Repeat("******** KioqKioqKio=\n", 10)
	if code != exitDone || out != want || strings.Contains(errs, "hunter2") {
		t.Errorf("status %d:\n%s%s", code, out, errs)
	}
}

func TestRenderSaysWhatItCannotKnow(t *testing.T) {
	t.Parallel()
	e := offlineSite(t, `site: shop
settings: {peers: !hosts "*", login: !jsonfile login.json}
roles: {web: {hosts: "*", applications: [client, web]}}
`, `parameters: [{key: outside}]
files: [{path: /f, content: "${_host.environment} ${_facts.cpus} ${peers[0].address} ${outside}"}]
`, "applications/client.yaml", `files: [{path: /g, content: "${login.user}"}]`)

	out, errs, code := e.run("render --env Any " + e.folder)
	if code != exitFailed || out != "==> /f <==\nAny 2 192.0.2.10 sample\n" {
		t.Errorf("status %d:\n%s%s", code, out, errs)
	}

	for _, want := range []string{"values for: _facts.cpus, login, outside, peers\n", "muster plan: application client"} {
		if !strings.Contains(errs, want) {
			t.Errorf("expected %q in\n%s", want, errs)
		}
	}
}

func TestRenderIncludesTreesAndLoops(t *testing.T) {
	t.Parallel()
	e := offlineSite(t, `{site: shop, roles: {web: {hosts: "*", applications: [pages, web]}}}`,
		`files: [{path: "/etc/${item}", each: [a, b], content: "${item}"}, {path: /empty, keepContent: true}]`,
		"applications/pages/application.yaml", `trees: [{name: www, path: /srv, templates: ["*.txt"]}]`,
		"applications/pages/trees/www/sum.txt", "${1 + 1}",
		"applications/pages/trees/www/logo", "\x00\xff")
	const want = "==> /empty <==\n\n==> /etc/a <==\na\n==> /etc/b <==\nb\n" +
		"==> /srv/logo <==\n(binary content: use --save)\n==> /srv/sum.txt <==\n2\n"
	if got := e.ok("render " + e.folder); got != want {
		t.Errorf("got\n%s", got)
	}
}

func TestRenderFailsIfLoopNeedsUnknownValue(t *testing.T) {
	t.Parallel()
	e := offlineSite(t, `{site: shop, roles: {web: {hosts: "*", applications: [web]}}}`,
		`{parameters: [{key: outside}], files: [{path: "/${item}", each: "${outside.names}", content: x}]}`)
	e.expect("render "+e.folder, exitFailed, "some files are missing")
}

func TestRenderWorksForWholeLibrary(t *testing.T) {
	t.Parallel()
	site := "site: s\nroles: {all: {hosts: '*', applications: [" + strings.Join(library.Names(), ", ") + "]}}"
	e := offlineSite(t, site, applicationToRender)
	if out := e.ok("render " + e.folder); !strings.Contains(out, "==> /etc/nginx/nginx.conf <==") {
		t.Error(out)
	}
}

func TestRenderSavesOnlyToNewDirectory(t *testing.T) {
	t.Parallel()
	e := offlineSite(t, siteToRender, applicationToRender)
	dir := filepath.Join(e.dir, "out")
	line := "render " + e.folder + " --role web --env Prod --save " + dir
	e.ok(line)
	if got, err := os.ReadFile(dir + "/etc/web.conf"); string(got) != "443 debian Prod\n" {
		t.Errorf("got %q, %v", got, err)
	}

	e.expect(line, exitUsage, "exists already")
	e.expect(line+"/missing/..", exitUsage, "exists already")
}

func TestWrittenFilesCannotLeaveTheirDirectory(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if err := os.Symlink(t.TempDir(), filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}

	for _, name := range []string{"../x", "/etc/../../x", "/link/x"} {
		if err := writeFiles(dir, map[string][]byte{name: nil}); err == nil {
			t.Errorf("%s was written", name)
		}
	}
}
