setup() {
	echo ID=alpine >/etc/os-release
	mkdir -p /etc/apk/keys /lib/apk/db /var/cache/apk "$repo/$(apk --print-arch)"
	touch /etc/apk/world /etc/apk/repositories /lib/apk/db/installed
}

make_keys() {
	for key in right wrong; do
		openssl genrsa -out /srv/$key/private 2048
		openssl rsa -in /srv/$key/private -pubout -out /srv/$key/key.asc
	done
}

# segment prints a compressed archive without its end mark.
segment() { tar -b1 --format=ustar -c "$@" | head -c -1024 | gzip; }

# signed prints the signature of a file, and the file.
signed() {
	openssl dgst -sha1 -sign /srv/right/private -out .SIGN.RSA.key.asc "$1"
	segment .SIGN.RSA.key.asc
	cat "$1"
}

build() {
	tar --format=pax --pax-option="APK-TOOLS.checksum.SHA1:=$(sha1sum etc/* | cut -c-40)" -czf data etc
	{
		printf '%s\n' "pkgname = $name" "pkgver = $version-r0" "arch = $(apk --print-arch)" 'pkgdesc = test' 'size = 1'
		field 'datahash = ' "$(sha256sum data | cut -c-64)"
		field 'depend = ' "$needs"
		field 'provides = ' "$provides"
		field 'depend = !' "$conflicts"
	} >.PKGINFO
	printf '#!/bin/sh\n%s\n' "$script" >.post-install
	segment .PKGINFO .post-install >control
	signed control | cat - data >"$repo/$(apk --print-arch)/$name-$version-r0.apk"
}

publish() {
	cd "$repo/$(apk --print-arch)"
	apk index --allow-untrusted -o index ./*.apk
	signed index >APKINDEX.tar.gz
}

by_hand() { apk add "$1"; }
automatic() { ! grep -qx "$1" /etc/apk/world; }
upgrade() { apk upgrade; }
listing() { sed -n 's/^P://p; s/^V:\(.*\)-r0/\1/p' /lib/apk/db/installed | paste -d ' ' - -; }
add_broken() { echo "$1" >>/etc/apk/repositories; }
