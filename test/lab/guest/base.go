package guest

import (
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/muster-hq/muster/internal/osrelease"
)

// Tools returns the programs that Boot and Network need, with the Debian packages that contain them.
func Tools() map[string]string {
	return map[string]string{
		"mmdebstrap":     "mmdebstrap",
		"systemd-nspawn": "systemd-container",
		"ip":             "iproute2",
		"nsenter":        "util-linux",
	}
}

// Require skips the test, with the reason, unless guests can be booted here. With CI=true it fails the test
// instead.
func Require(t testing.TB) {
	t.Helper()
	if reason := unavailableReason(); reason != "" {
		Skip(t, "no guest can be booted: "+reason)
	}
}

// Skip skips the test. With CI=true it fails the test instead, because a skip would hide a missing installation step.
func Skip(t testing.TB, reason string) {
	t.Helper()
	if os.Getenv("CI") == "true" {
		t.Fatalf("this test must not be skipped in CI: %s", reason)
	}

	t.Skip(reason)
}

// unavailableReason returns why guests cannot be booted on this machine, or "" if they can. It actually tries
// namespaces and an overlay mount, because root in a container often may use neither.
func unavailableReason() string {
	if os.Geteuid() != 0 {
		return "it needs root"
	}

	for tool, pkg := range Tools() {
		if _, err := exec.LookPath(tool); err != nil {
			return fmt.Sprintf("%s is not installed (package %s)", tool, pkg)
		}
	}

	if id := osrelease.Read("")["ID"]; id != "debian" {
		return fmt.Sprintf("the host is %q, not debian", id)
	}

	if out, err := exec.Command("unshare", "-m", "-n", "true").CombinedOutput(); err != nil {
		return fmt.Sprintf("unshare does not work: %s", strings.TrimSpace(string(out)))
	}

	dir, err := os.MkdirTemp("", "overlay")
	if err != nil {
		return err.Error()
	}

	defer os.RemoveAll(dir)

	for _, d := range []string{"l", "u", "w", "m"} {
		if err := os.Mkdir(filepath.Join(dir, d), 0o755); err != nil {
			return err.Error()
		}
	}

	target := filepath.Join(dir, "m")
	err = unix.Mount("overlay", target, "overlay", 0,
		fmt.Sprintf("lowerdir=%[1]s/l,upperdir=%[1]s/u,workdir=%[1]s/w", dir))
	if err != nil {
		return fmt.Sprintf("overlay mounts do not work in %s: %v", os.TempDir(), err)
	}

	_ = unix.Unmount(target, unix.MNT_DETACH)
	return ""
}

// basePackages are installed in addition to the essential ones.
const basePackages = "systemd,systemd-sysv,dbus,iproute2,udev,procps,passwd,login,netbase,ca-certificates," +
	"nftables,strace,sudo,tzdata"

// BaseRoot returns the root directory of the host's Debian release, which is the lowest layer of a guest by default.
func BaseRoot() (string, error) { return rootOf(hostSuite()) }

// rootOf returns the root directory of a Debian release. It is cached, and rebuilt once a day or when basePackages
// changes. One process builds it while the others wait.
func rootOf(suite string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		cache = os.TempDir()
	}

	dir := filepath.Join(cache, "muster-guest")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}

	lock, err := os.OpenFile(filepath.Join(dir, suite+".lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return "", err
	}

	defer lock.Close()

	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("lock: %w", err)
	}

	target := filepath.Join(dir,
		fmt.Sprintf("%s-%s-%08x", suite, time.Now().UTC().Format("20060102"), crc32.ChecksumIEEE([]byte(basePackages))))
	if _, err := os.Stat(target); err == nil {
		return target, nil
	}

	return target, createBaseRoot(dir, suite, target)
}

// createBaseRoot installs the Debian release suite into target, after removing leftovers and outdated roots from the
// cache directory dir. It builds under a temporary name, so target exists only when it is complete.
func createBaseRoot(dir, suite, target string) error {
	if old, err := filepath.Glob(filepath.Join(dir, suite+"-*.new")); err == nil {
		for _, o := range old { // left by an interrupted build
			_ = os.RemoveAll(o)
		}
	}

	if old, err := filepath.Glob(filepath.Join(dir, suite+"-*")); err == nil {
		for _, o := range old { // a test that began before midnight may still use yesterday's
			if info, err := os.Stat(o); err == nil && time.Since(info.ModTime()) > 48*time.Hour {
				_ = os.RemoveAll(o)
			}
		}
	}

	fresh := target + ".new"
	argv := []string{"--variant=minbase", "--include=" + basePackages, `--aptopt=Acquire::Languages "none"`,
		"--dpkgopt=path-exclude=/usr/share/doc/*", "--dpkgopt=path-exclude=/usr/share/man/*",
		"--dpkgopt=path-exclude=/usr/share/locale/*", suite, fresh}

	cmd := exec.Command("mmdebstrap", argv...)

	// The host's package sources are known to work here.
	for _, file := range []string{"/etc/apt/sources.list.d/debian.sources", "/etc/apt/sources.list"} {
		if sources, _ := os.ReadFile(file); len(sources) > 0 {
			cmd.Args = append(cmd.Args, "-")
			cmd.Stdin = strings.NewReader(strings.ReplaceAll(string(sources), hostSuite(), suite))
			break
		}
	}

	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("mmdebstrap: %w\n%s", err, out[max(0, len(out)-2048):])
	}

	now := time.Now() // mmdebstrap sets the time of the release
	if err := os.Chtimes(fresh, now, now); err != nil {
		return err
	}

	return os.Rename(fresh, target)
}
