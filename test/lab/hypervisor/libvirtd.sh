# shellcheck shell=sh
# Runs libvirtd with all its state below the directory $1. It is process 1 of new namespaces.
set -eu
dir=$1 cache=$2

hierarchies=$(awk '$3 == "cgroup" { print $2 }' /proc/mounts)
umount -l /sys
mount -t sysfs none /sys
if [ -n "$hierarchies" ]; then # LXC fails if it sees both versions of control groups
	mount -t tmpfs -o mode=755 none /sys/fs/cgroup
	for path in $hierarchies; do
		options=${path##*/}
		[ "$options" != systemd ] || options=none,name=systemd
		mkdir "$path"
		mount -t cgroup -o "$options" none "$path"
	done
else
	mount -t cgroup2 none /sys/fs/cgroup
	mkdir /sys/fs/cgroup/daemon # only a group without processes can hand controllers down
	echo 0 >/sys/fs/cgroup/daemon/cgroup.procs
fi

mount -t tmpfs -o mode=755 none /run
mkdir /run/lock
for path in run etc var/lib var/log var/cache; do
	mkdir -p "$dir/$path/libvirt" "/$path/libvirt"
	mount --bind "$dir/$path/libvirt" "/$path/libvirt"
done
mkdir -p "$cache/capabilities" /var/cache/libvirt/qemu/capabilities /var/lib/libvirt/images /var/log/libvirt/qemu
mount --bind "$cache/capabilities" /var/cache/libvirt/qemu/capabilities # probing QEMU takes seconds
# libvirt probes QEMU again for every request if it finds KVM that QEMU's user may not open. Guests here use none.
[ ! -e /dev/kvm ] || { touch /run/kvm && chmod 0 /run/kvm && mount --bind /run/kvm /dev/kvm; }
ip link set lo up

cd /etc/libvirt
cat >>libvirtd.conf <<END
auth_unix_ro = "none"
auth_unix_rw = "none"
unix_sock_rw_perms = "0700"
END
# As on an ordinary hypervisor, QEMU runs as a user of its own.
cat >qemu.conf <<END
security_driver = "none"
cgroup_controllers = [ ]
namespaces = [ ]
END
echo 'security_driver = "none"' >lxc.conf
mkdir -p qemu/networks/autostart storage/autostart
cat >qemu/networks/default.xml <<END
<network>
  <name>default</name>
  <forward mode='open'/>
  <bridge name='virbr0' stp='off' delay='0'/>
  <ip address='192.168.122.1' prefix='24'><dhcp><range start='192.168.122.2' end='192.168.122.254'/></dhcp></ip>
  <d:options xmlns:d='http://libvirt.org/schemas/network/dnsmasq/1.0'><d:option value='no-ping'/></d:options>
</network>
END
echo "<pool type='dir'><name>default</name><target><path>/var/lib/libvirt/images</path></target></pool>" >storage/default.xml
if [ ! -e booted ]; then
	ln -s ../default.xml qemu/networks/autostart
	ln -s ../default.xml storage/autostart
	touch booted
fi

listen=
if grep -q '^listen_tls = 1' libvirtd.conf; then listen=--listen; fi
virtlogd &
libvirtd $listen &
wait $! # also collects the processes of machines that have ended
