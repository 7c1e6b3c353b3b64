// Package hypervisor runs a private libvirtd for tests and demonstrations, with the test, LXC and QEMU drivers. The
// daemon has its own namespaces, so it does not affect an installed libvirt, and its machines stop when it does. It has
// a storage pool and a network, both called "default". The network has no route to the outside.
package hypervisor

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/test/lab/guest"
)

const (
	// Address is where machines reach programs that run with Prefix, and listeners of Listen.
	Address = "192.168.122.1"
	// PoolPath is the directory of the pool as libvirt sees it.
	PoolPath = "/var/lib/libvirt/images"
	// Packages are the Debian packages that this package needs.
	Packages = "libvirt-daemon-system libvirt-clients libvirt-daemon-driver-qemu libvirt-daemon-driver-lxc dnsmasq-base " +
		"iptables iproute2 qemu-system-x86 qemu-utils syslinux syslinux-common mtools e2fsprogs busybox-static mmdebstrap " +
		"systemd-container"
)

//go:embed libvirtd.sh
var daemonScript string

// Hypervisor is a running libvirtd.
type Hypervisor struct {
	// Socket is the path of the daemon's socket.
	Socket string
	// Pool is the directory of the pool as this process sees it.
	Pool string

	dir    string
	config []string
	groups []string // directories of the daemon's control group
	cmd    *exec.Cmd
	exited chan struct{}
}

// New starts a hypervisor that ends with the test. It skips the test where that is impossible.
func New(t testing.TB, config ...string) *Hypervisor {
	t.Helper()
	guest.Require(t)
	for _, tool := range []string{"libvirtd", "virsh", "dnsmasq", "qemu-system-x86_64", "syslinux"} {
		if _, err := exec.LookPath(tool); err != nil {
			guest.Skip(t, tool+" is not installed: run scripts/setup-lab")
		}
	}

	h, err := Start(t.Context(), config...)
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(h.Close)
	return h
}

// Start starts a hypervisor, which needs root. config are further lines of libvirtd.conf.
func Start(ctx context.Context, config ...string) (*Hypervisor, error) {
	dir, err := os.MkdirTemp("", "libvirt")
	if err != nil {
		return nil, err
	}

	h := &Hypervisor{dir: dir, config: config, Socket: dir + "/run/libvirt/libvirt-sock", Pool: dir + PoolPath}
	if err := h.boot(ctx); err != nil {
		h.Close()
		return nil, err
	}

	return h, nil
}

// Reboot kills the daemon with its machines, and starts it with the files that a reboot keeps. It gets a new network
// namespace.
func (h *Hypervisor) Reboot(ctx context.Context) error {
	h.kill()
	if err := os.RemoveAll(h.dir + "/run"); err != nil {
		return err
	}

	return h.boot(ctx)
}

func (h *Hypervisor) boot(ctx context.Context) (err error) {
	defer func() {
		if err != nil {
			log, _ := os.ReadFile(h.dir + "/log")
			err = fmt.Errorf("start libvirtd: %w\n%s", err, log)
		}
	}()

	if err := h.launch(); err != nil {
		return err
	}

	return h.waitUntilReady(ctx)
}

// launch starts libvirtd through libvirtd.sh, in new mount, network, process and control group namespaces. It does not
// wait until the daemon is ready. h.exited is closed when the daemon exits, and the daemon is killed if this process
// dies.
func (h *Hypervisor) launch() error {
	h.exited = make(chan struct{})
	cache, err := cacheDir()
	if err != nil {
		return err
	}

	if err := writeFile(h.dir+"/etc/libvirt/libvirtd.conf", strings.Join(h.config, "\n")+"\n"); err != nil {
		return err
	}

	if err := h.createGroups(); err != nil {
		return err
	}

	log, err := os.Create(h.dir + "/log")
	if err != nil {
		return err
	}
	defer log.Close()

	enter := "mount --make-rprivate /; mount -t proc none /proc; "
	for _, group := range h.groups {
		enter += "echo 0 >'" + group + "/cgroup.procs'; "
	}

	h.cmd = exec.Command("sh", "-ec", enter+`exec unshare --cgroup sh -c "$@"`, "sh", daemonScript, "sh", h.dir, cache)
	h.cmd.Stdout = log
	h.cmd.Stderr = log
	h.cmd.SysProcAttr = &syscall.SysProcAttr{
		Setsid:     true,
		Pdeathsig:  syscall.SIGKILL,
		Cloneflags: syscall.CLONE_NEWNS | syscall.CLONE_NEWNET | syscall.CLONE_NEWPID,
	}

	started := make(chan error)
	go func() {
		runtime.LockOSThread() // Pdeathsig is sent when the thread that started the process ends
		defer close(h.exited)
		started <- h.cmd.Start()
		_ = h.cmd.Wait() // it ends by being killed
	}()

	return <-started
}

// createGroups creates a control group for the daemon in each hierarchy, and records the directories in h.groups.
// Without them, the containers of two hypervisors would share groups. With cgroups v1, the groups are children of this
// process's groups. With only v2, there is one group below the root.
func (h *Hypervisor) createGroups() error {
	const root = "/sys/fs/cgroup"
	own, err := os.ReadFile("/proc/self/cgroup")
	if err != nil {
		return err
	}

	for line := range strings.Lines(string(own)) {
		if fields := strings.SplitN(strings.TrimSpace(line), ":", 3); fields[1] != "" {
			h.groups = append(h.groups,
				filepath.Join(root, strings.TrimPrefix(fields[1], "name="), fields[2], filepath.Base(h.dir)))
		} else if _, err := os.Stat(root + "/unified"); err == nil { // version 2 beside version 1
			h.groups = append(h.groups, filepath.Join(root, "unified", fields[2], filepath.Base(h.dir)))
		}
	}

	if len(h.groups) == 0 {
		h.groups = []string{filepath.Join(root, filepath.Base(h.dir))}
	}

	for _, group := range h.groups {
		if err := os.Mkdir(group, 0o755); err != nil {
			return err
		}

		for _, name := range []string{"cpuset.cpus", "cpuset.mems"} { // a new group has none
			if value, err := os.ReadFile(filepath.Join(group, "..", name)); err == nil {
				_ = os.WriteFile(filepath.Join(group, name), value, 0o644) // entering the group reports a failure
			}
		}
	}

	return nil
}

func (h *Hypervisor) waitUntilReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	for tick := time.Tick(50 * time.Millisecond); ; {
		select {
		case <-h.exited:
			return errors.New("it ended")
		case <-ctx.Done():
			return ctx.Err()
		case <-tick:
		}

		if conn, err := net.Dial("unix", h.Socket); err == nil {
			conn.Close()
			out, err := h.Virsh(ctx, "lxc", "net-list", "--name") // is answered when the daemon has started
			if err == nil && out != "default" {
				return errors.New("its network did not start")
			}

			return err
		}
	}
}

// URL returns the address of the driver "test", "lxc" or "qemu", for any process on this machine.
func (h *Hypervisor) URL(driver string) string {
	if driver == "test" {
		return "test+unix:///default?socket=" + h.Socket
	}

	return driver + "+unix:///system?socket=" + h.Socket
}

// Virsh runs virsh with one of the drivers and returns its output without surrounding space.
func (h *Hypervisor) Virsh(ctx context.Context, driver string, args ...string) (string, error) {
	return run(ctx, append([]string{"virsh", "-q", "-c", h.URL(driver)}, args...)...)
}

func (h *Hypervisor) network() string { return fmt.Sprintf("/proc/%d/ns/net", h.cmd.Process.Pid) }

// Prefix returns the start of a command line that runs a program as if on the hypervisor: in its network, and with
// its socket at the usual path, so that qemu:///system works.
func (h *Hypervisor) Prefix() []string {
	const script = `mkdir -p /run/libvirt; mount --bind "$0" /run/libvirt; exec "$@"`
	return []string{"nsenter", "--net=" + h.network(), "unshare", "-m", "sh", "-ec", script, filepath.Dir(h.Socket)}
}

// Command returns a command that runs with Prefix.
func (h *Hypervisor) Command(ctx context.Context, argv ...string) *exec.Cmd {
	argv = append(h.Prefix(), argv...)
	return exec.CommandContext(ctx, argv[0], argv[1:]...)
}

// Dial connects from the hypervisor's network. The address must not contain a host name.
func (h *Hypervisor) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	return guest.InNamespace(h.network(), func() (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, address)
	})
}

// Listen listens on a free TCP port of Address.
func (h *Hypervisor) Listen() (net.Listener, error) {
	return guest.InNamespace(h.network(), func() (net.Listener, error) { return net.Listen("tcp4", Address+":0") })
}

// RunInContainer runs a shell script in a running LXC domain and returns its output without surrounding space.
func (h *Hypervisor) RunInContainer(ctx context.Context, domain, script string) (string, error) {
	controller, err := h.Virsh(ctx, "lxc", "domid", domain)
	if err != nil {
		return "", err
	}

	const enter = `exec nsenter -t $(cat /proc/$0/task/$0/children) -m -p -n -u -i sh -ec "$1"`
	return h.Run(ctx, enter, controller, script)
}

// Run runs a shell script with the daemon's mounts and processes. args begin with $0.
func (h *Hypervisor) Run(ctx context.Context, script string, args ...string) (string, error) {
	return run(ctx,
		append([]string{"nsenter", "-t", fmt.Sprint(h.cmd.Process.Pid), "-m", "-p", "sh", "-ec", script}, args...)...)
}

// Close kills the daemon with its machines and deletes its files.
func (h *Hypervisor) Close() {
	h.kill()
	_ = os.RemoveAll(h.dir)
}

func (h *Hypervisor) kill() {
	if h.cmd != nil && h.cmd.Process != nil {
		_ = h.cmd.Process.Kill()
		h.walkGroups(func(dir string) { // a paused container cannot be killed
			_ = os.WriteFile(dir+"/freezer.state", []byte("THAWED"), 0o644)
		})
		<-h.exited
	}

	h.walkGroups(func(dir string) { _ = os.Remove(dir) })
	h.cmd = nil
	h.groups = nil
}

// walkGroups visits the daemon's control groups, children first.
func (h *Hypervisor) walkGroups(visit func(dir string)) {
	var dirs []string
	for _, group := range h.groups {
		_ = filepath.WalkDir(group, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.IsDir() {
				dirs = append(dirs, path)
			}

			return nil
		})
	}

	for _, dir := range slices.Backward(dirs) {
		visit(dir)
	}
}

func run(ctx context.Context, argv ...string) (string, error) {
	out, err := exec.CommandContext(ctx, argv[0], argv[1:]...).CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", argv[0], err, out)
	}

	return strings.TrimSpace(string(out)), err
}
