package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// rollingUpgrade takes each of h01 and h02 out at the balancer h00, upgrades it once it has the file go, and puts it
// back. The upgrade fails while the host has the file broken.
const rollingUpgrade = `{"name": "roll", "query": "name:h01 or name:h02", "applicationsOperations": [
	{"action": "command", "host": "production/h00", "argv": ["sh", "-c", "echo out ${_host.name} >>log"]},
	{"action": "command", "argv": ["sh", "-c", "echo upgrade >>log; ` + untilGo + `; ! test -e broken"]},
	{"action": "check", "script": "#!/bin/sh\ntest -e tried && exit; touch tried; exit 1\n"},
	{"action": "command", "host": "production/h00", "argv": ["sh", "-c", "echo in ${_host.name} >>log"]}]}`

// procedureRig is a cluster of three nodes with the orchestration roll, and with the webhooks before, after and silent.
type procedureRig struct {
	*rig
	mu    sync.Mutex
	calls []string // the names of the webhooks that were called
}

func startProcedureRig(t *testing.T) *procedureRig {
	t.Helper()
	r := &procedureRig{}
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		r.mu.Lock()
		r.calls = append(r.calls, req.URL.Path[1:])
		r.mu.Unlock()
		if req.URL.Path == "/silent" {
			<-req.Context().Done()
		}
	}))

	t.Cleanup(receiver.Close)
	r.rig = startSite(t, site.Config{Nodes: 3, Args: []string{"--webhook-allow", "127.0.0.0/8"}})
	r.startHosts(3)
	for _, name := range []string{"before", "after", "silent"} {
		r.call(client.Op{
			Name:   "webhooks.create",
			Params: r.params(),
			Body: map[string]any{
				"name":       name,
				"protocol":   "HTTP",
				"serverName": "127.0.0.1",
				"port":       receiver.Listener.Addr().(*net.TCPAddr).Port,
				"path":       "/" + name,
				"method":     "GET",
			},
		}, nil)
	}

	r.call(client.Op{Name: "orchestrations.create", Params: r.params(), Body: json.RawMessage(rollingUpgrade)}, nil)
	return r
}

func (r *procedureRig) called() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return strings.Join(r.calls, " ")
}

func (r *procedureRig) leader() int {
	r.t.Helper()
	var leader int
	r.until("a leader", func() bool {
		var err error
		leader, err = r.site.Leader(r.ctx)
		return err == nil
	})

	return leader
}

// expectLogs checks what the balancer and the two hosts have run, and empties their logs.
func (r *procedureRig) expectLogs(balancer string, first, second int) {
	r.t.Helper()
	for host, want := range map[string]string{
		"h00": balancer,
		"h01": strings.Repeat("upgrade\n", first),
		"h02": strings.Repeat("upgrade\n", second),
	} {
		if got := r.fileOf(host, "log"); got != want {
			r.t.Fatalf("%s has run %q, want %q", host, got, want)
		}

		r.putFile("root-"+host+"/log", "")
	}
}

func (r *procedureRig) awaitUpgrade(host string) {
	r.t.Helper()
	r.until("the upgrade of "+host, func() bool { return r.fileOf(host, "log") != "" })
}

const wholeUpgrade = "out h01\nin h01\nout h02\nin h02\n"

func TestNoStepOfAPipelineRunsTwiceWhenTheLeaderIsKilled(t *testing.T) {
	t.Parallel()
	r := startProcedureRig(t)
	r.call(client.Op{
		Name:   "pipelines.create",
		Params: r.params(),
		Body: json.RawMessage(`{"name": "release", "stages": [{"name": "all", "steps": [
		{"name": "1", "webhook": "before"}, {"name": "2", "orchestration": "roll"}, {"name": "3", "webhook": "silent"}, {"name": "4", "webhook": "after"}]}]}`),
	}, nil)

	var run spec.PipelineContext
	r.call(client.Op{Name: "pipelines.run", Params: r.params("pipe", "release")}, &run)
	path := r.params("pipe", "release", "ctx", run.UUID)
	await := func(want model.RunStatus) {
		t.Helper()
		r.until("the run to end", func() bool {
			r.call(client.Op{Name: "pipelines.contexts.show", Params: path}, &run)
			return run.Status == want
		})
	}

	r.awaitUpgrade("h01")
	first := r.site.Nodes[r.leader()]
	first.Kill()
	r.putFile("root-h01/go", "")
	r.putFile("root-h02/go", "")
	r.must(first.Start())

	r.until("the call of the silent webhook", func() bool { return strings.Contains(r.called(), "silent") })
	r.must(r.site.WaitVoters(r.ctx, 3))
	r.site.Nodes[r.leader()].Kill()
	await(model.RunError)
	if !strings.Contains(run.Error, "stage all/3") { // on a slow machine the call has timed out before the kill
		t.Fatalf("the run has failed with %q", run.Error)
	}

	t.Log(run.Error)
	r.call(client.Op{Name: "pipelines.contexts.restart", Params: path, Body: spec.RestartRequest{SkipError: true}}, nil)
	await(model.RunStopped)
	r.expectLogs(wholeUpgrade, 1, 1)
	if r.called() != "before silent after" {
		t.Errorf("the webhooks %q were called", r.called())
	}
}

// comodit starts the published client, whose source is in dir, against a node.
func (r *procedureRig) comodit(dir string, node int, args ...string) *running {
	r.t.Helper()
	password, err := os.ReadFile(r.site.AdminPasswordFile())
	r.must(err)
	home := r.t.TempDir()
	config := fmt.Sprintf("[client]\ndefault_profile = default\n[default]\napi = %s\nusername = admin\npassword = %s\n",
		r.site.Nodes[node].API(), password)
	r.must(os.WriteFile(filepath.Join(home, ".comoditrc"), []byte(config), 0o600))
	r.must(os.Mkdir(filepath.Join(home, ".comodit"), 0o700))
	r.must(os.Symlink(filepath.Join(dir, "templates"), filepath.Join(home, ".comodit", "templates")))
	ctx, cancel := context.WithTimeout(r.ctx, 4*limit)
	r.t.Cleanup(cancel)
	p := &running{
		rig: r.rig,
		cmd: exec.CommandContext(ctx, "/usr/bin/python3", append([]string{filepath.Join(dir, "comodit")}, args...)...),
	}

	p.cmd.Env = append(os.Environ(), "HOME="+home, "PYTHONPATH="+dir, "PYTHONDONTWRITEBYTECODE=1")
	p.cmd.Stdout = p
	p.cmd.Stderr = p
	r.must(p.cmd.Start())
	return p
}

// lastRun returns the id of the newest run of roll.
func (r *procedureRig) lastRun() string {
	r.t.Helper()
	var runs struct{ Items []spec.OrchestrationContext }
	r.call(client.Op{Name: "orchestrations.contexts.list", Params: r.params("orch", "roll")}, &runs)
	return runs.Items[0].UUID
}

func TestPublishedClientControlsOrchestrationsAndRunsAPipelineAcrossAChangeOfLeader(t *testing.T) {
	dir := testenv.PublishedClient(t)

	t.Parallel()
	r := startProcedureRig(t)
	node := (r.leader() + 1) % 3
	comodit := func(line string, more ...string) *running {
		return r.comodit(dir, node,
			append(strings.Fields("organizations "+strings.ReplaceAll(line, "ORG", r.site.Org)), more...)...)
	}

	shows := func(id, status string) {
		t.Helper()
		r.until("the status "+status, func() bool {
			return strings.Contains(comodit("orchestrations-logs show ORG roll "+id).ends(0), "status: "+status)
		})
	}

	comodit("orchestrations actions run ORG roll").ends(0)
	r.awaitUpgrade("h01")
	id := r.lastRun()
	comodit("orchestrations actions pause ORG roll " + id).ends(0)
	r.putFile("root-h01/go", "")
	r.awaitMuster(node, "rollout hosts "+id+" --state running -o json", "the rollout is paused")
	shows(id, "PAUSED")
	comodit("orchestrations actions resume ORG roll " + id).ends(0)
	r.awaitUpgrade("h02")
	comodit("orchestrations actions cancel ORG roll " + id).ends(0)
	shows(id, "ERROR")
	r.putFile("root-h02/go", "")
	r.awaitMuster(node, "rollout list --state canceled", id)
	r.expectLogs("out h01\nin h01\nout h02\n", 1, 1)

	r.putFile("root-h01/broken", "")
	r.putFile("root-h02/broken", "")
	t.Log(comodit("orchestrations actions run ORG roll --wait").ends(1,
		"orchestration roll in error for host production/h01 : step 2 of 4: Run echo: exit status 1"))
	id = r.lastRun()
	r.must(os.Remove(r.dir + "/root-h01/broken"))
	comodit("orchestrations actions continue ORG roll " + id).ends(0)
	r.awaitUpgrade("h02")
	shows(id, "ERROR")
	comodit("orchestrations actions continue ORG roll " + id + " --skip-error").ends(0)
	shows(id, "STOPPED")
	r.expectLogs("out h01\nin h01\nout h02\n", 2, 1)

	r.call(client.Op{
		Name:   "pipelines.create",
		Params: r.params(),
		Body:   json.RawMessage(`{"name": "release", "stages": [{"name": "all"}]}`),
	}, nil)

	for _, step := range []string{`"1", "webhook": "before"`, `"2", "orchestration": "roll"`, `"3", "webhook": "after"`} {
		comodit("pipelines stages steps add ORG release all -j", `{"name": `+step+`}`).ends(0, "Name: ")
	}

	t.Log(comodit("pipelines actions run ORG release --wait").ends(1,
		"pipeline release in error for stage all and step 2"))
	r.expectLogs(wholeUpgrade[:len(wholeUpgrade)-len("in h02\n")], 1, 1)

	r.must(os.Remove(r.dir + "/root-h02/broken"))
	r.must(os.Remove(r.dir + "/root-h01/go"))
	leader := r.leader()
	node = (leader + 1) % 3
	waiting := comodit("pipelines actions run ORG release --wait")
	r.awaitUpgrade("h01")
	r.site.Nodes[leader].Kill()
	r.putFile("root-h01/go", "")
	if out := waiting.ends(0); strings.TrimSpace(out) != "" {
		t.Errorf("the client has printed %s", out)
	}

	r.expectLogs(wholeUpgrade, 1, 1)
	if r.called() != "before before after" {
		t.Errorf("the webhooks %q were called", r.called())
	}
}
