package e2e

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/site"
)

// rollingSite has the shape of examples/rolling-upgrade. h00 is the balancer. A host fails while it has the file
// broken, and waits while it has hold.
const rollingSite = `site: rolling
environments: {production: {}}
workflows:
  upgrade:
    hosts: -name:h00
    steps:
      - {run: 'echo "drain ${_host.name}" >>steps', host: h00}
      - run: 'while [ -e hold ]; do sleep 0.1; done; ! cat broken 2>/dev/null'
      - {run: 'echo "ready ${_host.name}" >>steps', host: production/h00}
  release:
    stages: [{workflow: upgrade}]
`

func TestCommandLineFollowsAndControlsRuns(t *testing.T) {
	t.Parallel()
	r := startSite(t, site.Config{Nodes: 1})
	r.startHosts(3)
	r.putFile("site/muster.yaml", rollingSite)
	r.expectMuster(0, 0, "apply "+r.dir+"/site --yes --detach")
	expectSteps := func(want ...string) {
		t.Helper()
		if got := r.fileOf("h00", "steps"); got != strings.Join(want, "\n")+"\n" {
			t.Fatalf("the balancer has done %q, want %q", got, want)
		}

		r.must(os.Remove(r.dir + "/root-h00/steps"))
	}

	r.expectMuster(0, 0, "workflow run upgrade --dry-run", "production/h02\n  1. ", `drain h02`)

	r.putFile("root-h02/broken", "disk full\n")
	out := r.expectMuster(0, 3, "workflow run upgrade",
		"production/h01: 3/3 ", "production/h02: 2/3 ", "    disk full\n", "1 of 2 hosts succeeded, 1 failed",
		"to repeat the failed step: muster rollout retry ")
	t.Log(out)
	expectSteps("drain h01", "ready h01", "drain h02")
	r.must(os.Remove(r.dir + "/root-h02/broken"))
	r.expectMuster(0, 0, "rollout retry", "2 of 2 hosts succeeded")
	expectSteps("ready h02")

	r.putFile("root-h01/broken", "disk full\n")
	out = r.expectMuster(0, 3, "workflow run release", "upgrade: production/h01: 2/3 ", "    disk full\n")
	t.Log(out)
	t.Log(r.expectMuster(0, 3, regexp.MustCompile(`rollout retry \w+ --skip`).FindString(out),
		"upgrade: production/h02: 3/3 ", "skipped production/h01"))
	expectSteps("drain h01", "drain h02", "ready h02")

	r.putFile("root-h02/hold", "")
	r.expectMuster(0, 4, "workflow run upgrade h02 --timeout 100ms",
		"muster workflow history upgrade")
	following := r.begin(0, "workflow history upgrade --follow").prints("production/h02: 1/3 ")
	r.expectMuster(0, 0, "rollout cancel --kill --detach")
	t.Log(following.ends(3, "0 of 1 hosts succeeded"))
	expectSteps("drain h02")
	r.expectMuster(0, 0, "workflow history upgrade", "succeeded", "canceled")
}
