package cli

import (
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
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
    action: {do: stop, host: Dev/h00}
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
		e.expect("plan --take-over --detailed-exitcode "+copied.folder, exitDone, "")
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
	e.ok("apply " + e.folder + " --detach")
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
	e.expect("plan --take-over --detailed-exitcode "+copied.folder, exitDone, "")
	e.edit("muster.yaml", "maxHosts: 5", "maxHosts: some")
	e.expect("validate "+e.folder, exitUsage, `muster.yaml:4: environment Dev: gates: maxHosts is "some"`)
	e.writeSite("muster.yaml", "site: shop\nenvironments: {Dev: {description: x}}\n")
	e.expect("apply "+e.folder+" --detach", exitWaitOver, "Nothing has changed yet")
	e.expect("plan --take-over --detailed-exitcode "+copied.folder, exitDone, "")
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

// upgradeAndRelease has a workflow of each kind, with everything that they refer to.
const upgradeAndRelease = `site: shop
organization: acme
environments: {Dev: {}, Test: {}, Prod: {}}
roles:
  web: {hosts: "name:h*"}
webhooks:
  smoke-tests: {method: POST, protocol: HTTPS, serverName: ci.example.org, authenticationMethod: NO_AUTH}
workflows:
  upgrade:
    hosts: role:web
    schedule: 0 3 * * sat Europe/Brussels
    steps:
      - {run: "lbctl drain ${_host.name}", host: lb}
      - patch: {reboot: if-needed}
      - check: curl -fsS localhost:8080
      - {run: "lbctl ready ${_host.name}", host: lb}
  release:
    stages:
      - {workflow: upgrade, hosts: role:web env:Test}
      - {webhook: smoke-tests}
      - {workflow: upgrade, hosts: role:web env:Prod}
`

// playWorkflows returns a function that plays the agents, the webhooks and the leader. It appends their work to done.
func playWorkflows(site *coretest.Site, done *[]string) func() {
	call := func(_ context.Context, hook *model.Webhook, _ string) model.DeliveryRecord {
		*done = append(*done, "webhook "+hook.Name)
		return model.DeliveryRecord{}
	}

	stages := rollout.StageRunner{Store: site.DB, World: site.Runner().World, Call: call}
	return func() {
		_, err := stages.Step(site.T.Context(), state.NewWatchSet())
		site.Must(err)
		site.Lead()
		for _, name := range site.Names {
			if change := agents.FirstOpen(site.DB.Local(), site.IDs[name]); change != nil {
				*done = append(*done, name+": "+change.Description)
			}
		}

		site.Work()
		for _, execution := range state.List[model.ExecutionRow](site.DB.Local(), model.OpenExecutions) {
			command, err := state.DecodedContent[model.CommandPayload](site.DB.Local(), site.Org, execution.PayloadDigest)
			site.Must(err)
			*done = append(*done, execution.AgentID+": "+command.Argv[len(command.Argv)-1])
			endExecution(site, execution, "")
		}
	}
}

func TestUpgradeAndReleaseWorkflowsRun(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 3)
	e.ok("host edit h02 --detach -f " + e.file("host.yaml", "name: lb"))
	e.writeSite("muster.yaml", upgradeAndRelease, "settings.yaml", "{greeting: hello, port: 80}")
	e.ok("apply " + e.folder + " --detach")
	e.ok("host move h00 Test --detach")
	e.ok("host move h01 Prod --detach")
	site.Settle()
	for _, name := range site.Names {
		site.Do(func(tx *state.Tx) error {
			const updates = `{"refreshed": %q, "packages": [{"name": "tls", "installed": "1", "offered": "2"}]}`
			report := fmt.Appendf(nil, updates, tx.Now().Format(time.RFC3339))
			return inventory.Put(tx, site.HostRow(site.IDs[name]), model.DocumentUpdates, report)
		})
	}

	turn := func(host string) string {
		return fmt.Sprintf("h02: lbctl drain %s\n%[1]s: Install updates\n%[1]s: curl -fsS localhost:8080\nh02: lbctl ready %[1]s\n", host)
	}

	for name, want := range map[string]string{
		"upgrade": turn("h00") + turn("h01"),
		"release": turn("h00") + "webhook smoke-tests\n" + turn("h01"),
	} {
		// muster workflow run would first wait for these agents to refresh their package index.
		e.ok("api PUT organizations/acme/workflows/" + name + "/_run")
		var done []string
		e.expectWhile(playWorkflows(site, &done), "workflow history --follow --timeout 30s "+name, exitDone, "2 of 2 hosts succeeded")
		if got := strings.Join(done, "\n") + "\n"; got != want {
			t.Errorf("workflow %s has done\n%s\nwant\n%s", name, got, want)
		}
	}

	release := strings.Fields(e.ok("workflow history release -o name"))[0]
	expectPrinted(e.shell, "rollout hosts "+release, "h00", "h01")
	expectPrinted(e.shell, "workflow show upgrade", "Sat ", " 03:00 CE")
}

func TestRunOfOnlyAWebhookHasNoHosts(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 0)
	hook := `{"name": "tests", "method": "POST", "protocol": "HTTPS", "serverName": "ci.example.org",
		"authenticationMethod": "NO_AUTH"}`
	e.ok("api POST /organizations/acme/webhooks/ -f " + e.file("hook.json", hook))
	e.ok("workflow create ping -f " + e.file("ping.yaml", "stages: [{webhook: tests}]"))
	e.expectWhile(playWorkflows(site, new([]string)), "workflow run ping", exitDone, "webhook tests: succeeded")
	id := strings.TrimSpace(e.ok("workflow history ping -o name"))
	for _, verb := range []string{"hosts", "show", "show --follow", "output"} {
		e.expect("rollout "+verb+" "+id, exitDone, "")
	}
}

func TestOutputCallsThemWorkflows(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	const create = "workflow create night -l app:web --step reboot --schedule daily"
	stages := "workflow create night2 -f " + sh.file("stages.yaml", "stages: [{workflow: night}]")
	for _, c := range [][2]string{
		{create + " --dry-run", "Nothing was done.\n1 workflow would be created.\n"},
		{create, ""},
		{stages, ""},
		{"workflow delete night2 --dry-run", "1 workflow would be deleted."},
		{"search night -o csv", "\nnight,workflow,,/organizations/acme/workflows/night\nnight2,workflow,"},
		{"events", "workflow.created"},
		{"audit list --kind workflow", "created workflows/night2"},
		{"audit list --kind workflow -o json", `"object": "workflows/night"`},
	} {
		// The value of an audited field is quoted as it is stored.
		got := regexp.MustCompile(`"after": .*|"(path|field)": .*`).ReplaceAllString(sh.ok(c[0]), "")
		if !strings.Contains(got, c[1]) || regexp.MustCompile(`orchestration|pipeline|\bjob`).MatchString(got) {
			t.Errorf("muster %s prints\n%s\nwant %q", c[0], got, c[1])
		}
	}
}

func TestSiteRefusesWorkflowsThatCannotRun(t *testing.T) {
	t.Parallel()
	for _, edit := range [][3]string{ // the text, its replacement, and the error
		{"hosts: env:Dev", "hosts: web", `bare word "web"`},
		{"do: stop, host: Dev/h00", "do: stop", "host is missing"},
		{"do: stop", "do: stop, app: web, handler: reload", "no effect on stop"},
		{"do: stop", "do: handler", "specify the app and the handler"},
	} {
		e := newShell(t).writeSite("muster.yaml", shopFile+strings.Replace(workflowsFile, edit[0], edit[1], 1))
		if _, errs, code := e.run("apply " + e.folder + " --detach"); code == exitDone || !strings.Contains(errs, edit[2]) {
			t.Errorf("%s: exit status %d, %s; want %q", edit[1], code, errs, edit[2])
		}
	}
}
