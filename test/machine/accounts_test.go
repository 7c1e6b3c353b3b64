//go:build lab

package machine

import (
	"fmt"
	"strings"
	"testing"
)

const (
	// secretHash is the hash of the password "secret".
	secretHash = "$6$test$rnT8UnIvMBn2IANap7HYxzu05AnQ/tmpfwbcyXA5eBDlKtxl9.Xw8kHphC9msuU1o8K.L1PdgsHMSD/KLddaP1"
	// sshAs prints whether the guest's key can log in as a user.
	sshAs = "ssh -i /root/key -o StrictHostKeyChecking=no -o BatchMode=yes %s@localhost true 2>/dev/null && echo in || echo out"
)

func TestRemovedAccessIsGoneAndHardeningApplies(t *testing.T) {
	r := start(t)
	r.offer("openssh-server", "memcached", "cron")
	r.sh(`apt-get -qy install --no-install-recommends openssh-server cron; ssh-keygen -q -t ed25519 -N '' -f /root/key
		echo "127.0.1.1 $(hostname)" >>/etc/hosts`)
	r.createFromLibrary("base")
	r.muster("setting", "set", "base_time_sync", "false", "--host", host)
	r.muster("app", "install", "base", host)

	r.behavior("EmptyListRemovesTheLastGroup", removesLastGroup)
	r.behavior("UserWithDataIsLockedAndCanReturn", locksRetainedUser)
	r.behavior("DroppedListTakesBackOnlyItsOwnGrants", takesBackGrants)
	r.behavior("AddedAttributesAreReverted", revertsAddedAttributes)
	r.behavior("AddedPasswordIsRevertedUnlessItWasChanged", revertsAddedPassword)
	r.behavior("AddedIDsHoldAndServiceStateAreReverted", revertsAddedIDsAndStates)
	r.behavior("DroppedUserReturnsWithWhatNobodyDeclared", returnsWithUndeclaredState)
	r.behavior("RemovedUserLeavesNothingToInherit", leavesNothingToInherit)
	r.behavior("AccountsPermissionsAndFactsOfAHardeningRole", hardens)
	r.behavior("PermissionsThatBecameRecursiveAreRestored", restoresAddedMatches)
	r.behavior("HandlersPrecedeLateCommandsAndOptionsSwitchOff", ordersHandlers)
}

// setAdmins sets base_admins, in which KEY stands for the guest's key, and returns the output.
func (r *rig) setAdmins(admins string) string {
	r.t.Helper()
	admins = strings.ReplaceAll(admins, "KEY", r.sh("cat /root/key.pub"))
	return r.muster("setting", "set", "base_admins", admins, "--host", host)
}

func removesLastGroup(r *rig) {
	r.setAdmins(`[{"name": "eve", "sudo": "none", "groups": ["sudo"]}]`)
	r.expect("id -Gn eve", "eve sudo")
	r.setAdmins(`[{"name": "eve", "sudo": "none", "groups": []}]`)
	r.contains(r.sh("sudo -l -U eve"), "not allowed")

	r.sh("gpasswd -a eve sudo")
	r.waitMuster([]string{"drift", "list", host}, "users/eve")
	r.muster("drift", "reapply", host)
	r.expect("id -Gn eve", "eve")
}

func locksRetainedUser(r *rig) {
	const fay = `[{"name": "fay", "sudo": "password", "groups": ["sudo"], "keys": ["KEY"]}]`
	r.muster("setting", "set", "base_passwords", `{"fay": "`+secretHash+`"}`, "--host", host)
	r.setAdmins(fay)

	// She adds a key of her own, and leaves a process behind that ignores SIGTERM.
	r.sh(`touch ~fay/.bash_history; install -o fay /root/key.pub ~fay/.ssh/authorized_keys2
		systemd-run --uid fay sh -c 'trap "" TERM; touch /tmp/running; while :; do sleep 1; done'`)
	r.waitSh("test -e /tmp/running")
	r.expect(fmt.Sprintf(sshAs, "fay"), "in")

	r.contains(r.setAdmins(`[]`), "kept user fay (it owns /home/fay, so it is locked")
	r.expect(fmt.Sprintf(sshAs, "fay")+"; id -Gn fay; passwd -S fay | cut -d' ' -f2; pgrep -u fay || echo none",
		"out\nfay\nL\nnone")

	r.setAdmins(fay)
	r.expect(fmt.Sprintf(sshAs, "fay")+"; passwd -S fay | cut -d' ' -f2", "in\nP")
}

func takesBackGrants(r *rig) {
	const groups = "id -Gn kim | tr ' ' '\\n' | sort | xargs"
	edit := func(app, user, group string) []string {
		doc := fmt.Sprintf("users: [{name: kim, %s}]\ngroups: [{name: staff, %s}]", user, group)
		return []string{"app", "edit", "-f", r.local(app+".yaml", doc)}
	}

	r.sh("useradd kim")
	r.install(`{"format": 2, "name": "one", "users": [{"name": "kim"}]}`)
	r.sh("usermod -G audio,video kim")
	r.muster(edit("one", "groups: [audio, sudo]", "")...)
	r.contains(r.muster(append(edit("one", "", ""), "--dry-run")...), `to ["audio"]`)
	r.muster(edit("one", "", "")...)
	r.expect(groups, "audio kim")

	// From then on, the groups are unmanaged again.
	r.sh("usermod -G games kim")
	r.muster("host", "reapply", host)
	r.muster(edit("one", "", "members: [kim]")...)
	r.expect(groups, "games kim staff")
	r.muster(edit("one", "", "")...)
	r.expect(groups, "games kim")

	// Another application that omits the list takes nothing back, and a membership stays while its group declares it.
	r.muster(edit("one", "groups: [staff, sudo]", "")...)
	r.install(`{"format": 2, "name": "two", "users": [{"name": "kim"}]}`)
	r.expect(groups, "kim staff sudo")
	r.muster(edit("one", "", "members: [kim]")...)
	r.expect(groups, "kim staff")

	// In ComodIT's format, an empty list changes nothing.
	r.install(`{"name": "old", "users": [{"name": "ned", "groups": ["games"]}]}`)
	r.muster("app", "edit", "old", "-f", r.local("old.json", `{"users": [{"name": "ned", "groups": []}]}`))
	r.muster("host", "reapply", host)
	r.expect("id -Gn ned", "ned games")
}

func revertsAddedAttributes(r *rig) {
	const (
		state = "getent passwd pat; getent shadow pat | cut -d: -f2,4-; ls ~pat; stat -c %a /etc/pat"
		doc   = "users: [{name: pat, %s}]\nfiles: [{path: /etc/pat, content: x, %s}]"
	)
	edit := func(user, file string, flags ...string) string {
		return r.muster(append([]string{"app", "edit", "-f", r.local("pat.yaml", fmt.Sprintf(doc, user, file))}, flags...)...)
	}

	r.muster("app", "create", "-f", r.local("pat.yaml", fmt.Sprintf(doc, "", "")))
	r.muster("app", "install", "pat", host)
	r.sh("usermod -p '$6$own$choice' -e 2099-01-01 pat; touch ~pat/data")
	before := r.sh(state)
	edit(`expires: "2020-01-01", home: /srv/pat, shell: /bin/false, loginGroup: games, passwordMaxDays: 1`, `mode: "666"`)
	plan := edit("", "", "--dry-run")
	edit("", "")
	r.expect(state, before)
	r.contains(plan, "2099-01-01")
	r.contains(plan, "0644")

	// A lock and an expiry share a field, so neither may count as what the other has replaced.
	edit("accountLocked: true", "")
	edit(`accountLocked: true, expires: "2020-01-01"`, "")
	edit(`expires: "2020-01-01"`, "")
	edit("", "")
	r.expect(state, before)

	// A password that was already locked stays locked.
	r.sh("passwd -l pat")
	before = r.sh(state)
	edit("accountLocked: true", "")
	edit("", "")
	r.expect(state, before)
}

func revertsAddedPassword(r *rig) {
	const (
		hash  = "getent shadow sam | cut -d: -f2"
		added = `password: "` + secretHash + `"`
		own   = "$6$own$earlier"
	)
	var output string
	edit := func(versions ...string) {
		for _, attributes := range versions {
			file := r.local("sam.yaml", "users: [{name: sam, "+attributes+"}]")
			output += r.muster("app", "edit", "-f", file, "--dry-run") + r.muster("app", "edit", "-f", file)
		}
	}

	r.install(`{"format": 2, "name": "sam", "users": [{"name": "sam"}]}`)
	edit("keepPassword: true, "+added, "keepPassword: true, password: unused", "keepPassword: true")
	r.expect(hash, "!")

	r.sh("usermod -p '" + own + "' sam")
	edit(added, "password: rotated, accountLocked: true", "")
	r.expect(hash, own)
	edit("accountLocked: true", "accountLocked: true, "+added, "")
	r.expect(hash, own)

	edit(added)
	r.expect("grep -rlF '"+own+"' /var/lib/muster* /var/log | xargs stat -c '%U %a' | sort -u", "root 600")
	r.sh("passwd -l sam")
	edit("")
	r.expect(hash, "!"+own)

	edit(added)
	r.sh("usermod -p '$6$own$later' sam")
	edit("")
	r.expect(hash, "$6$own$later")
	r.contains(output, "password is no longer declared, but keeps its current value")
	if strings.Contains(output, "$6$own") {
		r.t.Errorf("the output has a hash:\n%s", output)
	}
}

func revertsAddedIDsAndStates(r *rig) {
	const (
		state = `getent passwd una; getent group crew; stat -c %u ~una; apt-mark showhold
			systemctl show -p ActiveState -p UnitFileState cron`
		doc = `{users: [{name: una, %s}], groups: [{name: crew, %s}], packages: [{name: cron, %s}],
  services: [{name: cron, enabled: %s}]}`
	)
	original := fmt.Sprintf(doc, "", "", "", "null")
	addAndRevert := func(attributes ...any) {
		before := r.sh(state)
		r.muster("app", "edit", "-f", r.local("una.yaml", fmt.Sprintf(doc, attributes...)))
		r.muster("app", "edit", "-f", r.local("una.yaml", original))
		r.expect(state, before)
	}

	r.muster("app", "create", "-f", r.local("una.yaml", original))
	r.muster("app", "install", "una", host)
	r.sh("systemctl disable --now cron")
	addAndRevert("uid: 4321, fullName: Una", "gid: 4322", "hold: true", "true")
	r.sh("systemctl enable --now cron")
	addAndRevert("", "", "", "false")

	// A service that waits for its socket looks disabled and stopped.
	r.sh("systemctl disable --now ssh; systemctl enable --now ssh.socket")
	r.install(`{"format": 2, "name": "sshd", "services": [{"name": "ssh"}]}`)
	r.muster("app", "edit", "-f", r.local("sshd.yaml", "services: [{name: ssh, enabled: true}]"))
	r.contains(r.muster("app", "edit", "--dry-run", "-f", r.local("sshd.yaml", "services: [{name: ssh, enabled: null}]")),
		"enabled is no longer declared, but keeps its current value")
	r.muster("app", "uninstall", "sshd", host)
	r.sh("systemctl disable --now ssh.socket; systemctl enable --now ssh")
}

func returnsWithUndeclaredState(r *rig) {
	const state = "id -Gn lea; getent shadow lea max | cut -d: -f2,8; crontab -l -u max 2>&1 || true"
	r.setAdmins(`[{"name": "lea"}, {"name": "max", "groups": ["sudo"]}]`)
	r.sh("usermod -G audio -p '$6$own$choice' lea; echo '@daily true' | crontab -u max -")
	before := r.sh(state)

	r.setAdmins(`[]`)
	r.expect("getent shadow lea max | cut -d: -f8; getent group audio | grep -c lea || true", "1\n1\n0")
	r.setAdmins(`[{"name": "lea"}, {"name": "max"}]`)
	r.expect(state, before)
	r.expect("id -Gn max", "max")
}

func restoresAddedMatches(r *rig) {
	const modes = "stat -c %a /srv/tree /srv/tree/file"
	r.sh("install -d -m 755 /srv/tree; install -m 644 /dev/null /srv/tree/file")
	r.muster("app", "create", "-f", r.local("tree.yaml", `permissions: [{path: /srv/tree, mode: "700"}]`))
	r.muster("app", "install", "tree", host)
	r.muster("app", "edit", "-f", r.local("tree.yaml", `permissions: [{path: /srv/tree, mode: "700", recursive: true}]`))
	r.expect(modes, "700\n700")
	r.muster("app", "uninstall", "tree", host)
	r.expect(modes, "755\n644")
}

func leavesNothingToInherit(r *rig) {
	r.setAdmins(`[{"name": "hal", "keys": ["KEY"]}]`)
	r.muster("setting", "set", "base_groups", `["auditors"]`, "--host", host)
	uid := r.sh("id -u hal")
	r.sh(`install -o hal /root/key.pub ~hal/.ssh/authorized_keys2; echo '@daily true' | crontab -u hal -
		systemd-run --uid hal sleep 600; install -g auditors -m 640 /dev/null /srv/audit; install -d -o hal -g hal /srv/hal`)
	r.setAdmins(`[]`)
	r.muster("setting", "set", "base_groups", `[]`, "--host", host)
	r.muster("setting", "set", "base_removed_users", `["hal"]`, "--host", host)
	r.sh("! getent passwd hal && ! getent group auditors")

	r.muster("setting", "set", "base_groups", `["interns"]`, "--host", host)
	r.setAdmins(`[{"name": "gus"}]`)
	r.expect("stat -c '%U %G' /home/hal /srv/hal /srv/audit", "UNKNOWN UNKNOWN\nUNKNOWN UNKNOWN\nroot UNKNOWN")
	r.contains(r.musterFails("setting", "set", "base_admins", `[{"name": "ivy", "uid": `+uid+`}]`, "--host", host),
		"belonged to the removed user hal")

	// An account with the same name gets the files back, but not the keys or the jobs.
	r.setAdmins(`[]`)
	r.muster("setting", "set", "base_removed_users", `[]`, "--host", host)
	r.setAdmins(`[{"name": "hal"}]`)
	r.expect(fmt.Sprintf(sshAs, "hal")+"; id -u hal; crontab -l -u hal 2>&1 || true", "out\n"+uid+"\nno crontab for hal")
}

const hardening = `
defaults: {locked: false}
packages: [{name: memcached, recommends: false}]
users:
  - name: deploy
    groups: [memcache, team]
    password: "` + secretHash + `"
    keepPassword: true
    expires: "2099-12-31"
    passwordMaxDays: 90
    passwordWarnDays: -1
    accountLocked: ${locked}
groups:
  - {name: cache, system: true, members: [memcache]}
  - {name: team, members: [deploy, daemon]}
permissions:
  - {path: /srv/drop, recursive: true, owner: root, mode: "go-w,u+r"}
  - {path: /etc/not-installed.conf, mode: "600"}
sysctl:
  - {key: net.none, value: "1", optional: true}
files:
  - path: /etc/facts
    content: "${_facts['package.memcached']!'none'} ${_facts['mount./proc']}"
`

func hardens(r *rig) {
	const (
		shadow = "getent shadow deploy | cut -d: -f5,6,8"
		drop   = "stat -c '%U %a' /srv/drop/tool /srv/target"
	)
	r.sh(`install -d -o daemon /srv/drop; install -o daemon -m 4377 /bin/true /srv/drop/tool
		install -o daemon -m 666 /dev/null /srv/target; runuser -u daemon -- ln -s /srv/target /srv/drop/link`)
	r.muster("app", "create", "-f", r.local("hardening.yaml", hardening))
	r.muster("app", "install", "hardening", host)
	r.expect("id -Gn deploy | tr ' ' '\\n' | sort | xargs; id -Gn memcache; "+shadow,
		"deploy memcache team\nmemcache cache\n90::47481")
	r.expect(drop+"; test $(getent group cache | cut -d: -f3) -lt 1000", "root 755\ndaemon 666")
	r.waitSh(`test "$(cat /etc/facts)" = "$(dpkg-query -Wf '${Version}' memcached) proc"`)

	r.sh("usermod -p '$6$own$choice' deploy")
	r.changesNothing()
	r.muster("setting", "set", "locked", "true", "--host", host)
	r.expect("getent shadow deploy | cut -d: -f2,8", "!$6$own$choice:1")
	r.muster("setting", "set", "locked", "false", "--host", host)
	r.expect("getent shadow deploy | cut -d: -f2,8", "$6$own$choice:47481")

	r.sh("gpasswd -a bin team; install -m 666 /dev/null /etc/not-installed.conf")
	r.waitMuster([]string{"drift", "list", host}, "groups/team", "/etc/not-installed.conf needs mode 0600")
	r.muster("drift", "reapply", host)
	r.sh("usermod -p '" + secretHash + "' deploy") // with its own password, the account would only be locked
	r.muster("app", "uninstall", "hardening", host)
	r.sh("! getent passwd deploy && ! getent group team && ! getent group cache && test $(stat -c %U /srv/drop) = daemon")
}

const clientOfListener = `
drift: enforce
defaults: {port: 1, option: true}
directories: [{path: /etc/option, ensure: "${option?then('present', 'absent')}"}]
files:
  - {path: /etc/port, content: "${port}", notify: restart listener}
  - {path: /etc/option/file, content: x, when: "${option}"}
  - {path: /etc/unrelated, content: "${option?c}"}
commands:
  - name: client
    place: after-services
    environment: {PORT: "${port}"}
    check: test "$(cat /run/port)" = "$PORT"
    run: exit 1
`

func ordersHandlers(r *rig) {
	const process = "systemctl show -p MainPID listener"
	r.write("/etc/systemd/system/listener.service",
		"[Service]\nExecStartPre=-/bin/cp /etc/port /run/port\nExecStart=/bin/sleep infinity\n")
	r.sh("systemctl start listener")
	r.muster("app", "create", "-f", r.local("client.yaml", clientOfListener))
	r.muster("app", "install", "client", host)
	r.muster("setting", "set", "port", "2", "--host", host)

	// Neither a change nor a correction of another file restarts the service.
	before := r.sh(process)
	r.muster("setting", "set", "option", "false", "--host", host)
	r.sh("test ! -e /etc/option; echo edited >/etc/unrelated")
	r.waitSh("grep -x false /etc/unrelated")
	r.changesNothing()
	r.expect(process, before)
}
