//go:build lab

package machine

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

const sleeperScript = `#!/bin/sh
### BEGIN INIT INFO
# Provides: sleeper
# Required-Start:
# Required-Stop:
# Default-Start: 2 3 4 5
# Default-Stop:
### END INIT INFO
case $1 in
start) start-stop-daemon -S -b -m -p /run/sleeper.pid -x /bin/sleep -- 1000 ;;
*) start-stop-daemon --$1 -p /run/sleeper.pid ;;
esac
`

func TestAgentInstallsAndWorksWithoutSystemd(t *testing.T) {
	dist := t.TempDir()
	r := startNode(t, "--agent-packages", dist+"/agent")
	r.pack("1.0.0", dist, filepath.Join(r.bin, "muster-agent"))
	r.create(`{"name":"app","files":[{"name":"s","path":"/etc/init.d/sleeper","mode":"755"}],"services":[{"name":"sleeper","enabled":true}]}`, "s", sleeperScript)
	r.create(`{"name":"broken","risky":{"timeout":3600},"files":[{"name":"c","path":"/etc/muster-agent/agent.yaml"}]}`,
		"c", "nonsense: 1")
	r.create(`{"name":"wall","resources":[{"collection":"firewall","name":"wall","attributes":{"rules":[{"action":"drop","ports":[81]}]}}]}`)
	piped := "wget -qO- " + strings.TrimSuffix(r.site.Nodes[0].API(), "/api") + "/agent/install.sh | busybox sh -s -- "

	// The guest with OpenRC poses as a system for which there is no package.
	for _, m := range []struct {
		init     guest.Init
		name, os string
	}{{guest.OpenRC, "openrc", "alpine"}, {guest.SysV, "sysv", "debian"}} {
		r.guest = guest.Boot(t, guest.Options{Init: m.init, Network: r.net, Hostname: m.name})
		r.sh("ln -s busybox /usr/bin/wget; echo ID=" + m.os + " >/etc/os-release")
		r.write("/root/token", r.createToken("--token-only", "--expires", "1ms"))
		r.paste(piped+"--token-file /root/token", 1, "token expired", "run this again")
		r.write("/root/token", r.createToken("--token-only"))
		r.paste(piped+"--token-file /root/token", 0, "enrolled as host "+m.name)
		r.contains(r.sh("muster-agent providers | grep ^services"), m.name, "exists")
		r.contains(r.sh("cat /var/log/muster-agent.log"), `"collection":"services","provider":"`+m.name+`","reason":`)
		r.waitMuster([]string{"host", "list", "-l", "fact.provider.services=" + m.name}, m.name, "in-sync")
		r.muster("app", "install", "app", m.name)

		// The daemon outlives the agent, and the agent is started again after a crash.
		r.write("/etc/muster-agent/environment", "NO_PROXY=example.org\n")
		r.sh("/etc/init.d/muster-agent restart")
		r.waitSh("grep -zx NO_PROXY=example.org /proc/$(pgrep -xf '/usr/bin/muster-agent run')/environ")
		r.waitSh("pkill -9 -xf '/usr/bin/muster-agent run'")
		r.sh("kill -9 $(cat /run/sleeper.pid)")
		r.waitMuster([]string{"drift", "list", m.name}, "sleeper")

		r.checkCrashingUpgrade(dist+"/agent/muster-agent-linux-"+runtime.GOARCH, m.name)

		// After the reboot the agent cannot start until the guard has undone this.
		r.muster("app", "install", "broken", m.name, "--detach")
		r.waitSh("grep nonsense /etc/muster-agent/agent.yaml")
		r.guest.Reboot(t)
		r.waitMuster([]string{"host", "timeline", m.name}, "undone: the machine was restarted")
		r.waitUnguarded()
		r.muster("app", "uninstall", "broken", m.name)
		r.checkBootJobs(m.init, m.name)
		r.waitMuster([]string{"host", "show", m.name, "-o", "wide"}, "READY")
		r.muster("app", "uninstall", "app", m.name)
		r.paste(piped+"--uninstall", 0, "removed")
		r.expect("find /etc /usr/bin /var -iname '*muster*' -o -name 'S*sleeper' -o -name sleeper", "")
		r.waitSh("! pgrep 'muster|sleep'")
		r.guest.Close()
	}
}

// checkCrashingUpgrade temporarily replaces the binary that the node offers, and checks that a host survives it.
func (r *rig) checkCrashingUpgrade(offered, name string) {
	r.must(os.Rename(offered, offered+".real"))
	r.must(os.WriteFile(offered, []byte(crashingAgent), 0o644))
	r.contains(r.musterFails("agent", "upgrade", name), "kept crashing")
	r.must(os.Rename(offered+".real", offered))
	r.muster("agent", "upgrade", name)
}

// checkBootJobs checks that a boot without the agent loads the firewall and undoes a risky change.
func (r *rig) checkBootJobs(init guest.Init, name string) {
	if init == guest.SysV {
		r.sh("echo cr:2:once:/usr/sbin/cron >>/etc/inittab")
	}

	r.muster("app", "install", "wall", name)
	r.muster("app", "install", "broken", name, "--detach")
	r.waitSh("grep nonsense /etc/muster-agent/agent.yaml")
	r.sh("rm -f /etc/rc?.d/S*muster-agent /etc/runlevels/*/muster-agent; nft delete table inet muster")
	r.sh("rm /var/lib/muster-firewall/boot") // or the agent, which the guard starts, would load the rules
	r.guest.Reboot(r.t)
	r.waitSh("nft list table inet muster | grep 81")
	r.waitSh("! grep nonsense /etc/muster-agent/agent.yaml")
	r.waitUnguarded()
	r.muster("app", "uninstall", "broken", name)
	r.muster("app", "uninstall", "wall", name)
}
