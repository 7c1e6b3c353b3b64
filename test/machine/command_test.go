//go:build lab

package machine

import "testing"

func TestCommandsRunAsAccountsAndAreKilledCompletely(t *testing.T) {
	r := start(t)
	r.sh("groupadd logs; useradd -m -G logs deploy")
	script := r.local("who.sh", "#!/bin/bash -e\necho \"$(id -un) $(id -Gn) $HOME $1\"\ntouch /root/x\n")
	r.contains(r.musterFails("run", host, "--as", "deploy", "--script", script, "--", "a b"),
		"web1: deploy deploy logs /home/deploy a b", "Permission denied", "exit status 1")
	r.contains(r.musterFails("run", host, "--as", "nobody-here", "--", "id"), `user "nobody-here" does not exist`)

	r.contains(r.musterFails("run", host, "--max-runtime", "2s", "--", "sh", "-c",
		"trap '' TERM; sleep 1001 & sleep 1002"),
		"longer than its limit")
	const sleeping = `cat /proc/[0-9]*/cmdline 2>/dev/null | tr '\0' ' ' | grep -o 'sleep 100[0-9]' || true`
	r.expect(sleeping, "")

	r.muster("run", host, "--", "sh", "-c", "sleep 1003 &")
	r.contains(r.muster("run", host, "--", "sh", "-c",
		"echo >>/root/restarts; systemctl restart muster-agent; echo survived in $(cat /proc/self/cgroup)"),
		"survived in", "/muster-command-")
	r.expect(sleeping, "sleep 1003")

	r.waitMuster([]string{"host", "list", "agent:online", "-o", "name"}, host)

	// It seems to be online, so the broker holds the offer.
	r.sh("systemctl kill -s STOP muster-agent")
	r.contains(r.musterFails("run", host, "--expires", "2s", "--wait-offline", "--", "touch", "/root/late"), "not run")
	r.sh("mkdir /run/systemd/system/muster-agent.service.d; " +
		"printf '[Service]\\nRestart=no\\n' >/run/systemd/system/muster-agent.service.d/no.conf\n" +
		"systemctl daemon-reload; systemctl kill -s KILL muster-agent")
	r.guest.Reboot(t)
	r.muster("run", host, "--wait-offline", "--", "true")
	r.expect("test ! -e /root/late; wc -l </root/restarts", "1")
	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY", "IN_SYNC")

	r.write("/etc/muster-agent/agent.yaml", "session-users: [deploy]\n")
	r.sh("systemctl restart muster-agent")
	r.contains(r.musterFails("run", host, "--wait-offline", "--", "id"), `only as deploy, not as "root"`)
	r.contains(r.muster("run", host, "--as", "deploy", "--wait-offline", "--", "id", "-un"), "web1: deploy")
}

// With libpam-systemd, su moves to another scope and starts a new Unix session.
func TestCommandsHaveDirectoryGroupsAndCannotEscapeThroughSu(t *testing.T) {
	r := startWithSSHD(t)
	r.contains(r.muster("run", host, "--as", "dora", "--", "id", "-Gn"), "dora lab")
	r.contains(r.muster("run", host, "--", "sh", "-c", "echo score=$(cat /proc/self/oom_score_adj)"), "score=0")
	r.contains(r.musterFails("run", host, "--max-runtime", "3s", "--", "su", "ann", "-c",
		`trap 'touch ~/cleaned' EXIT TERM; cat /proc/self/cgroup; (trap '' TERM; setsid sleep 303 &); sleep 304; true`),
		"/session-", "killed")
	r.sh("test -e ~ann/cleaned; ! pgrep -f '^sleep 30[34]'")

	r.contains(r.musterFails("run", host, "--", "sh", "-c", "sleep 305 & kill -9 $PPID; wait"), "interrupted")
	r.sh("! pgrep -f '^sleep 305'")
}
