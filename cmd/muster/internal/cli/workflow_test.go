package cli

import (
	"path/filepath"
	"strings"
	"testing"
)

const workflowsFile = `hostgroups:
  first: {hosts: [{environment: Dev, host: h00}]}
  second: {}
webhooks:
  tests: {method: POST, protocol: HTTPS, serverName: ci.example.org, authenticationMethod: NO_AUTH}
workflows:
  release:
    stages:
      - {workflow: roll, hostGroups: [first]}
      - {webhook: tests}
      - {name: last, workflow: roll, hosts: env:Dev}
  roll:
    hostGroups: [second, first]
    waves: {batch: 2}
    on: [port, domain]
    schedule: second  tue 22:00 Europe/Berlin
    steps:
      - {run: "echo ${_host.name}", host: Dev/h00}
      - patch: {reboot: if-needed, security: false}
      - service: {app: web, name: nginx, action: RESTART}
      - reboot
      - upgrade-agent:
  stop:
    comoditJob: {action: STOP_HOST, input: environments/Dev/hosts/h00}
`

func TestSiteDeclaresWorkflowsAsAWhole(t *testing.T) {
	t.Parallel()
	e := newShell(t).writeSite("muster.yaml", shopFile+workflowsFile)
	e.ok("apply " + e.folder + " --detach")
	e.unchanged()
	for _, edit := range [][3]string{ // the text, its replacement, and what the server then lacks
		{"reboot: if-needed, ", "", "if-needed"},
		{"    waves: {batch: 2}\n", "", "batch"},
		{"- reboot", "- reapply", `"reboot": {}`},
		{"[port, domain]", "[port]", "domain"},
		{"hostGroups: [second, first]", "hosts: app:web", `"second"`},
		{"    schedule: second  tue 22:00 Europe/Berlin\n", "", "Berlin"},
		{"      - {name: last, workflow: roll, hosts: env:Dev}\n", "", `"last"`},
	} {
		shown := func() string { return e.ok("workflow list -o json") }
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

	_, warning, _ := e.run("workflow edit roll --schedule daily")
	if !strings.Contains(warning, "site shop owns workflows/roll") {
		t.Errorf("an edit of the schedule prints %q", warning)
	}

	e.writeSite()
	e.ok("apply " + e.folder + " --prune --detach")
	e.unchanged()
	if got := e.ok("workflow list -o name"); got != "" {
		t.Errorf("these were not pruned: %s", got)
	}
}

func TestMistakeInAWorkflowNamesItsLine(t *testing.T) {
	t.Parallel()
	sh := newShell(t)
	for _, mistake := range [][3]string{
		{"[second, first]", "[second, frist]", `:23: the site has no host group "frist": did you mean "first"?`},
		{"hosts: env:Dev", "hosts: 'app:web ('", ":21: this is not a selector"},
		{"_host.name", "_host.ip", ":28: workflow roll: steps[0]: ${_host.ip} is unknown"},
		{"- patch:", "- pach:", `:29: workflows.roll.steps[1].pach: unknown key: did you mean "patch"?`},
		{"- reboot", "- rebot", `:31: workflows.roll.steps[3]: "rebot" is not allowed: did you mean "reboot"?`},
		{"app: web,", "app: wbe,", `:30: the site has no application "wbe"`},
		{"webhook: tests", "webhook: chat", `:20: the site has no webhook "chat": add it to webhooks`},
		{"last, workflow: roll", "last, workflow: rol", `:21: the site has no workflow "rol"`},
		{"Europe/Berlin", "Europe/Bonn", `:26: workflow roll: schedule: the time zone "Europe/Bonn" is unknown`},
		{"workflows:", "jobs:", `:16: jobs: unknown key: did you mean "workflows"?`},
	} {
		e := sh.writeSite("muster.yaml", shopFile+strings.Replace(workflowsFile, mistake[0], mistake[1], 1))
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
	e.expect("apply "+e.folder+" --detach", exitWaitOver, "Nothing has changed yet")
	e.expect("plan --detailed-exitcode "+copied.folder, exitDone, "")
}

func TestRollingUpgradeExampleAppliesAsItIs(t *testing.T) {
	t.Parallel()

	// An apply may write into the directory, so use a copy.
	e := exported{newShell(t), filepath.Join("..", "..", "..", "..", "examples", "rolling-upgrade")}.copyTo("site")
	e.ok("apply " + e.folder + " --detach")
	e.unchanged()
}

func TestOneCommandSchedulesAMonthlyPatchRun(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.prints("workflow create monthly -l app:web --patch --reboot if-needed --batch 10% --schedule monthly",
		exitDone, "Next runs:", "-01 00:00 UTC")
	sh.prints("workflow edit monthly --max-failures 2 --paused -o json", exitDone, `"batch": "10%"`, `"maxFailures": 2`)
	sh.prints("workflow list", exitDone, "paused")
	sh.prints("workflow show monthly", exitDone, "patch (reboot: if-needed)")
	sh.prints("workflow edit monthly --step reboot --step run:uptime --paused=false", exitDone, "Next runs:")
	sh.prints("workflow show monthly", exitDone, "  reboot\n  run: uptime\n")
	sh.prints("workflow create other -l app:web", exitUsage, "needs steps")
	sh.prints("workflow create other -l app:web --reboot always", exitUsage, "require --patch")
	sh.prints("workflow edit monthly --env Dev", exitUsage, "pass both")
}
