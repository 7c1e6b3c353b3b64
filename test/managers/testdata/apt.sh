setup() {
	echo ID=debian >/etc/os-release
	rm -rf /etc/apt/sources.list* /etc/apt/apt.conf.d/* /var/lib/apt/lists/* /var/lib/dpkg/*
	touch /var/lib/dpkg/status
}

build() {
	mkdir DEBIAN
	{
		printf '%s\n' "Package: $name" "Version: $version" 'Architecture: all' 'Maintainer: test' 'Description: test'
		field 'Depends: ' "$needs"
		field 'Recommends: ' "$recommends"
		field 'Provides: ' "$provides"
		field 'Conflicts: ' "$conflicts"
	} >DEBIAN/control
	echo "/etc/$name.conf" >DEBIAN/conffiles
	printf '#!/bin/sh\n%s\n' "$script" >DEBIAN/postinst
	chmod 755 DEBIAN/postinst
	dpkg-deb -Zgzip -b . "$repo"
}

publish() {
	cd "$repo"
	apt-ftparchive packages . >Packages
	apt-ftparchive release . >/tmp/Release
	gpg -u right@example.com --clearsign -o InRelease /tmp/Release
}

by_hand() { apt-get -y install "$1"; }
automatic() { apt-mark showauto | grep -qx "$1"; }
upgrade() { apt-get -y -o Dpkg::Options::=--force-confold upgrade; }
listing() { dpkg-query -W -f '${db:Status-Status} ${Package} ${Version}\n' | sed -n 's/^installed //p'; }
count_transactions() { grep -c ^Commandline /var/log/apt/history.log; }
add_broken() { echo "deb $1 ./" >/etc/apt/sources.list.d/broken.list; }

add_extra() {
	cd "$repo"
	apt-ftparchive packages . >Packages
	{
		printf '%s\n' 'Suite: extra' 'NotAutomatic: yes'
		apt-ftparchive release .
	} >/tmp/Release
	cp /tmp/Release .
	echo "deb [trusted=yes] file:$repo ./" >/etc/apt/sources.list.d/extra.list
	apt-get update
}

add_updates() {
	mkdir "$repo-security"
	cp "$repo/$1_$2_all.deb" "$repo-security"
	mkdir -p /etc/apt/sources.list.d
	rm -rf /etc/apt/sources.list.d/*
	for dir in "$repo" "$repo-security"; do
		cd "$dir"
		apt-ftparchive packages . >Packages
		apt-ftparchive -o "APT::FTPArchive::Release::Suite=${dir##*/}" release . >/tmp/Release
		cp /tmp/Release .
		echo "deb [trusted=yes] copy:$dir ./" >>/etc/apt/sources.list.d/updates.list
	done
}

hold() { apt-mark hold "$1"; }
