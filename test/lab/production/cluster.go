// Package production runs Muster for tests as docs/guides/install-cluster.md deploys it: three nodes with HTTPS, each
// on a host of its own, behind the unchanged deploy/haproxy/haproxy.cfg, whose port 443 serves the API and the agents.
// Tests work through that load balancer, as a user who is not a cluster administrator.
//
// The hosts are network namespaces, so the tests need root.
package production

import (
	"cmp"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// Every cluster has this organization, and this user, who administers the organization but not the cluster.
const (
	Organization = "customer"
	User         = "anna"
)

// Config has the ways in which a cluster can differ from the default.
type Config struct {
	Bin  string   // directory of the programs; the default is testenv.Programs
	Dir  string   // directory for the nodes' data and logs; the default is temporary
	Args []string // additional arguments for each node

	// Prefix returns what to put before the command line of node i, which is counted from 0. It may be nil.
	Prefix func(i int) []string
}

// Cluster is a running installation. The methods of its Site talk to the nodes directly, as the cluster administrator.
type Cluster struct {
	*Balancer
	Site         *site.Site
	PasswordFile string // has the password of User

	bin  string
	home string
}

// Start starts three nodes behind a load balancer, and creates Organization and User. The nodes stop when the test
// ends, and their logs are shown if it has failed.
func Start(t testing.TB, balancer *Balancer, cfg Config) *Cluster {
	t.Helper()
	c := &Cluster{Balancer: balancer, bin: cfg.Bin, home: t.TempDir()}
	if c.bin == "" {
		c.bin = testenv.Programs(t)
	}

	args := []string{
		"--http-cert", c.CertificateFile, "--http-key", c.keyFile,
		"--public-url", c.URL + "/api", "--trusted-proxies", c.Host.Address,
	}
	if c.BusURL != "" {
		args = append(args, "--public-bus-url", c.BusURL)
	}

	var err error
	c.Site, err = site.StartChecked(t, site.Config{
		Bin:          c.bin,
		Dir:          cmp.Or(cfg.Dir, t.TempDir()),
		Args:         slices.Concat(args, cfg.Args),
		Dial:         c.Dial,
		TLS:          c.tls,
		DefaultPorts: true,
		Place: func(i int) site.Place {
			var prefix []string
			if cfg.Prefix != nil {
				prefix = cfg.Prefix(i)
			}

			host := c.NodeHosts[i]
			return site.Place{Host: host.Address, Prefix: append(prefix, "ip", "netns", "exec", host.Name)}
		},
	})
	must(t, err)
	c.Site.Org = Organization
	t.Cleanup(func() { c.stop(t) })

	c.WaitForAllNodes(t)
	c.createUser(t)
	return c
}

func (c *Cluster) stop(t testing.TB) {
	for _, agent := range c.Site.Agents {
		agent.Kill()
		if t.Failed() {
			t.Logf("== %s\n%s", agent.Host, agent.Tail())
		}
	}

	for _, node := range c.Site.Nodes {
		node.Kill()
		if t.Failed() {
			t.Logf("== %s\n%s", node.Name, node.Events())
		}
	}
}

// WaitForAllNodes waits until the load balancer has sent a request to each node.
func (c *Cluster) WaitForAllNodes(t testing.TB) {
	t.Helper()
	admin := c.AdminClient(t)
	seen := map[string]bool{}
	waitFor(t, "the load balancer to use all nodes", func(ctx context.Context) (bool, error) {
		status, err := admin.GetClusterStatus(ctx)
		if err == nil {
			seen[status.Node] = true
		}

		return len(seen) == len(c.NodeHosts), err
	})
}

func (c *Cluster) createUser(t testing.TB) {
	t.Helper()
	const password = "the password of anna"
	c.PasswordFile = filepath.Join(c.home, "password")
	must(t, os.WriteFile(c.PasswordFile, []byte(password), 0o600))

	admin := c.AdminClient(t)
	for _, op := range []client.Op{
		{Name: "users.create", Body: map[string]string{"username": User, "password": password}},
		{Name: "organizations.create", Body: map[string]string{"name": Organization}},
		{
			Name:   "groups.update",
			Params: map[string]string{"org": Organization, "group": "admin"},
			Body:   map[string]any{"users": []map[string]string{{"username": "admin"}, {"username": User}}},
		},
	} {
		must(t, admin.Call(t.Context(), op, nil))
	}
}

// AdminClient returns a client for the cluster administrator. It uses the load balancer, and sends each request once.
func (c *Cluster) AdminClient(t testing.TB) *client.Client {
	t.Helper()
	admin, err := client.New(c.adminConfig(t))
	must(t, err)
	return admin
}

func (c *Cluster) adminConfig(t testing.TB) client.Config {
	t.Helper()
	password, err := os.ReadFile(c.Site.AdminPasswordFile())
	must(t, err)
	return client.Config{URL: c.URL + "/api", User: "admin", Password: strings.TrimSpace(string(password)), HTTP: c.HTTP}
}

// Probe returns the HTTP status of a health check at node i, which is counted from 0. It is 0 without a response.
func (c *Cluster) Probe(i int, path string) int {
	response, err := c.HTTP.Get(c.Site.Nodes[i].URL() + path)
	if err != nil {
		return 0
	}
	defer response.Body.Close()

	return response.StatusCode
}

// Command returns a command that runs on the user's workstation, which is the network's own namespace. The programs
// are in its PATH, and it trusts the cluster's certificate. It has no credentials until LogIn is called.
func (c *Cluster) Command(argv ...string) *exec.Cmd {
	cmd := c.Network.Command(argv...)
	cmd.Env = []string{"PATH=" + c.bin + ":" + os.Getenv("PATH"), "HOME=" + c.home, "SSL_CERT_FILE=" + c.CertificateFile}
	return cmd
}

// LogIn runs muster login as User, so that later commands use that login and the load balancer.
func (c *Cluster) LogIn(t testing.TB) {
	t.Helper()
	cmd := c.Command("muster", "login", "--server", c.URL, "--user", User, "--password-file", c.PasswordFile)
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("muster login: %v\n%s", err, out)
	}
}
