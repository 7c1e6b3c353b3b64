# shellcheck shell=sh
# Turns the Debian root $1 into the image $2, with the packages that follow the working directory $3, which has the kernel's package.
# The image begins with an ext4 file system, which LXC mounts, and ends with a partition from which QEMU boots. Needs its own mount namespace.
set -eu
base=$1 image=$2
cd "$3"
shift 3

rm -f "$image.new"
truncate -s 768M "$image.new"
mke2fs -q -t ext4 -m 0 -L root -d "$base" "$image.new"
mkdir root
mount -o loop "$image.new" root

dpkg-deb -x linux-image-*.deb kernel
mkdir -p initrd/bin initrd/dev initrd/modules initrd/proc initrd/root
cp /bin/busybox initrd/bin
n=10
for module in virtio_ring virtio virtio_pci_modern_dev virtio_pci_legacy_dev virtio_pci failover net_failover \
	virtio_net virtio_blk qemu_fw_cfg button evdev cdrom isofs; do
	n=$((n + 1))
	find kernel -name "$module.ko*" -exec cp {} "initrd/modules/$n-$module" \;
done
cat >initrd/init <<'END'
#!/bin/busybox sh
/bin/busybox mount -t proc none /proc
mount -t devtmpfs none /dev
for module in /modules/*; do insmod $module; done
if [ -n "$installer" ]; then
	ip link set eth0 up
	udhcpc -q -s /bin/lease
	wget -O /installer "$installer" && sh /installer
	reboot -f
fi
mount -t ext4 /dev/vda /root
exec switch_root /root /sbin/init
END
cat >initrd/bin/lease <<'END'
#!/bin/busybox sh
[ "$1" != bound ] || ip address add "$ip/$mask" dev "$interface"
END
chmod +x initrd/init initrd/bin/lease
(cd initrd && find . | busybox cpio -o -H newc) >"$image.initrd"
cp kernel/boot/vmlinuz-* "$image.kernel"
cat >syslinux.cfg <<END
default vmlinuz initrd=initrd console=ttyS0 quiet systemd.show_status=1 net.ifnames=0 mitigations=off cryptomgr.notests no_timer_check
END
mformat -i boot -C -t 32 -h 64 -s 32 -H $((768 * 2048))
mcopy -i boot "$image.kernel" ::vmlinuz
mcopy -i boot "$image.initrd" ::initrd
mcopy -i boot syslinux.cfg ::
syslinux --install boot

if [ $# -gt 0 ]; then
	apt-config dump | grep -i '^Acquire::http' >root/etc/apt/apt.conf.d/proxy || :
	chroot root apt-get -q update
	DEBIAN_FRONTEND=noninteractive chroot root apt-get -q -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io install "$@"
	rm -rf root/etc/apt/apt.conf.d/proxy root/var/lib/apt/lists/* root/var/cache/apt/*.bin root/var/cache/apt/archives/*.deb
fi
printf '[Match]\nName=eth0\n[Network]\nDHCP=ipv4\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n' >root/etc/systemd/network/eth0.network
systemctl -q --root=root enable systemd-networkd
# Without KVM every unit takes a second.
systemctl -q --root=root mask getty-static.service e2scrub_reap.service timers.target modprobe@.service systemd-modules-load.service \
	dev-hugepages.mount dev-mqueue.mount sys-kernel-debug.mount sys-kernel-tracing.mount systemd-network-generator.service
rm root/sbin/init
cat >root/sbin/init <<'END'
#!/bin/sh
# With version 1 of control groups, libvirt leaves systemd's groups to the host's systemd. Without that, containers would share them, and
# remove each other's.
if [ -n "$container_uuid" ] && [ -d /sys/fs/cgroup/systemd ]; then
	mkdir /sys/fs/cgroup/unified
	mount -t cgroup2 none /sys/fs/cgroup/unified
	for group in /sys/fs/cgroup/systemd/"$container_uuid" /sys/fs/cgroup/unified/"$container_uuid"; do
		mkdir -p "$group"
		echo 0 >"$group/cgroup.procs"
	done
fi
exec /lib/systemd/systemd "$@"
END
chmod +x root/sbin/init
rm -f root/etc/apt/sources.list root/etc/apt/sources.list.d/* root/var/lib/dbus/machine-id root/etc/hostname
: >root/etc/machine-id
umount root

# ext4 leaves its first sector free for the partition table: one active FAT partition of 32 MiB at 768 MiB.
cat boot >>"$image.new"
dd if=/usr/lib/syslinux/mbr/mbr.bin of="$image.new" conv=notrunc
printf '\200\0\0\0\16\0\0\0\0\0\30\0\0\0\1\0' | dd of="$image.new" bs=1 seek=446 conv=notrunc
printf '\125\252' | dd of="$image.new" bs=1 seek=510 conv=notrunc
mv "$image.new" "$image"
