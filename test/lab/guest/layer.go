package guest

import (
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"
)

// withLayer returns the lower directories for an overlay: lower, which ends with a base root, and on top the changes
// that a script makes. The script receives name as $1. It runs once for each lower, while other processes wait.
func withLayer(lower, name, script string) (string, error) {
	base := lower[strings.LastIndex(lower, ":")+1:]
	between := strings.TrimSuffix(lower, base)
	layer, err := buildOnce(base, name, between+script, func(layer string) error {
		return createLayer(layer, lower, name, script)
	})

	return layer + ":" + lower, err
}

// buildOnce returns a directory beside the base root, which build creates once for each name and input. Other processes
// wait for it.
func buildOnce(base, name, input string, build func(target string) error) (string, error) {
	dir := fmt.Sprintf("%s-%s-%08x", base, name, crc32.ChecksumIEEE([]byte(input)))
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return "", err
	}

	lock, err := os.Open(dir)
	if err != nil {
		return "", err
	}

	defer lock.Close()

	if err := syscall.Flock(int(lock.Fd()), syscall.LOCK_EX); err != nil {
		return "", fmt.Errorf("lock: %w", err)
	}

	layer := filepath.Join(dir, "layer")
	if _, err = os.Stat(layer); err != nil {
		err = build(layer)
	}

	return layer, err
}

func createLayer(layer, lower, name, script string) error {
	dir, err := os.MkdirTemp(filepath.Dir(layer), "new")
	if err != nil {
		return err
	}

	defer os.RemoveAll(dir)

	upper, err := runOnOverlay(dir, lower, script, name)
	if err != nil {
		return fmt.Errorf("build the layer %s: %w", name, err)
	}

	// The host's proxy cannot be reached from a guest.
	return errors.Join(os.RemoveAll(upper+"/etc/apt"), os.Rename(upper, layer))
}

// runOnOverlay runs a shell script in a chroot on an overlay of lower, with the host's network and apt proxy. It
// returns the directory below dir that holds the script's changes.
func runOnOverlay(dir, lower, script string, args ...string) (upper string, err error) {
	root := dir + "/root"
	upper = dir + "/upper"
	work := dir + "/work"
	if err := errors.Join(os.Mkdir(root, 0o755), os.Mkdir(upper, 0o755), os.Mkdir(work, 0o755)); err != nil {
		return "", err
	}

	if err := unix.Mount("overlay", root, "overlay", 0,
		"lowerdir="+lower+",upperdir="+upper+",workdir="+work); err != nil {
		return "", fmt.Errorf("mount the overlay: %w", err)
	}

	defer func() { err = errors.Join(err, unix.Unmount(root, unix.MNT_DETACH)) }()

	if err := copyFile("/etc/resolv.conf", root+"/etc/resolv.conf", 0o644); err != nil {
		return "", err
	}

	copyProxySettings(root)

	// Packages send signals to process 1, which must not be the host's.
	cmd := exec.Command("unshare",
		append([]string{"--pid", "--fork", "--mount", "--uts", "chroot", root, "sh", "-ec", script, "sh"}, args...)...)
	cmd.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive")
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", fmt.Errorf("%w\n%s", err, out[max(0, len(out)-2048):])
	}

	return upper, nil
}

// copyProxySettings copies the host's settings of apt that may name a proxy.
func copyProxySettings(root string) {
	for _, pattern := range []string{"/etc/apt/apt.conf.d/*", "/etc/apt/apt.conf"} {
		files, _ := filepath.Glob(pattern)
		for _, f := range files {
			text, err := os.ReadFile(f)
			if err == nil && strings.Contains(strings.ToLower(string(text)), "acquire::http") {
				_ = copyFile(f, filepath.Join(root, f), 0o644)
			}
		}
	}
}

// layers returns the lower directories of a guest's overlay.
func (o Options) layers() (string, error) {
	lower, err := o.System.layers()
	if err != nil {
		return "", err
	}

	lower, err = o.Init.layers(lower)
	if err == nil && len(o.Packages) > 0 {
		lower, err = withLayer(lower, "packages", installScript(o.Packages...))
	}

	if err != nil || len(o.Downloads) == 0 {
		return lower, err
	}

	return withLayer(lower, "downloads", listPackages+"; apt-get -qy -d install "+strings.Join(o.Downloads, " "))
}

// installScript returns a script for withLayer that installs packages without starting their services.
func installScript(packages ...string) string {
	return `printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d; chmod +x /usr/sbin/policy-rc.d; apt-get -q update
apt-get -qy --no-install-recommends -o Dpkg::Options::=--force-unsafe-io install ` + strings.Join(packages, " ") + `
apt-get clean; rm -rf /usr/sbin/policy-rc.d /var/lib/apt/lists/*`
}
