#!/bin/sh
# Installs the Muster agent from a node, and enrolls this machine.
#
# It downloads one package, checks its SHA-256, installs it, writes /etc/muster-agent, starts the service muster-agent
# and waits for the result. You can run it again. Only the last line does anything, so a partial download is harmless.

usage() {
	cat <<'END'
Usage: sh install.sh [OPTION...]      or      curl -fsS NODE/agent/install.sh | sh -s -- [OPTION...]

  --token-file FILE   the enrollment token (- reads standard input); default: the file in MUSTER_ENROLL_TOKEN_FILE,
                      the value of MUSTER_ENROLL_TOKEN, or a question. An enrolled machine needs none.
  --discover ORG/ENV  instead of a token: ask to join this environment, and wait there to be accepted
  --trust FINGERPRINT with --discover: what muster agent discovery prints, or first-use
  --node URL          where to download the agent; default: the node that this script came from
  --bus URL           address of the bus, may be repeated; default: the configured addresses, or else the node's
  --name NAME         name of the host; default: this machine's host name
  --wait SECONDS      how long to wait for the agent to connect; default: 90
  --no-start          only install and configure: the agent enrolls at the next boot. For installers and images
  --uninstall         remove the agent with its configuration, keys and state; applications stay

The service keeps using the proxy in HTTPS_PROXY, ALL_PROXY and NO_PROXY: see /etc/muster-agent/environment.

Exit status: 0 done or waiting to be accepted, 1 failed, 64 wrong usage.
END
}

# The node fills in these values.
node_values() {
	node='@NODE@'
	node_bus='@BUS@'
	checksums='
@CHECKSUMS@'
}

systemd_unit() {
	cat <<'END'
@SYSTEMD@
END
}

openrc_script() {
	cat <<'END'
@OPENRC@
END
}

sysv_script() {
	cat <<'END'
@SYSV@
END
}

fail() {
	printf 'install.sh: %s\n' "$1" >&2
	exit "${2:-1}"
}

has() { command -v "$1" >/dev/null 2>&1; }

add_bus() {
	case $1 in
	*[!]A-Za-z0-9.:/_%[-]*) ;;
	amqp://?* | amqps://?*) bus="${bus:+$bus, }\"$1\"" && return ;;
	esac
	fail "--bus: specify an address like amqps://muster.example.org:5671" 64
}

parse_options() {
	unset token # it would stay exported
	token=${MUSTER_ENROLL_TOKEN:-} token_file=${MUSTER_ENROLL_TOKEN_FILE:-} bus='' name='' wait=90 uninstall='' no_start=''
	discover='' trust=''
	unset MUSTER_ENROLL_TOKEN
	while [ $# -gt 0 ]; do
		option=${1%%=*} value=${1#*=}
		case $1 in
		--token-file | --discover | --trust | --node | --bus | --name | --wait)
			[ $# -gt 1 ] || fail "$1 needs a value" 64
			value=$2
			shift
			;;
		esac
		case $option in
		--token-file) token_file=$value ;;
		--discover) discover=$value ;;
		--trust) trust=$value ;;
		--node) node=$value ;;
		--bus) add_bus "$value" ;;
		--name) name=$value ;;
		--wait) wait=$value ;;
		--no-start) no_start=yes ;;
		--uninstall) uninstall=yes ;;
		-h | --help) usage && exit ;;
		-*) fail "unknown option $option; see --help" 64 ;;
		*) fail "there are no arguments, only options; see --help" 64 ;;
		esac
		shift
	done
	case $name in *[!A-Za-z0-9._-]*) fail "--name: use only letters, digits, dots and dashes" 64 ;; esac
	case $wait in '' | 0* | *[!0-9]*) fail "--wait: specify a number of seconds, 1 or more" 64 ;; esac
	[ -n "$discover$trust" ] || return 0
	[ -z "$token$token_file" ] || fail "give a token or --discover, not both" 64
	case $discover in */*/* | *[[:cntrl:]]*) false ;; ?*/?*) ;; *) false ;; esac || fail "--discover: specify ORGANIZATION/ENVIRONMENT" 64
	case $trust in '' | *[!A-Za-z0-9._-]*) fail "--trust: specify the fingerprint that muster agent discovery prints, or first-use" 64 ;; esac
}

# Sets proxy to the lines for the service's environment file, which both systemd and sh must be able to read.
read_proxy() {
	proxy=''
	set -- "${https_proxy:-${HTTPS_PROXY:-}}" "${all_proxy:-${ALL_PROXY:-}}" "${no_proxy:-${NO_PROXY:-}}"
	[ -n "$1$2" ] || return 0
	case "$*" in *[\'[:cntrl:]]*) fail "the proxy variables contain a quote or a control character: percent-encode it" 64 ;; esac
	proxy=$(printf "HTTPS_PROXY='%s'\nALL_PROXY='%s'\nNO_PROXY='%s'" "$@")
}

# Runs this script again through sudo, which is possible if it is a file.
become_root() {
	if ! has sudo || ! grep -qs '^# Installs the Muster agent' "$0"; then
		fail "run this as root, for example: curl -fsS $node/agent/install.sh | sudo sh"
	fi
	# sudo drops the proxy, and would log its password if the variables were named here.
	[ -n "$token$token_file" ] || exec sudo ${proxy:+-E} sh "$0" "$@"
	[ -z "$token_file" ] || exec sudo ${proxy:+-E} sh "$0" "$@" --token-file "$token_file"
	printf '%s\n' "$token" | sudo ${proxy:+-E} sh "$0" "$@" --token-file -
	exit
}

detect_system() {
	[ "$(uname -s)" = Linux ] || fail "the agent runs only on Linux"
	# shellcheck source=/dev/null
	system=$(. /etc/os-release && echo "${ID:-} ${ID_LIKE:-}") || system=$(uname -s)
	case " $system " in
	*" debian "* | *" ubuntu "*) format=deb arch=$(dpkg --print-architecture) ;;
	*" fedora "* | *" rhel "* | *suse*) format=rpm arch=$(uname -m) ;;
	*) format='' arch=$(uname -m) ;; # the plain binary
	esac
	case $arch in
	x86_64) arch=amd64 ;;
	aarch64) arch=arm64 ;;
	esac
}

# What runs decides. In an image, which does not run, what is installed decides.
detect_init() {
	if [ -d /run/systemd/system ]; then
		init=systemd
	elif [ -e /run/openrc/softlevel ]; then
		init=openrc
	elif [ -z "$no_start$uninstall" ]; then
		init=sysv
		if ! grep -qsx init /proc/1/comm || ! { has update-rc.d || has chkconfig; }; then
			fail "neither systemd, OpenRC nor System V is running: download $node/agent/muster-agent-linux-$arch and start it yourself"
		fi
	elif [ ! -e /sbin/init ] || readlink /sbin/init | grep -q systemd; then
		init=systemd
	elif has openrc-run; then
		init=openrc
	else
		init=sysv
	fi
}

# Only commands that are built into the shell get the token, so it is in no argument list.
read_token() {
	if [ -n "$token_file" ]; then
		token=$(cat -- "$token_file") || fail "the token file cannot be read"
	elif [ -z "$token" ]; then
		if [ -e "$identity" ] || [ -n "$discover" ] || grep -qs '^discover:' "$config"; then return 0; fi
		terminal=$(stty -g 2>/dev/null </dev/tty) ||
			fail "the enrollment token is missing: set MUSTER_ENROLL_TOKEN or pass --token-file; muster token create makes one" 64
		stty -echo </dev/tty
		printf 'Enrollment token (not shown): ' >/dev/tty
		read -r token </dev/tty || :
		stty "$terminal" </dev/tty
		echo >/dev/tty
	fi
	token=$(printf '%s\n' "$token" | grep -o 'muster-enroll-1\.[A-Za-z0-9_-]*') ||
		fail "that is not an enrollment token: muster token create --token-only prints one"
}

# The node's certificate may be of a CA that this machine does not know. Nothing secret is sent, and nothing that
# arrives is trusted: this script has the checksums of the packages, and the token pins the CA of the nodes' bus.
download() {
	if has curl; then
		curl -fsSgk --connect-timeout 20 --speed-time 60 --retry 3 -o "$work/$1" "$node/agent/$1"
	elif ! has wget && has python3; then # a minimal image with cloud-init
		python3 -c 'import shutil, ssl, sys, urllib.request as r
response = r.urlopen(sys.argv[1], timeout=60, context=ssl._create_unverified_context())
shutil.copyfileobj(response, sys.stdout.buffer)' "$node/agent/$1" >"$work/$1"
	elif ! wget --version >/dev/null 2>&1; then # BusyBox, some builds of which crash on -T
		wget -q --no-check-certificate -O "$work/$1" "$node/agent/$1"
	else
		wget -nv --no-check-certificate -T 60 -t 3 -O "$work/$1" "$node/agent/$1"
	fi || fail "$node/agent/$1 cannot be downloaded; if this address is wrong, set public-url on the nodes"
}

find_bus() {
	if [ -n "$bus" ] || grep -qs '^bus:' "$config"; then return; fi
	if [ -z "$node_bus" ]; then
		download bus
		node_bus=$(grep -x 'amqps://[^[:space:]]*' "$work/bus") || fail "the node names no bus: pass --bus"
	fi
	for url in $node_bus; do add_bus "$url"; done
}

checksum() { printf '%s\n' "$checksums" | sed -n "s/  $1\$//p"; }

matches() { [ -f "$1" ] && [ "$(sha256sum <"$1")" = "$(checksum "$2")  -" ]; }

apt_get() { DEBIAN_FRONTEND=noninteractive apt-get -qqy -o Dpkg::Use-Pty=0 -o DPkg::Lock::Timeout=600 "$@"; }

is_installed() {
	case $format in
	deb) dpkg -s muster-agent | grep -q '^Status: .* installed$' ;;
	rpm) rpm -q --quiet muster-agent ;;
	esac 2>/dev/null
}

is_current() { is_installed && matches /usr/bin/muster-agent "muster-agent-linux-$arch"; }

# apt also fails for other packages that it tries to configure, so the result decides.
install_package() {
	if is_current; then return; fi
	echo "Installing $node/agent/$package"
	download "$package"
	matches "$work/$package" "$package" ||
		fail "$package has a wrong SHA-256, and nothing was installed. If the nodes are being upgraded, try again afterwards"
	case $format in
	'') install -m 755 "$work/$package" /usr/bin/.muster-agent.new && mv /usr/bin/.muster-agent.new /usr/bin/muster-agent ;;
	deb) apt_get -o APT::Sandbox::User=root --reinstall --allow-downgrades --no-remove install "$work/$package" ;;
	rpm) rpm -U --nosignature --oldpackage --replacepkgs "$work/$package" ;;
	esac </dev/null >"$work/log" 2>&1 && return
	is_current || fail "the package was not installed: $(cat "$work/log")"
	printf 'install.sh: the agent is installed, but the package manager reports other problems: %s\n' "$(cat "$work/log")" >&2
}

# Replaces one key of the configuration, with the lines of its list, and keeps the others.
set_key() {
	[ -e "$config" ] || echo '# The keys are the flags in muster-agent run --help.' >"$config"
	cp -p "$config" "$config.new" # for its mode: it may hold the password of a proxy
	skip=''
	while IFS= read -r line || [ -n "$line" ]; do
		case $line in "$1":*) skip=yes ;; [a-z]*) skip='' ;; esac
		case $skip,$line in ,* | yes,'#'*) printf '%s\n' "$line" ;; esac
	done <"$config" >"$config.new"
	printf '%s: %s\n' "$1" "$2" >>"$config.new"
	mv "$config.new" "$config"
}

# Keeps the other variables of the file. Only root may read it, because a proxy may have a password.
save_proxy() (
	umask 077
	grep -Esv '^(HTTPS|ALL|NO)_PROXY=' "$etc/environment" >"$etc/environment.new" || :
	printf '%s\n' "$proxy" >>"$etc/environment.new"
	mv "$etc/environment.new" "$etc/environment"
)

configure() {
	mkdir -p "$etc"
	[ -z "$proxy" ] || save_proxy
	[ -z "$token" ] || (umask 077 && rm -f "$etc/token" && printf '%s\n' "$token" >"$etc/token")
	[ -z "$bus" ] || set_key bus "[$bus]"
	[ -z "$name" ] || set_key name "\"$name\""
	[ -n "$discover" ] || return 0
	rm -f "$etc/token" # the agent would prefer it
	set_key discover "'$(printf '%s\n' "$discover" | sed "s/'/''/g")'"
	set_key trust "\"$trust\""
}

enable_service() {
	if [ "$init" = systemd ]; then
		[ -n "$format" ] || systemd_unit >"$unit"
		systemctl -q ${no_start:+--no-reload} enable muster-agent
		return
	fi
	"${init}_script" >"$work/script"
	install -m 755 "$work/script" "$init_script"
	mkdir -p /etc/logrotate.d
	printf '%s\n' "$log {" 'size 1M' 'rotate 4' copytruncate missingok '}' >/etc/logrotate.d/muster-agent
	if [ "$init" = openrc ]; then
		rc-update -q add muster-agent default
	elif has update-rc.d; then
		update-rc.d muster-agent defaults
	else
		chkconfig --add muster-agent
	fi
}

remove_init_script() {
	"$init_script" stop </dev/null || :
	if [ "$init" = openrc ]; then
		rc-update -q del muster-agent default || :
	elif has update-rc.d; then
		update-rc.d -f muster-agent remove
	else
		chkconfig --del muster-agent
	fi
	rm -f "$init_script"
}

not_connected() {
	muster-agent doctor >&2 || :
	fail "the agent has not connected within $wait seconds. It keeps trying: see $1"
}

# has_arrived succeeds, and prints the agent's status, once the agent is connected or waits to be accepted.
has_arrived() {
	read -r phase status 2>/dev/null <"$progress" || return 1
	case $phase in
	connected | waiting) printf '%s\n' "$status" ;;
	*) return 1 ;;
	esac
}

start_init_script() {
	"$init_script" stop </dev/null >/dev/null 2>&1 || :
	rm -f "$progress"
	logged=$(wc -c 2>/dev/null <"$log") || logged=0
	"$init_script" start </dev/null
	echo "Waiting for the agent to connect"
	deadline=$(($(date +%s) + wait))
	until has_arrived; do
		# An init script doesn't tell that the agent has exited. But a running agent logs only JSON objects, so any
		# other line is its last word.
		if tail -c "+$((logged + 1))" "$log" | grep '^[^{]' >&2; then
			if [ ! -e "$identity" ]; then # it would repeat the refused request for ever
				remove_init_script
				rm -f "$etc/token"
			fi
			fail "the agent has stopped: correct the cause, then run this again"
		fi
		[ "$(date +%s)" -lt "$deadline" ] || not_connected "$log"
		sleep 0.5
	done
}

property() { systemctl show --value -p "$1" muster-agent; }

agent_failed() {
	if [ ! -e "$identity" ]; then # it would repeat the refused request for ever
		systemctl -q disable --now muster-agent
		rm -f "$etc/token"
	fi
	journalctl --sync || :
	journalctl -q -o cat -t muster-agent --since "@$started" | grep -v '"level":"INFO"' | tail -n 5 >&2
	fail "the agent has stopped: correct the cause, then run this again"
}

start_unit() {
	started=$(date +%s)
	systemctl restart muster-agent || agent_failed
	echo "Waiting for the agent to connect"
	deadline=$(($(date +%s) + wait)) pid=$(property MainPID)
	until has_arrived; do
		if [ "$pid" = 0 ] || [ "$pid" != "$(property MainPID)" ]; then agent_failed; fi
		[ "$(date +%s)" -lt "$deadline" ] || not_connected "journalctl -u muster-agent"
		sleep 0.3
	done
}

remove_binary() {
	if [ -e "$unit" ]; then systemctl -q disable --now muster-agent; fi
	rm -rf "$unit" /usr/bin/muster-agent /usr/bin/.muster-agent.* "$etc" /var/lib/muster-agent /etc/logrotate.d/muster-agent
	find /var/log/ -maxdepth 1 -name 'muster-agent.log*' -exec rm {} +
}

remove_agent() {
	[ ! -e "$init_script" ] || remove_init_script
	case $format in
	'') remove_binary ;;
	deb) if dpkg -s muster-agent >/dev/null 2>&1; then apt_get purge muster-agent || dpkg --purge muster-agent; fi ;; # apt may stop at another package
	rpm) if is_installed; then rpm -e muster-agent; fi ;;
	esac </dev/null
	[ ! -e /usr/bin/muster-agent ] || fail "/usr/bin/muster-agent is not from a package: stop and remove it yourself"
	echo "The agent is removed. To tell the orchestrator: muster machine forget HOST"
}

clean_up() {
	[ -z "$terminal" ] || stty "$terminal" </dev/tty
	[ -z "$work" ] || rm -rf "$work"
}

main() {
	set -euf
	umask 022
	export LC_ALL=C PATH="$PATH:/usr/sbin:/sbin"
	etc=/etc/muster-agent identity=/var/lib/muster-agent/identity.json terminal='' work=''
	config=$etc/agent.yaml log=/var/log/muster-agent.log progress=/var/lib/muster-agent/progress
	init_script=/etc/init.d/muster-agent unit=/etc/systemd/system/muster-agent.service
	trap clean_up EXIT
	trap 'exit 1' HUP INT TERM
	node_values
	parse_options "$@"
	read_proxy
	detect_system
	package=muster-agent-linux-$arch${format:+.$format}
	[ -n "$uninstall$(checksum "$package")" ] ||
		fail "the node has no package $package. Packages for amd64 and arm64 come with the server's package; or run make packages, and start the node with --agent-packages dist/agent"
	[ "$(id -u)" = 0 ] || become_root "$@"
	detect_init
	if [ -n "$uninstall" ]; then
		remove_agent
		return
	fi
	read_token
	work=$(mktemp -d)
	enrolled=$(cat "$identity" 2>/dev/null) || :
	find_bus
	install_package
	configure
	enable_service
	[ -z "$no_start" ] || return 0
	if [ "$init" = systemd ]; then start_unit; else start_init_script; fi
	rm -f "$etc/token" # it could enroll other machines
	if [ -n "$token" ] && [ -n "$enrolled" ] && [ "$enrolled" = "$(cat "$identity")" ]; then
		echo "This machine was enrolled already, so the token was not used."
	fi
}

{ main "$@"; }
