//go:build lab

package monitoring

import (
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/dispatch/bus/rabbittest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/freeport"
	"github.com/muster-hq/muster/test/site"
)

// Three nodes with RabbitMQ and an agent are scraped by Prometheus with the files of the repository. Each fault must
// raise its alert, and what the runbook says must end it.
func TestPrometheusNoticesFaultsAndFillsTheDashboard(t *testing.T) {
	t.Parallel()
	needPrometheus(t)
	rabbittest.Need(t)
	ports, err := freeport.Take("127.0.0.1", 1)
	if err != nil {
		t.Fatal(err)
	}

	dir := t.TempDir()
	disk := mountSmallDisk(t, filepath.Join(dir, "n3", "data"))
	r := startSite(t, site.Config{
		Dir:             dir,
		Bus:             fmt.Sprintf("amqp://orchestrator@127.0.0.1:%d", ports[0]),
		BusPasswordFile: rabbittest.PasswordFile(t),
		Args: []string{
			"--local-backup-every", "2s", "--local-backup-keep", "2", "--webhook-allow", "127.0.0.1",
			"--audit-url", "http://127.0.0.1:1/",
		},
	})

	p := r.startPrometheus("prometheus.yml", "alerts.yml",
		"n1.example.com:8003", r.Nodes[0].Admin, "n2.example.com:8003",
		r.Nodes[1].Admin, "n3.example.com:8003", r.Nodes[2].Admin)
	tenant := r.startPrometheusOfOrganization()
	broker := rabbittest.StartAt(t, rabbittest.Options{Port: ports[0], Auth: "http://" + r.Nodes[0].Admin + "/bus/auth"})
	p.waitForData("count(muster_changes_finished_total) == 9") // rates need a sample from before the work
	agent := p.work(broker.AgentURL)
	for _, query := range dashboardQueries(t) {
		p.waitForData(strings.NewReplacer("$job", "muster", "$__rate_interval", "15m").Replace(query))
	}

	for i := range r.Nodes {
		promtool(t, r.scrape(i), "check", "metrics")
	}

	promtool(t, r.organizationMetrics(), "check", "metrics")
	tenant.waitForData(`ALERTS{alertname="MusterHostsFailed",alertstate="firing",environment="production"}`)

	p.waitForData(`ALERTS{alertname="MusterAuditExportFails",alertstate="firing"}`)
	p.noticed("MusterAgentsGone", "", func() { p.must(agent.Stop()) }, func() { p.must(agent.Start()) })
	p.noticed("MusterBusDown", "", func() { broker.Ctl(t, "stop_app") }, func() { broker.Ctl(t, "start_app") })
	p.failBackups(r.Nodes[1])
	p.fillDisk(r.Nodes[2], disk)
	p.loseNodes()
	p.waitForSeriesOfAlerts("alerts.yml")
	tenant.waitForSeriesOfAlerts("organization-alerts.yml")
}

func (r rig) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}

func mountSmallDisk(t *testing.T, dir string) string {
	t.Helper()
	if err := os.MkdirAll(dir, 0o700); err != nil {
		t.Fatal(err)
	}

	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, "size=100m,mode=700"); err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatalf("mounting a small disk: %v", err)
		}

		t.Skipf("a small disk cannot be mounted here (root is needed): %v", err)
	}

	t.Cleanup(func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	return dir
}

// startPrometheusOfOrganization scrapes the site's organization with a read-only key.
func (r rig) startPrometheusOfOrganization() prometheus {
	var key model.ApplicationKey
	r.call("applicationkeys.create", r.Params(),
		map[string]string{"name": "prometheus", "method": model.KeyToken, "group": model.GroupReadonly}, &key)
	file := filepath.Join(r.t.TempDir(), "key")
	r.must(os.WriteFile(file, []byte(key.Token+"\n"), 0o600))
	return r.startPrometheus("organization.yml", "organization-alerts.yml",
		"acme", r.Org, "scheme: https", "scheme: http", "muster.example.com",
		r.Nodes[0].HTTP, "/etc/prometheus/muster-key", file)
}

// work enrolls an agent, and causes a delivery, a change that succeeds and one that fails.
func (p prometheus) work(bus string) *site.Agent {
	receiver := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	p.t.Cleanup(receiver.Close)
	p.call("webhooks.create", p.Params(), map[string]any{
		"name":       "hook",
		"protocol":   "HTTP",
		"serverName": "127.0.0.1",
		"port":       receiver.Listener.Addr().(*net.TCPAddr).Port,
		"path":       "/",
		"method":     "POST",
		"events":     []string{"host.*"},
	}, nil)

	token, err := p.EnrollToken(p.t.Context(), 1)
	p.must(err)
	root := filepath.Join(filepath.Dir(token), "root")
	agent, err := p.StartAgent(site.AgentConfig{Host: "web1", TokenFile: token, Root: root, Buses: []string{bus}})
	p.must(err)
	p.waitForData(`muster_agents{state="online"} == 1`)
	p.must(os.WriteFile(filepath.Join(root, "file"), nil, 0o600))
	for _, c := range []struct{ result, path string }{{"succeeded", "/link"}, {"failed", "/file/link"}} {
		link := map[string]any{
			"collection": "links",
			"name":       "link",
			"attributes": map[string]string{"path": c.path, "target": "/srv"},
		}

		p.call("applications.create", p.Params(), map[string]any{"name": c.result, "resources": []any{link}}, nil)
		p.must(agent.Pause()) // it counts as connected until it has missed some heartbeats
		p.call("host.applications.create", p.Params("host", "web1"), map[string]string{"application": c.result}, nil)
		p.waitForData(`muster_change_oldest_due_seconds > 0`)
		p.must(agent.Resume())
		p.waitForData(fmt.Sprintf(`sum(muster_changes_finished_total{result=%q}) == 1`, c.result))
	}

	p.waitForData(`muster_deliveries_total{result="succeeded"} > 0`)
	return agent
}

func instance(n *site.Node) string { return fmt.Sprintf("instance=%q", n.Admin) }

// failBackups puts a file in the place of a node's directory of snapshots.
func (p prometheus) failBackups(n *site.Node) {
	dir := filepath.Join(n.Dir, "data", "backups")
	p.noticed("MusterBackupFails", instance(n), func() {
		p.wait("a file in the place of the directory", func() (bool, error) { // the node may create it again in between
			_ = os.RemoveAll(dir)
			err := os.WriteFile(dir, nil, 0o600)
			return err == nil, err
		})
	}, func() {
		p.waitForData(`ALERTS{alertname="MusterBackupTooOld",alertstate="firing",` + instance(n) + "}")
		p.must(os.Remove(dir))
	})
}

// fillDisk leaves 1.5 % of a node's disk free.
func (p prometheus) fillDisk(n *site.Node, disk string) {
	ballast := filepath.Join(disk, "ballast")
	ready := func(want int) {
		p.wait(fmt.Sprint("/readyz to be ", want), func() (bool, error) {
			status, _ := send(p.t.Context(), "GET", "http://"+n.Admin+"/readyz")
			return status == want, nil
		})
	}

	p.noticed("MusterDiskFull", instance(n), func() {
		var fs unix.Statfs_t
		p.must(unix.Statfs(disk, &fs))
		p.must(os.WriteFile(ballast, make([]byte, int64(fs.Bavail)*fs.Bsize-1500<<10), 0o600))
		ready(http.StatusServiceUnavailable)
	}, func() {
		p.must(os.Remove(ballast))
		ready(http.StatusOK)
	})
}

// loseNodes kills one follower and then the other, so that the leader steps down.
func (p prometheus) loseNodes() {
	leader, err := p.Leader(p.t.Context())
	p.must(err)
	first := p.Nodes[(leader+1)%3]
	second := p.Nodes[(leader+2)%3]
	p.noticed("MusterNodeDown", instance(first), first.Kill, func() {
		p.waitForData(`ALERTS{alertname="MusterMemberUnhealthy",alertstate="firing",member="` + first.Name + `"}`)
		p.waitForData(`ALERTS{alertname="MusterNoFailureTolerance",alertstate="firing"}`)
		p.noticed("MusterNoLeader", instance(p.Nodes[leader]), second.Kill, func() {
			p.checkWithoutLeader(leader)
			p.must(second.Start())
		})

		p.must(first.Start())
	})

	p.waitForData("max(muster_cluster_failure_tolerance) == 1 and max(muster_cluster_leader_changes_total) > 0")
	p.wait("a healthy cluster", func() (bool, error) {
		st, err := p.Status(p.t.Context())
		return st.Healthy, err
	})
}

// checkWithoutLeader checks what the last node serves after it has lost its leadership.
func (r rig) checkWithoutLeader(node int) {
	n := r.Nodes[node]
	r.wait("the leader's gauges to be dropped", func() (bool, error) {
		return !slices.ContainsFunc(families(r.scrape(node)), func(name string) bool {
			return slices.Contains([]string{
				"muster_agents", "muster_bus_up", "muster_cluster_failure_tolerance", "muster_change_oldest_due_seconds",
			}, name)
		}), nil
	})

	if status, body := send(r.t.Context(), "POST", "http://"+n.Admin+"/bus/auth/vhost"); status != http.StatusOK ||
		body != "deny" {
		r.t.Errorf("/bus/auth without a leader: %d %s", status, body)
	}

	c, err := r.Client(node)
	r.must(err)
	if st, err := c.GetClusterStatus(r.t.Context()); err != nil || st.Leader != "" || st.Tolerance != -1 {
		r.t.Errorf("the status without a leader: %+v, %v", st, err)
	}
}
