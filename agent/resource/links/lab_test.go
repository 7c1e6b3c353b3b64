//go:build lab

package links

import (
	"os"
	"testing"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/resourcetest"
)

func TestEachSystemCallFailsOnce(t *testing.T) { suite(t, resourcetest.RunFaults) }

func TestUserCannotRedirectHardLink(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}

	d := start(t)
	d.Sh("mkdir home private; touch private/a; ln -s ../private home/dir; chown -h nobody home home/dir")
	d.Refuses(`{"path":"$D/link","target":"$D/home/dir/a","type":"hard"}`, "unsafe path")
}

func TestLogrotateDoesNotReadTheReplacedFile(t *testing.T) {
	d := start(t)
	d.Sh(`mkdir conf.d; touch log; printf '%s {\n}\n' $D/log | tee new > conf.d/shop; echo include $D/conf.d > conf`)
	d.ID = d.Expand("$D/conf.d/shop")
	uninstall := d.Install(`{"path":"$D/conf.d/shop","target":"../new","force":true}`)
	d.Sh("logrotate -s state conf")
	uninstall(resource.Restored)
	d.Expect("ls -A conf.d", "shop")
}
