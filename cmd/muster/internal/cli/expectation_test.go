package cli

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// newUser returns the shell of a new user. Each membership is a group's name, followed by the flags for its level.
func (sh *shell) newUser(name string, memberships ...string) *shell {
	sh.t.Helper()
	password := sh.file(name, name+"'s password")
	sh.ok("user create " + name + " --new-password-file " + password)
	for _, membership := range memberships {
		group, level, _ := strings.Cut(membership, " --")
		args := append([]string{"group", "add", group, name}, strings.Fields(strings.TrimSuffix("--"+level, "--"))...)
		if _, errs, code := sh.runArgs(args...); code != exitDone {
			sh.t.Fatalf("muster %s: %s", args, errs)
		}
	}

	user := *sh
	user.env = maps.Clone(sh.env)
	user.env["MUSTER_USER"] = name
	user.env["MUSTER_PASSWORD_FILE"] = password
	return &user
}

func TestRepeatedEditFailsWhileAHiddenHostLacksIt(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	e.ok("role create all -l env:Dev --detach")
	e.ok("role create first -l name:h00 --detach")
	ray := e.newUser("ray", "users", model.GroupNoAccess+" --host h01")
	unchanged := []string{"setting set greeting hello", "setting set port 80 --env Dev", "setting set a 1 --role all"}
	e.ok("setting set a 1 --role all --detach")
	e.ok("setting set a 1 --role first --detach")
	site.Settle()
	for _, line := range unchanged {
		ray.expect(line, exitDone, "")
	}

	site.SetOnline("h01", false)
	e.ok("host reapply h01 --detach")
	ray.expect(unchanged[0], exitWaitOver, "not applied yet on a host that you may not see")

	site.SetOnline("h01", true)
	site.Failing = []string{"h01"}
	site.Settle()
	for _, line := range unchanged {
		_, errs, code := ray.run(line)
		if code != exitTasksFailed || !strings.Contains(errs, hiddenHost) || strings.Contains(errs, "h01") {
			t.Errorf("muster %s: exit status %d, %s", line, code, errs)
		}
	}

	ray.expect("plan --detailed-exitcode "+e.folder, exitDifferences, hiddenHost)
	ray.expect("setting set a 1 --role first", exitDone, "")

	// Nobody can ask about hosts outside of the objects that they may read.
	e.ok("env create Lab")
	lab := e.newUser("lab", "users --env Lab")
	for _, selector := range []string{"", "?of=environment:Dev", "?of=environment:Missing", "?of=role:all"} {
		lab.expect("api GET organizations/{org}/hosts/_hidden"+selector, exitNotAllowed, "")
	}
}

func TestRepeatedEditFailsWhileAVisibleHostLacksIt(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2, "applications/nginx.yaml", nginxFile)
	e.ok("role create front -l tier=web --app nginx --detach")
	e.ok("setting set greeting=own --host h00 --detach")
	site.Settle()
	site.Failing = []string{"h00"}
	e.expectWhile(site.Settle, "host label h00 tier=web", exitTasksFailed, "Dev/h00")

	for _, line := range []string{
		"host label h00 tier=web", "host label h00 tier=web -o json", "host label -l name:h00 tier=web",
		"host move h00 Dev", "role edit front -l tier=web", "app install web -l name:h*",
		"setting set greeting=own -l name:h00",
	} {
		e.expectWhile(site.Settle, line, exitTasksFailed, "Dev/h00 is failed")
	}

	// These edits are new, or don't concern the failed host.
	for _, line := range []string{
		"host label -l name:h* rack=1", "role edit front --description x", "app install web -l name:h01",
	} {
		e.expectWhile(site.Settle, line, exitDone, "")
	}
}

func TestInventoryRunFailsUnlessAllHostsAnswer(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	site.SetOnline("h00", false)
	e.expect("inventory run facts -l *", exitWaitOver, "not all hosts have answered")
	e.ok("host create planned --env Dev --detach")
	e.expect("inventory run facts -l *", exitTasksFailed, "skipped 1 host without an agent")
}

func TestRunEndsWithTheSummaryOfOtherCommands(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 2)
	errs := e.expectWhile(withChecks(site, "h01"), "run -l * -- true", exitTasksFailed, ": 1 succeeded, 1 failed.\n")
	if !strings.HasPrefix(errs, "Rollout ") || !strings.Contains(errs, " to 2 hosts\nFailed after ") {
		t.Errorf("the output is\n%s", errs)
	}
}

func TestPatchDoesNotTrustTheLastReportOfAnOfflineHost(t *testing.T) {
	t.Parallel()
	e, site := shop(t, 1)
	site.Do(func(tx *state.Tx) error {
		updates := fmt.Appendf(nil, `{"refreshed": %q, "packages": []}`, tx.Now().Format(time.RFC3339))
		return inventory.Put(tx, site.HostRow(site.IDs["h00"]), model.DocumentUpdates, updates)
	})

	site.SetOnline("h00", false)
	for _, line := range []string{"patch h00", "patch -l *"} {
		e.expectWhile(site.Settle, line, exitTasksFailed, "skipped Dev/h00 without a current list of updates")
	}
}
