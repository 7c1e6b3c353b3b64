//go:build lab

package machine

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
)

const agentToken = "/etc/muster-agent/token"

// bootWithService boots a guest that has the agent, its released unit and a token. The agent is not started.
func (r *rig) bootWithService(hostname, token string) {
	r.t.Helper()
	r.boot(hostname)
	r.installService(token)
}

// installService installs the agent with its packaged unit, without starting it.
func (r *rig) installService(token string) {
	r.t.Helper()
	r.guest.Put(r.t, filepath.Join(r.bin, "muster-agent"), "/usr/bin/muster-agent", 0o755)
	r.guest.Put(r.t, "../../deploy/systemd/muster-agent.service", "/etc/systemd/system/muster-agent.service", 0o644)
	r.write("/etc/muster-agent/agent.yaml", "bus: "+r.site.Nodes[0].BusURL())
	r.write(agentToken, token)
	r.sh("systemctl enable muster-agent")
}

// startService starts the agent and waits until it is connected as the given host.
func (r *rig) startService(name string) {
	r.t.Helper()
	r.sh("systemctl restart muster-agent")
	r.waitMuster([]string{"machine", "show", name, "-o", "json"}, "agentVersion")
	r.waitMuster([]string{"host", "show", name, "-o", "wide"}, "READY")
}

func (r *rig) manyUseToken() string {
	r.t.Helper()
	file, err := r.site.EnrollToken(r.t.Context(), 10)
	r.must(err)
	text, err := os.ReadFile(file)
	r.must(err)
	return string(text)
}

// startUpgradable returns an enrolled guest, its binary, and a function that gives the node another binary.
func startUpgradable(t *testing.T) (r *rig, binary string, offer func(binary string)) {
	dir := t.TempDir()
	r = startNode(t, "--agent-packages", dir)
	r.bootWithService(host, r.manyUseToken())
	r.startService(host)
	data, err := os.ReadFile(filepath.Join(r.bin, "muster-agent"))
	r.must(err)
	return r, string(data), func(binary string) {
		r.must(os.WriteFile(filepath.Join(dir, "VERSION"), []byte("2.0\n"), 0o644))
		r.must(os.WriteFile(filepath.Join(dir, "muster-agent-linux-"+runtime.GOARCH), []byte(binary), 0o644))
	}
}

// expectBinary checks that a binary is installed and runs, and that no staged one is left.
func (r *rig) expectBinary(binary string) {
	r.t.Helper()
	r.expect(`sha256sum /proc/$(systemctl show -P MainPID muster-agent)/exe $(find /usr/bin -name '*muster*' ! -name '*.previous') | cut -c-64 | uniq`, wire.Digest([]byte(binary)))
}

func TestAgentIsUpgradedOverTheBus(t *testing.T) {
	r, old, offer := startUpgradable(t)
	r.contains(r.musterFails("agent", "upgrade", host, "--detach"), "--agent-packages")
	r.write("/root/p/DEBIAN/control",
		"Package: muster-agent\nVersion: 1\nArchitecture: all\nMaintainer: a\nDescription: a\n")
	r.sh("cp --parents /usr/bin/muster-agent /root/p; dpkg-deb -Znone -b /root/p")
	const installPackage = "dpkg -i /root/p.deb; systemctl restart muster-agent"
	r.sh(installPackage)
	r.install(`{"name":"a","files":[{"name":"f","path":"/etc/f"}]}`)

	offer(old + "2")
	for range 2 {
		r.muster("agent", "upgrade", host)
		r.expectBinary(old + "2")
	}

	r.expect("journalctl --sync; journalctl -u muster-agent | grep -c 'trying a new binary'; "+
		"systemctl show -P NRestarts muster-agent", "1\n0")
	r.contains(r.muster("api", "GET", r.changePath(1), "-o", "json"),
		"Upgrade the agent to version 2.0", `"changed": true`)
	r.sh("rm /etc/f")
	r.waitDrift(1)

	r.sh(installPackage)
	r.expectBinary(old)
	r.expect("systemctl stop muster-agent; dpkg -r muster-agent >/dev/null; find /usr/bin -name '*muster*'", "")
}

// crashingAgent passes its trial, during which the old binary is still installed.
const crashingAgent = "#!/bin/sh\n[ -z \"$MUSTER_AGENT_TRIAL\" ] || exec /usr/bin/muster-agent \"$@\"\nexit 2\n"

func TestPreviousAgentReturnsIfTheNewOneKeepsCrashing(t *testing.T) {
	r, old, offer := startUpgradable(t)
	offer(crashingAgent)
	r.contains(r.musterFails("agent", "upgrade", host), "the agent stays at version", "kept crashing")
	r.expectBinary(old)

	offer(old + "2")
	r.muster("agent", "upgrade", host)
	r.sh("for i in 1 2 3 4 5 6; do systemctl restart muster-agent; done")
	r.expectBinary(old + "2")

	for range 4 {
		pid := strings.TrimSpace(r.sh("systemctl show -P MainPID muster-agent"))
		r.sh("kill -KILL " + pid)
		r.waitSh("[ $(systemctl show -P MainPID muster-agent) != " + pid + " ] && systemctl is-active muster-agent")
	}

	r.expectBinary(old)
	r.install(`{"name":"a","files":[{"name":"f","path":"/etc/f"}]}`)
}

func TestOldAgentContinuesWhenNewOneFails(t *testing.T) {
	r, old, offer := startUpgradable(t)
	const hangs = "#!/bin/sh\ntouch /root/tried; flock /var/lib/muster-agent/lock sleep 3600\n"
	for _, c := range []struct{ binary, trial, reason string }{
		{"no program", "2m", "exec format error"},
		{"#!/bin/sh\necho panic: boom >&2; kill -SEGV $$\n", "2m", "panic: boom"},
		{"#!/bin/sh\n", "2m", "exited without a response"},
		{hangs, "1s", "with the cluster within 1s"},
		{"#!/bin/sh\nexec muster-agent run --proxy http://127.0.0.1:1\n", "2s", "with the cluster within 2s"},
		{"#!/bin/sh\ncd /usr/bin; cp muster-agent x; mv x muster-agent; exec muster-agent run\n",
			"2m", "replaced or removed"},
	} {
		offer(c.binary)
		r.contains(r.musterFails("agent", "upgrade", host, "--trial", c.trial),
			"the agent stays at version", c.reason)
		r.expectBinary(old)
	}

	offer(hangs)
	r.sh("rm -f /root/tried")
	r.muster("agent", "upgrade", host, "--trial", "1h", "--detach")
	r.waitSh("test -e /root/tried")

	// No time to clean up.
	r.sh("kill -KILL $(systemctl show -P MainPID muster-agent); systemctl kill -s KILL muster-agent || true")
	r.guest.Reboot(t)
	r.waitMuster([]string{"api", "GET", r.changePath(6), "-o", "json"}, "restarted during its trial")
	r.expectBinary(old)

	r.sh("systemctl stop muster-agent")
	r.muster("agent", "upgrade", host, "--detach")
	offer(old)
	r.sh("rm -r /var/lib/muster-agent/contents; systemctl start muster-agent")
	r.waitMuster([]string{"api", "GET", r.changePath(7), "-o", "json"}, "does not have this binary")
	r.muster("agent", "upgrade", host)
	r.contains(r.muster("host", "show", host, "-o", "wide"), "READY")
}

func TestReinstalledMachineKeepsItsHost(t *testing.T) {
	r := startNode(t)
	shared := r.manyUseToken()
	r.bootWithService(host, shared)
	r.contains(r.sh("muster-agent doctor"), "the token can enroll this machine", "not running")
	r.musterFails("host", "show", host)
	r.startService(host)
	r.contains(r.sh("muster-agent doctor; muster-agent status"), "has its queue", "The agent is running")
	r.muster("setting", "set", "word", "kept", "--host", host, "--detach")
	r.install(`{"name":"a","parameters":[{"key":"word","name":"word","value":"default"}],"files":[{"name":"f","path":"/etc/f"}]}`, "f", "${word}")
	history := r.muster("api", "GET", r.changePath(0), "-o", "json")
	r.guest.Close()
	r.muster("host", "reapply", host, "a", "f", "--detach")

	r.bootWithService(host, shared)
	r.contains(r.sh("! muster-agent doctor"), "muster agent reenroll web1")
	r.contains(r.muster("agent", "reenroll", host), "/agent/install.sh")
	token, _, _ := strings.Cut(r.muster("agent", "reenroll", host, "--token-only"), "\n")

	// The host has no agent now.
	r.contains(r.sh("! timeout 120 muster-agent run"), "refused", "muster agent reenroll web1")
	r.sh("test ! -e /etc/f")
	r.write(agentToken, token)
	r.startService(host)
	r.expect("cat /etc/f", "kept")
	r.contains(r.muster("api", "GET", r.changePath(0), "-o", "json"), history)
	r.contains(r.muster("api", "GET", r.changePath(1), "-o", "json"), "the machine was reinstalled")
	r.contains(r.sh("! timeout 120 muster-agent run --state /root/other"), "used up")
}

func TestCopiedMachineCannotActAsTheOriginal(t *testing.T) {
	r := startNode(t)
	shared := r.manyUseToken()
	r.bootWithService(host, shared)
	r.startService(host)
	original := r.guest
	originalID := r.sh("cat /etc/machine-id")
	r.bootWithService("web2", shared)
	const state = "/var/lib/muster-agent"
	r.must(os.CopyFS(r.guest.Root+state, os.DirFS(original.Root+state)))
	for _, command := range []string{"run", "doctor"} {
		r.contains(r.sh("! timeout 120 muster-agent "+command), "belongs to another machine", "muster token create")
	}

	r.write("/root/id", originalID)
	r.sh("mount --bind /root/id /etc/machine-id; systemctl start muster-agent")
	r.waitMuster([]string{"host", "show", host, "-o", "json"}, "ERROR", "two machines")
	r.muster("app", "install", r.create(`{"name":"a","files":[{"name":"f","path":"/etc/f"}]}`), host, "--detach")
	r.contains(r.muster("api", "GET", r.changePath(0), "-o", "json"), "PENDING", "two machines")

	r.sh("systemctl stop muster-agent; umount /etc/machine-id")
	r.write(agentToken, r.manyUseToken())
	r.startService("web2")
	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY")
	original.MustRun(t, "test", "-e", "/etc/f")
	r.sh("test ! -e /etc/f")
}
