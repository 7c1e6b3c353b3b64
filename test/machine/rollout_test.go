//go:build lab

package machine

import (
	"regexp"
	"testing"
)

func TestBrokenTemplateStopsAtTheCanary(t *testing.T) {
	r := start(t)
	const unit = "[Service]\nExecStartPre=/bin/sh -n /etc/shop.sh\nExecStart=/bin/sh /etc/shop.sh\n[Install]\n" +
		"WantedBy=multi-user.target\n"
	r.install(`{"name":"shop","services":[{"name":"shop","enabled":true}],"files":[
		{"name":"unit","path":"/etc/systemd/system/shop.service","mode":"644"},{"name":"conf","path":"/etc/shop.sh","mode":"644"}]}`,
		"unit", unit, "conf", "exec sleep 10000\n")
	canary := *r
	r.boot("web2")
	token, err := r.site.EnrollToken(t.Context(), 1)
	r.must(err)
	r.startAgent(token)
	r.waitMuster([]string{"host", "show", "web2", "-o", "wide"}, "READY")
	r.muster("app", "install", "shop", "web2")
	const observe = "cat /etc/shop.sh; systemctl show shop -p ActiveState -p InvocationID"
	untouched := r.sh(observe)

	out := r.musterFails("app", "edit", "shop", "--upload", "conf="+r.local("broken", "exec sleep (\n"),
		"--canary", host)
	t.Log(out)
	r.contains(out, "the canary failed", "1 failed, 1 waiting", "shop")
	canary.expect("systemctl is-active shop; cat /etc/shop.sh", "active\nexec sleep 10000")
	r.expect(observe, untouched)
	r.contains(r.muster("rollout", "show", "--host", host, "-o", "jsonpath={.tasks[0].ended}"), "+0000")

	r.muster("revert", regexp.MustCompile(`Rollout (\w+) to`).FindStringSubmatch(out)[1], "--yes")
	canary.expect("systemctl is-active shop", "active")
	r.expect(observe, untouched)
	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY", "IN_SYNC")
	r.waitMuster([]string{"host", "show", "web2", "-o", "wide"}, "READY", "IN_SYNC")

	canary.sh("chmod 600 /etc/shop.sh")
	r.waitDrift(1)
	r.muster("drift", "reapply", "applications/shop/files/conf", "-l", "app:shop")
	t.Log(r.waitMuster([]string{"host", "timeline", host},
		"Edit file /etc/shop.sh of application shop, by admin", "failed", "reverted",
		"/etc/shop.sh of application shop has drifted", "/etc/shop.sh of application shop is in sync again"))
}
