// Package guest boots Debian machines for tests. A guest is a systemd-nspawn container on an overlay of a shared root
// directory, which is built once a day for the tests of all packages.
package guest

import (
	"bytes"
	"crypto/rand"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Options configures Boot. The zero value is a machine without a network beyond its loopback.
type Options struct {
	// Hostname of the guest; "" is the name of the container.
	Hostname string
	// Network attaches the guest to a bridge as its eth0.
	Network *Network
	// OutboundOnly drops connections that others open to the guest over eth0.
	OutboundOnly bool
	// System is the operating system.
	System System
	// Init is the service manager.
	Init Init
	// Packages of Debian are installed in a layer that is built once, and that guests share.
	Packages []string
	// Downloads are packages that the guest can install without a network. It gets Debian's full package index, and has
	// them in apt's cache with all that they need or recommend.
	Downloads []string
	// Containers configures the guest so that Podman works once it is installed. It requires a Network and Debian13.
	Containers bool
	// DiskMiB limits how much the guest can write, so that a test can fill its disk. The files are then kept in memory.
	// With 0, the guest shares the host's disk.
	DiskMiB int
}

// Guest is a running machine. Its methods may be called concurrently.
type Guest struct {
	// Name is unique on this host.
	Name string
	// Root is the guest's file system as a path on the host.
	Root string
	// Address is the guest's IPv4 address on the network, without a prefix length; "" without a network.
	Address string
	// MayBeDegraded lets Start and Reboot succeed although units fail.
	MayBeDegraded bool
	// System is the guest's operating system.
	System System

	init     Init
	argv     []string // of systemd-nspawn
	nspawn   *exec.Cmd
	exited   chan struct{}
	pid      int // of the guest's init, on the host
	log      *os.File
	cleanups []func()
}

const bootLimit = 60 * time.Second

// Boot starts a guest and waits until it has started everything. Where guests cannot be booted it skips
// the test with the reason, or fails it if CI=true is set. The guest ends with the test or by Close.
func Boot(t testing.TB, o Options) *Guest {
	t.Helper()
	Require(t)
	base, err := o.layers()
	if err != nil {
		t.Fatalf("make the guests' root: %v", err)
	}

	g := &Guest{Name: uniqueName("g"), System: o.System, init: o.Init, exited: make(chan struct{})}
	dir := t.TempDir() // before Close is registered, so that the directory is removed after Close
	t.Cleanup(g.Close)
	if err := g.boot(dir, base, o); err != nil {
		t.Fatalf("boot a guest: %v\n%s", err, g.console())
	}

	return g
}

// ThisMachine returns the machine that runs the test as a Guest, for tests that may ruin it. Only the methods that run
// commands and copy files work.
func ThisMachine() *Guest { return &Guest{Root: "/", pid: 1} }

// uniqueName returns a name for a container, its control group and its network namespace that is unique on this
// host.
func uniqueName(prefix string) string {
	var b [4]byte
	_, _ = rand.Read(b[:]) // never fails
	return fmt.Sprintf("%s%d-%x", prefix, os.Getpid(), b)
}

// boot mounts the guest's root in dir as an overlay of the layers in base, connects its network, starts systemd-nspawn,
// and waits until the guest has booted. Each step registers its undo in g.cleanups.
func (g *Guest) boot(dir, base string, o Options) error {
	if o.DiskMiB > 0 {
		if err := unix.Mount("tmpfs", dir, "tmpfs", 0, fmt.Sprintf("size=%dm", o.DiskMiB)); err != nil {
			return fmt.Errorf("mount the disk: %w", err)
		}

		g.cleanups = append(g.cleanups, func() { _ = unix.Unmount(dir, unix.MNT_DETACH) })
	}

	g.Root = filepath.Join(dir, "root")
	upper := filepath.Join(dir, "upper")
	work := filepath.Join(dir, "work")
	for _, d := range []string{g.Root, upper, work} {
		if err := os.Mkdir(d, 0o755); err != nil {
			return err
		}
	}

	// No guest outlives the host's page cache, so none has to wait for the disk.
	options := "volatile,lowerdir=" + base + ",upperdir=" + upper + ",workdir=" + work
	if err := unix.Mount("overlay", g.Root, "overlay", 0, options); err != nil {
		return fmt.Errorf("mount the overlay: %w", err)
	}

	g.cleanups = append(g.cleanups, func() { _ = unix.Unmount(g.Root, unix.MNT_DETACH) })
	hostname := o.Hostname
	if hostname == "" {
		hostname = g.Name
	}

	if err := os.WriteFile(filepath.Join(g.Root, "etc/hostname"), []byte(hostname+"\n"), 0o644); err != nil {
		return err
	}

	argv := []string{"systemd-nspawn", "-D", g.Root, "--boot", "--register=no", "--keep-unit", "--console=pipe",
		"--machine=" + g.Name}
	if o.Init != Systemd { // --boot prefers systemd if it is installed
		argv = slices.DeleteFunc(argv, func(arg string) bool { return arg == "--boot" })
	}

	if o.Network == nil {
		argv = append(argv, "--private-network")
	} else {
		path, err := o.Network.attach(g, o.OutboundOnly)
		if err != nil {
			return err
		}

		argv = append(argv, "--network-namespace-path="+path, "--capability=CAP_NET_ADMIN")
	}

	if o.Init != Systemd {
		argv = append(argv, "--hostname="+hostname, "/sbin/init")
	}

	if o.Containers {
		if err := g.prepareForPodman(); err != nil {
			return err
		}

		argv = append([]string{"env", "SYSTEMD_NSPAWN_UNIFIED_HIERARCHY=1"}, argv...)
	}

	if err := g.start(dir, argv); err != nil {
		return err
	}

	return g.waitUntilBooted()
}

// start runs argv, a systemd-nspawn command line, in a new control group. Otherwise all guests would share one. The
// console output goes to a file in dir.
func (g *Guest) start(dir string, argv []string) error {
	script := ""
	for _, h := range []string{"/sys/fs/cgroup", "/sys/fs/cgroup/systemd", "/sys/fs/cgroup/unified"} {
		if _, err := os.Stat(filepath.Join(h, "cgroup.procs")); err != nil {
			continue
		}

		group := filepath.Join(h, g.Name)
		if err := os.Mkdir(group, 0o755); err != nil {
			return err
		}

		g.cleanups = append(g.cleanups, func() { removeGroups(group) })
		script += "echo $$ > " + group + "/cgroup.procs; "
	}

	var err error
	if g.log, err = os.Create(filepath.Join(dir, "console")); err != nil {
		return err
	}

	g.cleanups = append(g.cleanups, func() { g.log.Close() })
	g.argv = append([]string{"sh", "-c", script + `exec "$@"`, "sh"}, argv...)
	return g.launch()
}

// launch starts the command that start has prepared.
func (g *Guest) launch() error {
	g.nspawn = exec.Command(g.argv[0], g.argv[1:]...)

	// /proc/sys/net: each guest has its own network
	g.nspawn.Env = append(os.Environ(), "SYSTEMD_NSPAWN_API_VFS_WRITABLE=network")
	g.nspawn.Stdout = g.log
	g.nspawn.Stderr = g.log
	g.nspawn.SysProcAttr = &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	started := make(chan error)
	exited := g.exited
	go func() {
		runtime.LockOSThread() // Pdeathsig is sent when the thread that started the process ends
		defer runtime.UnlockOSThread()

		err := g.nspawn.Start()
		started <- err
		if err == nil {
			_ = g.nspawn.Wait() // the console output shows how it ended
		}

		close(exited)
	}()

	return <-started
}

func removeGroups(group string) {
	_ = filepath.WalkDir(group, func(path string, d os.DirEntry, err error) error {
		if err == nil && d.IsDir() && path != group {
			removeGroups(path)
			return filepath.SkipDir
		}

		return nil
	})

	_ = os.Remove(group)
}

// waitUntilBooted waits until the guest's service manager has started everything, and sets g.pid. A guest without
// systemd signals that by creating bootedFile. It is an error if the container exits, a unit fails, or bootLimit
// passes.
func (g *Guest) waitUntilBooted() error {
	deadline := time.NewTimer(bootLimit)
	defer deadline.Stop()

	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	last := "no process yet"
	for {
		select {
		case <-g.exited:
			return errors.New("the container exited")
		case <-deadline.C:
			return fmt.Errorf("not up after %v: %s", bootLimit, last)
		case <-tick.C:
		}

		g.pid = child(g.nspawn.Process.Pid)
		if g.pid == 0 {
			continue
		}

		if _, err := os.Stat(fmt.Sprintf("/proc/%d/root%s", g.pid, bootedFile)); err == nil {
			return nil
		}

		if _, err := os.Stat(fmt.Sprintf("/proc/%d/root/run/dbus/system_bus_socket", g.pid)); err != nil {
			continue
		}

		out, _ := g.Run("systemctl", "is-system-running")
		last = strings.TrimSpace(out)
		if last == "running" || (last == "degraded" && g.MayBeDegraded) {
			return nil
		}

		if last == "degraded" {
			failed, _ := g.Run("systemctl", "--failed", "--no-legend")
			return fmt.Errorf("units failed in the guest: %s", failed)
		}
	}
}

// child returns the only child of a process, or 0.
func child(pid int) int {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid))
	if err != nil {
		return 0
	}

	f := strings.Fields(string(text))
	if len(f) != 1 {
		return 0
	}

	n, _ := strconv.Atoi(f[0])
	return n
}

// Bus returns the D-Bus address of the guest's system bus, for a process on the host.
func (g *Guest) Bus() string {
	return fmt.Sprintf("unix:path=/proc/%d/root/run/dbus/system_bus_socket", g.pid)
}

// Command returns a command that runs inside the guest as root. Killing the returned process only kills
// nsenter: kill the program inside the guest instead.
func (g *Guest) Command(argv ...string) *exec.Cmd {
	cmd := exec.Command("nsenter", append([]string{"-t", strconv.Itoa(g.pid), "-a", "--"}, argv...)...)
	cmd.Dir = "/"
	cmd.Env = []string{
		"PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
		"HOME=/root",
		"LC_ALL=C.UTF-8",
		"TERM=dumb",
	}

	return cmd
}

// Run runs a program inside the guest and returns its standard output and standard error, which an error also
// contains.
func (g *Guest) Run(argv ...string) (string, error) {
	out, err := g.Command(argv...).CombinedOutput()
	if err != nil {
		return string(out), fmt.Errorf("%s in the guest: %w\n%s", argv[0], err, out)
	}

	return string(out), nil
}

// MustRun is like Run, and fails the test on an error.
func (g *Guest) MustRun(t testing.TB, argv ...string) string {
	t.Helper()
	out, err := g.Run(argv...)
	if err != nil {
		t.Fatal(err)
	}

	return out
}

// Put copies a file of the host into the guest.
func (g *Guest) Put(t testing.TB, host, name string, mode os.FileMode) {
	t.Helper()
	if err := copyFile(host, filepath.Join(g.Root, name), mode); err != nil {
		t.Fatalf("copy %s into the guest: %v", host, err)
	}
}

func copyFile(from, to string, mode os.FileMode) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}

	defer in.Close()

	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}

	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, mode)
	if err != nil {
		return err
	}

	if _, err := io.Copy(out, in); err != nil {
		return errors.Join(err, out.Close())
	}

	return out.Close()
}

// insideVariable is set in the environment of a test binary that runs inside a guest.
const insideVariable = "MUSTER_INSIDE_GUEST"

// Inside reports whether this process was started by RunInside.
func Inside() bool { return os.Getenv(insideVariable) == "1" }

// RunInside runs the calling test again, with the same test binary, inside the guest. The test calls Inside to
// find out where it runs.
func (g *Guest) RunInside(t *testing.T) {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	const name = "/usr/local/bin/inside.test"
	g.Put(t, self, name, 0o755)
	cmd := g.Command(name, "-test.v", "-test.run", "^"+t.Name()+"$", "-test.timeout",
		flag.Lookup("test.timeout").Value.String())
	cmd.Env = append(cmd.Env, insideVariable+"=1", "CI="+os.Getenv("CI"),
		"MUSTER_LONG="+os.Getenv("MUSTER_LONG"))
	var out bytes.Buffer
	cmd.Stdout = &out
	cmd.Stderr = &out
	err = cmd.Run()
	t.Logf("inside the guest:\n%s", out.String())
	if err != nil || !strings.Contains(out.String(), "--- PASS: "+t.Name()) {
		t.Fatalf("the test inside the guest failed: %v", err)
	}
}

func (g *Guest) console() string {
	if g.log == nil {
		return ""
	}

	text, _ := os.ReadFile(g.log.Name())
	return string(text[max(0, len(text)-4096):])
}

// powerOff is the signal SIGRTMIN+4 (glibc), with which systemd powers the machine off.
const powerOff = syscall.Signal(34 + 4)

// Reboot powers the guest off cleanly and boots it again. Its files, its network and its firewall rules are
// kept.
func (g *Guest) Reboot(t testing.TB) {
	t.Helper()
	if err := g.shutDown(); err != nil {
		t.Fatalf("power the guest off: %v", err)
	}

	select {
	case <-g.exited:
	case <-time.After(bootLimit):
		t.Fatalf("the guest did not power off within %v\n%s", bootLimit, g.console())
	}

	g.Start(t)
}

// Down reports whether the guest has ended. It also ends when a program inside reboots it.
func (g *Guest) Down() bool {
	select {
	case <-g.exited:
		return true
	default:
		return false
	}
}

// Start boots a guest again that is down. It gets another boot id.
func (g *Guest) Start(t testing.TB) {
	t.Helper()
	g.pid = 0
	g.exited = make(chan struct{})
	if err := errors.Join(g.launch(), g.waitUntilBooted()); err != nil {
		t.Fatalf("boot the guest again: %v\n%s", err, g.console())
	}
}

// Kill stops the guest immediately, like a power failure.
func (g *Guest) Kill() {
	if g.nspawn == nil || g.nspawn.Process == nil {
		return
	}

	if g.pid != 0 && child(g.nspawn.Process.Pid) == g.pid {
		_ = syscall.Kill(g.pid, syscall.SIGKILL)
	}

	_ = g.nspawn.Process.Kill()
	<-g.exited
}

// Close kills the guest and removes everything that it used. It may be called more than once.
func (g *Guest) Close() {
	if g.nspawn != nil && g.nspawn.Process != nil {
		if g.pid != 0 && child(g.nspawn.Process.Pid) == g.pid {
			_ = syscall.Kill(g.pid, syscall.SIGKILL) // systemd-nspawn then cleans up and exits
		}

		select {
		case <-g.exited:
		case <-time.After(10 * time.Second):
			g.Kill()
		}
	}

	for i := len(g.cleanups) - 1; i >= 0; i-- {
		g.cleanups[i]()
	}

	g.cleanups = nil
}
