//go:build lab

package machine

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/site"
)

// leftovers lists the files, units and processes of Muster in a guest.
const leftovers = `find /etc /usr /var /tmp -iname '*muster*'; systemctl list-units --all --no-legend 'muster*'; pgrep -l muster || :`

// compileAgent builds the agent with a version, for pack.
func (r *rig) compileAgent(version, arch string) string {
	r.t.Helper()
	path := filepath.Join(r.t.TempDir(), "muster-agent-linux-"+arch)
	build := []string{
		"env", "CGO_ENABLED=0", "GOGC=300", "GOARCH=" + arch, "go", "build", "-trimpath", "-tags", "nomsgpack",
		"-ldflags", "-s -w -X main.version=" + version,
	}

	if arch != runtime.GOARCH { // it never runs, and compiles in half the time without optimization
		build = append(build, "-gcflags=all=-N -l -dwarf=false")
	}

	r.onHost(append(build, "-o", path, "../../cmd/muster-agent")...)
	return path
}

func (r *rig) pack(version, out string, programs ...string) {
	r.t.Helper()
	r.must(site.Pack(r.t.Context(), "../..", version, out, programs...))
}

// onHost runs a program outside the guest.
func (r *rig) onHost(argv ...string) string {
	r.t.Helper()
	out, err := exec.Command(argv[0], argv[1:]...).CombinedOutput()
	if err != nil {
		r.t.Fatalf("%v: %v\n%s", argv, err, out)
	}

	return string(out)
}

// paste types a command into a shell of the guest, and checks its exit status and output.
func (r *rig) paste(command string, status int, parts ...string) {
	r.t.Helper()
	cmd := r.guest.Command("setsid", "-w", "bash") // without the terminal of the test
	cmd.Stdin = strings.NewReader(command + "\n")
	out, _ := cmd.CombinedOutput()
	if code := cmd.ProcessState.ExitCode(); code != status {
		r.t.Fatalf("%s\nexited with %d, want %d:\n%s", command, code, status, out)
	}

	r.t.Logf("%s", out)
	r.contains(string(out), parts...)
}

// createToken returns what muster token create prints to standard output.
func (r *rig) createToken(flags ...string) string {
	r.t.Helper()
	return regexp.MustCompile(`.*muster-enroll-1.*`).
		FindString(r.muster(append([]string{"token", "create"}, flags...)...))
}

func TestInstallScriptInstallsUpgradesAndRemovesAgent(t *testing.T) {
	dist := t.TempDir()
	r := startNode(t, "--agent-packages", dist+"/agent")
	r.pack("1.0.0", dist, filepath.Join(r.bin, "muster-agent"))
	debs := guest.NewRepo(t)
	debs.Fetch(t, "curl", "openssl", "sudo", "rpm")
	debs.Add(t, guest.Deb{
		Name:    "tool",
		Version: "1",
		Files:   map[string]string{"/usr/bin/tool": ""},
		Scripts: map[string]string{
			"postinst": "#!/bin/sh -e\nchmod u+s /usr/bin/tool\nmount -t tmpfs tool /mnt\n" +
				"grep -E '^(Seccomp|NoNewPrivs):' /proc/self/status > /tmp/limits\n",
		},
	})

	r.boot(host)
	debs.Use(t, r.guest)
	r.sh("apt-get -q update; apt-get -qy -o Dpkg::Options::=--force-unsafe-io --no-install-recommends install curl openssl sudo rpm")
	r.create(`{"name":"base","packages":[{"name":"tool"}],"users":[{"name":"ann","createHome":true}],"files":[{"name":"f","path":"/home/ann/f","owner":"ann"}]}`, "f", "hello")
	line := r.createToken("--label", "role=web", "--app", "base")
	piped := "curl -fsS " + strings.TrimSuffix(r.site.Nodes[0].API(), "/api") + "/agent/install.sh | sh -s -- "

	r.paste(piped, 64, "token is missing")
	deb := dist + "/agent/muster-agent-linux-" + runtime.GOARCH + ".deb"
	r.onHost("truncate", "-s", "+1", deb)
	r.paste(line, 1, "wrong SHA-256")
	r.onHost("truncate", "-s", "-1", deb)
	r.expect(leftovers, "")

	// A user with sudo pastes the line. sudo logs its arguments.
	r.sh("useradd bob; echo 'bob ALL=NOPASSWD: ALL' > /etc/sudoers.d/bob")
	r.paste("runuser -u bob sh <<'END'\n"+line+"\nEND", 0, "enrolled as host web1")
	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY", "base", "role=web")
	r.expect("echo $(cat /home/ann/f /tmp/limits; stat -c %a /usr/bin/tool; findmnt -no SOURCE /mnt)",
		"helloNoNewPrivs: 0 Seccomp: 2 4755 tool")
	r.expect("journalctl | grep -rls muster-enroll-1 - /etc /tmp /var/log /var/lib/muster-agent || :", "")
	r.write("/etc/muster-agent/agent.yaml", "bus:\n- amqps://old\n# mine\nlog-level: info")
	r.paste(line, 0, "enrolled already")
	r.expect("cat /etc/muster-agent/agent.yaml", "# mine\nlog-level: info\nbus: [\""+r.site.Nodes[0].BusURL()+"\"]")

	r.pack("1.1.0", dist, r.compileAgent("1.1.0", runtime.GOARCH))

	// Another package is half-configured, so apt fails although it installs and removes the agent.
	r.sh("echo false >> /var/lib/dpkg/info/tool.postinst; sed -i '/^Package: " +
		"tool$/,/^$/s/ok installed/ok half-configured/' /var/lib/dpkg/status")
	r.paste(line, 0, "Installing", "other problems", "enrolled as host web1")
	r.expect("/proc/$(systemctl show -P MainPID muster-agent)/exe version", "muster-agent 1.1.0")
	r.sh("systemctl stop muster-agent; rm -f /var/lib/muster-agent/addresses.json")
	r.paste(piped+"--bus amqps://127.0.0.1:1 --wait 1", 1, "has not connected")
	r.paste(piped+"--uninstall", 0, "removed")
	r.expect(leftovers+"; cat /home/ann/f", "hello")
	r.sh("sed -i '$d' /var/lib/dpkg/info/tool.postinst; dpkg --configure -a")

	// The guest poses as another machine with rpm, where the same token is typed at the question.
	r.sh(`hostname web2; printf 'ID=almalinux\nID_LIKE="rhel centos fedora"\n' > /etc/os-release`)
	r.write("/root/token", r.createToken("--token-only", "--expires", "1ms"))
	r.paste(piped+"--token-file /root/token", 1, "token expired", "run this again")
	r.write("/root/token", line+"\n")
	r.paste("script -qec '"+piped+"' /dev/null < /root/token", 0, "Enrollment token", "enrolled as host web2")
	r.contains(r.sh("rpm -q muster-agent"), "1.1.0")
	r.waitMuster([]string{"host", "show", "web2", "-o", "wide"}, "READY", "base", "role=web")
	r.paste(piped+"--uninstall", 0, "removed")
	r.expect(leftovers, "")

	// A third machine has no token. The agent asks when it starts, so the second paste need not wait.
	r.sh("hostname web3")
	line = regexp.MustCompile(`.*--discover.*`).
		FindString(r.muster("agent", "discovery", "on", "--env", r.site.Params()["env"]))
	r.paste(line, 0, "Waiting to be accepted")
	r.muster("agent", "accept",
		regexp.MustCompile(`\w{4}-\w{4}-\w{4}`).FindString(r.sh("systemctl show -P StatusText muster-agent")))
	r.paste(line, 0, "enrolled as host web3")
}

func TestPackagesInstallUpgradeAndRemove(t *testing.T) {
	guest.Require(t)
	t.Parallel()
	r := &rig{t: t}
	dist := t.TempDir()
	bin := testenv.Programs(t)
	r.pack("v1.1.0-rc1", dist+"/old", bin+"/muster", bin+"/muster-agent")
	r.pack("v1.1.0", dist+"/new", bin+"/muster", r.compileAgent("1.1.0", "amd64"), r.compileAgent("1.1.0", "arm64"))
	files := func(age, format string) []string {
		found, _ := filepath.Glob(filepath.Join(dist, age, "*_"+runtime.GOARCH+"."+format))
		return found
	}

	t.Run("apt", func(t *testing.T) {
		r := &rig{t: t}
		r.boot(host)
		for _, age := range []string{"old", "new"} {
			for _, file := range files(age, "deb") {
				r.guest.Put(t, file, filepath.Join("/root", age, filepath.Base(file)), 0o644)
			}
		}

		r.useDebianPackages()
	})

	for _, manager := range []string{"dnf", "zypper"} {
		t.Run(manager, func(t *testing.T) { (&rig{t: t}).useRPMPackages(manager, files("old", "rpm"), files("new", "rpm")) })
	}
}

func (r *rig) useDebianPackages() {
	const (
		login = "export MUSTER_USER=admin MUSTER_PASSWORD_FILE=/var/lib/muster/admin-password " +
			"MUSTER_ORG=acme\n"
		connected = "systemctl show -P StatusText muster-agent | grep ^Connected"
	)
	r.paste("apt-get -qqy install /root/old/*.deb", 0, "To enroll this machine", "To run a node here")
	r.expect("systemd-analyze verify --man=no muster.service muster-agent.service 2>&1 | grep muster || pgrep muster || :",
		"")
	r.sh(login + `echo 'advertise: 127.0.0.1' >> /etc/muster/server.yaml
systemctl enable --now muster
muster org create acme
muster env create Prod
muster token create > /etc/muster-agent/token
echo 'bus: amqps://localhost:5671' > /etc/muster-agent/agent.yaml
echo NO_PROXY=example.org > /etc/muster-agent/environment
systemctl start muster-agent`)
	r.waitSh(connected)
	r.sh("grep -zx NO_PROXY=example.org /proc/$(systemctl show -P MainPID muster-agent)/environ")

	// Both programs do their work within the restrictions of their units.
	r.write("/root/site/muster.yaml", `site: shop
applications: {motd: {files: [{path: /etc/motd, content: "managed ${_host.name}"}]}}
roles: {all: {hosts: "*", applications: [motd]}}
`)
	r.sh(login + "cd /root; muster plan site; muster apply site --yes; muster backup save backup")
	r.expect("cat /etc/motd", "managed web1")
	r.sh("systemctl reload muster")
	r.waitSh("journalctl -u muster | grep 'SIGHUP: read the log level'")

	r.sh("apt-get -qy install /root/new/*.deb; grep ^advertise /etc/muster/server.yaml")
	r.expect("readlink /proc/$(systemctl show -P MainPID muster)/exe", "/usr/bin/muster") // not the deleted file
	r.waitSh("/proc/$(systemctl show -P MainPID muster-agent)/exe version | grep 'agent 1.1.0'; " + connected)
	r.contains(r.sh("cd /usr/share/muster/agent; sha256sum -c SHA256SUMS; dpkg -I *arm64.deb"),
		"amd64.deb: OK", "arm64.rpm: OK", "Architecture: arm64")

	// Without purge the machine stays the same host.
	r.sh("rm /etc/muster-agent/token; apt-get -qy remove muster-agent; ! pgrep muster-agent")
	r.sh("apt-get -qy install /root/new/muster-agent*.deb")
	r.waitSh(login + "muster host show web1 -o wide | grep READY; " + connected)

	r.refuseDowngrade()

	// A node without its peers and an agent without a bus start, and feed their watchdogs.
	r.write("/etc/muster/server.yaml", "{data: /var/lib/muster/new, advertise: 127.0.0.1, bootstrap-expect: 3, join: "+
		"'127.0.0.1:8001,127.0.0.1:1,127.0.0.1:2', token-file: /etc/machine-id}")
	for _, unit := range []string{"muster", "muster-agent"} {
		r.write("/run/systemd/system/"+unit+".service.d/test.conf", "[Service]\nWatchdogSec=20\n")
	}

	r.sh("systemctl daemon-reload; systemctl restart muster muster-agent")
	for _, unit := range []string{"muster", "muster-agent"} {
		show := "systemctl show " + unit + " -P "
		r.waitSh("test $(($(" + show + "WatchdogTimestampMonotonic) - $(" + show +
			"ActiveEnterTimestampMonotonic))) -gt 2000000")
	}

	r.paste("apt-get -qqy purge muster muster-agent", 0, "data of the node were kept")
	r.sh("rm -r /var/lib/muster; userdel muster")
	r.expect(leftovers, "")
}

// refuseDowngrade checks that apt fails if the node doesn't start with the new package, and that it recovers.
func (r *rig) refuseDowngrade() {
	const record = "/var/lib/muster/cluster/node.json"
	r.sh("printf 'join: 127.0.0.1:1\\ntoken-file: /etc/machine-id\\n' >>/etc/muster/server.yaml")
	r.sh("cp " + record + ` /root; echo '{"schema": 99}' >` + record)
	r.paste("apt-get -qqy install --allow-downgrades /root/old/muster_*.deb", 100, "does not start with this version")
	r.sh("cat /root/node.json >" + record + "; apt-get -qy install /root/new/muster_*.deb; systemctl is-active muster")
}

// useRPMPackages installs into an empty root, where busybox runs the scripts of the packages.
func (r *rig) useRPMPackages(manager string, old, newer []string) {
	for _, program := range []string{manager, "busybox"} {
		if _, err := exec.LookPath(program); err != nil {
			guest.Skip(r.t, program+" is not installed")
		}
	}

	root := r.t.TempDir()
	r.onHost("sh", "-ec",
		`cd "$0"; mkdir bin dev; cp "$(command -v busybox)" bin/; chroot . /bin/busybox --install /bin`, root)
	argv := map[string][]string{
		"dnf": {
			"dnf", "-y", "--installroot", root, "--releasever=1", "--noplugins", "--nogpgcheck", "--setopt=reposdir=" + root,
		},
		"zypper": {"zypper", "--non-interactive", "--root", root, "--no-gpg-checks"},
	}[manager]

	run := func(verb string, args ...string) string {
		return r.onHost(slices.Concat(argv, []string{verb}, args)...)
	}
	inRoot := func(script string) string { return r.onHost("chroot", root, "/bin/sh", "-ec", script) }

	// zypper fails when it removes the last package of a root.
	build := r.t.TempDir()
	r.onHost("sh", "-ec", `cd "$0"; printf '%s\n' Name:base Version:1 Release:1 Summary:base License:MIT %description %files > spec
rpmbuild -bb -D "_topdir $0" -D "_rpmfilename base.rpm" spec`, build)
	r.contains(run("install", append(old, build+"/RPMS/base.rpm")...), "To enroll this machine")
	inRoot("mkdir /var/lib/muster-agent; touch /var/lib/muster-agent/keys.json /etc/muster-agent/agent.yaml; " +
		"echo '# mine' >> /etc/muster/server.yaml")
	run("install", newer...)
	r.contains(inRoot(
		"muster-agent version; cat /var/lib/muster-agent/keys.json /etc/muster*/*.yaml; ls /usr/share/muster/agent"),
		"agent 1.1.0", "# mine", "arm64.rpm")
	run("remove", "muster", "muster-agent")
	if left := inRoot(
		"rm /etc/muster/server.yaml.rpmsave; rmdir /etc/muster; find /etc /usr /var/lib -name '*muster*'"); left != "" {
		r.t.Errorf("left after the removal:\n%s", left)
	}
}
