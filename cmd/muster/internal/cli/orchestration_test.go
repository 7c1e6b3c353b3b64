package cli

import (
	"path/filepath"
	"strings"
	"testing"
)

const proceduresFile = `hostgroups:
  first: {hosts: [{environment: Dev, host: h00}]}
  second: {}
webhooks:
  tests: {method: POST, protocol: HTTPS, serverName: ci.example.org, authenticationMethod: NO_AUTH}
orchestrations:
  roll:
    orderedHostGroup: [second, first]
    waves: {batch: 2}
    applicationsOperations:
      - {action: command, host: Dev/h00, argv: [echo, "${_host.name}"]}
      - {action: patch, reboot: if-needed, security: false}
      - {application: web, serviceAction: {name: nginx, action: restart}}
    handlers: {on-port: {triggers: [port]}}
pipelines:
  release:
    stages:
      - name: one
        steps: [{name: a, orchestration: roll, orderedHostGroups: [first]}, {name: b, webhook: tests}]
      - name: two
        steps: [{name: c, orchestration: roll}]
`

func TestSiteHasOrchestrationsAndPipelinesAsAWhole(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite("muster.yaml", shopFile+proceduresFile)
	e.ok("apply " + e.folder + " --detach")
	e.unchanged()
	for _, edit := range [][3]string{ // the text, its replacement, and what the server then lacks
		{", reboot: if-needed", "", "if-needed"},
		{"    waves: {batch: 2}\n", "", "batch"},
		{", orderedHostGroups: [first]", "", "orderedHostGroups"},
		{"    orderedHostGroup: [second, first]\n", "    query: app:web\n", "second"},
		{"      - name: two\n        steps: [{name: c, orchestration: roll}]\n", "", "two"},
	} {
		shown := func() string {
			return e.ok("rollout orchestration show roll -o json") + e.ok("rollout pipeline show release -o json")
		}
		before := shown()
		copied := exported{e.shell, t.TempDir()}
		e.ok("export " + copied.folder)
		e.expect("plan --detailed-exitcode "+copied.folder, exitDone, "")
		e.edit("muster.yaml", edit[0], edit[1])
		e.expect("plan --detailed-exitcode "+e.folder, exitDifferences, "")
		e.ok("apply " + e.folder + " --detach")
		e.unchanged()
		if !strings.Contains(before, edit[2]) || strings.Contains(shown(), edit[2]) {
			t.Errorf("%s was not removed: %s", edit[2], shown())
		}
	}

	e.writeSite()
	e.ok("apply " + e.folder + " --prune --detach")
	e.unchanged()
	if got := e.ok("rollout orchestration list -o name") + e.ok("rollout pipeline list -o name"); got != "" {
		t.Errorf("these were not pruned: %s", got)
	}
}

func TestMistakeInAnOrchestrationOrPipelineNamesItsLine(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	for _, mistake := range [][3]string{
		{"[second, first]", "[second, frist]", `:18: the site has no host group "frist": did you mean "first"?`},
		{"orderedHostGroup: [second, first]", "query: 'app:web ('", ":18: this is not a selector"},
		{"host: Dev/h00", "host: h00", `:21: host: write "h00" as ENVIRONMENT/HOST`},
		{"_host.name", "_host.ip", ":21: orchestration roll: operation 1: ${_host.ip} is unknown"},
		{"action: patch", "action: pach",
			`:22: orchestrations.roll.applicationsOperations[1].action: "pach" is not allowed: did you mean "patch"?`},
		{"action: patch", "position: 7, action: patch",
			":22: orchestrations.roll.applicationsOperations[1].position: unknown key"},
		{"reboot: if-needed", "argv: [x]", ":22: orchestration roll: operation 2: the action patch has no field argv"},
		{"application: web,", "application: wbe,", `:23: the site has no application "wbe"`},
		{"webhook: tests", "webhook: chat", `:29: the site has no webhook "chat": add it to webhooks`},
		{"name: c, orchestration: roll", "name: c",
			`:31: pipeline release: step "c": specify either orchestration or webhook`},
	} {
		e := sh.writeSite("muster.yaml", shopFile+strings.Replace(proceduresFile, mistake[0], mistake[1], 1))
		if _, errs, code := e.run("validate " + e.folder); code == exitDone ||
			!strings.Contains(errs, "muster.yaml"+mistake[2]) {
			t.Errorf("%s: exit %d, %s", mistake[1], code, errs)
		}
	}
}

func TestSiteSetsGatesAndNeedsApprovalToRemoveThem(t *testing.T) {
	t.Parallel()
	const gates = "    gates: {approvalAbove: 0, maxHosts: 5, windows: [sat 02:00-06:00]}\n"
	e := newShell(t).writeSite("muster.yaml", "site: shop\nenvironments:\n  Dev:\n"+gates+"    description: x\n")
	e.ok("apply " + e.folder + " --detach")
	e.unchanged()
	copied := exported{e.shell, t.TempDir()}
	e.ok("export " + copied.folder)
	e.expect("plan --detailed-exitcode "+copied.folder, exitDone, "")
	e.edit("muster.yaml", "maxHosts: 5", "maxHosts: some")
	e.expect("validate "+e.folder, exitUsage, `muster.yaml:4: environment Dev: gates: maxHosts is "some"`)
	e.writeSite("muster.yaml", "site: shop\nenvironments: {Dev: {description: x}}\n")
	e.expect("apply "+e.folder+" --detach", exitStored, "nothing has changed yet")
	e.expect("plan --detailed-exitcode "+copied.folder, exitDone, "")
}

func TestRollingUpgradeExampleAppliesAsItIs(t *testing.T) {
	t.Parallel()

	// An apply may write into the directory, so use a copy.
	e := exported{newShell(t), filepath.Join("..", "..", "..", "..", "examples", "rolling-upgrade")}.copyTo("site")
	e.ok("apply " + e.folder + " --detach")
	e.unchanged()
}
