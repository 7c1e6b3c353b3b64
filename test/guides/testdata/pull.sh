# shellcheck shell=bash
# The setup and the hidden checks of docs/guides/pull-from-git.md.

# prepare_site enrolls two hosts, starts a Git server, and enters a checkout of the site shop.
prepare_site() {
	local host
	build_packages >/dev/null 2>&1
	start_cluster
	add_host Prod/web1 tier=web
	add_host Prod/web2 tier=web
	for host in deploy git; do
		copy_to $host "$TEST_DIR"/dist/muster_1.0.0_*.deb muster.deb
		copy_to $host "$(type -P sops)" /usr/local/bin/sops
		on_host $host 'chmod 755 /usr/local/bin/sops
			apt-get install -qy --no-install-recommends git openssh-server ./muster.deb >/dev/null 2>&1'
	done

	mkdir ~/.ssh
	ssh-keygen -qt ed25519 -N '' -f ~/.ssh/id_ed25519
	on_host git 'useradd -m git && systemctl start ssh &&
		runuser -l git -c "git init -q --bare shop.git; mkdir .ssh; cat >.ssh/authorized_keys"' <~/.ssh/id_ed25519.pub
	ssh-keyscan git.example.com >~/.ssh/known_hosts
	export GIT_SSH_COMMAND="ssh -i $HOME/.ssh/id_ed25519 -o UserKnownHostsFile=$HOME/.ssh/known_hosts"

	git init -q -b main shop
	cd shop || return
	git remote add origin git@git.example.com:shop.git
	git config push.default current
	mkdir applications
	cat >muster.yaml <<'END'
site: shop
organization: acme
roles:
  web: {hosts: tier=web, applications: [shop]}
END
	cat >applications/shop.yaml <<'END'
files: [{path: /etc/shop.env, mode: "600", content: "${db_password} v1"}]
END
}

# release VERSION [FLAG...] commits and pushes a new version of the application.
release() {
	sed -i -E "s/ v[0-9]+/ $1/" applications/shop.yaml
	git commit -qam "Release $1" "${@:2}"
	git push -qf
}

# pull [GUEST] runs the unit once, and prints what it has logged.
pull() {
	# shellcheck disable=SC2016 # the guest expands it
	on_host "${1:-deploy}" 'journalctl --cursor-file=cursor -n 1 >/dev/null; journalctl --cursor-file=cursor >/dev/null
		systemctl start muster-pull@shop; status=$?
		journalctl --sync; journalctl --cursor-file=cursor -o cat; exit $status'
}

# pull_fails TEXT succeeds if the unit fails with that message.
pull_fails() {
	fails pull | tee "$TEST_DIR/pull.log"
	grep -q "$1" "$TEST_DIR/pull.log"
	on_host deploy 'systemctl is-failed muster-pull@shop'
}

hosts_have() {
	on_host web1 "grep -qx 'correct-horse-battery $1' /etc/shop.env" &&
		on_host web2 "grep -qx 'correct-horse-battery $1' /etc/shop.env"
}

count() {
	muster "$@" -o name | wc -l
}

check_idle_runs() {
	local before
	hosts_have v1
	release v2
	wait_until hosts_have v2 # only the timer can have done this
	on_host deploy 'systemctl stop muster-pull@shop.timer'
	pull
	before=$(muster audit list -o json)
	pull
	test "$(muster audit list -o json)" = "$before"
}

check_failing_commit() {
	local rollouts
	echo 'commands: [{name: migrate, run: "echo >>/root/runs; false", check: "false"}]' >>applications/shop.yaml
	release v3
	pull_fails 'migrate.* failed'
	pull_fails 'has failed. Push a correction'
	rollouts=$(count rollout list)
	pull_fails 'migrate.* failed'
	test "$(count rollout list)" = "$rollouts"
	test "$(on_host web1 'wc -l <runs')" = 1

	sed -i /migrate/d applications/shop.yaml
	release v4
	pull
	hosts_have v4
}

check_bad_input() {
	local good revisions
	good=$(git rev-parse HEAD)

	# Applying the previous checkout would undo this edit.
	muster secret set db_password --generate --yes
	revisions=$(count revision list)
	release v5 --amend
	pull_fails 'which this checkout does not contain'

	git reset -q --hard "$good"
	echo 'nonsense: [' >>muster.yaml
	release v5
	pull_fails 'this is not YAML'

	git reset -q --hard "$good"
	mkdir vendor
	git update-index --add --cacheinfo "160000,$good,vendor"
	release v5
	pull_fails 'has submodules'

	git reset -q --hard "$good"
	git push -qf
	pull
	hosts_have v4
	test "$(count revision list)" = $((revisions + 1))

	muster secret set db_password --generate --yes
	git push -q origin :main
	pull_fails 'cannot fetch the branch main'
	git push -q
	on_host git 'systemctl stop ssh'
	pull_fails 'cannot fetch the branch main'
	on_host git 'systemctl start ssh'
	fails hosts_have v4

	prints 'must not run as root' on_host deploy /usr/share/muster/pull
	prints 'must not run as root' on_host deploy 'runuser -u muster /usr/share/muster/pull'
}

check_signatures() {
	echo "anna@example.com $(cat ~/.ssh/id_ed25519.pub)" | on_host deploy 'cat >/etc/muster/pull/signers
		echo ALLOWED_SIGNERS=/etc/muster/pull/signers >>/etc/muster/pull/shop.conf'
	git config gpg.format ssh
	ssh-keygen -qt ed25519 -N '' -f ~/.ssh/stranger
	release v5
	pull_fails 'is not signed'
	release v6 "-S$HOME/.ssh/stranger"
	pull_fails 'is not signed'
	release v7 "-S$HOME/.ssh/id_ed25519"
	pull
	hosts_have v7
	on_host deploy 'sed -i /ALLOWED_SIGNERS/d /etc/muster/pull/shop.conf'
}

# The Git server doubles as the second machine.
check_two_machines() {
	local revisions
	on_host deploy 'tar -cC / etc/muster/pull var/lib/muster-pull' | on_host git 'tar -xC /'
	revisions=$(count revision list)
	release v8

	# The slower machine may be refused once.
	pull git &
	pull || true
	wait $! || true
	pull git
	pull
	hosts_have v8
	test "$(count revision list)" = $((revisions + 1))
}

check_approvals() {
	muster env gates Prod --approval-above 0
	release v9
	for _ in {1..10}; do pull; done
	pull git
	test "$(count approval list --state waiting)" = 1
	test "$(count approval list --state withdrawn)" = 0

	release v10
	pull
	test "$(count approval list --state waiting)" = 1
	test "$(count approval list --state withdrawn)" = 1
	hosts_have v8
}

check_removal() {
	on_host deploy journalctl >"$TEST_DIR/journal"
	fails grep correct-horse "$TEST_DIR/journal"
	fails on_host deploy 'grep -r correct-horse /var/lib/muster-pull'
	on_host deploy 'systemctl start muster-pull@shop.timer && dpkg --purge muster'
	fails on_host deploy 'systemctl is-active muster-pull@shop.timer'
}
