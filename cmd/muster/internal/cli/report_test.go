package cli

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const nginxFile = `defaults: {port: 80}
services: [nginx]
files:
  - path: /etc/nginx/nginx.conf
    content: listen ${port};
    notify: reload nginx
`

// nginxShop returns a site whose role web assigns nginx to the hosts web1 and web2, whose agents are h00 and h01.
func nginxShop(t *testing.T) (exported, *coretest.Site) {
	t.Helper()
	e, site := shop(t, 3, "applications/nginx.yaml", nginxFile,
		"applications/web.yaml", "files: [{path: /etc/motd, content: hello}]")
	for i, name := range []string{"web1", "web2"} {
		e.ok("host edit " + site.Names[i] + " --detach -f " + e.file("host.yaml", "name: "+name))
	}

	e.ok("role create web --detach -f " + e.file("role.yaml", "{q: 'name:web*', applications: [nginx]}"))
	e.ok("setting set port=8080 --role web --detach")
	site.Settle()
	return e, site
}

// expectTranscript compares the output of a command. In want, 57 stands for any revision, k7qd2mxa for any rollout,
// and 4s for any duration.
func expectTranscript(t *testing.T, got, want string) {
	t.Helper()
	got = regexp.MustCompile(`(?m)^  \.\.\. .*\n`).ReplaceAllString(got, "") // only a slow test prints progress
	pattern := strings.NewReplacer("57", `[0-9]+`, "k7qd2mxa", `[a-z][0-9]\w{6}`, "4s", `[0-9]+s`).Replace(regexp.QuoteMeta(want))
	if !regexp.MustCompile("^" + pattern + "$").MatchString(got) {
		t.Errorf("the output is\n%s\nwant\n%s", got, want)
	}
}

func TestSettingPrintsItsChangeEachHostAndASummary(t *testing.T) {
	t.Parallel()
	e, site := nginxShop(t)
	e.asks = true
	got := e.expectWhile(site.Settle, "setting set port=8443 --role web", exitDone, "")
	expectTranscript(t, got, `Set port on role web: 8080 -> 8443
Revision 57
Rollout k7qd2mxa to 2 hosts
  web1  updated /etc/nginx/nginx.conf, reloaded nginx
  web2  updated /etc/nginx/nginx.conf, reloaded nginx
Done in 4s: 2 changed, 0 failed.
`)

	id := regexp.MustCompile(`Rollout (\w+)`).FindStringSubmatch(got)[1]
	expectPrinted(e.shell, "rollout hosts "+id, "web1", "succeeded")
	expectTranscript(t, e.expectWhile(site.Settle, "setting set port=8443 --role web", exitDone, ""),
		"Set port on role web: 8443\nNo host needed a change.\n")
}

func TestReportNamesTheCauseAndTheOfflineHosts(t *testing.T) {
	t.Parallel()
	e, site := nginxShop(t)
	site.SetOnline("h01", false)
	got := e.expectWhile(site.Settle, "setting set port=broken --role web", exitTasksFailed, "")
	for _, want := range []string{
		"  web1  service nginx of application nginx failed: nginx does not start\n",
		"  web2  waiting: agent offline",
		": 0 changed, 1 failed, 1 offline (web2).\n",
		"service nginx of application nginx failed on Dev/web1: nginx does not start; next: muster rollout retry ",
		"  to undo it: muster revert ",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is missing in\n%s", want, got)
		}
	}

	suggested := regexp.MustCompile(`to see the whole error: muster (.*)`).FindStringSubmatch(got)
	if suggested == nil {
		t.Fatalf("no command is suggested in\n%s", got)
	}

	expectPrinted(e.shell, strings.ReplaceAll(suggested[1], "'", ""), "(nginx): nginx does not start")
	expectPrinted(e.shell, "rollout show", "service nginx of application nginx failed on Dev/web1: nginx does not start")
}

func TestCommandsForOneHostReportTheirResult(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1, "applications/nginx.yaml", nginxFile)
	for _, c := range [][2]string{
		{"app install nginx h00", "updated /etc/nginx/nginx.conf"},
		{"host reapply h00", "updated /etc/motd"},
		{"host reapply h00 web motd", "updated /etc/motd"},
		{"host service restart h00 web nginx", "restarted nginx"},
		{"app uninstall nginx h00", "removed or restored"},
	} {
		got := e.expectWhile(site.Settle, c[0], exitDone, c[1])
		if !strings.Contains(got, " to 1 host\n  h00  ") || !strings.HasSuffix(got, ": 1 changed, 0 failed.\n") {
			t.Errorf("muster %s prints\n%s", c[0], got)
		}
	}

	site.Failing = []string{"h00"}
	e.expectWhile(site.Settle, "host reapply h00", exitTasksFailed, "failed on Dev/h00")
	e.expectWhile(site.Settle, "rollout retry --host h00", exitTasksFailed, "failed on Dev/h00")
	site.Failing = nil
	e.expectWhile(site.Settle, "rollout retry --host h00", exitDone, "1 changed, 0 failed.")
}

func TestDestructionSucceedsOnlyIfThePlatformConfirmsIt(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 3)
	e.ok("platform create cloud -f " + e.file("platform.yaml", "driver: {className: example.Cloud}"))
	site.Do(func(tx *state.Tx) error {
		platform, err := lookup.ByName[model.PlatformRow](tx, site.Org, "cloud")
		for _, name := range []string{"h00", "h01"} {
			machine, _ := state.Edit[model.MachineRow](tx, site.IDs[name])
			machine.PlatformID = platform.ID
			machine.Handle = name
			err = errors.Join(err, state.Put(tx, machine))
		}

		return err
	})

	onWork := func(end func(*state.Tx, *model.MachineWork) error) func() {
		return func() {
			for _, work := range state.List[model.MachineWork](site.DB.Local(), model.OpenMachineWork) {
				site.Do(func(tx *state.Tx) error { return end(tx, work) })
			}
		}
	}

	confirm := onWork(func(tx *state.Tx, work *model.MachineWork) error {
		return machines.RecordDriverResult(tx, work.MachineID, work.Mark, machines.DriverResult{})
	})
	forget := onWork(func(tx *state.Tx, work *model.MachineWork) error {
		if err := machines.AbandonMachine(tx, work.OrgID, work.MachineID); err != nil {
			return err
		}

		return delivery.DeleteMachine(tx, work.OrgID, work.HostID)
	})

	e.expectWhile(confirm, "machine destroy h00 --yes", exitDone, "h00: its machine was destroyed")
	e.expectWhile(forget, "machine destroy h01 --yes", exitTasksFailed, "Dev/h01 may still exist")
	e.expectWhile(confirm, "machine destroy h02 --yes", exitDone, "h02: its machine was only forgotten")
}

func TestReportOfManyHostsIsBounded(t *testing.T) {
	t.Parallel()
	e, site := shop(t, maxHostLines+6)
	last := site.Names[len(site.Names)-1]
	site.Failing = []string{last}
	got := e.expectWhile(site.Settle, "setting set greeting=hi", exitTasksFailed, "  "+last+"  ")
	if strings.Count(got, "updated /etc/motd") != maxHostLines+1 || !strings.Contains(got, "  and 5 more  updated") ||
		!strings.Contains(got, "25 changed, 1 failed.") {
		t.Error(got)
	}
}

// Whether a task has changed something can reveal a secret.
func TestEffectsOfAHostWithSecretsAreHiddenFromReaders(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	got := e.expectWhile(site.Settle, "secret set greeting=hunter2 --host h00", exitDone, "updated /etc/motd")
	if strings.Contains(got, "hunter2") {
		t.Errorf("the secret is printed:\n%s", got)
	}

	password := e.file("ray", "ray's password")
	e.ok("user create ray --new-password-file " + password)
	e.ok("group add readonly ray")
	e.env["MUSTER_USER"] = "ray"
	e.env["MUSTER_PASSWORD_FILE"] = password
	e.expect("rollout show --follow", exitDone, "  h00  done\n")
}

func TestEditPrintsOldAndNewValues(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	e.expectWhile(site.Settle, "host label h00 tier=web", exitDone, "  labels: (none) -> tier=web\n")
	e.expectWhile(site.Settle, "host label h00 tier=db", exitDone, "  labels: tier=web -> tier=db\n")
	e.expectWhile(site.Settle, "env edit Dev --description new", exitDone, "  description: (none) -> new\n")
	e.expectWhile(site.Settle, "setting delete port --env Dev", exitDone,
		"Deleted port from environment Dev: 80 -> (none)")
}

// interrupter is a standard error that calls interrupt before a line with a prefix.
type interrupter struct {
	strings.Builder
	prefix    string
	interrupt func()
}

func (w *interrupter) Write(p []byte) (int, error) {
	if strings.HasPrefix(string(p), w.prefix) {
		w.interrupt()
	}

	return w.Builder.Write(p)
}

func TestInterruptSaysHowToFollowTheRollout(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()

	stderr := &interrupter{prefix: "Rollout ", interrupt: cancel}
	root := Root("dev", func(k string) string { return e.env[k] })
	root.SetErr(stderr)
	status := Execute(ctx, root, strings.Fields("setting set greeting=hi --host h00"))
	suggested := regexp.MustCompile(`continues: follow it with muster (.*)`).FindStringSubmatch(stderr.String())
	if status != exitWaitOver || suggested == nil || !strings.Contains(stderr.String(), "Not finished after") {
		t.Fatalf("exit status %d:\n%s", status, stderr)
	}

	e.expectWhile(site.Settle, suggested[1], exitDone, "  h00  updated /etc/motd")
}

func TestProgressWithoutATerminalIsPrintedAsLines(t *testing.T) {
	t.Parallel()
	var stderr strings.Builder
	root := Root("dev", func(string) string { return "" })
	root.SetErr(&stderr)
	r := newSession(root, nil, nil).newReport()
	progress := model.RolloutProgress{
		Pending: 1,
		Waiting: []model.RolloutWait{{Host: "web1", Step: "1 of 2: Install package nginx (web)", Waiting: "running"}},
	}

	r.update(model.Outcome{Rollouts: []model.RolloutProgress{progress}})
	if stderr.Len() > 0 {
		t.Errorf("short work prints %q", &stderr)
	}

	for range 2 {
		r.progressTime = r.progressTime.Add(-reportInterval)
		r.update(model.Outcome{Rollouts: []model.RolloutProgress{progress}})
	}

	if got := stderr.String(); strings.Count(got, "\n") != 1 || !strings.Contains(got, "web1 is at step 1 of 2: Install") {
		t.Errorf("long work prints %q", got)
	}
}

func TestPlanNamesFilesByPathAndApplication(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 1)
	e.edit("muster.yaml", "hello", "hi")
	expectPrinted(e.shell, "plan "+e.folder, "Update file /etc/motd (web)\n", "+hi v1 80", "muster apply with --plan ")
}

func TestEmptyListSaysHowToAddAnItem(t *testing.T) {
	t.Parallel()
	e, _ := shop(t, 0)
	for line, want := range map[string][2]string{
		"role list":             {"", "No roles found. To add one: muster role create NAME -l SELECTOR\n"},
		"role list -o json":     {"[]\n", ""},
		"role list -o name":     {"", ""},
		"host list -l tier=web": {"", "No hosts match.\n"},
	} {
		stdout, stderr, _ := e.run(line)
		if stdout != want[0] || !strings.Contains(stderr, want[1]) || (want[1] == "" && stderr != "") {
			t.Errorf("muster %s prints %q and %q, want %q", line, stdout, stderr, want)
		}
	}
}

func TestHintOfAnEmptyListKeepsTheLevel(t *testing.T) {
	t.Parallel()
	sh := newShell(t).seed()
	sh.ok("role create front -l tier=front")
	for line, want := range map[string]string{
		"setting list --role front": "muster setting set KEY=VALUE --role front\n",
		"secret list --role front":  "muster secret set KEY --role front\n",
	} {
		if _, stderr, _ := sh.run(line); !strings.Contains(stderr, want) {
			t.Errorf("muster %s prints %q, want %q", line, stderr, want)
		}
	}
}

func TestEveryListHasAHintForWhenItIsEmpty(t *testing.T) {
	t.Parallel()
	var check func(path string, c command) error
	check = func(path string, c command) (err error) {
		path = strings.TrimSpace(path + " " + c.name())
		if _, ok := emptyLists()[path]; !ok && c.name() == "list" && path != "drift list" {
			return fmt.Errorf("add muster %s to emptyLists", path)
		}

		for _, sub := range c.sub {
			err = errors.Join(err, check(path, sub))
		}

		return err
	}

	for _, section := range tree() {
		for _, c := range section.commands {
			if err := check("", c); err != nil {
				t.Error(err)
			}
		}
	}
}

func TestOutputNamesResourcesAsTheyAreOnTheMachine(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1, "applications/base.yaml", `
files: [{path: /etc/a, content: a, notify: run touch /tmp/a}]
commands: [{name: reload, run: "true", check: "false"}]
cron: [{name: backup, schedule: "0 3 * * *", command: /bin/true}]
ini: [{path: /etc/app.ini, section: main, key: Port, value: 80}]
lines: [{path: /etc/issue, line: hello}]
`)
	install := e.ok("app install base h00 --dry-run") + e.expectWhile(site.Settle, "app install base h00", exitDone, "")
	for _, output := range []string{install, e.ok("app uninstall base h00 --dry-run")} {
		output = regexp.MustCompile(`(?m)^     .*\n`).ReplaceAllString(output, "") // the diffs
		if regexp.MustCompile(`#|etc-|-[0-9a-f]{8}`).MatchString(output) {
			t.Errorf("an internal name is printed:\n%s", output)
		}

		for _, want := range []string{"command reload[ ,]", "cron entry backup", "key Port in /etc/app.ini", "line in /etc/issue"} {
			if !regexp.MustCompile(want).MatchString(output) {
				t.Errorf("%q is missing in\n%s", want, output)
			}
		}
	}
}

func TestCommandIsNamedWithoutItsDigest(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1, "applications/db.yaml", "commands: [{run: ./migrate, check: 'false'}]")
	expectPrinted(e.shell, "app install db h00 --dry-run", "+++ b/commands/migrate\n")
	e.ok("app install db h00 --detach")
	site.Lead()

	order := site.Order(site.IDs["h00"], "O1")
	change, _ := state.Get[model.Change](e.db.Local(), order.ChangeID)
	id := lookup.WithTasks(e.db.Local(), change).Tasks[0].Resource
	site.Reply("h00", "O1", agents.StepOutcome{Error: "command " + id + ": its script exited with status 1"})
	expectPrinted(e.shell, "host show h00", "its script exited")
	if got := e.ok("host show h00") + e.ok("rollout show --host h00"); strings.Contains(got, "#") {
		t.Errorf("the output has the internal name %s:\n%s", id, got)
	}
}
