package cli

import (
	"strings"
	"testing"
)

const webRole = "web: {hosts: 'tier=web', applications: [extra]}\n"

// shopWithTier returns the site shop with a role that selects Dev/h00 and Prod/h01.
func shopWithTier(t *testing.T, more ...string) exported {
	e, hosts := shop(t, 2, append([]string{
		"muster.yaml", strings.Split(shopFile, "hosts:")[0] + "  Prod: {}\n",
		"applications/extra.yaml", "files: [{path: /x, content: x}]",
		"roles.yaml", webRole,
	}, more...)...)
	e.ok("host move Dev/h01 Prod --detach")
	e.ok("host label Dev/h00 tier=web zone=a --detach")
	e.ok("host label Prod/h01 tier=web --detach")
	hosts.Settle()
	return e
}

func (e exported) applyEdit(file, old, now string) {
	e.t.Helper()
	e.edit(file, old, now)
	e.ok("apply " + e.folder + " --detach")
}

func TestSelectorThatEmptiesARoleIsRefused(t *testing.T) {
	t.Parallel()
	e := shopWithTier(t)
	for selector, says := range map[string]string{
		"tier=wbe":             "in Dev, where the role has h00 (labels: tier=web, zone=a)",
		"tier=web zone=a":      "in Prod, where the role has h01 (labels: tier=web)",
		"tier=wbe env:Prod":    "in Prod",
		"env:Dev env:Prod":     "to uninstall the role, delete it",
		"fact.osFamily:debain": "matches no host",
	} {
		e.edit("roles.yaml", "tier=web", selector)
		e.refuses("", exitConflict, says)
		e.refuses(" --only roles", exitConflict, says)
		e.edit("roles.yaml", selector, "tier=web")
	}

	e.edit("roles.yaml", "tier=web", "tier=wbe")
	e.expect("plan "+e.folder, exitConflict, "would be refused: role web")
	e.prints("plan --force "+e.folder, exitDone, "This uninstalls extra", "--force --plan ")
	e.ok("apply --force " + e.folder + " --detach")

	// Having been forced and reverted doesn't make it deliberate.
	e.applyEdit("roles.yaml", "tier=wbe", "tier=web")
	e.edit("roles.yaml", "tier=web", "tier=wbe")
	e.refuses("", exitConflict, "matches no host")
}

func TestDeliberateRemovalsNeedNoFlag(t *testing.T) {
	t.Parallel()
	e := shopWithTier(t)
	for _, edit := range [][2]string{
		{"tier=web", "tier=web env:Dev"}, {"tier=web", "tier=web -env:Dev"}, {"[extra]", "[]"}, {webRole, "{}"},
	} {
		e.applyEdit("roles.yaml", edit[0], edit[1])
		e.applyEdit("roles.yaml", edit[1], edit[0])
	}

	// The same commit gives the hosts the new label.
	e.file("site/hosts.yaml", "{Dev/h00: {labels: {tier: www}}, Prod/h01: {labels: {tier: www}}}")
	e.applyEdit("roles.yaml", "tier=web", "tier=www")
}

func TestRevertsOfAdditionsNeedNoFlag(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1, "applications/extra.yaml", "files: [{path: /x, content: x}]")
	e.file("site/roles.yaml", webRole)
	e.ok("apply " + e.folder + " --detach")
	e.applyEdit("roles.yaml", "tier=web", "name:h00")
	e.applyEdit("muster.yaml", "hello", "unrelated")
	e.applyEdit("roles.yaml", "name:h00", "tier=web")
	e.remove("roles.yaml")
	e.ok("apply " + e.folder + " --detach")
	e.expectNames("role list")
}

func TestSiteThatHasLostItsRolesIsRefused(t *testing.T) {
	t.Parallel()
	const says = `would uninstall extra; nothing was done: restore them, or write "roles: {}"`
	e := shopWithTier(t)
	e.remove("roles.yaml")
	e.refuses("", exitConflict, says)

	e.edit("applications/web.yaml", "v1", "v2")
	e.ok("apply " + e.folder + " --only applications --detach")
	e.edit("muster.yaml", "Prod: {}\n", "Prod: {}\nroles:\n")
	e.refuses(" --force", exitConflict, says)
	e.applyEdit("muster.yaml", "roles:", "roles: {}")
}

func TestSiteThatHasLostItsHostsIsRefusedIfThatUninstalls(t *testing.T) {
	t.Parallel()
	for declared, isRefused := range map[string]bool{
		"applications: [tool]":  true,
		"labels: {kit: full}":   true,
		"applications: [extra]": false, // a role assigns it too
		"settings: {port: 81}":  false,
	} {
		e := shopWithTier(t, "applications/tool.yaml", "files: [{path: /tool, content: x}]",
			"roles.yaml", webRole+"kit: {hosts: kit=full, applications: [tool]}", "hosts.yaml", "Dev/spare: {}")
		e.applyEdit("hosts.yaml", "Dev/spare: {}", "Dev/h00: {"+declared+"}")
		e.remove("hosts.yaml")
		if isRefused {
			e.refuses("", exitConflict, `would uninstall tool; nothing was done: restore them, or write "hosts: {}"`)
			e.file("site/hosts.yaml", "{}")
		}

		e.ok("apply " + e.folder + " --detach")
	}
}

func TestEmptyOrUnmergedFileIsInvalid(t *testing.T) {
	t.Parallel()
	const conflict = "a\n<<<<<<< HEAD\nb\n=======\nc\n>>>>>>> main\n"
	sh := newShell(t)
	for _, c := range []struct {
		says  string
		files []string
	}{
		{"roles.yaml:1: the file is empty", []string{"roles.yaml", ""}},
		{"workflows.yaml:1: the file is empty", []string{"workflows.yaml", "# only a comment\n---\n"}},
		{"web.yaml:1: the file is empty", []string{"applications/web.yaml", "\n"}},
		{"web.yaml:1: the file is empty", []string{"roles/web.yaml", "null\n"}},
		{"muster.yaml:1: the file is empty", []string{"muster.yaml", ""}},
		{"muster.lock: the file is empty", []string{"muster.lock", ""}},
		{"conflict that ends in line 6", []string{"settings.txt", conflict, "muster.yaml",
			strings.Replace(shopFile, "hello", "!text settings.txt", 1)}},
		{"conflict that ends in line 6", []string{"applications/a/a.conf", conflict,
			"applications/a/application.yaml", "files: [{path: /a, source: a.conf}]"}},
		{"conflict that ends in line 6", []string{"applications/a/a.sh", conflict,
			"applications/a/application.yaml", "commands: [{name: a, run: {source: a.sh}}]"}},
	} {
		e := sh.writeSite(c.files...)
		e.expect("validate "+e.folder, exitUsage, c.says)
		e.remove("")
	}
}

func TestPlanOfAPromotionStartsWithItsRemovals(t *testing.T) {
	t.Parallel()
	e, hosts, _ := stagedShop(t)
	e.file("site/applications/extra.yaml", "files: [{path: /x, content: x}]")
	e.file("site/roles.yaml", "all: {hosts: '*', applications: [extra], settings: {"+generatedToken+"}}")
	e.expectWhile(hosts.Settle, "apply "+e.folder, exitDone, "")
	e.expectWhile(hosts.Settle, "promote Alpha --yes", exitDone, "")
	e.file("site/roles.yaml", "{}")
	e.expectWhile(hosts.Settle, "apply "+e.folder, exitDone, "")

	const want = "This uninstalls extra from Alpha/h00, Alpha/h01.\nThis deletes the secret roles/all/settings/token.\n"
	if _, plan, _ := e.run("promote Alpha --yes --detach"); !strings.HasPrefix(plan, want) {
		t.Errorf("the plan is\n%s\nwant it to start with\n%s", plan, want)
	}
}
