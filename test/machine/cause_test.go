//go:build lab

package machine

import (
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

func TestDriftNamesItsLikelyCause(t *testing.T) {
	r := start(t)
	debs := guest.NewRepo(t)
	debs.Add(t, guest.Deb{Name: "one", Version: "1"}, guest.Deb{Name: "two", Version: "1"})
	debs.Use(t, r.guest)
	r.sh(`echo 127.0.1.1 web1 >>/etc/hosts; useradd deploy; echo 'deploy ALL=NOPASSWD: ALL' >/etc/sudoers.d/deploy`)
	r.install(`{"name":"app","packages":[{"name":"one"},{"name":"two"}]}`)

	const cause = "`apt-get -y remove one` by deploy removed the package one"
	r.sh("runuser -u deploy -- sudo apt-get -y remove one")
	r.contains(r.waitDrift(1), `"likelyCause"`, cause)
	r.waitMuster([]string{"host", "timeline", host, "-o", "json"}, "likely cause: "+cause)

	r.sh("systemctl stop muster-agent; apt-get -y purge two; systemctl start muster-agent")
	r.contains(r.waitDrift(2), cause, "`apt-get -y purge two` removed the package two")
}
