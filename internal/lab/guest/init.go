package guest

import (
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"syscall"

	"golang.org/x/sys/unix"
)

// Init is the service manager of a guest, by the name of its Debian package.
type Init string

// The service managers. Guests with OpenRC or System V also have BusyBox, and the programs of cron and systemd, which do not run.
const (
	Systemd Init = ""
	OpenRC  Init = "openrc"
	SysV    Init = "sysv-rc"
)

// bootedFile exists in a guest without systemd when its runlevel is reached.
const bootedFile = "/run/booted"

// replaceInit replaces systemd by sysvinit and the package $1. A container needs no consoles, and no scripts for hardware and disks.
const replaceInit = `
printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
apt-get -q update
apt-get -qy --no-install-recommends -o Dpkg::Options::=--force-unsafe-io install sysvinit-core "$1" busybox cron
apt-get clean
rm -rf /usr/sbin/policy-rc.d /var/lib/apt/lists/* /etc/rc[S06].d/[SK]* /etc/runlevels/*/*
for script in /etc/init.d/*; do
	case ${script##*/} in rc | rcS) ;; *) rm -f "$script" /etc/rc?.d/[SK]??"${script##*/}" ;; esac
done
rm -f /etc/init.d/.depend.*
[ "$1" = openrc ] || insserv
sed -i '/getty/d' /etc/inittab
echo 'up:2:once:/bin/touch ` + bootedFile + `' >>/etc/inittab
echo 'off:0:wait:/sbin/halt -fdn' >>/etc/inittab
`

// layers returns the lower directories of a guest's overlay. The layer of a service manager is built once for each base root.
func (i Init) layers(base string) (string, error) {
	if i == Systemd {
		return base, nil
	}
	dir := fmt.Sprintf("%s-%s-%08x", base, i, crc32.ChecksumIEEE([]byte(replaceInit)))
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
		err = i.createLayer(base, layer)
	}
	return layer + ":" + base, err
}

func (i Init) createLayer(base, layer string) error {
	dir, err := os.MkdirTemp(filepath.Dir(layer), "new")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	root, upper, work := dir+"/root", dir+"/upper", dir+"/work"
	if err := errors.Join(os.Mkdir(root, 0o755), os.Mkdir(upper, 0o755), os.Mkdir(work, 0o755)); err != nil {
		return err
	}
	if err := unix.Mount("overlay", root, "overlay", 0, "lowerdir="+base+",upperdir="+upper+",workdir="+work); err != nil {
		return fmt.Errorf("mount the overlay: %w", err)
	}
	if err := errors.Join(i.install(root), unix.Unmount(root, unix.MNT_DETACH)); err != nil {
		return err
	}
	// The host's proxy cannot be reached from a guest.
	return errors.Join(os.RemoveAll(upper+"/etc/apt"), os.Rename(upper, layer))
}

func (i Init) install(root string) error {
	if err := copyFile("/etc/resolv.conf", root+"/etc/resolv.conf", 0o644); err != nil {
		return err
	}
	new(Repo).hostSettings(root)
	// The packages send signals to process 1, which must not be the host's.
	cmd := exec.Command("unshare", "--pid", "--fork", "--mount", "--uts", "chroot", root, "sh", "-ec", replaceInit, "sh", string(i))
	cmd.Env = append(os.Environ(), "DEBIAN_FRONTEND=noninteractive")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("install %s: %w\n%s", i, err, out[max(0, len(out)-2048):])
	}
	return nil
}

// shutDown asks the guest to power off.
func (g *Guest) shutDown() error {
	if g.init == Systemd {
		return syscall.Kill(g.pid, powerOff)
	}
	_, _ = g.Run("telinit", "-t", "0", "0") // the guest may end before the command does
	return nil
}
