//go:build lab

package production

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/sleep"
	"github.com/muster-hq/muster/test/site"
)

// muster runs a command that must succeed, and returns its output.
func (c *Cluster) muster(t *testing.T, args ...string) string {
	t.Helper()
	out, err := c.Command(append([]string{"muster"}, args...)...).CombinedOutput()
	if err != nil {
		t.Fatalf("muster %s: %v\n%s", strings.Join(args, " "), err, out)
	}

	return string(out)
}

// The rule allows the whole network, which has the load balancer in it.
func TestMachineBehindTheLoadBalancerIsNotAcceptedAutomatically(t *testing.T) {
	t.Parallel()
	c := Start(t, StartBalancer(t, HAProxy), Config{})
	c.LogIn(t)
	c.muster(t, "env", "create", "Prod")
	out := c.muster(t, "agent", "discovery", "on", "--env", "Prod", "--auto-accept", "10.89.0.0/24")
	if !strings.Contains(out, "load balancer are never accepted automatically") {
		t.Errorf("there is no warning:\n%s", out)
	}

	discover := func(name, bus string) {
		dir := t.TempDir()
		site.StartForTest(t, "ip", "netns", "exec", c.Network.NewHost(t).Name, filepath.Join(c.bin, "muster-agent"), "run",
			"--bus", bus, "--discover", Organization+"/Prod", "--trust", "first-use", "--name", name,
			"--state", dir+"/state", "--root", dir+"/root")
	}

	discover("stranger", c.BusURL)
	poll.Until(t, "the stranger to ask", func() bool {
		return strings.Contains(c.muster(t, "agent", "list")+c.muster(t, "host", "list"), "stranger")
	})

	discover("neighbor", c.Site.Nodes[0].BusURL())
	poll.Until(t, "the rule to accept a machine that connects directly", func() bool {
		return strings.Contains(c.muster(t, "host", "list"), "neighbor")
	})

	if hosts := c.muster(t, "host", "list"); strings.Contains(hosts, "stranger") {
		t.Errorf("the stranger was accepted:\n%s", hosts)
	}

	if pending := c.muster(t, "agent", "list"); !strings.Contains(pending, "stranger") || strings.Contains(pending, c.Host.Address) {
		t.Errorf("the stranger must wait, without the load balancer's address:\n%s", pending)
	}
}

// These routes are not transactions, and some of them move a whole backup.
func TestClusterCanBeAdministeredThroughEachProxy(t *testing.T) {
	t.Parallel()
	for _, proxy := range []Proxy{HAProxy, Nginx} {
		t.Run(string(proxy), func(t *testing.T) {
			c := Start(t, StartBalancer(t, proxy), Config{})
			c.muster(t, "login", "--server", c.URL, "--user", "admin", "--password-file", c.Site.AdminPasswordFile())
			dir := t.TempDir()

			c.muster(t, "cluster", "token", "create")
			c.muster(t, "cluster", "token", "revoke", strings.Fields(c.muster(t, "cluster", "token", "list", "-o", "name"))[0])
			c.muster(t, "cluster", "log-level", "info")
			c.muster(t, "cluster", "debug", "bundle", dir+"/bundle.tar.gz")
			c.muster(t, "cluster", "key", "rotate", "--yes")
			c.muster(t, "cluster", "transfer-leadership")

			c.muster(t, "backup", "save", dir+"/backup")
			c.muster(t, "org", "create", "later")
			c.muster(t, "backup", "restore", dir+"/backup", "--yes")
			c.muster(t, "login", "--server", c.URL, "--user", "admin", "--password-file", c.Site.AdminPasswordFile())
			if all := c.muster(t, "org", "list", "-o", "name"); strings.TrimSpace(all) != Organization {
				t.Errorf("after the restore, the organizations are %q", all)
			}
		})
	}
}

// Each node is restarted while clients write and read, and no client repeats a request. None may fail, and no write
// may be lost. The same holds when the leader is killed, if the clients send idempotency keys.
func TestRollingRestartBehindHAProxy(t *testing.T) {
	c := Start(t, StartBalancer(t, HAProxy), Config{Args: []string{"--drain", "3s"}})
	var written atomic.Int64
	restart := func(i int) {
		before := written.Load()
		must(t, c.Site.Nodes[i].Start())
		waitFor(t, "all nodes to be healthy again", func(ctx context.Context) (bool, error) {
			status, err := c.Site.Status(ctx)
			return status.Healthy && c.Probe(i, "/readyz") == http.StatusOK && written.Load() > before+20, err
		})
	}

	stop := c.keepWriting(t, "stopped", 0, &written)
	for i, node := range c.Site.Nodes {
		wasLeader := c.Probe(i, "/leaderz") == http.StatusOK
		if err := node.Stop(); err != nil {
			t.Errorf("%s ended with %v", node.Name, err)
		}

		log, err := os.ReadFile(node.Log)
		must(t, err)
		if wasLeader && strings.Contains(string(log), "not handed over") {
			t.Errorf("%s kept its leadership", node.Name)
		}

		restart(i)
	}

	stop()

	// This is enough for the clients to send keys, but not to retry.
	stop = c.keepWriting(t, "killed", time.Nanosecond, &written)
	before := written.Load()
	poll.Until(t, "writes with keys", func() bool { return written.Load() > before+20 })
	leader, err := c.Site.Leader(t.Context())
	must(t, err)
	c.Site.Nodes[leader].Kill()
	restart(leader)
	stop()

	all, err := client.List[model.Organization](t.Context(), c.AdminClient(t), client.Op{Name: "organizations.list"})
	if err != nil || int64(len(all)-1) != written.Load() {
		t.Errorf("%d new organizations exist, and %d were acknowledged: %v", len(all)-1, written.Load(), err)
	}
}

// keepWriting lets four clients create organizations and read them back, until stop is called.
func (c *Cluster) keepWriting(t *testing.T, prefix string, retryFor time.Duration, written *atomic.Int64) (stop func()) {
	config := c.adminConfig(t)
	config.RetryFor = retryFor
	admin, err := client.New(config)
	must(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	var clients sync.WaitGroup
	for i := range 4 {
		clients.Go(func() {
			// The pause leaves processor time to the nodes.
			for k := 0; sleep.For(ctx, 20*time.Millisecond); k++ {
				name := fmt.Sprintf("%s-%d-%d", prefix, i, k)
				if _, err := admin.CreateOrganization(t.Context(), model.Organization{Name: name}); err != nil {
					t.Errorf("writing %s: %v", name, err)
					continue
				}

				written.Add(1)
				if _, err := admin.GetOrganization(t.Context(), name); err != nil {
					t.Errorf("reading %s: %v", name, err)
				}
			}
		})
	}

	stop = func() {
		cancel()
		clients.Wait()
	}
	t.Cleanup(stop)
	return stop
}
