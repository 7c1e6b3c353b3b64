//go:build lab

package machine

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// The subtests share a machine, because booting it under emulation takes long.
func TestSELinuxEnforcing(t *testing.T) {
	r := startSELinuxRig(t)
	t.Run("every collection labels its files", func(t *testing.T) { testLabels(r.in(t)) })
	t.Run("labels that must stay", func(t *testing.T) { testLabelsThatStay(r.in(t)) })
	t.Run("a failed task quotes denials", func(t *testing.T) { testDenials(r.in(t)) })
	t.Run("library", func(t *testing.T) { testLibraryWithSELinux(r.in(t)) })
	t.Run("sessions", func(t *testing.T) { testSessionContexts(r.in(t)) })
}

// listWrongLabels prints the files whose labels differ from the policy, in all places where the tests create files.
const listWrongLabels = "restorecon -nvRi /etc /srv /home /usr/local /var/www /var/spool /var/lib/muster-*"

// listRules prints the local changes to the policy, and the current values of all booleans.
const listRules = "cat /var/lib/selinux/default/active/*.local 2>/dev/null | grep '^[^#]' | sort; getsebool -a | grep 'on$'"

// sampleFiles returns a file of each entry in sampleEntries, or "" if the entry has none.
func sampleFiles() map[string]string {
	return map[string]string{
		"archives":     "/srv/cache/site/page",
		"blocks":       "/etc/shop.rules",
		"certificates": "/usr/local/share/ca-certificates/*sample*",
		"commands":     "",
		"containers":   "", // the virtual machine has no Podman
		"cron":         "/etc/cron.d/*sample*",
		"firewall":     "/etc/systemd/system/muster-firewall.service",
		"git":          "/srv/code/page",
		"hostname":     "/etc/hostname",
		"hosts":        "/etc/hosts",
		"ini":          "/etc/shop.ini",
		"lines":        "/etc/shop.conf",
		"links":        "/srv/shop/current",
		"mounts":       "/etc/fstab",
		"permissions":  "",
		"playbooks":    "",
		"selinux":      "/srv/shop",
		"sshkeys":      "/home/deploy/.ssh",
		"sudoers":      "/etc/sudoers.d/*sample*",
		"sysctl":       "/etc/sysctl.d/*muster*",
		"timers":       "/etc/systemd/system/*sample*.timer",
		"timezone":     "/etc/localtime",
		"virtualenvs":  "", // the virtual machine has no python3-venv
	}
}

// labeledApplication has the placeholder %s for the sample entries. The policy has special types for /srv/www and for
// cgi-bin, which these files would not inherit from their directories.
const labeledApplication = `{"name": "shop", "users": [{"name": "deploy"}],
	"parameters": [{"name": "port", "key": "port", "value": 8080}, {"name": "token", "key": "token", "value": "t"}],
	"repositories": [{"name": "local", "location": "[trusted=yes] file:/opt/repository ./"}],
	"directories": [{"name": "cache", "path": "/srv/cache"}, {"name": "scripts", "path": "/var/www/cgi-bin"}],
	"files": [{"name": "page", "path": "/srv/www/index.html"}],
	"resources": [%s,
		{"collection": "archives", "name": "scripts", "attributes": {"path": "/var/www/site", "source": "/opt/site.tar"}},
		{"collection": "git", "name": "scripts", "attributes": {"path": "/var/www/code", "url": "/opt/origin"}}]}`

func testLabels(r *selinuxRig) {
	r.sh(`mkdir -p /opt/origin/cgi-bin /opt/repository /srv/shop/old; : >/opt/repository/Packages; cd /opt/origin
		echo hello >page; echo true >cgi-bin/run; tar cf ../site.tar page cgi-bin
		git init -q; git add .; git -c user.name=test -c user.email=test@example.org commit -qm first
		printf '[web]\nport = 80\n' >/etc/shop.ini; printf 'token none\n' >/etc/shop.conf`)
	r.expect(listWrongLabels, "")
	rules := r.sh(listRules)

	var entries []string
	drifts := []string{"echo edited >/srv/www/index.html; rm -r /var/www/cgi-bin /var/www/site/cgi-bin"}
	files := []string{"/srv/www/index.html", "/var/www/cgi-bin", "/etc/apt/sources.list.d/local*"}
	ids := []string{"files/page", "directories/scripts", "repos/local"}
	for _, d := range resourcetype.List() {
		file, ok := sampleFiles()[d.Name]
		if !ok {
			r.t.Fatalf("add %s to sampleFiles", d.Name)
		} else if file == "" {
			continue
		}

		sample := sampleEntries()[d.Name]
		entries = append(entries, fmt.Sprintf(`{"collection": %q, "name": "sample", "risky": false, "attributes": %s}`,
			d.Name, cmp.Or(sample.attributes, d.Example)))
		drifts = append(drifts, sample.drift)
		files = append(files, file)
		ids = append(ids, d.Name+"/sample")
	}

	r.install(fmt.Sprintf(labeledApplication, strings.Join(entries, ",")), "page", "hello")
	r.expect(listWrongLabels, "")
	r.expect("stat -c %C /srv/www/index.html /srv/shop/old /var/www/*/cgi-bin/run /home/deploy/.ssh/* | cut -d: -f3 | xargs",
		"httpd_sys_content_t httpd_sys_content_t httpd_sys_script_exec_t httpd_sys_script_exec_t ssh_home_t")
	r.waitDrift(0)

	r.sh("chcon -h -t etc_runtime_t " + strings.Join(files, " "))
	r.waitMuster([]string{"drift", "list", host}, ids...)
	r.contains(r.muster("drift", "list", host, "-o", "json"),
		"/srv/www/index.html has the SELinux type etc_runtime_t instead of httpd_sys_content_t")
	r.muster("drift", "reapply", host)
	r.expect(listWrongLabels, "")
	r.waitDrift(0)

	// These corrections create files again, instead of relabeling them.
	r.sh(strings.Join(drifts, "\n"))
	r.muster("host", "reapply", host)
	r.expect(listWrongLabels, "")

	r.muster("app", "uninstall", "shop", host)
	r.expect(listWrongLabels, "")
	r.expect(listRules, rules)
}

func testLabelsThatStay(r *selinuxRig) {
	const doc = `{"name": "kept", "files": [{"name": "public", "path": "/opt/public"},
		{"name": "fixed", "path": "/opt/fixed/file"}, {"name": "temporary", "path": "/tmp/file"}]}`
	r.sh(`touch /opt/public; chcon -t public_content_t /opt/public
		mkdir /opt/fixed; mount -t tmpfs -o context=system_u:object_r:tmpfs_t:s0 none /opt/fixed`)
	r.install(doc, "public", "new", "fixed", "new", "temporary", "new")
	r.expect("cat /opt/public; stat -c %C /opt/public /opt/fixed/file | cut -d: -f3 | xargs", "newpublic_content_t tmpfs_t")
	r.waitDrift(0)

	// A user's hard link must not lend the label of its path to somebody else's file.
	r.sh(`install -d -o nobody /srv/www/user; echo secret >/etc/private; ln /etc/private /srv/www/user/file`)
	r.create(`{"name": "linked", "resources": [{"collection": "lines", "name": "line",
		"attributes": {"path": "/srv/www/user/file", "line": "secret"}}]}`)
	r.contains(r.musterFails("app", "install", "linked", host), "hard links")
	r.expect("stat -c %C /etc/private | cut -d: -f3; rm -r /srv/www", "etc_t")
	r.muster("app", "uninstall", "linked", host)
}

func testDenials(r *selinuxRig) {
	r.create(`{"name": "denied", "files": [{"name": "site", "path": "/etc/nginx/conf.d/denied.conf"}],
		"services": [{"name": "nginx", "enabled": true}]}`, "site", "server { listen 8183; }")
	r.contains(r.musterFails("app", "install", "denied", host), `SELinux denied { name_bind } for comm="nginx" src=8183`)
	r.muster("app", "uninstall", "denied", host)

	r.create(`{"name": "typo", "resources": [{"collection": "selinux", "name": "port",
		"attributes": {"port": 8183, "type": "htp_port_t"}}]}`)
	r.contains(r.musterFails("app", "install", "typo", host), "htp_port_t is invalid")
	r.muster("app", "uninstall", "typo", host)

	r.sh("semanage fcontext --add --type httpd_sys_content_t '/srv/kept(/.*)?'")
	rules := r.sh(listRules)
	r.create(`{"name": "mistyped", "resources": [{"collection": "selinux", "name": "path",
		"attributes": {"path": "/srv/kept", "type": "htp_content_t"}}]}`)
	r.contains(r.musterFails("app", "install", "mistyped", host), "htp_content_t is invalid")
	r.expect(listRules, rules)
	r.muster("app", "uninstall", "mistyped", host)
	r.sh("semanage fcontext --delete '/srv/kept(/.*)?'")
}

func testLibraryWithSELinux(r *selinuxRig) {
	key, err := os.ReadFile(r.image + "/key.pub")
	r.must(err)

	// The administrator's own changes must survive, also where an application overrides them.
	r.sh(`printf 'boolean -m -1 httpd_enable_cgi\nport -a -t ssh_port_t -p tcp 8181\n' | semanage import`)
	rules := r.sh(listRules)

	for key, value := range map[string]string{
		"base_admins":           fmt.Sprintf(`[{"name": "ops", "keys": [%q]}]`, strings.TrimSpace(string(key))),
		"base_time_sync":        "false",
		"base_selinux_booleans": `{"httpd_enable_cgi": false}`,
		"ssh_hardening_ports":   "[22, 2222]",
		"nginx_ipv6":            "false",
		"nginx_sites": `[{"name": "front", "port": 8181, "proxy": "http://127.0.0.1:8080"},
			{"name": "back", "port": 8080, "root": "/srv/back", "content": "hello"}]`,
	} {
		r.muster("setting", "set", key, "--json", value, "--host", host, "--detach")
	}

	// HAProxy is missing, because Debian's policy keeps it from listening on its own master socket.
	applications := []string{"base", "ssh-hardening", "nginx"}
	for _, name := range applications {
		r.muster("library", "export", name, name)
		text, err := os.ReadFile(r.dir + "/" + name + "/application.yaml")
		r.must(err)

		// Under emulation, a risky change would be undone for being too slow.
		patient := regexp.MustCompile(`\btimeout: \d+`).ReplaceAllString(string(text), "timeout: 600")
		r.muster("app", "create", "-f", r.local(name+"/application.yaml", patient))
		r.muster("app", "install", name, host)
	}

	out, err := r.ssh("-p", "2222", "ops@127.0.0.1", "whoami")
	r.must(err)
	r.contains(out, "ops")
	r.expect("curl -fsS localhost:8181", "hello")
	r.expect("getsebool httpd_enable_cgi", "httpd_enable_cgi --> off")
	r.expect(listWrongLabels, "")

	r.sh("setsebool httpd_can_network_connect off")
	r.contains(r.waitDrift(1), "applications/nginx/selinux/")
	r.muster("drift", "reapply", host)
	r.expect("curl -fsS localhost:8181", "hello")

	for _, name := range applications {
		r.muster("app", "uninstall", name, host)
	}

	r.expect(listRules, rules)
	r.expect(listWrongLabels, "")
}

func testSessionContexts(r *selinuxRig) {
	r.sh(`useradd -m free; useradd -m -Z user_u confined
		for user in free confined; do cp -r /root/.ssh /home/$user; chown -R $user /home/$user; done; restorecon -RF /home`)
	r.local("ssh_config", r.muster("ssh", "--config"))

	for user, domain := range map[string]string{"free": "unconfined_t", "confined": "user_t"} {
		want, err := r.ssh(user+"@127.0.0.1", "id -Z")
		r.must(err)
		r.contains(want, domain)

		for _, terminal := range []string{"-T", "-tt"} {
			r.contains(r.muster("ssh", user+"@"+host, "--", terminal, "id -Z"), want)
		}

		out, err := r.asAdministrator("scp", "-F", "ssh_config", "ssh_config", user+"@"+host+".muster:").CombinedOutput()
		if err != nil {
			r.t.Errorf("scp as %s: %v\n%s", user, err, out)
		}
	}
}
