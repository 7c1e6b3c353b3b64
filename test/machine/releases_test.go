//go:build lab

package machine

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/test/lab/guest"
)

// releaseSite has a web server whose program is the file shop.pl. rig.declare completes it.
const releaseSite = `
site: shop
%s
applications:
  shop:
    files:
      - {name: program, path: /opt/shop/shop.pl, verbatim: true, content: %q}
      - name: unit
        path: /etc/systemd/system/shop.service
        content: |
          [Service]
          ExecStart=/usr/bin/perl /opt/shop/shop.pl
          %s
          [Install]
          WantedBy=multi-user.target
    services: [{name: shop, %s}]
    %s
roles:
  web: {hosts: "*", applications: [shop]}
`

// shopProgram answers each request with its version. It fails them while the file /run/outage exists.
const shopProgram = `use IO::Socket::INET; $| = 1; $SIG{PIPE} = "IGNORE"; my $status = 200; %s;
my $server = IO::Socket::INET->new(LocalPort => 9000, Listen => 50, ReuseAddr => 1) or die $!;
while (my $client = $server->accept) {
  while (<$client>) { last if /^\r?$/ }
  print $client "HTTP/1.0 ", (-e "/run/outage" ? 503 : $status), " Shop\r\n\r\n%s\n";
}
`

const (
	askShop     = `bash -ec 'exec 3<>/dev/tcp/127.0.0.1/9000; printf "GET / HTTP/1.0\n\n" >&3; cat <&3'`
	shopVersion = askShop + " | tail -n 1"
	shopRun     = "systemctl show -p InvocationID --value shop"

	exitsAtOnce = `die "no module named cart\n"`
	exitsLater  = `$SIG{ALRM} = sub { die "lost the queue\n" }; alarm 5`
)

// release is a version of releaseSite.
type release struct {
	version, prelude string // of the program
	unit             string
	startTimeout     int    // 0 for a service without a health check
	more             string // of the application
	environments     string
}

// declare writes a release, and returns the arguments that apply it.
func (r *rig) declare(v release) []string {
	r.t.Helper()
	service := ""
	if v.startTimeout > 0 {
		check := "reply=$(" + askShop + ` | head -n 1); case $reply in *200*) ;; *) echo "$$ got $reply"; exit 1;; esac`
		service = fmt.Sprintf("startTimeout: %d, health: %q", v.startTimeout, check)
	}

	program := fmt.Sprintf(shopProgram, v.prelude, v.version)
	unit := strings.ReplaceAll(v.unit, "\n", "\n          ")
	r.local("site/muster.yaml", fmt.Sprintf(releaseSite, v.environments, program, unit, service, v.more))
	return []string{"apply", "site", "--yes"}
}

// failsOnHost runs a command that must exit with status 3, and returns its output, which must have all parts.
func (r *rig) failsOnHost(args []string, parts ...string) string {
	r.t.Helper()
	out, err := r.tryMuster(args...)
	if exit, ok := errors.AsType[*exec.ExitError](err); !ok || exit.ExitCode() != 3 {
		r.t.Fatalf("muster %s did not exit with status 3: %v\n%s", args, err, out)
	}

	r.t.Log(out[strings.LastIndex(out, "muster: "):])
	r.contains(out, parts...)
	return out
}

// addHost returns a copy of the rig with another guest, which accepts connections and is enrolled under a name.
func (r *rig) addHost(name string) *rig {
	r.t.Helper()
	on := *r
	on.guest = guest.Boot(r.t, guest.Options{Network: r.net, Hostname: name, System: r.system})
	token, err := r.site.EnrollToken(r.t.Context(), 1)
	r.must(err)
	on.startAgent(token)
	r.waitMuster([]string{"host", "show", name, "-o", "wide"}, "READY")
	return &on
}

// staging returns the environments of a site that is promoted from the rig's environment to Live.
func (r *rig) staging(waves string) string {
	return fmt.Sprintf("environments: {%s: {waves: {%s}}, Live: {promoteFrom: %[1]s}}", r.site.Env, waves)
}

// startBalancer runs HAProxy for some hosts, and returns a client for it. A response names its host in X-Host.
func (r *rig) startBalancer(hosts map[string]*rig) *http.Client {
	r.t.Helper()
	config := "listen shop\n mode http\n bind " + r.net.Address + ":8000\n retries 0\n option httpchk\n" +
		" timeout connect 30s\n timeout client 30s\n timeout server 30s\n timeout check 30s\n" +
		" http-after-response set-header X-Host %s\n"
	for name, on := range hosts {
		config += fmt.Sprintf(" server %s %s:9000 check\n", name, on.guest.Address)
	}

	balancer := r.net.Command("haproxy", "-db", "-f", r.local("haproxy.cfg", config))
	r.must(balancer.Start())
	r.t.Cleanup(func() {
		_ = balancer.Process.Kill()
		_ = balancer.Wait()
	})

	dial := func(context.Context, string, string) (net.Conn, error) { return r.net.Dial(r.net.Address + ":8000") }
	client := &http.Client{Transport: &http.Transport{DialContext: dial}}
	r.wait("HAProxy", func() error { return lacks(visit(client), " 200 ") })
	return client
}

// visit returns the host, the status and the body of a response, or the error.
func visit(client *http.Client) string {
	response, err := client.Get("http://shop/")
	if err != nil {
		return err.Error()
	}

	defer response.Body.Close()
	body, _ := io.ReadAll(response.Body)
	return fmt.Sprintf("%s %d %.20s", response.Header.Get("X-Host"), response.StatusCode, bytes.TrimSpace(body))
}

// sendRequests visits the shop until stop is called, which counts the responses.
func sendRequests(t *testing.T, client *http.Client) (stop func() map[string]int) {
	ctx, cancel := context.WithCancel(t.Context())
	counts := map[string]int{}
	var wg sync.WaitGroup
	wg.Go(func() {
		for tick := time.Tick(50 * time.Millisecond); ctx.Err() == nil; <-tick {
			counts[visit(client)]++
		}
	})

	return func() map[string]int {
		cancel()
		wg.Wait()
		return counts
	}
}

func TestBadReleasesStopAtTheFirstHostAndAreRolledBack(t *testing.T) {
	r := startNode(t)
	first := r.addHost("web1")
	second := r.addHost("web2")
	environments := r.staging("batch: 1")
	r.muster(r.declare(release{version: "good0", environments: environments})...)
	client := r.startBalancer(map[string]*rig{"web1": first, "web2": second})

	for i, c := range []struct {
		release
		cause string
	}{
		{release{prelude: exitsAtOnce}, "no module named cart"},
		{release{prelude: exitsLater, startTimeout: 60}, "lost the queue"},
		{release{prelude: exitsAtOnce, unit: "Restart=always\nRestartSec=2"}, "no module named cart"},
		{release{prelude: "$status = 500", startTimeout: 5}, "got HTTP/1.0 500 Shop"},
	} {
		old := fmt.Sprint("good", i)
		r.wait("web2 to be a backend", func() error { return lacks(visit(client), "web2 200") })
		untouched := second.sh(shopRun)
		stop := sendRequests(t, client)

		c.version = fmt.Sprint("bad", i)
		c.environments = environments
		for range 2 {
			r.failsOnHost(r.declare(c.release), "service shop", c.cause, "the old version is running again")
			first.expect(shopVersion, old)
			second.expect(shopRun, untouched)
		}

		counts := stop()
		t.Log(counts)
		maps.DeleteFunc(counts, func(response string, _ int) bool { return strings.HasPrefix(response, "web1 ") })
		if len(counts) != 1 || counts["web2 200 "+old] == 0 {
			t.Errorf("the responses of the other host were %v", counts)
		}

		if i > 0 {
			r.contains(r.musterFails("promote", "Live", "--yes"), "has not released")
		}

		fixed := fmt.Sprint("good", i+1)
		r.contains(r.muster(r.declare(release{version: fixed, environments: environments})...), "restarted shop")
		first.expect(shopVersion, fixed)
		second.expect(shopVersion, fixed)
		r.muster("promote", "Live", "--yes")
	}
}

func TestBadReleaseIsRolledBack(t *testing.T) {
	r := start(t)
	environments := r.staging("")
	r.muster(r.declare(release{version: "one", environments: environments})...)
	r.failsOnHost(r.declare(release{version: "two", prelude: exitsLater, environments: environments}),
		"lost the queue", "the old version is running again")
	r.expect(shopVersion, "one")
	r.contains(r.musterFails("promote", "Live", "--yes"), "has failed on")
}

func TestOtherWaysToBreakAServiceAreRolledBack(t *testing.T) {
	r := start(t)
	r.muster(r.declare(release{version: "one"})...)
	for cause, bad := range map[string]release{
		"no module named cart":        {prelude: exitsAtOnce, unit: "Restart=always"}, // it reaches the start limit
		"has stopped;":                {prelude: "exit"},
		"is no longer met":            {unit: "[Unit]\nConditionPathExists=/etc/typo"},
		"has not accepted the change": {unit: "ExecStart=/bin/true"},
	} {
		r.failsOnHost(r.declare(bad), cause, "the old version is running again")
		r.expect(shopVersion, "one")
	}

	const script = `commands: [{name: build, check: test -e /opt/built, run: touch /opt/built}]`
	r.failsOnHost(r.declare(release{prelude: exitsAtOnce, more: script}), "a part of the change is still in place")

	// The retry of a change doesn't have the migration that its first attempt has run.
	apply := r.declare(release{prelude: exitsAtOnce, more: `commands: [
        {name: migrate, once: true, place: before-files, run: "true"},
        {name: fetch, place: before-files, check: test -e /run/uploaded, run: "false"}]`})
	r.failsOnHost(apply, "command fetch")
	r.sh("touch /run/uploaded")
	r.failsOnHost(apply, "nothing was undone")
	r.sh("grep -q cart /opt/shop/shop.pl")

	r.muster(r.declare(release{version: "two"})...)
	r.failsOnHost(r.declare(release{prelude: exitsAtOnce}), "the old version is running again")
}

func TestIdleServiceWithASocketIsCheckedAndRolledBack(t *testing.T) {
	r := start(t)
	declare := func(prelude string) []string {
		program := prelude + `; open S, "<&=3"; while (accept C, S) { <C>; print C "up\n"; close C }`
		r.local("site/muster.yaml", fmt.Sprintf(`site: idle
applications:
  shop:
    files:
      - {path: /opt/shop.pl, content: %q}
      - {path: /etc/systemd/system/shop.socket, content: "[Socket]\nListenStream=9000"}
      - {path: /etc/systemd/system/shop.service, content: "[Service]\nExecStart=/usr/bin/perl /opt/shop.pl"}
    services: [shop.socket, {name: shop, health: "bash -ec 'exec 3<>/dev/tcp/127.0.0.1/9000; echo >&3; grep up <&3'"}]
roles: {all: {hosts: "*", applications: [shop]}}`, program))
		return []string{"apply", "site", "--yes"}
	}

	r.muster(declare("")...)
	r.sh("systemctl stop shop.service")
	r.failsOnHost(declare(exitsAtOnce), "no module named cart", "the old version is running again")
	r.sh("systemctl is-active shop.socket; systemctl is-active shop")
}

func TestReleaseWithAMigrationIsNotRolledBackAndKeepsFailing(t *testing.T) {
	r := startNode(t)
	first := r.addHost("web1")
	second := r.addHost("web2")
	environments := r.staging("batch: 1")
	for range 2 {
		r.failsOnHost(r.declare(release{prelude: exitsAtOnce, environments: environments}),
			"nothing was undone", "muster revert", "no module named cart")
		first.sh("test -e /opt/shop/shop.pl")
		second.sh("test ! -e /opt/shop")
	}

	r.muster(r.declare(release{version: "one", environments: environments})...)
	untouched := second.sh(shopRun)

	// The service keeps running, so only the agent's memory of the first attempt can fail the second one.
	first.sh("touch /run/outage")
	apply := r.declare(release{
		version: "two", startTimeout: 5, environments: environments,
		more: `commands: [{name: migrate, once: true, run: "echo ran >>/opt/migrations"}]`,
	})
	r.failsOnHost(apply, "a command with once", "muster revert", "503 Shop")
	running := first.sh(shopRun)
	r.failsOnHost(apply, "a command with once", "503 Shop")
	first.expect(shopVersion, "two")
	second.expect(shopRun, untouched)

	first.sh("rm /run/outage")
	r.muster(apply...)
	first.expect(shopRun+"; cat /opt/migrations", running+"\nran")
	second.expect(shopVersion, "two")
}

func TestKilledAgentStillFailsABadRelease(t *testing.T) {
	r := start(t)

	// The gate holds the rollback while it starts the old version.
	const gate = `ExecStartPre=/bin/sh -c 'grep -q alarm /opt/shop/shop.pl || ` +
		`while [ -e /run/gate ]; do touch /run/held; sleep 0.1; done'`
	const kill = "systemctl kill --kill-whom=main -s KILL muster-agent"
	r.muster(r.declare(release{version: "one", unit: gate})...)
	when := func(condition, then string) {
		r.write("/run/killer", "until "+condition+"; do sleep 0.1; done; "+then+"; touch /run/killed")
		r.sh("rm -f /run/killed; systemd-run -q sh /run/killer")
	}

	bad := release{version: "two", prelude: exitsLater, unit: gate}
	isNew := shopVersion + " | grep -qx two"
	for _, moment := range [][2]string{
		{isNew, kill},
		{isNew, "systemctl stop muster-agent; while systemctl -q is-active shop; do sleep 0.1; done; " +
			"systemctl start muster-agent"},
		{"touch /run/gate; [ -e /run/held ]", kill + "; rm /run/gate"},
		{"journalctl -u muster-agent _PID=$(systemctl show -p MainPID --value muster-agent) | " +
			"grep -c 'a change was undone' | grep -qx 2", kill},
	} {
		when(moment[0], moment[1])
		r.failsOnHost(r.declare(bad), "lost the queue", "the old version is running again")
		r.expect("test -e /run/killed; "+shopVersion, "one")
	}

	bad.more = `commands: [{name: migrate, once: true, run: "true"}]`
	when(isNew, kill)
	r.failsOnHost(r.declare(bad), "a command with once")
	r.sh("test -e /run/killed; grep -q alarm /opt/shop/shop.pl; systemctl is-failed shop; systemctl reset-failed")
}

func TestSlowStartPassesOrIsLeftAlone(t *testing.T) {
	r := start(t)
	r.muster(r.declare(release{version: "one", prelude: "sleep 40", startTimeout: 60})...)
	r.expect(shopVersion, "one")
	r.muster(r.declare(release{version: "two", unit: "ExecStartPre=/bin/sleep 40"})...)
	r.expect(shopVersion, "two")

	const migration = "ExecStartPre=/bin/sh -c 'until [ -e /run/migrated ]; do sleep 0.1; done'"
	apply := r.declare(release{version: "three", unit: migration, startTimeout: 3})
	r.failsOnHost(apply, "has not finished starting", "nothing was undone", "muster revert", "service restart")
	starting := r.sh(shopRun)
	r.failsOnHost(apply, "starting")
	r.expect(shopRun, starting)

	r.sh("touch /run/migrated")
	r.muster(apply...)
	r.expect(shopVersion, "three")

	// A correction waits for the start that it finds, and then replaces it.
	r.sh("rm /run/migrated")
	r.failsOnHost(r.declare(release{version: "four", unit: migration, startTimeout: 3}), "has not finished starting")
	r.sh("systemd-run -q sh -c 'until grep -q five /opt/shop/shop.pl; do sleep 0.1; done; sleep 2; touch /run/migrated'")
	r.muster(r.declare(release{version: "five", startTimeout: 4})...)
	r.expect(shopVersion, "five")
}

func TestFailingCheckIsDriftThatBlocksPromotionButRestartsNothing(t *testing.T) {
	r := start(t)
	environments := r.staging("")
	r.muster(r.declare(release{version: "one", environments: environments})...)
	apply := r.declare(release{version: "two", startTimeout: 5, environments: environments})
	r.muster(apply...)

	r.sh("systemctl stop shop")
	r.waitDrift(1)
	r.contains(r.musterFails("promote", "Live", "--yes"), "shop is down or unhealthy", "--override")
	status, _ := r.tryMuster("status")
	if strings.Contains(status, "muster promote Live") || !strings.Contains(status, "blocked") {
		t.Errorf("the status recommends the promotion:\n%s", status)
	}

	// An application that shares the service must not take its check away.
	r.muster(apply...)
	r.install(`{"name": "other", "services": [{"name": "shop", "enabled": true}]}`)
	r.muster("host", "edit", host, "--drift", "enforce", "--yes")
	running := r.sh(shopRun)
	r.sh("touch /run/outage")
	report := r.waitMuster([]string{"drift", "list", host, "-o", "jsonpath={[0].message}"},
		"service shop: its health check exited with status 1", "503 Shop")
	r.contains(r.musterFails("promote", "Live", "--yes"), "shop is down or unhealthy")

	// The check prints another process ID each time.
	r.sh("systemctl restart muster-agent")
	r.muster("app", "uninstall", "other", host, "--yes")
	r.failsOnHost(apply, strings.TrimSpace(strings.TrimPrefix(report, "service shop:")))

	r.sh("rm /run/outage")
	r.muster(apply...)
	r.expect(shopRun, running)
	r.muster("promote", "Live", "--yes")
}

func TestSlowCrashLoopFailsTheSoak(t *testing.T) {
	r := startNode(t)
	r.addHost("web1")
	second := r.addHost("web2")
	r.muster(r.declare(release{version: "one"})...)
	apply := r.declare(release{version: "two", prelude: "alarm 20", unit: "Restart=always"})
	r.failsOnHost(append(apply, "--batch", "1", "--soak", "10m"), "shop.service keeps restarting")
	second.expect(shopVersion, "one")
}

// ordinaryUnits has units that don't simply keep running, although nothing is wrong with them.
const ordinaryUnits = `
site: ordinary
applications:
  units:
    files:
      - name: unit
        path: /etc/systemd/system/${item.name}
        each:
          - {name: job.service, text: "[Service]\nType=oneshot\nExecStart=/bin/true"}
          - {name: setup.service, text: "[Service]\nType=oneshot\nRemainAfterExit=yes\nExecStart=/bin/true"}
          - {name: idle.socket, text: "[Socket]\nListenStream=9001"}
          - {name: idle.service, text: "[Unit]\nRequires=idle.socket\n[Service]\nExecStart=/bin/sleep 2"}
          - {name: spare.service, text: "[Unit]\nConditionPathExists=/run/wanted\n[Service]\nExecStart=/bin/sleep 1d"}
          - {name: picky.service, text: "[Service]\nExecCondition=/bin/false\nExecStart=/bin/sleep 1d"}
          - name: heir.service
            text: "[Service]\nType=forking\nPIDFile=/run/heir.pid\nExecStart=/opt/heir\nExecReload=/opt/heir $MAINPID"
        content: "${item.text}\n[Install]\nWantedBy=multi-user.target\n"
      - {name: heir, path: /opt/heir, mode: 755, content: "#!/bin/sh\nsleep 1d &\necho $! >/run/heir.pid\n[ -z $1 ] || (sleep 2; kill $1) &\n"}
      - {name: reloaded, path: /etc/reloaded, content: "%d", notify: [reload heir, restart job, restart broken]}
      - {name: restarted, path: /etc/restarted, content: "%d"}
    services:
      - job
      - setup
      - idle.socket
      - idle
      - {name: spare, health: test -e /run/wanted}
      - picky
      - heir
      - {name: broken, enabled: null}
  motd:
    files: [{path: /etc/motd, content: "%d", notify: run greet}]
    commands: [{name: greet, run: "true"}]
roles: {all: {hosts: "*", applications: [units, motd]}}
`

func TestOrdinaryUnitsCauseNoFalseAlarm(t *testing.T) {
	t.Parallel()
	for _, system := range []guest.System{guest.HostRelease, guest.Debian13} {
		t.Run(cmp.Or(string(system), "default"), func(t *testing.T) {
			r := startOn(t, system)
			r.guest.MayBeDegraded = true
			r.write("/etc/systemd/system/broken.service", "[Service]\nExecStart=/bin/false\n")
			r.write("/etc/systemd/system/looping.service", "[Service]\nExecStart=/bin/sleep 1\nRestart=always\nRestartSec=2\n")
			r.sh("systemctl start broken looping")
			r.waitSh("systemctl show looping | grep 'NRestarts=[1-9]'")
			apply := func(reloaded, restarted, motd int) {
				r.local("site/muster.yaml", fmt.Sprintf(ordinaryUnits, reloaded, restarted, motd))
				r.muster("apply", "site", "--yes")
			}

			apply(1, 1, 1)
			pid := r.sh("cat /run/heir.pid")
			apply(2, 1, 1)
			r.sh("test ! -e /proc/" + pid + "; systemctl is-active heir")
			apply(2, 2, 1)

			// A condition is tested again whenever its service is applied.
			r.sh("touch /run/wanted")
			r.muster("host", "reapply", host)
			r.sh("systemctl is-active spare")

			start := time.Now()
			apply(2, 2, 2)
			if elapsed := time.Since(start); elapsed >= 10*time.Second {
				t.Errorf("a change without a service took %s", elapsed)
			}
		})
	}
}

func TestScriptThatBreaksAnotherServiceIsRolledBack(t *testing.T) {
	r := start(t)
	r.write("/etc/systemd/system/legacy.service", "[Service]\nExecStart=/bin/sh /etc/legacy.sh\n")
	declare := func(program string) []string {
		r.local("site/muster.yaml", fmt.Sprintf(`site: legacy
applications:
  legacy:
    files: [{path: /etc/legacy.sh, content: %q, notify: run restart}]
    commands: [{name: restart, run: systemctl restart legacy}]
roles: {all: {hosts: "*", applications: [legacy]}}`, program))
		return []string{"apply", "site", "--yes"}
	}

	r.muster(declare("exec sleep 1d")...)
	r.failsOnHost(declare("echo no license; sleep 3; exit 1"), "legacy.service has failed", "no license", "running again")
	r.expect("systemctl is-active legacy; cat /etc/legacy.sh", "active\nexec sleep 1d")
}

func TestReleaseThatBreaksADependentServiceIsRolledBack(t *testing.T) {
	r := start(t)
	declare := func(version, state string) []string {
		program := fmt.Sprintf("# %s\necho %s >/run/backend; exec sleep 1d", version, state)
		r.local("site/muster.yaml", fmt.Sprintf(`site: shop
applications:
  backend:
    files:
      - {path: /opt/backend.sh, content: %q}
      - {path: /etc/systemd/system/backend.service, content: "[Service]\nExecStart=/bin/sh /opt/backend.sh"}
    services: [backend]
  shop:
    files: [{path: /etc/systemd/system/shop.service, content: "[Service]\nExecStart=/bin/sleep 1d"}]
    services: [{name: shop, startTimeout: 5, health: "cat /run/backend; grep -q ready /run/backend; test ! -e /run/outage"}]
roles: {all: {hosts: "*", applications: [backend, shop]}}`, program))
		return []string{"apply", "site", "--yes"}
	}

	r.muster(declare("one", "ready")...)
	untouched := r.sh(shopRun)
	r.failsOnHost(declare("two", "moved"), "shop.service was not healthy", "moved", "the old version is running again")
	r.expect("cat /run/backend; "+shopRun, "ready\n"+untouched)

	// A service that was unhealthy already doesn't hold back the others.
	r.sh("touch /run/outage")
	r.muster(declare("three", "ready")...)
}

func TestStandaloneApplyRollsBackABadRelease(t *testing.T) {
	r := start(t)
	apply := func(prefix, program string) (string, error) {
		r.write("/root/notes.yaml", fmt.Sprintf(`name: notes
files:
  - {path: /opt/notes.sh, content: %q}
  - {path: /etc/systemd/system/notes.service, content: "[Service]\nRestart=always\nExecStart=/bin/sh /opt/notes.sh"}
services: [notes]`, program))
		return r.guest.Run("sh", "-c", prefix+" muster-agent apply /root/notes.yaml 2>&1")
	}

	out, _ := apply("", "exec sleep 1d")
	r.contains(out, "Checking the health of notes.service", "3 changed, 0 unchanged, 0 failed")
	out, err := apply("", "echo no database; sleep 2")
	r.contains(fmt.Sprint(out, err), "notes.service keeps restarting", "no database", "running again", "0 changed")
	r.expect("cat /opt/notes.sh", "exec sleep 1d")

	// The run after a killed one finds nothing to change.
	const killer = "sleep 2; kill -9 $(cat /run/apply.pid); rm -f /run/apply.pid; sleep 4"
	_, _ = apply("echo $$ >/run/apply.pid; exec", killer)
	out, err = apply("", killer)
	r.contains(fmt.Sprint(out, err), "notes.service keeps restarting", "1 failed")
}

func TestProgressShowsALongFirstStepAndTheHealthWait(t *testing.T) {
	r := startNode(t).addHost(host)
	r.write("/etc/systemd/system/idle.service", "[Service]\nExecStart=/bin/sleep infinity\n")
	r.sh("systemctl start idle")
	r.local("site/muster.yaml", `
site: slow
applications:
  slow:
    commands:
      - name: prepare
        run: until [ -e /run/go ]; do sleep 0.1; done; systemctl restart idle
        check: test -e /run/go
roles: {all: {hosts: "*", applications: [slow]}}
`)
	r.muster("apply", "site", "--yes", "--detach")
	id := strings.Fields(r.muster("rollout", "list", "-o", "name"))[0]
	progress := []string{"api", "GET", "organizations/" + r.site.Org + "/rollouts/" + id, "-o", "json"}
	r.waitMuster(progress, "1 of 1: ", "running on the host")
	r.sh("touch /run/go")
	r.waitMuster(progress, "services must stay up for 10 seconds")
}
