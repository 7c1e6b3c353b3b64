//go:build lab

package machine

import (
	"errors"
	"strings"
	"testing"
)

const sleeper = "[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n"

func TestAgentDoesNoHarm(t *testing.T) {
	r := start(t)
	r.sh("useradd gone; printf 'user=app\npassword=old\n' >/etc/db.ini; chmod 600 /etc/db.ini; echo other >/etc/list")
	r.install(`{"name":"shared","drift":"enforce","directories":[{"name":"d","path":"/srv/owned","owner":"gone"}],"resources":[
		{"collection":"ini","name":"p","attributes":{"path":"/etc/db.ini","key":"password","value":"new"}},
		{"collection":"lines","name":"l","attributes":{"path":"/etc/list","line":"ours"}}]}`)
	r.behavior("NothingIsWrittenOrStartedWhileItsMountIsMissing", missingMount)
	r.behavior("CorrectionDoesNotCreateASharedFileThatWasFound", func(r *rig) {
		r.sh("mv /etc/db.ini /etc/db.bak")
		r.waitMuster([]string{"drift", "list", host, "-o", "json"}, "the correction waits: /etc/db.ini is missing")
		r.sh("test ! -e /etc/db.ini; sed -i s/new/edited/ /etc/db.bak; mv /etc/db.bak /etc/db.ini")
		r.waitSh("grep -x password=new /etc/db.ini")
	})

	r.behavior("CorrectionWaitsForTheProgramThatWritesTheFile", func(r *rig) {
		r.sh("mkfifo /run/go; systemd-run -q sh -c '(echo first; cat /run/go; echo last) >/etc/list'")
		r.waitMuster([]string{"drift", "list", host, "-o", "json"}, "another program has /etc/list open for writing")
		r.sh("echo second >/run/go")
		r.waitSh("grep -x ours /etc/list")
		r.expect("xargs </etc/list", "first second last ours")
	})

	r.sh("userdel gone") // its report takes a while
	r.behavior("RenamedEntrySurvivesTheReleaseOfItsOldName", renamedEntry)
	r.behavior("FailedStartHasTheJournalAndTheOldServiceRunsAgain", failedSuccessor)
	r.behavior("DeletedUserIsDriftOfWhatItOwns", func(r *rig) {
		r.contains(r.waitDrift(1), "directories/d", "does not exist")
	})
}

func missingMount(r *rig) {
	r.write("/etc/systemd/system/db.service", sleeper)
	r.sh("mkdir /var/disk")
	r.install(`{"name":"db","drift":"enforce","driftWait":1,"driftAttempts":100,"services":[{"name":"db","enabled":true}],
		"directories":[{"name":"d","path":"/srv/data/db"}],
		"resources":[{"collection":"mounts","name":"m","attributes":{"path":"/srv/data","device":"/var/disk","options":"bind","persist":false}}]}`)
	r.sh("mv /var/disk /var/away; umount /srv/data; systemctl stop db")
	r.wait("the directory and the service to wait", func() error {
		if out := r.muster("drift", "list", host, "-o", "json"); strings.Count(out,
			"the correction waits: it needs the mount /srv/data") < 2 {
			return errors.New(out)
		}

		return nil
	})

	logs := r.create(`{"name":"logs","directories":[{"name":"d","path":"/srv/data/logs"}]}`)
	r.contains(r.musterFails("app", "install", logs, host), "it needs the mount /srv/data")
	r.expect("ls /srv/data; systemctl is-active db || :", "inactive")
	r.sh("mv /var/away /var/disk")
	r.waitSh("mountpoint -q /srv/data; systemctl is-active db")
	r.muster("app", "uninstall", logs, host)
}

func failedSuccessor(r *rig) {
	r.write("/etc/systemd/system/old.service", sleeper)
	r.write("/etc/systemd/system/new.service",
		"[Service]\nType=oneshot\nExecStart=/bin/sh /etc/new.sh\n[Install]\nWantedBy=multi-user.target\n")
	const app = `{"name":"swap","files":[{"name":"s","path":"/etc/new.sh"}],"parameters":[{"name":"pw","key":"pw","value":"hunter22","schema":{"secret":true}}],
		"services":[{"name":"old","enabled":true}]}`
	r.install(app, "s", "echo no access with ${pw}; exit 1\n")
	r.musterFails("app", "edit", "swap", "--file",
		r.local("swap.json", `{"services":[{"name":"new","enabled":true}]}`))
	changes := r.muster("rollout", "list", "--host", host, "-o", "json")
	r.contains(changes, "no access with ***", "the old version is running again")
	if strings.Contains(changes+r.sh("journalctl -u muster-agent"), "hunter22") {
		r.t.Error("a change or the agent's log has the secret")
	}

	r.expect("systemctl is-active old; systemctl is-enabled old", "active\nenabled")
}

func renamedEntry(r *rig) {
	r.write("/etc/muster-agent/collections/flag", `#!/bin/sh
case $1 in
describe) echo '{"schema":{"properties":{}}}' ;;
read) if test -e /run/flag; then echo '{"present":true}'; else echo '{"present":false}'; fi ;;
apply) if grep -q '"absent"'; then rm /run/flag; else touch /run/flag; fi ;;
esac`)
	r.sh("chmod 755 /etc/muster-agent/collections/flag")
	entries := func(name string) string {
		return `"resources":[{"collection":"plugin.flag","name":"` + name + `","attributes":{}}]}`
	}
	r.install(`{"name":"renamed",` + entries("one"))
	r.muster("app", "edit", "renamed", "--file", r.local("renamed.json", "{"+entries("two")))
	r.sh("test -e /run/flag")
	r.muster("app", "uninstall", "renamed", host)
	r.sh("test ! -e /run/flag")
}
