# shellcheck shell=sh
# Builds a Debian mirror in the directory $2 from the Debian root $1, in the working directory $3. Needs its own mount namespace.
# Debian's installer runs from it with its own kernel, initrd, base-installer and pkgsel. Not every package source has all its other
# components, so stand-ins partition the disk, unpack the base system, write sources.list, install GRUB and reboot.
set -eu
base=$1 mirror=$2
cd "$3"
export DEBIAN_FRONTEND=noninteractive LC_ALL=C
suite=bookworm
dists=$PWD/mirror/dists/$suite pool=$PWD/mirror/pool
mkdir -p "$dists/main/binary-amd64" "$dists/main/debian-installer/binary-amd64" "$dists/main/installer-amd64/current/images" "$pool"

cp -a "$base" root
mount -t proc none root/proc
cp /etc/resolv.conf root/etc
apt-config dump | grep -i '^Acquire::http' >root/etc/apt/apt.conf.d/proxy || :
find root/etc/apt -name '*.sources' -exec sed -i 's|^Components: main|& main/debian-installer|' {} +
find root/etc/apt -name '*.list' -exec sed -i 's|^deb .* main|& main/debian-installer|' {} +
printf '#!/bin/sh\nexit 101\n' >root/usr/sbin/policy-rc.d
chmod +x root/usr/sbin/policy-rc.d
download() { chroot root sh -c 'cd /tmp; apt-get -q -o APT::Sandbox::User=root download "$@"' sh "$@"; }
chroot root apt-get -q update || : # not every suite has the installer's components

download debian-installer-12-netboot-amd64
dpkg-deb -x root/tmp/debian-installer-12-netboot-amd64_*.deb netboot
rm root/tmp/*.deb
mv netboot/usr/lib/debian-installer/images/12/amd64/text "$dists/main/installer-amd64/current/images/netboot"
kernel=$(grep -aom1 '[0-9][0-9.]*-[0-9]*-amd64' "$dists/main/installer-amd64/current/images/netboot/debian-installer/amd64/linux" | head -n 1)
for modules in ext4 scsi cdrom-core isofs ata; do set -- "$@" "$modules-modules-$kernel-di"; done
shift 3
download base-installer bootstrap-base pkgsel curl hello "$@"
mv root/tmp/*deb "$pool"

# The base system has what the installer would add, except curl, since unpacking takes minutes without KVM.
chroot root dpkg-divert --quiet --rename --add /usr/sbin/update-initramfs
ln -s /bin/true root/usr/sbin/update-initramfs
chroot root apt-get -q -y --no-install-recommends -o Dpkg::Options::=--force-unsafe-io install linux-image-amd64 grub-pc locales busybox \
	zstd console-setup pciutils usbutils tasksel discover laptop-detect libcurl4 openssh-server ifupdown isc-dhcp-client e2fsprogs \
	debconf-i18n
echo 'en_US.UTF-8 UTF-8' >>root/etc/locale.gen
chroot root locale-gen
for slow in usr/sbin/locale-gen usr/bin/setupcon; do ln -sf /bin/true "root/$slow"; done
rm root/usr/sbin/update-initramfs
chroot root dpkg-divert --quiet --rename --remove /usr/sbin/update-initramfs
installed=$(ls root/lib/modules)
find "root/lib/modules/$installed" -name '*.ko' | grep -vE '/(virtio[^/]*|.*failover|ext4|jbd2|mbcache|crc[^/]*|button|evdev|autofs4)\.ko' | xargs rm
chroot root depmod "$installed"
chroot root update-initramfs -c -k "$installed"
sed -i 's/^update_initramfs=.*/update_initramfs=no/' root/etc/initramfs-tools/update-initramfs.conf
printf 'DefaultTimeoutStartSec=30min\nDefaultDeviceTimeoutSec=30min\n' >>root/etc/systemd/system.conf
umount root/proc
rm -rf root/usr/sbin/policy-rc.d root/etc/apt/apt.conf.d/proxy root/etc/apt/sources.list.d/* root/var/lib/apt/lists/* \
	root/var/cache/apt/*.bin root/var/cache/apt/archives/*.deb root/var/lib/dbus/machine-id
: >root/etc/machine-id
tar -C root -cf mirror/base.tar .

# stand_in NAME FILE [FIELD...] builds a component whose script FILE comes from standard input.
stand_in() {
	name=$1 file=$2
	shift 2
	mkdir -p "$name/DEBIAN" "$name/${file%/*}"
	printf '%s\n' "Package: $name" 'Version: 1' 'Architecture: all' 'Priority: standard' 'Maintainer: lab' "$@" "Description: $name" >"$name/DEBIAN/control"
	{
		echo '#!/bin/sh -e'
		[ "$file" != DEBIAN/postinst ] || echo '. /usr/share/debconf/confmodule'
		cat
	} >"$name/$file"
	chmod +x "$name/$file"
	dpkg-deb -Zxz -b "$name" "$pool/${name}_1_all.udeb"
}

stand_in debootstrap-udeb usr/sbin/debootstrap <<'END'
for url; do :; done
wget -q -O - "${url%/}/base.tar" | tar -x -C /target
END
stand_in di-utils-mapdevfs bin/mapdevfs <<'END'
echo "$1"
END
mkdir -p lab-disk/lab
cp root/sbin/mke2fs root/etc/mke2fs.conf lab-disk/lab
for library in libext2fs.so.2 libcom_err.so.2 libe2p.so.2; do cp -L "root/lib/x86_64-linux-gnu/$library" lab-disk/lab; done
stand_in lab-disk DEBIAN/postinst 'Installer-Menu-Item: 4200' 'Provides: mounted-partitions, created-fstab' 'Depends: ext4-modules, scsi-modules' <<'END'
depmod -a
modprobe -a virtio_blk ext4
until [ -b /dev/vda ]; do sleep 1; done
# One active partition of 2 GiB at 1 MiB.
printf '\200\0\0\0\203\0\0\0\0\10\0\0\0\0\100\0' | dd of=/dev/vda bs=1 seek=446
printf '\125\252' | dd of=/dev/vda bs=1 seek=510
until blockdev --rereadpt /dev/vda; update-dev --settle; [ -b /dev/vda1 ]; do sleep 1; done
LD_LIBRARY_PATH=/lab MKE2FS_CONFIG=/lab/mke2fs.conf /lab/mke2fs -q -F -t ext4 /dev/vda1
mkdir -p /target
mount -t ext4 -o nobarrier /dev/vda1 /target
mkdir /target/etc
echo '/dev/vda1 / ext4 defaults 0 0' >/target/etc/fstab
END
stand_in apt-setup-udeb DEBIAN/postinst 'Installer-Menu-Item: 6700' 'Depends: installed-base' <<'END'
echo "deb [trusted=yes] http://$(debconf-get mirror/http/hostname)$(debconf-get mirror/http/directory) $(debconf-get mirror/codename) main" >/target/etc/apt/sources.list
in-target apt-get update
END
stand_in lab-grub DEBIAN/postinst 'Installer-Menu-Item: 7400' 'Provides: bootable-system' 'Depends: installed-base' <<'END'
printf 'GRUB_TIMEOUT=0\nGRUB_CMDLINE_LINUX="%s mitigations=off"\n' "$(echo $(user-params))" >>/target/etc/default/grub
[ -b /target/dev/vda ] || mount -o bind /dev /target/dev
in-target sh -ec 'grub-install /dev/vda; update-grub'
END
stand_in finish-install DEBIAN/postinst 'Installer-Menu-Item: 7800' 'Depends: bootable-system' <<'END'
for script in /usr/lib/finish-install.d/*; do log-output -t finish-install "$script" || :; done
sync
umount /target || :
reboot
END

cd mirror
for packages in deb:binary-amd64 udeb:debian-installer/binary-amd64; do
	dpkg-scanpackages --type "${packages%:*}" pool >"$dists/main/${packages#*:}/Packages"
	gzip -k "$dists/main/${packages#*:}/Packages"
done
echo 'Architecture: amd64' >"$dists/main/binary-amd64/Release" # without it, the installer asks a question
release=APT::FTPArchive::Release
apt-ftparchive -o $release::Suite=oldstable -o $release::Codename=$suite -o $release::Components=main -o $release::Architectures=amd64 \
	release "$dists" >../Release
mv ../Release "$dists"
ln -s $suite dists/oldstable
cd ..
mv mirror "$mirror"
