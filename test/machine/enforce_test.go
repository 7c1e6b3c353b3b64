//go:build lab

package machine

import "testing"

func TestEnforcementHonorsPausesAndGivesUp(t *testing.T) {
	r := start(t)
	r.offerDebs(configuredDeb("1"))
	r.install(daemonApplication, "conf", "described")
	const corrections = `journalctl -o cat -u muster-agent | sed -n 's/.*a correction ended.*"collection":"\([a-z]*\).*/\1/p' | xargs`
	show := []string{"host", "show", host, "-o", "wide"}
	r.muster("drift", "mode", "enforce")
	r.muster("drift", "mode", "--app", "daemon", "--resource", "files/conf", "--attempts", "2", "--backoff", "1s")
	r.contains(r.muster("drift", "mode", "--app", "daemon", "--resource", "services/daemon", "--attempts", "77"),
		"77")
	r.contains(r.musterFails("drift", "mode", "report", "--app", "daemon", "--resource", "conf"),
		"it has: packages/daemon, files/conf")
	r.contains(r.muster("drift", "mode", "--host", host), "applications/daemon/files/conf", "enforce", "organization")

	r.waitMuster([]string{"host", "pause", host, "--for", "2h", "--reason", "new disks"}, "has confirmed")
	r.waitMuster([]string{"host", "pause", "-l", host + "*"}, "has confirmed")
	r.sh("dpkg -P daemon; rm /run/loaded")
	r.waitDrift(3)
	r.sh("systemctl stop muster-agent")
	r.contains(r.musterFails("host", "pause", host, "--for", "3h"), "has not confirmed", "muster-agent pause --for")
	r.contains(r.musterFails("host", "pause", "-l", host+"*", "--for", "4h"), "has not confirmed")
	r.sh("muster-agent pause --for 1h --reason 'at the console'; systemctl start muster-agent")
	r.muster("host", "resume", host)
	r.waitMuster(show, "paused on the machine", "at the console")
	r.expect(corrections, "")

	r.contains(r.muster("host", "pause", host, "--for", "2s"), "UNTIL")
	r.sh("muster-agent resume")
	r.waitDrift(0)
	r.waitSh("grep -x described /run/loaded")
	r.waitSh(corrections + " | grep 'packages files'")

	r.sh("echo edited >/root/conf; mount --bind -o ro /root/conf /etc/daemon.conf; systemctl restart muster-agent")
	r.waitMuster(show, "ERROR", "gave up")
	r.contains(r.waitDrift(1), "gave up correcting it after 2 attempts", "read-only")
	r.contains(r.muster("host", "timeline", host), "packages/daemon was corrected",
		"/etc/daemon.conf of application daemon is not corrected: the agent gave up", "at the console")
	r.sh("umount /etc/daemon.conf")
	r.muster("host", "reapply", host)
	r.sh("echo edited >/etc/daemon.conf")
	r.waitSh("grep -x described /etc/daemon.conf")

	r.muster("app", "uninstall", "daemon", host)
	r.sh("test ! -e /lib/systemd/system/daemon.service")
}

func TestEnforcementFollowsRestoredSnapshot(t *testing.T) {
	r := start(t)
	r.install(`{"name":"app","drift":"enforce","files":[{"name":"conf","path":"/srv/conf"}]}`, "conf", "described")
	r.muster("backup", "save", "unpaused")
	r.waitMuster([]string{"host", "pause", host}, "has confirmed")
	r.write("/srv/conf", "edited")
	r.waitDrift(1)
	r.muster("backup", "restore", "unpaused", "--yes")
	r.waitSh("grep -x described /srv/conf")
	r.waitMuster([]string{"host", "pause", host}, "has confirmed")
}

func TestDriftModesSurviveExportAndApply(t *testing.T) {
	r := startNode(t)
	r.muster("host", "create", host, "--drift", "report-only")
	r.muster("drift", "mode", "--attempts", "77")
	r.muster("drift", "mode", "--backoff", "88s")
	r.contains(r.musterFails("drift", "mode", "enforce", "--host", ""), "--host is empty")
	r.contains(r.musterFails("drift", "mode", host), "is not a drift mode")
	r.muster("export", "all")
	r.muster("apply", "all", "--org", "copy", "--yes", "--detach")
	r.contains(r.muster("drift", "mode", "--host", host, "--org", "copy", "--env", r.site.Env), "report-only", "77", "88")
}
