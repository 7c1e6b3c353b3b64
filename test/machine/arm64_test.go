//go:build lab

package machine

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

// emulatedAgent runs the arm64 agent under qemu-user. The agent starts itself again for each session, so the kernel has
// to know the emulator. A user namespace has its own binfmt_misc, which leaves the host's alone.
const emulatedAgent = `#!/bin/sh
exec unshare --user --map-users=all --map-groups=all --mount sh -ec '
	mount -t binfmt_misc none /mnt
	printf %s ":arm64:M:18:\xb7\x00::/usr/bin/qemu-aarch64:F" >/mnt/register
	exec /opt/muster-agent "$@"' sh "$@"
`

func TestARM64AgentEnrollsCorrectsDriftAndServesSessions(t *testing.T) {
	r := startNode(t)
	agent := filepath.Join(r.dir, "muster-agent")
	build := exec.Command("go", "build", "-o", agent, "../../cmd/muster-agent")
	build.Env = append(os.Environ(), "GOARCH=arm64", "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("build the agent for arm64: %v\n%s", err, out)
	}

	// The emulator of Debian 12 rejects PR_SET_CHILD_SUBREAPER, which a session needs.
	r.guest = guest.Boot(t, guest.Options{
		System: guest.Debian13, Network: r.net, OutboundOnly: true, Hostname: host, Packages: []string{"qemu-user"},
	})
	r.guest.Put(t, agent, "/opt/muster-agent", 0o755)
	r.guest.Put(t, r.local("emulated", emulatedAgent), "/usr/bin/muster-agent", 0o755)
	r.write("/etc/muster-token", r.manyUseToken())
	r.write("/etc/systemd/system/muster-agent.service", fmt.Sprintf(agentUnit, r.site.Nodes[0].BusURL()))
	t.Cleanup(func() {
		if t.Failed() {
			t.Log(r.sh("journalctl -o cat -n 25 -u muster-agent"))
		}
	})

	r.sh("useradd -m ops; systemctl start muster-agent")
	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY")
	r.waitMuster([]string{"host", "facts", host}, "arm64")

	r.install(`{"name": "motd", "drift": "enforce", "files": [{"name": "motd", "path": "/srv/motd"}]}`, "motd", "hello")
	r.sh("echo edited >/srv/motd")
	r.waitSh("grep -qx hello /srv/motd")

	r.contains(r.muster("ssh", "ops@"+host, "--", "-tt", "echo $(whoami) on $(tty)"), "ops on /dev/pts/")
}
