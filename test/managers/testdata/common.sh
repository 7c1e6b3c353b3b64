# Each manager's script defines:
#   setup     makes the machine one of that manager, without repositories
#   build     builds a package from the current directory and the variables of "package"
#   publish   signs and indexes $repo
#   by_hand   installs a package as a person would
#   automatic succeeds if a package is marked as a mere dependency
#   upgrade   upgrades the whole machine
#   listing   prints the installed packages as NAME VERSION
#   add_broken  adds a repository by hand
#   add_extra   adds $repo as "extra", which is used only on request (apt, dnf, zypper)
#   add_updates NAME VERSION  makes $repo the only repository, with a security update (apt, dnf, zypper)
#   hold        holds a package as a person would (apt, dnf, zypper)
#   count_transactions  prints how many transactions have installed or removed packages (apt, dnf)
set -e
repo=/srv/repo

# make_keys writes /srv/right/key.asc and /srv/wrong/key.asc.
make_keys() {
	for key in right wrong; do
		gpg -q --batch --passphrase '' --quick-gen-key $key@example.com rsa2048 sign never
		gpg --armor --export $key@example.com >/srv/$key/key.asc
	done
}

# package NAME VERSION [needs=NAME] [recommends=NAME] [provides=NAME] [conflicts=NAME] [obsoletes=NAME] [script=COMMAND]
#   [vendor=NAME]
package() (
	name=$1 version=$2 needs='' recommends='' provides='' conflicts='' obsoletes='' script='' vendor=''
	shift 2
	# shellcheck disable=SC2163 # the arguments are assignments
	export name "$@"
	cd "$(mktemp -d)"
	chmod 755 .
	mkdir etc
	echo "shipped $version" >"etc/$name.conf"
	build
)

# field PREFIX VALUE prints a line unless VALUE is empty.
field() { [ -z "$2" ] || echo "$1$2"; }

prepare() {
	mkdir -p $repo /srv/right /srv/wrong
	rm /etc/os-release
	setup
	make_keys
	package demo 1.0
	package demo 2.0
	package lib 1.0 recommends=app
	package app 1.0 needs=lib
	package rival 1.0 conflicts=demo provides=editor
	package postman 1.0 provides=mailer
	package heir 1.0 conflicts=postman obsoletes=postman
	package slow 1.0 provides=editor script='touch /srv/begun; until [ -e /srv/go-on ]; do sleep 0.1; done'
	publish
}
