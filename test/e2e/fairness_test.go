//go:build torture

package e2e

import (
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/test/site"
)

const (
	// latencyFloor is what a quiet latency counts at least. Quiet ones are some 20 ms, and on a busy processor each of the
	// processes that take part waits longer than that until it runs. Without fairness the latencies are tens of seconds.
	latencyFloor = 200 * time.Millisecond
	// mostResident is what a node may take in memory: about twice what it uses at once, since GOGC is 100 in this test.
	mostResident = 800 << 20
	rounds       = 9
	hostileOrg   = "hostile"
	hostileUser  = "mallory"
	hostilePass  = "mallory-password"
	webApp       = `{"name": "web", "files": [{"name": "conf", "path": "/conf", "owner": "", "group": "", "mode": "644", "template": {"name": "conf"}}],
		"parameters": [{"name": "Port", "key": "port", "value": "80"}], "handlers": [{"name": "h", "on": ["port"], "do": [{"action": "update", "resource": "file://conf"}]}]}`
)

// quiet measures what the members of an organization notice of others.
type quiet struct {
	*rig
	events chan struct{} // one for each event at the webhook
	port   int
	users  int

	attackerRegisters bool // the attacker signs up and creates the hostile organization
}

// TestHostileOrganizationDelaysNoOther measures how long the changes, events and logins of an organization take, first
// on a quiet cluster of three nodes, and then while another organization attacks with everything that it has: an agent
// that floods the bus, an enrollment token, renderings and lists, webhooks whose receivers hang, and wrong passwords
// (see hostile_test.go).
//
// The attackers are one process with the lowest priority, and each pauses between its requests: there are always more
// requests than may run, but not so many that answering them takes all processors, which the three nodes share in this
// test. The test is about Muster's scheduling, not the kernel's.
func TestHostileOrganizationDelaysNoOther(t *testing.T) {
	measureAttack(t, newQuiet(t, site.Config{Prefix: []string{"env", "GOGC=100"}}))
}

func TestSelfRegisteredUserDelaysNoOtherOrganization(t *testing.T) {
	q := newQuiet(t, site.Config{
		Prefix: []string{"env", "GOGC=100"},
		Args:   []string{"--open-registration", "--user-organizations", "1"},
	})
	q.attackerRegisters = true
	measureAttack(t, q)
}

func measureAttack(t *testing.T, q *quiet) {
	before := q.measure()
	for _, n := range q.site.Nodes {
		t.Logf("%s took %d MiB on a quiet cluster", n.Name, resident(t, n.Pid())>>20)
	}

	attack := q.attack()
	during := q.measure()
	attack()
	for what, old := range before {
		t.Logf("%s: %s quiet, %s under attack", what, old.Round(time.Millisecond), during[what].Round(time.Millisecond))
		if most := 3 * max(old, latencyFloor); during[what] > most {
			t.Errorf("%s: %s under attack, and %s on a quiet cluster",
				what, during[what].Round(time.Millisecond), old.Round(time.Millisecond))
		}
	}

	for _, n := range q.site.Nodes {
		if size := resident(t, n.Pid()); size > mostResident {
			t.Errorf("%s took %d MiB", n.Name, size>>20)
		} else {
			t.Logf("%s took %d MiB", n.Name, size>>20)
		}
	}
}

// newQuiet starts the nodes, and an agent, an application and a webhook of the quiet organization.
func newQuiet(t *testing.T, cfg site.Config) *quiet {
	cfg.Args = append(cfg.Args, "--webhook-allow", "127.0.0.0/8", "--log-level", "warn")
	q := &quiet{events: make(chan struct{}, 100), rig: startSite(t, cfg), port: 8000}
	ln, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}

	receiver := &http.Server{
		Handler: http.HandlerFunc(func(http.ResponseWriter, *http.Request) { q.events <- struct{}{} }),
	}
	go func() { _ = receiver.Serve(ln) }()
	t.Cleanup(func() { _ = receiver.Close() })
	q.application(json.RawMessage(webApp), map[string]string{"conf": "port ${port}\n"})
	if _, err := q.site.StartAgent(site.AgentConfig{
		Host:      "web1",
		TokenFile: q.enrollToken(1),
		Root:      q.dir + "/web1/root",
	}); err != nil {
		t.Fatal(err)
	}

	q.waitState("web1", model.HostReady)
	q.install("web1", "web")
	q.webhook(q.params(), "events", ln.Addr().(*net.TCPAddr).Port, "setting.*")
	return q
}

// webhook creates a webhook that gets events at a port of this machine.
func (r *rig) webhook(org map[string]string, name string, port int, events string) {
	r.t.Helper()
	r.call(client.Op{
		Name:   "webhooks.create",
		Params: org,
		Body: map[string]any{
			"name":       name,
			"protocol":   "HTTP",
			"serverName": "127.0.0.1",
			"port":       port,
			"path":       "/",
			"method":     "POST",
			"events":     []string{events},
		},
	}, nil)
}

// measure returns the medians of several rounds, by what was measured.
func (q *quiet) measure() map[string]time.Duration {
	q.t.Helper()
	all := map[string][]time.Duration{}
	for range rounds {
		start := time.Now()
		q.port++
		q.set("host", q.settingOp(), q.params("host", "web1", "key", "port"), "port", fmt.Sprint(q.port))
		select {
		case <-q.events:
			all["an event at a webhook"] = append(all["an event at a webhook"], time.Since(start))
		case <-time.After(limit):
			q.t.Fatal("the webhook got no event")
		}

		q.waitForChanges("web1")
		all["a change on a host"] = append(all["a change on a host"], time.Since(start))
		q.users++
		name := fmt.Sprint("user", q.users)
		q.call(client.Op{Name: "users.create", Body: map[string]any{"username": name, "password": name + "-password"}}, nil)
		start = time.Now()
		q.login(name)
		all["a first login"] = append(all["a first login"], time.Since(start))
	}

	out := map[string]time.Duration{}
	for what, took := range all {
		slices.Sort(took)
		out[what] = took[len(took)/2]
	}

	return out
}

// settingOp returns the operation that sets the port, which is created first.
func (q *quiet) settingOp() string {
	if q.port == 8001 {
		return "settings.create"
	}

	return "settings.update"
}

func (q *quiet) login(name string) {
	q.t.Helper()
	c, err := client.New(client.Config{
		URL:      q.site.Nodes[q.users%len(q.site.Nodes)].API(),
		User:     name,
		Password: name + "-password",
	})
	if err == nil {
		err = c.Call(q.ctx, client.Op{Name: "account.verify"}, nil)
	}

	if err != nil {
		q.t.Fatalf("a login: %v", err)
	}
}

// hostileOrganization creates an organization with a host and an administrator, and returns their path parameters.
func (r *rig) hostileOrganization() map[string]string {
	r.t.Helper()
	org := map[string]string{"org": hostileOrg, "env": "e", "host": "h", "group": model.GroupAdmin}
	r.call(client.Op{Name: "organizations.create", Body: map[string]string{"name": hostileOrg}}, nil)
	r.call(client.Op{Name: "environments.create", Params: org, Body: map[string]string{"name": "e"}}, nil)
	r.call(client.Op{Name: "hosts.create", Params: org, Body: map[string]string{"name": "h"}}, nil)
	r.call(client.Op{Name: "users.create", Body: map[string]string{"username": hostileUser, "password": hostilePass}}, nil)
	r.call(client.Op{
		Name:   "groups.update",
		Params: org,
		Body: map[string]any{"users": []any{
			map[string]string{"username": hostileUser},
			map[string]string{"username": "admin"},
		}},
	}, nil)

	return org
}

// hostileUserOrganization is like hostileOrganization, but the attacker registers and creates the organization.
func (r *rig) hostileUserOrganization() map[string]string {
	r.t.Helper()
	node := r.site.Nodes[0]
	stranger, err := site.SignUp(r.ctx, node.API(), node.Output, hostileUser, hostilePass)
	must(r.t, err)

	// The test prepares the attack with the cluster administrator's client.
	own := tenant{r, hostileOrg, stranger}
	own.do("organizations.create", `{"name": "`+hostileOrg+`"}`)
	own.do("environments.create", `{"name": "e"}`)
	own.do("hosts.create", `{"name": "h"}`, "env", "e")
	own.do("groups.update", `{"users": [{"username": "`+hostileUser+`"}, {"username": "admin"}]}`, "group", "admin")
	r.call(client.Op{Name: "account.invitations.accept", Params: map[string]string{"organization": hostileOrg}}, nil)
	return map[string]string{"org": hostileOrg, "env": "e", "host": "h"}
}

// attack creates the hostile organization and starts its process. The returned function ends it, and checks that each
// attack took place.
func (q *quiet) attack() (stop func()) {
	q.t.Helper()
	create := q.hostileOrganization
	if q.attackerRegisters {
		create = q.hostileUserOrganization
	}

	org := create()
	hanging, err := net.Listen("tcp", "127.0.0.1:0") // connections are made by the kernel, and nobody answers
	if err != nil {
		q.t.Fatal(err)
	}

	q.t.Cleanup(func() { _ = hanging.Close() })
	for i := range 16 {
		q.webhook(org, fmt.Sprint("hook", i), hanging.Addr().(*net.TCPAddr).Port, "*")
	}

	var token struct{ Token string }
	q.call(client.Op{Name: "enrolltokens.create", Params: org, Body: map[string]any{"uses": 10, "expires": "1h"}}, &token)
	cfg := hostile{Token: token.Token, Dir: q.t.TempDir()}
	for _, n := range q.site.Nodes {
		cfg.APIs = append(cfg.APIs, n.API())
		cfg.Buses = append(cfg.Buses, n.BusURL())
	}

	text, err := json.Marshal(cfg)
	if err != nil {
		q.t.Fatal(err)
	}

	self, err := os.Executable()
	if err != nil {
		q.t.Fatal(err)
	}

	cmd := exec.Command("nice", "-n", "19", self)
	cmd.Env = append(os.Environ(), hostileEnv+"="+string(text))
	cmd.Stderr = os.Stderr
	in, err1 := cmd.StdinPipe()
	out, err2 := cmd.StdoutPipe()
	if err1 != nil || err2 != nil || cmd.Start() != nil {
		q.t.Fatal("the attackers do not start", err1, err2)
	}

	q.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})

	if _, err := out.Read(make([]byte, 1)); err != nil { // written when all attacks run
		q.t.Fatal("the attackers ended: ", err)
	}

	return func() {
		_ = in.Close()
		report, _ := io.ReadAll(out)
		q.t.Logf("attacks: %s", report)
		var done map[string]int
		if err := json.Unmarshal(report, &done); err != nil {
			q.t.Fatalf("the attackers reported %q", report)
		}

		for what, n := range done {
			if n == 0 {
				q.t.Errorf("the attack with %s did not take place", what)
			}
		}
	}
}

// resident returns the largest resident memory that a process had, in bytes.
func resident(t *testing.T, pid int) int64 {
	t.Helper()
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
	_, rest, _ := strings.Cut(string(b), "VmHWM:")
	var kib int64
	if _, bad := fmt.Sscan(rest, &kib); err != nil || bad != nil {
		t.Fatalf("the memory of process %d: %v, %v", pid, err, bad)
	}

	return kib << 10
}
