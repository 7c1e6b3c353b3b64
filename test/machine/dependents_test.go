//go:build lab

package machine

import (
	"fmt"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
)

// tieredSite has a database, and a client on another host that expects it on port 5000.
const tieredSite = `
site: tiers
environments: %s
settings: {port: "5000"}
applications:
  db:
    files:
      - path: /opt/db.pl
        content: |
          use IO::Socket::INET;
          my $server = IO::Socket::INET->new(LocalPort => ${port}, Listen => 50, ReuseAddr => 1) or die;
          while ($server->accept) {}
      - path: /etc/systemd/system/db.service
        content: "[Service]\nExecStart=/usr/bin/perl /opt/db.pl\n[Install]\nWantedBy=multi-user.target\n"
    services: [db]
  shop:
    files:
      - path: /etc/systemd/system/shop.service
        content: "[Service]\nExecStart=/bin/sleep 1d\n[Install]\nWantedBy=multi-user.target\n"
    services: [{name: shop, health: "bash -c ': </dev/tcp/%s/5000'"}]
roles:
  db: {hosts: "name:db1", applications: [db]}
  web: {hosts: "name:web1", applications: [shop], after: [db]}
`

// startTiers writes tieredSite, and enrolls its hosts. %[1]s in environments stands for the name of their environment.
func startTiers(t *testing.T, environments string) (r, db *rig) {
	testenv.RequireLong(t)
	r = startNode(t)
	db = r.addHost("db1")
	r.addHost("web1")
	r.local("site/muster.yaml", fmt.Sprintf(tieredSite, fmt.Sprintf(environments, r.site.Env), db.guest.Address))
	return r, db
}

func TestApplyThatBreaksADependentRoleFailsUntilItIsReverted(t *testing.T) {
	r, db := startTiers(t, "{%[1]s: {}, Live: {promoteFrom: %[1]s}}")
	apply := []string{"apply", "site", "--yes"}
	r.muster(apply...)

	r.editSite(`"5000"`, `"5001"`)
	r.failsOnHost(apply, "service shop on "+r.site.Env+"/web1", "Connection refused", "revert")
	db.sh("grep 5001 /opt/db.pl")
	r.failsOnHost(apply, "shop", "web1", "correct or revert")
	r.contains(r.musterFails("promote", "Live", "--yes"), "shop is down or unhealthy")

	r.editSite(`"5001"`, `"5000"`)
	r.muster(apply...)
	r.muster("promote", "Live", "--yes")
}

func TestPromotionThatBreaksADependentRoleFailsUntilItIsReverted(t *testing.T) {
	r, _ := startTiers(t, "{Staging: {}, %s: {promoteFrom: Staging}}")
	apply := []string{"apply", "site", "--yes"}
	promote := []string{"promote", r.site.Env, "--yes"}
	broken := "service shop on " + r.site.Env + "/web1"
	r.muster(apply...)
	r.muster(promote...)

	r.editSite(`"5000"`, `"5001"`)
	r.muster(apply...)
	r.failsOnHost(promote, broken)
	r.failsOnHost(promote, "shop", "web1", "correct or revert")
	r.editSite(`"5001"`, `"5000"`)
	r.muster(apply...)
	r.muster(promote...)

	// An environment's own setting reaches its hosts without a promotion.
	const override = `settings: {port: "5002"}, promoteFrom`
	r.editSite("promoteFrom", override)
	r.failsOnHost(apply, broken)
	r.failsOnHost(apply, "shop", "web1", "correct or revert")
	r.editSite(override, "promoteFrom")
	r.muster(apply...)
	r.muster(promote...)
}
