//go:build lab

package machine

import (
	"fmt"
	"hash/crc32"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/test/site"
)

const selinuxImageScript = "testdata/selinux-image.sh"

// selinuxRig is a node and an enrolled virtual machine that enforces SELinux. A container cannot do that, because it
// shares the host's kernel. The rig's methods reach the machine through its sshd.
type selinuxRig struct {
	*rig
	image string // directory with the disk, the kernel and root's key
}

// selinuxImage returns the directory that selinuxImageScript has filled. It is cached until the script changes.
func (r *rig) selinuxImage() string {
	r.t.Helper()
	script, err := os.ReadFile(selinuxImageScript)
	r.must(err)
	cache, err := os.UserCacheDir()
	r.must(err)

	image := filepath.Join(cache, "muster-selinux", fmt.Sprintf("%08x", crc32.ChecksumIEEE(script)))
	if _, err := os.Stat(image); err == nil {
		return image
	}

	r.must(os.RemoveAll(filepath.Dir(image)))
	r.must(os.MkdirAll(image+".new", 0o755))
	if out, err := exec.Command("unshare", "--mount", "sh", selinuxImageScript, image+".new").CombinedOutput(); err != nil {
		r.t.Fatalf("%s: %v\n%s", selinuxImageScript, err, out)
	}

	r.must(os.Rename(image+".new", image))
	return image
}

func startSELinuxRig(t *testing.T) *selinuxRig {
	r := &selinuxRig{rig: startNode(t)}
	r.image = r.selinuxImage()
	r.limit = 10 * time.Minute

	// The guest's user network reaches the node, and forwards two ports to the guest.
	console := filepath.Join(r.dir, "console")
	qemu := site.NewProcess("qemu", console, "ip", "netns", "exec", r.net.Name,
		"qemu-system-x86_64", "-accel", "tcg", "-M", "q35", "-m", "1024", "-nodefaults", "-display", "none",
		"-serial", "stdio", "-snapshot", "-drive", "id=disk,if=none,format=raw,file="+r.image+"/disk",
		"-device", "nvme,drive=disk,serial=1", "-device", "virtio-net-pci,netdev=net,romfile=",
		"-netdev", "user,id=net,hostfwd=tcp::22-:22,hostfwd=tcp::2222-:2222", "-kernel", r.image+"/kernel",
		"-append", "root=/dev/nvme0n1 rw rootwait security=selinux console=ttyS0 quiet mitigations=off cryptomgr.notests")
	r.must(qemu.Start())
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := r.try("journalctl -o cat -n 40 -u muster-agent; journalctl -o cat -n 30 -g 'avc: +denied'")
			t.Logf("== console\n%s\n== journal\n%s", qemu.Tail(), out)
		}

		qemu.Kill()
	})

	r.wait("sshd", func() error {
		_, err := r.try("true")
		return err
	})
	r.expect("getenforce", "Enforcing")
	r.enroll()
	return r
}

// enroll installs the agent with the unit that its package has, and waits until it is connected.
func (r *selinuxRig) enroll() {
	// Without the encryption of SSH, the transfer is several times faster under emulation.
	listener, err := r.net.Listen(8000)
	r.must(err)
	server := &http.Server{Handler: http.FileServer(http.Dir(r.bin)), ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }()
	defer server.Close()

	unit, err := os.ReadFile("../../deploy/systemd/muster-agent.service")
	r.must(err)
	r.sh(fmt.Sprintf(`curl -fsS -o /usr/bin/muster-agent http://%s:8000/muster-agent; chmod 755 /usr/bin/muster-agent
mkdir /etc/muster-agent; echo 'bus: %s' >/etc/muster-agent/agent.yaml; echo '%s' >%s
cat >/etc/systemd/system/muster-agent.service <<'END'
%s
END
restorecon -R /usr/bin/muster-agent /etc; systemctl start muster-agent`,
		r.net.Address, r.site.Nodes[0].BusURL(), strings.TrimSpace(r.manyUseToken()), agentToken, unit))
	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY")
	r.waitMuster([]string{"host", "facts", host}, "enforcing")
}

// in returns the rig for a subtest.
func (r *selinuxRig) in(t *testing.T) *selinuxRig {
	sub := *r.rig
	sub.t = t
	return &selinuxRig{&sub, r.image}
}

// ssh runs the OpenSSH client with root's key.
func (r *selinuxRig) ssh(args ...string) (string, error) {
	out, err := r.asAdministrator(append([]string{
		"ssh", "-F", "none", "-i", r.image + "/key", "-o", "BatchMode=yes", "-o", "ConnectTimeout=30", "-o", "LogLevel=ERROR",
		"-o", "StrictHostKeyChecking=no", "-o", "UserKnownHostsFile=/dev/null", "-o", "KexAlgorithms=curve25519-sha256",
	}, args...)...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("ssh %s: %w\n%s", strings.Join(args, " "), err, out)
	}

	return strings.TrimSpace(string(out)), err
}

// try runs a script as root. The calls share one connection, which ends with the machine.
func (r *selinuxRig) try(script string) (string, error) {
	return r.ssh("-o", "ControlMaster=auto", "-o", "ControlPersist=yes", "-S", r.dir+"/ssh", "root@127.0.0.1",
		"set -e; "+script)
}

// sh is like try for a script that must succeed.
func (r *selinuxRig) sh(script string) string {
	r.t.Helper()
	out, err := r.try(script)
	r.must(err)
	return out
}

// expect checks the output of a script.
func (r *selinuxRig) expect(script, want string) {
	r.t.Helper()
	if got := r.sh(script); got != want {
		r.t.Errorf("%s printed %q, want %q", script, got, want)
	}
}
