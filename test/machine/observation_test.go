//go:build lab

package machine

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/aymanbagabas/go-udiff"
)

// handMade sets a server up as its administrator would: with an nginx site, a database and a user.
const handMade = `export DEBIAN_FRONTEND=noninteractive
	apt-get -qy install nginx postgresql curl
	mkdir /srv/shop; echo 'the shop' >/srv/shop/index.html
	echo 'server { listen 8080; root /srv/shop; }' >/etc/nginx/sites-enabled/shop
	echo 'host shop shop 10.1.0.0/16 scram-sha-256' | tee -a /etc/postgresql/*/main/pg_hba.conf
	echo 'host all all 10.2.0.0/16 ldap ldapserver=ldap ldapbasedn=x ldapbindpasswd=hunter2' |
		tee -a /etc/postgresql/*/main/pg_hba.conf
	systemctl restart nginx postgresql
	su - postgres -c "psql -c \"create role shop login password 'old'\" -c 'create database shop owner shop'"
	useradd -m -s /bin/sh ann`

// fingerprint prints everything that observing must not change. The agent's own files and service are left out.
const fingerprint = `find /etc /srv /var/www -path '*muster*' -prune -o -printf '%p %y %u %g %m %l\n' -type f \
		-exec sha256sum {} + | sort
	dpkg-query -W
	systemctl list-units -t service --state running --plain --no-legend | cut -d' ' -f1 | grep -v muster-agent
	su - postgres -c 'pg_dumpall -g' | grep ROLE`

const adoptedSite = `site: shop
roles:
  all: {hosts: "*", applications: [base, nginx, postgresql, traps]}
settings:
  base_time_sync: false
  base_admins: [{name: ann, sudo: none}, {name: bob, sudo: none}]
  nginx_sites: [{name: new, port: 8081}]
  postgresql_users: [{name: shop}]
  postgresql_databases: [{name: shop, owner: shop}]
`

// traps is an application each of whose scripts changes /etc.
const traps = `commands:
  - {name: check, check: touch /etc/checked, run: touch /etc/ran}
  - {name: handler, run: touch /etc/handled}
files:
  - {path: /etc/trap, content: trap, notify: run handler}
`

// enrollObserved starts the agent in the guest with a token for observed hosts.
func (r *rig) enrollObserved() {
	r.t.Helper()
	token, err := r.asAdministrator("muster", "token", "create", "--token-only", "--observe").Output()
	r.must(err)
	r.startAgent(r.local("token", string(token)))
	r.waitMuster([]string{"host", "list", "mode:observed agent:online"}, host)
}

// observesAPlaybook checks that an observed host starts no Ansible, and that its plans say so.
func observesAPlaybook(r *rig) {
	r.sh(`printf '#!/bin/sh\ntouch /etc/ansible-has-run\n' >/usr/bin/ansible-playbook; chmod +x /usr/bin/ansible-playbook`)
	r.local("applications/legacy/application.yaml", `trees: [{name: project, path: /srv/legacy}]
playbooks: [{name: site, tree: project, playbook: site.yml}]
`)
	r.local(legacyDir+"site.yml", "- {hosts: all, tasks: [{command: touch /etc/task, check_mode: false}]}\n")
	r.muster("apply", "--yes")

	plan := r.muster("app", "install", "legacy", host, "--dry-run")
	r.t.Logf("the plan of a playbook:\n%s", plan)
	_, task, _ := strings.Cut(plan, "Run playbook site")
	r.contains(task, "not run")
	r.contains(plan, "no playbook, script or handler is run")

	r.contains(r.muster("app", "install", "legacy", host), "observed, so nothing was changed")
	r.waitMuster([]string{"drift", "list", host}, legacyDrift)
	r.muster("host", "reapply", host)
	plan, _ = r.tryMuster("host", "manage", host, "--dry-run") // the guards fail
	_, task, _ = strings.Cut(plan, "Run playbook site")
	r.contains(task, "it can't be checked while the host is observed")

	r.muster("app", "uninstall", "legacy", host)
	r.sh("test ! -e /etc/ansible-has-run; test ! -e /srv/legacy")
}

func TestLibraryIsOnlyObservedOnAHandMadeServerUntilItIsManaged(t *testing.T) {
	r := startNode(t)
	r.boot(host)
	r.offer("nginx", "postgresql", "curl")
	r.sh(handMade)
	before := r.sh(fingerprint)
	expectUnchanged := func(when string) {
		t.Helper()
		r.wait("the same fingerprint "+when, func() error {
			if diff := udiff.Unified("before", "after", before, r.sh(fingerprint)); diff != "" {
				return errors.New(diff)
			}

			return nil
		})
	}

	r.must(os.Mkdir(filepath.Join(r.dir, "applications"), 0o755))
	r.local("applications/traps.yaml", traps)
	r.local("muster.yaml", adoptedSite)
	r.muster("apply", "--yes")
	r.muster("env", "edit", r.site.Env, "--drift", "enforce")
	r.enrollObserved()

	drift := r.waitMuster([]string{"drift", "list", host, "--diff"},
		"/etc/nginx/nginx.conf", "include /etc/nginx/sites-enabled/*;", "10.1.0.0/16", "/bin/sh", "bob", "/etc/trap",
		"not run, because the host is observed")
	expectUnchanged("after enrolling")

	r.contains(r.muster("host", "reapply", host), "observed, so nothing was changed")
	r.local("muster.yaml", adoptedSite+"  nginx_workers: 3\n")
	r.contains(r.muster("apply", "--yes"), "observed, so")
	r.contains(r.musterFails("run", host, "--", "touch", "/etc/command"), "observed")
	r.contains(r.musterFails("reboot", host, "--yes"), "observed")
	r.contains(r.musterFails("patch", host, "--yes"), "observed")
	observesAPlaybook(r)
	expectUnchanged("after changes")

	r.guest.Reboot(t)
	r.waitMuster([]string{"host", "list", "agent:online state:drifted"}, host)
	r.muster("host", "reapply", host)
	expectUnchanged("after a reboot")

	// The guards name what would stop working, and keep the host observed.
	plan, _ := r.tryMuster("host", "manage", host, "--dry-run") // it fails if a step would
	r.contains(plan, "these sites would stop answering: /etc/nginx/sites-enabled/shop",
		`the rule "host shop shop 10.1.0.0/16 scram-sha-256"`, "the password and attributes of the role shop")
	r.contains(r.musterFails("host", "manage", host, "--yes"), "nginx-in-use")
	r.contains(r.muster("host", "list", "mode:observed"), host)
	expectUnchanged("after a guard has failed")

	r.local("muster.yaml", adoptedSite+"  nginx_keep_sites: true\n  postgresql_take_over: true\n")
	r.muster("apply", "--yes")
	plan = r.muster("host", "manage", host, "--dry-run")
	t.Logf("the drift:\n%s\nthe plan:\n%s", drift, plan)
	if strings.Contains(drift+plan, "hunter2") {
		t.Error("a diff shows a hand-written password")
	}

	// Each file that existed and has changed must be named. The accounts' files are covered by the users.
	r.sh("find /etc /srv -type f -exec sha256sum {} + >/root/sums")
	r.muster("host", "manage", host, "--yes")
	replaced := r.sh(`sha256sum -c --quiet /root/sums 2>/dev/null | cut -d: -f1 | grep -vE '/(passwd|g?shadow|group|sub.id)-?$'`)
	_, overwritten, _ := strings.Cut(plan, "This overwrites what Muster did not create:")
	r.contains(overwritten, append(strings.Fields(replaced), "user ann")...)
	r.contains(replaced, "nginx.conf", "pg_hba.conf")

	r.expect("curl -fsS localhost:8080 localhost:8081; ls /etc/handled", "the shop\nnew on web1\n/etc/handled")
	r.waitMuster([]string{"host", "list", "mode:managed state:in-sync"}, host)
}

// The files stand for the programs, so that one guest can show the guards of many applications.
const handMadeFiles = `mkdir -p /etc/haproxy /etc/redis /etc/docker /etc/systemd/timesyncd.conf.d /run/sshd
	printf 'frontend shop\n  bind :80\n' >/etc/haproxy/haproxy.cfg
	echo 'port 7000' >/etc/redis/redis.conf
	echo '{"data-root": "/srv/docker"}' >/etc/docker/daemon.json
	echo 'ARGS="--collector.systemd"' >/etc/default/prometheus-node-exporter
	echo 'ARGS="--storage.tsdb.retention.time=1y"' >/etc/default/prometheus
	printf '[Time]\nNTP=time.example.org\n' >/etc/systemd/timesyncd.conf.d/own.conf
	echo 'Unattended-Upgrade::Origins-Pattern { "origin=Vendor"; }; Unattended-Upgrade::Mail "ops";' >/etc/apt/apt.conf.d/51own
	echo 'PermitRootLogin no' >/etc/ssh/sshd_config.d/50-own.conf
	useradd -m -s /bin/sh ann; echo ann:secret | chpasswd
	systemd-run -u listener systemd-socket-activate -l 8099 true
	mariadb -e "create database shop; create user shop@localhost identified by 'old'; set global max_connections = 500"`

func TestLibraryNamesWhatItWouldBreak(t *testing.T) {
	r := startNode(t)
	r.boot(host)
	r.offer("openssh-server", "mariadb-server")
	r.sh("DEBIAN_FRONTEND=noninteractive apt-get -qy install openssh-server mariadb-server")
	r.enrollObserved()
	r.muster("setting", "set", "base_time_sync", "true", "--host", host)
	r.muster("setting", "set", "mariadb_users", `[{"name": "shop"}]`, "--host", host)
	for name := range strings.FieldsSeq(
		"acme automatic-updates base docker firewall haproxy mariadb nginx node-exporter postgresql prometheus redis ssh-hardening") {
		r.createFromLibrary(name)
		r.muster("app", "install", name, host)
	}

	if plan, _ := r.tryMuster("host", "manage", host, "--dry-run"); strings.Contains(plan, "its guard") {
		t.Errorf("a guard objects to an unused machine:\n%s", plan)
	}

	r.sh(handMadeFiles)
	plan, _ := r.tryMuster("host", "manage", host, "--dry-run") // it fails if a step would
	r.contains(plan,
		"these frontends would stop: shop",
		"the hand-made /etc/redis/redis.conf would be replaced",
		"daemon.json would be replaced: data-root",
		"would be lost: --collector.systemd",
		"would be replaced: /etc/default/prometheus.",
		"would be lost: time.example.org",
		"updates from origin=Vendor; mail to ops",
		"the restriction permitrootlogin no, the login of ann",
		"ports that are in use: 8099/tcp",
		"max_connections 500,LOAD DATA LOCAL,the password and privileges of shop@localhost",
	)
}

// The guard must also protect a managed host, including from the changes that follow its failure.
func TestLibraryGuardStopsEveryChangeOfItsApplication(t *testing.T) {
	r := start(t)
	r.offer("haproxy")
	r.createFromLibrary("haproxy")
	r.sh("mkdir -p /etc/haproxy; echo 'listen shop' >/etc/haproxy/haproxy.cfg")
	r.contains(r.musterFails("app", "install", "haproxy", host), "frontends would stop: shop")
	r.contains(r.musterFails("setting", "set", "haproxy_port", "81", "--host", host), "frontends would stop: shop")
	r.contains(r.musterFails("host", "reapply", host), "frontends would stop: shop")
	r.expect("cat /etc/haproxy/haproxy.cfg; command -v haproxy || true", "listen shop")

	r.muster("setting", "set", "haproxy_take_over", "true", "--host", host)
	r.waitMuster([]string{"drift", "show", host}, "in-sync")
}
