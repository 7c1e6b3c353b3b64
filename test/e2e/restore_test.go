package e2e

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// muster runs the command-line client against the first node, as the administrator.
func (r *rig) muster(args ...string) string {
	r.t.Helper()
	args = append(args, "--server", r.site.Nodes[0].API(), "--user", "admin", "--password-file",
		r.site.AdminPasswordFile())
	out, err := exec.CommandContext(r.ctx, filepath.Join(testenv.Programs(r.t), "muster"), args...).CombinedOutput()
	if err != nil {
		r.t.Fatalf("muster %s: %v\n%s", strings.Join(args, " "), err, out)
	}

	return string(out)
}

// TestRestoreWhileAgentRuns saves a snapshot while two rollouts wait for one unsent change. That change is then planned
// again, the agent finishes it and a later one, and the snapshot is restored twice. Each script must have run exactly
// once, and a new change must succeed. The snapshot's version of the change never ran, so it must not count as done.
func TestRestoreWhileAgentRuns(t *testing.T) {
	t.Parallel()
	r := &killRig{rig: startSite(t, site.Config{Nodes: 1})}
	a, err := r.site.StartAgent(site.AgentConfig{
		Host:      "victim",
		TokenFile: r.enrollToken(1),
		Root:      filepath.Join(r.dir, "root"),
	})
	if err != nil {
		t.Fatal(err)
	}

	r.agent = a
	r.waitState("victim", model.HostReady)
	doc, texts := killApplication()
	r.application(doc, texts)
	r.install("victim", "lines")
	set := func(op string, round int) {
		r.set("context", op, r.params("host", "victim", "app", "lines", "key", "round"), "round", strconv.Itoa(round))
	}
	r.set("context", "settings.create", r.params("host", "victim", "app", "lines"), "round", "0")
	r.waitForChanges("victim")
	r.check(0)

	if err := a.Stop(); err != nil {
		t.Fatal(err)
	}

	r.waitUntilOffline("victim")
	set("settings.update", 8)
	set("settings.update", 9)
	file := filepath.Join(r.dir, "open.snapshot")
	r.muster("backup", "save", file)
	set("settings.update", 1) // not in the snapshot
	if err := a.Start(); err != nil {
		t.Fatal(err)
	}

	r.waitForChanges("victim")
	set("settings.update", 2)
	before := r.waitForChanges("victim")
	r.check(2)
	for _, agentStopped := range []bool{false, true} {
		if agentStopped {
			if err := a.Stop(); err != nil {
				t.Fatal(err)
			}
		}

		if out := r.muster("backup", "restore", file, "--yes"); strings.Count(out,
			"muster rollout resume|cancel ") != 2 {
			t.Errorf("the two open rollouts are not listed:\n%s", out)
		}

		if agentStopped {
			r.checkWaitReason("victim")
			if err := a.Start(); err != nil {
				t.Fatal(err)
			}
		}

		r.checkRestoredChanges(before, len(before)-2)
		r.check(2)
	}

	set("settings.update", 3)
	r.waitForChangeCount("victim", len(before)+2)
	r.check(3)
	for line := range r.lines() {
		if strings.HasPrefix(line, "8 ") || strings.HasPrefix(line, "9 ") {
			t.Errorf("the script that writes %q has run, although its value was replaced before it was sent", line)
		}
	}
}

// checkRestoredChanges checks that the host victim has the changes from before a restore. The one at the index
// replanned is preceded by the snapshot's version of it, which has failed.
func (r *rig) checkRestoredChanges(before []model.ChangeView, replanned int) {
	r.t.Helper()
	after := r.waitForChangeCount("victim", len(before)+1)
	if got := describe(after[replanned]); !strings.Contains(got, "a later version of this change") {
		r.t.Errorf("the snapshot's version of the change is%s", got)
	}

	for i, c := range slices.Delete(after, replanned, replanned+1) {
		if c.Failed() || len(c.Tasks) != len(before[i].Tasks) {
			r.t.Errorf("change %d, %s, was before the restore%s\nand is now%s",
				c.OrderNum, c.Description, describe(before[i]), describe(c))
		}
	}
}

// checkWaitReason checks that the client reports a host whose agent has not reported since a restore.
func (r *rig) checkWaitReason(host string) {
	r.t.Helper()
	const why = "the agent has not reported yet what it did since the backup"
	if out := r.muster("cluster", "status", "-o", "json"); !strings.Contains(out, `"agentsUnheard": 1`) {
		r.t.Errorf("the status does not count the agent:\n%s", out)
	}

	if out := r.muster("cluster", "status"); !strings.Contains(out, "1 agents have not reported yet") {
		r.t.Errorf("the status does not mention the agent:\n%s", out)
	}

	for _, args := range [][]string{
		{"rollout", "list", "--host", host, "-o", "wide", "--state", "open"},
		{"machine", "show", host},
		{"drift", "list", host},
	} {
		out := r.muster(append(args, "--org", r.site.Org, "--env", r.site.Env)...)
		if !strings.Contains(strings.Join(strings.Fields(out), " "), why) { // tables wrap long strings
			r.t.Errorf("muster %s does not say why the host waits:\n%s", strings.Join(args, " "), out)
		}
	}
}

// waitForChangeCount waits until the host has at least n changes and none is pending, and returns all changes.
func (r *rig) waitForChangeCount(host string, n int) []model.ChangeView {
	r.t.Helper()
	var all []model.ChangeView
	err := poll.Wait(r.ctx, "the changes of "+host+" to be reported", limit, func(context.Context) (bool, error) {
		all = r.waitForChanges(host)
		return len(all) >= n, nil
	})
	if err != nil {
		r.t.Fatalf("%v: %d of %d", err, len(all), n)
	}

	return all
}

// TestAllNodesStartOnOlderCopies returns every node to a copy from before a change that the machine has received. Only
// the agent knows about the change, and the host must not count as in sync with the older setting.
func TestAllNodesStartOnOlderCopies(t *testing.T) {
	t.Parallel()
	r := &killRig{rig: startSite(t, site.Config{Nodes: 3})}
	var err error
	r.agent, err = r.site.StartAgent(site.AgentConfig{
		Host:      "victim",
		TokenFile: r.enrollToken(1),
		Root:      filepath.Join(r.dir, "root"),
	})
	r.must(err)

	r.waitState("victim", model.HostReady)
	r.application(killApplication())
	r.install("victim", "lines")
	set := func(round string) {
		r.set("context", "settings.update", r.params("host", "victim", "app", "lines", "key", "round"), "round", round)
	}

	r.set("context", "settings.create", r.params("host", "victim", "app", "lines"), "round", "0")
	r.waitForChanges("victim")

	// restartAll changes the directories of the nodes while all of them are stopped.
	restartAll := func(change func(dir string)) {
		for _, n := range r.site.Nodes {
			n.Kill()
		}

		for _, n := range r.site.Nodes {
			change(filepath.Join(n.Dir, "data", "cluster"))
			r.must(n.Start())
		}

		for i := range r.site.Nodes {
			r.must(r.site.WaitReady(r.ctx, i))
		}
	}

	restartAll(func(dir string) { r.must(exec.CommandContext(r.ctx, "cp", "-a", dir, dir+".copy").Run()) })
	set("1")
	changes := r.waitForChanges("victim")
	r.check(1)

	restartAll(func(dir string) {
		r.must(os.RemoveAll(dir))
		r.must(os.Rename(dir+".copy", dir))
	})

	r.waitForChangeCount("victim", len(changes))
	r.until("the host to be behind its desired state", func() bool {
		var host model.Host
		err := r.callAnyNode(client.Op{Name: "hosts.show", Params: r.params("host", "victim")}, &host)
		return err == nil && host.Sync == model.SyncNotApplied
	})

	r.check(1)
	set("2")
	r.waitForChangeCount("victim", len(changes)+1)
	if r.lines()["2 0"] != 1 {
		t.Error("a later change has not reached the machine")
	}
}
