//go:build lab

package machine

import (
	"fmt"
	"testing"
)

// setRisky replaces the mark of an application. Changes that must be kept get a long timeout, and those that must be
// undone a short one.
func (r *rig) setRisky(app, mark string) {
	r.t.Helper()
	r.muster("app", "edit", app, "-f", r.local("risky.json", `{"risky":`+mark+`}`))
}

// uploadArgs returns the command that uploads new content for an application's file "conf".
func (r *rig) uploadArgs(app, content string, flags ...string) []string {
	return append([]string{"app", "edit", app, "--upload", "conf=" + r.local("content", content)}, flags...)
}

// waitUnguarded waits until nothing is left of the last risky change.
func (r *rig) waitUnguarded() {
	r.t.Helper()
	r.waitSh(`test ! -e /var/lib/muster-agent/risky/before; test -z "$(find /etc -name '*muster-guard*'; grep -ls 'guar[d].--root' /proc/*/cmdline)"`)
}

func TestRiskyNetworkChangeIsUndone(t *testing.T) {
	r := start(t)
	const network = "address add %s/24 dev eth0\n"
	moved := r.guest.Address + "0" // the old connection dies silently
	r.write("/etc/systemd/system/addresses.service", "[Service]\nType=oneshot\nRemainAfterExit=yes\n"+
		"ExecStart=ip address flush dev eth0\nExecStart=ip -batch /etc/addresses\n[Install]\nWantedBy=multi-user.target\n")
	r.install(`{"name":"net","risky":{"timeout":150},"files":[{"name":"conf","path":"/etc/addresses"}],
		"services":[{"name":"addresses","enabled":true}]}`, "conf", fmt.Sprintf(network, moved))
	r.contains(r.sh("muster-agent status"), "was kept")

	r.setRisky("net", `{"timeout":5}`)
	wrong := fmt.Sprintf(network, "192.0.2.9")
	r.contains(r.muster(r.uploadArgs("net", wrong, "--dry-run")...),
		"risky: undone unless the agent can reconnect within 5 s")
	const why = "undone: the agent did not reconnect within 5 s"
	out := r.musterFails(r.uploadArgs("net", wrong)...)
	r.contains(out, why)
	r.contains(r.muster("host", "show", host), "put back: /etc/addresses", "restart service addresses")
	r.contains(r.sh("cat /etc/addresses"), moved)
	r.contains(r.muster("host", "show", host, "-o", "wide"), "ERROR", why, "not applied: content changed")
	r.contains(r.muster("host", "timeline", host), why)
	r.contains(r.sh("muster-agent status"), why)
	r.waitSh("journalctl -u muster-agent | grep -q '" + why + "'")
	r.waitDrift(0)
	r.waitUnguarded()

	app := r.create(`{"name":"down","files":[{"name":"d","path":"/opt/net/down","mode":"755"},{"name":"u","path":"/opt/net/up","mode":"755"}],
		"handlers":[{"on":["_install"],"do":[{"action":"execute","resource":"file://d"}],"risky":{"timeout":5,"undo":["/opt/net/up"]}}]}`,
		"d", "#!/bin/sh\nip link set eth0 down\necho no way back >&2\nexit 1\n", "u", "#!/bin/sh\nip link set eth0 up\n")
	r.muster("host", "create", "web2")
	out = r.musterFails("app", "install", app, "-l", "web*", "--canary", host)
	r.contains(out, "undone: task 2 failed", "no way back", "stopped", "1 failed, 1 waiting")
	r.contains(r.muster("host", "show", host), "run `/opt/net/up`")
	r.sh("test ! -e /opt/net")
}

func TestRiskyFirewallChangeIsUndone(t *testing.T) {
	r := start(t)
	r.install(`{"name":"out","risky":{"timeout":150},"users":[{"name":"gate"}],
		"directories":[{"name":"d","path":"/srv/out","owner":"gate"}],"files":[{"name":"conf","path":"/srv/out/conf"}],"resources":[
		{"collection":"firewall","name":"out","attributes":{"rules":[{"direction":"output","action":"accept","protocol":"tcp"}]}}]}`, "conf", "mine")
	r.install(`{"name":"closed","resources":[{"collection":"firewall","name":"closed","attributes":{"policy":{"output":"drop"}}}]}`)
	const show = "nft list table inet muster; stat -c %U /srv/out; cat /srv/out/conf; " +
		"sort /var/lib/muster-agent/originals/records | uniq"
	before := r.sh(show)

	r.setRisky("out", `{"timeout":5}`) // the established connection survives the removal of the rule
	r.contains(r.musterFails("app", "uninstall", "out", host),
		"undone: the agent did not reconnect", "firewall rule set out")
	r.expect(show, before)

	r.sh("systemctl disable --now muster-agent; systemctl enable nftables; nft delete table inet muster")
	r.guest.Reboot(t)
	r.expect(show, before)
	r.sh("systemctl start muster-agent; nft insert rule inet muster 'output' udp dport 53 accept")
	r.waitMuster([]string{"drift", "list", host}, "udp dport 53")
}

func TestRiskyChangeOfAgentIsUndone(t *testing.T) {
	r := start(t)
	const good = "log-level: debug"
	r.install(`{"name":"agent","risky":{"timeout":150},"files":[{"name":"conf","path":"/etc/muster-agent/agent.yaml"}],
		"services":[{"name":"muster-agent","enabled":true}]}`, "conf", good)

	r.setRisky("agent", `{"timeout":5}`)
	r.contains(r.musterFails(r.uploadArgs("agent", "nonsense: 1")...),
		"undone: the agent stopped, and was not back within 5 s")
	r.expect("cat /etc/muster-agent/agent.yaml", good)
	r.waitUnguarded()

	app := r.create(`{"name":"unit","risky":{"timeout":5},"services":[{"name":"muster-agent","enabled":true}],
		"files":[{"name":"d","path":"/etc/systemd/system/muster-agent.service.d/d.conf"}]}`, "d", "[Service]\nExecStart=\nExecStart=sleep infinity\n")
	r.contains(r.musterFails("app", "install", app, host), "undone: the agent stopped")
	r.waitUnguarded()

	r.muster(r.uploadArgs("agent", good)...) // any other edit would try the undone content again
	r.setRisky("agent", `{"timeout":3600}`)
	r.muster(r.uploadArgs("agent", "worse: 1", "--detach")...)
	r.waitSh("journalctl -u muster-agent | grep -q worse")
	r.contains(r.muster("rollout", "list", "--host", host, "-o", "json", "--state", "open"), "it is risky",
		"within 3600 s")
	r.guest.Reboot(t)
	r.waitMuster([]string{"host", "timeline", host}, "undone: the machine was restarted")
	r.expect("cat /etc/muster-agent/agent.yaml", good)
	r.waitUnguarded()
}

func TestRiskyChangeNeedsItsCheck(t *testing.T) {
	r := start(t)
	app := r.create(`{"name":"app","risky":{"timeout":170,"check":["sh","-c","touch /asked; test -e /healthy"]},
		"parameters":[{"name":"v","key":"v","value":"good"}],
		"files":[{"name":"conf","path":"/srv/conf"},{"name":"load","path":"/srv/load","mode":"755"}],
		"handlers":[{"on":["v"],"do":[{"action":"update","resource":"file://conf"},{"action":"execute","resource":"file://load"}]}]}`,
		"conf", "${v}\n", "load", "#!/bin/sh\ncat /srv/conf >> /loaded\n")
	r.muster("app", "install", app, host, "--detach")
	r.waitSh("test -e /asked")
	r.sh("systemctl kill -s KILL --kill-whom=main muster-agent; touch /healthy")
	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY")

	r.setRisky(app, `{"timeout":5,"check":["sh","-c","cat /srv/conf; exit 3"]}`)
	r.muster("host", "reapply", host) // it changes nothing, so nothing is checked
	r.contains(r.musterFails("setting", "set", "v", "bad", "--host", host), "undone: the check")
	r.contains(r.muster("host", "show", host), "then: run /srv/load")
	r.expect("cat /srv/conf /loaded", "good\nbad\ngood")

	r.write("/alone.json",
		`{"name":"alone","directories":[{"name":"d","path":"/srv/alone/d","risky":{"timeout":5,"check":["false"]}}]}`)
	r.contains(r.sh("! muster-agent apply /alone.json"), "was undone: the check `false` did not pass", "1 failed")
	r.sh("test ! -e /srv/alone")
}

func TestRiskyCorrectionIsUndone(t *testing.T) {
	r := start(t)
	r.install(`{"name":"app","drift":"enforce","files":[{"name":"conf","path":"/srv/conf"}],
		"resources":[{"collection":"firewall","name":"app","attributes":{"policy":{"input":"drop"}}}]}`, "conf", "described")
	r.waitSh("grep -q firewall /var/lib/muster-agent/policy*")
	r.sh("nft 'add chain inet muster cut { type filter hook output priority 0; policy drop; }'")
	r.waitSh("muster-agent status --timeout 1s | grep -q 'correction .* was kept'")

	r.setRisky("app", `{"timeout":5,"check":["grep","rescue","/srv/conf"]}`)
	r.waitSh("grep -q rescue /var/lib/muster-agent/policy*")
	r.write("/srv/conf", "rescue")
	r.waitMuster([]string{"drift", "list", host, "-o", "json"}, "gave up", "undone: the check")
	r.expect("cat /srv/conf", "rescue")
}

func TestRiskyChangeIsUndoneOnFullDisk(t *testing.T) {
	r := start(t)
	r.sh(`systemctl stop muster-agent; mount -t tmpfs -o size=8m,mode=755 small /srv; cp -a /var/lib/muster-agent /srv/state
		mount --bind /srv/state /var/lib/muster-agent; echo old >/srv/conf; systemctl start muster-agent`)
	app := r.create(
		`{"name":"app","risky":{"timeout":5,"check":["cp","/dev/zero","/srv/filler"]},"files":[{"name":"conf","path":"/srv/conf"}]}`, "conf", "new")
	r.contains(r.musterFails("app", "install", app, host), "undone: the check")
	r.expect("cat /srv/conf", "old")
}
