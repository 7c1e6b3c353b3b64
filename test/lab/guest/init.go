package guest

import (
	"syscall"
)

// Init is the service manager of a guest, by the name of its Debian package.
type Init string

// The service managers. Guests with OpenRC or System V also have BusyBox, and the programs of cron and systemd, which
// do not run.
const (
	Systemd Init = ""
	OpenRC  Init = "openrc"
	SysV    Init = "sysv-rc"
)

// bootedFile exists in a guest without systemd when its runlevel is reached.
const bootedFile = "/run/booted"

// replaceInit replaces systemd by sysvinit and the package $1. A container needs no consoles, and no scripts for
// hardware and disks.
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

// layers returns the lower directories of a guest's overlay. The layer of a service manager is built once for each base
// root.
func (i Init) layers(base string) (string, error) {
	if i == Systemd {
		return base, nil
	}

	return withLayer(base, string(i), replaceInit)
}

// shutDown asks the guest to power off.
func (g *Guest) shutDown() error {
	if g.init == Systemd {
		return syscall.Kill(g.pid, powerOff)
	}

	_, _ = g.Run("telinit", "-t", "0", "0") // the guest may end before the command does
	return nil
}
