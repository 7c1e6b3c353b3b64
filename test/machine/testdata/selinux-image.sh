# shellcheck shell=sh
# Builds a Debian 13 machine that enforces SELinux in the empty directory $1: the files disk, kernel, and key, with which
# root logs in. The script needs its own mount namespace.
set -eu
cd "$1"

# Installing a package under emulation takes minutes, so the image has everything that the tests use.
# shellcheck disable=SC2016 # mmdebstrap passes $1 to the hook
mmdebstrap --quiet --variant=minbase --aptopt='Acquire::Languages "none"' --dpkgopt=force-unsafe-io \
	--dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/man/*' \
	--dpkgopt='path-exclude=/usr/share/locale/*' \
	--include=systemd,systemd-sysv,libpam-systemd,dbus,iproute2,procps,passwd,login,netbase,kmod,tzdata,ca-certificates \
	--include=selinux-policy-default,policycoreutils-python-utils \
	--include=openssh-server,sudo,cron,nftables,git,curl,nginx,haproxy \
	--customize-hook='chroot "$1" sh -ec "apt-get -q download \$(apt-cache depends linux-image-cloud-amd64 | sed -n s/.*Depends:.//p)"' \
	trixie root 'deb http://deb.debian.org/debian trixie main'

dpkg-deb -x root/linux-image-*.deb unpacked
cp unpacked/boot/vmlinuz-* kernel
cp -a unpacked/usr/lib/modules root/usr/lib/
chroot root depmod "$(ls unpacked/usr/lib/modules)"
rm -r root/linux-image-*.deb unpacked

# The time for each change to the policy grows with the number of its modules, and for a new certificate with the number
# of trusted ones.
used='apache|apt|base|cron|getty|haproxy|hostname|iptables|mta|netutils|ssh|staff|su|sudo|tzdata|unconfined|unprivuser|xdg|xserver'
for module in root/var/lib/selinux/default/active/modules/*/*; do
	echo "${module##*/}" | grep -qxE "$used" || rm -r "$module"
done
chroot root semodule -n -B
: >root/etc/ca-certificates.conf
chroot root update-ca-certificates --fresh

ssh-keygen -q -t ed25519 -N '' -f key
install -D -m 600 key.pub root/root/.ssh/authorized_keys
sed -i 's/^SELINUX=.*/SELINUX=enforcing/' root/etc/selinux/config
echo web1 >root/etc/hostname
echo '127.0.0.1 localhost web1' >root/etc/hosts
: >root/etc/resolv.conf
: >root/etc/apt/sources.list

# There is no udev, which is slow under emulation. The addresses belong to QEMU's user network.
cat >root/etc/systemd/system/network.service <<'END'
[Unit]
Before=ssh.service
[Service]
Type=oneshot
ExecStart=modprobe virtio_net
ExecStart=ip address add 10.0.2.15/24 dev eth0
ExecStart=ip link set eth0 up
ExecStart=ip route add default via 10.0.2.2
[Install]
WantedBy=multi-user.target
END
rm root/usr/lib/systemd/system-generators/*
chroot root systemctl -q enable network.service
chroot root systemctl -q disable nginx haproxy
chroot root systemctl -q mask getty.target e2scrub_reap.service timers.target modprobe@.service user@.service \
	dev-hugepages.mount dev-mqueue.mount sys-kernel-debug.mount sys-kernel-tracing.mount

truncate -s 2G disk
mke2fs -q -t ext4 -d root disk
rm -rf root
mkdir root
mount -o loop disk root
chroot root setfiles -m -F -e /proc /etc/selinux/default/contexts/files/file_contexts /
umount root
rmdir root
