. ./rpm.sh

setup() {
	printf 'ID="opensuse-leap"\nID_LIKE="suse opensuse"\n' >/etc/os-release
	setup_rpm
}

by_hand() { ZYPP_LOCK_TIMEOUT=60 zypper -n install "$1"; }
automatic() { grep -qx "$1" /var/lib/zypp/AutoInstalled; }
upgrade() { zypper -n update; }
add_broken() { zypper -n addrepo "$1" broken; }

add_extra() {
	publish
	zypper -n addrepo --priority 200 "$repo" extra
	zypper -n refresh extra
}

add_updates() {
	publish_advisory "$@"
	rm -f /etc/zypp/repos.d/*
	zypper -n addrepo "$repo" updates
}

hold() { zypper -n addlock "$1"; }
