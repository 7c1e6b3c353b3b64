//go:build lab

package machine

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

func TestHostThatAPatchBreaksFailsUntilItIsRepaired(t *testing.T) {
	f := startFarm(t)
	for _, part := range []func(*farm){
		stopsAtBrokenService, staysUpWithUnfinishedPackage, namesKeptBackFix, restartsOnlyServices,
		failsRestartOfServiceThatExits, failsRebootThatLosesAMount, namesInhibitor,
	} {
		part(f)
		if t.Failed() {
			return
		}
	}
}

// failsOnFirstHost runs a command that must fail with some text, and reboot only web1. It cancels a stopped rollout.
func (f *farm) failsOnFirstHost(command string, reboots int, text string) {
	f.t.Helper()
	out, got, err := f.withFirmware(nil, append(strings.Fields(command), "--yes", "--batch", "1")...)
	if err == nil || !slices.Equal(got, []int{reboots, 0, 0}) {
		f.t.Fatalf("after %s, the hosts have rebooted %v times: %v", command, got, err)
	}

	f.contains(out, text)
	if strings.Contains(out, "the rollout has stopped") {
		f.muster("rollout", "cancel")
	}
}

func stopsAtBrokenService(f *farm) {
	const dropIn = "/lib/systemd/system/web.service.d/tls.conf"
	const failure = "web.service has failed"
	web1 := f.webs[0]
	web1.guest.MayBeDegraded = true
	f.security.Add(f.t, guest.Deb{
		Name:    "tls",
		Version: "1.1",
		Files:   map[string]string{dropIn: "[Service]\nExecStartPre=/bin/false\n"},
		Scripts: map[string]string{"postinst": "#!/bin/sh\ntouch /run/reboot-required\n"},
	})
	f.publish()

	stop := f.underLoad()
	f.failsOnFirstHost("patch -l * --reboot if-needed", 1, failure)

	// The host has nothing left to install, but no way of repeating the command passes over it.
	f.failsOnFirstHost("patch -l * --reboot if-needed", 0, failure)
	f.failsOnFirstHost("patch -l updates:security --security", 0, failure)
	f.waitHosts("updates:unfinished", "web1")
	f.failsOnFirstHost("reboot -l reboot:required", 1, failure)
	stop()
	for _, web := range f.webs[1:] {
		web.expect("dpkg-query -W -f '${Version}' tls", "1.0")
	}

	web1.sh("rm " + dropIn + "; systemctl daemon-reload; systemctl start web")
	f.muster("patch", "--yes", "web1")
	f.waitHosts("updates:none reboot:no state:in-sync", "web1")
}

func staysUpWithUnfinishedPackage(f *farm) {
	f.main.Add(f.t, guest.Deb{
		Name:    "tls",
		Version: "1.2",
		Scripts: map[string]string{"postinst": "#!/bin/sh\ntouch /run/reboot-required\ntest -e /repaired\n"},
	})
	f.publish()

	f.failsOnFirstHost("patch -l * --reboot if-needed", 0, "apt-get failed")
	f.failsOnFirstHost("patch -l * --reboot if-needed", 0, "tls is half-configured")
	f.failsOnFirstHost("reboot -l *", 0, "tls is half-configured")
	f.waitHosts("updates:unfinished", "web1")
	f.contains(f.muster("report", "patches", "-o", "csv"), "failed,tls,1.1,1.2")

	f.webs[0].sh("touch /repaired")
	f.contains(f.muster("patch", "web1", "--dry-run"), "tls 1.2 -> 1.2 (repair)")
	f.muster("patch", "--yes", "web1")
	f.waitHosts("updates:none", "web1")
}

func namesKeptBackFix(f *farm) {
	f.security.Add(f.t, guest.Deb{Name: "specified", Version: "2.0", Control: []string{"Conflicts: worker"}})
	f.publish()
	f.contains(f.musterFails("patch", "--yes", "web1", "--security"), "security updates are kept back (specified)")
	f.waitHosts("name:web1 updates:security updates:held", "web1")

	f.webs[0].sh("apt-mark hold specified")
	f.contains(f.muster("patch", "--yes", "web1", "--security"), "not installed: specified 1.0 -> 2.0 (security, hold)")
}

func restartsOnlyServices(f *farm) {
	const replaceProgram = "cp /usr/bin/worker /usr/bin/new; mv /usr/bin/new /usr/bin/worker"
	const invocations = "systemctl show -p InvocationID import docker queue cache"
	web1 := f.webs[0]
	for _, name := range []string{"docker", "queue", "cache"} {
		web1.write("/etc/systemd/system/"+name+".service", "[Service]\nType=exec\nExecStart=/usr/bin/worker 1d\n")
	}

	web1.write("/etc/needrestart/conf.d/queue.conf", "$nrconf{override_rc}{qr(^queue)} = 0;\n")
	web1.sh("systemctl start docker queue cache; systemd-run --unit import -p Type=exec /usr/bin/worker 1d; " + replaceProgram)
	before := web1.sh(invocations)
	f.contains(f.muster("patch", "web1", "--restart", "--except", "cache", "--dry-run"),
		"Restart stale services\n     worker.service\n     except cache\n")
	f.muster("patch", "--yes", "web1", "--restart", "--except", "cache")
	web1.expect(invocations, before)
	f.waitHosts("document.updates.restart:worker.service", "")

	// The restart itself succeeds, and the service exits a moment later.
	web1.write("/etc/systemd/system/worker.service.d/exit.conf", "[Service]\nExecStart=\nExecStart=/bin/sh -c 'sleep 2; false'\n")
	web1.sh("systemctl daemon-reload; " + replaceProgram)
	f.contains(f.musterFails("patch", "--yes", "web1", "--restart"), "worker.service has failed")
	web1.sh("systemctl disable worker; systemctl reset-failed worker")
	f.muster("patch", "--yes", "web1")
}

func failsRestartOfServiceThatExits(f *farm) {
	const dropIn = "/etc/systemd/system/cache.service.d/exit.conf"
	web1 := f.webs[0]
	f.muster("app", "install", f.create(`{"name":"cache","services":[{"name":"cache","enabled":true}]}`), "web1")
	web1.write(dropIn, "[Service]\nExecStart=\nExecStart=/bin/sh -c 'sleep 2; false'\n")
	f.contains(f.musterFails("host", "service", "restart", "web1", "cache", "cache"), "cache.service has failed (exit status 1)")
	web1.sh("rm " + dropIn)
	f.muster("host", "service", "restart", "web1", "cache", "cache")
}

// The host is the only one, and so is in the last wave. All its services come back.
func failsRebootThatLosesAMount(f *farm) {
	const unit = "/etc/systemd/system/srv.mount"
	web1 := f.webs[0]
	web1.write(unit, "[Install]\nWantedBy=multi-user.target\n[Mount]\nWhat=tmpfs\nWhere=/srv\nType=tmpfs\n")
	web1.sh("systemctl enable --now srv.mount; echo Options=size=bogus >>" + unit)
	f.failsOnFirstHost("reboot -l name:web1", 1, "srv.mount has failed")
	web1.sh("systemctl disable srv.mount; systemctl reset-failed")
}

func TestRebootSparesARunningCommand(t *testing.T) {
	r := start(t)
	ended := make(chan error, 1)
	go func() {
		_, err := r.tryMuster("run", host, "--as", "nobody", "--yes", "--", "sh", "-ec",
			"echo started >/dev/stderr; touch /tmp/started; until test -e /tmp/stop; do sleep 1; done")
		ended <- err
	}()

	r.waitSh("test -e /tmp/started")
	r.contains(r.muster("reboot", host, "--dry-run"), "a command is running")
	r.contains(r.musterFails("reboot", host, "--reboot-timeout", "10s", "--yes"), "not rebooted: a command")
	r.sh("touch /tmp/stop")
	r.must(<-ended)
}

func namesInhibitor(f *farm) {
	f.webs[0].sh("systemd-run systemd-inhibit --why 'nightly backup' sleep 1d")
	f.webs[0].waitSh("systemd-inhibit --list | grep -q nightly")
	f.failsOnFirstHost("reboot -l name:web1", 0, ": nightly backup)")
}
