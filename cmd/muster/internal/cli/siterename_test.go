package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
)

// shopWithRole returns the applied site shop, whose role web assigns the application extra to two hosts in Dev. The
// installation on h00 has a secret that the site does not declare.
func shopWithRole(t *testing.T) (exported, *coretest.Site) {
	t.Helper()
	e, site := shop(t, 2)
	e.writeSite("muster.yaml", strings.Split(shopFile, "hosts:")[0],
		"roles.yaml", "web: {hosts: 'env:Dev', applications: [extra], settings: {size: 1}}\n",
		"applications/extra.yaml", `format: 2
parameters: [{key: word, value: none}]
files: [{name: x, path: /x, content: '${word} ${size} ${port}'}]
services: [{name: extra, enabled: true}]
handlers:
  - {name: install, on: [_install], do: [{action: restart, resource: "service://extra"}]}
  - {name: uninstall, on: [_uninstall], do: [{action: reload, resource: "service://extra"}]}
`)
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	e.typing("hunter2\n", "secret set word --host Dev/h00 --app extra --detach")
	site.Settle()
	site.TakeWaves()
	return e, site
}

// expectUntouched applies the site, and checks that no host receives anything and that h00 keeps its secret.
func (e exported) expectUntouched(site *coretest.Site, env, app string) {
	e.t.Helper()
	e.ok("apply " + e.folder + " --detach")
	site.Settle()
	site.ExpectWaves()
	site.ExpectSync("h00", model.InSync)
	render := "app render " + app + " x --host " + env + "/h00"
	if got := e.ok(render); !strings.Contains(got, "******** 1 80") {
		e.t.Errorf("without --show-secrets, the file is %q", got)
	}

	if got := e.ok(render + " --show-secrets"); !strings.Contains(got, "hunter2 1 80") {
		e.t.Errorf("the file is now %q", got)
	}

	e.unchanged()
}

func TestRenamedRoleKeepsItsIdentity(t *testing.T) {
	t.Parallel()
	e, site := shopWithRole(t)
	e.ok("setting set manual 1 --role web --detach")
	e.edit("roles.yaml", "web: {", "front: {renamedFrom: web, ")
	if got := e.ok("plan " + e.folder); !strings.HasPrefix(got, "~ role front\n    name: \"web\" -> \"front\"\n\n") {
		t.Errorf("the differences are %q", got)
	}

	e.expectUntouched(site, "Dev", "extra")
	e.expectNames("setting list --role front", "manual", "size")
}

func TestRevertedRenameOfAnApplicationIsNotAReplacement(t *testing.T) {
	t.Parallel()
	e, site := shopWithRole(t)
	rename := func(from, to string) {
		apps := filepath.Join(e.folder, "applications")
		if err := os.Rename(filepath.Join(apps, from+".yaml"), filepath.Join(apps, to+".yaml")); err != nil {
			t.Fatal(err)
		}

		e.edit("roles.yaml", from, to)
	}

	e.edit("applications/extra.yaml", "format: 2", "format: 2\nrenamedFrom: extra")
	rename("extra", "more")
	e.expectUntouched(site, "Dev", "more")

	rename("more", "extra")
	e.edit("applications/extra.yaml", "renamedFrom: extra\n", "")
	e.expectUntouched(site, "Dev", "extra")
}

func TestRenamedApplicationIsNotInstalledAgain(t *testing.T) {
	t.Parallel()
	e, site := shopWithRole(t)
	apps := filepath.Join(e.folder, "applications")
	if err := os.Rename(filepath.Join(apps, "extra.yaml"), filepath.Join(apps, "more.yaml")); err != nil {
		t.Fatal(err)
	}

	e.edit("applications/more.yaml", "format: 2", "format: 2\nrenamedFrom: extra\ndescription: edited, too")
	e.edit("roles.yaml", "[extra]", "[more]")
	e.expectUntouched(site, "Dev", "more")
	e.expectNames("app list", "more", "web")
}

func TestRenamedEnvironmentKeepsItsHostsAndSettings(t *testing.T) {
	t.Parallel()
	e, site := shopWithRole(t)
	e.edit("muster.yaml", "  Dev:\n", "  Live:\n")
	e.edit("roles.yaml", "env:Dev", "env:Live")
	e.refuses("", exitConflict, `has a machine; nothing was done: to rename the environment, add "renamedFrom: Dev"`)

	e.edit("muster.yaml", "    settings: {port: 80}\n",
		"    renamedFrom: Dev\n    settings: {port: 80, more: 1}\nhosts:\n  Live/h01: {settings: {own: 1}}\n")
	e.expectUntouched(site, "Live", "extra")
	e.expectNames("env list", "Live")
	e.expectNames("setting list --host Live/h01", "own")
}

func TestApplicationMovedToAnotherRoleIsNotInstalledAgain(t *testing.T) {
	t.Parallel()
	e, site := shopWithRole(t)
	e.edit("roles.yaml", "web: {hosts: 'env:Dev', applications: [extra],",
		"zall: {hosts: '*', applications: [extra]}\nweb: {hosts: 'env:Dev',")
	e.expectUntouched(site, "Dev", "extra")
}

func TestSiteMustNotUseNameFromBeforeRename(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite()
	const renamed = "environments: {Live: {renamedFrom: Dev}}\n"
	for content, says := range map[string]string{
		renamed + "roles: {web: {hosts: 'env:Dev'}}":                                               `role web still uses the name "Dev"`,
		renamed + "settings: {all: !hosts 'env:Dev'}":                                              `still uses the name "Dev"`,
		renamed + "settings: {a: !setting {link: organizations/acme/environments/Dev/settings/a}}": `still uses the name`,
		"environments: {Live: {renamedFrom: Dev}, Dev: {}}":                                        "environment Dev still uses",
		"environments: {A: {renamedFrom: Dev}, B: {renamedFrom: Dev}}":                             "is also renamed from",
		"hostgroups: {a: {renamedFrom: b}}":                                                        "unknown key",
	} {
		e.expect("validate "+e.secondSite(content).folder, exitUsage, says)
	}
}

func TestOnlyFinalStateOfSiteIsValidated(t *testing.T) {
	t.Parallel()
	e, site := shopWithRole(t)
	e.edit("roles.yaml", "web: {", "follower: {hosts: 'role:web'}\nweb: {")
	e.ok("apply " + e.folder + " --detach")
	site.Settle()

	// After the renames alone, follower names a missing role. The role added selects hosts that it did not have before
	// the environment's rename.
	e.edit("muster.yaml", "  Dev:\n", "  Live:\n    renamedFrom: Dev\n")
	e.file("site/roles.yaml", `added: {hosts: 'env:Live', settings: {size: 1}}
follower: {hosts: 'role:front'}
front: {renamedFrom: web, hosts: 'env:Live', applications: [extra]}
`)
	e.expectUntouched(site, "Live", "extra")

	e.edit("roles.yaml", "added: {hosts: 'env:Live'", "added: {hosts: 'env:Missing'")
	e.refuses("", exitFailed, "Missing")
}

func TestSiteMayDropEnvironmentWithRoleThatSelectsIt(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0, "roles.yaml", "old: {hosts: 'env:Dev', settings: {size: 1}}")
	e.remove("roles.yaml")
	e.writeSite("muster.yaml", "site: shop\norganization: acme\n")
	e.ok("apply " + e.folder + " --detach")
	e.expectNames("env list")
	e.expectNames("role list")
}

func TestRevertedRenameOfARoleAndAnEnvironmentIsARename(t *testing.T) {
	t.Parallel()
	e, site := shopWithRole(t)
	e.ok("setting set manual 1 --role web --detach")
	edits := [][3]string{
		{"roles.yaml", "web: {hosts: 'env:Dev'", "front: {renamedFrom: web, hosts: 'env:Test'"},
		{"muster.yaml", "Dev:", "Test:\n    renamedFrom: Dev"},
	}

	for _, edit := range edits {
		e.edit(edit[0], edit[1], edit[2])
	}

	e.expectUntouched(site, "Test", "extra")
	for _, edit := range edits {
		e.edit(edit[0], edit[2], edit[1])
	}

	e.expectUntouched(site, "Dev", "extra")
	e.expectNames("setting list --role web", "manual", "size")
}
