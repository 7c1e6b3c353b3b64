. ./rpm.sh

setup() {
	printf 'ID="rocky"\nID_LIKE="rhel centos fedora"\n' >/etc/os-release
	setup_rpm
	command -v dnf || ln -s dnf5 /usr/bin/dnf
	mkdir -p /etc/dnf/vars
	echo 9 >/etc/dnf/vars/releasever
}

by_hand() { dnf -y install "$1"; }
upgrade() { dnf -y upgrade; }
add_broken() { printf "[broken]\nname=broken\nbaseurl=%s\nskip_if_unavailable=0\n" "$1" >/etc/yum.repos.d/broken.repo; }

add_extra() {
	publish
	printf '%s\n' '[extra]' name=extra "baseurl=file://$repo" enabled=0 >/etc/yum.repos.d/extra.repo
}

add_updates() {
	publish_advisory "$@"
	mkdir -p /etc/yum.repos.d
	rm -f /etc/yum.repos.d/*
	printf '%s\n' '[updates]' name=updates "baseurl=file://$repo" >/etc/yum.repos.d/updates.repo
}

hold() { printf '[main]\nexclude=%s\n' "$1" >/etc/dnf/dnf.conf; }
