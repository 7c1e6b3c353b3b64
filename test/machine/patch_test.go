//go:build lab

package machine

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/test/lab/guest"
)

// webUnit serves HTTP, a second after it was started.
const webUnit = `[Service]
ExecStartPre=/bin/sleep 1
ExecStart=/usr/bin/perl -MIO::Socket::INET -e '$$s = IO::Socket::INET->new(LocalPort => 80, Listen => 64, ReuseAddr => 1); $$SIG{PIPE} = "IGNORE"; \
	while ($$c = $$s->accept) { while (<$$c>) { last unless /\\S/ } print $$c "HTTP/1.0 200 OK\\r\\nContent-Length: 0\\r\\n\\r\\n"; close $$c }'
[Install]
WantedBy=multi-user.target
`

// farm is three web servers with a mirror of a main and a security suite.
type farm struct {
	*rig
	webs           []*rig
	main, security *guest.Repo
	mirrorDown     atomic.Bool
}

func startFarm(t *testing.T) *farm {
	f := &farm{rig: startNode(t)}
	f.main = guest.NewRepo(t)
	f.security = guest.NewRepo(t)
	f.main.Add(t, guest.Deb{Name: "tls", Version: "1.0"}, guest.Deb{Name: "specified", Version: "1.0"}, f.worker("1.0"))
	f.security.Add(t, guest.Deb{Name: "unused", Version: "1.0"})
	f.publish()
	listener, err := f.net.Listen(8099)
	f.must(err)
	mirror := &http.Server{
		ReadHeaderTimeout: limit,
		Handler: http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			if f.mirrorDown.Load() {
				http.NotFound(w, req)
				return
			}

			req.Header.Del("If-Modified-Since") // it counts only seconds
			repo := map[bool]*guest.Repo{false: f.main, true: f.security}[strings.HasPrefix(req.URL.Path, "/security")]
			http.ServeFile(w, req, filepath.Join(repo.Dir, filepath.Base(req.URL.Path)))
		}),
	}

	go func() { _ = mirror.Serve(listener) }()
	t.Cleanup(func() { _ = mirror.Close() })
	token, err := f.site.EnrollToken(t.Context(), 3)
	f.must(err)
	for i := range 3 {
		web := *f.rig
		url := "http://" + f.net.Address + ":8099"
		web.guest = guest.Boot(t, guest.Options{Network: f.net, Hostname: fmt.Sprint("web", i+1)})
		f.main.UseURL(t, web.guest, url+"/main")
		web.write("/etc/apt/sources.list.d/security.list", "deb [trusted=yes] "+url+"/security ./\n")
		web.write("/etc/systemd/system/web.service", webUnit)
		web.sh("apt-get update; apt-get -y install tls specified worker; systemctl enable --now --no-block web worker")
		web.startAgent(token)
		f.webs = append(f.webs, &web)
	}

	f.waitHosts("agent:online", "web1 web2 web3")
	return f
}

// worker returns a package with a service that its upgrade does not restart.
func (f *farm) worker(version string) guest.Deb {
	program, err := os.ReadFile("/bin/sleep")
	f.must(err)
	return guest.Deb{
		Name:    "worker",
		Version: version,
		Files: map[string]string{
			"/usr/bin/worker":                    string(program),
			"/lib/systemd/system/worker.service": "[Service]\nExecStart=/usr/bin/worker 1d\n[Install]\nWantedBy=multi-user.target\n",
		},
	}
}

func (f *farm) publish() {
	for suite, repo := range map[string]*guest.Repo{"stable": f.main, "stable-security": f.security} {
		cmd := exec.Command("sh", "-ec",
			`rm -f Release; text=$(apt-ftparchive -o APT::FTPArchive::Release::Suite=$0 release .); echo "$text" >Release`,
			suite)
		cmd.Dir = repo.Dir
		f.must(cmd.Run())
	}
}

// waitHosts waits until a selector matches exactly some hosts.
func (f *farm) waitHosts(selector, want string) {
	f.t.Helper()
	f.wait(selector, func() error {
		// Without warnings.
		out, err := f.asAdministrator("muster", "host", "list", selector, "--sort", "name", "-o", "name").Output()
		if got := strings.Join(strings.Fields(strings.ReplaceAll(string(out), f.site.Env+"/", "")), " "); err == nil &&
			got != want {
			err = fmt.Errorf("it matches %q, want %q", got, want)
		}

		return err
	})
}

// withFirmware runs muster, and boots the guests that reboot meanwhile, except one. It returns how often each went
// down.
func (f *farm) withFirmware(stayDown *rig, args ...string) (out string, reboots []int, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		out, err = f.tryMuster(args...)
	}()

	reboots = make([]int, len(f.webs))
	for {
		select {
		case <-done:
			f.t.Log(out)
			return out, reboots, err
		case <-time.After(50 * time.Millisecond):
		}

		for i, web := range f.webs {
			if web.guest.Down() && web == stayDown {
				reboots[i] = 1
			} else if web.guest.Down() {
				reboots[i]++
				web.guest.Start(f.t)
			}
		}
	}
}

// underLoad sends requests through HAProxy and to each server until stop is called, which checks that none failed and
// that two always served.
func (f *farm) underLoad() (stop func()) {
	config := "defaults\nmode http\ntimeout connect 5s\ntimeout client 1m\ntimeout server 30s\nretries 3\n" +
		"retry-on all-retryable-errors\noption redispatch 1\n" +
		"listen web\nbind " + f.net.Address + ":8098\n"
	for i, web := range f.webs {
		config += fmt.Sprintf("server web%d %s:80 check inter 200 fall 2 rise 2\n", i+1, web.guest.Address)
	}

	proxy := f.net.Command("haproxy", "-db", "-f", f.local("haproxy.cfg", config))
	f.must(proxy.Start())
	f.t.Cleanup(func() {
		_ = proxy.Process.Kill()
		_ = proxy.Wait()
	})

	cl := &http.Client{
		Timeout: limit,
		Transport: &http.Transport{
			DisableKeepAlives: true,
			DialContext:       func(_ context.Context, _, address string) (net.Conn, error) { return f.net.Dial(address) },
		},
	}

	serves := func(address string) bool {
		resp, err := cl.Get("http://" + address)
		if err != nil {
			return false
		}

		defer resp.Body.Close()
		_, err = io.Copy(io.Discard, resp.Body)
		return err == nil && resp.StatusCode == http.StatusOK
	}

	down := func(webs []*rig) []*rig {
		return slices.DeleteFunc(slices.Clone(webs), func(web *rig) bool { return serves(web.guest.Address) })
	}
	f.wait("all servers", func() error {
		if len(down(f.webs)) > 0 || !serves(f.net.Address+":8098") {
			return fmt.Errorf("%d do not serve, or HAProxy does not", len(down(f.webs)))
		}

		return nil
	})

	ctx, cancel := context.WithCancel(f.t.Context())
	requests := 0
	failed := 0
	fewest := len(f.webs)
	var wg sync.WaitGroup
	wg.Go(func() {
		for tick := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-tick {
			requests++
			if !serves(f.net.Address + ":8098") {
				failed++
			}

			// asked twice, since one may return while the next is asked
			fewest = min(fewest, len(f.webs)-len(down(down(f.webs))))
		}
	})

	return func() {
		cancel()
		wg.Wait()
		f.t.Logf("%d of %d requests failed; at least %d servers served", failed, requests, fewest)
		if failed > 0 || fewest != len(f.webs)-1 {
			f.t.Error("want no failure, and one server down at a time")
		}
	}
}

func TestWebServersArePatchedAndRebootedOneAtATime(t *testing.T) {
	f := startFarm(t)
	for _, part := range []func(*farm){
		listsUpdates, patchesInWaves, patchesWithoutOtherRights, staysUpAfterFailedInstallation, stopsAtHostThatStaysDown,
	} {
		part(f)
		if t.Failed() {
			return
		}
	}
}

func listsUpdates(f *farm) {
	f.waitHosts("updates:unknown", "web1 web2 web3")
	f.muster("app", "install",
		f.create(`{"name":"app","packages":[{"name":"specified","version":"1.0"}]}`),
		"web1")
	fix := guest.Deb{
		Name:    "tls",
		Version: "1.1",
		Scripts: map[string]string{"postinst": "#!/bin/sh\ntouch /run/reboot-required\n"},
	}

	f.main.Add(f.t, fix, guest.Deb{Name: "specified", Version: "1.1"}, f.worker("1.1"))
	f.must(os.Link(filepath.Join(f.main.Dir, "tls_1.1_all.deb"), filepath.Join(f.security.Dir, "tls_1.1_all.deb")))
	f.security.Add(f.t)
	f.publish()

	f.mirrorDown.Store(true)
	f.contains(f.musterFails("patch", "--yes", "web1", "--detach"), "its updates are unknown", "apt-get update failed")
	f.waitHosts("updates:unknown", "web1 web2 web3")
	f.mirrorDown.Store(false)
	out := f.muster("patch", "--yes", "-l", "*", "--security", "--dry-run")
	f.t.Log(out)
	f.contains(out, "the same on 3 hosts", "tls 1.0 -> 1.1")
	if strings.Contains(out, "worker") {
		f.t.Error("the plan has an update that is not for security")
	}

	f.waitHosts("updates:security reboot:no", "web1 web2 web3")
	f.contains(f.muster("inventory", "packages", "--updates", "-o", "csv"),
		"web1,production,specified,1.0,1.1,,pinned", "web2,production,tls,1.0,1.1,true,")

	f.mirrorDown.Store(true)
	f.muster("inventory", "run", "web2", "updates")
	f.waitHosts("updates:unknown", "web2")
	f.mirrorDown.Store(false)
}

func patchesInWaves(f *farm) {
	stop := f.underLoad()
	_, reboots, err := f.withFirmware(nil, "patch", "--yes", "-l", "*", "--security", "--reboot", "if-needed", "--batch", "1",
		"--check", "systemctl is-active web")
	stop()
	if err != nil || !slices.Equal(reboots, []int{1, 1, 1}) {
		f.t.Fatalf("the hosts rebooted %v times: %v", reboots, err)
	}

	out := f.muster("rollout", "hosts", "-o", "csv")
	f.t.Log(out)
	if strings.Count(out, "tls=1.0,tls=1.1,done,passed") != 3 {
		f.t.Error("the report lacks versions, reboots or checks")
	}

	f.waitHosts("updates:any reboot:no state:in-sync", "web1 web2 web3")
	f.waitHosts("updates:security", "")
}

func patchesWithoutOtherRights(f *farm) {
	web1 := f.webs[0]
	allow := func(web *rig, what string) {
		web.sh("sed -i 's/ run / run --allow " + what +
			" /' /etc/systemd/system/muster-agent.service; systemctl daemon-reload; systemctl restart muster-agent")
	}

	allow(web1, "patch")
	allow(f.webs[2], "changes")
	f.waitHosts(`fact.allow:"inventory,patch","inventory,changes"`, "web1 web3")
	f.contains(f.musterFails("reboot", "-l", "*", "--dry-run"),
		"production/web3: would fail: the machine does not allow patch")

	const invocation = "systemctl show worker -p InvocationID"
	before := web1.sh(invocation)
	f.muster("patch", "--yes", "web1")
	web1.expect("dpkg-query -W -f '${Version} ' specified worker; "+invocation, "1.0 1.1 "+before)
	f.contains(f.muster("rollout", "hosts", "-o", "csv"), "worker=1.0,worker=1.1,not needed")
	f.waitHosts("updates:held document.updates.restart:worker.service", "web1")
	f.muster("patch", "--yes", "web1", "--restart", "--reboot", "if-needed")
	if web1.sh(invocation) == before {
		f.t.Error("the stale service was not restarted")
	}

	f.waitHosts("document.updates.restart:*", "")
}

func staysUpAfterFailedInstallation(f *farm) {
	f.main.Add(f.t, guest.Deb{
		Name:    "tls",
		Version: "1.2",
		Scripts: map[string]string{"postinst": "#!/bin/sh\ntouch /run/reboot-required\ntest -e /repaired\n"},
	})

	f.publish()
	out, reboots, err := f.withFirmware(nil, "patch", "--yes", "-l", "name:web1", "--reboot", "always")
	f.contains(out, "apt-get failed")
	if err == nil || reboots[0] != 0 {
		f.t.Fatalf("the host rebooted %d times: %v", reboots[0], err)
	}

	f.contains(f.muster("rollout", "hosts", "-o", "csv"), "tls=1.1,tls=1.2,pending")
	f.waitHosts("reboot:required", "web1")
	f.webs[0].sh("touch /repaired")
	if _, reboots, err := f.withFirmware(nil, "rollout", "retry"); err != nil || reboots[0] != 1 {
		f.t.Fatalf("in the retry, the host rebooted %d times: %v", reboots[0], err)
	}

	f.waitHosts("updates:held reboot:no state:in-sync", "web1")
}

func stopsAtHostThatStaysDown(f *farm) {
	web1 := f.webs[0]
	out, reboots, err := f.withFirmware(web1, "reboot", "--yes", "-l", "name:web1,web2", "--batch", "1", "--reboot-timeout", "5s")
	f.contains(out, "not back from its reboot within 5s", "1 failed, 1 waiting")
	if err == nil || !slices.Equal(reboots, []int{1, 0, 0}) {
		f.t.Fatalf("the hosts rebooted %v times: %v", reboots, err)
	}

	web1.guest.Start(f.t)
	f.waitMuster([]string{"rollout", "show"}, "stopped", "1 of 2 hosts succeeded")
	if web1.guest.Down() || f.webs[1].guest.Down() {
		f.t.Error("a host has rebooted after the rollout had stopped")
	}
}
