package e2e

import (
	"encoding/json"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// devInfo is the content of dev.json.
type devInfo struct {
	API          string
	Nodes        []struct{ Name, API string }
	Bus          string
	Organization string
	Environment  string
	Admin        struct {
		Username     string
		PasswordFile string `json:"password_file"`
	}
	EnrollToken string `json:"enroll_token_file"`
}

// startDev starts `muster dev` and waits until it is ready.
func startDev(t *testing.T, dir string, more ...string) (*program, devInfo) {
	t.Helper()
	p := begin(t, append([]string{"dev", "--data", dir}, more...)...)
	file := filepath.Join(dir, "dev.json")
	poll.Until(t, "dev.json", func() bool {
		select {
		case <-p.ended:
			t.Fatalf("it ended with %d:\n%s", p.code, p.stderr.String())
		default:
		}

		_, err := os.Stat(file)
		return err == nil
	})

	info := devInfoOf(t, file)
	poll.Until(t, "its instructions", func() bool { return strings.Contains(p.stdout.String(), "Ctrl-C stops the server.") })
	return p, info
}

// devInfoOf reads a dev.json.
func devInfoOf(t *testing.T, file string) devInfo {
	t.Helper()
	var info devInfo
	if err := json.Unmarshal([]byte(mustRead(t, file)), &info); err != nil {
		t.Fatalf("dev.json: %v", err)
	}

	return info
}

// at returns the k-th node, for client commands.
func (i devInfo) at(t *testing.T, k int) *node {
	t.Helper()
	addr := strings.TrimSuffix(strings.TrimPrefix(i.Nodes[k].API, "http://"), "/api")
	return &node{t: t, name: i.Nodes[k].Name, http: addr}
}

func TestDevOneNode(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "it's here")
	addr := testPorts(t, 1)[0]
	p, info := startDev(t, dir, "--http", addr)

	// Scripts depend on these names.
	var raw map[string]any
	if err := json.Unmarshal([]byte(mustRead(t, filepath.Join(dir, "dev.json"))), &raw); err != nil {
		t.Fatal(err)
	}

	var keys []string
	for k := range raw {
		keys = append(keys, k)
	}

	slices.Sort(keys)
	if got := strings.Join(keys, " "); got != "admin api bus enroll_token_file environment nodes organization web" {
		t.Errorf("dev.json has the keys %s", got)
	}

	if info.API != "http://"+addr+"/api" || len(info.Nodes) != 1 ||
		info.Nodes[0].API != info.API || info.Nodes[0].Name != "n1" {
		t.Errorf("dev.json contains %+v", info)
	}

	if !strings.HasPrefix(info.Bus, "amqps://127.0.0.1:") || !answers(strings.TrimPrefix(info.Bus, "amqps://")) {
		t.Errorf("nothing answers at %s", info.Bus)
	}

	for _, path := range []string{info.Admin.PasswordFile, info.EnrollToken, filepath.Join(dir, "dev.json")} {
		if stat, err := os.Stat(path); err != nil || !filepath.IsAbs(path) || stat.Mode().Perm() != 0o600 {
			t.Errorf("%s: %v, %v; expected mode 0600", path, stat, err)
		}
	}

	// dev.json is written when the server is ready, so the first request succeeds.
	n := info.at(t, 0)
	if err := n.login(info.Admin.PasswordFile); err != nil {
		t.Errorf("right after dev.json was there: %v", err)
	}

	testDevInstructions(t, p.stdout.String(), info)

	// A second server with the same directory is refused, without an effect on the first.
	second := begin(t, "dev", "--data", dir, "--http", "127.0.0.1:0")
	if code := second.wait(); code != exitFailed || !strings.Contains(second.stderr.String(), "in use by another server") {
		t.Errorf("a second one: status %d, %s", code, second.stderr.String())
	}

	if _, err := os.Stat(filepath.Join(dir, "dev.json")); err != nil {
		t.Errorf("the second one deleted dev.json: %v", err)
	}

	third := begin(t, "dev", "--data", filepath.Join(t.TempDir(), "other"), "--http", addr)
	if code := third.wait(); code != exitFailed || !strings.Contains(third.stderr.String(), "--http") {
		t.Errorf("a port in use: status %d, %s", code, third.stderr.String())
	}

	if err := n.login(info.Admin.PasswordFile); err != nil {
		t.Errorf("afterwards: %v", err)
	}

	if code := p.stop(); code != 0 {
		t.Errorf("Ctrl-C ended it with %d: %s", code, p.stderr.String())
	}

	if _, err := os.Stat(filepath.Join(dir, "dev.json")); !os.IsNotExist(err) {
		t.Errorf("dev.json still exists: %v", err)
	}

	fourth := begin(t, "dev", "--data", dir, "--http", addr, "--nodes", "3")
	if code := fourth.wait(); code != exitFailed || !strings.Contains(fourth.stderr.String(), "was created with --nodes 1") {
		t.Errorf("another number of nodes: status %d, %s", code, fourth.stderr.String())
	}
}

// testDevInstructions runs the printed export line in a shell.
func testDevInstructions(t *testing.T, printed string, info devInfo) {
	t.Helper()
	if !strings.Contains(printed, "API: "+info.API) || !strings.Contains(printed, info.Admin.PasswordFile) {
		t.Errorf("the API or the password is missing in:\n%s", printed)
	}

	export := regexp.MustCompile(`(?m)^ *export .*$`).FindAllString(printed, -1)
	if len(export) != 1 {
		t.Fatalf("%d lines to export in\n%s", len(export), printed)
	}

	bin := musterProgram(t)
	out, err := exec.Command("sh", "-c",
		export[0]+"\n"+bin+" environment list -o name && "+bin+" host list -o json").CombinedOutput()
	if err != nil || !strings.Contains(string(out), info.Environment) {
		t.Errorf("after the export line: %v\n%s", err, out)
	}
}

// agentLine returns the printed command that starts an agent.
func agentLine(t *testing.T, printed string) string {
	t.Helper()
	lines := regexp.MustCompile(`(?m)^ *\S*muster-agent run .*$`).FindAllString(printed, -1)
	if len(lines) != 1 {
		t.Fatalf("%d lines that start an agent in\n%s", len(lines), printed)
	}

	return lines[0]
}

// startAgent runs the printed command with another name and the agent from the directory bin.
func startAgent(t *testing.T, printed, bin, name string) {
	t.Helper()
	line := strings.Replace(agentLine(t, printed), "--name web1", "--name "+name, 1)
	line = regexp.MustCompile(`^ *\S*muster-agent`).ReplaceAllString(strings.TrimSuffix(line, " &"), "exec muster-agent")
	cmd := exec.Command("sh", "-c", line)
	cmd.Dir = t.TempDir()
	cmd.Env = append(os.Environ(), "PATH="+bin+string(os.PathListSeparator)+os.Getenv("PATH"))
	log := &output{}
	cmd.Stdout = log
	cmd.Stderr = log
	if err := site.StartChild(cmd); err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() {
		_ = cmd.Process.Signal(os.Interrupt)
		_ = cmd.Wait()
		if t.Failed() {
			t.Logf("the agent said:\n%s", log)
		}
	})
}

// waitHost waits until a host is READY and its agent is connected.
func waitHost(t *testing.T, n *node, info devInfo, name string) {
	t.Helper()
	c, err := n.client(info.Admin.PasswordFile)
	if err != nil {
		t.Fatal(err)
	}

	p := map[string]string{"org": info.Organization, "env": info.Environment, "host": name}
	poll.Until(t, name+" to be READY", func() bool {
		var h model.Host
		var i model.Machine
		return c.Call(t.Context(), client.Op{Name: "hosts.show", Params: p}, &h) == nil && h.State == model.HostReady &&
			c.Call(t.Context(), client.Op{Name: "host.instance.show", Params: p}, &i) == nil && i.SynapseState == model.SynapseUp
	})
}

func TestDevKeepsStateAfterRestart(t *testing.T) {
	t.Parallel()
	bin := testenv.Programs(t)
	nodes := "3"
	if testing.Short() {
		nodes = "1"
	}

	dir := filepath.Join(t.TempDir(), "dev")
	args := []string{"--nodes", nodes, "--http", testPorts(t, 1)[0]}
	p, before := startDev(t, dir, args...)
	startAgent(t, p.stdout.String(), bin, "web1")
	waitHost(t, before.at(t, 0), before, "web1")
	last := len(before.Nodes) - 1
	before.at(t, last).do(before.Admin.PasswordFile, "org", "create", "acme")
	if code := p.stop(); code != 0 {
		t.Errorf("it stopped with %d: %s", code, p.stderr.String())
	}

	p, after := startDev(t, dir, args...)
	b := text(before)
	a := text(after)
	if a != b {
		t.Errorf("dev.json was %s, it is %s", b, a)
	}

	if out := after.at(t, last).do(after.Admin.PasswordFile, "org", "list", "-o", "name"); out != "Dev\nacme\n" {
		t.Errorf("the organizations are %q", out)
	}

	waitHost(t, after.at(t, last), after, "web1") // reconnects by itself
	startAgent(t, p.stdout.String(), bin, "web2") // the token is still valid
	waitHost(t, after.at(t, 0), after, "web2")
	after.at(t, 0).waitVoters(after.Admin.PasswordFile, len(after.Nodes))
}

func text(v any) string {
	b, err := json.Marshal(v)
	if err != nil {
		return err.Error()
	}

	return string(b)
}

// The first start was interrupted before all three nodes had joined. The next start continues it.
func TestDevContinuesInterruptedStart(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "dev")
	addr := testPorts(t, 1)[0]
	p, info := startDev(t, dir, "--nodes", "3", "--http", addr)
	epoch := info.at(t, 0).status(info.Admin.PasswordFile).Epoch
	info.at(t, 2).do(info.Admin.PasswordFile, "cluster", "leave") // as if it had never joined
	if code := p.wait(); code != exitFailed || !strings.Contains(p.stderr.String(), "n3: left the cluster") {
		t.Errorf("after a node left it ended with %d: %s", code, p.stderr.String())
	}

	for _, path := range []string{filepath.Join(dir, "n3"), info.EnrollToken} {
		if err := os.RemoveAll(path); err != nil {
			t.Fatal(err)
		}
	}

	_, info = startDev(t, dir, "--nodes", "3", "--http", addr)
	n := info.at(t, 1)
	n.waitVoters(info.Admin.PasswordFile, 3)
	if st := n.status(info.Admin.PasswordFile); st.Epoch != epoch {
		t.Errorf("the epoch was %d, it is %d", epoch, st.Epoch)
	}

	if _, err := os.Stat(info.EnrollToken); err != nil {
		t.Errorf("the token was not created again: %v", err)
	}
}

func TestDevStopsDuringStart(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "dev")
	p := begin(t, "dev", "--nodes", "3", "--data", dir, "--http", "127.0.0.1:0")
	poll.Until(t, "the first node's directory", func() bool {
		_, err := os.Stat(filepath.Join(dir, "n1", "cluster", "node.json"))
		return err == nil
	})

	if code := p.stop(); code != 0 {
		t.Errorf("status %d: %s", code, p.stderr.String())
	}

	if _, err := os.Stat(filepath.Join(dir, "dev.json")); !os.IsNotExist(err) {
		t.Errorf("dev.json: %v", err)
	}

	startDev(t, dir, "--nodes", "3", "--http", "127.0.0.1:0")
}

func TestDevOnAllAddresses(t *testing.T) {
	t.Parallel()
	_, port, err := net.SplitHostPort(testPorts(t, 1)[0])
	if err != nil {
		t.Fatal(err)
	}

	_, info := startDev(t, filepath.Join(t.TempDir(), "dev"), "--http", ":"+port)
	if info.API != "http://127.0.0.1:"+port+"/api" {
		t.Errorf("the API is at %s", info.API)
	}
}
