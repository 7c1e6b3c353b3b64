//go:build lab

package machine

import (
	"strings"
	"testing"
)

func TestLocalUserGainsNothing(t *testing.T) {
	r := start(t)
	r.sh("useradd -m eve")
	r.behavior("ByExchangingScript", func(r *rig) {
		r.install(`{"name":"script","files":[{"name":"s","path":"/home/eve/run","owner":"root","mode":"755"}],
			"handlers":[{"name":"go","do":[{"action":"execute","resource":"file://s"}]}]}`, "s", "#!/bin/sh\necho ours >>/ran\n")
		r.muster("app", "run-handler", "script", "go", host)
		r.write("/home/eve/evil", "#!/bin/sh\necho evil >>/ran\n")
		for _, exchange := range []string{"cp", "ln -s"} {
			r.sh("cd /home/eve; chmod 755 evil; su eve -c 'rm -f run; " + exchange + " evil run'")
			r.contains(r.musterFails("app", "run-handler", "script", "go", host), "was not run: unsafe path")
		}

		r.expect("cat /ran", "ours")
	})

	r.behavior("ByPlantingFiles", func(r *rig) {
		r.sh(`install -d -m 1777 /srv/t; cd /srv/t; su eve -c 'touch secret open ~/setuid; chmod 6777 ~/setuid; truncate -s 32M holes
			mkdir .muster-$(printf secret | sha256sum | cut -c-16)'`)
		inode := r.sh("stat -c %i /srv/t/open")
		r.install(`{"name":"planted","files":[{"name":"s","path":"/srv/t/secret","mode":"600"},{"name":"h","path":"/srv/t/holes"},
			{"name":"o","path":"/srv/t/open","owner":"root"},{"name":"u","path":"/home/eve/setuid","owner":"root"}]}`, "s", "secret", "u", "program")
		r.expect("stat -c '%U:%G %a' /srv/t/secret /home/eve/setuid", "root:root 600\nroot:root 755")
		r.sh("test $(stat -c %i /srv/t/open) != " + inode) // eve may have it open
		r.expect("du -sm /var/lib/muster-agent/originals | cut -f1", "1")
		r.muster("app", "uninstall", "planted", host)
		r.expect("stat -c '%U %s' /srv/t/holes", "eve 33554432")
	})

	r.behavior("ByRedirectingHome", func(r *rig) {
		r.sh("su eve -c 'ln -s /etc ~/homes'")
		app := r.create(`{"name":"home","users":[{"name":"worker","home":"/home/eve/homes/worker"}]}`)
		r.contains(r.musterFails("app", "install", app, host), "unsafe path")
		r.sh("test ! -e /etc/worker")

		// The link could come after the check.
		app = r.create(`{"name":"race","users":[{"name":"racer","home":"/home/eve/later/racer"}]}`)
		r.contains(r.musterFails("app", "install", app, host), "unsafe path", "createHome")
	})
}

func TestApplicationsShareResourcesUnderDifferentNames(t *testing.T) {
	r := start(t)
	r.write("/etc/systemd/system/real.service",
		"[Unit]\nStartLimitIntervalSec=0\n[Service]\nExecStart=/bin/sleep infinity\n"+
			"[Install]\nWantedBy=multi-user.target\nAlias=alias.service\n")
	r.write("/usr/lib/t-old", "original")
	for name, spelling := range map[string]string{"real": "/usr/lib", "alias": "/lib"} {
		r.create(strings.NewReplacer("NAME", name, "DIR", spelling).Replace(`{"name":"NAME","services":[{"name":"NAME","enabled":true}],
			"files":[{"name":"o","path":"DIR/t-old"},{"name":"n","path":"DIR/t-dir/new"}]}`), "o", name, "n", name)
	}

	for first, last := range map[string]string{"real": "alias", "alias": "real"} {
		r.muster("app", "install", "real", host)
		r.muster("app", "install", "alias", host)
		r.uninstallAsPredicted(first, "t-old => stays: it is also declared as /", "stays: it is also declared as "+last)
		r.expect("systemctl is-active real; cat /lib/t-old /lib/t-dir/new", "active\n"+last+last)
		r.waitDrift(0)
		r.uninstallAsPredicted(last, "t-old => restored: content", "new => removed")
		r.expect("test ! -e /lib/t-dir; systemctl is-active real || systemctl is-enabled real || cat /lib/t-old",
			"inactive\ndisabled\noriginal")
	}

	r.muster("app", "install", "real", host)
	r.muster("api", "PUT", "organizations/{org}/applications/real/files/o", "-f",
		r.local("edit.json", `{"path":"/lib/t-old"}`))
	r.muster("rollout", "show", "--follow")
	r.expect("cat /lib/t-old", "real")
	r.muster("app", "uninstall", "real", host)
	r.expect("cat /lib/t-old", "original")
}
