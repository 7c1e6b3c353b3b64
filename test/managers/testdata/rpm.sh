setup_rpm() {
	rm -rf /root/.rpmdb /var/lib/rpm /etc/yum.repos.d /etc/zypp/repos.d
	mkdir -p /etc/rpm
	echo '%_dbpath /var/lib/rpm' >/etc/rpm/macros
	rpm --initdb
}

build() {
	{
		printf '%s\n' "Name: $name" "Version: $version" 'Release: 1' 'Summary: test' 'License: MIT' 'BuildArch: noarch'
		field 'Requires: ' "$needs"
		field 'Recommends: ' "$recommends"
		field 'Provides: ' "$provides"
		field 'Conflicts: ' "$conflicts"
		field 'Obsoletes: ' "$obsoletes"
		field 'Vendor: ' "$vendor"
		printf '%s\n' %description %install "cp -r $PWD/etc %{buildroot}" %files "%config(noreplace) /etc/$name.conf"
		[ -z "$script" ] || printf '%s\n' '%post -p <lua>' "os.execute('$script')"
	} >spec
	rpmbuild --quiet -bb --define "_rpmdir $repo" --define '__os_install_post %{nil}' spec
}

publish() {
	rpmsign --define '_gpg_name right@example.com' --define '__gpg /usr/bin/gpg' --addsign "$repo"/noarch/*.rpm
	createrepo_c -q --no-database "$repo"
	gpg -u right@example.com --armor --detach-sign "$repo"/repodata/repomd.xml
}

listing() { rpm -qa --qf '%{NAME} %{VERSION}\n' | sed /gpg-pubkey/d; }

# publish_advisory NAME VERSION publishes $repo with a security advisory for a package.
publish_advisory() {
	publish
	cat >/tmp/updateinfo.xml <<-END
		<?xml version="1.0" encoding="UTF-8"?>
		<updates><update from="test@example.com" status="stable" type="security" version="1">
		<id>TEST-1</id><title>test</title><severity>Important</severity><issued date="2026-01-01 00:00:00"/><description>test</description>
		<pkglist><collection><package name="$1" epoch="0" version="$2" release="1" arch="noarch"><filename>$1-$2-1.noarch.rpm</filename></package></collection></pkglist>
		</update></updates>
	END
	modifyrepo_c --mdtype=updateinfo /tmp/updateinfo.xml "$repo/repodata"
	gpg --yes -u right@example.com --armor --detach-sign "$repo"/repodata/repomd.xml
	rpm --import /srv/right/key.asc
}
