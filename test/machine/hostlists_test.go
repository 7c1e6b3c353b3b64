//go:build lab

package machine

import (
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

// enrollInTier returns a rig for a new host with the label tier, which can install the packages.
func (r *rig) enrollInTier(name, tier string, packages ...string) *rig {
	r.t.Helper()
	on := *r
	on.guest = guest.Boot(r.t, guest.Options{Network: r.net, Hostname: name})
	on.offer(packages...)

	token, err := r.asAdministrator("muster", "token", "create", "--token-only", "--label", "tier="+tier).Output()
	r.must(err)
	on.startAgent(r.local("token", string(token)))
	r.waitMuster([]string{"host", "show", name, "-o", "wide"}, "READY")
	return &on
}

func TestLibraryBalancerWaitsForItsFirstBackendAndKeepsItsLast(t *testing.T) {
	r := startNode(t)
	balancer := r.enrollInTier("lb1", "lb", "haproxy")
	r.local("site/muster.yaml", `site: shop
applications: {shop: {files: [{path: /etc/shop, content: installed}]}}
roles:
  web: {hosts: tier=web, applications: [shop]}
  lb: {hosts: tier=lb, applications: [haproxy], settings: {haproxy_backends: !hosts role:web}}
`)
	r.muster("apply", "site", "--yes")

	web := r.enrollInTier(host, "web", "haproxy")
	hasBackend := "grep -F " + web.guest.Address + ":80 /etc/haproxy/haproxy.cfg"
	balancer.waitSh(hasBackend)

	refusal := r.musterFails("host", "retire", host, "--yes")
	r.contains(refusal+r.muster("host", "show", "lb1"), "would lose its last backend")
	balancer.sh(hasBackend)
	web.expect("cat /etc/shop", "installed")
}
