//go:build lab

package machine

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/lab/production"
)

const (
	shopPage = "curl -fsS -m 30 -H Host:shop.example.org localhost"
	wikiPage = "curl -fsS -m 30 -H Host:wiki.example.org localhost"
)

// company has the hosts of the site in testdata/sharing.
type company struct {
	*rig
	web, db, operations *rig
}

func TestLibraryServicesShareAHostWithBackupsAndMonitoring(t *testing.T) {
	testenv.RequireLong(t)
	c := startCompany(t)
	c.applyOnce()
	c.removeAndRestoreTheWiki()
	c.addAndRetireAHost()
}

func startCompany(t *testing.T) company {
	c := company{rig: startProduction(t, production.HAProxy)}
	c.limit = 10 * time.Minute
	c.must(os.CopyFS(c.dir, os.DirFS("testdata/sharing/site")))
	c.muster("env", "create", "Prod")

	c.web = c.enrollMachine("web1", "web", "nginx", "git", "python3-venv", "python3-psycopg2")
	c.db = c.enrollMachine("db1", "db", "postgresql")
	c.operations = c.enrollMachine("ops1", "operations", "prometheus", "openssh-server")
	c.muster("host", "label", "web1", "db1", "shop=yes", "wiki=yes")

	wheel := testenv.Wheel(t, t.TempDir(), "cart")
	c.web.guest.Put(t, wheel, "/opt/"+filepath.Base(wheel), 0o644)
	c.web.guest.Put(t, "testdata/sharing/server.py", "/opt/origin/server.py", 0o644)
	c.web.write("/opt/origin/requirements.txt", "--no-index\n--find-links /opt\ncart\n")
	c.web.sh("apt-get install -qy git; cd /opt/origin; git init -q; git add .; " +
		"git -c user.name=test -c user.email=test@example.org commit -qm v1; git tag v1")
	return c
}

// enrollMachine boots and enrolls a guest that can install the given packages, and those that all hosts need.
func (c company) enrollMachine(name, tier string, packages ...string) *rig {
	c.t.Helper()
	on := *c.rig
	on.guest = guest.Boot(c.t, guest.Options{
		Network:  c.net,
		Hostname: name,
		Packages: []string{"curl", "openssl", "sudo"},
	})

	on.offer(append(packages, "prometheus-node-exporter", "restic", "openssh-client", "ca-certificates")...)
	on.paste(c.createToken("--env", "Prod", "--label", "tier="+tier), 0, "enrolled as host "+name)
	return &on
}

func (c company) waitUntilScraped(name string) {
	c.t.Helper()
	c.operations.waitSh(`curl -fsS localhost:9090/api/v1/query -d 'query=up == 1' | grep '"host":"` + name + `"'`)
}

// applyOnce expects everything to work as soon as the first apply returns.
func (c company) applyOnce() {
	c.t.Log(c.muster("apply", "--yes"))
	c.web.expect(shopPage+"; "+wikiPage+" -X POST", "shop has 0\nwiki has 1")
	c.web.sh("for name in ops shop-team wiki-team; do runuser -u $name -- sudo -n true; done")
	c.db.sh("id ops; ! id shop-team")
	c.muster("plan", "--detailed-exitcode")
	c.contains(c.muster("apply", "--yes"), "no changes to apply", "No host needed a change")

	c.web.write("/var/lib/wiki/upload", "a picture")
	c.contains(c.web.sh("muster-restic run"), "backed up homes", "backed up shop", "backed up wiki")
	c.contains(c.db.sh("muster-restic run"), "backed up shop-db", "backed up wiki-db")
	c.contains(c.db.sh("muster-restic dump --tag wiki-db latest /wiki-db"), "CREATE TABLE public.posts")
	for _, name := range []string{"web1", "db1", "ops1"} {
		c.waitUntilScraped(name)
	}
}

func (c company) removeAndRestoreTheWiki() {
	const psql = "cd /; runuser -u postgres -- psql -XAt wiki -c "
	c.web.sh("systemd-run --unit customer sh -c 'while sleep 0.5; do " + shopPage + "; done >/root/answers 2>&1'")

	c.t.Log(c.muster("host", "label", "web1", "db1", "wiki-", "--yes"))
	c.web.expect(wikiPage, "shop has 0") // the default site
	c.web.sh("test ! -e /opt/wiki; ! systemctl is-active wiki")
	c.web.sh("runuser -u shop-team -- sudo -n true; ! id wiki-team")
	c.web.expect("muster-restic run | grep -o 'backed up [a-z-]*' | sort", "backed up homes\nbacked up shop")
	c.db.expect(psql+`"select rolcanlogin from pg_roles where rolname = 'wiki'" -c 'select count(*) from posts'`,
		"f\n1")

	c.t.Log(c.muster("host", "label", "web1", "db1", "wiki=yes", "--yes"))
	c.web.expect(wikiPage+"; cat /var/lib/wiki/upload", "wiki has 1\na picture")
	c.web.sh("runuser -u wiki-team -- sudo -n true; runuser -u wiki -- test -w /var/lib/wiki")
	c.contains(c.web.sh("muster-restic run"), "backed up wiki")
	c.web.expect("systemctl stop customer; sort -u /root/answers", "shop has 0")
}

func (c company) addAndRetireAHost() {
	added := c.enrollMachine("worker1", "worker")
	c.waitUntilScraped("worker1")
	added.waitSh("muster-restic run")

	user := c.operations.sh("stat -c %U /srv/restic/worker1@Prod/repository")
	logIn := "sftp -b /dev/null -F /etc/muster-restic/ssh_config " + user + "@restic-server 2>&1"
	added.sh(logIn)

	// The machine keeps its key, as a stolen one would.
	c.t.Log(c.muster("host", "retire", "worker1", "--skip-cleanup", "--yes"))
	added.sh(logIn + " | grep 'Permission denied'")
	c.operations.waitSh("curl -fsS localhost:9090/api/v1/targets >/root/targets; ! grep worker1 /root/targets")
	c.operations.sh("ls /srv/restic/worker1@Prod/repository/snapshots/*")
	c.web.sh("muster-restic snapshots")
	c.muster("plan", "--detailed-exitcode")
}
