#!/bin/sh
# Gives the stand-in for RHEL in the directory $1 a repository for dnf. Each package installs Debian's program with apt,
# and then moves it to the users, paths and units that it has on RHEL 9.
set -eu
root=$1
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# package NAME [DEBIAN_PACKAGE [SCRIPT]]
package() {
	cat >"$work/spec" <<END
Name: $1
Version: 1
Release: 1
Summary: -
License: MIT
BuildArch: noarch
Provides: /bin/sh
%description
%files
END
	[ -z "${2:-}" ] || cat >>"$work/spec" <<END
%post
printf '#!/bin/sh\nexit 101\n' >/usr/sbin/policy-rc.d
chmod +x /usr/sbin/policy-rc.d
DEBIAN_FRONTEND=noninteractive apt-get -qqy install $2
rm /usr/sbin/policy-rc.d
${3:-}
systemctl daemon-reload
%preun
DEBIAN_FRONTEND=noninteractive apt-get -qqy remove $2
END
	rpmbuild --quiet -bb --define "_topdir $work" --define "_buildhost test" "$work/spec"
}

package iproute
package openssh-clients
package iputils iputils-ping
package nmap-ncat netcat-openbsd
for name in ansible-core curl ed sshpass tree; do package "$name" "$name"; done
package nginx nginx '
useradd --system nginx
userdel www-data
rm -r /etc/nginx/modules-enabled
systemctl disable nginx'
package haproxy haproxy '
rm -rf /run/haproxy /usr/lib/tmpfiles.d/haproxy.conf
systemctl disable haproxy'
package chrony chrony '
systemctl disable chrony
sed /^Alias=/d /usr/lib/systemd/system/chrony.service >/usr/lib/systemd/system/chronyd.service
rm -r /usr/lib/systemd/system/chrony.service /etc/init.d/chrony /etc/chrony/conf.d /etc/chrony/sources.d
mv /etc/chrony/chrony.conf /etc/chrony.conf
ln -s /etc/chrony.conf /etc/chrony/chrony.conf'

createrepo_c -q "$work/RPMS"
cp -r "$work/RPMS" "$root/srv/rpms"
printf '%s\n' '[test]' name=test baseurl=file:///srv/rpms gpgcheck=0 >"$root/etc/yum.repos.d/test.repo"
