# shellcheck shell=bash
# Functions for the hidden scripts of pages. The test sets HOME, REPOSITORY, TEST_DIR and TEST_ADDRESS.

# Fixed authors and dates give commits the same IDs in every run.
export GIT_AUTHOR_NAME=Anna GIT_AUTHOR_EMAIL=anna@example.com GIT_AUTHOR_DATE='2026-01-05T10:00:00Z'
export GIT_COMMITTER_NAME=Anna GIT_COMMITTER_EMAIL=anna@example.com GIT_COMMITTER_DATE='2026-01-05T10:00:00Z'
export GIT_CONFIG_NOSYSTEM=1
umask 022

# shown_as REAL SHOWN replaces REAL with SHOWN in all later output, and SHOWN with REAL in commands and files.
shown_as() {
	printf '%s\t%s\n' "${1:?}" "${2:?}" >>"$TEST_DIR/shown-as"
}

shown_as "$HOME" /home/you

# fails COMMAND... succeeds if the command fails.
fails() {
	if "$@"; then
		echo "this command should have failed: $*"
		return 1
	fi
}

# wait_until COMMAND... repeats a command until it succeeds. The test's timeout ends the wait.
wait_until() {
	until "$@" >/dev/null 2>&1; do sleep 0.1; done
}

# prints PATTERN COMMAND... succeeds if a line of the command's output matches the regular expression.
prints() {
	grep -Eq -- "$1" <<<"$("${@:2}" 2>&1)"
}

# start_dev [FLAG...] starts muster dev in the background, and prints its instructions when it is ready.
start_dev() {
	local log=$TEST_DIR/server.log
	: >"$log"
	command muster dev --http "$TEST_ADDRESS" "$@" >>"$log" 2>>"$TEST_DIR/server.err" &
	until grep -q Ctrl-C "$log"; do
		kill -0 $! || { cat "$log" "$TEST_DIR/server.err"; return 1; }
		sleep 0.1
	done
	cat "$log"
}

# start_cluster [FLAG...] starts muster dev with the organization acme and the environment Prod, and logs in as admin.
start_cluster() {
	local packages=()
	if [ -d "$TEST_DIR/dist" ]; then packages=(--agent-packages "$TEST_DIR/dist/agent"); fi
	start_dev --data "$TEST_DIR/server" "${packages[@]}" "$@" >/dev/null
	BUS=$(sed -n 's/.*"bus": "\(.*\)".*/\1/p' "$TEST_DIR/server/dev.json")
	ADMIN_PASSWORD_FILE=$TEST_DIR/server/n1/admin-password
	shown_as "http://$TEST_ADDRESS" https://muster.example.com
	{
		muster login --server "http://$TEST_ADDRESS" --user admin --password-file "$ADMIN_PASSWORD_FILE"
		muster org create acme
		muster context set --org acme
		muster env create Prod
	} >"$TEST_DIR/setup.log" 2>&1 || { cat "$TEST_DIR/setup.log"; return 1; }
}

# use_test_ca makes the organization get its certificates from the page's CA, and makes curl trust them.
use_test_ca() {
	local server
	server=$(cat "$TEST_DIR/acme-server")
	muster setting set "acme_server=$server" --yes >/dev/null 2>&1
	export CURL_CA_BUNDLE=$TEST_DIR/acme-root.pem
	curl --silent --fail --insecure --output "$CURL_CA_BUNDLE" "${server%:*}:15000/roots/0"
}

is_guest() {
	[ -e "$TEST_DIR/guests/$1" ]
}

# host_root NAME prints the directory that holds the files of a host that is not a guest.
host_root() {
	echo "$TEST_DIR/hosts/$1/root"
}

# on_host NAME SCRIPT runs a script on a host. Unless the host is a guest, the script runs on this machine, with the
# usual system directories moved below the host's root.
on_host() {
	local prelude='set -o pipefail; sudo() { "$@"; }; cd' root script
	if is_guest "$1"; then
		"$TEST_DIR/guests/$1" bash -c "$prelude"$'\n'"$2"
		return
	fi

	root=$(host_root "$1")
	script=$(sed -E "s#(^|[ <>='\"])(/(etc|srv|var|opt|home|usr/local)\\b)#\\1$root\\2#g" <<<"$2")
	prelude+="; muster-agent() { command muster-agent \"\$@\" --state '$TEST_DIR/hosts/$1/state'; }"
	HOME=$root bash -c "$prelude"$'\n'"$script" 2>&1 | sed "s#$root##g"
}

# copy_to GUEST FILE PATH copies a file to a guest.
copy_to() {
	on_host "$1" "mkdir -p \"\$(dirname '$3')\" && cat >'$3'" <"$2"
}

# add_host ENVIRONMENT/NAME [LABEL=VALUE...] enrolls an agent, and waits until its host is in sync. The agent runs on
# the guest with that name. Without such a guest it simulates a machine, but runs programs if REAL_COMMANDS is set.
add_host() {
	local environment=${1%/*} name=${1#*/} label labels=()
	local dir=$TEST_DIR/hosts/$name
	for label in "${@:2}"; do labels+=(--label "$label"); done
	mkdir -p "$dir/root"
	muster token create --env "$environment" --uses 1 --token-only --quiet "${labels[@]}" >"$dir/token"
	if [ -n "${REAL_COMMANDS:-}" ]; then touch "$dir/real-commands"; fi
	if is_guest "$name"; then
		copy_to "$name" "$(type -P muster-agent)" /usr/bin/muster-agent
		copy_to "$name" "$dir/token" /etc/muster-agent/token
		copy_to "$name" "$REPOSITORY/deploy/systemd/muster-agent.service" /etc/systemd/system/muster-agent.service
		on_host "$name" "chmod 755 /usr/bin/muster-agent; chmod 600 /etc/muster-agent/token
			echo 'bus: $BUS' >/etc/muster-agent/agent.yaml; systemctl --quiet enable muster-agent"
	fi

	start_host "$name"
	wait_until prints "^$name .* in-sync" muster host list --env "$environment"
}

# start_host NAME starts the agent of a host from add_host.
start_host() {
	local dir=$TEST_DIR/hosts/$1 simulate=(--simulate) config=()
	local config_file=$dir/root/etc/muster-agent/agent.yaml
	if is_guest "$1"; then
		on_host "$1" 'systemctl start muster-agent'
		return
	fi

	if [ -e "$dir/real-commands" ]; then simulate=(); fi
	if [ -e "$config_file" ]; then config=(--config "$config_file"); fi
	muster-agent run --bus "$BUS" --token-file "$dir/token" --state "$dir/state" --root "$dir/root" --name "$1" \
		"${simulate[@]}" "${config[@]}" >>"$dir/log" 2>&1 &
	echo $! >"$dir/pid"
}

# stop_host NAME stops the agent of a host from add_host.
stop_host() {
	local pid
	if is_guest "$1"; then
		on_host "$1" 'systemctl stop muster-agent'
		return
	fi

	pid=$(cat "$TEST_DIR/hosts/$1/pid")
	kill "$pid"
	wait "$pid"
}

# build_packages [VERSION] builds the deb and rpm packages in $TEST_DIR/dist, like make packages. It needs guests.
build_packages() (
	set -a
	# shellcheck source=/dev/null
	. "$TEST_DIR/go.env"
	version=${1:-1.0.0}
	mkdir -p "$TEST_DIR/programs"
	for program in muster muster-agent; do
		cp "$(type -P $program)" "$TEST_DIR/programs/$program-linux-$GOARCH"
	done

	# An agent only upgrades to a binary that differs from its own.
	echo "$version" >>"$TEST_DIR/programs/muster-agent-linux-$GOARCH"
	FAST=1 "$REPOSITORY/deploy/build-packages" "$version" "$TEST_DIR/programs" "$TEST_DIR/dist"
)

# install_nodes forms a cluster with TLS on the guests n1, n2 and n3, like the guide to installing one, and logs in. It
# needs build_packages.
install_nodes() {
	local node file
	ADMIN_PASSWORD_FILE=$TEST_DIR/admin-password
	BUS=amqps://n1.example.com:5671
	export SSL_CERT_FILE=$TEST_DIR/api.crt
	openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=muster -days 365 -keyout "$TEST_DIR/api.key" -out "$SSL_CERT_FILE" \
		-addext subjectAltName=DNS:n1.example.com,DNS:n2.example.com,DNS:n3.example.com 2>/dev/null
	openssl rand -hex 32 >"$TEST_DIR/join-secret"
	openssl rand -hex 16 >"$ADMIN_PASSWORD_FILE"
	for node in n1 n2 n3; do
		copy_to $node "$TEST_DIR"/dist/muster_1.0.0_*.deb muster.deb
		on_host $node 'dpkg -i muster.deb >/dev/null 2>&1'
		for file in api.crt api.key join-secret admin-password; do
			copy_to $node "$TEST_DIR/$file" /etc/muster/$file
		done

		on_host $node 'cat >/etc/muster/server.yaml; systemctl --quiet enable --now muster' <<END
name: $node
data: /var/lib/muster
advertise: $node.example.com
http-cert: /etc/muster/api.crt
http-key: /etc/muster/api.key
bootstrap-expect: 3
join: n1.example.com:8001,n2.example.com:8001,n3.example.com:8001
token-file: /etc/muster/join-secret
admin-password-file: /etc/muster/admin-password
END
	done

	wait_until muster login --server https://n1.example.com:8000 --user admin --password-file "$ADMIN_PASSWORD_FILE"
	muster org create acme >/dev/null
	muster env create Prod >/dev/null
}

# server_logs prints the logs of muster dev, and of the nodes on the guests that still respond.
server_logs() {
	local guest
	cat "$TEST_DIR/server.err" || true
	for guest in "$TEST_DIR"/guests/n[0-9]; do
		timeout 10 "$guest" journalctl --unit muster --output cat </dev/null || true
	done
} 2>/dev/null

# lead_with NODE waits for a healthy cluster, and makes the node its leader so that the status is the same in every run.
lead_with() {
	wait_until prints '^MAY LOSE +1' muster cluster status
	until prints "^LEADER +$1" muster cluster status; do
		muster cluster transfer-leadership "$1" >/dev/null 2>&1 || sleep 0.1
	done
}

# publish_package SUITE NAME VERSION [PATH CONTENT]... adds a small package to a suite of the mirror in $TEST_DIR.
# The path DEBIAN/postinst is the script that runs after its installation. The content @FILE is a copy of that file.
publish_package() (
	suite=$1 tree=$(mktemp -d -p "$TEST_DIR")
	mkdir -p "$tree/DEBIAN" "$TEST_DIR/mirror/$suite"
	printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: Test\nDescription: Test\n' "$2" "$3" \
		>"$tree/DEBIAN/control"
	shift 3
	while [ $# -gt 0 ]; do
		if [[ $2 == @* ]]; then cat "${2#@}"; else printf '%b\n' "$2"; fi | install -D /dev/stdin "$tree/$1"
		shift 2
	done

	chmod 755 "$tree"
	cd "$TEST_DIR/mirror/$suite" || exit
	dpkg-deb --build "$tree" . >/dev/null
	apt-ftparchive packages . >Packages
	rm -f Release
	release=$(apt-ftparchive -o "APT::FTPArchive::Release::Suite=$suite" release .)
	echo "$release" >Release
)

# use_mirror GUEST copies the mirror of publish_package to a guest, and makes it the only package source there.
use_mirror() {
	# shellcheck disable=SC2016 # the guest expands it
	tar -C "$TEST_DIR" -c mirror | on_host "$1" 'tar -C /srv -x; rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*
		for suite in /srv/mirror/*; do echo "deb [trusted=yes] file:$suite ./"; done >/etc/apt/sources.list'
}

# publish_advisory CVE PACKAGE FIXED serves a dump of OSV with one record for Debian 12, where muster vuln update finds it.
publish_advisory() {
	local dir=$TEST_DIR/osv/Debian address=127.0.0.1:8098 # the shell of a page with guests has a network of its own
	mkdir -p "$dir"
	cat >"$dir/record.json" <<END
{"id": "DEBIAN-$1", "affected": [{"package": {"ecosystem": "Debian:12", "name": "$2"},
	"ranges": [{"type": "ECOSYSTEM", "events": [{"introduced": "0"}, {"fixed": "$3"}]}]}]}
END
	zip -qj "$dir/all.zip" "$dir/record.json"
	busybox httpd -f -p $address -h "$TEST_DIR/osv" &
	export MUSTER_ADVISORIES_URL=http://$address
	wait_until curl -f $MUSTER_ADVISORIES_URL/Debian/record.json
}
