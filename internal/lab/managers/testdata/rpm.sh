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
