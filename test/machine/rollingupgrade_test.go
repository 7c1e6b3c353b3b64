//go:build lab

package machine

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/guest"
)

// recorded is a line of sh that adds a step to /root/steps, and then waits while /root/hold names that step.
const recorded = `echo "$step" >>/root/steps; while grep -qsxF "$step" /root/hold; do sleep 0.1; done`

// shopPackage returns a package during whose upgrade nginx answers 403. HAProxy passes that on until three of its
// checks have failed.
func shopPackage(version string) guest.Deb {
	return guest.Deb{
		Name:    "shop",
		Version: version,
		Scripts: map[string]string{"postinst": `#!/bin/sh -e
[ -n "$2" ] || exit 0
rm /var/www/shop/index.html
step=upgrade; ` + recorded + `
sleep 2
echo "shop on $(uname -n) ` + version + `" >/var/www/shop/index.html
`},
	}
}

// The leader is killed while web1 installs its updates, and again while the balancer drains web3.
func TestRollingUpgradeLosesNoRequestAndRepeatsNoStep(t *testing.T) {
	testenv.RequireLong(t)

	r := startNodes(t, 3)
	repo := guest.NewRepo(t)
	repo.Fetch(t, "nginx", "haproxy", "socat", "curl")
	repo.Add(t, shopPackage("1.0"))
	lb, webs := r.startRollingUpgrade(repo)
	repo.Add(t, shopPackage("2.0"))
	for _, web := range webs {
		repo.Use(t, web.guest)
		web.record("curl", "/usr/bin/curl", "check")
	}

	lb.record("lbctl", "/usr/local/bin/lbctl", "$*")
	webs[0].write("/root/hold", "upgrade\n")
	lb.write("/root/hold", "drain Prod:web3\n")
	r.contains(r.muster("workflow", "run", "upgrade", "--dry-run"), "lbctl drain")

	stop := lb.sendRequests()
	var out strings.Builder
	run := r.net.Command(filepath.Join(r.bin, "muster"), "workflow", "run", "upgrade", "--timeout", "20m")
	run.Env = r.asAdministrator().Env
	run.Stdout = &out
	run.Stderr = &out
	r.must(run.Start())
	wait := sync.OnceValue(run.Wait)
	t.Cleanup(func() {
		_ = run.Process.Kill()
		_ = wait()
		t.Log(out.String())
	})

	webs[0].killLeaderAt("upgrade")
	lb.killLeaderAt("drain Prod:web3")
	r.must(wait())
	stop()

	r.contains(out.String(), "3 of 3 hosts succeeded")
	lb.expect("cat /root/steps",
		"drain Prod:web1\nready Prod:web1\ndrain Prod:web2\nready Prod:web2\ndrain Prod:web3\nready Prod:web3")
	for _, web := range webs {
		web.expect("cat /root/steps", "upgrade\ncheck")
	}

	r.wait("the new version", func() error { return lb.balances("web1 2.0", "web2 2.0", "web3 2.0") })
}

// startRollingUpgrade applies the example, and enrolls its balancer and three web servers.
func (r *rig) startRollingUpgrade(repo *guest.Repo) (lb *rig, webs []*rig) {
	r.site.Org = "acme"
	r.site.Env = "Prod"
	r.must(os.CopyFS(filepath.Join(r.dir, "site"), os.DirFS("../../examples/rolling-upgrade")))
	r.muster("apply", "site", "--yes")
	enroll := func(name, role string) *rig {
		on := *r
		on.guest = guest.Boot(r.t, guest.Options{Network: r.net, Hostname: name})
		repo.Use(r.t, on.guest)
		on.sh("echo force-unsafe-io >/etc/dpkg/dpkg.cfg.d/test; apt-get update; apt-get -y install shop")
		token, err := r.asAdministrator("muster", "token", "create", "--token-only", "--label", "role="+role).Output()
		r.must(err)
		on.startAgent(r.local("token", string(token)))
		r.waitMuster([]string{"host", "list", "state:in-sync role:web,balancer", "-o", "name"}, name)
		return &on
	}

	for _, name := range []string{"web1", "web2", "web3"} {
		webs = append(webs, enroll(name, "web"))
	}

	lb = enroll("lb", "lb")
	r.wait("the health checks of HAProxy", func() error { return lb.balances("web1", "web2", "web3") })
	lb.waitSh("test -x /usr/local/bin/lbctl")
	r.waitMuster([]string{"host", "list", "state:in-sync", "-o", "name"}, "lb", "web1", "web2", "web3")
	return lb, webs
}

// record puts a script before a program in the search path, which records each call as a step.
func (r *rig) record(name, program, step string) {
	r.write("/usr/local/sbin/"+name, fmt.Sprintf("#!/bin/sh\nstep=\"%s\"; %s\nexec %s \"$@\"\n", step, recorded, program))
	r.sh("chmod +x /usr/local/sbin/" + name)
}

// killLeaderAt kills the leader while the guest is held at a step. It lets the step end at once, and restarts the node
// when another one leads.
func (r *rig) killLeaderAt(step string) {
	r.t.Helper()
	r.waitSh("grep -qxF '" + step + "' /root/steps")
	leader, err := r.site.Leader(r.t.Context())
	r.must(err)
	r.site.Nodes[leader].Kill()
	r.sh("rm /root/hold")
	_, err = r.site.Leader(r.t.Context())
	r.must(err)
	r.must(r.site.Nodes[leader].Start())
	r.must(r.site.WaitReady(r.t.Context(), leader))
}

// sendRequests asks the guest for its page until stop is called, which checks that each response was a page of the
// shop.
func (r *rig) sendRequests() (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	var wg sync.WaitGroup
	var failures []string
	requests := 0
	wg.Go(func() {
		for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
			requests++
			if page, err := r.page(); err != nil || !strings.HasPrefix(page, "shop on web") {
				failures = append(failures, fmt.Sprintf("%s: %.60q %v", time.Now().Format(time.TimeOnly), page, err))
			}
		}
	})

	return func() {
		cancel()
		wg.Wait()
		r.t.Logf("%d of %d requests failed", len(failures), requests)
		if len(failures) > 0 {
			r.t.Errorf("the first failure: %s", failures[0])
		}
	}
}
