//go:build lab

package machine

import (
	"bytes"
	"encoding/json"
	"net/http"
	"net/http/cookiejar"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/lab/production"
	"github.com/muster-hq/muster/test/site"
)

// journeySite is the README's site, with two environments.
const journeySite = `site: shop
settings:
  nginx_workers: 2
environments:
  Staging: {}
  Prod: {promoteFrom: Staging}
roles:
  web:
    hosts: tier=web
    applications: [nginx]
  balancer:
    hosts: tier=lb
    applications: [haproxy]
    settings:
      haproxy_backends: !hosts "role:web env:Prod"
`

func TestJourneyThroughHAProxy(t *testing.T) { takeJourney(t, production.HAProxy) }
func TestJourneyThroughNginx(t *testing.T)   { takeJourney(t, production.Nginx) }

// startProduction returns a rig without a guest, whose commands go through a load balancer with a user's login.
func startProduction(t *testing.T, proxy production.Proxy) *rig {
	t.Helper()
	guest.Require(t)
	t.Parallel()
	r := &rig{t: t, bin: testenv.Programs(t), dir: t.TempDir()}
	dist := t.TempDir()
	r.pack("1.0.0", dist, filepath.Join(r.bin, "muster-agent"))

	r.cluster = production.Start(t, production.StartBalancer(t, proxy), production.Config{
		Args: []string{"--agent-packages", dist + "/agent"},
	})
	r.net = r.cluster.Network
	r.site = r.cluster.Site
	r.cluster.LogIn(t)
	return r
}

// takeJourney does a user's main jobs through a load balancer.
func takeJourney(t *testing.T, proxy production.Proxy) {
	r := startProduction(t, proxy)
	r.contains(r.musterFails("cluster", "token", "create"), "cluster administrator")
	waitForEvent := r.followEvents()

	r.local("muster.yaml", journeySite)
	r.contains(r.muster("plan"), "role web")
	r.muster("apply", "--yes")
	r.muster("promote", "Prod", "--yes")
	waitForEvent("balancer")

	stage := r.enrollWithLine("stage", "Staging", "web")
	web := r.enrollWithLine("web", "Prod", "web")
	balancer := r.enrollWithLine("lb", "Prod", "lb")
	r.wait("a page from the web server", func() error { return balancer.balances("web") })
	for _, name := range []string{"stage", "web", "lb"} {
		r.waitMuster([]string{"drift", "show", name}, "in-sync")
	}

	r.signInWithMusterWeb()

	const workers = "grep worker_processes /etc/nginx/nginx.conf"
	r.local("muster.yaml", strings.Replace(journeySite, "nginx_workers: 2", "nginx_workers: 3", 1))
	r.contains(r.muster("plan"), "+worker_processes 3;")
	r.applyWhileTheLeaderDies(stage)
	stage.expect(workers, "worker_processes 3;")
	web.expect(workers, "worker_processes 2;")

	// The rest works with two nodes.
	r.waitMuster([]string{"host", "list", "agent:online", "-o", "name"}, "Staging/stage", "Prod/web", "Prod/lb")
	r.muster("promote", "Prod", "--yes")
	web.expect(workers, "worker_processes 3;")
	r.muster("plan", "--detailed-exitcode")

	r.muster("run", "web", "--yes", "--", "sh", "-c", "echo ran >>/root/runs")
	web.expect("cat /root/runs", "ran")
	r.contains(r.muster("ssh", "root@web", "--", "echo $(whoami) on $(hostname)"), "root on web")

	r.muster("env", "create", "AfterTheFailover")
	waitForEvent("AfterTheFailover")
}

// followEvents starts muster events --follow. It returns a function that waits until the command has printed a string.
func (r *rig) followEvents() (waitFor func(string)) {
	r.t.Helper()
	output, err := os.Create(filepath.Join(r.t.TempDir(), "events"))
	r.must(err)
	defer output.Close()

	cmd := r.cluster.Command("muster", "events", "--follow")
	cmd.Stdout = output
	cmd.Stderr = output
	r.must(site.StartChild(cmd))
	r.t.Cleanup(func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait()
	})

	return func(text string) {
		r.t.Helper()
		r.wait("an event", func() error {
			printed, err := os.ReadFile(output.Name())
			r.must(err)
			return lacks(string(printed), text)
		})
	}
}

// enrollWithLine boots a guest, and pastes the install command into it. It returns a rig for that guest. If the load
// balancer serves agents, the guest can't reach the nodes.
func (r *rig) enrollWithLine(name, environment, tier string) *rig {
	r.t.Helper()
	on := *r
	on.guest = guest.Boot(r.t, guest.Options{Network: r.net, Hostname: name, Packages: []string{"curl", "openssl", "sudo"}})
	on.offer("nginx", "haproxy")
	if r.cluster.BusURL != "" {
		for _, node := range r.cluster.NodeHosts {
			on.sh("ip route add unreachable " + node.Address)
		}
	}

	on.paste(r.createToken("--env", environment, "--label", "tier="+tier), 0, "enrolled as host "+name)
	return &on
}

// applyWhileTheLeaderDies applies the site, which must change a guest. The health check there holds the rollout until
// the leader is dead.
func (r *rig) applyWhileTheLeaderDies(changed *rig) {
	r.t.Helper()
	var output bytes.Buffer
	apply := r.asAdministrator("muster", "apply", "--yes", "--check", "touch /root/checked; test -e /root/killed")
	apply.Stdout = &output
	apply.Stderr = &output
	r.must(apply.Start())
	changed.waitSh("test -e /root/checked")

	leader, err := r.site.Leader(r.t.Context())
	r.must(err)
	r.site.Nodes[leader].Kill()
	changed.sh("touch /root/killed")
	if err := apply.Wait(); err != nil {
		r.t.Fatalf("muster apply: %v\n%s", err, &output)
	}
}

// signInWithMusterWeb sends the requests with which a browser follows the link from muster web.
func (r *rig) signInWithMusterWeb() {
	r.t.Helper()
	link, err := r.cluster.Command("muster", "web", "--print").Output()
	r.must(err)
	page, code, _ := strings.Cut(strings.TrimSpace(string(link)), "#code=")
	if !strings.HasPrefix(page, r.cluster.URL+"/") {
		r.t.Fatalf("the link does not lead to the load balancer: %s", page)
	}

	browser := *r.cluster.HTTP
	browser.Jar, err = cookiejar.New(nil)
	r.must(err)
	send := func(method, url, body string) *http.Response {
		request, err := http.NewRequestWithContext(r.t.Context(), method, url, strings.NewReader(body))
		r.must(err)
		request.Header.Set("Origin", r.cluster.URL)
		request.Header.Set("Sec-Fetch-Site", "same-origin")
		request.Header.Set("Content-Type", "application/json")
		response, err := browser.Do(request)
		r.must(err)
		r.t.Cleanup(func() { response.Body.Close() })
		if response.StatusCode >= http.StatusMultipleChoices {
			r.t.Fatalf("%s %s: %s", method, url, response.Status)
		}

		return response
	}

	r.contains(send(http.MethodGet, page, "").Header.Get("Content-Type"), "text/html")
	r.contains(send(http.MethodPost, r.cluster.URL+"/api/login/code", `{"code": "`+code+`"}`).Header.Get("Set-Cookie"), "Secure")

	var account struct{ Username string }
	r.must(json.NewDecoder(send(http.MethodGet, r.cluster.URL+"/api/account", "").Body).Decode(&account))
	if account.Username != production.User {
		r.t.Errorf("the browser is signed in as %q", account.Username)
	}
}
