# shellcheck shell=sh disable=SC1091,SC2034
# Each script of a trial starts with these definitions, which hide the differences between systems.
. /etc/os-release
export DEBIAN_FRONTEND=noninteractive

is_rhel() { [ -d /etc/yum.repos.d ]; }

if is_rhel; then
	SSHD=sshd
	add() { for package; do rpm -q --whatprovides "$package" || dnf -qy install "$package"; done; }
	remove() { dnf -qy remove "$@"; }
else
	SSHD=ssh
	add() { apt-get -qy install "$@"; }
	remove() { apt-get -qy purge "$@"; }
fi

new_key() {
	rm -f "/root/$1" "/root/$1.pub"
	ssh-keygen -q -t ed25519 -N '' -f "/root/$1"
}

# Starts sshd. Since OpenSSH 9.8, it would lock the test out after a few failed logins.
allow_failed_logins() {
	if is_rhel; then add openssh-clients; fi
	systemctl start $SSHD
	if sshd -T | grep -q '^persourcepenalties '; then
		echo 'PerSourcePenalties no' >/etc/ssh/sshd_config.d/40-test.conf
		systemctl restart $SSHD
	fi
}
