. ./rpm.sh

setup() {
	printf 'ID="rocky"\nID_LIKE="rhel centos fedora"\n' >/etc/os-release
	setup_rpm
	command -v dnf || ln -s dnf5 /usr/bin/dnf
	mkdir -p /etc/dnf/vars
	echo 9 >/etc/dnf/vars/releasever
}

by_hand() { dnf -y install "$1"; }
automatic() { ! dnf -q --disablerepo='*' repoquery --userinstalled --qf '%{name}' | grep -qx "$1"; }
upgrade() { dnf -y upgrade; }
count_transactions() { dnf history list | grep -c '^ *[0-9]'; }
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

# add_modules makes the only repository one with the streams 18 and 20 of the module nodejs.
add_modules() {
	repo=/srv/modules
	mkdir $repo
	for stream in 18 20; do
		package nodejs $stream.0
		cat >>/tmp/modules.yaml <<-END
			---
			{document: modulemd, version: 2, data: {name: nodejs, stream: "$stream", version: 1, context: c0ffee42,
			 arch: $(uname -m), summary: test, description: test, license: {module: [MIT]},
			 artifacts: {rpms: ["nodejs-0:$stream.0-1.noarch"]}}}
			...
		END
	done
	add_updates nodejs 20.0
	modifyrepo_c --mdtype=modules /tmp/modules.yaml $repo/repodata
	dnf clean all
}
