//go:build lab

package machine

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

func TestApplicationWithMoreThanAThousandFilesIsUploadedAndInstalled(t *testing.T) {
	r := start(t)
	var files []string
	for i := range 1100 {
		files = append(files, fmt.Sprintf(`{"name":"f%d","path":"/srv/many/f%d","owner":"root","group":"root","mode":"644","template":
			{"name":"template of f%d","delimiter":{"start":"${","end":"}"},"parameters":[]}}`, i, i, i))
	}

	for i := 960; i < len(files); i++ {
		r.local(fmt.Sprint("org/applications/many/files/f", i), fmt.Sprint(i, " on ${_host.name}\n"))
	}

	r.local("org/applications/many/application.yaml", `{"format":1,"files":[`+strings.Join(files, ",")+`]}`)
	r.local("org/muster.yaml", "site: many")
	r.muster("apply", "org", "--yes")
	r.muster("app", "install", "many", host)
	r.expect("ls /srv/many | wc -l; cat /srv/many/* | sort -u | grep -c 'on web1'", "1100\n140")

	r.muster("app", "edit", "many", "--upload", "f1099="+r.local("content", "changed"), "--detach")
	r.waitSh("grep -q changed /srv/many/f1099")
	r.muster("app", "uninstall", "many", host)
	r.expect("find /srv -path '/srv/many/*' | wc -l", "0")
	r.muster("app", "delete", "many", "--yes")
}

func TestTreeIsInstalledWatchedReplacedAndRemoved(t *testing.T) {
	r := start(t)
	r.write("/etc/systemd/system/site.service",
		"[Service]\nExecStart=/bin/sleep infinity\n[Install]\nWantedBy=multi-user.target\n")
	r.create(`{"name":"site","services":[{"name":"site","enabled":true}],
		"trees":[{"name":"t","path":"/srv/site","owner":"daemon","group":"adm","templates":["*.conf"]}],
		"handlers":[{"name":"repair","do":[{"action":"update","resource":"tree://t"},{"action":"execute","resource":"file://t/run"}]}]}`)
	pack := exec.Command("sh", "-ec", `umask 022; mkdir -p t/empty t/d/e; cd t; echo 'name=${_host.name}' > 'd/e/50% a.conf'; printf '\0${x}' > binary.conf
		printf '#!/bin/sh\ntouch ${X:-/ran}\n' > run; chmod 750 run; touch key; chmod 600 key; tar -czf ../t.tgz .`)
	pack.Dir = r.dir
	r.must(pack.Run())
	r.muster("app", "edit", "site", "--upload-tree", "t=t.tgz", "--detach")
	r.muster("app", "install", "site", host)
	const list = `find /srv/site -mindepth 1 -user daemon -group adm -printf '%P %y %m\n' | LC_ALL=C sort | paste -sd,`
	r.expect(list, "binary.conf f 644,d d 755,d/e d 755,d/e/50% a.conf f 644,empty d 755,key f 600,run f 750")
	r.expect(`cd /srv/site; cat d/e/* binary.conf | tr '\0' 0`, "name=web1\n0${x}")

	r.sh("echo edited >> '/srv/site/d/e/50% a.conf'")
	r.contains(r.waitDrift(1), "/srv/site/d/e/50% a.conf")
	r.waitMuster([]string{"drift", "show", host, "applications/site/files/t/d/e/50% a.conf"}, "edited")
	r.muster("app", "run-handler", "site", "repair", host)
	r.waitDrift(0)
	r.sh("test -e /ran")

	// A directory becomes a file, and a file a directory.
	const invocation = "systemctl show -p InvocationID site"
	before := r.sh(invocation)
	for _, name := range []string{"d", "key", "empty"} {
		r.must(os.RemoveAll(filepath.Join(r.dir, "t", name)))
	}

	r.local("t/d", "file")
	r.local("t/key/new", "new")
	r.muster("app", "edit", "site", "--upload-tree", "t=t")
	r.expect("cd /srv/site; echo * */*; cat d", "binary.conf d key run key/new\nfile")
	if r.sh(invocation) == before {
		t.Error("the service was not restarted")
	}

	r.waitDrift(0)
	r.muster("app", "uninstall", "site", host)
	r.sh("test ! -e /srv/site")
}
