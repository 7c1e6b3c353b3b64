//go:build lab

package machine

import "testing"

func TestAbsentAccountsCommandsAndHandlersOnAGuest(t *testing.T) {
	r := start(t)
	r.behavior("AbsentAccountsGoAndComeBack", removesAccounts)
	r.behavior("ServiceIsReloadedAndCommandIsEnforcedOffline", reactsOffline)
}

func removesAccounts(r *rig) {
	const accounts = `grep -h 'gone\|team' /etc/passwd /etc/group | sort; grep gone /etc/shadow | cut -d: -f2; cat /etc/gone.conf`
	r.sh(`groupadd team; useradd -m -G adm,team -c Gone -s /bin/sh -p '$6$salt$hash' gone; usermod -aG team daemon; echo mine >/etc/gone.conf
		gpasswd -M daemon,gone team`)
	before := r.sh(accounts + " && id gone")
	r.install(`{"format": 2, "name": "clean", "files": [{"name": "f", "path": "/etc/gone.conf", "ensure": "absent"}],
		"groups": [{"name": "gone", "ensure": "absent"}, {"name": "team", "ensure": "absent"}], "users": [{"name": "gone", "ensure": "absent"}]}`)
	r.expect(`cat /etc/passwd /etc/group | grep -c 'gone\|team' || test ! -e /etc/gone.conf`, "0")
	r.muster("app", "uninstall", "clean", host)
	r.expect("gpasswd -M $(getent group team | cut -d: -f4 | tr , '\\n' | sort | paste -sd,) team; "+
		accounts+" && id gone", before)
}

func reactsOffline(r *rig) {
	r.write("/etc/systemd/system/web.service",
		"[Service]\nExecStart=/bin/sleep infinity\nExecReload=/bin/sh -c 'echo $(cat /srv/web/*) >>/run/loaded'\n"+
			"[Install]\nWantedBy=multi-user.target\n")
	r.sh("systemctl daemon-reload")
	r.install(`{"format": 2, "name": "web", "drift": "enforce", "parameters": [{"key": "sites", "value": ["a"]}],
		"files": [{"name": "site", "each": "${sites}", "path": "/srv/web/${item}", "content": "${item}", "validate": ["grep", "-qv", "bad", "%s"]}],
		"services": [{"name": "web", "enabled": true}],
		"resources": [{"collection": "commands", "name": "database", "place": "after-services",
			"attributes": {"user": "daemon", "directory": "/tmp", "interval": 1, "check": "test -O database", "run": "touch database"}}],
		"handlers": [{"on": ["file://site"], "do": [{"action": "reload", "resource": "service://web"}]}]}`)
	const process = "systemctl show -p MainPID web"
	first := r.sh(process)
	r.muster("setting", "set", "sites", `["a", "b"]`, "--host", host)
	r.muster("setting", "set", "sites", `["b"]`, "--host", host)
	r.expect("cat /run/loaded; stat -c %U /tmp/database", "ab\nb\ndaemon") // the installation starts it without a reload

	r.sh("echo edited >/srv/web/b")
	r.waitSh("test $(wc -l </run/loaded) = 3") // the agent has the policy
	r.setConnected(false)
	r.sh("rm /tmp/database")
	r.waitSh("test -e /tmp/database")
	r.setConnected(true)
	r.sh("systemctl restart muster-agent") // without waiting for its back-off

	r.contains(r.musterFails("setting", "set", "sites", `["b", "bad"]`, "--host", host), "it was not changed")
	r.expect("ls /srv/web; tail -n +3 /run/loaded; "+process, "b\nb\n"+first)
	r.muster("app", "uninstall", "web", host)
	r.sh("test -e /tmp/database")
}
