//go:build lab

package machine

import (
	"cmp"
	"fmt"
	"strings"
	"testing"

	"github.com/aymanbagabas/go-udiff"

	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/test/lab/guest"
)

// sampleEntry is a resource and a command that makes it drift. If it specifies no attributes, the resource type's
// example is used.
type sampleEntry struct{ attributes, drift string }

func sampleEntries() map[string]sampleEntry {
	return map[string]sampleEntry{
		"archives": {`{"path": "/srv/cache/site", "source": "/opt/site.tar"}`, "rm /srv/cache/site/page"},
		"blocks": {
			`{"path": "/etc/shop.rules", "content": "allow ${port}\n\ndeny all"}`,
			"sed -i s/deny/allow/ /etc/shop.rules",
		},
		"certificates": {"", "rm /usr/local/share/ca-certificates/*sample*"},
		"commands":     {`{"check": "test -e /run/made", "run": "touch /run/made", "interval": 1}`, "rm /run/made"},
		"cron": {
			`{"schedule": "@yearly", "command": "echo ${token}", "user": "deploy"}`,
			"sed -i 's/echo/printf/' /etc/cron.d/*muster*",
		},
		"firewall": {`{"rules": [{"action": "drop", "ports": ["${port}"]}]}`, "nft delete table inet muster"},
		"git":      {`{"path": "/srv/code", "url": "/opt/origin"}`, "mv /srv/code /opt/moved"},
		"hostname": {`{"name": "${_host.name}-shop"}`, "echo other > /etc/hostname"},
		"hosts":    {"", "sed -i s/192.0.2.7/192.0.2.8/ /etc/hosts"},
		"ini": {
			`{"path": "/etc/shop.ini", "section": "web", "key": "port", "value": "${port}"}`,
			"sed -i s/8080/81/ /etc/shop.ini",
		},
		"lines": {
			`{"path": "/etc/shop.conf", "match": "^token ", "line": "token ${token?upper_case}"}`,
			"sed -i '/^token/s/$/x/' /etc/shop.conf",
		},
		"links":       {"", "ln -sfn elsewhere /srv/shop/current"},
		"mounts":      {"", "mount -o remount,exec /srv/cache"},
		"permissions": {`{"path": "/etc/host*.allowed", "mode": "go-r"}`, "chmod 644 /etc/hosts.allowed"},
		"selinux":     {`{"path": "/srv/shop", "type": "httpd_sys_content_t"}`, ""}, // does nothing without SELinux
		"sshkeys":     {"", ": > /home/deploy/.ssh/authorized_keys"},
		"sudoers":     {"", "rm /etc/sudoers.d/*sample*"},
		"sysctl":      {`{"key": "net.ipv4.ip_default_ttl", "value": "65", "apply": false}`, "rm /etc/sysctl.d/*muster*"},
		"timers":      {`{"calendar": "yearly", "command": ["/bin/true"]}`, "systemctl stop '*sample*.timer'"},
		"timezone":    {"", "ln -sf /usr/share/zoneinfo/Asia/Tokyo /etc/localtime"},
	}
}

// entriesSnapshot prints what the sample entries change, without the backups that the tools for accounts make.
const entriesSnapshot = `find /etc /srv /home /usr/local ! -name '*-' ! -name .pwd.lock -printf '%p %y %m %u %l\n' -type f -exec md5sum {} + | sort
	uname -n; nft list ruleset; grep /srv /proc/mounts || true`

func TestResourceOfEachCollectionIsInstalledWatchedAndRemoved(t *testing.T) {
	const secret = "correct-horse"
	r := start(t)
	r.guest.Put(t, "/usr/bin/git", "/usr/bin/git", 0o755)
	repo := guest.NewRepo(t)
	repo.Fetch(t, "cron")
	repo.Copy(t, r.guest, "/debs")
	r.sh("ln -sf git /usr/bin/git-upload-pack; dpkg-deb -x /debs/cron_*.deb /opt/cron; cp /opt/cron/usr/sbin/cron /usr/sbin/")
	r.sh(`mkdir /opt/origin; cd /opt/origin; echo hello > page; tar cf ../site.tar page
		git init -q; git add page; git -c user.name=test -c user.email=test@example.org commit -qm first
		touch /etc/hosts.allowed; printf '[web]\nport = 80\n' > /etc/shop.ini; printf 'token none\nmode fast\n' > /etc/shop.conf`)
	before := r.sh(entriesSnapshot)

	var entries, drifts, ids []string
	for _, d := range resourcetype.List() {
		if d.Name == resourcetype.Containers { // they need a guest with Podman: see containers_test.go
			continue
		}

		if d.Name == resourcetype.Playbooks || d.Name == resourcetype.Virtualenvs {
			continue // they need Ansible or Python, and have their own tests
		}

		sample, ok := sampleEntries()[d.Name]
		if !ok {
			t.Fatalf("add a resource of %s to sampleEntries", d.Name)
		}

		entries = append(entries,
			fmt.Sprintf(`{"collection": %q, "name": "sample", "attributes": %s}`, d.Name, cmp.Or(sample.attributes, d.Example)))
		if sample.drift != "" {
			drifts = append(drifts, sample.drift)
			ids = append(ids, "applications/shop/"+d.Name+"/sample")
		}
	}

	r.create(`{"name": "shop", "users": [{"name": "deploy"}], "directories": [{"name": "cache", "path": "/srv/cache", "mode": "755"}],
		"parameters": [{"name": "port", "key": "port", "value": 8080}, {"name": "token", "key": "token", "schema": {"secret": true}}],
		"resources": [` + strings.Join(entries, ",") + `]}`)
	r.muster("setting", "set", "token", secret, "--host", host, "--detach")

	r.contains(r.muster("app", "schema", "ini"), "key (string, required, id)", "\nini:\n")

	// A busy agent answers too late.
	shown := r.waitMuster([]string{"app", "install", "shop", host, "--dry-run"}, "value from ")
	r.contains(shown, `changed (not created by Muster): value from "80" to "8080"`, "+line: token ********")
	if strings.Contains(shown, "would fail") || r.sh(entriesSnapshot) != before {
		t.Errorf("the dry run predicts a failure, or has changed the machine:\n%s", shown)
	}

	shown += r.muster("app", "install", "shop", host)
	r.expect("head -1 /etc/shop.conf; cat /srv/cache/site/page /srv/code/page", "token CORRECT-HORSE\nhello\nhello")
	r.contains(r.muster("host", "inspect", host, "ini", "sample"), "8080")
	r.contains(r.muster("host", "inspect", host, "hosts", "db.example.com"), "192.0.2.7")
	shown += r.muster("host", "inspect", host, "lines", "sample")

	r.sh(strings.Join(drifts, "\n"))
	shown += r.waitMuster([]string{"drift", "list", host}, ids...)
	shown += r.muster("drift", "list", host, "-o", "json")
	shown += r.muster("drift", "reapply", host)
	r.waitDrift(0)

	r.create(`{"name": "rival", "resources": [{"collection": "timezone", "name": "zone", "attributes": {"zone": "Asia/Tokyo"}}]}`)
	const conflict = "applications rival and shop describe timezone differently"
	r.contains(r.muster("app", "install", "rival", host, "--dry-run"), "warning: ", conflict)
	r.contains(r.musterFails("app", "install", "rival", host), "not in the desired state", conflict)

	r.muster("app", "uninstall", "rival", host)

	r.muster("export", "folder")
	r.muster("plan", "folder", "--detailed-exitcode")

	shown += r.muster("app", "uninstall", "shop", host, "--dry-run")
	shown += r.muster("app", "uninstall", "shop", host)
	if diff := udiff.Unified("before", "after", before, r.sh(entriesSnapshot)); diff != "" {
		t.Errorf("the machine is not as before:\n%s", diff)
	}

	shown += r.muster("audit", "list", "-o", "json") + r.sh("journalctl -u muster-agent") + r.site.Nodes[0].Tail()
	for line := range strings.Lines(shown) {
		if strings.Contains(strings.ToLower(line), secret) {
			t.Errorf("the secret is shown: %s", line)
		}
	}
}
