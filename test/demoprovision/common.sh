# shellcheck shell=bash
# What all demonstrations begin with.

# Prints a command and runs it.
run() {
	printf '\n$ %s\n' "$*"
	"$@" | tee output
}

# Ends the demonstration unless the last command has printed the expected string.
expect() { grep -q "$1" output || ! echo "expected: $1" >&2; }

# Waits until a condition holds.
await() {
	local end=$((SECONDS + 300))
	until "$@" >/dev/null 2>&1; do
		[ $SECONDS -lt $end ] || ! echo "timed out waiting for: $*" >&2 || exit 1
		sleep 0.3
	done
}

cat >welcome.yaml <<'END'
format: 1
name: welcome
files: [{name: motd, path: /etc/motd, mode: "644"}]
END
# shellcheck disable=SC2016 # a template
echo 'Welcome to ${_host.name} in ${_host.environment}.' >motd
