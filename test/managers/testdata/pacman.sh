setup() {
	echo ID=arch >/etc/os-release
	rm -rf /var/lib/pacman /etc/ld.so.conf # or each transaction runs ldconfig
	mkdir -p /var/lib/pacman /var/cache/pacman/pkg
	printf '[options]\nArchitecture = auto\n\n# Repositories follow.\n' >/etc/pacman.conf
	keyring=$(pacman-conf GPGDir)
	mkdir -p "$keyring"
	touch "$keyring/pubring.gpg"
	gpg -q --homedir "$keyring" --batch --passphrase '' --quick-gen-key pacman@localhost ed25519 # faster than the default
	pacman-key --init
}

build() {
	{
		printf '%s\n' "pkgname = $name" "pkgver = $version-1" 'pkgdesc = test' 'arch = any' "backup = etc/$name.conf"
		field 'depend = ' "$needs"
		field 'provides = ' "$provides"
		field 'conflict = ' "$conflicts"
	} >.PKGINFO
	echo "post_install() { ${script:-true}; }" >.INSTALL
	bsdtar -czf .MTREE --format=mtree --options='!all,type,sha256' etc
	file=$repo/$name-$version-1-any.pkg.tar.gz
	bsdtar -czf "$file" .PKGINFO .INSTALL .MTREE etc
	gpg -u right@example.com --detach-sign "$file"
}

publish() {
	mv "$repo"/demo-1.0* /var/cache/pacman/pkg # a repository has one version
	index "$repo"/*.pkg.tar.gz
}

index() { repo-add -q --sign --key right@example.com "$repo"/site.db.tar.gz "$@"; }

by_hand() { pacman --noconfirm -S "$1"; }
automatic() { pacman -Qdq | grep -qx "$1"; }
upgrade() { pacman --noconfirm -Su; }
listing() { pacman -Q 2>/dev/null | sed 's/-1$//'; }
add_broken() { printf "[broken]\nServer = %s\n" "$1" >>/etc/pacman.conf; }
