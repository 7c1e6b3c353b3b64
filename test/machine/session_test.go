//go:build lab

package machine

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/test/lab/guest"
	"github.com/muster-hq/muster/test/site"
)

// sessionRig has three nodes and a guest without sshd. The guest reaches only an HTTP proxy, and through it the second
// node. Clients use the third node.
type sessionRig struct {
	*rig
	config string // of the agent
	name   string // of the host for OpenSSH
}

func startSessionRig(t *testing.T) *sessionRig {
	packages := t.TempDir()
	r := &sessionRig{rig: startNodes(t, 3, "--agent-packages", packages)}
	binary, err := os.ReadFile(filepath.Join(r.bin, "muster-agent"))
	r.must(err)
	r.must(os.WriteFile(filepath.Join(packages, "VERSION"), []byte("2.0\n"), 0o644))
	r.must(os.WriteFile(filepath.Join(packages, "muster-agent-linux-"+runtime.GOARCH), append(binary, '2'), 0o644))
	proxy := site.NewProcess("proxy", filepath.Join(r.dir, "proxy.log"), "ip", "netns", "exec", r.net.Name,
		"tinyproxy", "-d", "-c", r.local("proxy.conf", "Port 3128\nTimeout 600\nMaxClients 100\n"))
	r.must(proxy.Start())
	t.Cleanup(proxy.Kill)
	debs := guest.NewRepo(t)
	debs.Fetch(t, "rsync", "python3", "libpam-systemd")
	r.bootWithService(host, r.manyUseToken())
	debs.Use(t, r.guest)
	r.sh(`apt-get -q update; apt-get -qy -o Dpkg::Options::=--force-unsafe-io --no-install-recommends install rsync python3 libpam-systemd
useradd -m -s /bin/bash -G adm,mail deploy; test ! -e /usr/sbin/sshd; systemd-run python3 -m http.server -d /etc 8080
nft add table inet out; nft add chain inet out out '{type filter hook output priority 0;}'; nft add rule inet out out oif eth0 tcp dport != 3128 reject`)
	r.config = fmt.Sprintf("bus: %s\nproxy: http://%s:3128\n", r.site.Nodes[1].BusURL(), r.net.Address)
	r.configure("")
	r.startService(host)
	r.name = r.site.Env + "+" + host + ".muster"
	r.api = r.site.Nodes[2].API()
	r.local("ssh_config", r.muster("ssh", "--config"))
	return r
}

func (r *sessionRig) configure(more string) { r.write("/etc/muster-agent/agent.yaml", r.config+more) }

// client runs a script beside the nodes, and checks its exit status and output. HOST stands for the host's name.
func (r *sessionRig) client(script string, status int, parts ...string) string {
	r.t.Helper()
	cmd := r.asAdministrator("sh", "-ec", strings.ReplaceAll(script, "HOST", r.name))
	out, _ := cmd.CombinedOutput()
	if code := cmd.ProcessState.ExitCode(); code != status {
		r.t.Errorf("%s\nexited with %d, want %d:\n%s", script, code, status, out)
	}

	r.contains(string(out), parts...)
	return string(out)
}

// running is a client that runs in the background.
type running struct {
	r    *sessionRig
	in   io.WriteCloser
	out  string // file
	done chan struct{}
}

func (r *sessionRig) background(args ...string) *running {
	r.t.Helper()
	out, err := os.CreateTemp(r.dir, "output")
	r.must(err)
	defer out.Close()

	cmd := r.asAdministrator(args...)
	c := &running{r: r, out: out.Name(), done: make(chan struct{})}
	cmd.Stdout = out
	cmd.Stderr = out
	c.in, err = cmd.StdinPipe()
	r.must(errors.Join(err, cmd.Start()))
	go func() {
		defer close(c.done)
		_ = cmd.Wait()
	}()

	r.t.Cleanup(func() { _ = cmd.Process.Signal(os.Interrupt) })
	return c
}

// shell opens a session with a terminal.
func (r *sessionRig) shell(account string, flags ...string) *running {
	r.t.Helper()
	c := r.background(append(append([]string{"muster", "ssh"}, flags...), account+"@"+host, "--", "-tt")...)
	c.expect(account + "@" + host)
	return c
}

func (c *running) typeLine(line string) {
	c.r.t.Helper()
	_, err := io.WriteString(c.in, line+"\n")
	c.r.must(err)
}

func (c *running) expect(parts ...string) {
	c.r.t.Helper()
	var last error
	c.r.wait("the output of a client", func() error {
		ended := false
		select {
		case <-c.done:
			ended = true
		default:
		}

		out, _ := os.ReadFile(c.out)
		last = lacks(string(out), parts...)
		if ended {
			return nil
		}

		return last
	})

	c.r.must(last)
}

// alive checks that a shell still runs commands.
func (c *running) alive(n int) {
	c.r.t.Helper()
	c.typeLine(fmt.Sprintf("echo alive$((%d+0))", n))
	c.expect(fmt.Sprint("alive", n))
}

func (r *sessionRig) newestSession() model.HostSession {
	r.t.Helper()
	var all []model.HostSession
	r.must(json.Unmarshal([]byte(r.muster("session", "list", "--limit", "1", "-o", "json")), &all))
	return all[0]
}

func TestSessionsOnGuestWithoutSSHD(t *testing.T) {
	if _, err := exec.LookPath("tinyproxy"); err != nil {
		guest.Skip(t, "install tinyproxy-bin, rsync, ansible-core and asciinema")
	}

	r := startSessionRig(t)
	for _, step := range []struct {
		name string
		run  func()
	}{
		{"standard clients", r.useStandardClients}, {"account", r.checkAccount},
		{"forwarding", r.forwardPorts}, {"rights", r.checkRights},
		{"keys", r.requireKeys}, {"upgrade and election", r.surviveFailures}, {"recording", r.recordReboot},
	} {
		t.Run(step.name, func(sub *testing.T) {
			r.t = sub
			defer func() { r.t = t }()
			step.run()
		})
	}
}

func (r *sessionRig) useStandardClients() {
	r.client("muster ssh root@web1 -- 'hostname; echo oops >&2; exit 7'", 7, "web1", "oops")
	r.client("ssh -F ssh_config root@HOST 'kill -9 $$'", 255)
	r.client("muster ssh nobody-here@web1 true", 255, `no account "nobody-here"`)
	r.client(`head -c 5000000 /dev/urandom > big; mkdir -p tree/a; cp big tree/a
scp -F ssh_config big deploy@HOST:
printf 'rename big moved\nget moved back\n' | sftp -F ssh_config -b - deploy@HOST; cmp big back
rsync -ae 'ssh -F ssh_config' tree/ deploy@HOST:tree/
ssh -F ssh_config deploy@HOST 'cat tree/a/big; cmp - moved' < big | cmp - big`, 0)
	r.client("scp -F ssh_config big deploy@HOST:/root/big", 1, "Permission denied")
	r.contains(r.muster("session", "play", r.newestSession().ID), "[sftp: write /root/big]")
	r.expect("stat -c %U /home/deploy/moved; ls /root", "deploy")
	r.client(`export LC_ALL=C.UTF-8 ANSIBLE_PIPELINING=1 ANSIBLE_SSH_COMMON_ARGS="-F $PWD/ssh_config" ANSIBLE_SSH_ARGS="-o ControlMaster=auto -o ControlPersist=2s"
export ANSIBLE_SSH_CONTROL_PATH_DIR=$(mktemp -d) ANSIBLE_PYTHON_INTERPRETER=/usr/bin/python3; trap 'rm -r $ANSIBLE_SSH_CONTROL_PATH_DIR' EXIT
printf '#!/bin/sh\nexec muster host list -o ansible\n' > inventory; chmod +x inventory
ansible all -i ./inventory -u root -m copy -a 'content=hello dest=/etc/by-ansible' | cat`, 0, "CHANGED")
	r.expect("cat /etc/by-ansible", "hello")
	r.client(`ssh-keygen -qt ed25519 -N '' -f false; echo "* $(cat false.pub)" > wrong
ssh -F ssh_config -o KnownHostsCommand=none -o UserKnownHostsFile=wrong root@HOST touch /reached`, 255, "Host key verification failed")
	r.sh("test ! -e /reached")

	r.contains(r.muster("logs", host, "-u", "muster-agent"), "opened a session")
	logs := r.background("muster", "logs", host, "-f", "-n", "1")
	r.waitSh("pgrep -x journalctl")
	r.sh("echo a new line | systemd-cat")
	logs.expect("a new line")
	r.muster("session", "kill", r.newestSession().ID)
	logs.expect("killed by admin")
	r.waitSh("! pgrep -x journalctl")
}

func (r *sessionRig) checkAccount() {
	uid := r.sh("id -u deploy")
	r.client(`muster ssh deploy@web1 -- -tt -o SetEnv='LC_TIME=C.UTF-8 OTHER=1' 'id -Gn; echo $XDG_RUNTIME_DIR $PWD $LC_TIME ${OTHER:-none}; stat -c owner=%U $(tty); echo on the terminal > /dev/tty'`,
		0, "deploy adm mail", "/run/user/"+uid+" /home/deploy C.UTF-8 none", "owner=deploy", "on the terminal")
	r.sh("echo 'echo from the profile' > /etc/profile.d/noisy.sh")
	r.client("scp -F ssh_config ssh_config deploy@HOST:", 0)
	r.sh("rm /etc/profile.d/noisy.sh")
}

func (r *sessionRig) forwardPorts() {
	r.waitSh("ss -ltn | grep :8080")
	r.background("muster", "ssh", "deploy@"+host, "--", "-NL", "18080:localhost:8080")
	r.wait("the forwarded port", func() error {
		out, err := r.asAdministrator("curl", "-fsS", "http://127.0.0.1:18080/passwd").CombinedOutput()
		return errors.Join(err, lacks(string(out), "deploy:x:"))
	})

	r.muster("session", "kill", r.newestSession().ID)
	r.client("ssh -F ssh_config -W "+r.guest.Address+":8080 deploy@HOST", 255, "session-forward")
	r.client("ssh -F ssh_config -o ExitOnForwardFailure=yes -R 9000:localhost:22 deploy@HOST true",
		255, "remote port forwarding failed")
	r.sh("nft add rule inet out out tcp dport 8080 meta skuid != 0 reject")
	r.client("ssh -F ssh_config -W 127.0.0.1:8080 deploy@HOST", 255, "connect failed")
}

// createUser creates a user in a group of an organization, and returns the flags with which muster logs in.
func (r *sessionRig) createUser(name, group, org string) string {
	password := r.local("password", "a long password")
	r.muster("user", "create", name, "--new-password-file", password)
	r.client("muster group add "+group+" "+name+" --org "+org, 0)
	return "--user " + name + " --password-file " + password
}

func (r *sessionRig) checkRights() {
	r.muster("org", "create", "rival")
	user := r.createUser("uwe", "users", r.site.Org)
	auditor := r.createUser("aude", "deployers", r.site.Org)
	rival := r.createUser("rita", "admin", "rival")
	shell := r.shell("deploy", strings.Fields(user)...)
	shell.typeLine("sleep 4321 & trap '' HUP; while :; do sleep 1234; done")
	r.waitSh("pgrep -f '^sleep 1234'")
	id := r.newestSession().ID
	r.client("muster ssh root@web1 "+auditor+" touch /reached", 255, "do not allow")
	r.client("muster ssh --stdio root@web1 "+rival, 1, "no organization")
	for _, flags := range []string{auditor, rival + " --org rival"} {
		r.client("muster session play "+id+" "+flags, 1, "no session")
		r.client("muster session kill "+id+" "+flags, 1, "no session")
		r.client("muster session list -o json "+flags, 0, "[]")
	}

	r.client("muster session play "+id+" "+user, 77, "group admin")
	r.client("muster group remove users uwe", 0)
	removed := time.Now()
	shell.expect("lost the permission")
	r.t.Logf("the session ended %s after the user was removed", time.Since(removed))
	r.waitSh("! pgrep -f '^sleep (1234|4321)|^-bash'; test ! -e /reached")
	r.contains(r.muster("audit", "list", "--actor", "uwe", "-o", "json"), "session "+id+" as deploy")
}

func (r *sessionRig) requireKeys() {
	r.client("for key in mine other; do ssh-keygen -qt ed25519 -N '' -f $key; done", 0)
	r.guest.Put(r.t, filepath.Join(r.dir, "mine.pub"), "/etc/muster-agent/ssh-keys", 0o644)
	r.configure(
		"allow: [patch, sessions]\nsession-users: [deploy]\nsession-keys: /etc/muster-agent/ssh-keys\nsession-forward: [" +
			r.guest.Address + "/32]\n")
	r.sh("systemctl restart muster-agent; nft flush chain inet out out")
	r.waitMuster([]string{"ssh", "deploy@" + host, "--", "-i", "mine", "whoami"}, "deploy")
	r.client("muster ssh deploy@web1 -- -i other -o IdentitiesOnly=yes true", 255, "Permission denied (publickey)")
	r.client("muster ssh root@web1 -- -i mine true", 255, "session-users")
	r.client("printf 'GET /passwd HTTP/1.0\r\n\r\n' | ssh -F ssh_config -i mine -W "+r.guest.Address+":8080 deploy@HOST",
		0, "deploy:x:")
	r.configure("")
	r.sh("systemctl restart muster-agent")
	r.waitMuster([]string{"ssh", "root@" + host, "whoami"}, "root")
}

func (r *sessionRig) surviveFailures() {
	first := r.site.Nodes[0]
	if leader, err := r.site.Leader(r.t.Context()); err != nil || leader != 0 {
		r.muster("cluster", "transfer-leadership", first.Name)
	}

	shell := r.shell("root")
	r.muster("agent", "upgrade", host)
	shell.alive(1)
	r.sh("systemctl restart muster-agent")
	shell.alive(2)
	first.Kill()
	r.waitMuster([]string{"ssh", "root@" + host, "whoami"}, "root")
	shell.alive(3)
	r.must(first.Start())
	r.must(r.site.WaitReady(r.t.Context(), 0))

	shell.typeLine("sleep 2345")
	r.waitSh("pgrep -f '^sleep 2345'")
	r.site.Nodes[2].Kill()
	r.waitSh("! pgrep -f '^sleep 2345'")
	shell.expect("cannot be reached")
	r.must(r.site.Nodes[2].Start())
	r.must(r.site.WaitReady(r.t.Context(), 2))
	r.waitMuster([]string{"ssh", "root@" + host, "whoami"}, "root")
}

func (r *sessionRig) recordReboot() {
	shell := r.shell("root")
	shell.typeLine("passwd deploy")
	for _, prompt := range []string{"New password:", "Retype new password:"} {
		shell.expect(prompt)
		shell.typeLine("typed-in-secret")
	}

	shell.expect("updated successfully")
	shell.typeLine("echo x; reboot -f")
	shell.expect("the session has ended")
	var s model.HostSession
	r.wait("a copy of the recording", func() error {
		s = r.newestSession()
		if s.Copy == "" {
			return fmt.Errorf("%+v", s)
		}

		return nil
	})

	r.client("grep -rl 'reboot -f' "+r.site.Nodes[2].Dir+"/data/recordings", 1)
	r.site.Nodes[2].Kill()
	r.api = r.site.Nodes[1].API() // it has no copy
	r.waitMuster([]string{"session", "play", s.ID}, "echo x; reboot -f")
	out := r.client("export LC_ALL=C.UTF-8; muster session play --cast "+s.ID+
		" > s.cast; script -qec 'asciinema play -i 0.01 s.cast' /dev/null", 0, "echo x; reboot -f", "x\r")
	if strings.Contains(out, "typed-in-secret") {
		r.t.Errorf("the recording has the password:\n%s", out)
	}

	r.client("muster audit list --secrets -o json", 0, "sessions/"+s.ID+"/recording")
}
