package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// deployScript records when it runs in a file that all hosts share. Files beside that make it wait or fail, and one
// host of the fifth wave chooses to fail.
const deployScript = `#!/bin/sh
me=$(basename "$PWD")
echo "begin $me" >> ../runs
while [ -e "../hold-$me" ]; do sleep 0.1; done
if [ "$(grep -c begin ../runs)" -gt 20 ] && mkdir ../chosen 2>/dev/null; then touch "../fail-$me" "../chosen/$me"; fi
echo "end $me" >> ../runs
test ! -e "../fail-$me"
`

// rolloutRig is a cluster with agents that each manage a directory.
type rolloutRig struct{ *rig }

// TestRolloutKeepsItsLimitsWhenTheLeaderIsKilled installs an application on 50 hosts with the command line.
func TestRolloutKeepsItsLimitsWhenTheLeaderIsKilled(t *testing.T) {
	t.Parallel()
	r := rolloutRig{startSite(t, site.Config{Nodes: 3})}
	r.startHosts(50)
	r.application(json.RawMessage(`{"name": "shop", "files": [{"name": "deploy", "path": "/deploy", "mode": "755"}],
		"handlers": [{"name": "deploy", "on": ["_install"], "do": [{"action": "execute", "resource": "file://deploy"}]}]}`), map[string]string{"deploy": deployScript})
	r.run(64, "host label tier=web -l web --detach", "production/web49", "--yes")
	r.run(0, "host label tier=web -l web --yes", "to 50 hosts", " 0 failed")

	r.mark(true, "fail-web03", "hold-web12")
	r.run(0, "app install shop -l label.tier:web --env production --batch 10% --max-failures 2 --detach",
		"the same on 50 hosts")
	r.waitUntil("the third wave", func() bool { return slices.Contains(r.runs(), "begin web12") })
	leader, err := r.site.Leader(r.ctx)
	if err != nil {
		t.Fatal(err)
	}

	r.site.Nodes[leader].Kill()
	r.mark(false, "hold-web12")
	r.call(client.Op{Name: "rollouts.list", Params: r.params()}, nil)
	r.run(3, "rollout show --follow", "2 failed", "the limit of failed hosts (2) was reached")
	chosen, err := os.ReadDir(r.shared("chosen"))
	if err != nil || len(chosen) != 1 {
		t.Fatalf("hosts that chose to fail: %v, %v", chosen, err)
	}

	second := chosen[0].Name()
	r.checkStoppedAfter(second)
	r.run(0, "rollout show", "of application shop failed on", "web03", second)

	r.mark(false, "fail-web03", "fail-"+second)
	before := len(r.runs())
	r.run(0, "rollout retry", "50 changed, 0 failed")
	for _, line := range r.runs()[before:][:4] {
		if !strings.HasSuffix(line, "web03") && !strings.HasSuffix(line, second) {
			t.Errorf("the retry ran %q before the two failed hosts had finished", line)
		}
	}

	r.checkRuns(5, 50, "web03", second)
	r.run(0, "rollout list --since yesterday --actor admin", "Install shop", "Label tier=web")
}

func (r rolloutRig) startHosts(n int) (agents []*site.Agent) {
	token := r.enrollToken(n)
	for i := range n {
		name := fmt.Sprintf("web%02d", i)
		agent, err := r.site.StartAgent(site.AgentConfig{Host: name, TokenFile: token, Root: r.shared(name)})
		r.must(err)
		r.waitState(name, model.HostReady)
		agents = append(agents, agent)
	}

	return agents
}

func (r rolloutRig) shared(name string) string { return filepath.Join(r.dir, "hosts", name) }

// mark creates or deletes files that deployScript looks for.
func (r rolloutRig) mark(on bool, names ...string) {
	for _, name := range names {
		err := os.WriteFile(r.shared(name), nil, 0o600)
		if !on {
			err = os.Remove(r.shared(name))
		}

		if err != nil {
			r.t.Fatal(err)
		}
	}
}

func (r rolloutRig) runs() []string {
	text, _ := os.ReadFile(r.shared("runs")) // it is missing before the first run
	return strings.Split(strings.TrimSpace(string(text)), "\n")
}

func (r rolloutRig) waitUntil(what string, cond func() bool) {
	if err := poll.Wait(r.ctx, what, 3*limit, func(context.Context) (bool, error) { return cond(), nil }); err != nil {
		r.t.Fatal(err)
	}
}

// run runs the command muster on a living node, and checks its exit status and output.
func (r rolloutRig) run(status int, line string, parts ...string) {
	r.t.Helper()
	node := r.site.Nodes[slices.IndexFunc(r.site.Nodes, (*site.Node).Running)]
	cmd := exec.CommandContext(r.ctx, filepath.Join(testenv.Programs(r.t), "muster"), strings.Fields(line)...)
	cmd.Env = []string{
		"HOME=" + r.dir, "MUSTER_SERVER=" + node.API(), "MUSTER_USER=admin",
		"MUSTER_PASSWORD_FILE=" + r.site.AdminPasswordFile(), "MUSTER_ORG=" + r.site.Org,
	}

	out, err := cmd.CombinedOutput()
	r.t.Logf("$ muster %s\n%s", line, out)
	if cmd.ProcessState.ExitCode() != status || slices.ContainsFunc(parts, func(p string) bool {
		return !strings.Contains(string(out), p)
	}) {
		r.t.Fatalf("it ended with %v; want status %d and %q", err, status, parts)
	}
}

// checkStoppedAfter checks that no wave started after the host's wave.
func (r rolloutRig) checkStoppedAfter(host string) {
	runs := r.runs()
	if after := runs[slices.Index(runs, "end "+host)+1:]; len(after) > 2*4 {
		r.t.Errorf("after the second failure, more than the rest of its wave ran: %q", after)
	}
}

// checkRuns checks that at most batch hosts ran together, and that each ran once, or twice if it was retried.
func (r rolloutRig) checkRuns(batch, hosts int, retried ...string) {
	running := 0
	count := map[string]int{}
	for _, line := range r.runs() {
		name, begins := strings.CutPrefix(line, "begin ")
		if !begins {
			running--
			continue
		}

		count[name]++
		running++
		if running > batch {
			r.t.Errorf("%d hosts ran together with %s", running, name)
		}
	}

	for _, name := range retried {
		count[name]--
	}

	for name, n := range count {
		if n != 1 || len(count) != hosts {
			r.t.Fatalf("%s ran %d times, as one of %d hosts", name, n, len(count))
		}
	}
}

// TestStoppedReleaseHoldsLateHostsUntilItIsCorrected releases a value that fails on the hosts that were offline.
func TestStoppedReleaseHoldsLateHostsUntilItIsCorrected(t *testing.T) {
	t.Parallel()
	r := rolloutRig{startSite(t, site.Config{Nodes: 1})}
	late := r.startHosts(3)[1:]
	apply := func(status int, version, motd, flags string, parts ...string) {
		t.Helper()
		r.applyFiles(status, flags, map[string]string{
			"muster.yaml":            lateSite,
			"applications/motd.yaml": "files: [{path: /motd, content: " + motd + "}]",
			"applications/shop.yaml": "files: [{path: /shop-" + version + ", content: shop}]",
		}, parts...)
	}

	expectFiles := func(want string) {
		t.Helper()
		found, err := filepath.Glob(r.shared("web02/shop-*"))
		if err != nil || len(found) != 1 || filepath.Base(found[0]) != want {
			t.Fatalf("web02 has %q, want %s: %v", found, want, err)
		}
	}

	apply(0, "v1", "first", "")
	for _, agent := range late {
		r.must(agent.Stop())
		r.awaitMuster(0, "host list agent:offline", agent.Host)
	}

	r.must(os.MkdirAll(r.shared("web01/shop-v2/obstacle"), 0o755))
	apply(4, "v2", "second", "--batch 1")
	r.must(late[0].Start())
	r.awaitMuster(0, "rollout list", "stopped")
	r.must(late[1].Start())
	r.awaitMuster(0, "host list agent:online", "web02")

	apply(3, "v2", "third", "--emergency outage", "failed on production/web01", "web02", "is stopped")
	expectFiles("shop-v1")

	apply(0, "v3", "third", "")
	expectFiles("shop-v3")
}

const lateSite = `site: shop
environments: {production: {gates: {approvalAbove: 100}}}
roles: {all: {hosts: "*", applications: [motd, shop]}}
`
