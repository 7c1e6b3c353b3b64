//go:build lab

package machine

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

const (
	adaptingPackages = "nginx postgresql-15 curl"
	shopSite         = `[{"name": "shop", "port": 8080}]`
	localBackend     = `[{"name": "local", "address": "127.0.0.1"}]`
	// shopAnswers passes if nginx proxies for the site, whose backend is down. Debian's own site would answer 200.
	shopAnswers = `curl -s -H 'Host: shop' localhost | grep '502 Bad Gateway'`
	shopExists  = `su - postgres -c "psql -Atc \"select pg_get_userbyid(datdba) from pg_database where datname = 'shop'\"" | grep -x app`
)

func (r *rig) source(path string) string {
	r.t.Helper()
	text, err := os.ReadFile(path)
	r.must(err)
	return string(text)
}

func (r *rig) set(key, value string) {
	r.t.Helper()
	r.muster("setting", "set", key, value, "--host", host)
}

// changeCount returns how many changes the host has had.
func (r *rig) changeCount() int {
	r.t.Helper()
	return strings.Count(r.muster("rollout", "list", "--host", host, "-o", "json"), `"tasks"`)
}

func TestAdaptingApplicationsApplyWithoutAServer(t *testing.T) {
	r := startNode(t)
	r.boot(host)
	r.offer(strings.Fields(adaptingPackages)...)
	r.sh("apt-get -qy install curl")
	r.guest.Put(t, filepath.Join(r.bin, "muster-agent"), "/usr/bin/muster-agent", 0o755)
	for name, settings := range map[string]string{
		"nginx":      "--set 'sites=" + shopSite + "' --set 'backends=" + localBackend + "'",
		"postgresql": `--set 'databases=["shop"]'`,
	} {
		r.guest.Put(t, "testdata/adapting/"+name+".yaml", "/root/"+name+".yaml", 0o644)
		for _, status := range []string{"status 2", "status 0"} {
			r.contains(r.sh("muster-agent apply /root/"+name+".yaml "+settings+" 2>&1 && echo status 0 || echo status $?"),
				status)
		}
	}

	r.passes(shopAnswers + "; " + shopExists)
}

func TestAdaptingApplicationsOnAGuest(t *testing.T) {
	r := start(t)
	r.offer(strings.Fields(adaptingPackages)...)
	r.sh("apt-get -qy install curl")
	r.behavior("InstallFromOneFileAndASecondRunChangesNothing", installsExamples)
	if t.Failed() {
		return
	}

	r.behavior("SiteIsAddedAndRemovedWithAReload", reloadsForSites)
	r.behavior("OptionRestartsPostgreSQLWithoutAHandler", restartsForOptions)
	r.behavior("InvalidContentLeavesTheOldFile", keepsValidContent)
	r.behavior("DatabaseNameRunsNoCode", runsNoCode)
	r.behavior("ModuleOfAnsibleCorrectsAPassword", correctsPassword)
	r.behavior("DroppedDatabaseIsDriftAndReturnsOffline", restoresDatabase)
	r.behavior("ChangedFactsRewriteAFileAndRemoveNothing", followsFacts)
	r.behavior("UninstallKeepsTheDatabase", func(r *rig) {
		r.muster("app", "uninstall", "postgresql", host)
		r.sh("test ! -e /usr/lib/postgresql/15/bin/postgres; test -d /var/lib/postgresql/15/main/base/$(cat /root/shop.oid)")
	})
}

func installsExamples(r *rig) {
	r.set("sites", shopSite)
	r.set("backends", localBackend)
	r.set("databases", `["shop"]`)
	for _, name := range []string{"nginx", "postgresql"} {
		r.muster("app", "create", "-f", r.local(name+".yaml", r.source("testdata/adapting/"+name+".yaml")))
		r.muster("app", "install", name, host)
	}

	r.passes(shopAnswers + "; " + shopExists)
	r.changesNothing()
}

func reloadsForSites(r *rig) {
	const state = "systemctl show -p MainPID nginx; stat -c '%i %y' /etc/nginx/nginx.conf /etc/nginx/conf.d/shop.conf"
	const blog = "curl -s -H 'Host: blog' localhost | grep "
	before := r.sh(state)
	r.set("sites", `[{"name": "shop", "port": 8080}, {"name": "blog", "port": 8081}]`)
	r.passes(blog + "502; grep -q :8081/ /var/log/nginx/error.log")
	changes := r.changeCount()
	r.set("sites", `[{"name": "blog", "port": 8081}, {"name": "shop", "port": 8080}]`)
	if r.changeCount() != changes {
		r.t.Error("reordering the sites has sent a change")
	}

	r.set("sites", shopSite)
	r.passes("test ! -e /etc/nginx/conf.d/blog.conf; : >/var/log/nginx/error.log; " + blog +
		"502; grep -q :8080/ /var/log/nginx/error.log")
	r.expect(state, before)
}

func restartsForOptions(r *rig) {
	r.set("options", `{"max_connections": 42}`)
	r.expect(`su - postgres -c "psql -Atc 'show max_connections'"`, "42")
}

func keepsValidContent(r *rig) {
	before := r.sh("cat /etc/nginx/nginx.conf")
	r.contains(r.musterFails("setting", "set", "workers", "many", "--host", host),
		`"worker_processes" directive invalid value`, "it was not changed")
	r.expect("cat /etc/nginx/nginx.conf", before)
	r.passes(shopAnswers)
	r.muster("setting", "delete", "workers", "--host", host, "--yes")
}

func runsNoCode(r *rig) {
	r.set("databases", `["shop", "a;touch x", "$(touch /tmp/x)"]`)
	r.expect(`su - postgres -c "psql -Atc 'select datname from pg_database'" | grep -c touch; find / -xdev -name x -newer /etc/muster-token; ls /tmp | grep -cx x || true`, "2\n0")
	r.set("databases", `["shop"]`)
}

// correctsPassword takes one collection out of Debian's package ansible, since installing all of them takes a minute.
func correctsPassword(r *rig) {
	r.offer("ansible", "python3-psycopg2")
	r.sh(`mkdir -p /usr/share/ansible/collections
		dpkg-deb --fsys-tarfile /srv/repo/ansible_*.deb | tar -x -C /usr/share/ansible/collections --strip-components 5 \
			./usr/lib/python3/dist-packages/ansible_collections/community/postgresql`)
	r.set("ansible_interval", "5")
	r.set("ansible_packages", `["python3-psycopg2"]`)
	r.muster("app", "install", "ansible", host)
	r.install(`{"format": 2, "name": "reader", "parameters": [{"key": "reader_password", "value": "planted", "schema": {"type": "string", "secret": true}}],
		"resources": [{"collection": "plugin.ansible", "name": "reader",
			"attributes": {"module": "community.postgresql.postgresql_user", "user": "postgres", "args": {"name": "reader", "password": "${reader_password}"}}}]}`)
	const logsIn = "PGPASSWORD=planted psql -h localhost -U reader postgres -c ''"
	r.sh(logsIn + `; su - postgres -c "psql -c \"alter role reader password 'another'\""`)
	drift := r.waitDrift(1)
	r.contains(drift, "postgresql_user would change something")
	r.muster("drift", "reapply", host)
	r.waitDrift(0)
	r.muster("app", "uninstall", "reader", host, "--purge")
	r.sh(logsIn)
	if strings.Contains(drift+r.sh("journalctl"), "planted") {
		r.t.Error("the password is in the drift or in the journal")
	}
}

func restoresDatabase(r *rig) {
	text := strings.Replace(r.source("testdata/adapting/postgresql.yaml"), `      check: psql "$DB"`,
		"      interval: 1\n"+`      check: psql "$DB"`, 1)
	r.muster("app", "edit", "-f", r.local("postgresql.yaml", text))
	const drop = "su - postgres -c 'dropdb --force shop'"
	r.sh(drop)
	r.contains(r.waitDrift(1), "database[shop]", "does not exist")
	r.muster("drift", "mode", "enforce", "--host", host)
	r.waitDrift(0) // the agent has the policy
	r.setConnected(false)
	r.sh(drop)
	r.waitSh(shopExists)
	r.setConnected(true)
	r.sh(`su - postgres -c "psql -Atc \"select oid from pg_database where datname = 'shop'\"" >/root/shop.oid`)
}

func followsFacts(r *rig) {
	changes := r.changeCount()
	r.sh(`seq 77 | sed 's/^/processor : /' >/root/cpuinfo; mount --bind /root/cpuinfo /proc/cpuinfo
		sed -i 's/^VERSION_ID=.*/VERSION_ID="13"/' /usr/lib/os-release; systemctl restart muster-agent`)
	r.waitSh("grep 'worker_processes 77;' /etc/nginx/nginx.conf")
	r.waitMuster([]string{"drift", "show", host}, "not-applied", "postgresql")
	r.passes(shopExists)
	if got := r.changeCount() - changes; got != 1 {
		r.t.Errorf("the facts caused %d changes, want 1", got)
	}
}
