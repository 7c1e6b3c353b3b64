//go:build lab

package machine

import (
	"regexp"
	"strings"
	"testing"
)

func TestDriftIsAdoptedWaivedAndReapplied(t *testing.T) {
	r := start(t)
	r.write("/etc/systemd/system/shop.service",
		"[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n")
	r.install(`{"name":"shop","services":[{"name":"shop","enabled":true}],"users":[{"name":"clerk","shell":"/bin/sh"}],
		"files":[{"name":"conf","path":"/etc/shop.conf","mode":"644"},{"name":"note","path":"/etc/note"}],"trees":[{"name":"t","path":"/srv/t"}],
		"resources":[{"collection":"links","name":"current","attributes":{"path":"/srv/current","target":"1"}}],
		"parameters":[{"name":"port","key":"port","value":80}]}`, "conf", "port ${port}\nsize 8\n", "note", "hello\n")
	r.local("t/page", "old\n")
	r.muster("app", "edit", "shop", "--upload-tree", "t=t")

	r.sh(`sed -i 's/80/81/; $a home ${HOME}' /etc/shop.conf; usermod -s /bin/bash clerk; ln -sfn 2 /srv/current; rm /etc/note
		sed -i s/old/new/ /srv/t/page; systemctl stop shop`)
	r.waitMuster([]string{"drift", "list"}, "content differs (+2", "shell /bin/bash", "target 2",
		"/etc/note: missing", "page: content differs", "stopped")
	r.contains(r.muster("drift", "adopt", host, "services/shop", "--yes"), "on host web1 only")
	review := r.muster("drift", "adopt", host, "/etc/shop.conf", "--detach")
	r.contains(review, "+port: 81", "+<#noparse>home ${HOME}</#noparse>", "Nothing was done")
	accept := regexp.MustCompile(`drift adopt .*`).FindString(strings.ReplaceAll(review, "'", ""))
	r.muster(strings.Fields(accept)...)
	for _, resource := range []string{"clerk", "links/current", "note", "t/page"} {
		r.muster("drift", "adopt", host, resource, "--yes")
	}

	r.waitDrift(0)
	r.muster("host", "reapply", host)
	r.expect("cat /etc/shop.conf /srv/t/page; readlink /srv/current; getent passwd clerk | cut -d: -f7; "+
		"test ! -e /etc/note; ! systemctl is-active shop",
		"port 81\nsize 8\nhome ${HOME}\nnew\n2\n/bin/bash\ninactive")

	r.sh("chmod 600 /etc/shop.conf; ln -sfn 3 /srv/current; rm /srv/t/page")
	r.waitMuster([]string{"drift", "list"}, "mode 0600", "target 3", "page: missing")
	r.muster("drift", "waive", host, "conf", "--for", "1d", "--reason", "an audit")
	r.muster("drift", "waive", "applications/shop/links/current", "-l", "name:"+host, "--for",
		"7d", "--reason", "a trial")
	r.contains(r.muster("drift", "list", "--waived"), "links/current", "a trial")
	r.muster("drift", "mode", "enforce", "--host", host)
	r.waitSh("test -e /srv/t/page")
	r.expect("stat -c %a /etc/shop.conf; readlink /srv/current", "600\n3")
	r.contains(r.muster("drift", "list"), "an audit", "waived by admin until", "a trial")
	r.contains(r.muster("drift", "list", host), "an audit", "a trial", "its drift mode is enforce")

	r.muster("drift", "reapply", host, "conf")
	r.expect("stat -c %a /etc/shop.conf", "644")
	r.contains(r.muster("host", "timeline", host, "-o", "json"), "chose to reapply")
	r.waitMuster([]string{"host", "show", host, "-o", "wide"}, "READY")
	r.muster("drift", "waive", host, "current", "--for", "1s", "--reason", "the trial ends")
	r.waitSh(`test "$(readlink /srv/current)" = 2`)
	r.waitMuster([]string{"host", "timeline", host, "-o", "json"}, "the waiver has expired")
}
