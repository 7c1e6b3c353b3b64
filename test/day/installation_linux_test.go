package day

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/muster-hq/muster/agent"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/dispatch/bus/rabbittest"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/internal/sleep"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

const (
	nodeCount      = 3
	hostsPerTenant = 5
	// hostsPerToken keeps the enrollments below the rate of logins that one token may have from one address.
	hostsPerToken = 50
	// waitLimit bounds each wait and each command.
	waitLimit = 30 * time.Minute
)

// siteTemplate has the organization, a port that environments share, and a limit that Prod sets for itself.
const siteTemplate = `site: day
organization: %s
settings:
  node_exporter_port: %d
environments:
  Staging: {}
  Prod:
    promoteFrom: Staging
    settings: {ssh_hardening_max_auth_tries: %d}
roles:
  server:
    hosts: "*"
    applications: [base, ssh-hardening, firewall, automatic-updates, node-exporter, nginx]
`

// config describes an installation.
type config struct {
	hosts       int // of the large organization; a tenth is in Staging, and the rest in Prod
	tenants     int // small organizations
	hasRabbitMQ bool
	nodeArgs    []string
}

// installation is a cluster with one large organization and several small ones.
type installation struct {
	config
	t        testing.TB
	bin      string
	site     *site.Site
	profiles []int // port of --pprof, for each node
	busURLs  []string
	large    *organization
	small    []*organization

	agentsDir string
	agents    sync.WaitGroup
	packages  []map[string]wire.Document
}

// organization is a tenant with its site and its agents.
type organization struct {
	*installation
	name, dir, apiKey string
	api               *client.Client
	staging, prod     []*lightAgent
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// install starts a cluster until the test ends, and applies the site of each organization. Only the small ones get
// their hosts.
func install(t testing.TB, cfg config) *installation {
	in := &installation{config: cfg, t: t, bin: testenv.Programs(t)}
	in.startCluster()

	// Real agents don't share a disk with each other or with the nodes.
	var err error
	in.agentsDir, err = os.MkdirTemp("/dev/shm", "muster-day-")
	must(t, err)
	t.Cleanup(func() {
		in.agents.Wait()
		must(t, os.RemoveAll(in.agentsDir))
	})

	for list := range packageLists {
		in.packages = append(in.packages, packageDocuments(list))
	}

	in.large = in.newOrganization("large")
	for i := range cfg.tenants {
		tenant := in.newOrganization(fmt.Sprint("small", i))
		tenant.prod = tenant.enroll("Prod", hostsPerTenant)
		in.small = append(in.small, tenant)
	}

	for _, tenant := range in.small {
		tenant.waitUntilSettled()
	}

	in.uploadAdvisories()
	return in
}

func (in *installation) startCluster() {
	t := in.t
	ports, err := freeport.Take("127.0.0.1", nodeCount+1)
	must(t, err)
	in.profiles = ports[:nodeCount]
	brokerPort := ports[nodeCount]

	cfg := site.Config{Bin: in.bin, Dir: t.TempDir(), Args: in.nodeArgs, StartLimit: waitLimit}
	cfg.Place = func(i int) site.Place {
		return site.Place{Args: []string{"--pprof", fmt.Sprint("127.0.0.1:", in.profiles[i])}}
	}

	if in.hasRabbitMQ {
		rabbittest.Need(t)
		cfg.Bus = fmt.Sprint("amqp://orchestrator@127.0.0.1:", brokerPort)
		cfg.BusPasswordFile = rabbittest.PasswordFile(t)
	}

	in.site, err = site.StartChecked(t, cfg)
	must(t, err)
	t.Cleanup(func() {
		for _, node := range in.site.Nodes {
			node.Kill()
			if t.Failed() {
				t.Logf("== %s\n%s", node.Name, lastWarnings(t, node.Log))
			}
		}
	})

	if in.hasRabbitMQ {
		options := rabbittest.Options{Port: brokerPort, Auth: in.balanceAdminPorts() + "/bus/auth"}
		in.busURLs = []string{rabbittest.StartAt(t, options).AgentURL}
		return
	}

	for _, node := range in.site.Nodes {
		in.busURLs = append(in.busURLs, node.BusURL())
	}
}

func lastWarnings(t testing.TB, logFile string) string {
	text, err := os.ReadFile(logFile)
	must(t, err)
	isInfo := func(line string) bool { return strings.Contains(line, `"level":"INFO"`) }
	lines := slices.DeleteFunc(strings.Split(string(text), "\n"), isInfo)
	return strings.Join(lines[max(0, len(lines)-10):], "\n")
}

// balanceAdminPorts returns a URL that leads to the admin port of the first node that accepts a connection.
func (in *installation) balanceAdminPorts() string {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: "nodes"})
	var addresses []string
	for _, node := range in.site.Nodes {
		addresses = append(addresses, node.Admin)
	}

	proxy.Transport = balance(addresses)
	server := httptest.NewServer(proxy)
	in.t.Cleanup(server.Close)
	return server.URL
}

func (in *installation) apiAddresses() (addresses []string) {
	for _, node := range in.site.Nodes {
		addresses = append(addresses, node.HTTP)
	}

	return addresses
}

// muster runs the command line in dir, and returns its standard output. Any status but 0 is an error.
func (in *installation) muster(dir string, env []string, args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(in.t.Context(), waitLimit)
	defer cancel()

	var stderr bytes.Buffer
	cmd := exec.CommandContext(ctx, filepath.Join(in.bin, "muster"), args...)
	cmd.Dir = dir
	servers := "http://" + strings.Join(in.apiAddresses(), ",http://")
	cmd.Env = append([]string{"HOME=" + dir, "MUSTER_SERVER=" + servers}, env...)
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		tail := func(text []byte) []byte { return text[max(0, len(text)-2000):] }
		return "", fmt.Errorf("muster %s: %w\n%s\n%s", strings.Join(args, " "), err, tail(out), tail(stderr.Bytes()))
	}

	return string(out), nil
}

// asAdmin runs the command line as the cluster's administrator.
func (in *installation) asAdmin(args ...string) error {
	env := []string{"MUSTER_USER=admin", "MUSTER_PASSWORD_FILE=" + in.site.AdminPasswordFile()}
	_, err := in.muster(in.t.TempDir(), env, args...)
	return err
}

func (in *installation) uploadAdvisories() {
	file := filepath.Join(in.t.TempDir(), "advisories.zip")
	must(in.t, os.WriteFile(file, advisoryBundle(in.t), 0o600))
	must(in.t, in.asAdmin("vuln", "update", "--from", file))
}

// waitUntil calls missing until it returns "". Any other result says what is still missing.
func (in *installation) waitUntil(missing func() string) {
	in.t.Helper()
	start := time.Now()
	logged := start
	for reason := missing(); reason != ""; reason = missing() {
		if time.Since(start) > waitLimit || in.t.Failed() {
			in.t.Fatal("gave up waiting: ", reason)
		}

		if time.Since(logged) > 30*time.Second {
			logged = time.Now()
			in.t.Log("waiting:", reason)
		}

		// Polling costs the nodes time too, so do it less often during a long wait.
		sleep.For(in.t.Context(), min(50*time.Millisecond+time.Since(start)/10, 3*time.Second))
	}
}

func (in *installation) newOrganization(name string) *organization {
	t := in.t
	admin, err := in.site.Client(0)
	must(t, err)
	must(t, admin.Call(t.Context(), client.Op{Name: "organizations.create", Body: map[string]string{"name": name}}, nil))

	var key model.ApplicationKey
	must(t, admin.Call(t.Context(), client.Op{
		Name:   "applicationkeys.create",
		Params: map[string]string{"org": name},
		Body:   map[string]string{"name": "day", "method": model.KeyToken, "group": "admin"},
	}, &key))

	org := &organization{installation: in, name: name, dir: t.TempDir(), apiKey: key.Token}
	org.api, err = newClient(in.apiAddresses(), key.Token)
	must(t, err)

	org.writeSite(firstRelease())
	org.run("apply", "--yes")
	org.run("promote", "Prod", "--yes")
	return org
}

func (org *organization) writeSite(r release) {
	text := fmt.Appendf(nil, siteTemplate, org.name, r.port, r.tries)
	must(org.t, os.WriteFile(filepath.Join(org.dir, "muster.yaml"), text, 0o600))
}

// run runs the command line in the organization's site.
func (org *organization) run(args ...string) string {
	org.t.Helper()
	out, err := org.muster(org.dir, []string{"MUSTER_API_KEY=" + org.apiKey}, args...)
	must(org.t, err)
	return out
}

// lastRevision returns the number of the newest revision.
func (org *organization) lastRevision() string {
	var revisions []struct{ Number int }
	must(org.t, json.Unmarshal([]byte(org.run("revision", "list", "-o", "json")), &revisions))

	last := 0
	for _, revision := range revisions {
		last = max(last, revision.Number)
	}

	return fmt.Sprint(last)
}

// enroll adds hosts to an environment, and runs their agents until the test ends.
func (org *organization) enroll(env string, count int) []*lightAgent {
	agents := make([]*lightAgent, count)
	var token wire.EnrollToken
	var group errgroup.Group
	group.SetLimit(16)
	for i := range count {
		if i%hostsPerToken == 0 {
			token = org.newToken(env)
		}

		if i%1000 == 999 {
			org.t.Logf("enrolling host %d of %d in %s", i+1, count, env)
		}

		// Agents start at different nodes, as they do behind a load balancer.
		name := fmt.Sprintf("%s-%05d", strings.ToLower(env), i)
		options := agent.EnrollOptions{
			URLs:      rotate(org.busURLs, i),
			Token:     token,
			Name:      name,
			Inventory: factsOf(name, i),
		}

		group.Go(func() (err error) {
			agents[i], err = org.startAgent(options, org.packages[i%packageLists])
			return err
		})
	}

	must(org.t, group.Wait())
	return agents
}

func (org *organization) newToken(env string) wire.EnrollToken {
	var created spec.EnrollToken
	must(org.t, org.api.Call(org.t.Context(), client.Op{
		Name:   "enrolltokens.create",
		Params: map[string]string{"org": org.name, "env": env},
		Body:   spec.EnrollTokenRequest{Uses: new(hostsPerToken), Expires: "1h"},
	}, &created))

	token, err := wire.ParseEnrollToken(created.Token)
	must(org.t, err)
	return token
}

func (org *organization) startAgent(o agent.EnrollOptions, packages map[string]wire.Document) (*lightAgent, error) {
	ctx := org.t.Context()
	a, err := enroll(ctx, filepath.Join(org.agentsDir, org.name+"-"+o.Name), o)
	if err != nil {
		return nil, err
	}

	a.documents = maps.Clone(packages)
	a.documents[wire.CommandFacts] = newDocument(wire.CommandFacts, o.Inventory)
	org.agents.Go(func() { a.executions.Run(ctx) })
	org.agents.Go(func() {
		if err := a.run(ctx); ctx.Err() == nil {
			org.t.Errorf("the agent of %s has stopped: %v", o.Name, err)
		}
	})

	return a, nil
}

func (org *organization) allAgents() []*lightAgent { return slices.Concat(org.staging, org.prod) }

// waitForHosts waits until the cluster has that many hosts that match a selector.
func (org *organization) waitForHosts(selector string, want int) {
	org.t.Helper()
	op := client.Op{
		Name:   "fleet.hosts.list",
		Params: map[string]string{"org": org.name},
		Query:  url.Values{"q": {selector}},
	}

	org.waitUntil(func() string {
		var list spec.HostList
		must(org.t, call(org.t.Context(), org.api, op, &list))
		if list.Total == want {
			return ""
		}

		return fmt.Sprintf("%d of %d hosts match %s", list.Total, want, selector)
	})
}

// waitUntilSettled waits until all hosts are connected and in sync, and have reported their packages.
func (org *organization) waitUntilSettled() {
	org.t.Helper()
	agents := org.allAgents()
	org.waitUntil(func() string {
		if n := countMachines(agents, func(m *machine) bool { return !m.isConnected.Load() }); n > 0 {
			return fmt.Sprint(n, " agents are not connected")
		}

		return ""
	})

	org.waitForHosts("status:in-sync package.libpackage0000>1 package.source0000>1", len(agents))
}

func countMachines(agents []*lightAgent, matches func(*machine) bool) (count int) {
	for _, a := range agents {
		if matches(a.machine) {
			count++
		}
	}

	return count
}
