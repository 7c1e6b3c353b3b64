package cli

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
)

func TestApplyRemovesWhatItsPlanShows(t *testing.T) {
	t.Parallel()
	e, hosts := shop(t, 1, "roles.yaml", "all: {hosts: '*', settings: {greeting: bad}}", "applications/old.yaml", "{}")
	hosts.Settle()
	e.edit("roles.yaml", ", settings: {greeting: bad}", "")
	e.remove("applications/old.yaml")

	flags := e.folder + " --only roles"
	e.ok("apply --detach " + flags + planIn(t, e.ok("plan -o markdown "+flags)))
	e.expectNames("setting list --role all")
	e.expectNames("app list", "old", "web")
	hosts.Settle()
	hosts.ExpectFiles("h00", "hello v1 80")
}

func TestApplyClearsOnlyFieldsThatTheSiteHasDeclared(t *testing.T) {
	t.Parallel()
	for _, hosts := range []string{"Dev/h00: {}", "{}"} {
		e, _ := shop(t, 1)
		e.file("site/hosts.yaml", "Dev/h00: {labels: {debug: 'yes'}}")
		e.ok("apply --detach " + e.folder)
		e.ok("host edit Dev/h00 --description manual")

		e.file("site/hosts.yaml", hosts)
		e.prints("plan --detailed-exitcode "+e.folder, exitDifferences, `labels: {"debug":"yes"} -> {}`)
		e.ok("apply --detach " + e.folder)
		if got := e.ok("host show Dev/h00 -o json"); strings.Contains(got, "debug") || !strings.Contains(got, "manual") {
			t.Errorf("the host is %s", got)
		}

		e.ok("host label Dev/h00 rack=7 --detach")
		e.unchanged()
	}
}

func TestPlanNamesManualEdits(t *testing.T) {
	t.Parallel()
	e, hosts := shop(t, 2, "roles.yaml", "all: {hosts: '*', settings: {greeting: v5}}")
	e.ok("setting set unrelated 1 --host Dev/h00 --detach")
	hosts.Settle()
	e.ok("plan --detailed-exitcode " + e.folder)

	e.ok("setting set greeting v4 --host Dev/h01 --detach")
	hosts.Settle()
	const overrides = "Left alone:\n" + `  Dev/h01  greeting is set to "v4" on this host, which overrides the site's "v5"`
	e.prints("plan --detailed-exitcode "+e.folder, exitDifferences, overrides)
	e.prints("plan -o markdown "+e.folder, exitDone, overrides)
	e.expect("apply "+e.folder, exitDone, overrides)

	e.ok("setting set port 81 --env Dev --detach")
	e.edit("muster.yaml", "hello", "hi")
	got := e.ok("plan " + e.folder)
	if !strings.Contains(got, "admin changed setting port of environment Dev at 20") || strings.Count(got, "undoes") != 1 {
		t.Errorf("the plan is:\n%s", got)
	}
}

func TestPlanNamesTheAuthorOfAnEditOnASelection(t *testing.T) {
	t.Parallel()
	e, hosts := shop(t, 2)
	const host = "{labels: {rack: a}, settings: {port: 81, spare: 1}, applications: {web: {settings: {greeting: own}}}}"
	e.file("site/hosts.yaml", "Dev/h00: "+host+"\nDev/h01: "+host)
	e.expectWhile(hosts.Settle, "apply "+e.folder, exitDone, "")

	ray := e.newUser("ray", "users")
	for _, line := range []string{"setting set port=82", "setting set greeting=hi --app web", "host label rack=b"} {
		ray.ok(line + " -l name:h00 --detach")
		hosts.Settle()
	}

	// Nobody else has touched the setting spare, or h01.
	e.file("site/hosts.yaml", "Dev/h00: "+strings.Replace(host, "spare: 1", "spare: 2", 1)+
		"\nDev/h01: "+strings.Replace(host, "81", "83", 1))
	got := e.ok("plan " + e.folder)
	if !strings.Contains(got, "ray changed setting port of host Dev/h00 at 20") || strings.Count(got, "ray changed") != 3 {
		t.Errorf("the plan is:\n%s", got)
	}
}

func TestEveryFormatListsLossesFirst(t *testing.T) {
	t.Parallel()
	e, hosts := shop(t, 1, "applications/extra.yaml", "files: [{path: /x, content: x}]",
		"roles.yaml", "old: {hosts: '*', applications: [extra], settings: {w: !generate 16}}")
	hosts.Settle()
	e.file("site/roles.yaml", "new: {hosts: '*', settings: {w: !generate 16}}")

	order := regexp.MustCompile(`(?s)extra.*roles/old/settings/w.*role(s/| )new`)
	for _, line := range []string{"plan", "plan -o markdown", "plan -o json", "plan -o yaml", "plan -o name"} {
		if got := e.ok(line + " " + e.folder); !order.MatchString(got) {
			t.Errorf("muster %s:\n%s", line, got)
		}
	}

	e.asks = true
	e.expect("apply --detach "+e.folder+planIn(t, e.ok("plan -o markdown "+e.folder)), exitDone,
		"This uninstalls extra from Dev/h00.\nThis deletes the secret roles/old/settings/w.")
}

func TestPlanShowsWhatTheUserWrote(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0, "applications/x.yaml", "files: [{path: /x, content: T1}]", "roles.yaml", "a: {hosts: '*'}")
	e.edit("applications/x.yaml", "T1", "'T1<#if true>&</#if>'")
	e.edit("roles.yaml", "*", "env:Dev")
	e.prints("plan "+e.folder, exitDone, `"T1<#if true>&</#if>"`, `hosts: "*" -> "env:Dev"`)
}

func TestApplyRefusesApplicationsThatUndoEachOther(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1, "applications/a.yaml", "containers: [{name: db, image: 'docker.io/library/postgres:14'}]",
		"applications/b.yaml", "containers: [{name: db, image: 'docker.io/library/postgres:16'}]")
	e.file("site/roles.yaml", "all: {hosts: '*', applications: [a, b]}")
	e.refuses("", exitFailed, "so each undoes the other")
}

func TestRepeatedApplyReportsItsWaitingRequest(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.edit("muster.yaml", "  Dev:\n", "  Dev:\n    gates: {approvalAbove: 0}\n")
	e.ok("apply --detach " + e.folder)

	for i, port := range []string{"81", "82"} {
		e.edit("muster.yaml", fmt.Sprint(80+i), port)
		for range 2 {
			e.expect("apply --detach "+e.folder, exitWaitOver, "")
		}

		if got := strings.Fields(e.ok("approval list -o name")); len(got) != i+1 {
			t.Errorf("after %d edits, the requests are %q", i+1, got)
		}
	}
}

func TestSiteOwnsTheExportedPlatformOfAHost(t *testing.T) {
	t.Parallel()
	e := newShell(t).fill().export()
	if _, errs, code := e.run("apply --detach " + e.folder); code != exitDone || strings.Contains(errs, "the site will own") {
		t.Errorf("exit status %d: %s", code, errs)
	}

	view := e.db.Local()
	org, env := e.ids()
	host, err := lookup.ByName[model.HostRow](view, env, "web2")
	if err != nil {
		t.Fatal(err)
	}

	attached, _, err := lookup.PlatformOf(view, org, host.ID)
	if err != nil || lookup.SiteOf(view, org, attached.ID) == "" {
		t.Errorf("no site owns the platform of web2: %v", err)
	}
}

// manualMachines has only a driver that leaves all work to a person.
type manualMachines struct{ api.Machines }

func (manualMachines) Driver(string) (machines.DriverInfo, bool) {
	return machines.DriverInfo{Name: "FreeDriver"}, true
}

// rackMachines has a driver that installs physical servers.
type rackMachines struct{ manualMachines }

func (rackMachines) Driver(string) (machines.DriverInfo, bool) {
	return machines.DriverInfo{Name: "Rack", Physical: true}, true
}

func TestServerIsInstalledOnlyWithDestroy(t *testing.T) {
	t.Parallel()
	sh := newShellWith(t, nil, func(cfg *api.Config, _ string) { cfg.Machines = rackMachines{} })
	e := sh.writeSite("muster.yaml", strings.Split(shopFile, "hosts:")[0],
		"platforms.yaml", "rack: {driver: {className: org.example.Rack}}",
		"hosts.yaml", "Dev/db1: {machine: true, platform: rack, applications: [nginx]}")
	for _, flags := range []string{"", " --only environments"} {
		e.expect("apply "+e.folder+" --timeout 5s"+flags, exitWaitOver, "apply again with --destroy 'Dev/db1'")
	}

	e.expectGreeting("hello")
	e.expectSiteProblem("shop  blocked")
	e.prints("plan --detailed-exitcode "+e.folder, exitDifferences, "its server may be in use")
	e.prints("plan --destroy db1 "+e.folder, exitDone, "when it boots from the network; then install nginx\n")
	e.prints("machine provision Dev/db1 --dry-run", exitDone, "planned once the machine has reported")
	e.prints("apply --detach --destroy db1 "+e.folder, exitDone, "machine Dev/db1 is being created")
}

func TestPlanFailsForANewMachineUnlessItsErrorMayPass(t *testing.T) {
	t.Parallel()
	const site = `site: shop
organization: acme
environments: {Dev: {}}
platforms: {rack: {driver: {className: ` + model.FreeDriver + `}}}
settings: {peers: !hosts 'env:Dev', word: x}
roles: {debian: {hosts: 'fact.os:debian', settings: {flavor: deb}}}
hosts: {Dev/db1: {machine: true, platform: rack, applications: [db]}}
`
	sh := newShellWith(t, nil, func(cfg *api.Config, _ string) { cfg.Machines = manualMachines{} })
	sh.ok("org create acme")
	for expression, status := range map[string]int{
		"word?number":      exitFailed,
		"_facts.address":   exitDone,
		"peers[0].address": exitDone,
		"flavor":           exitDone,
	} {
		e := sh.writeSite("muster.yaml", site,
			"applications/db.yaml", "files: [{name: conf, path: /conf, content: '${"+expression+"}'}]")
		out, errs, got := e.run("plan " + e.folder)
		says := map[int]string{exitFailed: "would fail: ", exitDone: "can't be checked: "}[status]
		if got != status || !strings.Contains(out, says) {
			t.Errorf("%s: got status %d, want %d and the error:\n%s%s", expression, got, status, out, errs)
		}
	}
}

func TestMachineStaysWithoutDestroy(t *testing.T) {
	t.Parallel()
	sh := newShellWith(t, nil, func(cfg *api.Config, _ string) { cfg.Machines = manualMachines{} })
	e := sh.writeSite("muster.yaml", strings.Split(shopFile, "hosts:")[0],
		"platforms.yaml", "rack: {driver: {className: "+model.FreeDriver+"}}",
		"hosts.yaml", "Dev/db1: {machine: true, platform: rack, settings: {port: 81}}")
	e.ok("apply --detach " + e.folder)

	e.remove("hosts.yaml")
	e.edit("muster.yaml", "hello", "hi")
	for _, flags := range []string{"", " --destroy db2"} {
		e.expect("apply --detach "+e.folder+flags, exitWaitOver, "apply again with --destroy 'Dev/db1'")
	}

	e.expectGreeting("hi")
	e.expectNames("setting list --host Dev/db1", "port")
	e.prints("plan --detailed-exitcode "+e.folder, exitDifferences, "Left alone:")
	e.prints("apply --detach --destroy db1 "+e.folder, exitDone, "machine Dev/db1 is being deleted")
}

func TestSiteStillOwnsTheLabelsOfAMachineThatReturns(t *testing.T) {
	t.Parallel()
	const host = "Dev/db1: {machine: true, platform: rack, labels: {tier: db}}"
	sh := newShellWith(t, nil, func(cfg *api.Config, _ string) { cfg.Machines = manualMachines{} })
	e := sh.writeSite("muster.yaml", strings.Split(shopFile, "hosts:")[0],
		"platforms.yaml", "rack: {driver: {className: "+model.FreeDriver+"}}", "hosts.yaml", host)
	e.ok("apply --detach " + e.folder)
	e.edit("hosts.yaml", host, "{}")
	e.expect("apply --detach "+e.folder, exitWaitOver, "--destroy")
	e.applyEdit("hosts.yaml", "{}", host)
	e.applyEdit("hosts.yaml", "tier: db", "")
	e.expectNames("host list -l tier=db")
}
