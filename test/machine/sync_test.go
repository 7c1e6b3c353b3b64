//go:build lab

package machine

import (
	"strings"
	"testing"
)

func TestHostIsInSyncOnlyIfItIs(t *testing.T) {
	r := start(t)
	show := []string{"host", "show", host, "-o", "wide"}
	list := []string{"drift", "list", host, "--diff"}
	r.install(`{"name":"web","files":[{"name":"site","path":"/etc/nginx/site.conf","mode":"644"}],
		"parameters":[{"name":"port","key":"port","value":80},{"name":"pw","key":"pw","value":"hunter1","schema":{"secret":true}}]}`,
		"site", "listen ${port}\npassword ${pw}\none\ntwo\n")
	r.waitMuster(show, "READY", "IN_SYNC")

	r.muster("setting", "set", "port", "81") // no handler names it
	r.expect("head -1 /etc/nginx/site.conf", "listen 81")

	r.muster("setting", "set", "port", "82", "--no-handlers", "--detach")
	r.muster("setting", "set", "pw", "hunter2", "--no-handlers", "--detach")
	r.contains(r.muster(show...), "READY", "NOT_APPLIED")
	behind := r.muster(list...)
	r.contains(behind, "/etc/nginx/site.conf: not applied: content changed",
		"-listen 81\n-password ********\n+listen 82\n+password ********\n")
	_, command, _ := strings.Cut(behind, "to apply the desired state: muster ")
	r.muster(strings.Fields(command)...)
	r.expect("head -2 /etc/nginx/site.conf", "listen 82\npassword hunter2")
	r.waitMuster(show, "READY", "IN_SYNC")

	const sentence = "/etc/nginx/site.conf: content differs (+1 −2), mode 0600 instead of 0644"
	r.sh("cd /etc/nginx; head -2 site.conf > new; echo was hunter1 >> new; chmod 600 new; mv new site.conf")
	drift := r.waitMuster(list, sentence, "-one\n-two\n+was ********\n")
	r.contains(r.waitDrift(1), sentence)
	r.contains(r.muster(show...), "ERROR", "DRIFTED")

	r.sh("cd /etc/nginx; rm site.conf; mkdir site.conf")
	r.waitMuster(show, "ERROR", "CANNOT_BE_CHECKED")
	r.sh("rmdir /etc/nginx/site.conf")
	r.muster(strings.Fields(command)...)
	r.waitMuster(show, "READY", "IN_SYNC")

	events := r.muster("events")
	r.contains(events, "web1 NOT_APPLIED: ", "web1 DRIFTED: "+sentence,
		"web1 CANNOT_BE_CHECKED: /etc/nginx/site.conf: cannot be checked: a directory")
	if all := behind + drift + events; strings.Contains(all, "hunter") {
		t.Errorf("a secret is shown:\n%s", all)
	}

	// The same command completes an uninstall that never reached the machine.
	r.sh("systemctl stop muster-agent")
	r.muster("host", "reapply", host, "web", "site", "--detach") // keeps the next change from being sent
	r.muster("app", "uninstall", "web", host, "--detach")
	r.contains(r.muster(show...), "PENDING")
	r.muster("api", "DELETE", r.changePath(5))
	r.sh("systemctl start muster-agent")
	r.waitMuster(show, "READY", "NOT_APPLIED")
	r.muster(strings.Fields(command)...)
	r.sh("test ! -e /etc/nginx/site.conf")
	r.waitMuster(show, "READY", "IN_SYNC")
}
