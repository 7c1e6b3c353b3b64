//go:build lab

package provisioning

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/test/lab/hypervisor"
)

const machineSite = `site: shop
platforms:
  lab: {driver: libvirt, settings: {libvirt.connectUrl: "lxc:///system", vm_memory: 512}}
distributions:
  debian: {flavor: cloud-init, settings: {image: debian.img}}
  silent: {flavor: cloud-init, settings: {image: silent.img, provision.timeout: "0.1"}}
environments:
  Prod: {waves: {batch: 1}}
roles:
  web:
    hosts: role=web
    applications: [nginx]
    settings: {nginx_sites: [{name: shop, domains: [shop.example.org], port: 8080}]}
  balancer:
    hosts: role=lb
    applications: [haproxy]
    settings:
      haproxy_backends: !hosts "role:web env:Prod"
      haproxy_port: 8081
      haproxy_backend_port: 8080
      haproxy_extra_backend: [retries 0] # or HAProxy would hide a dead backend
hosts:
`

// newMachineSiteRig returns a rig that also has the image silent.img, which lacks the agent.
func newMachineSiteRig(t *testing.T) *siteRig {
	s := newRig(t, "lxc").withNodes(1)
	s.must(hypervisor.Image{}.Write(t.Context(), s.Pool+"/silent.img"))
	s.must(os.Mkdir(s.dir+"/site", 0o700))
	return s
}

// declare writes a site with hosts in the form NAME:DISTRIBUTION. A host's role is its name without the number.
func (s *siteRig) declare(hosts ...string) {
	text := machineSite
	for _, host := range hosts {
		name, distribution, _ := strings.Cut(host, ":")
		text += fmt.Sprintf("  Prod/%s: {machine: true, platform: lab, distribution: %s, labels: {role: %s}}\n",
			name, distribution, strings.TrimRight(name, "1234"))
	}

	s.must(os.WriteFile(s.dir+"/site/muster.yaml", []byte(text), 0o600))
}

// apply applies the site, which must end with an exit status and print all parts.
func (s *siteRig) apply(flags string, status int, parts ...string) string {
	s.t.Helper()
	script := "status=0; muster apply site --yes " + flags + ` || status=$?; echo "exit status $status"`
	out := s.sh(script, append(parts, fmt.Sprint("exit status ", status))...)
	s.t.Log(out)
	return out
}

func TestApplyIsBlockedWhileADeclaredMachineIsOff(t *testing.T) {
	s := newMachineSiteRig(t)
	s.declare("db1:debian")
	s.apply("", 0)
	s.virsh("destroy db1")
	s.until("muster machine show Prod/db1", "STOPPED")
	s.apply("", 4, "muster machine start 'Prod/db1'")
	s.sh("muster plan site --detailed-exitcode || echo status $?", "status 2")
	s.sh("muster machine start Prod/db1")
	s.apply("", 0)
}

func TestMachineFromAWrongImageIsRebuiltOnceWhenNamed(t *testing.T) {
	s := newMachineSiteRig(t)
	s.declare("db1:silent")
	s.apply("", 3, "has not enrolled")
	s.sh(`sed -i 's/silent.img.*"/debian.img/' site/muster.yaml`)
	out := s.apply("--timeout 30s", 4, "built from other settings", "muster apply --destroy 'Prod/db1'")
	if strings.Contains(out, "is being created") {
		t.Error("the apply has retried the machine with its old disk")
	}

	s.apply("--destroy db1", 0, "Prod/db1  machine created")
	id := s.virsh("domuuid db1")
	s.apply("--destroy db1", 0, "nothing is destroyed")
	if disks := s.inPool("*.fs"); s.virsh("domuuid db1") != id || len(disks) != 1 {
		t.Errorf("want only the machine %s, got the disks %v", id, disks)
	}
}

func TestPlanHasOneLineForANewMachine(t *testing.T) {
	s := newMachineSiteRig(t)
	s.declare("web1:debian")
	plan := s.sh("muster plan site", "Prod/web1: create a machine on platform lab", "then install nginx")
	if strings.Contains(plan, "would fail") || strings.Contains(plan, "<domain") {
		t.Errorf("the plan is:\n%s", plan)
	}
}

func TestReplacingAllMachinesBehindHAProxyFailsNoRequest(t *testing.T) {
	s := newMachineSiteRig(t)

	// The lab has no package mirror, so the image has both servers.
	image := hypervisor.Image{Repository: repository, Packages: []string{"haproxy", "nginx"}}
	s.must(image.Write(t.Context(), s.Pool+"/debian.img"))
	s.declare("lb:debian", "web1:debian", "web2:debian")
	s.apply("", 0)
	stop := s.requestPages("http://" + strings.Fields(s.untilInside("lb", "hostname -I"))[0] + ":8081/")
	defer stop()

	s.declare("lb:debian", "web3:debian", "web4:silent")
	s.apply("--destroy web1,web2", 3, "the machine was not created for Prod/web4")
	s.must(lacks(s.virsh("list --name"), "web1", "web2"))

	s.declare("lb:debian", "web3:debian", "web4:debian")
	s.apply("--destroy web1,web2,web4", 0, "web1  its machine was destroyed", "web2  its machine was destroyed")
	if domains := strings.Fields(s.virsh("list --all --name")); len(domains) != 3 {
		t.Errorf("the hypervisor has %v", domains)
	}

	pages := fmt.Sprint(stop())
	t.Log(pages)
	s.must(lacks(pages, "web1", "web2", "web3", "web4"))
}

// requestPages requests a page continuously, and fails the test if a request fails. stop returns how often each content
// was served.
func (s *siteRig) requestPages(url string) (stop func() map[string]int) {
	client := &http.Client{Timeout: time.Minute, Transport: &http.Transport{DialContext: s.Dial, DisableKeepAlives: true}}
	ctx, cancel := context.WithCancel(s.t.Context())
	pages := map[string]int{}

	var wg sync.WaitGroup
	wg.Go(func() {
		for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
			page, err := getPage(client, url)
			if err != nil {
				s.t.Errorf("a request has failed: %v", err)
				return
			}

			pages[page]++
		}
	})

	return func() map[string]int {
		cancel()
		wg.Wait()
		return pages
	}
}

func getPage(client *http.Client, url string) (string, error) {
	response, err := client.Get(url)
	if err != nil {
		return "", err
	}
	defer response.Body.Close()

	if response.StatusCode != http.StatusOK {
		return "", fmt.Errorf("status %s", response.Status)
	}

	body, err := io.ReadAll(response.Body)
	return strings.TrimSpace(string(body)), err
}
