//go:build lab

package machine

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/lab/acme"
	"github.com/muster-hq/muster/test/lab/guest"
)

// One apply of examples/shop takes new machines to a page that comes from the database over HTTPS.
func TestShopServesItsDatabaseOverHTTPS(t *testing.T) {
	r := startNode(t)
	r.limit = 3 * limit // one apply installs PostgreSQL, Podman, nginx and certbot
	r.site.Org = "acme"
	r.site.Env = "Prod"
	r.muster("org", "create", "acme")
	r.muster("env", "create", "Prod")
	r.must(os.CopyFS(filepath.Join(r.dir, "shop"), os.DirFS("../../examples/shop")))
	example, err := os.ReadFile(filepath.Join(r.dir, "shop/muster.yaml"))
	r.must(err)
	if strings.Contains(string(example), "commands:") {
		t.Error("the documentation says that the example has no script")
	}

	ca := acme.Start(t, r.net, acme.DefaultLifetime)
	r.local("shop/muster.yaml", string(example)+"settings: {acme_server: \""+ca.Directory+"\"}\n")
	registry := guest.BootShopRegistry(t, r.net)
	enroll := func(name, tier string, packages ...string) *rig {
		on := *r
		on.guest = guest.Boot(t, guest.Options{Network: r.net, Hostname: name, System: guest.Debian13, Containers: true})
		on.offer(packages...)
		token, err := r.asAdministrator("muster", "token", "create", "--token-only", "--label", "tier="+tier).Output()
		r.must(err)
		on.startAgent(r.local("token", string(token)))
		r.waitMuster([]string{"host", "show", name, "-o", "wide"}, "READY")
		return &on
	}

	db := enroll("db1", "db", "postgresql-17")
	web := enroll(host, "web", "podman", "catatonit", "nginx", "certbot")
	web.guest.UseRegistry(t, registry)
	ca.Trust(t, web.guest)
	ca.Resolve(t, shopName, web.guest.Address)
	expectPage := func(want string) {
		t.Helper()
		if _, page, err := ca.Get(web.guest.Address, shopName); err != nil || strings.TrimSpace(page) != want {
			t.Fatalf("the page is %q (error %v), want %q", page, err, want)
		}
	}

	shown := r.muster("plan", "shop") + r.muster("apply", "shop", "--yes")
	expectPage("0 orders")
	db.sh("cd /; runuser -u postgres -- psql shop -c 'insert into orders default values'")
	expectPage("1 orders")

	const printPassword = "podman exec shop sh -c 'echo $PGPASSWORD'"
	rotate := []string{"secret", "set", "db_password", "--generate", "--env", "Prod", "--org", "acme"}
	first := web.sh(printPassword)
	shown += r.muster(append(rotate, "--dry-run")...) + r.muster(append(rotate, "--yes")...)
	expectPage("1 orders")
	second := web.sh(printPassword)
	if len(first) != 32 || len(second) != 32 || first == second {
		t.Fatalf("the password has changed from %q to %q", first, second)
	}

	_, err = db.guest.Run("env", "PGPASSWORD="+first, "psql", "-h", "localhost", "-U", "shop", "-c", "")
	if err == nil || !strings.Contains(err.Error(), "password authentication failed") {
		t.Errorf("logging in with the old password: %v", err)
	}

	// Neither a second apply nor applying everything again changes anything.
	container := web.containerID("shop")
	r.muster("plan", "shop", "--detailed-exitcode")
	web.requestsNothingAgain(ca, []string{"apply", "shop", "--yes"})
	if web.containerID("shop") != container || web.sh(printPassword) != second {
		t.Error("the second apply has restarted the container")
	}

	for _, on := range []*rig{db, web} {
		name := on.sh("cat /etc/hostname")
		r.waitMuster([]string{"drift", "show", name}, "in-sync")
		shown += r.muster("rollout", "list", "--host", name, "-o", "json") + r.muster("host", "timeline", name)
		shown += on.sh("journalctl --output=export; find /var/log -type f ! -name '*.journal' -exec cat {} +")
	}

	serverLog, err := os.ReadFile(r.site.Nodes[0].Log)
	r.must(err)
	shown += string(serverLog) + r.muster("audit", "list", "-o", "json")
	for _, password := range []string{first, second} {
		if at := strings.Index(shown, password); at >= 0 {
			t.Errorf("a password is shown: %.400q", shown[max(0, at-300):])
		}
	}
}
