//go:build lab

package machine

import (
	"os"
	"regexp"
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

func TestReadmeSiteBalancesOverDebianAndUbuntu(t *testing.T) {
	r := startNode(t)
	readme, err := os.ReadFile("../../README.md")
	r.must(err)
	site := regexp.MustCompile("(?s)```yaml\n(site: .*?)```").FindSubmatch(readme)
	if site == nil {
		t.Fatal("the README has no site")
	}

	r.local("muster.yaml", string(site[1]))
	r.muster("apply", "--yes")

	enroll := func(name string, system guest.System, tier string) *rig {
		on := *r
		on.guest = guest.Boot(t, guest.Options{Network: r.net, Hostname: name, System: system})
		on.offer("nginx", "haproxy")
		token, err := r.asAdministrator("muster", "token", "create", "--token-only", "--label", "tier="+tier).Output()
		r.must(err)
		on.startAgent(r.local("token", string(token)))
		return &on
	}

	balancer := enroll("lb", guest.Debian13, "lb")
	enroll("debian12", guest.HostRelease, "web")
	enroll("debian13", guest.Debian13, "web")
	enroll("ubuntu", guest.Ubuntu, "web")
	r.wait("pages from all web servers", func() error { return balancer.balances("debian12", "debian13", "ubuntu") })
	for _, name := range []string{"lb", "debian12", "debian13", "ubuntu"} {
		r.waitMuster([]string{"drift", "show", name}, "in-sync")
	}
}

func TestLibraryInstallsSecurityFixesOnUbuntuOrSaysThatItCannot(t *testing.T) {
	const name = "automatic-updates"
	r := startOn(t, guest.Ubuntu)
	c := readTrial(t, name)
	r.offerFor(c)
	r.prepare(name, c)

	r.sh("mv /etc/apt/sources.list.d/fix.list /root")
	r.contains(r.musterFails("app", "install", name, host), "no package source matches o=Ubuntu,a=noble-security")
	r.sh("test ! -e /etc/apt/apt.conf.d/52muster-updates")

	r.sh("mv /root/fix.list /etc/apt/sources.list.d")
	r.muster("rollout", "retry", "--host", host)
	r.waitMuster([]string{"drift", "show", host}, "in-sync")
	r.sh("systemctl start apt-daily-upgrade.service")
	r.expect(`dpkg-query -Wf '${Package} ${Version}\n' fix point vendor`, "fix 2\npoint 1\nvendor 1")

	r.sh("rm /etc/apt/sources.list.d/fix.list; systemctl restart muster-agent") // the agent checks at its start
	r.contains(r.waitDrift(1), "security-source")
}

func TestLibraryMovesTheSSHPortOfASocket(t *testing.T) {
	r := startOn(t, guest.Ubuntu)
	r.createFromLibrary("firewall")
	r.createFromLibrary("ssh-hardening")
	r.sh(`nft flush ruleset; ssh-keygen -q -t ed25519 -N '' -f /root/key
		install -D -m 600 /root/key.pub /root/.ssh/authorized_keys; rm -rf /run/sshd`)
	login := func(port string) error {
		return r.net.Command("ssh", "-F", "none", "-i", r.guest.Root+"/root/key", "-o", "StrictHostKeyChecking=no", "-o",
			"UserKnownHostsFile=/dev/null", "-o", "BatchMode=yes", "-p", port, "root@"+r.guest.Address, "true").Run()
	}

	// The port in sshd_config has no effect while the socket listens.
	r.sh("echo 'Port 2222' >/etc/ssh/sshd_config.d/port.conf")
	r.muster("setting", "set", "firewall_ssh_ports", "[2222]", "--host", host)
	r.contains(r.musterFails("app", "install", "firewall", host), "would close SSH, which listens on 22 ")
	r.muster("app", "uninstall", "firewall", host)
	r.sh("rm /etc/ssh/sshd_config.d/port.conf")
	r.must(login("22"))

	r.muster("app", "install", "ssh-hardening", host)
	r.must(login("22"))
	r.muster("setting", "set", "ssh_hardening_ports", "[2222]", "--host", host)
	r.muster("app", "install", "firewall", host)
	r.must(login("2222"))
	r.expect("ss -Htln sport = 22", "")

	r.guest.Reboot(t)
	r.must(login("2222"))
	r.sh("rm /etc/systemd/system/ssh.socket.d/*; systemctl restart muster-agent")
	r.contains(r.waitDrift(1), "ssh-reload")
	r.muster("drift", "reapply", host)
	r.waitDrift(0)

	r.muster("app", "uninstall", "firewall", host)
	r.muster("app", "uninstall", "ssh-hardening", host)
	r.must(login("22"))
	r.expect("systemctl is-enabled ssh.socket ssh.service || true", "enabled\ndisabled")
}

func TestLibraryUninstallsAfterAnUndoneInstallation(t *testing.T) {
	r := startOn(t, guest.Ubuntu)
	r.createFromLibrary("ssh-hardening")
	r.sh("echo root:secret | chpasswd") // the only account has no key
	r.contains(r.musterFails("app", "install", "ssh-hardening", host), "undone", "nobody could log in")
	r.contains(r.muster("host", "show", host, "-o", "wide"), "command ssh-login-remains of application ssh-hardening")

	r.muster("app", "uninstall", "ssh-hardening", host)
	r.waitMuster([]string{"drift", "show", host}, "in-sync")
}

func TestLibraryFirewallRefusesOrReplacesFirewalld(t *testing.T) {
	r := startOn(t, guest.EL)
	r.createFromLibrary("firewall")
	r.write("/etc/systemd/system/web.socket", "[Socket]\nListenStream=80\nAccept=yes\n"+
		"[Install]\nWantedBy=sockets.target\n")
	r.write("/etc/systemd/system/web@.service", "[Service]\nExecStart=/bin/true\n")
	r.sh("nft delete table inet outward; declare-rpm iproute; systemctl enable --now web.socket")
	isOpen := func(port string) bool {
		return r.net.Command("timeout", "2", "bash", "-c", "exec 3<>/dev/tcp/"+r.guest.Address+"/"+port).Run() == nil
	}

	expectOpen := func(when string, want bool) {
		t.Helper()
		if isOpen("80") != want || isOpen("81") || !isOpen("22") {
			t.Fatalf("%s, port 80 should be open: %v, with 22 open and 81 closed\n%s", when, want, r.sh("nft list ruleset"))
		}
	}

	r.contains(r.muster("host", "facts", host), "firewalld")
	r.muster("setting", "set", "firewall_tcp_ports", "[80]", "--host", host)
	r.contains(r.musterFails("app", "install", "firewall", host), "(firewalld)", "firewall_take_over")
	expectOpen("after the refusal", false)

	// A stopped firewalld would come back at the next boot.
	r.sh("systemctl stop firewalld")
	r.contains(r.musterFails("rollout", "retry", "--host", host), "(firewalld)")
	r.sh("systemctl start firewalld")
	r.sh("sed -i '/^Accept/i ListenStream=81' /etc/systemd/system/web.socket")
	r.sh("systemctl daemon-reload; systemctl restart web.socket")

	r.contains(r.muster("setting", "set", "firewall_take_over", "true", "--host", host, "--dry-run"), "risky")
	r.muster("setting", "set", "firewall_take_over", "true", "--host", host)
	expectOpen("after the takeover", true)

	r.sh("systemctl stop muster-agent; nft flush ruleset") // a guest would keep its rules
	r.guest.Reboot(t)
	expectOpen("after a reboot", true)
	r.waitMuster([]string{"drift", "show", host}, "in-sync")

	r.muster("app", "uninstall", "firewall", host)
	r.waitSh("systemctl is-enabled firewalld; firewall-cmd --state")
	expectOpen("after uninstalling", false)
}
