#!/bin/sh
# init.sh DIR [HIERARCHY...] is the first process of a sandbox. It replaces the directories that container runtimes write to, prints
# "ready", and runs until its standard input is closed. Without hierarchies it mounts cgroup2.
set -eu
dir=$1
shift

umount -l /sys
mount -t sysfs sysfs /sys
if [ $# -eq 0 ]; then
	mount -t cgroup2 cgroup2 /sys/fs/cgroup
else
	mount -t tmpfs -o mode=755 tmpfs /sys/fs/cgroup
fi
for name; do
	options=$name
	[ "$name" != systemd ] || options=none,name=systemd
	mkdir "/sys/fs/cgroup/$name"
	mount -t cgroup -o "$options" cgroup "/sys/fs/cgroup/$name"
done

# These settings belong to the whole machine, and runtimes try to change them.
for name in kernel vm fs; do
	mount --bind /proc/sys/$name /proc/sys/$name
	mount -o remount,bind,ro /proc/sys/$name
done

mount -t tmpfs -o mode=755 tmpfs /run
for path in var/lib var/log opt usr/libexec; do
	mkdir -p "$dir/$path"
	mount --bind "$dir/$path" /$path
done
mkdir "$dir/etc" "$dir/work"
mount -t overlay -o "lowerdir=/etc,upperdir=$dir/etc,workdir=$dir/work" overlay /etc
mount --make-rshared /
ip link set lo up

echo ready
exec tini -- cat
